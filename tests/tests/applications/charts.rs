//! The steps that Helm charts and Kubernetes operators of others take in their probes, sidecars and hooks.
//!
//! Each test uses the configuration, commands, CLI options and kind of text filter that its chart uses. It runs once with
//! the programs of Balas, and once with stock's. `docs/tasks/kubernetes.md` lists the versions of the charts.

use balas_tests::cluster::{Cluster, NO_TIMEOUT};
use balas_tests::dir::TempDir;
use balas_tests::missing;
use balas_tests::process::Process;
use balas_tests::sentinel;
use balas_tests::server::{Kind, Server, free_port, stock_is_7_0};
use balas_tests::wait::{SOON, wait_until};
use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

const LOOPBACK: &str = "bind 127.0.0.1 -::1";
const PASSWORD: [&str; 2] = ["requirepass secret", "masterauth secret"];
/// The SHA-256 hash of `secret`.
const HASH: &str = "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";

/// The programs of a container image.
struct Image {
    kind: Kind,
    bin: TempDir,
}

impl Image {
    fn new(kind: Kind) -> Image {
        let bin = TempDir::new();
        for (name, tool) in [("redis-cli", "cli"), ("valkey-cli", "cli"), ("redis-check-rdb", "check-rdb")] {
            let program = if kind == Kind::Balas { kind.program() } else { kind.tool(tool) };
            symlink(std::path::absolute(program).unwrap(), bin.join(name)).unwrap();
        }
        Image { kind, bin }
    }

    /// Runs a shell command in the directory of `pod`, whose port is `$PORT`. Returns the output, as `$(…)` does.
    fn run(&self, pod: &Server, line: &str) -> String {
        let mut shell = Command::new("sh");
        shell.args(["-c", line]).current_dir(&pod.dir).env("PORT", pod.port.to_string());
        shell.env("PATH", format!("{}:{}", self.bin.display(), std::env::var("PATH").unwrap()));
        let output = Process::run(shell.env_remove("REDISCLI_AUTH").env_remove("VALKEYCLI_AUTH"), "");
        String::from_utf8_lossy(&output.stdout).trim_end_matches('\n').to_owned()
    }

    /// Returns a way to call the CLI. `start` is the command line up to the command.
    fn cli(&self, start: &'static str) -> Cli<'_> {
        Cli { image: self, start }
    }

    fn server(&self, directives: &[&str]) -> Server {
        Server::start(self.kind, &[&[LOOPBACK, "repl-diskless-sync-delay 0"], directives].concat())
    }

    fn sentinel(&self, directives: &[&str]) -> Server {
        let mut sentinel = Server::new(self.kind, &[&[LOOPBACK], directives].concat());
        sentinel::launch(&mut sentinel);
        sentinel.wait_until_ready();
        sentinel
    }
}

/// The CLI with a chart's options. Each method takes the rest of a shell command, which can end with filters.
struct Cli<'i> {
    image: &'i Image,
    start: &'static str,
}

impl Cli<'_> {
    fn run(&self, pod: &Server, rest: &str) -> String {
        self.image.run(pod, &format!("{} {rest}", self.start))
    }

    #[track_caller]
    fn prints(&self, pod: &Server, rest: &str, expected: &str) {
        assert_eq!(self.run(pod, rest), expected, "{:?}: {rest}", pod.kind);
    }

    #[track_caller]
    fn soon_prints(&self, pod: &Server, rest: &str, expected: &str) {
        let what = format!("{:?}: `{rest}` prints {expected:?}", pod.kind);
        wait_until(&what, SOON, || self.run(pod, rest) == expected);
    }

    #[track_caller]
    fn wait_until_linked(&self, replica: &Server) {
        self.soon_prints(replica, "info replication | grep -c master_link_status:up", "1");
    }

    /// Waits until `sentinel` has a healthy replica, whose link it has seen up.
    #[track_caller]
    fn wait_for_candidate(&self, sentinel: &Server) {
        self.soon_prints(sentinel, "sentinel replicas m | grep -cx -e slave -e ok", "3");
    }
}

/// Runs `steps` with Balas and with `stock`, at the same time because they mostly wait.
fn with_balas_and(stock: Kind, steps: fn(&Image)) {
    std::thread::scope(|scope| {
        for kind in [Kind::Balas, stock].into_iter().filter(|kind| kind.is_installed()) {
            scope.spawn(move || missing::run(|| steps(&Image::new(kind))));
        }
    });
}

#[test]
fn redis_ha() {
    with_balas_and(Kind::Stock, |image| {
        let cli = image.cli("redis-cli -a secret --no-auth-warning -h localhost -p $PORT");
        let config = [
            &PASSWORD[..],
            &["rename-command FLUSHDB \"\"", "rename-command FLUSHALL \"\"", "min-replicas-to-write 1"],
            &["min-replicas-max-lag 5", "maxmemory 0", "save 900 1", "slave-announce-ip 127.0.0.1"],
        ]
        .concat();
        let mut master = image.server(&config);
        let replica = image.server(&[&config[..], &[&format!("slaveof 127.0.0.1 {}", master.port)]].concat());
        cli.soon_prints(&replica, "role | sed -n '1p;4p'", "slave\nconnected");
        let sentinel = image.sentinel(&[
            &format!("sentinel myid {}", "a".repeat(40)),
            &format!("sentinel monitor m 127.0.0.1 {} 1 ", master.port),
            "maxclients 10000",
            "sentinel auth-pass m secret",
            "requirepass secret",
            "sentinel announce-ip 127.0.0.1",
        ]);
        cli.wait_for_candidate(&sentinel);
        cli.soon_prints(&master, "set key value", "OK");
        for pod in [&master, &replica, &sentinel] {
            cli.prints(pod, "ping", "PONG");
        }

        // The sidecar compares each server with the Sentinels' view, and can make them monitor the master anew.
        let role = r"info | grep role | sed s/role:// | tr -d '\r'";
        cli.prints(&master, role, "master");
        cli.prints(&replica, role, "slave");
        cli.prints(&replica, r"info | grep master_host | sed s/master_host:// | tr -d '\r'", "127.0.0.1");
        cli.prints(&sentinel, "sentinel master m | grep -c s_down", "0");
        let first_offset = "info replication | grep _repl_offset: | head -n 1 | cut -d: -f1";
        cli.prints(&master, first_offset, "master_repl_offset");
        cli.prints(&replica, first_offset, "slave_read_repl_offset");
        cli.prints(&sentinel, "sentinel remove m", "OK");
        cli.prints(&sentinel, &format!("sentinel monitor m 127.0.0.1 {} 1", master.port), "OK");
        cli.prints(&sentinel, "sentinel set m parallel-syncs 5", "OK");
        cli.prints(&sentinel, "sentinel set m auth-pass secret", "OK");
        cli.wait_for_candidate(&sentinel);

        // The preStop hook pauses writes, and demotes the master itself as soon as the Sentinel names another one.
        cli.prints(&master, "client pause 35000 write", "OK");
        cli.prints(&sentinel, "sentinel failover m", "OK");
        let successor = format!("127.0.0.1 {} ", replica.port);
        cli.soon_prints(&sentinel, r"sentinel get-master-addr-by-name m | tr '\n' ' '", &successor);
        cli.prints(&master, &format!("replicaof {successor} | cut -c1-2"), "OK");
        cli.soon_prints(&master, "info replication | grep -c role:master", "0");
        cli.prints(&master, "client unpause", "OK");
        cli.prints(&master, "config set replica-priority 0", "OK");
        cli.prints(&replica, role, "master");
        cli.prints(&replica, "get key", "value");

        // The init container reads the offset in the RDB file, and can fetch a file from another server.
        image.run(&master, &format!("echo shutdown | {}", cli.start));
        assert_eq!(master.wait_for_exit(), Some(0));
        let offset =
            image.run(&master, "redis-check-rdb dump.rdb | grep 'AUX FIELD repl-offset = ' | cut -d\\' -f2");
        assert!(offset.parse::<u64>().is_ok_and(|offset| offset > 0), "{:?}: {offset}", image.kind);
        let fetch = "redis-cli -u redis://default:secret@127.0.0.1:$PORT --rdb copy >&2 && head -c 5 copy";
        assert_eq!(image.run(&replica, fetch), "REDIS");
    });
}

#[test]
fn liveness_probes_recognize_a_server_that_is_not_ready() {
    with_balas_and(Kind::Stock, |image| {
        let cli = image.cli("redis-cli -h localhost -p $PORT");
        let first_word = "ping | head -n 1 | cut -d' ' -f1";
        let mut server = image.server(&["enable-debug-command yes", "replica-serve-stale-data no"]);
        server.ok(&["DEBUG", "POPULATE", "10000"]);
        server.ok(&["SAVE"]);
        server.replicate(free_port());
        cli.prints(&server, first_word, "MASTERDOWN");
        server.kill();
        server.launch_with(&["key-load-delay 5000", "loading-process-events-interval-bytes 1024"]);
        cli.soon_prints(&server, first_word, "LOADING");
    });
}

/// The `redis` and `valkey` charts have the same steps. The second one uses Valkey's words.
fn bitnami(image: &Image, master_word: &str) {
    let cli = image.cli("REDISCLI_AUTH=secret redis-cli -h localhost -p $PORT");
    let start = |options: &[&str]| {
        let mut server = Server::new(image.kind, &[LOOPBACK, "repl-diskless-sync-delay 0"]);
        let included =
            "appendonly yes\nsave \"\"\nrename-command FLUSHALL \"\"\nreplica-announce-ip localhost\n";
        fs::write(server.dir.join("common.conf"), included).unwrap();
        let include = format!("include {}", server.dir.file("common.conf"));
        server.restart_with(
            &[options, &["requirepass secret", &format!("{master_word}auth secret"), &include]].concat(),
        );
        server
    };
    let master = start(&[]);
    let replica = start(&[&format!("replicaof localhost {}", master.port)]);
    cli.wait_until_linked(&replica);
    let sentinel = image.sentinel(&[
        &format!("sentinel monitor m localhost {} 1", master.port),
        "sentinel auth-pass m secret",
        "requirepass secret",
        &format!("sentinel known-replica m localhost {}", replica.port),
        "sentinel announce-hostnames yes",
        "sentinel resolve-hostnames yes",
    ]);
    cli.wait_for_candidate(&sentinel);

    let field = |name: &str| format!(r"info replication | grep {name} | cut -d: -f2 | tr -d '\r'");
    cli.prints(&master, &field("role"), "master");
    for (name, value) in [("role", "slave"), ("master_link_status", "up"), ("master_sync_in_progress", "0")] {
        cli.prints(&replica, &field(name), value);
    }

    // The preStop hook leaves writes paused. A pod that starts again reads the master from the Sentinel's file.
    cli.prints(&master, "role | head -1", "master");
    cli.prints(&master, "CLIENT PAUSE 22000 WRITE", "OK");
    cli.prints(&sentinel, "sentinel failover m", "OK");
    let successor = format!("localhost\n{}", replica.port);
    cli.soon_prints(&sentinel, &format!("sentinel get-{master_word}-addr-by-name m"), &successor);
    wait_until("the file names the new master", SOON, || {
        image.run(&sentinel, "grep monitor redis.conf | cut -d' ' -f4,5 | tr ' ' '\\n'") == successor
    });
}

#[test]
fn bitnami_redis() {
    with_balas_and(Kind::Stock, |image| bitnami(image, "master"));
}

#[test]
fn bitnami_valkey() {
    with_balas_and(Kind::Valkey9, |image| bitnami(image, "primary"));
}

#[test]
fn valkey_helm() {
    with_balas_and(Kind::Valkey9, |image| {
        let cli = image.cli("REDISCLI_AUTH=secret valkey-cli --user replicator -t 2 -p $PORT");
        let sentinel_cli = image.cli("REDISCLI_AUTH=secret valkey-cli --user sentinel -t 2 -p $PORT --raw");
        let files = TempDir::new();
        let commands = "+multi +exec +ping +info +role +subscribe +publish +slaveof +replicaof +config|rewrite +client \
                        +failover +script|kill +psync +replconf";
        let users =
            format!("user default on #{HASH} ~* &* +@all\nuser replicator on #{HASH} ~* &* {commands}\n");
        fs::write(files.join("users.acl"), users).unwrap();
        let acl_file = format!("aclfile {}", files.file("users.acl"));
        let config =
            [&acl_file, "masteruser replicator", "masterauth \"secret\"", "replica-announce-ip localhost"];
        let master = image.server(&config);
        let replica =
            image.server(&[&config[..], &[&format!("replicaof localhost {}", master.port)]].concat());
        cli.wait_until_linked(&replica);
        let sentinels = [(); 2].map(|()| {
            image.sentinel(&[
                "sentinel resolve-hostnames yes",
                "sentinel announce-hostnames yes",
                "sentinel announce-ip localhost",
                &format!("sentinel monitor m localhost {} 2", master.port),
                "user default off",
                &format!("user sentinel on \"#{HASH}\" ~* &* +@all"),
                "sentinel sentinel-user sentinel",
                "sentinel sentinel-pass \"secret\"",
                "sentinel auth-pass m \"secret\"",
                "sentinel auth-user m replicator",
            ])
        });
        let flags = "| grep -A1 -x flags | tail -n 1";
        for sentinel in &sentinels {
            sentinel_cli.prints(sentinel, "ping", "PONG");
            sentinel_cli.wait_for_candidate(sentinel);
            sentinel_cli.soon_prints(sentinel, &format!("sentinel sentinels m {flags}"), "sentinel");
            sentinel_cli.prints(sentinel, &format!("sentinel master m {flags}"), "master");
            sentinel_cli.prints(
                sentinel,
                "sentinel replicas m | head -n 2",
                &format!("name\nlocalhost:{}", replica.port),
            );
        }
        image.cli("VALKEYCLI_AUTH=secret valkey-cli -p $PORT").prints(&master, "ping 2>&1", "PONG");

        // A stopping Sentinel refuses failovers, so the master's preStop hook asks the next one.
        sentinel_cli.prints(&sentinels[0], "acl setuser sentinel '-sentinel|failover'", "OK");
        sentinel_cli.prints(&sentinels[0], "sentinel failover m coordinated | cut -d' ' -f1", "NOPERM");
        sentinel_cli.prints(&sentinels[1], "sentinel failover m coordinated", "OK");
        let state =
            r"info replication | tr -d '\r' | sed -n -e 's/^role://p' -e 's/^master_failover_state://p'";
        cli.soon_prints(&master, state, "slave\nno-failover");
        for sentinel in &sentinels {
            let successor = format!("localhost\n{}", replica.port);
            sentinel_cli.soon_prints(sentinel, "sentinel get-master-addr-by-name m", &successor);
            sentinel_cli.soon_prints(sentinel, &format!("sentinel master m {flags}"), "master");
        }

        // Each pod records its master from the rewritten configuration file. Valkey does not always rewrite both files.
        if image.kind == Kind::Valkey9 {
            [&master, &replica].into_iter().for_each(|pod| cli.prints(pod, "config rewrite", "OK"));
        }
        let source = |pod| image.run(pod, "grep -E '^(replicaof|slaveof) ' redis.conf | cut -d' ' -f2-");
        wait_until("the files name the new master", SOON, || {
            source(&master) == format!("localhost {}", replica.port) && source(&replica).is_empty()
        });
    });
}

#[test]
fn spotahome_operator() {
    with_balas_and(Kind::Stock, |image| {
        let cli = image.cli("REDISCLI_AUTH=secret redis-cli -p $PORT");
        let sentinel_cli = image.cli("redis-cli -h localhost -p $PORT");
        // Each server starts as its own replica, with a configuration file that cannot be rewritten.
        let [master, replica] = [(); 2].map(|()| {
            let config = [
                LOOPBACK,
                "repl-diskless-sync-delay 0",
                "save 900 1",
                "user pinger -@all +ping on >pingpass",
            ];
            let mut server = Server::new(image.kind, &[&config[..], &PASSWORD].concat());
            server.restart_with(&[&format!("slaveof 127.0.0.1 {}", server.port)]);
            fs::remove_file(server.dir.join("redis.conf")).unwrap();
            fs::create_dir(server.dir.join("redis.conf")).unwrap();
            server
        });
        let sentinel = image.sentinel(&[&format!("sentinel monitor m 127.0.0.1 {} 2", free_port())]);
        let role = r"info replication | grep role | tr -d '\r\n'";
        image
            .cli("redis-cli -p $PORT --user pinger --pass pingpass --no-auth-warning")
            .prints(&master, "ping", "PONG");
        cli.prints(&master, role, "role:slave");
        cli.prints(&master, "info replication | grep -c master_host:127.0.0.1", "1");

        // The operator chooses the master, and then tells the Sentinels.
        cli.prints(&master, "SLAVEOF NO ONE", "OK");
        cli.prints(&replica, &format!("SLAVEOF 127.0.0.1 {}", master.port), "OK");
        cli.prints(&replica, "CONFIG SET replica-priority 100", "OK");
        cli.wait_until_linked(&replica);
        cli.prints(&master, "SET key value", "OK");
        let monitor = format!("MONITOR m 127.0.0.1 {} 1", master.port);
        for command in ["REMOVE m", &monitor, "SET m auth-pass secret", "SET m failover-timeout 10000"] {
            sentinel_cli.prints(&sentinel, &format!("SENTINEL {command}"), "OK");
        }
        sentinel_cli.prints(&sentinel, "SENTINEL reset '*'", "1");
        sentinel_cli.wait_for_candidate(&sentinel);
        let summary = "info sentinel | grep -oE '(status|slaves|sentinels)=[a-z0-9]+'";
        sentinel_cli.prints(&sentinel, summary, "status=ok\nslaves=1\nsentinels=1");
        sentinel_cli.prints(
            &sentinel,
            "SENTINEL master m | sed -n '4p;6p'",
            &format!("127.0.0.1\n{}", master.port),
        );
        sentinel_cli.prints(&sentinel, "SENTINEL ckquorum m | cut -d' ' -f1", "OK");
        cli.prints(&master, role, "role:master");
        cli.prints(&replica, role, "role:slave");
        cli.prints(&replica, "info replication | grep -c master_sync_in_progress:1", "0");

        // The preStop hook.
        let named = "--csv SENTINEL get-master-addr-by-name m";
        sentinel_cli.prints(&sentinel, named, &format!(r#""127.0.0.1","{}""#, master.port));
        sentinel_cli.prints(&sentinel, "SENTINEL failover m", "OK");
        sentinel_cli.soon_prints(&sentinel, named, &format!(r#""127.0.0.1","{}""#, replica.port));
        cli.prints(&master, "save", "OK");
        cli.prints(&replica, "GET key", "value");
    });
}

/// spotahome's operator resets each Sentinel that knows more replicas than there are.
#[test]
fn a_server_that_was_its_own_replica_does_not_report_itself_to_sentinels() {
    let mut server = Server::new(Kind::Balas, &[LOOPBACK]);
    server.restart_with(&[&format!("slaveof 127.0.0.1 {}", server.port)]);
    wait_until("it has asked itself for a sync", SOON, || server.log().contains("NOMASTERLINK"));
    server.ok(&["SLAVEOF", "NO", "ONE"]);
    let mut sentinel = server.client();
    sentinel.ok(&["CLIENT", "SETNAME", "sentinel-5e1f5e1f-cmd"]);
    let info = sentinel.ask(&["INFO", "replication"]);
    assert!(!info.contains("waiting_replicas"), "{info}");
}

#[test]
fn ot_container_kit_operator_with_sentinel() {
    with_balas_and(Kind::Stock, |image| {
        let cli = image.cli("REDISCLI_AUTH=secret redis-cli -h localhost -p $PORT");
        // The pod's user cannot write the PID file.
        let common =
            [&PASSWORD[..], &["daemonize no", "pidfile /dev/null/redis.pid", "protected-mode yes"]].concat();
        let config =
            [&common[..], &["supervised no", "save 900 1", "save 300 10", "appendonly yes"]].concat();
        let [master, replica] = [(); 2].map(|()| image.server(&config));
        cli.prints(&replica, &format!("SLAVEOF 127.0.0.1 {}", master.port), "OK");
        cli.wait_until_linked(&replica);
        let monitor = format!("sentinel monitor m 127.0.0.1 {} 1", master.port);
        let config = [
            "acllog-max-len 128",
            "sentinel deny-scripts-reconfig yes",
            &monitor,
            "sentinel auth-pass m secret",
        ];
        let sentinel = image.sentinel(&[&common[..], &config].concat());
        cli.wait_for_candidate(&sentinel);
        cli.prints(&sentinel, "sentinel get-master-addr-by-name m", &format!("127.0.0.1\n{}", master.port));
        cli.prints(&sentinel, "info sentinel | grep -c ^master", "1");
        cli.prints(&master, "info Replication | grep -c role:master", "1");

        // The preStop hook.
        cli.prints(&sentinel, "SENTINEL FAILOVER m", "OK");
        cli.soon_prints(&replica, "info replication | grep -c role:master", "1");
    });
}

/// The update job of Bitnami's `redis-cluster` chart and OT-Container-Kit's operator both manage nodes with `--cluster`.
#[test]
fn bitnami_and_ot_container_kit_clusters() {
    with_balas_and(Kind::Stock, |image| {
        let cli = image.cli("REDISCLI_AUTH=secret redis-cli -h localhost -p $PORT");
        let manager = image.cli("REDISCLI_AUTH=secret redis-cli --cluster");
        let config =
            [&PASSWORD[..], &["cluster-require-full-coverage no", "cluster-migration-barrier 1"]].concat();
        // Redis 7.0 has no `cluster-ping-interval`.
        let timing = if stock_is_7_0() { &["cluster-node-timeout 15000"][..] } else { &NO_TIMEOUT };
        let nodes = Cluster::start(&[image.kind; 5], &[&config[..], timing].concat()).nodes;
        let manage = |command: &str| manager.prints(&nodes[0], &format!("{command} >&2; echo $?"), "0");
        let wait_until_healthy = |members: &[Server]| {
            for node in members {
                cli.soon_prints(
                    node,
                    "CLUSTER INFO | grep cluster_state | tr -d '[:space:]'",
                    "cluster_state:ok",
                );
                cli.soon_prints(node, "CLUSTER NODES | grep -vc handshake", &members.len().to_string());
            }
            manager.soon_prints(
                &nodes[0],
                r"check 127.0.0.1:$PORT | grep -oE '\[(OK|ERR)\]'",
                "[OK]\n[OK]\n[OK]",
            );
        };
        let [first, second, third, fourth, fifth] = [0, 1, 2, 3, 4].map(|node| nodes[node].address());
        let [first_id, fifth_id] = [0, 4].map(|node| cli.run(&nodes[node], "cluster myid"));
        manage(&format!("create {first} {second} {third} --cluster-yes"));
        wait_until_healthy(&nodes[..3]);
        manage(&format!("add-node {fourth} {first} --cluster-slave --cluster-master-id {first_id}"));
        wait_until_healthy(&nodes[..4]);
        manage(&format!("add-node {fifth} {first}"));
        wait_until_healthy(&nodes);
        // The weight only keeps the test short, because Redis syncs a file for each slot.
        manage(&format!("rebalance {first} --cluster-use-empty-masters --cluster-weight {fifth_id}=0.002"));
        wait_until_healthy(&nodes);
        manage(&format!("fix {first}"));
        cli.prints(&nodes[4], "CLUSTER INFO | grep cluster_size | tr -d '[:space:]'", "cluster_size:4");

        manage(&format!(
            "reshard {first} --cluster-from {first_id} --cluster-to {fifth_id} --cluster-slots 1 --cluster-yes"
        ));

        // The operator's preStop hook reads each replica's address and offset by position.
        cli.wait_until_linked(&nodes[3]);
        let replicas = "info replication | grep -E 'slave[0-9]+:ip' | cut -d, -f1,4 | sed 's/[0-9]*$//'";
        cli.prints(&nodes[0], replicas, "slave0:ip=127.0.0.1,offset=");
        cli.prints(&nodes[3], "cluster failover", "OK");
        cli.soon_prints(&nodes[0], "info replication | grep -c role:slave", "1");
    });
}
