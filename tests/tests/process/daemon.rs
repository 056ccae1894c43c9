//! `daemonize yes`, as init scripts use it.

use balas_tests::dir::TempDir;
use balas_tests::resp::Client;
use balas_tests::server::{Kind, free_port, signal};
use balas_tests::wait::{SOON, wait_until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getsid};
use std::fs;
use std::path::Path;
use std::process::Command;

/// A directory with a configuration file, `conf`, and symlinks to the server.
struct Installation {
    dir: TempDir,
    port: u16,
}

impl Installation {
    fn new(kind: Kind) -> Installation {
        let dir = TempDir::new();
        let port = free_port();
        for name in ["redis-server", "redis-sentinel"] {
            std::os::unix::fs::symlink(kind.program(), dir.join(name)).unwrap();
        }
        fs::create_dir(dir.join("data")).unwrap();
        let conf = format!(
            "port {port}\nbind 127.0.0.1\ndaemonize yes\ndir data\npidfile pid\nrequirepass secret\n"
        );
        fs::write(dir.join("conf"), conf).unwrap();
        Installation { dir, port }
    }

    /// Returns the exit code of a script, once the daemon has closed the script's output.
    fn run(&self, script: &str) -> Option<i32> {
        Command::new("bash").args(["-c", script]).current_dir(&self.dir).output().unwrap().status.code()
    }

    fn pid(&self) -> Option<u32> {
        fs::read_to_string(self.dir.join("data/pid")).ok()?.trim().parse().ok()
    }

    fn wait_for_pid(&self) -> u32 {
        wait_until("the PID file is written", SOON, || self.pid().is_some());
        self.pid().unwrap()
    }

    fn wait_for_noauth(&self) {
        wait_until("the daemon asks for its password", SOON, || {
            let reply = Client::connect(self.port).and_then(|mut client| client.try_call(&["PING"]));
            reply.is_ok_and(|reply| reply.to_string().contains("NOAUTH"))
        });
    }
}

impl Drop for Installation {
    fn drop(&mut self) {
        if let Some(pid) = self.pid() {
            let _ = kill(Pid::from_raw(pid as i32), Signal::SIGKILL);
        }
    }
}

fn kinds() -> impl Iterator<Item = Kind> {
    [Kind::Balas, Kind::Redis8].into_iter().filter(|kind| kind.is_installed())
}

#[test]
fn a_daemon_keeps_its_configuration_and_its_name() {
    for kind in kinds() {
        for (name, arguments) in [
            ("redis-server", "<(cat conf)"),
            ("redis-server", "conf && rm conf"),
            ("redis-server", "- < conf"),
            ("redis-server", "conf --logfile /dev/stdout 2>&1 | timeout 60 cat"),
            ("redis-server", "--include <(cat conf)"),
            ("redis-sentinel", "conf && rm conf"),
        ] {
            println!("{kind:?}: {name} {arguments}");
            let daemon = Installation::new(kind);
            assert_eq!(daemon.run(&format!("./{name} {arguments}")), Some(0));
            let pid = daemon.wait_for_pid();
            for ignored in ["HUP", "PIPE", "USR2"] {
                signal(pid, ignored);
            }
            daemon.wait_for_noauth();
            let session = Pid::from_raw(pid as i32);
            assert_eq!(getsid(Some(session)), Ok(session));
            if cfg!(target_os = "linux") {
                let link = |name| fs::read_link(format!("/proc/{pid}/{name}")).unwrap();
                assert_eq!(fs::read_to_string(format!("/proc/{pid}/comm")).unwrap().trim(), name);
                assert_eq!(link("cwd"), daemon.dir.join("data").canonicalize().unwrap());
                assert_eq!(["fd/0", "fd/1", "fd/2"].map(link), [Path::new("/dev/null"); 3]);
            }
            signal(pid, "TERM");
            wait_until("the PID file is removed", SOON, || daemon.pid().is_none());
        }
    }
}

#[test]
fn configuration_errors_reach_the_exit_code() {
    for kind in kinds() {
        for script in [
            "./redis-server conf --maxmemory much",
            "./redis-server conf --dir missing",
            "./redis-server conf --logfile missing/log",
            "./redis-sentinel - < conf",
        ] {
            assert_eq!(Installation::new(kind).run(script), Some(1), "{kind:?}: {script}");
        }
    }
}

#[test]
fn the_title_can_be_longer_than_the_command_line() {
    balas_tests::missing::needs_linux_build("process titles");
    let padding = format!("PADDING={}", "x".repeat(2000));
    for (name, directive, mode) in [
        ("redis-server", "", ""),
        ("redis-server", "cluster-enabled yes", " [cluster]"),
        ("redis-sentinel", "", " [sentinel]"),
    ] {
        for environment in ["", &padding] {
            let daemon = Installation::new(Kind::Balas);
            let conf = format!("echo 'cluster-port {}' >> conf", free_port());
            let script = format!("{conf}; echo {directive} >> conf; env -i {environment} ./{name} conf");
            assert_eq!(daemon.run(&script), Some(0));
            daemon.wait_for_noauth();
            let title = fs::read_to_string(format!("/proc/{}/cmdline", daemon.wait_for_pid())).unwrap();
            assert_eq!(title, format!("./{name} 127.0.0.1:{}{mode}\0", daemon.port));
        }
    }
}

#[test]
fn the_title_leaves_the_environment_intact() {
    let daemon = Installation::new(Kind::Balas);
    let script = "printf 'supervised systemd\\nproc-title-template %0500d\\n' 0 >> conf; \
        env -i NOTIFY_SOCKET=$PWD/data/notify PADDING=$(printf %02000d 0) ./redis-server conf &> /dev/null &";
    let socket = std::os::unix::net::UnixDatagram::bind(daemon.dir.join("data/notify")).unwrap();
    socket.set_read_timeout(Some(SOON)).unwrap();
    assert_eq!(daemon.run(script), Some(0));
    daemon.wait_for_pid();
    let mut message = [0; 256];
    while !message.windows(7).any(|word| word == b"READY=1") {
        socket.recv(&mut message).expect("the server still knows its socket");
    }
}
