//! A seeded walk that takes the same steps on Balas and on Redis: settings, saves, copied and deleted dumps, changed file times,
//! a small volume, stops, crashes, and other servers in the directory. Balas must start whenever Redis does, and must never
//! serve older data.
//!
//! Two steps are left out, because they differ on purpose: a second server cannot share an AOF, and BGREWRITEAOF creates no
//! AOF while there is a journal.
//!
//! `BALAS_WALK_SEEDS=1000` tries more seeds.

use super::current_file::wait_until_idle;
use balas_tests::dir::TempDir;
use balas_tests::missing;
use balas_tests::operate::{shut_down, wait_for};
use balas_tests::process::Process;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use fastrand::Rng;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

const UNCONFIGURED: &str = "";
/// Those with an AOF come last.
const CONFIGURATIONS: [&str; 6] = [
    UNCONFIGURED,
    UNCONFIGURED,
    "save 3600 1",
    "save \"\"",
    "appendonly yes\nsave \"\"",
    "appendonly yes\nsave 3600 1",
];
const WITHOUT_AOF: usize = 4;
const ROUNDS: usize = 20;

/// A data directory.
struct Volume {
    dir: TempDir,
    /// The process in whose mount namespace the directory is a file system of 1 MB.
    holder: Option<Process>,
}

impl Volume {
    fn new(is_small: bool) -> Volume {
        let dir = TempDir::new();
        fs::create_dir(dir.join("data")).expect("a directory");
        let mount = |then: &str| {
            let mut command = Command::new("unshare");
            let script = format!("mount -n -t tmpfs -o size=1m data data && {then}");
            command.args(["-rm", "sh", "-c", &script]).current_dir(&dir);
            command
        };
        let can_mount =
            is_small && mount("command -v nsenter").output().is_ok_and(|output| output.status.success());
        if is_small && !can_mount {
            missing::leave_out_anywhere("a mount namespace");
        }
        let holder = can_mount.then(|| {
            let holder = Process::with_log(&mut mount("touch mounted && exec sleep 3600"), &dir.join("log"));
            wait_until("the volume is mounted", SOON, || dir.join("mounted").exists());
            holder.expect("unshare runs")
        });
        Volume { dir, holder }
    }

    /// Returns the path under which the test sees a file.
    fn path(&self, name: &str) -> PathBuf {
        let root =
            self.holder.as_ref().map_or(String::new(), |holder| format!("/proc/{}/root", holder.pid()));
        format!("{root}{}/data/{name}", self.dir.display()).into()
    }

    /// Returns a server that sees this volume, and is not running.
    fn server(&self, kind: Kind) -> Server {
        let Some(holder) = &self.holder else { return Server::new(kind, &[]) };
        let enter = format!("exec nsenter -t {} -U -m --preserve-credentials \"$0\" \"$@\"", holder.pid());
        let mut server = Server::start_after(&enter, kind, &[]);
        server.kill();
        server
    }
}

/// The servers and the files of one program.
struct Site {
    main: Server,
    other: Server,
    volume: Volume,
    backup: Vec<u8>,
}

impl Site {
    fn new(kind: Kind, is_small: bool) -> Site {
        let volume = Volume::new(is_small);
        Site { main: volume.server(kind), other: volume.server(kind), volume, backup: Vec::new() }
    }
}

fn launch(server: &mut Server, volume: &Volume, lines: &str) {
    let text = format!("port {}\nbind 127.0.0.1\ndir {}/data\n{lines}\n", server.port, volume.dir.display());
    fs::write(server.dir.join("redis.conf"), text).expect("redis.conf is written");
    server.restart();
}

/// Returns the number of the last write that the server has.
fn served(server: &Server) -> u32 {
    wait_for(server, "loading", "0");
    server.ask_line("GET key").parse().unwrap_or(0)
}

fn end(server: &mut Server, how: &str) {
    match how {
        "kill" => server.kill(),
        command => shut_down(server, &Vec::from_iter(command.split(' '))),
    }
}

fn scramble_times(path: &Path, rng: &mut Rng) {
    let mut inside =
        Vec::from_iter(fs::read_dir(path).into_iter().flatten().flatten().map(|file| file.path()));
    inside.sort();
    inside.iter().for_each(|path| scramble_times(path, rng));
    let time = UNIX_EPOCH + Duration::from_secs(rng.u64(1..4_000_000_000));
    File::open(path).and_then(|file| file.set_modified(time)).expect("a time");
}

struct Walk {
    /// Balas, and then Redis.
    sites: [Site; 2],
    rng: Rng,
    /// The configuration with which the main server has started.
    lines: &'static str,
    /// The main server has locked the AOF.
    owns_aof: bool,
    /// The number of the last write.
    written: u32,
    /// The number of the write in the backup, or 0.
    backed_up: u32,
    /// The write that Balas must serve after its next start without `appendonly yes`, if the rules determine it.
    exact: Option<u32>,
    /// Another server has used the directory since the main server started.
    was_shared: bool,
}

impl Walk {
    fn balas(&self) -> &Server {
        &self.sites[0].main
    }

    fn has_journal(&self) -> bool {
        self.balas().info("journal_status") != "off"
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.usize(..choices.len())]
    }

    fn pick_end(&mut self) -> &'static str {
        self.pick(&["kill", "kill", "SHUTDOWN", "SHUTDOWN NOSAVE"])
    }

    fn run(&self, argv: &[&str]) {
        println!("{argv:?}");
        for site in &self.sites {
            assert!(!site.main.call(argv).is_error(), "{:?}", site.main.kind);
        }
        self.sites.iter().for_each(|site| wait_until_idle(&site.main));
    }

    fn write(&mut self) {
        self.written += 1;
        self.run(&["SET", "key", &self.written.to_string()]);
    }

    fn compare(&self, server: fn(&Site) -> &Server) -> u32 {
        let [balas, redis] = self.sites.each_ref().map(|site| served(server(site)));
        println!("Balas serves {balas}, and Redis {redis}");
        assert!(balas >= redis, "Balas serves older data");
        balas
    }

    /// Overwrites one key until the journal has filled the volume. No write may fail.
    fn fill_volume(&self) {
        println!("fill the volume");
        let suspensions = || self.balas().log().matches("is suspended").count();
        let (before, value) = (suspensions(), "x".repeat(20_000));
        wait_until("the journal is suspended", SOON, || {
            self.sites.iter().for_each(|site| site.main.ok(&["SET", "page", &value]));
            suspensions() > before
        });
        wait_for(self.balas(), "journal_status", "on");
        self.run(&["DEL", "page"]);
    }

    fn change_something(&mut self) {
        match self.rng.u32(0..12) {
            0 => self.run(&["BGSAVE"]),
            1 if !self.has_journal() => {
                self.owns_aof = true;
                self.run(&["BGREWRITEAOF"]);
            }
            2 => {
                self.owns_aof = true;
                self.run(&["CONFIG", "SET", "appendonly", "yes"]);
            }
            3 => self.run(&["CONFIG", "SET", "appendonly", "no"]),
            4 => {
                let points = self.pick(&["", "3600 1"]);
                self.run(&["CONFIG", "SET", "save", points]);
            }
            5 => {
                self.write();
                self.run(&["SAVE"]);
                self.backed_up = self.written;
                for site in &mut self.sites {
                    site.backup = fs::read(site.volume.path("dump.rdb")).expect("a dump");
                }
            }
            6 => self.run_other_server(),
            7 | 8 if self.sites[0].volume.holder.is_some() && self.balas().info("journal_status") == "on" => {
                self.fill_volume()
            }
            _ => self.write(),
        }
    }

    /// Runs a server with another port in the same directory.
    fn run_other_server(&mut self) {
        let choices = if self.owns_aof { &CONFIGURATIONS[..WITHOUT_AOF] } else { &CONFIGURATIONS };
        let (lines, how, writes) = (self.pick(choices), self.pick_end(), self.rng.bool());
        self.written += u32::from(writes);
        println!("another server with {lines:?}, write {:?}, {how}", writes.then_some(self.written));
        self.sites.iter_mut().for_each(|site| launch(&mut site.other, &site.volume, lines));
        // The files of a running server may be locked, so that the other one cannot load them.
        if !self.balas().is_running() {
            self.compare(|site| &site.other);
        }
        for Site { other, .. } in &mut self.sites {
            if writes {
                other.ok(&["SET", "key", &self.written.to_string()]);
            }
            end(other, how);
        }
        (self.exact, self.was_shared) = (None, true);
    }

    /// Starts a second process with the same port, and then stops the first, as a rolling update does.
    fn roll(&mut self) {
        println!("a rolling update");
        // Without a journal, the first process may save after the second has started.
        self.was_shared = !self.has_journal();
        for Site { main, other, volume, .. } in &mut self.sites {
            // The reply is lost if the server closes its connections.
            let _ = main.try_call(&["CONFIG", "SET", "bind", "127.0.0.2"]);
            let spare_port = std::mem::replace(&mut other.port, main.port);
            launch(other, volume, self.lines);
            assert_eq!(main.terminate(), Some(0));
            main.port = spare_port;
            std::mem::swap(main, other);
        }
    }

    fn end_main(&mut self) {
        let (how, had_journal) = (self.pick_end(), self.balas().info("journal_status") == "on");
        let last = served(self.balas());
        println!("{how}");
        self.sites.iter_mut().for_each(|site| end(&mut site.main, how));
        self.owns_aof = false;
        self.exact = (had_journal && !self.was_shared && how != "SHUTDOWN NOSAVE").then_some(last);
        assert!(!had_journal || self.sites[0].volume.path("dump.rdb.journal").exists() == (how == "kill"));
    }

    fn change_files(&mut self) {
        match self.rng.u32(0..8) {
            0 if self.backed_up > 0 => {
                println!("copy the dump of write {}", self.backed_up);
                // A copy of the present file looks like `touch`.
                let is_new = fs::read(self.sites[0].volume.path("dump.rdb")).ok().as_ref()
                    != Some(&self.sites[0].backup);
                for site in &self.sites {
                    fs::write(site.volume.path("copy"), &site.backup).expect("a dump");
                    fs::rename(site.volume.path("copy"), site.volume.path("dump.rdb")).expect("a dump");
                }
                self.exact = is_new.then_some(self.backed_up).filter(|_| !self.was_shared);
            }
            1 => {
                println!("delete the dump");
                self.sites.iter().for_each(|site| _ = fs::remove_file(site.volume.path("dump.rdb")));
                self.exact = Some(0);
            }
            2 | 3 => {
                println!("scramble the file times");
                self.sites
                    .iter()
                    .for_each(|site| scramble_times(&site.volume.path(""), &mut self.rng.clone()));
            }
            4 => self.run_other_server(),
            _ => {}
        }
    }

    fn start_main(&mut self) {
        (self.lines, self.was_shared) = (self.pick(&CONFIGURATIONS), false);
        println!("start with {:?}", self.lines);
        self.sites.iter_mut().for_each(|site| launch(&mut site.main, &site.volume, self.lines));
    }

    fn check_start(&mut self) {
        let loaded = self.compare(|site| &site.main);
        self.owns_aof = self.lines.contains("appendonly yes");
        if let Some(exact) = self.exact.take().filter(|_| !self.owns_aof && self.lines != "save \"\"") {
            assert_eq!(loaded, exact);
        }
        self.write();
    }
}

#[test]
fn a_save_gets_the_space_of_the_journal() {
    let value = "x".repeat(400_000);
    for command in ["SAVE", "BGSAVE"] {
        let Site { main: mut server, volume, .. } = Site::new(Kind::Balas, true);
        if volume.holder.is_none() {
            return;
        }
        launch(&mut server, &volume, "rdbcompression no");
        server.ok(&["SET", "key", &value]);
        server.ok(&["SAVE"]);
        assert!(!server.ask_line(command).starts_with('-'), "{command}");
        wait_until("the journal has made room", SOON, || server.log().contains("is suspended"));
        wait_for(&server, "journal_status", "on");
        assert_eq!(server.info("rdb_last_bgsave_status"), "ok", "{command}");
    }
}

/// A failed test prints the steps.
#[test]
fn balas_starts_whenever_redis_does_and_never_serves_older_data() {
    missing::needs_linux("a second loopback address");
    for seed in 0..std::env::var("BALAS_WALK_SEEDS").map_or(4, |seeds| seeds.parse().expect("a number")) {
        println!("seed {seed}");
        let mut walk = Walk {
            sites: [Kind::Balas, Kind::Stock].map(|kind| Site::new(kind, seed % 2 == 1)),
            rng: Rng::with_seed(seed),
            lines: UNCONFIGURED,
            owns_aof: false,
            written: 0,
            backed_up: 0,
            exact: None,
            was_shared: false,
        };
        walk.start_main();
        for _ in 0..ROUNDS {
            walk.check_start();
            (0..walk.rng.u32(0..6)).for_each(|_| walk.change_something());
            if walk.rng.u32(0..6) == 0 {
                walk.roll();
            } else {
                walk.end_main();
                walk.change_files();
                walk.start_main();
            }
        }
    }
}
