//! Text for people is Balas' own. Text that programs match is that of stock.

use balas_tests::compare::{BEFORE_ADVICE, without_advice};
use balas_tests::resp::Value;
use balas_tests::server::{BOTH, Kind, Server};
use std::collections::BTreeSet;

/// So many equal words in a row are no coincidence.
const PHRASE_WORDS: usize = 12;

/// Returns the name and the fields of each command and subcommand in a reply of COMMAND DOCS.
fn commands(docs: &Value) -> Vec<(String, &[Value])> {
    let mut found = Vec::new();
    for pair in docs.items().chunks(2) {
        found.push((pair[0].to_string(), pair[1].items()));
        found.extend(field(pair[1].items(), "subcommands").into_iter().flat_map(commands));
    }
    found
}

fn field<'a>(fields: &'a [Value], name: &str) -> Option<&'a Value> {
    fields.chunks(2).find(|pair| pair[0].bytes() == Some(name.as_bytes())).map(|pair| &pair[1])
}

fn start(kind: Kind) -> Server {
    Server::start(kind, &["cluster-enabled yes", "enable-debug-command yes"])
}

/// Returns the phrases in the descriptions of all commands, and in the explanations of all HELP replies.
fn phrases(server: &Server) -> BTreeSet<String> {
    let explanations = |name: &str| {
        let lines = server.call(&[name, "HELP"]).texts();
        Vec::from_iter(lines.into_iter().filter(|line| line.starts_with(' '))).concat()
    };
    let mut texts = vec![explanations("DEBUG")];
    for (name, fields) in commands(&server.call(&["COMMAND", "DOCS"])) {
        let descriptions = ["summary", "complexity", "replaced_by"].map(|name| field(fields, name));
        texts.extend(descriptions.into_iter().flatten().map(Value::to_string));
        texts.extend(name.strip_suffix("|help").map(explanations));
    }
    let mut phrases = BTreeSet::new();
    for text in texts.iter().map(|text| text.to_lowercase()) {
        let words: Vec<&str> =
            text.split(|c: char| !c.is_alphabetic()).filter(|word| !word.is_empty()).collect();
        phrases.extend(words.windows(PHRASE_WORDS).map(|phrase| phrase.join(" ")));
    }
    phrases
}

#[test]
fn descriptions_and_help_repeat_no_passage_of_stock() {
    let ours = phrases(&start(Kind::Balas));
    assert!(ours.len() > 500, "{}", ours.len());
    for kind in [Kind::Stock, Kind::Redis8, Kind::Valkey9].into_iter().filter(|kind| kind.is_installed()) {
        let shared = &ours & &phrases(&start(kind));
        assert!(shared.is_empty(), "{kind:?}: {shared:?}");
    }
}

#[test]
fn help_begins_with_its_command_and_explains_its_subcommands() {
    let server = start(Kind::Balas);
    let docs = server.call(&["COMMAND", "DOCS"]);
    let names =
        commands(&docs).into_iter().filter_map(|(name, _)| Some(name.strip_suffix("|help")?.to_uppercase()));
    // FT.CONFIG HELP lists parameters.
    let names: Vec<String> = names.filter(|name| name != "FT.CONFIG").collect();
    assert!(names.len() > 10, "{names:?}");
    for name in names {
        let lines = server.call(&[&name, "HELP"]).texts();
        assert!(lines[0].starts_with(&format!("{name} <subcommand> ")), "{lines:?}");
        let is_explained = |pair: &[String]| pair.iter().any(|line| line.starts_with("    "));
        assert!(lines[1..].windows(2).all(is_explained), "{lines:?}");
        assert_eq!(lines[lines.len() - 2], "HELP", "{name}");
    }
}

#[test]
fn errors_with_advice_begin_as_in_stock() {
    const CALLS: &str = "MODULE LOAD x, BITFIELD k GET u64 0, DEBUG PROTOCOL x, SET k v, OBJECT FREQ k, \
        CONFIG SET maxmemory-policy allkeys-lfu, OBJECT IDLETIME k, \
        CLIENT TRACKING ON OPTIN, CLIENT TRACKING ON BCAST, CLIENT TRACKING ON OPTOUT, CLIENT TRACKING OFF, \
        ACL SETUSER u ~* ~a, ACL SETUSER u &* &a, ACL SAVE, XGROUP CREATE s g $, \
        XGROUP CREATE s g $ MKSTREAM, XREADGROUP GROUP g c STREAMS s $, \
        MULTI, ACL SETUSER default -get, GET k, EXEC, \
        REPLICAOF 127.0.0.1 0, WAIT 0 0, CONFIG SET requirepass secret, RESET, HELLO 2";
    let [stock, balas] = BOTH.map(|kind| {
        let mut replies = vec![Server::start(kind, &["enable-debug-command no"]).call(&["DEBUG", "HELP"])];
        let server = Server::start(kind, &["enable-debug-command yes"]);
        let mut client = server.client();
        replies.extend(CALLS.split(", ").map(|line| client.call_line(line)));
        Vec::from_iter(replies.iter().map(|reply| without_advice(reply).to_string()))
    });
    assert_eq!(balas, stock);
    for part in BEFORE_ADVICE {
        assert!(balas.iter().any(|reply| reply.ends_with(part)), "no error has {part:?}: {balas:?}");
    }
}
