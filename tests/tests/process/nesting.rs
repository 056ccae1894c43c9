//! The deepest nesting that is allowed fits into the stack, also in the crates that a build does not optimise.

use balas_tests::process::Process;
use balas_tests::server::{Kind, Server};
use std::process::Command;

const DEEP_TABLE: &str = "local t = 7 for i = 1, 999 do t = {t} end";

fn nested(open: &str, inner: &str, close: &str, depth: usize) -> String {
    [&open.repeat(depth), inner, &close.repeat(depth)].concat()
}

#[test]
fn documents_paths_and_patterns() {
    let server = Server::start(Kind::Balas, &["enable-debug-command yes"]);
    let document = nested("[", "1", "]", 126);
    server.ok(&["JSON.SET", "deep", "$", &document]);
    server.ok(&["DEBUG", "RELOAD"]);
    assert_eq!(server.ask(&["JSON.GET", "deep"]), document);

    server.ok(&["JSON.SET", "texts", "$", r#"["a"]"#]);
    let filter = nested("(", &format!("@ =~ '{}'", nested("(", "a", ")", 249)), ")", 60);
    assert_eq!(server.ask(&["JSON.GET", "texts", &format!("$[?({filter})]")]), r#"["a"]"#);
}

#[test]
fn queries_and_expressions() {
    let server = Server::start(Kind::Balas, &[]);
    server.ok(&["FT.CREATE", "index", "SCHEMA", "text", "TEXT"]);
    assert_eq!(server.ask(&["HSET", "key", "text", "wet rain"]), "1");
    let (query, expression) = (nested("(rain ", "wet", ")", 255), nested("abs(", "4711", "+0)", 254));
    let reply = server.ask(&["FT.AGGREGATE", "index", &query, "APPLY", &expression, "AS", "number"]);
    assert!(reply.contains("4711"), "{reply}");
}

#[test]
fn scripts() {
    let server = Server::start(Kind::Balas, &[]);
    let json = format!("{DEEP_TABLE} return #cjson.decode(cjson.encode(t))");
    assert_eq!(server.ask(&["EVAL", &json, "0"]), "1");
    let calls = "local function f() redis.call('PING'); ('x'):gsub('.', f) end return select(2, pcall(f))";
    let reply = server.ask(&["EVAL", calls, "0"]);
    assert!(reply.contains("C stack overflow"), "{reply}");
}

#[test]
fn replies_in_each_format_of_the_cli() {
    let server = Server::start(Kind::Balas, &[]);
    for format in ["--raw", "--no-raw", "--csv", "--json"] {
        let mut cli = Command::new(Kind::Balas.program());
        cli.args(["cli", "-p", &server.port.to_string(), format]);
        let output = Process::run(cli.args(["EVAL", &format!("{DEEP_TABLE} return t"), "0"]), "");
        assert!(output.status.success() && output.stdout.contains(&b'7'), "{format}: {output:?}");
    }
}
