//! The table of what each stock server rejects, which MOVE-CHECK reads, against the real servers.

use balas_tests::dir::TempDir;
use balas_tests::output::text;
use balas_tests::process::Process;
use balas_tests::sentinel::launch;
use balas_tests::server::{Kind, Server, stock_is_7_0};
use config::{PARAMS, Param, ParamKind};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Command;

const TABLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/server/commands/src/admin/move_check/stock.txt");
const COLUMNS: [Kind; 7] =
    [Kind::Stock, Kind::Redis74, Kind::Redis8, Kind::Redis810, Kind::Redis812, Kind::Valkey9, Kind::Valkey92];

/// The commands and categories of these modules are not in the table.
const MODULES: &str = "json ft _ft search ts timeseries bf bloom cf cuckoo cms topk tdigest";

/// Runs a server with a file that cannot start it, and returns its output.
fn fail_with(kind: Kind, lines: &[&str], options: &[&str]) -> String {
    let dir = TempDir::new();
    fs::write(dir.join("conf"), lines.join("\n") + "\n").unwrap();
    fs::write(dir.join("users.acl"), "# comment\n").unwrap();
    text(Process::run(Command::new(kind.program()).arg("conf").args(options).current_dir(&dir), "")).1
}

fn gets_to_listening(kind: Kind, line: &str) -> bool {
    fail_with(kind, &[line, "port 0"], &[]).contains("not listen anywhere")
}

/// Returns the keywords and the extreme numbers that Balas accepts.
fn values_of(param: &Param) -> Vec<String> {
    let words = match (param.kind, param.name) {
        (ParamKind::Bool(words) | ParamKind::Choice(words), _) => words.join(" "),
        (ParamKind::Int(min, max) | ParamKind::Memory(min, max), _) => format!("{min} {max}"),
        (ParamKind::BytesOrShare, _) => "1%".into(),
        (_, "io-threads") => "auto 256".into(),
        (_, "shutdown-on-sigint" | "shutdown-on-sigterm") => {
            "default save nosave now force safe failover".into()
        }
        (_, "cluster-slot-stats-enabled") => "yes no cpu net mem".into(),
        (_, "repl-compression") => "yes no lz4 0 1".into(),
        (_, "notify-keyspace-events") => "A g $ l s h z x e t d b a p n o c K E m S T I V".into(),
        _ => String::new(),
    };
    words.split_whitespace().map(|word| format!("{} {word}", param.name)).collect()
}

fn rejected_directives(server: &Server) -> Vec<String> {
    let (mut rejected, mut lines) = (Vec::new(), Vec::new());
    let (client, kind) = (&mut server.client(), server.kind);
    for param in PARAMS {
        for name in [param.name].into_iter().chain(param.alias) {
            // A server can accept an obsolete directive in a file, and still not list it.
            let is_obsolete = || {
                let is_stock = param.relation != config::ParamCompatibility::Balas && !name.contains('.');
                let line = format!("{name} \"{}\"", param.default_value().to_text(param));
                is_stock && gets_to_listening(kind, &line)
            };
            if client.call(&["CONFIG", "GET", name]).items().is_empty() && !is_obsolete() {
                rejected.push(format!("directive {name}"));
            } else if name == param.name {
                lines.extend(values_of(param));
            }
        }
    }
    lines.push("hz invalid".into());
    let mut left = &Vec::from_iter(lines.iter().map(String::as_str))[..];
    loop {
        let output = fail_with(kind, left, &[]);
        let number_after = |start: &str| {
            let word = output.split_once(start)?.1.split_whitespace().next()?;
            word.parse::<i128>().ok()
        };
        let at = number_after("at line ").unwrap_or_else(|| panic!("{output}")) as usize;
        if at == left.len() {
            return rejected;
        }
        let (name, value) = left[at - 1].split_once(' ').unwrap();
        rejected.push(match (value.parse::<i128>(), number_after("between "), number_after(" and ")) {
            (Ok(value), Some(min), _) if value < min => format!("below {name} {min}"),
            (Ok(_), Some(_), Some(max)) => format!("above {name} {max}"),
            _ => format!("value {name} {value}"),
        });
        left = &left[at..];
    }
}

fn names(server: &Server, line: &str) -> BTreeSet<String> {
    let all = server.client().call_line(line).texts().into_iter().map(|name| name.to_lowercase());
    all.filter(|name| !MODULES.split(' ').any(|module| name.split('.').next() == Some(module))).collect()
}

fn server_and_sentinel(kind: Kind) -> [Server; 2] {
    let mut sentinel = Server::new(kind, &[]);
    launch(&mut sentinel);
    sentinel.wait_until_ready();
    [Server::start(kind, &[]), sentinel]
}

fn rejected_by(kind: Kind, balas: &[Server; 2]) -> BTreeSet<String> {
    let stock = server_and_sentinel(kind);
    let mut rejected = BTreeSet::from_iter(rejected_directives(&stock[0]));
    for (fact, line) in [("command", "COMMAND LIST"), ("category", "ACL CAT")] {
        let [ours, theirs] =
            [balas, &stock].map(|both| BTreeSet::from_iter(both.iter().flat_map(|it| names(it, line))));
        rejected.extend(ours.difference(&theirs).map(|name| format!("{fact} {name}")));
    }
    stock[0].ask_line("ACL SETROLE r +get");
    for rule in [
        "sanitize-payload",
        "skip-sanitize-payload",
        "alldbs",
        "resetdbs",
        "db=0",
        "role=r",
        "resetroles",
        "limit:x",
    ] {
        if stock[0].call(&["ACL", "SETUSER", "u", rule]).is_error() {
            rejected.insert(format!("rule {}", rule.split_inclusive(['=', ':']).next().unwrap()));
        }
    }
    for line in ["crash-detection m no", "tls-verify-hostnames no", "primary-reboot-down-after-period m 0"] {
        let lines = ["sentinel monitor m 127.0.0.1 1 1", &format!("sentinel {line}"), "port 0"];
        if fail_with(kind, &lines, &["--sentinel"]).contains("FATAL CONFIG") {
            rejected.insert(format!("sentinel {}", line.split(' ').next().unwrap()));
        }
    }
    if fail_with(kind, &["aclfile users.acl", "port 0"], &[]).contains("ACL errors") {
        rejected.insert("syntax acl-comment".into());
    }
    rejected
}

/// With `UPDATE_FIXTURES=1`, this rewrites the columns of the installed servers. The others reject each new row.
#[test]
fn the_table_has_what_each_server_rejects() {
    let file = fs::read_to_string(TABLE).unwrap();
    let rows = file.lines().filter_map(|line| line.split_once(' '));
    let mut table: BTreeMap<String, Vec<u8>> =
        rows.map(|(marks, fact)| (fact.to_owned(), marks.into())).collect();
    let balas = server_and_sentinel(Kind::Balas);
    let installed = COLUMNS.into_iter().enumerate().filter(|(_, kind)| kind.is_installed());
    let installed = installed.filter(|(_, kind)| *kind != Kind::Stock || !stock_is_7_0());
    let observed = Vec::from_iter(installed.map(|(column, kind)| (column, rejected_by(kind, &balas))));
    for fact in observed.iter().flat_map(|(_, rejected)| rejected) {
        table.entry(fact.clone()).or_insert(vec![b'-'; COLUMNS.len()]);
    }
    for (fact, marks) in &mut table {
        observed.iter().for_each(|(column, rejected)| {
            marks[*column] = if rejected.contains(fact) { b'-' } else { b'x' }
        });
    }
    table.retain(|_, marks| marks.contains(&b'-'));
    let lines = Vec::from_iter(table.iter().map(|(fact, marks)| format!("{} {fact}", marks.escape_ascii())));
    if std::env::var_os("UPDATE_FIXTURES").is_some() {
        return fs::write(TABLE, lines.join("\n") + "\n").unwrap();
    }
    let (old, new) =
        (BTreeSet::from_iter(file.lines()), BTreeSet::from_iter(lines.iter().map(String::as_str)));
    let differing = Vec::from_iter(old.symmetric_difference(&new));
    assert!(differing.is_empty(), "{differing:#?}\nRun this test with UPDATE_FIXTURES=1");
}
