//! JSON commands with `server-identity valkey`, compared with the recorded replies of Valkey's module.

use super::assert_replies;
use super::recorded_valkey::{Documents, RecordedValkey, read_documents, real_server};
use balas_tests::generate::json::KEYS;
use balas_tests::resp::Client;
use balas_tests::server::{Kind, Server};

pub(super) const AS_VALKEY: &str = "server-identity valkey";

/// Writes each double in one form. Valkey keeps the text of a double, and its type if it is whole.
fn with_plain_doubles(text: &str) -> String {
    let (mut plain, mut rest) = (String::new(), text);
    while let Some(start) = rest.find(|next: char| next.is_ascii_digit() || next == '-') {
        let (before, tail) = rest.split_at(start);
        let (word, after) =
            tail.split_at(tail.find(|next| !"0123456789+-.e".contains(next)).unwrap_or(tail.len()));
        let integer = word.parse::<i64>().map(|integer| integer.to_string());
        let double = || {
            word.parse().map_or_else(
                |_| word.to_owned(),
                |double: f64| format!("{1:.0$}", if double.fract() == 0.0 { 0 } else { 30 }, double + 0.0),
            )
        };
        plain.extend([before, &integer.unwrap_or_else(|_| double())]);
        rest = after;
    }
    (plain + rest).replace("integer", "number")
}

/// Returns the documents with their order of members, and their times of expiry.
pub(super) fn documents(client: &mut Client) -> Documents {
    normalized(&read_documents(client))
}

pub(super) fn normalized(documents: &Documents) -> Documents {
    documents.each_ref().map(|text| with_plain_doubles(text))
}

#[test]
fn commands_reply_as_in_valkey() {
    const LINES: &str = r#"
        JSON.SET k $ {"apple":1} => +OK
        JSON.DEL k $.apple => :1
        JSON.SET k $.größe 2 => +OK
        JSON.GET k $["größe"] => $"[2]"
        JSON.SET k . {"s":"x","t":true,"f":1.5,"a":[{"id":1},{"id":2},3],"o":{"n":1}} => +OK
        JSON.SET k $.a[*].done true => +OK
        JSON.SET k $.a[?(@.id==3)].n 5 => +OK
        JSON.SET k $.a[?(@.id==2)].id 0 NX => $-1
        JSON.SET k $.none.n 1 => -NONEXISTENT JSON path does not exist
        JSON.SET k $.s.n 1 => -ERROR Cannot insert a member into a non-object value
        JSON.SET k $.a[-4] 1 => -OUTOFBOUNDARIES Array index is out of bounds
        JSON.SET none $.a 1 => -SYNTAXERR A new Valkey key's path must be root
        JSON.GET k $.a[?(@.id==2||@.id==1)].id => $"[2,1]"
        JSON.GET k $.a[?(@.id!=1)] => $"[{"id":2,"done":true}]"
        JSON.GET k $.o[?(@.n>0)] => $"[{"n":1}]"
        JSON.GET k $.a[2:0:-1].id .none => $"{"$.a[2:0:-1].id":[2],".none":[]}"
        JSON.GET k .none => -NONEXISTENT JSON path does not exist
        JSON.MGET k none .o => *[$"{"n":1}", $-1]
        JSON.TYPE k $.* => *[+string, +boolean, +number, +array, +object]
        JSON.RESP k $.o => *[*[+{, *[$"n", :1]]]
        JSON.STRLEN k .* => :1
        JSON.ARRLEN k .s => -WRONGTYPE JSON element is not an array
        JSON.OBJLEN k $.* => *[$-1, $-1, $-1, $-1, :1]
        JSON.OBJKEYS k $["s","o"] => *[*[], *[$"n"]]
        JSON.ARRINDEX k .a 3.0 => :2
        JSON.NUMINCRBY k $["f","f"] 0.5 => $"[2]"
        JSON.NUMMULTBY k .o.n 0.25 => $"0.25"
        JSON.NUMINCRBY k .s 1 => -WRONGTYPE JSON element is not a number
        JSON.ARRTRIM k $.a -1 1 => *[:2]
        JSON.ARRPOP k .a 7 => $"{"id":2,"done":true}"
        JSON.ARRTRIM k .a 0 -1 => :0
        JSON.ARRINSERT k .a -3 7 8 => :2
        JSON.ARRAPPEND k $.* 9 => *[$-1, $-1, $-1, :3, $-1]
        JSON.STRAPPEND k s "y" => :2
        JSON.TOGGLE k => -WRONGTYPE JSON element is not a bool
        JSON.CLEAR k $["s","t","o"] => :3
        JSON.FORGET k $.t => :1
        JSON.MSET k $.o {"a":{}} k $.o.a 1 k $.o.x/y 2 => +OK
        JSON.GET k => $"{"s":"","f":2,"a":[7,8,9],"o":{"a":1,"x":{"y":2}}}"
        JSON.SET k $ [{"n":1},{}] => +OK
        JSON.SET k $[*].n 2 => +OK
        JSON.GET k => $"[{"n":2},{"n":1}]"
        EXPIRE k 1000 => :1
        JSON.SET k $ true => +OK
        TTL k => :-1
        JSON.TOGGLE k => $"false"
        SET k text => +OK
        JSON.GET k => -WRONGTYPE Not a JSON document key"#;
    if let Some(valkey) = real_server() {
        assert_replies(&valkey, LINES);
    }
    assert_replies(&Server::start(Kind::Balas, &[AS_VALKEY]), LINES);
}

#[test]
fn what_only_redis_has_keeps_working() {
    assert_replies(
        &Server::start(Kind::Balas, &[AS_VALKEY]),
        r#"
        JSON.SET k $ {"n":3,"a":[0.1]} FPHA FP16 => +OK
        JSON.MERGE k $ {"m":1} => +OK
        JSON.NUMPOWBY k $.n 2 => $"[9]"
        JSON.GET k => $"{"n":9,"a":[0.0999755859375],"m":1}"
        JSON.SET list $ [{"o":{"n":1},"s":"abc"},{}] => +OK
        JSON.SET list $[?(@.o.n==1)].s "abd" => +OK
        JSON.GET list $[?(@.s=~"d$")].o => $"[{"n":1}]"
        CONFIG SET server-identity redis => +OK
        JSON.DEL k $.* => :3
        EXISTS k => :0"#,
    );
}

#[test]
fn paths_and_copies_have_limits() {
    let server = Server::start(Kind::Balas, &[AS_VALKEY, "maxmemory 50mb"]);
    let nested = |levels: usize| ["[".repeat(levels), "]".repeat(levels)].concat();
    let (many, long) = (format!("[{}]", ["{}"; 2000].join(",")), format!(r#""{}""#, "x".repeat(100_000)));
    server.ok(&["JSON.SET", "k", "$", &many]);
    for (path, value, error) in [
        ("$", &nested(100_000), "-LIMIT Document path"),
        ("$[0].a", &nested(126), "-LIMIT Document path"),
        (&format!("$[0].a{}", "/a".repeat(100_000)), &long, "-LIMIT Document path"),
        (&format!("$[?{}", "(".repeat(100_000)), &long, "-LIMIT Parser"),
        ("$[0].a/4000000000", &long, "-ERR the path has too many"),
        ("$[*].a", &long, "-OOM"),
    ] {
        let replies = [
            server.ask(&["JSON.SET", "k", path, value]),
            server.ask(&["JSON.MSET", "k", "$[1]", "1", "k", path, value]),
        ];
        assert!(replies.iter().all(|reply| reply.starts_with(error)), "{error}: {replies:?}");
    }
    assert_eq!(server.ask_line("JSON.GET k"), many);
}

#[test]
fn random_commands_have_the_results_of_valkey() {
    let (mut valkey, server) = (RecordedValkey::open("commands"), Server::start(Kind::Balas, &[AS_VALKEY]));
    let (mut client, (mut generator, count)) = (server.client(), valkey.random());
    let as_redis = Server::start(Kind::Balas, &[]);
    as_redis.ok(&["JSON.SET", "k", "$", "{}"]);
    let is_filter_of_redis =
        |word: &String| word.contains("[?") && !as_redis.call(&["JSON.GET", "k", word]).is_error();
    for _ in 0..count {
        let (write, read) = (generator.write(), generator.read());
        for command in [write, read.clone()] {
            let before = normalized(&valkey.documents);
            let replies = [valkey.call(&command), format!("{:?}", client.call(&command))];
            let replies = replies.map(|reply| with_plain_doubles(&reply));
            // JSON.RESP shows the type of a whole double.
            let replies = replies.map(|reply| {
                if command[0] == "JSON.RESP" { reply.replace(['$', '"', ':'], "") } else { reply }
            });
            let is_rejected = replies.each_ref().map(|reply| reply.starts_with("-SYNTAXERR"));
            if is_rejected == [true, false] && command.iter().any(is_filter_of_redis) {
                // A filter that only Redis has keeps working, so a write may have changed any document.
                for reset in KEYS.map(|key| generator.reset(key)) {
                    valkey.call(&reset);
                    client.ok(&reset);
                }
                continue;
            }
            // Of several errors in a filter, each server may report another one. Only Valkey limits `..`.
            let is_limited = replies[0].starts_with("-LIMIT Total") && command == read;
            if !is_limited && is_rejected != [true, true] {
                assert_eq!(replies[1], replies[0], "{command:?} for {before:?}");
            }
            if replies[0].starts_with('-') && normalized(&valkey.documents) != before {
                // Valkey has failed after changing some of the matches.
                let reset = generator.reset(&command[1]);
                valkey.call(&reset);
                client.ok(&reset);
            }
            assert_eq!(documents(&mut client), normalized(&valkey.documents), "{command:?} for {before:?}");
        }
    }
}
