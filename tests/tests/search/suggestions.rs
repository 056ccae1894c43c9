//! FT.SUGADD, FT.SUGGET, FT.SUGDEL and FT.SUGLEN.

use super::run;
use balas_tests::server::{Kind, Server};

#[test]
fn suggestions_are_ranked_and_reach_a_stock_replica() {
    let (master, replica) =
        (Server::start_for_replication(Kind::Balas, &[]), Server::start(Kind::Stock, &[]));
    replica.replicate(master.port);
    replica.wait_until_linked();
    for (line, reply) in [
        ("FT.SUGADD s hello 1 PAYLOAD p", "1"),
        ("FT.SUGADD s hell 1", "2"),
        ("FT.SUGGET s hell FUZZY MAX 3 WITHSCORES", "hell\n2147483648\nhello\n0.7071067690849304"),
        ("FT.SUGADD s Help 3", "3"),
        ("FT.SUGGET s hE", "Help\nhell\nhello"),
        ("FT.SUGADD s hello 3 INCR", "3"),
        ("FT.SUGGET s he MAX 1 WITHPAYLOADS", "hello\np"),
        ("FT.SUGDEL s hel", "0"),
        ("FT.SUGDEL s hell", "1"),
        ("FT.SUGLEN s", "2"),
        ("FT.SUGADD s a nan", "-ERR invalid score"),
        ("ZADD z 1 a", "1"),
        ("FT.SUGADD z a 1", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
    ] {
        assert_eq!(master.ask_line(line), reply, "{line}");
    }
    replica.wait_until_in_sync(&master);
    assert_eq!(replica.ask_line("ZRANGE s 0 -1"), master.ask_line("ZRANGE s 0 -1"));
    run(&mut master.client(), "FT.SUGDEL s Help\n FT.SUGDEL s hello");
    assert_eq!(master.ask_line("EXISTS s"), "0");
}

fn begins_like(text: &[char], prefix: &[char]) -> bool {
    let same = text.iter().zip(prefix).take_while(|(a, b)| a == b).count();
    let continues =
        |(a, b)| text.get(same + a..).is_some_and(|rest: &[char]| rest.starts_with(&prefix[same + b..]));
    same == prefix.len() || [(0, 1), (1, 0), (1, 1)].into_iter().any(continues)
}

#[test]
fn fuzzy_finds_each_text_with_one_edit_once() {
    let server = Server::start(Kind::Balas, &[]);
    let letters = |digit| ['a', 'ä', 'ö', 'b', 'c', 'd', 'e', '語'][digit as usize % 8];
    let words: Vec<Vec<char>> =
        (0..300).map(|n| format!("{:o}", n * 3).bytes().map(letters).collect()).collect();
    let client = &mut server.client();
    words.iter().for_each(|word| run(client, &format!("FT.SUGADD s {} 1", String::from_iter(word))));
    for prefix in &words {
        let mut found =
            client.call(&["FT.SUGGET", "s", &String::from_iter(prefix), "FUZZY", "MAX", "999"]).texts();
        let mut expected: Vec<_> =
            words.iter().filter(|word| begins_like(word, prefix)).map(String::from_iter).collect();
        found.sort();
        expected.sort();
        assert_eq!(found, expected, "{prefix:?}");
    }
}
