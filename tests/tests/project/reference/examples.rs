//! Checks that the entry of every command is complete, and runs the examples.
//!
//! An example starts with no keys or indexes, and must undo any other change that a later example could see. In its output, `…`
//! matches any text. A `<placeholder>` at the end of an output line captures a value for later commands.

use super::commands::{all, is_container};
use super::entries::{self, Entry};
use super::syntax::add_tokens;
use balas_tests::cluster::Cluster;
use balas_tests::resp::Value;
use balas_tests::sentinel;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use command_table::{Command, CommandGroup};
use commands::arguments_of;
use std::collections::{BTreeMap, BTreeSet};

/// The examples that need a cluster, apart from those in the cluster group.
const ALSO_IN_CLUSTER: [&str; 1] = ["TRIMSLOTS"];

fn is_in_redis_7_2(command: &Command) -> bool {
    let since = command.docs.since.split('.').map(|part| part.parse::<u32>().expect("a version"));
    command.spec.group.module().is_none() && since.take(2).le([7, 2])
}

fn quoted_words(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2).flat_map(|code| code.split(' '))
}

fn problems(name: &str, command: &Command, entry: &Entry) -> Vec<String> {
    let (mut problems, mut tokens) = (Vec::new(), BTreeSet::new());
    add_tokens(&arguments_of(command.docs.syntax), &mut tokens);
    let explained = entry.options.iter().flat_map(|option| quoted_words(option));
    let explained = BTreeSet::from_iter(explained.map(|word| word.trim_matches('"')));
    problems.extend(tokens.difference(&explained).map(|token| format!("{name}: `{token}` is not explained")));
    for option in &entry.options {
        let (terms, _) = option.split_once("`: ").unwrap_or_else(|| panic!("{name}: no term in {option}"));
        let unknown =
            quoted_words(terms).filter(|term| term.starts_with(char::is_uppercase) && !tokens.contains(term));
        problems.extend(unknown.map(|term| format!("{name}: `{term}` is not in the syntax")));
    }
    if entry.reply.is_none() {
        problems.push(format!("{name}: the reply is missing"));
    }
    let call = format!("> {name} ");
    let has_example = entry.example.iter().any(|example| example.replace('\n', " ").contains(&call));
    if !has_example && !is_in_redis_7_2(command) {
        problems.push(format!("{name}: no example calls it"));
    }
    problems
}

#[test]
fn every_command_has_a_complete_entry() {
    let (mut entries, mut found) = (entries::load(), Vec::new());
    for (name, command) in all().into_iter().filter(|(_, command)| !is_container(command)) {
        found.extend(problems(&name, command, &entries.remove(&name).unwrap_or_default()));
    }
    found.extend(entries.keys().map(|name| format!("{name}: no such command")));
    assert!(found.is_empty(), "edit tests/tests/project/reference/entries: {found:#?}");
}

/// Formats a RESP2 reply in the style of `balas cli`, without aligning the item numbers.
fn show(reply: &Value) -> String {
    match reply {
        Value::Line(b'+', _) => reply.to_string(),
        Value::Line(b':', _) => format!("(integer) {reply}"),
        Value::Line(b'-', text) => format!("(error) {}", String::from_utf8_lossy(text)),
        Value::Line(..) => "(nil)".into(),
        Value::Blob(_, bytes) => format!("\"{}\"", bytes.escape_ascii()),
        Value::List(_, items) if items.is_empty() => "(empty array)".into(),
        Value::List(_, items) => {
            let numbered = items.iter().zip(1..).map(|(item, number)| {
                let label = format!("{number}) ");
                format!("{label}{}", show(item).replace('\n', &format!("\n{}", " ".repeat(label.len()))))
            });
            Vec::from_iter(numbered).join("\n")
        }
    }
}

type Placeholders = BTreeMap<String, String>;

fn matches(expected: &str, output: &str, placeholders: &mut Placeholders) -> bool {
    let (literal, expected) = expected.split_at(expected.find(['…', '<']).unwrap_or(expected.len()));
    let Some(output) = output.strip_prefix(literal) else { return false };
    if let Some(rest) = expected.strip_prefix('…') {
        let mut tails = (0..=output.len()).filter_map(|at| output.get(at..));
        return tails.any(|tail| matches(rest, tail, placeholders));
    }
    if expected.is_empty() {
        return output.is_empty();
    }
    let (name, rest) = expected.split_at(expected.find('>').expect("the end of a placeholder") + 1);
    let (value, tail) = output.split_at(output.find('\n').unwrap_or(output.len()));
    placeholders.insert(name.into(), value.into());
    matches(rest, tail, placeholders)
}

#[derive(Clone, Copy, PartialEq)]
enum Role {
    Standalone,
    ClusterNode,
    Sentinel,
}

fn run_examples(role: Role, server: &Server, mut placeholders: Placeholders) {
    let (commands, mut entries, mut failures) = (all(), entries::load(), Vec::new());
    entries.retain(|name, _| match commands[name].spec.group {
        CommandGroup::Sentinel => role == Role::Sentinel,
        group if group == CommandGroup::Cluster || ALSO_IN_CLUSTER.contains(&name.as_str()) => {
            role == Role::ClusterNode
        }
        _ => role == Role::Standalone,
    });
    let examples = BTreeSet::from_iter(entries.into_values().filter_map(|entry| entry.example));
    assert!(!examples.is_empty());
    for example in examples {
        let mut client = server.client();
        if role != Role::Sentinel {
            client.ok(&["FLUSHALL", "SYNC"]);
        }
        for step in format!("\n{example}").split("\n> ").skip(1) {
            let (line, expected) = step.split_once('\n').unwrap_or((step, ""));
            let call =
                placeholders.iter().fold(line.to_owned(), |call, (name, value)| call.replace(name, value));
            client.send_bytes(format!("{call}\r\n").as_bytes());
            let output = show(&client.receive());
            if !matches(expected, &output, &mut placeholders) {
                failures.push(format!("> {line}\n{output}\nbut the example shows:\n{expected}\n"));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn the_standalone_examples_show_the_real_output() {
    run_examples(Role::Standalone, &Server::start(Kind::Balas, &[]), Placeholders::new());
}

#[test]
fn the_cluster_examples_show_the_real_output() {
    let directives = ["cluster-require-full-coverage no", "cluster-node-timeout 60000"];
    let cluster = Cluster::start(&[Kind::Balas; 2], &directives);
    let (node, target) = (&cluster.nodes[0], &cluster.nodes[1]);
    node.ok(&["CLUSTER", "ADDSLOTSRANGE", "0", "15999"]);
    node.ok(&["CLUSTER", "MEET", "127.0.0.1", &target.port.to_string()]);
    cluster.wait_until_all_have_met();
    wait_until("the node serves its slots", SOON, || node.info("cluster_state") == "ok");
    let placeholders = [("<target-id>".into(), target.id())].into();
    // This keeps a migration running until its example cancels it.
    target.pause();
    run_examples(Role::ClusterNode, node, placeholders);
}

#[test]
fn the_sentinel_examples_show_the_real_output() {
    let master = Server::start(Kind::Balas, &[]);
    let monitor = format!("sentinel monitor mymaster 127.0.0.1 {} 1", master.port);
    let mut sentinel = Server::new(Kind::Balas, &[&monitor]);
    sentinel::launch(&mut sentinel);
    sentinel.wait_until_ready();
    run_examples(Role::Sentinel, &sentinel, [("<port>".into(), master.port.to_string())].into());
}

#[test]
fn only_the_marked_parts_of_an_output_can_vary() {
    let mut placeholders = Placeholders::new();
    assert!(matches("1) <id>\n…\n4) d", "1) 7\n2) b\n3) c\n4) d", &mut placeholders));
    assert_eq!(placeholders["<id>"], "7");
    for expected in ["", "1) a", "1) <id>", "1) …c", "1) a\n2) b\n…"] {
        assert!(!matches(expected, "1) a\n2) b", &mut placeholders), "{expected}");
    }
}
