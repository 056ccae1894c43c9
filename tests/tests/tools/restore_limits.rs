//! `balas restore --replace` deletes no key if a limit of the target would stop it afterwards.

use super::backup::formed;
use super::manager::balas;
use super::restore::{run_all, save};
use balas_tests::dir::TempDir;
use balas_tests::output::assert_output;
use balas_tests::resp::Value;
use balas_tests::server::{Kind, Server};

fn replace(source: &str, target: &Server, options: &str) -> (Option<i32>, String) {
    balas(format!("restore {source} {} --replace --wait 0 {options}", target.address()).trim_end())
}

#[test]
fn another_shard_that_is_full_or_refuses_writes_costs_no_keys() {
    let (cluster, dir) = (formed(Kind::Balas, 2), TempDir::new());
    // The first master has the checkpoint.
    let [first, second] = &cluster.nodes[..] else { unreachable!() };
    first.ok(&["SET", "b", "saved"]);
    second.ok(&["SET", "a", "saved"]);
    let backup = save(first, &dir, "b");
    first.ok(&["CONFIG", "SET", "maxmemory", "1"]);
    assert_output(replace(&backup, second, "--slots 8192-16383"), 0, "Restored 1 key");
    assert_eq!(second.ask_line("GET a"), "saved");

    first.ok(&["CONFIG", "SET", "maxmemory", "0"]);
    run_all(second, &["SET b{a} new", "CONFIG SET min-replicas-to-write 1"]);
    assert_output(replace(&backup, first, "--match b*"), 1, "NOREPLICAS");
    assert_eq!(first.ask_line("GET b"), "saved");
}

#[test]
fn a_value_may_exceed_the_memory_for_clients() {
    let directives = ["maxmemory-clients 1mb", "rdbcompression no"];
    let (server, dir) = (Server::start(Kind::Balas, &directives), TempDir::new());
    run_all(&server, &["SETRANGE large 8000000 x"]);
    assert_output(replace(&save(&server, &dir, "b"), &server, ""), 0, "Restored 1 key");
}

#[test]
fn a_large_document_counts_with_its_memory() {
    let (server, dir) = (Server::start(Kind::Balas, &[]), TempDir::new());
    let document = format!("[{}0]", r#"{"a":10000,"b":[1,2]},"#.repeat(70_000));
    ["a", "b", "c", "d"].iter().for_each(|key| server.ok(&["JSON.SET", key, "$", &document]));
    let backup = save(&server, &dir, "b");
    run_all(&server, &["FLUSHALL SYNC", "SET old 1", "CONFIG SET maxmemory 14mb"]);
    assert_output(replace(&backup, &server, ""), 1, "Raise the limit");
    assert_eq!(server.ask_line("GET old"), "1");
}

#[test]
fn the_memory_check_counts_expiring_elements_as_balas_0_4_0_stores_them() {
    let [source, target] = [(); 2].map(|()| Server::start(Kind::Balas, &[]));
    let old_target = super::reading::Service::start(&target, |words, server| {
        let reply = server.call(words);
        if words[0] != "INFO" {
            return reply;
        }
        let version = concat!("balas_version:", env!("CARGO_PKG_VERSION"));
        Value::Blob(b'$', reply.to_string().replace(version, "balas_version:0.4.0").into_bytes())
    });
    let hashes = "for n = 1, 10000 do
        redis.call('HSET', n, 1, ('x'):rep(120))
        for field = 2, ARGV[1] do redis.call('HSET', n, field, field) end
        redis.call('HPEXPIREAT', n, '4000000000000', 'FIELDS', 1, 1)
    end";
    let sets = "for n = 1, 10000 do
        for i = 1, ARGV[1] do
            local member = i == 1 and ('x'):rep(120) or i
            redis.call('SADD', n, member)
            redis.call('SEXPIRE', n, 9999, 'MEMBERS', 1, member)
        end
    end";
    // In 0.4.0, 10,000 such hashes take 2.3 MB with 5 fields each, and 6.4 MB with 9 fields each. The sets take more.
    for (script, elements, free_bytes, code, text) in [
        (hashes, "5", 4_000_000, 0, ""),
        (hashes, "9", 6_000_000, 1, "needs about"),
        (sets, "9", 6_000_000, 1, "needs about"),
    ] {
        source.ok(&["FLUSHALL"]);
        assert!(!source.call(&["EVAL", script, "0", elements]).is_error());
        source.ok(&["SAVE"]);
        let limit = target.info_number("used_memory") + free_bytes;
        target.ok(&["CONFIG", "SET", "maxmemory", &limit.to_string()]);
        target.ok(&["SET", "kept", "1"]);
        let file = source.dir.file("dump.rdb");
        assert_output(balas(&format!("restore {file} {} --merge --dry-run", old_target.address)), code, text);
    }
}
