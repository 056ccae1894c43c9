use super::*;

fn text(log: &WriteLog, cursor: &LogCursor) -> String {
    let mut out = Vec::new();
    let from = cursor.get();
    log.read(from, usize::MAX >> 1, &mut out).unwrap();
    cursor.pass(from, out.len()).unwrap();
    String::from_utf8(out).unwrap()
}

#[test]
fn a_select_goes_before_the_first_write_to_another_database() {
    let log = WriteLog::new(1 << 20);
    let cursor = log.cursor_at(0).unwrap();
    log.append(0, 0, b"a");
    log.append(0, 0, b"b");
    log.append(2, 2, b"c");
    assert_eq!(text(&log, &cursor), "*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\nab*2\r\n$6\r\nSELECT\r\n$1\r\n2\r\nc");
    assert_eq!(cursor.get(), log.end());
}

#[test]
fn a_transaction_begins_before_its_select() {
    let log = WriteLog::new(1 << 20);
    let cursor = log.cursor_at(0).unwrap();
    log.append_transaction(1, 1, b"ab");
    log.append_transaction(1, 1, b"c");
    assert_eq!(
        text(&log, &cursor),
        "*1\r\n$5\r\nMULTI\r\n*2\r\n$6\r\nSELECT\r\n$1\r\n1\r\nab*1\r\n$4\r\nEXEC\r\n\
         *1\r\n$5\r\nMULTI\r\nc*1\r\n$4\r\nEXEC\r\n"
    );
}

/// A log with lanes gets the same writes as one without, from changing threads.
#[test]
fn lanes_change_neither_the_bytes_nor_their_offsets() {
    let (gate, mut rng) = (threads::IoThreadGate::<()>::new(1), fastrand::Rng::with_seed(1));
    let logs = [(); 2].map(|()| WriteLog::new(1 << 16));
    let cursors = logs.each_ref().map(|log| log.cursor_at(0).unwrap());
    let mut db = 0;
    for step in 0..20_000 {
        threads::sync::set_io_thread_index(rng.usize(..40));
        let len = if rng.u8(..100) == 0 { rng.usize(..40_000) } else { rng.usize(1..300) };
        let (bytes, kind) = (vec![rng.u8(b'a'..=b'z'); len], rng.u32(..1000));
        match kind {
            0 => logs[0].set_threads(gate.enter_exclusive().proof(), [1, 2, 3, 40][rng.usize(..4)]),
            1 => logs.iter().for_each(WriteLog::forget_db),
            2 => assert!(text(&logs[0], &cursors[0]) == text(&logs[1], &cursors[1]), "step {step}"),
            3 => db = rng.usize(..3),
            _ => {}
        }
        let ends = logs.each_ref().map(|log| match kind {
            4 => log.append_transient(&bytes),
            5 => log.append_transaction(db, 0, &bytes),
            6..100 => log.append_transaction(db, db, &bytes),
            100..200 => log.append_stream(&bytes),
            _ => log.append(db, db, &bytes),
        });
        assert_eq!((ends[0], logs[0].end()), (ends[1], ends[1]), "step {step}");
    }
    assert!(text(&logs[0], &cursors[0]) == text(&logs[1], &cursors[1]));
}

#[test]
fn a_small_backlog_has_small_chunks() {
    let log = WriteLog::new(16 * 1024);
    let slow = log.cursor_at(0).unwrap();
    for _ in 0..1024 {
        log.append_stream(&[b'x'; 1024]);
    }
    assert_eq!(log.first(), 0);
    drop(slow);
    log.trim();
    assert!(log.held_bytes() <= 2 * 16 * 1024, "{}", log.held_bytes());
}

#[test]
fn the_memory_of_the_log_exceeds_its_bytes_by_about_a_chunk() {
    for write_bytes in [60, 1000, 30_000, 140_000] {
        let log = WriteLog::new(10 << 20);
        while log.append_stream(&vec![b'x'; write_bytes]) < 4 << 20 {}
        assert!(
            log.memory_bytes().0 < log.held_bytes() + CHUNK_BYTES + 4096,
            "writes of {write_bytes} bytes"
        );
    }
}

#[test]
fn transient_commands_are_only_for_replicas() {
    let log = WriteLog::new(1 << 20);
    let (replica, aof) = (log.cursor_at(0).unwrap(), log.cursor_at(0).unwrap());
    log.append_stream(b"one");
    log.append_transient(b"ping");
    log.append_stream(b"two");
    assert_eq!(text(&log, &replica), "onepingtwo");
    // Parts of any size must be correct, also if they end inside PING.
    let mut out = Vec::new();
    while log.read_durable(&aof, 2, &mut out).unwrap() > 0 {}
    assert_eq!(out, b"onetwo");
}

#[test]
fn commands_only_for_the_aof_are_read_once_and_in_order() {
    for max in [1, 2, 3, 7, 1000] {
        let log = WriteLog::new(1 << 20);
        let (replica, aof) = (log.cursor_at(0).unwrap(), log.cursor_at(0).unwrap());
        log.append_stream(b"-");
        log.tail.lock().db = Some(0);
        let parts = [(1..2, LogAudience::Aof), (3..4, LogAudience::Replicas), (4..5, LogAudience::Aof)];
        let parts = parts.map(|(range, audience)| (range, RangeHandling::For(audience)));
        log.append_parts((0, 0), None, b"abcde", parts);
        log.append_parts(
            (0, 0),
            Some(LogAudience::All),
            b"f",
            [(0..1, RangeHandling::For(LogAudience::Aof))],
        );
        log.append_stream(b"+");
        assert_eq!(text(&log, &replica), format!("-acd{0}{1}{2}+", ping(), MULTI_TEXT, EXEC_TEXT));
        let mut out = Vec::new();
        while log.read_durable(&aof, max, &mut out).unwrap() > 0 {}
        assert_eq!(out, format!("-abce{MULTI_TEXT}f{EXEC_TEXT}+").into_bytes(), "{max} at a time");
    }
}

const MULTI_TEXT: &str = "*1\r\n$5\r\nMULTI\r\n";
const EXEC_TEXT: &str = "*1\r\n$4\r\nEXEC\r\n";

fn ping() -> &'static str {
    std::str::from_utf8(PING).unwrap()
}

/// A value that the log shares.
struct Value(Arc<Vec<u8>>);

impl AsRef<[u8]> for Value {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

#[test]
fn a_large_command_is_freed_after_it_was_read() {
    for is_shared in [false, true] {
        let log = WriteLog::new(1 << 20);
        let cursor = log.cursor_at(0).unwrap();
        let value: Arc<Vec<u8>> = Arc::new((0..10 << 20).map(|i| i as u8).collect());
        let mut command = Vec::new();
        write_command(&mut command, [&b"SET"[..], b"key", &value].into_iter());
        let end = if is_shared {
            let value_at = command.len() - 2 - value.len();
            let rest = [&command[..value_at], b"\r\n"].concat();
            let shared: SharedBytes = Box::new(Value(value.clone()));
            log.append_parts((0, 0), None, &rest, [(value_at..value_at, RangeHandling::Shared(shared))])
        } else {
            log.append(0, 0, &command)
        };
        let mut out = Vec::new();
        while cursor.get() < end {
            assert!(!is_shared || Arc::strong_count(&value) == 2);
            let (from, before) = (cursor.get(), out.len());
            log.read(from, 256 * 1024, &mut out).unwrap();
            cursor.pass(from, out.len() - before).unwrap();
        }
        log.trim();
        assert_eq!(Arc::strong_count(&value), 1);
        let expected = [b"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n", &command[..]].concat();
        assert!(out == expected && end == out.len() as u64, "{} bytes, {end}", out.len());
        let (total, beyond_backlog) = log.memory_bytes();
        let chunk_bytes = log.tail.lock().chunk_bytes;
        assert!(beyond_backlog <= 2 * chunk_bytes, "{total} {beyond_backlog}");
        // A replica that reconnects can still read the backlog.
        let (from, mut kept) = (end - (1 << 20), Vec::new());
        log.read(from, 1 << 20, &mut kept).unwrap();
        assert!(kept == out[from as usize..]);
    }
}

#[test]
fn without_readers_a_large_command_is_freed_while_it_is_appended() {
    let log = WriteLog::new(1 << 20);
    let mut tail = log.tail.lock();
    tail.push(&vec![b'x'; 64 << 20]);
    assert!(tail.end - tail.first <= 2 << 20, "{} bytes are held", tail.end - tail.first);
}

#[test]
fn the_aof_skips_a_large_transient_command() {
    let log = WriteLog::new(1 << 20);
    let (replica, aof) = (log.cursor_at(0).unwrap(), log.cursor_at(0).unwrap());
    log.append_stream(b"one");
    log.append_transient(&vec![b'x'; 1 << 20]);
    log.append_stream(b"two");
    let mut out = Vec::new();
    while log.read_durable(&aof, 100_000, &mut out).unwrap() > 0 {}
    assert_eq!(out, b"onetwo");
    assert_eq!(text(&log, &replica).len(), 6 + (1 << 20));
}

#[test]
fn the_log_keeps_only_the_backlog_and_data_for_readers() {
    let log = WriteLog::new(1000);
    let line = vec![b'x'; 1000];
    let slow = log.cursor_at(0).unwrap();
    for _ in 0..2000 {
        log.append_stream(&line);
    }
    assert_eq!(log.first(), 0);
    drop(slow);
    log.append_stream(&line);
    assert!(log.held_bytes() <= 1000 + 2 * SMALLEST_CHUNK_BYTES, "{}", log.held_bytes());
    assert!(!log.reaches(0) && log.reaches(log.end()));
    let (total, beyond_backlog) = log.memory_bytes();
    assert!(total > log.held_bytes() && beyond_backlog == total - 1000, "{total} {beyond_backlog}");
    assert_eq!(log.excess_bytes(), beyond_backlog);
    assert_eq!(log.cursor_at(0).err(), Some(OffsetUnavailable));
}
