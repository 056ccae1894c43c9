//! A server in a real control group. The tests create their groups below their own one, or below `BALAS_CGROUP`. They are left out
//! where that is not possible.

use balas_tests::missing::leave_out_anywhere;
use balas_tests::operate::wait_for;
use balas_tests::output::{assert_output, text};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::fs;
use std::io::Read;
use std::path::PathBuf;
use std::process::Command;

const LIMIT_BYTES: i64 = 150 << 20;
const LRU: &str = "maxmemory-policy allkeys-lru";

/// A control group, which is removed when this is dropped.
struct Group(PathBuf);

impl Group {
    fn new(name: &str) -> Option<Group> {
        balas_tests::missing::needs_linux_build("control groups");
        let create = || {
            let parent = std::env::var_os("BALAS_CGROUP").map(PathBuf::from).or_else(own_group)?;
            let group = Group(parent.join(format!("balas-{}-{name}", std::process::id())));
            fs::create_dir(&group.0).ok()?;
            group.limit(LIMIT_BYTES).map(|()| group)
        };
        let group = create();
        if group.is_none() {
            leave_out_anywhere("the right to create a control group with the memory controller");
        }
        group
    }

    fn limit(&self, bytes: i64) -> Option<()> {
        let files = ["memory.max", "memory.limit_in_bytes"].map(|name| self.0.join(name));
        fs::write(files.iter().find(|file| file.exists())?, bytes.to_string()).ok()
    }

    /// Starts a server in the group, after running `commands` there.
    fn start(&self, commands: &str, directives: &[&str]) -> Server {
        let preparations = format!("echo $$ > '{}/cgroup.procs' || exit\n{commands}", self.0.display());
        Server::start_after(&preparations, Kind::Balas, directives)
    }
}

/// Returns the directory of this process's group, at the usual mount point.
fn own_group() -> Option<PathBuf> {
    let memberships = fs::read_to_string("/proc/self/cgroup").ok()?;
    let below = |mount: &str, controllers: &str| {
        let path = memberships.lines().find_map(|line| Some(line.split_once(controllers)?.1))?;
        Some(PathBuf::from(format!("/sys/fs/cgroup/{mount}{path}")))
    };
    below("memory", ":memory:").or_else(|| below("", "0::"))
}

impl Drop for Group {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}

/// Writes as many bytes as the limit, in new keys with values of one size. Calls `meanwhile` now and then.
fn fill(server: &Server, value_bytes: usize, meanwhile: impl Fn()) {
    let (mut client, value) = (server.client(), "v".repeat(value_bytes));
    let expected = "+OK\r\n".repeat(200);
    let mut replies = vec![0; expected.len()];
    for batch in 0..LIMIT_BYTES as usize / (value_bytes + 24) / 200 {
        let set = |key| {
            format!(
                "*3\r\n$3\r\nSET\r\n$16\r\n{value_bytes:07}{batch:06}{key:03}\r\n${value_bytes}\r\n{value}\r\n"
            )
        };
        client.send_bytes(String::from_iter((0..200).map(set)).as_bytes());
        let result = client.socket().read_exact(&mut replies);
        assert!(result.is_ok() && replies == expected.as_bytes(), "{result:?}\n{}", server.log());
        if batch % 100 == 0 {
            meanwhile();
        }
    }
}

#[test]
fn a_cache_with_a_replica_and_snapshots_stays_inside() {
    let Some(group) = Group::new("cache") else { return };
    let server = group.start("", &["maxmemory 100mb", LRU, "repl-diskless-sync-delay 0"]);
    let replica = Server::start(Kind::Balas, &[&format!("replicaof 127.0.0.1 {}", server.port)]);
    replica.wait_until_linked();
    for value_bytes in [400, 3000, 1000] {
        fill(&server, value_bytes, || drop(server.call(&["BGSAVE"])));
    }
    wait_until("the replica has all keys", SOON, || replica.ask(&["DBSIZE"]) == server.ask(&["DBSIZE"]));
    assert!(server.info_number("rdb_saves") > 1);
    assert!(!server.log().contains("Consider 'maxmemory"), "{}", server.log());
}

#[test]
fn a_replica_that_stands_still_is_disconnected_and_the_keys_stay() {
    let Some(group) = Group::new("lag") else { return };
    let server = group.start("", &["maxmemory 100mb", LRU, "repl-diskless-sync-delay 0"]);
    let replica = Server::start(Kind::Balas, &[&format!("replicaof 127.0.0.1 {}", server.port)]);
    replica.wait_until_linked();
    fill(&server, 2000, || ());
    let keys = || server.call(&["DBSIZE"]).as_i64().expect("a number");
    let before = keys();
    replica.pause();
    fill(&server, 1999, || assert!(keys() > before * 9 / 10));
    assert_eq!(server.info("connected_slaves"), "0");
}

#[test]
fn a_full_sync_that_stands_still_is_given_up_and_the_keys_stay() {
    for maxmemory in ["maxmemory 75%", "maxmemory 0"] {
        let Some(group) = Group::new("sync") else { return };
        let server = group.start("", &[maxmemory, LRU, "repl-diskless-sync-delay 0", "rdbcompression no"]);
        fill(&server, 2000, || ());
        let keys = || server.call(&["DBSIZE"]).as_i64().expect("a number");
        let (before, mut replica) = (keys(), server.client());
        replica.ok(&["REPLCONF", "capa", "eof"]);
        assert!(replica.psync("?", "-1").starts_with("FULLRESYNC"));
        fill(&server, 1999, || assert!(keys() > before * 9 / 10, "{} of {before} keys", keys()));
        wait_for(&server, "connected_slaves", "0");
    }
}

#[test]
fn without_maxmemory_keys_are_evicted_for_the_limit() {
    let Some(group) = Group::new("unlimited") else { return };
    group.limit(2 * LIMIT_BYTES).expect("a new limit");
    let server = group.start("", &[LRU]);
    assert!(server.log().contains("WARNING: maxmemory is not set"), "{}", server.log());
    for value_bytes in [700, 3000, 200_000] {
        [value_bytes, value_bytes + 1].into_iter().for_each(|bytes| fill(&server, bytes, || ()));
        assert!(server.info_number("used_memory") > 2 * LIMIT_BYTES * 2 / 3);
    }
}

#[test]
fn files_in_memory_count_and_cached_files_do_not() {
    for (dir, least_percent, most_percent) in [("/dev/shm", 20, 35), ("/var/tmp", 70, 90)] {
        let Some(group) = Group::new("files") else { return };
        // The server inherits the only descriptor of the file.
        let commands = format!("f=$(mktemp -p {dir}); exec 9>$f; rm $f; head -c 90M /dev/zero >&9");
        let server = group.start(&commands, &[LRU]);
        fill(&server, 2000, || ());
        let percent = server.info_number("used_memory") * 100 / LIMIT_BYTES;
        assert!((least_percent..most_percent).contains(&percent), "{dir}: {percent}");
    }
}

#[test]
fn a_percentage_follows_the_limit() {
    let Some(group) = Group::new("resized") else { return };
    let server = group.start("", &["maxmemory 50%"]);
    assert_eq!(server.info_number("maxmemory"), LIMIT_BYTES / 2);
    group.limit(2 * LIMIT_BYTES).expect("a new limit");
    wait_for(&server, "maxmemory", &LIMIT_BYTES.to_string());
}

#[test]
fn the_log_says_if_a_percentage_is_of_the_machine() {
    let is_of_machine =
        |server: &Server| server.log().contains("'maxmemory 50%' is a share of the machine's");
    let outside = Server::start(Kind::Balas, &["maxmemory 50%"]);
    assert_eq!(
        is_of_machine(&outside),
        outside.info_number("container_memory_limit") == 0,
        "{}",
        outside.log()
    );
    let Some(group) = Group::new("share") else { return };
    assert!(!is_of_machine(&group.start("", &["maxmemory 50%"])));
}

#[test]
fn a_check_leaves_the_running_server_its_memory() {
    let Some(group) = Group::new("check") else { return };
    let mut server = group.start("", &["appendonly yes", "auto-aof-rewrite-percentage 0"]);
    let script = format!(
        "echo $$ > '{}/cgroup.procs' && exec \"$0\" check-config redis.conf --load-data",
        group.0.display()
    );
    let mut check = Command::new("sh");
    check.args(["-c", &script]).arg(Kind::Balas.program()).current_dir(&server.dir);
    let mut client = server.client();
    let value = "x".repeat(100_000);
    (0..800).for_each(|n| client.ok(&["SET", &format!("key:{n}"), &value]));
    assert_output(text(check.output().unwrap()), 2, "the container has less than");

    // Of the keys in the base, only those that commands use must stay in memory.
    client.call_line("XGROUP CREATE stream group 0 MKSTREAM");
    client.call_line("BGREWRITEAOF");
    wait_for(&server, "aof_rewrite_in_progress", "0");
    client.call_line("XGROUP CREATECONSUMER stream group consumer");
    let (code, output) = text(check.output().unwrap());
    assert!(output.contains("801 keys from the AOF") && !output.contains("CRITICAL"), "{output}");
    assert_output((code, output), 0, "keys were freed");
    assert_eq!(server.ask(&["DBSIZE"]), "801");

    drop(client);
    server.kill();
    group.limit(60 << 20).expect("the limit is lowered");
    assert_output(text(check.output().unwrap()), 2, "the memory here is limited to 60.0 MiB");
}
