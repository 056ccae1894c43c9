//! COMMAND and COMMAND DOCS, compared with those of stock servers. Where these disagree, Balas follows one of them.

use balas_tests::resp::Value;
use balas_tests::server::{Kind, Server};
use std::collections::{BTreeMap, BTreeSet};

/// The commands of Redis 8.10 and 8.12 and Valkey 9.2, which the stock servers of the tests lack.
const NEWEST: &str = "\
    acl|delrole acl|digest acl|getrole acl|roles acl|setrole \
    bless bless|clear bless|get bless|scan bless|set bitrangeintarray \
    himport himport|discard himport|discardall himport|prepare himport|set \
    phdel phget phgetall phmget phmset phpathcount phpathdel phpathexists phpathscan phprefixes phscan phset \
    config|info bitconvert bitroarop blmovem bzmove lmovem sdiffcard sunioncard zmove zmovemember saddex sexpire sexpireat \
    sexpiretime spersist spexpire spexpireat spexpiretime spttl sttl";

/// The commands that only Balas has.
const OWN: &str = "config|unset move-check move-check|help move-check|keys move-check|node preserved-data preserved-data|delete \
    preserved-data|help preserved-data|list restore-parts restore-state restore-state|claim restore-state|dictionary restore-state|end restore-state|get restore-state|help restore-state|measure restore-state|set";

/// The options of Redis 8.10 and Valkey 9.2, with their commands.
const NEWEST_OPTIONS: [(&str, &str); 9] = [
    ("AUTH", "cluster|migrateslots"),
    ("IFEQ", "exec"),
    ("IFNE", "exec"),
    ("key 0", "exec"),
    ("NX", "exec increx"),
    ("MAXCOUNT", "xread xreadgroup"),
    ("MAXSIZE", "xread xreadgroup"),
    ("REPLACE", "move"),
    (
        "XX",
        "exec increx sismember zrange zrangebylex zrangebyscore zrevrange zrevrangebylex zrevrangebyscore",
    ),
];

fn newest_options(name: &str) -> impl Iterator<Item = String> {
    let own = NEWEST_OPTIONS.iter().filter(move |(_, names)| names.split(' ').any(|other| other == name));
    own.map(|(option, _)| option.to_string())
}

fn only_here<'n>() -> BTreeSet<&'n str> {
    NEWEST.split(' ').chain(OWN.split(' ')).collect()
}

/// Commands whose documented tokens differ. CLIENT LIST names all types that it accepts, and CLUSTER SYNCSLOTS documents
/// none, because only nodes send it. Both kinds of FAILOVER have the option RECOVER.
const OTHER_WORDS: [&str; 4] = ["client|list", "cluster|syncslots", "cluster|failover", "failover"];

/// The fields of EXEC that its conditions have changed, as in Valkey 9.2.
const NEWEST_OF_EXEC: [&str; 3] = ["arity", "flags", "key specs"];

const FIELDS: [&str; 9] = ["name", "arity", "flags", "first", "last", "step", "acl", "tips", "key specs"];

type ByName<T> = BTreeMap<String, T>;

/// Asks Balas, and each stock server. Returns `None` if one of them is not installed.
fn survey<T>(ask: fn(&Server) -> T) -> Option<(T, Vec<T>)> {
    let kinds = [Kind::Balas, Kind::Stock, Kind::Redis8, Kind::Valkey9];
    if !kinds[1..].iter().all(|kind| kind.is_installed()) {
        return None;
    }
    let mut answers: Vec<T> = Server::start_all(&kinds, &[]).iter().map(ask).collect();
    Some((answers.remove(0), answers))
}

/// Commands and subcommands, each as texts of its [`FIELDS`].
fn rows(server: &Server) -> ByName<Vec<String>> {
    fn add(row: &Value, into: &mut ByName<Vec<String>>) {
        let fields = row.items();
        // Of the modules, the stock servers of the tests have only vector sets, whose permissions differ on purpose.
        if fields[2].texts().contains(&"module".to_owned()) {
            return;
        }
        let texts = FIELDS.iter().zip(fields).map(|(name, field)| field_text(name, field)).collect();
        into.insert(fields[0].to_string().to_lowercase(), texts);
        fields[FIELDS.len()].items().iter().for_each(|sub| add(sub, into));
    }
    let mut found = ByName::new();
    server.call(&["COMMAND"]).items().iter().for_each(|row| add(row, &mut found));
    found
}

/// A field as text: tips in any order, and key specs without the notes that stock writes for people.
fn field_text(name: &str, field: &Value) -> String {
    match name {
        "tips" => format!("{:?}", BTreeSet::from_iter(field.texts())),
        "key specs" => {
            let specs = field.items().iter().map(|spec| {
                let pairs = spec.items().chunks(2).filter(|pair| pair[0].to_string() != "notes");
                format!("{:?}", pairs.collect::<Vec<_>>())
            });
            specs.collect()
        }
        _ => format!("{field:?}"),
    }
}

/// The tokens in the arguments of each command, and the key specs that they belong to, as COMMAND DOCS tells.
fn argument_words(server: &Server) -> ByName<BTreeSet<String>> {
    fn of_arguments(arguments: &Value, words: &mut BTreeSet<String>) {
        for pair in arguments.items().iter().flat_map(|argument| argument.items().chunks(2)) {
            match &*pair[0].to_string() {
                "token" => words.extend([pair[1].to_string().to_uppercase()]),
                "key_spec_index" => words.extend([format!("key {}", pair[1])]),
                "arguments" => of_arguments(&pair[1], words),
                _ => {}
            }
        }
    }
    fn of_commands(commands: &Value, found: &mut ByName<BTreeSet<String>>) {
        for command in commands.items().chunks(2) {
            let mut words = BTreeSet::new();
            for pair in command[1].items().chunks(2) {
                match &*pair[0].to_string() {
                    "arguments" => of_arguments(&pair[1], &mut words),
                    "subcommands" => of_commands(&pair[1], found),
                    _ => {}
                }
            }
            found.insert(command[0].to_string().to_lowercase(), words);
        }
    }
    let mut found = ByName::new();
    of_commands(&server.call(&["COMMAND", "DOCS"]), &mut found);
    found
}

#[test]
fn commands_are_those_of_all_stock_servers() {
    let Some((ours, theirs)) = survey(rows) else { return };
    let ours: BTreeSet<&str> = ours.keys().map(String::as_str).collect();
    let theirs: BTreeSet<&str> = theirs.iter().flat_map(ByName::keys).map(String::as_str).collect();
    assert_eq!(&theirs - &ours, BTreeSet::new(), "absent here");
    assert_eq!(&ours - &theirs, only_here(), "only here");
}

#[test]
fn each_field_of_command_info_equals_that_of_a_stock_server() {
    let Some((ours, theirs)) = survey(rows) else { return };
    let mut differences = Vec::new();
    for (name, row) in ours.iter().filter(|(name, _)| !only_here().contains(name.as_str())) {
        for (at, field) in FIELDS.iter().enumerate() {
            let stock: BTreeSet<&String> =
                theirs.iter().filter_map(|rows| Some(&rows.get(name)?[at])).collect();
            if stock.contains(&row[at]) == (name == "exec" && NEWEST_OF_EXEC.contains(field)) {
                differences.push(format!("{name} {field}: {} here, {stock:?} in stock", row[at]));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn command_docs_has_the_tokens_and_keys_of_all_stock_servers() {
    let Some((ours, theirs)) = survey(argument_words) else { return };
    assert!(ours["set"].contains("KEEPTTL"), "{:?}", ours["set"]);
    let mut differences = Vec::new();
    for (name, words) in
        ours.iter().filter(|(name, _)| !name.contains('.') && !only_here().contains(name.as_str()))
    {
        let stock: BTreeSet<String> = theirs
            .iter()
            .filter_map(|all| all.get(name))
            .flatten()
            .cloned()
            .chain(newest_options(name))
            .collect();
        if (*words != stock) != OTHER_WORDS.contains(&name.as_str()) {
            differences.push(format!("{name}: {:?} absent, {:?} only here", &stock - words, words - &stock));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
