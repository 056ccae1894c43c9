//! The types that only some stock servers have. The stock servers of the tests lack modules, so for those the expected values
//! are recorded ones of Redis 8.8 and Valkey 9.1.

mod all_types;
mod arrays;
mod bloom;
mod json;
mod moves;
mod json_aof;
mod json_logs;
mod path_hashes;
mod peers;
mod presence;
mod recorded_valkey;
mod sketches;
mod time_series;
mod time_series_copies;
mod time_series_logs;
mod time_series_queries;
mod valkey_json;
mod values;
mod vector_sets;

use balas_tests::resp::{Client, Value};
use balas_tests::server::{Kind, Server};

/// Asserts the reply to each line of the form `command => reply`. The reply is given without backslashes.
#[track_caller]
fn assert_replies(server: &Server, lines: &str) {
    assert_replies_to(&mut server.client(), lines);
}

#[track_caller]
fn assert_replies_to(client: &mut Client, lines: &str) {
    for (line, expected) in lines.lines().filter_map(|line| line.trim().split_once(" => ")) {
        assert_eq!(format!("{:?}", client.call_line(line)).replace('\\', ""), expected, "{line}");
    }
}

fn from_hex(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

/// A Balas replica that lacks the newer types, as the last release does whenever a type is added.
const OLD_REPLICA: &str =
    "REPLCONF listening-port 1 capa eof capa psync2 capa balas capa ReJSON capa bf capa search";

/// Formats a reply as `tests/compare/sketches.py` records it.
fn notation(reply: &Value) -> String {
    match reply {
        Value::List(kind, items) => {
            format!("{}[{}]", *kind as char, Vec::from_iter(items.iter().map(notation)).join(","))
        }
        Value::Line(kind, line) => format!("{}{}", *kind as char, String::from_utf8_lossy(line)),
        Value::Blob(_, bytes) if bytes.iter().all(u8::is_ascii_graphic) => {
            format!("${}", String::from_utf8_lossy(bytes))
        }
        Value::Blob(_, bytes) => {
            bytes.iter().fold("x".to_owned(), |text, byte| text + &format!("{byte:02x}"))
        }
    }
}

/// Checks the replies to lines of the form `command => reply`. A `?` stands for any reply, or for any part between commas.
fn replay(recording: &str) {
    let server = Server::start(Kind::Balas, &[]);
    let mut client = server.client();
    let lines = recording.lines().filter(|line| !line.starts_with('#'));
    for (command, expected) in lines.map(|line| line.split_once(" => ").unwrap()) {
        let word = |word: &str| word.strip_prefix("0x").map_or_else(|| word.into(), from_hex);
        let reply = notation(&client.call(&Vec::from_iter(command.split(' ').map(word))));
        let [found, wanted] = [&reply, expected].map(|text| Vec::from_iter(text.split(',')));
        let agrees =
            found.len() == wanted.len() && found.iter().zip(wanted).all(|(&a, b)| a == b || b == "?");
        assert!(agrees || expected == "?", "{command}: {reply} instead of {expected}");
    }
}
