//! `balas copy-indexes`, with replies in the forms that Redis and Valkey document.

use super::{metric, run};
use balas_tests::output::{assert_output, text};
use balas_tests::server::{Kind, Server};
use std::io::{Read, Write};
use std::net::TcpListener;
use std::process::Command;

/// Commands with their replies. Brackets enclose an array, `:` begins an integer, and `''` is an empty string.
type Replies = &'static [(&'static str, &'static str)];

const REDIS: Replies = &[
    ("FT._LIST", "idx shapes"),
    (
        "FT.INFO idx",
        "index_name idx index_options [ NOHL ] index_definition [ key_type JSON prefixes [ a: b: ] default_score 0.5 ] attributes [
         [ identifier $.t attribute t type TEXT WEIGHT 2 SORTABLE UNF NOSTEM ]
         [ identifier $.c attribute c type TAG SEPARATOR '' CASESENSITIVE INDEXMISSING ]
         [ identifier $.v attribute v type VECTOR algorithm HNSW data_type FLOAT16 dim :4 distance_metric IP M :8 ef_construction :50 ]
         ] num_docs 10 stopwords_list [ ]",
    ),
    ("FT.INFO shapes", "index_name shapes attributes [ [ identifier z attribute z type GEOSHAPE coord_system SPHERICAL ] ]"),
    ("FT.INFO live", "index_name idx"),
    ("FT.SYNDUMP idx", "shalom [ 1 2 ] hi [ 1 ]"),
    ("FT.DICTDUMP words", "foo bar"),
];

const VALKEY: Replies = &[
    ("FT._LIST", "idx"),
    (
        "FT.INFO idx",
        "index_name idx index_definition [ key_type HASH prefixes [ '' ] default_score 1 score_field '' ] attributes [
         [ identifier t attribute t user_indexed_memory :0 type TEXT WITH_SUFFIX_TRIE 0 NO_STEM 1 WEIGHT 1 SORTABLE 1 UNF 0 ]
         [ identifier c attribute color type TAG SEPARATOR | CASESENSITIVE 0 size 0 ]
         [ identifier v attribute v type VECTOR index [ capacity :9 dimensions :4 distance_metric L2 size 0 data_type FLOAT32
           algorithm [ name HNSW m :8 ef_construction :200 ef_runtime :30 ] ] ]
         ] num_docs :0 stop_words [ the ] language english",
    ),
];

fn array(words: &mut dyn Iterator<Item = &str>) -> String {
    let mut items = Vec::new();
    while let Some(word) = words.next().filter(|word| *word != "]") {
        items.push(match word {
            "[" => array(words),
            _ if word.starts_with(':') => format!("{word}\r\n"),
            _ => format!("+{}\r\n", word.replace("''", "")),
        });
    }
    format!("*{}\r\n{}", items.len(), items.concat())
}

/// Serves one connection, and returns its address.
fn mock(replies: Replies) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        let (mut stream, mut request) = (listener.accept().unwrap().0, [0; 1024]);
        while let Ok(len @ 1..) = stream.read(&mut request) {
            let line =
                Vec::from_iter(str::from_utf8(&request[..len]).unwrap().lines().skip(2).step_by(2)).join(" ");
            let reply = replies
                .iter()
                .find(|(command, _)| *command == line)
                .map(|(_, reply)| array(&mut reply.split_whitespace()));
            stream.write_all(reply.unwrap_or("-ERR unknown command\r\n".into()).as_bytes()).unwrap();
        }
    });
    address
}

fn copy(source: &str, target: &Server, options: &[&str]) -> (Option<i32>, String) {
    text(
        Command::new(Kind::Balas.program())
            .args(["copy-indexes", source, &target.address()])
            .args(options)
            .output()
            .unwrap(),
    )
}

#[track_caller]
fn assert_defined(server: &Server, name: &str, definition: &str) {
    let client = &mut server.client();
    run(client, &format!("FT.CREATE expected {definition}"));
    for part in ["index_options", "index_definition", "attributes", "stopwords_list"] {
        assert_eq!(metric(client, name, part), metric(client, "expected", part));
    }
}

#[test]
fn copies_from_redis_what_balas_supports() {
    let [target, second] = [(); 2].map(|()| Server::start(Kind::Balas, &[]));
    for line in ["NOT COPIED: the index 'shapes'", "already has the index 'idx'"] {
        assert_output(copy(&mock(REDIS), &target, &["--alias", "live", "--dictionary", "words"]), 1, line);
    }
    assert_eq!(target.ask_line("FT.DICTDUMP words"), "bar\nfoo");
    assert_output(copy(&target.address(), &second, &[]), 0, "FT.ALIASADD live idx");
    assert_eq!(second.ask_line("FT.SYNDUMP idx"), "hi\n1\nshalom\n1\n2");
    let definition = "ON JSON PREFIX 2 a: b: SCORE 0.5 NOHL STOPWORDS 0 SCHEMA $.t AS t TEXT WEIGHT 2 NOSTEM SORTABLE UNF \
        $.c AS c TAG CASESENSITIVE INDEXMISSING $.v AS v VECTOR HNSW 10 TYPE FLOAT16 DIM 4 DISTANCE_METRIC IP M 8 EF_CONSTRUCTION 50";
    assert_defined(&second, "live", definition);
}

#[test]
fn copies_from_valkey_and_replaces_nothing() {
    let target = Server::start(Kind::Balas, &[]);
    assert_output(copy(&mock(VALKEY), &target, &["--dry-run"]), 0, "EF_RUNTIME 30");
    assert_eq!(target.ask_line("FT._LIST"), "");
    assert_output(copy(&mock(VALKEY), &target, &[]), 0, "FT.CREATE idx");
    assert_output(copy(&mock(VALKEY), &target, &[]), 0, "already");
    assert_output(copy(&mock(REDIS), &target, &[]), 1, "the target has a different one");
    let definition = "STOPWORDS 1 the SCHEMA t TEXT NOSTEM SORTABLE c AS color TAG SEPARATOR | \
        v VECTOR HNSW 10 TYPE FLOAT32 DIM 4 DISTANCE_METRIC L2 M 8 EF_RUNTIME 30";
    assert_defined(&target, "idx", definition);
}
