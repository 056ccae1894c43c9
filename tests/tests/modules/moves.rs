//! Module values on their way from Redis, into a cluster, and through RESTORE-PARTS.

use balas_tests::cluster::Cluster;
use balas_tests::dir::TempDir;
use balas_tests::output::{assert_output, text};
use balas_tests::server::{Kind, Server};
use balas_tests::unsupported_type::load_mock_series;
use balas_tests::wait::{SOON, wait_until};
use std::process::Command;

const AOF: &[&str] = &["appendonly yes", "auto-aof-rewrite-percentage 0"];
/// Redis and Balas 0.6.0 round the projection from this many dimensions differently.
const DIMENSIONS: usize = 384;

fn tool(line: &str) -> (Option<i32>, String) {
    text(Command::new(Kind::Balas.program()).args(line.split(' ')).output().unwrap())
}

fn run(server: &Server, lines: &[&str]) {
    lines.iter().for_each(|line| assert!(!server.client().call_line(line).is_error(), "{line}"));
}

fn replica_of(master: &Server, kind: Kind, directives: &[&str]) -> Server {
    let replica = Server::start_for_replication(kind, directives);
    replica.replicate(master.port);
    replica.wait_until_in_sync(master);
    wait_until("the AOF is written", SOON, || replica.info("aof_rewrite_in_progress") == "0");
    replica
}

fn reducing_vadd() -> String {
    let components = String::from_iter((0..DIMENSIONS).map(|at| format!(" {}", at * at % 101)));
    format!("VADD reduced REDUCE 100 VALUES {DIMENSIONS}{components} m NOQUANT")
}

fn reduced(server: &Server) -> String {
    format!("{:?}", server.client().call_line("VEMB reduced m RAW"))
}

#[test]
fn vectors_of_redis_are_kept_by_a_chain_and_an_aof() {
    let redis = Server::start_for_replication(Kind::Redis8, &[]);
    let mut middle = replica_of(&redis, Kind::Balas, AOF);
    let end = replica_of(&middle, Kind::Balas, &[]);
    run(&redis, &[&reducing_vadd()]);
    for quantization in ["NOQUANT", "Q8", "BIN"] {
        for (name, first) in
            [("nan", f32::NAN), ("infinite", f32::INFINITY), ("long", f32::MAX), ("plain", 1.0)]
        {
            let blob = [first, first, 1.0, -2.0].map(f32::to_le_bytes);
            let [key, name] = [quantization, name].map(str::as_bytes);
            assert!(!redis.call(&[b"VADD", key, b"FP32", blob.as_flattened(), name, key]).is_error());
        }
    }
    middle.wait_until_in_sync(&redis);
    end.wait_until_in_sync(&middle);
    assert_eq!((redis.syncs().0, middle.syncs().0), (1, 1));
    assert_eq!(reduced(&end), reduced(&redis));
    assert_eq!(end.ask_line("VSIM Q8 ELE plain COUNT 1"), "plain");
    run(&middle, &["REPLICAOF NO ONE"]);
    middle.restart();
    assert_eq!(reduced(&middle), reduced(&redis));
    assert_eq!(["NOQUANT", "Q8", "BIN"].map(|key| middle.ask(&["VCARD", key])), ["4"; 3]);
    assert_output(tool(&format!("diff {} {} --match [QB]*", redis.address(), middle.address())), 0, "equal");
}

#[test]
fn a_new_projection_is_that_of_redis_and_a_logged_one_keeps_its_rounding() {
    let (mut master, redis) =
        (Server::start_for_replication(Kind::Balas, AOF), Server::start(Kind::Redis8, &[]));
    let replicas = [Kind::Balas, Kind::Redis8].map(|kind| replica_of(&master, kind, &[]));
    [&master, &redis].iter().for_each(|server| run(server, &[&reducing_vadd()]));
    for replica in replicas {
        replica.wait_until_in_sync(&master);
        assert_eq!(reduced(&replica), reduced(&redis));
    }
    master.restart();
    assert_eq!(reduced(&master), reduced(&redis));

    master.kill();
    let mut log = Vec::new();
    balas_tests::resp::encode(&Vec::from_iter(reducing_vadd().split(' ')), &mut log);
    std::fs::write(master.dir.join("appendonlydir/appendonly.aof.1.incr.aof"), log).unwrap();
    master.restart();
    master.ok(&["CONFIG", "SET", "rdbcompression", "no"]);
    let (payload, scale) = (master.call(&["DUMP", "reduced"]), 1.0 / (DIMENSIONS as f32).sqrt());
    let first_row = scale.to_le_bytes().repeat(DIMENSIONS);
    assert!(payload.bytes().unwrap().windows(first_row.len()).any(|bytes| bytes == first_row));
    assert_ne!(reduced(&master), reduced(&redis));
}

#[test]
fn filters_read_attributes_that_are_not_strict_json_as_redis_does() {
    let servers = [Kind::Balas, Kind::Redis8].map(|kind| Server::start(kind, &[]));
    let values: [&[u8]; 13] = [
        b"\"a\nb\"",
        b"\"\xff\"",
        b"\"\\q\"",
        b"\"\\\"\"",
        b"{\"a\":\"}\n\"}",
        b"[1,,]",
        b"01",
        b"+1",
        b"1e999",
        b"tru",
        b"NaN",
        b"",
        b"[[",
    ];
    for value in values {
        let attributes = [b"{\"t\":", value, b",\"y\":1}"].concat();
        let [ours, theirs] = servers.each_ref().map(|server| {
            server.ask_line("VADD v VALUES 1 1 m");
            server.call(&[b"VSETATTR", &b"v"[..], b"m", &attributes]);
            [".y == 1", "\"a\" in .t"].map(|filter| server.ask(&["VSIM", "v", "ELE", "m", "FILTER", filter]))
        });
        assert_eq!(ours, theirs, "{}", attributes.escape_ascii());
    }
}

#[test]
fn commands_far_beyond_real_use_are_refused() {
    let server = Server::start(Kind::Balas, &[]);
    run(
        &server,
        &["CMS.INITBYDIM wide 1000000 1", "CMS.INITBYDIM deep 1 1024", "TOPK.RESERVE top 1 1 1024 0.9"],
    );
    for line in [
        format!("CMS.MERGE wide 269{}", " wide".repeat(269)),
        format!("VADD v REDUCE 257 VALUES 65536{} m", " 1".repeat(65536)),
        "CMS.INITBYDIM c 1 1025".to_owned(),
        "TOPK.RESERVE t 1 1 1025 0.9".to_owned(),
    ] {
        assert!(server.ask_line(&line).contains("is limited to"), "{}", &line[..20]);
    }
    assert_eq!(server.ask_line("DBSIZE"), "3");
}

#[test]
fn parts_reach_a_stock_replica_whole_and_damaged_ones_are_removed() {
    let master = Server::start_for_replication(Kind::Balas, &[]);
    let replica = replica_of(&master, Kind::Redis8, &[]);
    run(&master, &["VADD v VALUES 2 1 2 m"]);
    let payload = master.call(&["DUMP", "v"]).bytes().unwrap().to_vec();
    let mut damaged = payload.clone();
    *damaged.last_mut().unwrap() ^= 1;
    for (key, payload, reply) in
        [("a", &payload[..], "1"), ("b", &damaged, "checksum"), ("c", &payload[..20], "Bad")]
    {
        payload.chunks(7).for_each(|part| _ = master.call(&[b"RPUSH", key.as_bytes(), part]));
        assert!(master.ask(&["RESTORE-PARTS", key]).contains(reply), "{key}");
    }
    replica.wait_until_in_sync(&master);
    for server in [&master, &replica] {
        assert_eq!([server.ask_line("VCARD a"), server.ask_line("DBSIZE")], ["1", "2"]);
    }
}

#[test]
fn a_replica_serves_clients_while_it_decodes_parts() {
    let master = Server::start_for_replication(Kind::Balas, &["replication-mode async"]);
    // A list that is small enough to be packed into its key is decoded immediately.
    let mut replica = replica_of(&master, Kind::Balas, &[AOF, &["list-max-listpack-size 1"]].concat());
    run(&master, &["VADD v VALUES 2 1 2 m", "CMS.INITBYDIM c 1000 5", "TS.ADD t 1 2"]);
    for (key, meanwhile) in [("v", "PING"), ("c", "CLIENT KILL TYPE master"), ("t", "BGREWRITEAOF")] {
        let payload = master.call(&["DUMP", key]).bytes().unwrap().to_vec();
        wait_until("a client is served before the value is decoded", SOON, || {
            run(&master, &[&format!("DEL {key}")]);
            payload.chunks(20).for_each(|part| _ = master.call(&[b"RPUSH", key.as_bytes(), part]));
            replica.wait_until_in_sync(&master);
            // The replica finds both requests waiting, and begins with its master's.
            let mut client = replica.accepted_client();
            replica.pause();
            run(&master, &[&format!("RESTORE-PARTS {key}"), &format!("PEXPIREAT {key} 6000000000000")]);
            client.send_all(&[vec!["TYPE", key], Vec::from_iter(meanwhile.split(' '))]);
            replica.resume();
            client.receive().to_string() == "list"
        });
        replica.wait_until_in_sync(&master);
    }
    assert_eq!(master.info("sync_full"), "1");
    wait_until("the AOF is rewritten", SOON, || replica.info("aof_rewrite_in_progress") == "0");
    let reads = ["VCARD v", "CMS.INFO c", "TS.GET t", "PEXPIRETIME v", "PEXPIRETIME c", "PEXPIRETIME t"];
    let state = |server: &Server| reads.map(|line| server.ask_line(line));
    assert_eq!(state(&replica), state(&master));
    replica.terminate();
    replica.restart();
    assert_eq!(state(&replica), state(&master));
}

#[test]
fn rules_are_compared_and_never_stop_silently_in_a_cluster() {
    let ([source, other], dir) = ([(); 2].map(|()| Server::start(Kind::Balas, &[])), TempDir::new());
    let diff = || tool(&format!("diff {} {}", source.address(), other.address()));
    [&source, &other].iter().for_each(|server| run(server, &["TS.CREATE load", "TS.CREATE hourly"]));
    run(&source, &["TS.CREATERULE load hourly AGGREGATION avg 1000"]);
    for (rule, code) in [("max 1000", 1), ("avg 2000", 1), ("avg 1000 5", 1), ("avg 1000", 0)] {
        other.ask_line("TS.DELETERULE load hourly");
        run(&other, &[&format!("TS.CREATERULE load hourly AGGREGATION {rule}")]);
        assert_output(diff(), code, if code == 0 { "equal" } else { "the compaction rules differ" });
    }
    let cluster = Cluster::start(&[Kind::Balas], &[]);
    cluster.form(1);
    let (node, payload) = (&cluster.nodes[0], source.call(&["DUMP", "load"]));
    node.call(&[&b"RESTORE"[..], b"load", b"0", payload.bytes().unwrap()]);
    wait_until("the rule is logged", SOON, || node.log().contains("from 'load' to 'hourly' has no effect"));
    node.ask_line("DEL load");
    for (name, code, checked, restored) in [
        ("apart", 1, "would stop", "rule of 'load' would stop"),
        ("tagged", 0, "Nothing blocks", "is complete"),
    ] {
        assert_output(tool(&format!("check-move {} --to-cluster", source.address())), code, checked);
        assert_output(tool(&format!("backup {} {}", source.address(), dir.file(name))), 0, "Saved");
        assert_output(
            tool(&format!("restore {} {}", dir.file(name), cluster.nodes[0].address())),
            code,
            restored,
        );
        source.ask_line("RENAME hourly {load}:hourly");
    }
}

#[test]
fn a_value_that_cannot_be_loaded_is_named() {
    let mut server = Server::start(Kind::Balas, &["rdbchecksum no"]);
    run(&server, &["CMS.INITBYDIM sketch 3 1", "SAVE"]);
    server.kill();
    let path = server.dir.join("dump.rdb");
    let mut file = std::fs::read(&path).unwrap();
    // The name is followed by the module's ID, an opcode and the width.
    let width_at = file.windows(6).position(|bytes| bytes == b"sketch").unwrap() + 6 + 9 + 1;
    file[width_at] += 1;
    std::fs::write(path, file).unwrap();
    server.launch();
    assert_eq!(server.wait_for_exit(), Some(1));
    assert!(server.log().contains("Invalid Count-Min sketch (key 'sketch')"), "{}", server.log());
}

#[test]
fn the_tools_read_the_rules_and_values_of_a_redis_module() {
    let dir = TempDir::new();
    let cluster = Cluster::start(&[Kind::Redis8], &[&load_mock_series(&dir)]);
    cluster.form(1);
    let (redis, balas) = (&cluster.nodes[0], Server::start(Kind::Balas, &[]));
    run(redis, &["TS.CREATE load"]);
    balas.ok(&[b"RESTORE", &b"load"[..], b"0", redis.call(&["DUMP", "load"]).bytes().unwrap()]);
    let diff = || tool(&format!("diff {} {} --match load", redis.address(), balas.address()));
    assert_output(diff(), 1, "the compaction rules differ");
    run(&balas, &["TS.CREATE hourly", "TS.CREATERULE load hourly AGGREGATION avg 1000"]);
    assert_output(diff(), 0, "equal");

    let check = || tool(&format!("check-move {}", redis.address()));
    assert_output(check(), 0, "Nothing blocks");
    run(redis, &["TS.CREATE odd invalid", "TS.MGET load"]);
    assert_output(check(), 1, "(Invalid time series): 1 in database 0, such as 'odd'");
    assert_output(check(), 1, "BLOCKS: TS.MGET is in use");
}

#[test]
fn a_loaded_series_does_not_recompute_a_bucket_without_its_expired_samples() {
    let mut server = Server::start(Kind::Balas, &[]);
    run(&server, &["TS.CREATE s RETENTION 50", "TS.CREATE d", "TS.CREATERULE s d AGGREGATION sum 100"]);
    run(&server, &["TS.MADD s 10 100 s 90 1 s 110 1 s 210 1", "TS.ALTER s RETENTION 0"]);
    run(&server, &["TS.CREATE whole", "TS.CREATE sums", "TS.CREATERULE whole sums AGGREGATION sum 100"]);
    run(&server, &["TS.MADD whole 10 100 whole 110 1", "SAVE"]);
    server.restart();
    run(&server, &["TS.ADD s 95 1", "TS.ADD s 5 1", "TS.ADD s 150 1", "TS.DEL s 0 95"]);
    assert_eq!(server.ask_line("TS.RANGE d - +").replace('\n', " "), "0 101 100 2");
    run(&server, &["TS.ADD s 205 1", "TS.ADD whole 5 2"]);
    assert!(server.ask_line("TS.RANGE sums 0 0").contains("102"));
}
