//! A replica answers REPLCONF GETACK. Otherwise, WAIT and slot migrations would wait for its periodic acknowledgement.

use balas_tests::replication::EMPTY_DUMP;
use balas_tests::resp::{Value, encode, split_line};
use balas_tests::server::{Server, both};
use balas_tests::wait::{SOON, now};

const GETACK: &str = "REPLCONF GETACK *";

#[test]
fn a_replica_answers_each_request_whatever_follows_it_in_the_same_read() {
    let followers: [&[&str]; 5] =
        [&["SET key 1"], &["PING"], &["MULTI", "INCR key", "EXEC"], &["FLUSHALL"], &["PUBLISH news 1"]];
    let configurations: [&[&str]; 2] = [&[], &["appendonly yes", "appendfsync always"]];
    for (kind, directives) in both().flat_map(|kind| configurations.map(|directives| (kind, directives))) {
        let (mut stream, mut asked) = (Vec::new(), Vec::new());
        encode(&["SELECT", "0"], &mut stream);
        for lines in followers {
            asked.push(stream.len());
            [GETACK].iter().chain(lines).for_each(|line| encode(&split_line(line), &mut stream));
        }
        let replica = Server::start(kind, directives);
        let mut link = replica.replicate_test(EMPTY_DUMP, b"");
        replica.wait_until_linked();
        link.send_bytes(&stream);
        let (mut answered, deadline) = (Vec::new(), now() + SOON);
        // Only a periodic acknowledgement covers the whole stream.
        while answered.last() != Some(&stream.len()) && now() < deadline {
            answered.extend(offset_in(&link.receive()));
        }
        assert!(asked.iter().all(|offset| answered.contains(offset)), "{kind:?}: {asked:?}, {answered:?}");
    }
}

fn offset_in(message: &Value) -> Option<usize> {
    message.texts().get(2)?.parse().ok()
}
