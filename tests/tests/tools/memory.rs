//! `balas memory`.

use balas_tests::cluster::Cluster;
use balas_tests::output::{assert_output, text};
use balas_tests::sentinel::Group;
use balas_tests::server::{Kind, Server};
use serde_json::Value;
use std::process::Command;

const DEBUG: &str = "enable-debug-command yes";

fn kinds() -> impl Iterator<Item = Kind> {
    let stock = [Kind::Stock, Kind::Redis8, Kind::Valkey9].into_iter().filter(|kind| kind.is_installed());
    [Kind::Balas].into_iter().chain(stock)
}

fn balas(args: &[&str]) -> (Option<i32>, String) {
    text(Command::new(Kind::Balas.program()).args(args).output().unwrap())
}

#[track_caller]
fn report(source: &str, options: &[&str]) -> Value {
    let (code, output) = balas(&[&["memory", source, "--json"], options].concat());
    assert_eq!(code, Some(0), "{output}");
    serde_json::from_str(&output).unwrap()
}

/// Sends commands that are separated by "; ".
#[track_caller]
fn run(server: &Server, lines: &str) {
    let mut client = server.client();
    for line in lines.split("; ") {
        assert!(!client.call_line(line).is_error(), "{line}");
    }
}

/// Returns the items of a list as sorted `name=keys`, with inner prefixes in brackets.
fn outline(list: &Value) -> String {
    let items = list.as_array().into_iter().flatten().map(|item| {
        let inner = format!("[{}]", outline(&item["prefixes"])).replace("[]", "");
        format!("{}={}{inner}", item["name"].as_str().unwrap(), item["keys"])
    });
    let mut items: Vec<String> = items.collect();
    items.sort();
    items.join(" ")
}

#[track_caller]
fn metric(report: &Value, prefix: &str, field: &str) -> f64 {
    let found = report["prefixes"].as_array().unwrap().iter().find(|item| item["name"] == prefix);
    found.and_then(|item| item[field].as_f64()).unwrap_or_else(|| panic!("no {prefix} in {report}"))
}

/// A tenth is more than six standard deviations of these samples.
#[test]
fn a_sample_is_fair_with_hash_tags() {
    let prefixes = [("{a}", 10), ("{b}", 200), ("c", 50)];
    for kind in kinds() {
        let cluster = Cluster::start(&[kind], &[DEBUG]);
        cluster.form(1);
        let node = &cluster.nodes[0];
        prefixes.iter().for_each(|(name, size)| run(node, &format!("DEBUG POPULATE 8000 {name} {size}")));
        let found = report(&node.address(), &["--samples", "12000"]);
        assert_eq!(found["is_exact"], false);
        assert_eq!(found["certain_bytes"].is_null(), kind != Kind::Balas);
        for (name, _) in prefixes {
            let each = node.call(&["MEMORY", "USAGE", &format!("{name}:5000")]).as_i64().unwrap() as f64;
            let ratio = metric(&found, &format!("{name}:*"), "bytes") / (8000.0 * each);
            assert!((0.9..1.1).contains(&ratio), "{kind:?} {name}: {ratio}");
        }
    }
}

#[test]
fn giant_keys_are_found_or_their_memory_is_named_as_unexplained() {
    for kind in kinds().take(2) {
        let server = Server::start(kind, &[DEBUG]);
        run(&server, "DEBUG POPULATE 10000 small; SETRANGE giant 8000000 x");
        let bytes = server.call(&["MEMORY", "USAGE", "giant"]).as_i64().unwrap() as f64;
        let sample = report(&server.address(), &["--samples", "1000"]);
        if kind == Kind::Balas || sample["largest_keys"][0]["name"] == "giant" {
            assert_eq!(metric(&sample, "giant", "bytes"), bytes);
        } else {
            assert!(sample["balance"]["unexplained_bytes"].as_u64() > Some(7_000_000), "{sample}");
        }
        let full = report(&server.address(), &["--full"]);
        assert_eq!(outline(&full["prefixes"]), "giant=1 small:*=10000");
        assert_eq!(full["total"]["margin_bytes"], 0);
    }
}

#[test]
fn ids_in_names_are_merged_and_a_late_prefix_survives_many_others() {
    let server = Server::start(Kind::Balas, &[DEBUG]);
    let script = "for i = 1, 200 do
            local id = redis.sha1hex(i)
            for _, key in ipairs({'user:' .. i .. ':cart', 'user:' .. i .. ':name', '{job' .. i .. '}:log',
                'file/' .. id .. '.png', 'token_' .. id:gsub('%d', 'x'), 'v' .. i % 2 .. ':' .. i}) do
                redis.call('SET', key, string.rep('x', 200))
            end
        end";
    assert!(!server.call(&["EVAL", script, "0"]).is_error());
    assert_eq!(
        outline(&report(&server.address(), &[])["prefixes"]),
        "file/*.png=200 token_*=200 user:*:*=400[user:*:cart=200 user:*:name=200] v0:*=100 v1:*=100 {job*}:log=200"
    );
    server.ok(&["FLUSHALL"]);
    let script = "for i = 1, 10000 do redis.call('SET', redis.sha1hex(i):gsub('%d', 'x') .. ':a', 1) end";
    assert!(!server.call(&["EVAL", script, "0"]).is_error());
    run(&server, "SELECT 1; DEBUG POPULATE 500 late");
    assert_eq!(outline(&report(&server.address(), &[])["prefixes"]), "*:a=10000 late:*=500");
}

#[test]
fn only_readable_keys_are_shown_and_none_counts_as_used() {
    for kind in kinds() {
        let server =
            Server::start(kind, &["maxmemory-policy allkeys-lfu", "lfu-log-factor 0", "lfu-decay-time 0"]);
        run(
            &server,
            "MSET own:1 a secret:1 a secret:written a; ACL SETUSER app on >a +@all ~own:* %W~secret:w*",
        );
        let (uses, hits) = (server.ask_line("OBJECT FREQ own:1"), server.info_number("keyspace_hits"));
        let login = ["--user", "app", "-a", "a"];
        let found = report(&server.address(), &login);
        assert_eq!(outline(&found["prefixes"]), "own:*=1");
        assert!(!found.to_string().contains("secret") && found["hidden_keys"] == 2, "{found}");
        if kind == Kind::Balas {
            assert_eq!(server.info_number("keyspace_hits"), hits);
            assert!(server.call(&["ACL", "LOG"]).items().is_empty());
        }
        assert_eq!(server.ask_line("OBJECT FREQ own:1"), uses, "{kind:?}");
        if [Kind::Balas, Kind::Valkey9].contains(&kind) {
            run(&server, "SELECT 2; MSET own:2 a own:3 a; SELECT 3; SET own:4 a; ACL SETUSER app db=2");
            assert_eq!(outline(&report(&server.address(), &login)["databases"]), "2=2");
        }
        run(&server, "ACL SETUSER app -scan");
        assert_output(balas(&[&["memory", &server.address()], &login[..]].concat()), 1, "NOPERM");
    }
}

#[test]
fn a_sentinel_a_dump_and_a_backup_give_the_same_keys() {
    let group = Group::start(&[Kind::Balas; 2], &[Kind::Balas], &[]);
    let (master, sentinel) = (&group.servers[0], group.sentinels[0].address());
    run(master, "SET a:1 x EX 9999; HSET a:2 f v; SELECT 3; RPUSH \x1b[2J x; SAVE");
    let dir = master.client().config("dir");
    let (dump, backup) = (format!("{dir}/dump.rdb"), format!("{dir}/backup"));
    assert_eq!(balas(&["backup", &master.address(), &backup, "--from-masters"]).0, Some(0));
    for source in [&sentinel, &dump, &backup] {
        let found = report(source, &[]);
        assert_eq!(outline(&found["types"]), "hash=1 list=1 string=1");
        assert_eq!(outline(&found["databases"]), "0=2 3=1");
        assert_eq!(metric(&found, "a:*", "keys_without_expiry"), 1.0);
        assert_output(balas(&["memory", source]), 0, r"\x1b[2J");
    }
    assert_eq!(outline(&report(&format!("redis://{}/3", master.address()), &[])["databases"]), "3=1");
    assert_output(balas(&["memory", &sentinel, "--master", "other"]), 1, "does not monitor a master");
    assert_output(balas(&["memory", &dir, "--latest"]), 0, "in 3 keys");
    std::fs::write(&dump, "REDIS0011").unwrap();
    assert_output(balas(&["memory", &dump]), 1, "dump.rdb");
}

#[test]
fn a_missing_shard_is_an_error() {
    let mut cluster = Cluster::start(&[Kind::Balas; 2], &[]);
    cluster.form(2);
    for key in ["a", "b"] {
        cluster.nodes[cluster.owner_of(key)].ok(&["SET", key, "x"]);
    }
    let seed = cluster.nodes[0].address();
    assert_eq!(outline(&report(&seed, &[])["prefixes"]), "a=1 b=1");
    cluster.nodes[1].kill();
    assert_output(balas(&["memory", &seed]), 1, &format!("incomplete: {}", cluster.nodes[1].address()));
}
