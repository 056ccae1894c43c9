//! The rules that make commands easy to guess.

use super::*;
use clap::ValueEnum;
use clap::error::ErrorKind;
use std::collections::BTreeMap;
use std::ffi::OsString;

/// The commands that neither report on a deployment nor change one that others use.
const WITHOUT_REPORT_OR_PLAN: &[&str] = &[
    "balas completions",
    "balas man",
    "balas record",
    "balas cluster run",
    "balas cluster control",
    "balas backup release",
    "balas cluster logs",
    "balas sentinel logs",
];

/// A command with the first option also has the others.
const COMPANIONS: &[(&str, &[&str])] = &[
    ("host", &["port", "uri", "dir", "user"]),
    ("user", &["pass", "tls", "cacert", "cert", "key", "sni", "insecure", "verify-hostname"]),
    ("dry-run", &["yes"]),
    ("timeout", &["wait"]),
    ("wait", &["timeout"]),
];

/// Splits a line as a shell does, up to a redirection.
fn words(line: &str) -> Vec<OsString> {
    let parts = line.split(" > ").next().unwrap().split('\'').enumerate();
    let words =
        parts.flat_map(|(at, part)| if at % 2 == 1 { vec![part] } else { part.split_whitespace().collect() });
    words.map(OsString::from).collect()
}

fn has(command: &Command, option: &str) -> bool {
    command.get_arguments().filter_map(Arg::get_long_and_visible_aliases).flatten().any(|name| name == option)
}

#[test]
fn all_commands_follow_the_rules() {
    definitions().debug_assert();
    let (tree, stock) = (tree(), stock::commands());
    let listed =
        Vec::from_iter(guide::groups(&tree).into_iter().flat_map(|(_, commands)| commands).map(full_name));
    let (mut faults, mut forms, mut letters) = (Vec::new(), BTreeMap::new(), BTreeMap::new());
    for command in walk(&tree) {
        let name = full_name(command);
        let mut require =
            |holds: bool, rule: &str| faults.extend((!holds).then(|| format!("{name} needs {rule}")));
        let is_stock = stock.iter().any(|other| name == format!("balas {}", other.get_name()));
        require(!about(command).is_empty(), "a description");
        require(!guide::examples(command).is_empty(), "an example in guide.rs");
        require(help::of(command).render_help().to_string().contains(&format!("Usage: {name}")), "a usage");
        require(man::page(command).is_ok(), "a man page");
        for arg in command.get_arguments() {
            require(
                arg.get_help().is_some_and(|help| !help.to_string().is_empty()),
                &format!("help for {arg}"),
            );
        }
        for inner in command.get_subcommands() {
            let typo = format!("{}x", inner.get_name());
            require(
                suggest::commands(command, &typo).contains(&full_name(inner)),
                &format!("a tip for {typo}"),
            );
        }
        if command.is_subcommand_required_set() {
            continue;
        }
        require(listed.contains(&name), "a group in guide.rs");
        for other in
            COMPANIONS.iter().filter(|(first, _)| has(command, first)).flat_map(|(_, others)| *others)
        {
            require(has(command, other), &format!("--{other}"));
        }
        // The options of the server are its directives.
        for example in guide::examples(command).iter().filter(|_| name != "balas server") {
            let words = words(example);
            let is_valid = if is_stock {
                tree.clone().try_get_matches_from(words).is_ok()
            } else {
                parse::try_parse(&words[1..]).is_ok()
            };
            require(is_valid, &format!("to accept: {example}"));
        }
        if is_stock {
            continue;
        }
        let is_exempt = WITHOUT_REPORT_OR_PLAN.contains(&name);
        require(has(command, "json") || has(command, "dry-run") || is_exempt, "--json or --dry-run");
        for (arg, long) in command.get_arguments().filter_map(|arg| Some((arg, arg.get_long()?))) {
            let (short, first) = *forms.entry(long).or_insert((arg.get_short(), name));
            require(short == arg.get_short(), &format!("the same letter for --{long} as {first}"));
            if let Some(short) = arg.get_short() {
                require(
                    *letters.entry(short).or_insert(long) == long,
                    &format!("another letter than -{short}"),
                );
            }
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn completions_have_all_options_and_no_hidden_command() {
    for &shell in Shell::value_variants() {
        let script = completion_script(shell);
        for word in ["remove-node", "bigkeys", "cluster-replicas", "warmup", "truncate-to-timestamp"] {
            assert!(script.contains(word), "{shell} lacks {word}");
        }
        for word in ["tied-node", "clean-up", "--server", "-l server"] {
            assert!(!script.contains(word), "{shell} has {word}");
        }
    }
}

#[test]
fn invalid_arguments_are_errors() {
    let error = |line: &str| parse::try_parse(&words(line)).err().map(|error| error.kind());
    for line in
        ["cluster", "cluster restart", "cluster check here", "cluster up --port 70000", "cluster create"]
    {
        assert!(error(line).is_some(), "{line}");
    }
    for line in ["-p 1", "--dir d", "--tls --cert f", "--tls --key f"] {
        assert!(error(&format!("cluster check h:1 {line}")).is_some(), "{line}");
    }
    assert_eq!(error("cluster check -h h -a x"), None);
    assert_eq!(error("cluster check -h h --jsn"), Some(ErrorKind::UnknownArgument));
    assert_eq!(error("cluster create -h h"), Some(ErrorKind::DisplayHelp));
}

#[test]
fn all_commands_accept_each_form_of_address() {
    let examples = Vec::from_iter(walk(&tree()).into_iter().flat_map(guide::examples));
    let is_address =
        |word: &OsString| word.to_str().is_some_and(|word| word.starts_with("10.") && word.contains(':'));
    let lines =
        Vec::from_iter(examples.iter().map(|line| words(line)).filter(|line| line.iter().any(is_address)));
    assert!(lines.len() > 30, "{lines:?}");
    for form in ["7000", "localhost", "10.0.0.1", "[::1]", "[::1]:7000", "cache-1:7000"] {
        for line in &lines {
            let line = Vec::from_iter(
                line.iter().map(|word| if is_address(word) { form.into() } else { word.clone() }),
            );
            assert!(parse::try_parse(&line[1..]).is_ok(), "{line:?}");
        }
    }
}
