//! The commands of JSON documents.

use super::{assert_replies, assert_replies_to, from_hex};
use balas_tests::server::{Kind, Server};

/// What Redis 8.8 replies to DUMP for [`DUMPED`].
const PAYLOAD: &str = "\
    078145e25238df912c04054062a86161d848430102036162d85444003e00416163d856509a9999999999f13f9a999999999901406164d84d44ff\
    ff2c0161658201f941006167d84750ffffffffffffffff01000000000000006168da0001000042804b616985f6f5647465787426a0000e00b9f5\
    680a8ae5d9e5";
const DUMPED: &str = r#"{"a":[1,2,3],"b":[1.5,2.5],"c":[1.1,2.2],"d":[-1,300],"e":[1,2.5],"g":[18446744073709551615,1],"h":[16777216.0],"i":[null,true,"text",-7,{}]}"#;

#[test]
fn commands_reply_as_in_redis() {
    assert_replies(
        &Server::start(Kind::Balas, &[]),
        r#"
        JSON.SET k $ {"s":"text","n":2,"f":2.0,"t":true,"a":[1,"x",{"n":5}],"o":{"n":9007199254740993,"a":[]}} => +OK
        TYPE k => +ReJSON-RL
        JSON.GET k $..n => $"[2,5,9007199254740993]"
        JSON.GET k o.n => $"9007199254740993"
        JSON.GET k $.a[-1:] => $"[{"n":5}]"
        JSON.GET k $..[?(@.n>2&&@.x!=1)].n => $"[9007199254740993,5]"
        JSON.GET k $[?(@=~"^t")] => $"["text"]"
        JSON.GET k $.none => $"[]"
        JSON.GET k .none => -ERR Path does not exist
        JSON.GET k INDENT > NEWLINE / SPACE _ .o => $"{/>"n":_9007199254740993,/>"a":_[]/}"
        JSON.MGET k none $.f => *[$"[2.0]", $-1]
        JSON.TYPE k $.* => *[$"string", $"integer", $"number", $"boolean", $"array", $"object"]
        JSON.RESP k .a => *[+[, :1, $"x", *[+{, $"n", :5]]
        JSON.STRLEN k $["s","n"] => *[:4, $-1]
        JSON.STRLEN k .n => -WRONGTYPE wrong type of path value - expected string
        JSON.ARRLEN k $..a => *[:3, :0]
        JSON.OBJLEN k => :6
        JSON.OBJKEYS k $.o => *[*[$"n", $"a"]]
        JSON.OBJKEYS none $ => -ERR could not perform this operation on a key that doesn't exist
        JSON.ARRINDEX k $..a "x" => *[:1, :-1]
        JSON.ARRINDEX k .a "x" 0 1 => :-1
        JSON.SET k $.n 3 NX => $-1
        JSON.SET k $.new 3 XX => $-1
        JSON.SET k $.new 3 => +OK
        JSON.SET k $..other 3 => -Err wrong static path
        JSON.SET k $.a[3] 3 => -ERR array index out of range
        JSON.SET none $.a 3 => -ERR new objects must be created at the root
        JSON.NUMINCRBY k $..n 1 => $"[3,6,9007199254740994]"
        JSON.NUMMULTBY k .f 1.5 => $"3.0"
        JSON.NUMPOWBY k $.* 2 => $"[null,9,9.0,null,null,null,9]"
        JSON.STRAPPEND k .s "s" => :5
        JSON.TOGGLE k $.t => *[:0]
        JSON.TOGGLE k .t => $"true"
        JSON.ARRAPPEND k $..a null [2] => *[:5, :2]
        JSON.ARRINSERT k .a -1 0 => :6
        JSON.ARRPOP k $..a => *[$"[2]", $"[2]"]
        JSON.ARRTRIM k $.a 1 -2 => *[:3]
        JSON.MERGE k $ {"s":null,"o":{"a":null,"b":{"c":null}}} => +OK
        JSON.MSET k $.n [1] other $ 7 => +OK
        JSON.CLEAR k $["n","t","f"] => :2
        JSON.GET k => $"{"new":9,"n":[],"f":0,"t":true,"a":["x",{"n":6},null],"o":{"n":9007199254740994,"b":{}}}"
        JSON.DEL k $..n => :3
        JSON.GET k => $"{"new":9,"o":{"b":{}},"f":0,"t":true,"a":["x",{},null]}"
        JSON.FORGET k $.* => :5
        EXISTS k => :0
        SET k text => +OK
        JSON.GET k => -Existing key has wrong Redis type"#,
    );
}

#[test]
fn commands_reply_as_in_redis_with_resp3() {
    const LINES: &str = r#"
        JSON.SET k $ {"n":1,"a":[0.1,true]} => +OK
        JSON.TYPE k .n => *[$"integer"]
        JSON.NUMINCRBY k .* 0.5 => *[,1.5, _]
        JSON.GET k FORMAT EXPAND $.a $.n => *[*[*[,0.1, #t]], *[,1.5]]
        JSON.GET k FORMAT EXPAND1 $.* => *[*[,1.5, $"[0.1,true]"]]
        JSON.ARRPOP k FORMAT EXPAND $.a => *[#t]"#;
    let server = Server::start(Kind::Balas, &[]);
    let mut client = server.client();
    client.call_line("HELLO 3");
    assert_replies_to(&mut client, LINES);
}

#[test]
fn bad_input_changes_nothing() {
    const DOCUMENT: &str = r#"{"n":[1,9223372036854775807],"a":[[1],[]]}"#;
    let server = Server::start(Kind::Balas, &[]);
    server.ok(&["JSON.SET", "k", "$", DOCUMENT]);
    assert_replies(
        &server,
        r#"
        JSON.SET k $.n { => -EOF while parsing an object at line 1 column 1
        JSON.SET k $ 1e999 => -number out of range at line 1 column 5
        JSON.SET k $ [1e9] FPHA FP16 => -value out of range for F16 at line 1 column 5
        JSON.SET k $.n[0]x 1 => -Error occurred at position 6, Error at position 6: expected one of the following: EOI, '..'
        JSON.DEL k $[?(@==1 => -Error occurred at position 8, Error at position 8: expected one of the following: and, or
        JSON.NUMINCRBY k $.n[*] 9223372036854775806 => -ERR numeric overflow
        JSON.NUMMULTBY k $.n[*] 1e300 => -ERR result is not a number
        JSON.ARRINSERT k $.a[*] 1 0 => -ERR index out of bounds
        JSON.ARRAPPEND k $.a 1 x => -expected value at line 1 column 1
        JSON.MSET k $.n 1 new $ 1 k $.a x => -expected value at line 1 column 1
        JSON.MSET k $.n 1 new $.a 1 => -ERR new objects must be created at the root"#,
    );
    let nested = |levels: usize| ["[".repeat(levels), "]".repeat(levels)].concat();
    let too_deep = format!(
        "JSON.SET k $ {} => -recursion limit exceeded at line 1 column 128
         JSON.SET k $.a {} => $-1
         JSON.ARRAPPEND k $..* {} => -ERR recursion limit exceeded",
        nested(100_000),
        nested(127),
        nested(125)
    );
    assert_replies(&server, &too_deep);
    assert_eq!([server.ask_line("JSON.GET k"), server.ask_line("DBSIZE")], [DOCUMENT, "1"]);
}

#[test]
fn copies_that_would_not_fit_are_refused() {
    let server = Server::start(Kind::Balas, &["maxmemory 50mb"]);
    let (many, long) = (format!("[{}]", [r#""""#; 2000].join(",")), format!(r#""{}""#, "x".repeat(100_000)));
    server.ok(&["JSON.SET", "k", "$", &many]);
    for command in ["JSON.SET", "JSON.MSET", "JSON.MERGE", "JSON.STRAPPEND"] {
        assert!(server.ask(&[command, "k", "$[*]", &long]).starts_with("-OOM"), "{command}");
    }
    assert_eq!(server.ask_line("JSON.GET k"), many);
}

#[test]
fn appending_to_shared_strings_needs_room_for_their_copies() {
    let server = Server::start(Kind::Balas, &[]);
    let string = format!(r#""{}""#, "x".repeat(30_000));
    server.ok(&["JSON.SET", "k", "$", &format!("[{}]", [&*string; 2000].join(","))]);
    assert_replies(
        &server,
        r#"
        CONFIG SET maxmemory 50mb => +OK
        JSON.STRAPPEND k $[*] "y" => -OOM command not allowed when used memory > 'maxmemory'.
        JSON.STRAPPEND k $[:2] "y" => *[:30001, :30001]"#,
    );
}

#[test]
fn the_error_for_an_infinite_result_depends_on_the_array() {
    assert_replies(
        &Server::start(Kind::Balas, &[]),
        r#"
        JSON.SET k $ {"doubles":[1.5,1e308],"halves":[1.5],"mixed":[1e308,1],"single":1e308} => +OK
        JSON.NUMMULTBY k $.doubles[*] 10 => -ERR numeric overflow
        JSON.NUMPOWBY k $.halves[0] 5000 => -ERR result is not a number
        JSON.NUMMULTBY k $.mixed[0] 10 => -ERR result is not a number
        JSON.NUMMULTBY k $.single 10 => -ERR result is not a number
        JSON.GET k .doubles => $"[1.5,1e308]""#,
    );
}

#[test]
fn the_payload_of_redis_is_read_and_text_is_written() {
    let server = Server::start(Kind::Balas, &["rdbcompression no"]);
    server.ok(&[b"RESTORE", &b"k"[..], b"0", &from_hex(PAYLOAD)]);
    assert_eq!(server.ask_line("JSON.GET k"), DUMPED);
    let version_3 =
        [&b"\x07\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03\x05\x40"[..], &[DUMPED.len() as u8], DUMPED.as_bytes()];
    assert!(server.call(&["DUMP", "k"]).bytes().unwrap().starts_with(&version_3.concat()));
}

#[test]
fn only_changes_cause_events() {
    let server = Server::start(Kind::Balas, &["notify-keyspace-events KA"]);
    let mut listener = server.client();
    listener.call_line("SUBSCRIBE __keyspace@0__:k");
    for line in [
        "JSON.SET k $ [1,[]]",
        "JSON.SET k $ 1 NX",
        "JSON.TOGGLE k $[0]",
        "JSON.ARRPOP k $[1]",
        "JSON.NUMINCRBY k $[0] 1",
        "JSON.CLEAR k $[1]",
        "JSON.FORGET k $[*]",
    ] {
        assert!(!server.client().call_line(line).is_error(), "{line}");
    }
    let events = [(); 3].map(|()| listener.receive().items()[2].to_string());
    assert_eq!(events, ["json.set", "json.numincrby", "json.del"]);
}
