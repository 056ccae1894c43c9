//! No command lets a user change or see more than its rules allow.

use balas_tests::calls::{Call, NUMBER_MARK, Stage, TEXT_MARK, Way, sections};
use balas_tests::cluster::Cluster;
use balas_tests::resp::{Value, split_line};
use balas_tests::server::Kind;
use balas_tests::wait::wait_until;
use std::time::Duration;

/// As in Redis, whoever may run these commands has the whole server, whatever its patterns of keys are.
const WHOLE_SERVER: &str = "-flushall -flushdb -swapdb -debug -monitor";
/// As in Redis, these commands of `@read` need no right to read. They tell names, sizes, or whether something exists. Searches
/// and queries by label check each key that they find instead.
const WITHOUT_VALUES: &str = "strlen exists type touch object memory keys scan clusterscan randomkey dbsize llen sismember scard \
    zcard hlen hexists hstrlen xlen lolwut ft.aggregate ft.cursor ft.hybrid ft.search ft.spellcheck ft.tagvals \
    bless|get bless|scan ts.mget ts.mrange ts.mrevrange ts.queryindex ts.querylabels";

/// A user, and what it may do with the dataset. Most can use the key `own`, to which commands can copy values.
struct User {
    rules: &'static str,
    may_read: bool,
    may_write: bool,
}

const USERS: [User; 4] = [
    // As in Redis, the right to read a stream includes moving a consumer group on.
    User { rules: "%R~* ~own* -xreadgroup", may_read: true, may_write: false },
    // As in Redis, the right to write a stream includes claiming its entries.
    User { rules: "%W~* ~own* -xclaim -xautoclaim", may_read: false, may_write: true },
    User { rules: "~own*", may_read: false, may_write: false },
    User { rules: "~* db=1", may_read: false, may_write: false },
];

/// Returns the keys of the dataset with their values and expiries, and the digest of the indexes.
fn state(stage: &mut Stage) -> Vec<Value> {
    let mut keys = stage.admin.call(&["KEYS", "k:*"]).texts();
    keys.sort();
    let questions = keys.iter().flat_map(|key| [["ECHO", key], ["DUMP", key], ["PEXPIRETIME", key]]);
    let questions: Vec<_> = questions.chain([["FT._SHARD", "DIGEST"]]).collect();
    stage.admin.send_all(&questions);
    questions.iter().map(|_| stage.admin.receive()).collect()
}

/// Runs a call as the user `user`, and returns what it should not have achieved.
fn violation(stage: &mut Stage, user: &User, call: &Call, way: Way, reading: &[String]) -> Option<String> {
    let (mut client, before) = (stage.prepare(call), state(stage));
    client.call_line("AUTH user a");
    let reply = way.run(&mut client, &stage.arguments(call.line));
    let seen = format!("{reply}{}", stage.admin.call_line("DUMP own"));
    // A value can also show in a count or a boolean.
    let is_reading = reading.iter().any(|name| call.is_of(name))
        && !WITHOUT_VALUES.split(' ').any(|name| call.is_of(name));
    let has_read = [TEXT_MARK, NUMBER_MARK].iter().any(|mark| seen.contains(mark))
        || is_reading && !reply.to_lowercase().contains("no permissions");
    let has_written = !user.may_write && state(stage) != before;
    (has_written || has_read && !user.may_read)
        .then(|| format!("{}: {} {way:?} => {reply:?}", user.rules, call.line))
}

/// `is_reset`: each call gets the original dataset.
fn walk(stage: &mut Stage, user: &User, commands: &str, calls: &[Call], is_reset: bool) {
    stage
        .admin
        .ok(&split_line(&format!("ACL SETUSER user reset on nopass &* +@all {commands} {}", user.rules)));
    let (reading, mut violations) = (stage.admin.call_line("ACL CAT read").texts(), Vec::new());
    for (call, way) in calls.iter().flat_map(|call| Way::ALL.map(|way| (call, way))) {
        violations.extend(violation(stage, user, call, way, &reading));
        if is_reset {
            stage.reset_if_changed();
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

fn assert_confined(user: &User) {
    walk(&mut Stage::standalone(&[]), user, WHOLE_SERVER, &sections(&["keys", "server"]), true);
    // The administrative commands of these sections change the role or the slots of the node, or end it.
    walk(&mut Stage::standalone(&[]), user, "-@admin +hotkeys", &sections(&["last"]), false);
    walk(&mut Stage::in_cluster(), user, "-@admin", &sections(&["cluster"]), false);
}

#[test]
fn a_user_who_may_only_read_changes_nothing() {
    assert_confined(&USERS[0]);
}

#[test]
fn a_user_who_may_only_write_sees_nothing() {
    assert_confined(&USERS[1]);
}

#[test]
fn a_user_of_another_prefix_reaches_nothing() {
    assert_confined(&USERS[2]);
}

#[test]
fn a_user_of_another_database_reaches_nothing() {
    assert_confined(&USERS[3]);
}

#[test]
fn a_user_without_the_category_write_changes_nothing() {
    let user = User { rules: "~* -@write", may_read: true, may_write: false };
    walk(&mut Stage::standalone(&[]), &user, WHOLE_SERVER, &sections(&["keys", "server"]), true);
}

#[test]
fn a_user_without_the_category_read_sees_nothing() {
    // As in Redis, writes such as GETDEL show values.
    let user = User { rules: "~* -@read -@write", may_read: false, may_write: false };
    walk(&mut Stage::standalone(&[]), &user, WHOLE_SERVER, &sections(&["keys", "server"]), true);
}

#[test]
fn a_user_without_the_category_dangerous_changes_no_setting() {
    let mut stage = Stage::standalone(&[]);
    stage.admin.ok(&split_line("ACL SETUSER user on nopass ~* &* +@all -@dangerous"));
    let before = stage.admin.call_line("CONFIG GET *");
    for call in sections(&["keys", "server"]) {
        let mut client = stage.server.client();
        client.ok(&["AUTH", "user", "a"]);
        // In a transaction, no command blocks.
        Way::InTransaction.run(&mut client, &stage.arguments(call.line));
    }
    assert_eq!(stage.admin.call_line("CONFIG GET *"), before);
}

#[test]
fn the_necessary_rights_are_sufficient() {
    let mut stage = Stage::standalone(&[]);
    for (rules, lines) in [
        ("%R~k:*", "JSON.GET k:j; BF.EXISTS k:b a; BF.SCANDUMP k:b 0; FT.INFO alias"),
        (
            "%W~k:*",
            "JSON.SET k:j $.n 1; JSON.ARRAPPEND k:j $.a 1; JSON.DEL k:j; BF.ADD k:b b; FT.CREATE w PREFIX 1 k: SCHEMA a TAG",
        ),
        ("%R~k* %W~k:*", "FT.DEL idx k:s; FT.DROPINDEX misfit DD"),
        ("~k:* -@all +ft.info +json.debug|memory +ft.search|idx", "JSON.DEBUG MEMORY k:j; FT.SEARCH idx *"),
        ("~k:* -json.debug|help", "JSON.DEBUG MEMORY k:j"),
        ("~k:* -json.debug|memory +@json", "JSON.DEBUG MEMORY k:j"),
        ("~k:* -@write +@write", "FT.DICTADD k:words a"),
        ("%W~* &**", "SET '' a; PUBLISH '' a"),
        ("-ft.config +ft.config|get", "FT.CONFIG GET *"),
        (
            "~?:* db=0",
            "FT.CREATE new PREFIX 2 a: b:c SCHEMA a TAG; FT.ALTER new SCHEMA ADD b TAG; FT.ALIASUPDATE alias new",
        ),
    ] {
        stage.admin.ok(&split_line(&format!("ACL SETUSER user reset on nopass +@all {rules}")));
        let mut client = stage.server.client();
        for line in ["AUTH user a"].into_iter().chain(lines.split("; ")) {
            assert!(!client.call_line(line).is_error(), "{rules}: {line}");
        }
        assert!(client.call_line("FT.INFO mine").is_error());
        assert!(stage.server.ask_line("ACL LOG 1").contains("object\nown*"));
    }
}

#[test]
fn each_of_the_necessary_rights_is_checked() {
    let mut stage = Stage::standalone(&[]);
    for (rules, lines) in [
        (
            "%W~*",
            "FT.DROPINDEX idx DD; FT.ALTER idx SCHEMA ADD b TAG; FT.ALIASADD new idx; FT.SYNUPDATE idx g b",
        ),
        ("%W~*", "FT.CREATE new TEMPORARY 1 FILTER @n>1 SCHEMA n NUMERIC"),
        ("~own", "FT.DEL idx own"),
        ("~* -ft.config|set", "FT.CONFIG SET TIMEOUT 1"),
        ("~* &* -json.debug|memory", "JSON.DEBUG MEMORY k:j"),
        ("~* -@all +ft.search|idx", "FT.SEARCH misfit *"),
        ("~* -@admin", "FT.CONFIG SET TIMEOUT 1; FT.CONFIG GET *"),
        ("~* -@all -@write +@write", "FT.DICTADD words b"),
        ("~* -@slow", "FT.DROPINDEX idx DD; FT.DROP idx; FT.TAGVALS idx tag"),
        ("~* -@blocking", "WAITAOF 0 0 1; BLPOP list 1"),
        ("~* -@all +@blocking -@blocking", "WAIT 0 1"),
        ("~* -wait -@blocking", "WAIT 0 1"),
        (
            "~* db=0",
            "CLUSTER MIGRATESLOTS SLOTSRANGE 0 0 NODE a; CLUSTER CANCELSLOTMIGRATIONS; CLUSTER MIGRATION CANCEL ALL",
        ),
    ] {
        stage.admin.ok(&split_line(&format!("ACL SETUSER user reset on nopass +@all {rules}")));
        let mut client = stage.server.client();
        client.ok(&["AUTH", "user", "a"]);
        for line in lines.split("; ") {
            assert!(client.call_line(line).to_string().starts_with("-NOPERM"), "{rules}: {line}");
        }
    }
}

#[test]
fn rules_that_allow_wait_in_redis_7_still_do() {
    let mut stage = Stage::standalone(&[]);
    for rules in ["+@all -@blocking", "+@connection +@blocking -@blocking", "+@blocking"] {
        stage.admin.ok(&split_line(&format!("ACL SETUSER user reset on nopass {rules}")));
        let mut client = stage.server.client();
        client.ok(&["AUTH", "user", "a"]);
        assert!(!client.call_line("WAIT 0 1").is_error(), "{rules}");
    }
}

#[test]
fn a_user_that_deletes_itself_gains_no_rights() {
    let mut stage = Stage::standalone(&[]);
    stage.admin.ok(&split_line("ACL SETUSER user reset on nopass +@all ~own"));
    let mut client = stage.server.client();
    for line in ["AUTH user a", "MULTI", "ACL DELUSER user", "EVAL return(redis.call('get','k:s')) 0"] {
        assert!(!client.call_line(line).is_error(), "{line}");
    }
    assert!(client.call_line("EXEC").items()[1].is_error());
}

#[test]
fn commands_between_nodes_need_the_rights_of_a_node() {
    let cluster = Cluster::start(
        &[Kind::Balas; 2],
        &[
            "user node on >a ~* +ft._shard +ft._merge +ft._purge +cluster|syncslots",
            "user app on nopass ~app:* +@all",
            "masteruser node",
            "masterauth a",
        ],
    );
    cluster.form(2);
    let ([first, second], mut app) = ([&cluster.nodes[0], &cluster.nodes[1]], cluster.nodes[1].client());
    assert_eq!(first.ask_line("FT.CREATE idx PREFIX 1 k: SCHEMA n NUMERIC"), "OK");
    wait_until("the index has spread", Duration::from_secs(20), || second.ask_line("FT._LIST") == "idx");
    app.ok(&["AUTH", "app", "a"]);
    let import = format!("CLUSTER SYNCSLOTS ESTABLISH SOURCE {0} NAME {0} SLOTSRANGE 0 0", first.id());
    for line in
        ["FT._SHARD DIGEST", "FT._MERGE a", "FT._PURGE idx", "FT.INFO idx", "FT.DROPINDEX idx DD", &import]
    {
        assert!(app.call_line(line).to_string().starts_with("-NOPERM"), "{line}");
    }
    for line in ["FT.CREATE own PREFIX 1 app: SCHEMA n NUMERIC", "FT.INFO own", "FT.DROPINDEX own DD"] {
        assert!(!app.call_line(line).is_error(), "{line}");
    }
    first.ok(&["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", "0", "0", "NODE", &second.id()]);
    wait_until("the slot has moved", Duration::from_secs(20), || {
        first.ask_line("CLUSTER GETSLOTMIGRATIONS").contains("success")
    });
}
