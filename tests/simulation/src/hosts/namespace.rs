//! A real process in a network namespace. A bridge connects it with the clients and the other hosts.
//!
//! Requires: root, `ip` and `iptables`.

use super::Host;
use crate::kernel::{Filter, ProcessState};
use crate::real;
use crate::report::{self, CLIENTS_IP, lock};
use balas_tests::process::Process;
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::{Signal, killpg};
use nix::sys::wait::{WaitStatus, wait};
use nix::unistd::Pid;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;

/// Continues in a process that has its own network, mounts and process IDs. When it ends, Linux ends all servers and
/// removes the network.
pub(crate) fn isolate_run() {
    unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWPID)
        .expect("only root can create namespaces");
    if real::fork().expect("memory for another process").is_some() {
        real::exit_now(if let Ok(WaitStatus::Exited(_, code)) = wait() { code } else { 1 });
    }
    nix::sys::prctl::set_pdeathsig(Signal::SIGKILL).expect("a valid signal");
    run("mount --make-rprivate /");
    run("mount -t proc proc /proc");
    // `ip netns` keeps the names of namespaces there.
    run("mount -t tmpfs tmpfs /run");
    run("ip link add name hub up type bridge");
    run(&format!("ip address add {CLIENTS_IP}/16 dev hub"));
}

fn run(line: &str) {
    let words: Vec<&str> = line.split(' ').collect();
    let status = Command::new(words[0]).args(&words[1..]).status();
    assert!(status.as_ref().is_ok_and(|status| status.success()), "{line}: {status:?}");
}

pub(crate) struct NamespaceHost {
    /// Also the name of the namespace.
    ip: Ipv4Addr,
    program: PathBuf,
    process: Mutex<Option<Process>>,
}

impl NamespaceHost {
    /// Requires: [`isolate_run`].
    pub(crate) fn new(ip: Ipv4Addr, program: PathBuf) -> NamespaceHost {
        report::note(&format!("{ip} runs {}", program.display()));
        run(&format!("ip netns add {ip}"));
        run(&format!("ip link add name to{ip} up master hub type veth peer name eth0 netns {ip}"));
        run(&format!("ip -n {ip} address add {ip}/16 dev eth0"));
        run(&format!("ip -n {ip} link set eth0 up"));
        NamespaceHost { ip, program, process: Mutex::default() }
    }

    fn with_process<R>(&self, f: impl FnOnce(&mut Process) -> R) -> R {
        f(lock(&self.process).as_mut().expect("the server was started"))
    }

    /// Sends a signal to the server, and to the children that Redis forks.
    fn signal(&self, signal: Signal) {
        // Fails if they have ended.
        let _ = self.with_process(|process| killpg(Pid::from_raw(process.pid() as i32), signal));
    }

    fn change_firewall(&self, change: &str, from: Ipv4Addr, filter: Filter) {
        let target = match filter {
            Filter::Drop => "DROP",
            Filter::Reject => "REJECT --reject-with tcp-reset",
        };
        run(&format!(
            "ip netns exec {} iptables --wait {change} INPUT -p tcp -s {from} -j {target}",
            self.ip
        ));
    }
}

impl Host for NamespaceHost {
    fn start(&self, args: &[String]) {
        let ip = self.ip;
        let (log, output) = std::io::pipe().expect("two file descriptors");
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &ip.to_string()]).arg(&self.program).args(args).process_group(0);
        command.stdout(output.try_clone().expect("a file descriptor")).stderr(output);
        *lock(&self.process) = Some(Process::start(&mut command).expect("`ip` has run before"));
        std::thread::spawn(move || {
            for line in BufReader::new(log).split(b'\n').map_while(Result::ok) {
                report::record(report::elapsed(), ip, &String::from_utf8_lossy(&line));
            }
        });
    }

    fn kill(&self) {
        self.signal(Signal::SIGKILL);
        self.with_process(Process::wait);
    }

    fn state(&self) -> ProcessState {
        match self.with_process(Process::status) {
            Some(status) => status.code().map_or(ProcessState::Killed, ProcessState::Exited),
            None => ProcessState::Running,
        }
    }

    fn stop_for(&self, duration: Duration) {
        self.signal(Signal::SIGSTOP);
        std::thread::sleep(duration);
        self.signal(Signal::SIGCONT);
    }

    fn add_filter(&self, from: Ipv4Addr, filter: Filter) {
        self.change_firewall("--append", from, filter);
    }

    fn remove_filter(&self, from: Ipv4Addr, filter: Filter) {
        self.change_firewall("--delete", from, filter);
    }

    fn open_files(&self) -> usize {
        let dir = self.with_process(|process| format!("/proc/{}/fd", process.pid()));
        let descriptors = std::fs::read_dir(dir).expect("the server runs").flatten();
        descriptors.flat_map(|descriptor| descriptor.path().read_link()).collect::<BTreeSet<_>>().len()
    }
}
