//! Starts and stops simulated servers.

use crate::calls;
use crate::kernel::{self, ProcessId, ProcessState};
use crate::real::{self, Library};
use balas_tests::resp::Client;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

pub const PORT: u16 = 6379;

/// The copies of the server's library. Each start of a server uses the next one.
static COPIES: OnceLock<Vec<Library>> = OnceLock::new();
static USED: AtomicUsize = AtomicUsize::new(0);

/// Loads the server's library, once for each start in a run.
pub fn load(paths: &[PathBuf]) -> Result<(), String> {
    let copies = paths.iter().map(|path| Library::load(path)).collect::<Result<_, _>>()?;
    assert!(COPIES.set(copies).is_ok(), "they are loaded once");
    Ok(())
}

/// A host with a server.
pub struct Node {
    pub ip: Ipv4Addr,
    folder: PathBuf,
    args: Vec<String>,
    pub process: ProcessId,
}

impl Node {
    /// Starts a server on a new host.
    pub fn start(number: u8, folder: PathBuf, args: &[String]) -> Node {
        std::fs::create_dir_all(&folder).expect("a folder for temporary files");
        let ip = Ipv4Addr::new(10, 0, 0, number);
        let mut all = vec!["--dir".to_owned(), folder.display().to_string()];
        all.extend(
            ["--port", "6379", "--bind", "0.0.0.0", "--protected-mode", "no", "--set-proc-title", "no"]
                .map(str::to_owned),
        );
        all.extend_from_slice(args);
        let mut node = Node { ip, folder, args: all, process: 0 };
        node.restart();
        node
    }

    /// Starts the server again, in a new process.
    pub fn restart(&mut self) {
        let copy = USED.fetch_add(1, Ordering::Relaxed);
        let library = COPIES.get().expect("loaded before")[copy];
        self.process = kernel::now(|kernel, _| kernel.add_process(self.ip));
        let args = self.args.clone();
        calls::start_in(
            self.process,
            Box::new(move || {
                real::separate_folder();
                let code = library.serve(&args);
                calls::end_process(ProcessState::Exited(code));
            }),
        );
    }

    /// Ends the process as `kill -9` does.
    pub fn kill(&self) {
        kernel::now(|kernel, _| kernel.end_process(self.process, ProcessState::Killed));
    }

    /// Removes from the files what a power failure may remove.
    pub fn lose_unsynced_data(&self) {
        kernel::now(|kernel, _| kernel.lose_unsynced_data(&self.folder)).expect("the files can be changed");
    }

    pub fn state(&self) -> ProcessState {
        kernel::now(|kernel, _| kernel.processes[self.process].state)
    }

    pub fn address(&self) -> SocketAddrV4 {
        SocketAddrV4::new(self.ip, PORT)
    }

    /// Connects as soon as the server replies to commands.
    pub fn connect(&self) -> Client {
        loop {
            if let Ok(mut client) = Client::connect_to(self.address())
                && client.try_call(&["PING"]).is_ok_and(|reply| !reply.is_error())
            {
                return client;
            }
            assert_eq!(self.state(), ProcessState::Running, "the server runs");
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}
