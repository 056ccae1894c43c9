//! The write log, with concurrent writers and readers.

use balas_models::gate::IoThreadGate;
use balas_models::sync::{Arc, Mutex, set_io_thread_index};
use balas_models::write_log::{LogCursor, OffsetUnavailable, WriteLog};
use balas_models::{Seen, check};
use loom::thread::{self, JoinHandle};

const BACKLOG_BYTES: u64 = 1 << 20;
/// The beginning of the log: the first write is preceded by the selection of its database.
const SELECT_0: &str = "*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n";

/// A node with one slot. Its value is the text that was written to it.
struct Node {
    log: WriteLog,
    slot: Mutex<String>,
    gate: IoThreadGate<()>,
}

impl Node {
    fn new(backlog_bytes: u64) -> Arc<Node> {
        let node =
            Node { log: WriteLog::new(backlog_bytes), slot: Mutex::default(), gate: IoThreadGate::new(2) };
        Arc::new(node)
    }

    /// A write command, which changes the slot and the log under the slot's lock. Returns the offset after it.
    fn write(&self, what: char) -> u64 {
        let mut slot = self.slot.lock();
        slot.push(what);
        self.log.append(0, 0, what.to_string().as_bytes())
    }

    /// As an IO thread does, which writes to the log only if there are readers.
    fn write_if_read(&self, thread: usize, what: char) {
        let _cell = self.gate.enter(thread);
        let mut slot = self.slot.lock();
        slot.push(what);
        if self.log.is_active() {
            self.log.append_stream(what.to_string().as_bytes());
        }
    }

    /// Reads the log to its end, in pieces of so many bytes.
    fn read(&self, cursor: &LogCursor, piece_bytes: usize) -> String {
        let mut out = Vec::new();
        loop {
            let (from, before) = (cursor.get(), out.len());
            self.log.read(from, piece_bytes, &mut out).expect("the log keeps the data of its readers");
            cursor.pass(from, out.len() - before).expect("the log has not been reset");
            if out.len() == before {
                break;
            }
        }
        String::from_utf8(out).expect("the log has only text")
    }
}

fn start<R: 'static>(node: &Arc<Node>, f: impl FnOnce(&Node) -> R + 'static) -> JoinHandle<R> {
    let node = node.clone();
    thread::spawn(move || f(&node))
}

fn join<R>(thread: JoinHandle<R>) -> R {
    thread.join().expect("loom reports panics")
}

#[test]
fn the_log_has_the_writes_to_a_slot_in_the_order_in_which_they_took_effect() {
    let (a_first, b_first) = (Seen::default(), Seen::default());
    let seen = (a_first.clone(), b_first.clone());
    check(move || {
        let node = Node::new(BACKLOG_BYTES);
        let writers =
            ['a', 'b'].map(|letter| start(&node, move |node| [node.write(letter), node.write(letter)]));
        let cursor = node.log.cursor_at(0).unwrap();
        let early = node.read(&cursor, 3);
        let [a, b] = writers.map(join);
        let effects = node.slot.lock().clone();
        assert_eq!(early + &node.read(&cursor, 3), format!("{SELECT_0}{effects}"));
        // Each writer has got the offset after its write.
        for (letter, ends) in [(b'a', a), (b'b', b)] {
            let told = ends.map(|end| effects.as_bytes()[end as usize - SELECT_0.len() - 1]);
            assert_eq!(told, [letter; 2]);
            assert!(ends[0] < ends[1]);
        }
        if effects.starts_with('a') { seen.0.note() } else { seen.1.note() }
    });
    assert!(a_first.has_happened() && b_first.has_happened());
}

#[test]
fn the_commands_of_a_transaction_are_not_separated_by_other_writes() {
    const MULTI: &str = "*1\r\n$5\r\nMULTI\r\n";
    const EXEC: &str = "*1\r\n$4\r\nEXEC\r\n";
    let (transaction_first, write_first) = (Seen::default(), Seen::default());
    let seen = (transaction_first.clone(), write_first.clone());
    check(move || {
        let node = Node::new(BACKLOG_BYTES);
        let transaction = start(&node, |node| node.log.append_transaction(0, 1, b"tt"));
        node.log.append(0, 0, b"w");
        join(transaction);
        let text = node.read(&node.log.cursor_at(0).unwrap(), 7);
        // The transaction selects another database, so the next write needs a SELECT.
        let (first, second) =
            (format!("{MULTI}{SELECT_0}tt{EXEC}{SELECT_0}w"), format!("{SELECT_0}w{MULTI}tt{EXEC}"));
        assert!(text == first || text == second, "{text:?}");
        if text == first { seen.0.note() } else { seen.1.note() }
    });
    assert!(transaction_first.has_happened() && write_first.has_happened());
}

#[test]
fn the_end_of_the_log_never_decreases_and_all_data_before_it_can_be_read() {
    let (early, late) = (Seen::default(), Seen::default());
    let seen = (early.clone(), late.clone());
    check(move || {
        let node = Node::new(BACKLOG_BYTES);
        let cursor = node.log.cursor_at(0).unwrap();
        let writers =
            ["a", "b"].map(|text| start(&node, move |node| node.log.append_stream(text.as_bytes())));
        let first = node.log.end();
        let second = node.log.end();
        assert!(first <= second, "{second} after {first}");
        let read = node.read(&cursor, 1);
        assert!(read.len() as u64 >= second, "{} bytes of {second}", read.len());
        if second == 0 {
            seen.0.note()
        } else {
            seen.1.note()
        }
        let ends = writers.map(join);
        assert!(ends == [1, 2] || ends == [2, 1], "{ends:?}");
        let all = read + &node.read(&cursor, 1);
        assert!(all == "ab" || all == "ba", "{all}");
    });
    assert!(early.has_happened() && late.has_happened());
}

#[test]
fn the_log_keeps_the_data_that_a_reader_needs() {
    /// The smallest size of a chunk.
    const PIECE_BYTES: usize = 16 * 1024;
    let (lost, held) = (Seen::default(), Seen::default());
    let seen = (lost.clone(), held.clone());
    check(move || {
        let node = Node::new(0);
        let early = node.log.cursor_at(0).unwrap();
        let writer = start(&node, |node| {
            for letter in *b"abcd" {
                node.log.append_stream(&[letter; PIECE_BYTES]);
            }
        });
        // This reader may start when the data at its offset is already dropped.
        let late = start(&node, |node| match node.log.cursor_at(PIECE_BYTES as u64) {
            Ok(cursor) => {
                let text = node.read(&cursor, usize::MAX >> 1);
                assert!(text.is_empty() || text.starts_with('b'));
                true
            }
            Err(OffsetUnavailable) => false,
        });
        let mut text = node.read(&early, PIECE_BYTES);
        join(writer);
        text += &node.read(&early, PIECE_BYTES);
        let order: Vec<u8> = text.bytes().step_by(PIECE_BYTES).collect();
        assert_eq!((order.as_slice(), text.len()), (&b"abcd"[..], 4 * PIECE_BYTES));
        if join(late) {
            seen.1.note()
        } else {
            seen.0.note()
        }
        // Without readers, the log can be trimmed.
        drop(early);
        node.log.trim();
        assert!(node.log.held_bytes() <= 2 * PIECE_BYTES as u64);
    });
    assert!(lost.has_happened() && held.has_happened());
}

/// As for a full sync or a new AOF: a copy of the value, followed by the log.
#[test]
fn a_copy_made_with_exclusive_access_and_the_log_after_it_have_all_writes() {
    let (none, some) = (Seen::default(), Seen::default());
    let seen = (none.clone(), some.clone());
    check(move || {
        let node = Node::new(BACKLOG_BYTES);
        let writers = [(0, 'a'), (1, 'b')]
            .map(|(thread, what)| start(&node, move |node| node.write_if_read(thread, what)));
        let (mut copy, cursor) = {
            let exclusive = node.gate.enter_exclusive();
            node.log.activate(exclusive.proof());
            let cursor = node.log.cursor_at(node.log.end()).unwrap();
            (node.slot.lock().clone(), cursor)
        };
        if copy.is_empty() {
            seen.0.note()
        } else {
            seen.1.note()
        }
        writers.into_iter().for_each(join);
        copy += &node.read(&cursor, 1);
        assert_eq!(copy, *node.slot.lock());
    });
    assert!(none.has_happened() && some.has_happened());
}

/// Two threads write through their lanes, while a third one reads, and appends without a lane.
#[test]
fn writes_in_lanes_are_read_at_the_offsets_that_their_writers_got() {
    check(|| {
        let node = Node::new(BACKLOG_BYTES);
        node.log.set_threads(node.gate.enter_exclusive().proof(), 2);
        let cursor = node.log.cursor_at(node.write('-')).unwrap();
        let writers = [(0, b"a"), (1, b"b")].map(|(thread, letter)| {
            start(&node, move |node| {
                set_io_thread_index(thread);
                (letter[0], node.log.append(0, 0, letter))
            })
        });
        let ping = (b'p', node.log.append_transient(b"p"));
        let (first, end) = (cursor.get(), node.log.end());
        let mut text = node.read(&cursor, 3);
        assert!(cursor.get() >= end, "a reader has missed a write that had an offset");
        let [a, b] = writers.map(join);
        text += &node.read(&cursor, 3);
        assert_eq!(text.len(), 3);
        for (letter, end) in [a, b, ping] {
            assert_eq!(text.as_bytes()[(end - first) as usize - 1], letter);
        }
    });
}
