//! The simulated machines on which servers run.

use crate::calls;
use crate::kernel::{self, Defect, Filter, Kernel, MS, ProcessId, ProcessState};
use crate::real::{self, Library};
use crate::report::lock;
use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

/// The copies of the server's library. Each start of a server uses the next one.
static COPIES: OnceLock<Vec<Library>> = OnceLock::new();
static USED: AtomicUsize = AtomicUsize::new(0);

/// Loads the server's library, once for each start in a run.
pub(crate) fn load_library(copies: usize) -> io::Result<()> {
    let load = |number| Library::load(&copy_library(number)?).map_err(io::Error::other);
    let copies = (0..copies).map(load).collect::<io::Result<_>>()?;
    assert!(COPIES.set(copies).is_ok(), "they are loaded once");
    Ok(())
}

/// Copies the server's library, because each copy has its own static variables. The copy is kept for the next time.
fn copy_library(number: usize) -> io::Result<PathBuf> {
    let program = std::env::current_exe()?;
    // Cargo keeps each build of the library in a folder named after a hash, so take the newest.
    let builds = std::fs::read_dir(program.with_file_name("build/balas-simulated-node"))?.flatten();
    let libraries = builds.map(|build| build.path().join("out/libbalas_simulated_node.so"));
    let newest = libraries.filter_map(|path| Some((path.metadata().ok()?.modified().ok()?, path))).max();
    let (changed, library) = newest.ok_or(io::ErrorKind::NotFound)?;
    let dir = program.with_file_name("simulated-nodes");
    let copy = dir.join(format!("{number}.so"));
    if !copy.metadata().and_then(|file| file.modified()).is_ok_and(|copied| copied > changed) {
        let unfinished = dir.join(format!("{number}.{}", std::process::id()));
        std::fs::create_dir_all(&dir)?;
        std::fs::copy(&library, &unfinished)?;
        std::fs::rename(&unfinished, &copy)?;
    }
    Ok(copy)
}

/// The address of the host with this number.
pub(crate) fn ip(node: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, 10 + node as u8)
}

/// A machine with one server.
pub(crate) struct Host {
    ip: Mutex<Ipv4Addr>,
    /// The server's `dir`.
    pub dir: PathBuf,
}

impl Host {
    pub(crate) fn new(ip: Ipv4Addr, dir: PathBuf) -> Host {
        Host { ip: ip.into(), dir }
    }

    pub(crate) fn ip(&self) -> Ipv4Addr {
        *lock(&self.ip)
    }

    fn with_process<R>(&self, f: impl FnOnce(&mut Kernel, ProcessId) -> R) -> R {
        kernel::now(|kernel, _| f(kernel, kernel.process_of(self.ip()).expect("the server was started")))
    }

    /// Starts the server in a new process.
    pub(crate) fn start(&self, args: &[String]) {
        let library = COPIES.get().expect("loaded before")[USED.fetch_add(1, Ordering::Relaxed)];
        let process = kernel::now(|kernel, _| kernel.add_process(self.ip()));
        // These servers see no resident memory, so they would never defragment by themselves.
        let args = [args, &["--active-defrag-always", "yes"].map(str::to_owned)].concat();
        calls::start_in(
            process,
            Box::new(move || {
                real::separate_dir();
                let code = library.serve(&args);
                calls::end_process(ProcessState::Exited(code));
            }),
        );
    }

    /// Ends the process as `kill -9` does.
    pub(crate) fn kill(&self) {
        self.with_process(|kernel, process| kernel.end_process(process, ProcessState::Killed));
    }

    /// Ends the process without closing its connections, and disconnects the host.
    pub(crate) fn cut_power(&self) {
        self.with_process(Kernel::cut_power);
    }

    /// Connects a host whose power was cut.
    pub(crate) fn set_online(&self) {
        kernel::now(|kernel, _| kernel.set_online(self.ip()));
    }

    pub(crate) fn state(&self) -> ProcessState {
        self.with_process(|kernel, process| kernel.processes[process].state)
    }

    /// Lets the process stand still. Returns when it continues.
    pub(crate) fn stop_for(&self, duration: Duration) {
        self.with_process(|kernel, process| kernel.pause_process(process, duration.as_nanos() as u64));
        std::thread::sleep(duration);
    }

    /// Adds a firewall rule for the packets of another host.
    pub(crate) fn add_filter(&self, from: Ipv4Addr, filter: Filter) {
        kernel::now(|kernel, _| kernel.add_filter(from, self.ip(), filter));
    }

    pub(crate) fn remove_filter(&self, from: Ipv4Addr, filter: Filter) {
        kernel::now(|kernel, _| kernel.remove_filter(from, self.ip(), filter));
    }

    /// The number of sockets and files that the process has open.
    pub(crate) fn open_files(&self) -> usize {
        self.with_process(|kernel, process| kernel.processes[process].open_files())
    }

    /// Removes from the files what a power failure may remove.
    pub(crate) fn lose_unsynced_data(&self) {
        kernel::now(|kernel, _| kernel.lose_unsynced_data(&self.dir)).expect("the files can be changed");
    }

    /// Sets the address for the next start.
    pub(crate) fn set_ip(&self, ip: Ipv4Addr) {
        *lock(&self.ip) = ip;
    }

    /// Sets the wall clock.
    pub(crate) fn move_clock(&self, ms: i64) {
        self.with_process(|kernel, process| kernel.processes[process].clock_offset_ns += ms * MS as i64);
    }

    /// Lets system calls fail for some time.
    pub(crate) fn add_defect(&self, defect: Defect, duration: Duration) {
        self.with_process(|kernel, process| kernel.add_defect(process, defect, duration.as_nanos() as u64));
    }
}
