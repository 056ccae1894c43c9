//! A script runs to its end, whatever commands and keys it computes.

use balas_tests::calls::{Stage, sections};
use balas_tests::cluster::Cluster;
use balas_tests::server::{Kind, Server};

#[test]
fn a_script_that_has_written_can_call_any_command_from_its_arguments() {
    for threads in ["io-threads 1", "io-threads 4"] {
        let mut stage = Stage::standalone(&[threads]);
        for (number, call) in
            sections(&["keys"]).iter().enumerate().filter(|(_, call)| call.preparations.is_empty())
        {
            let script = format!("redis.call('SET', KEYS[1], {number}) redis.call(unpack(ARGV))");
            stage.admin.call(&["EVAL", &script, "1", "written", "PING"]);
            let head = ["EVAL", &script, "1", "written"].map(Vec::from);
            let reply = stage.admin.call(&[&head[..], &stage.arguments(call.line)].concat());
            assert!(
                !reply.is_error() || reply.to_string().contains("not allowed from script"),
                "{}: {reply}",
                call.line
            );
            stage.reset();
        }
    }
}

#[test]
fn workers_that_compute_their_keys_lose_no_jobs() {
    const TAKE: &str = "for _, id in ipairs(redis.call('LPOP', KEYS[1], 2000) or {}) do
        redis.call('HSET', KEYS[1] .. ':' .. id, 'state', 'active') end return redis.call('LLEN', KEYS[1])";
    const FILL: &str = "for id = 1, 2000 do redis.call('RPUSH', KEYS[1], id) end";
    let server = Server::start(Kind::Balas, &["io-threads 4"]);
    let mut workers = ["a", "b", "c", "d"].map(|queue| (queue, server.client()));
    for _ in 0..5 {
        server.ok(&["FLUSHALL"]);
        server.ok(&["SCRIPT", "FLUSH"]);
        server.call(&["EVAL", TAKE, "1", "empty"]);
        workers.iter_mut().for_each(|(queue, worker)| drop(worker.call(&["EVAL", FILL, "1", queue])));
        workers.iter_mut().for_each(|(queue, worker)| worker.send(&["EVAL", TAKE, "1", queue]));
        workers.iter_mut().for_each(|(_, worker)| assert_eq!(worker.receive().to_string(), "0"));
        assert_eq!(server.ask_line("DBSIZE"), "8000");
    }
}

#[test]
fn asking_applies_to_undeclared_keys() {
    for kind in balas_tests::server::both() {
        let cluster = Cluster::start(&[kind; 2], &[]);
        let (source, target) = (&cluster.nodes[0], &cluster.nodes[1]);
        source.ok(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
        source.ok(&["CLUSTER", "MEET", "127.0.0.1", &target.port.to_string()]);
        cluster.wait_until_all_have_met();
        cluster.wait_ok();
        let (slot, id) = (source.ask_line("CLUSTER KEYSLOT k"), source.ask_line("CLUSTER MYID"));
        let (mut client, call) = (target.client(), ["EVAL", "return redis.call('SET', 'k', 1)", "0"]);
        client.ok(&["CLUSTER", "SETSLOT", &slot, "IMPORTING", &id]);
        client.ok(&["ASKING"]);
        client.ok(&call);
        assert!(client.call(&call).is_error());
    }
}
