//! Memory after churn: a value that has grown, been overwritten and drained takes about as much as after a reload.
//!
//! `BALAS_CHURN_SEED` selects the lengths of the elements, and which of them are changed.

use balas_tests::resp::Client;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use fastrand::Rng;
use keyspace::Type;
use std::collections::BTreeSet;

/// The number of elements at the peak, and at the end.
const LENGTHS: [(usize, usize); 7] =
    [(12, 3), (100, 100), (100, 3), (600, 100), (600, 5), (2000, 900), (3000, 200)];
const ELEMENT_BYTES: [usize; 3] = [40, 300, 2000];
/// Larger combinations are skipped to save time.
const MAX_PEAK_BYTES: usize = 1_200_000;
/// The limit for the memory after churn, relative to the memory after a reload.
const MAX_RATIO: f64 = 1.3;
/// The limit for a hash table that a reload turns into a listpack. A table's size varies by 3% with the server's random hash seed.
const MAX_RATIO_TO_OTHER_ENCODING: f64 = 1.4;
/// From this size, memory is measured in the allocator. MEMORY USAGE samples large values.
const LARGE_BYTES: i64 = 100_000;

/// The commands for one use of a type, separated by `;`. In them, `#` is an element's number, `@` its position, and `&` its
/// text. In `trim`, `#` is the number of elements to keep.
#[derive(Clone, Copy)]
struct Workload {
    create: &'static str,
    add: &'static str,
    overwrite: &'static str,
    remove: &'static str,
    trim: &'static str,
}

const NOTHING: Workload = Workload { create: "", add: "", overwrite: "", remove: "", trim: "" };
const HASH: Workload =
    Workload { add: "HSET k f# &", overwrite: "HSET k f# &", remove: "HDEL k f#", ..NOTHING };
const LIST: Workload = Workload {
    add: "RPUSH k &",
    overwrite: "LSET k @ &",
    remove: "LREM k 1 &",
    trim: "LTRIM k -# -1",
    ..NOTHING
};
const SET: Workload = Workload { add: "SADD k &", remove: "SREM k &", ..NOTHING };
const ZSET: Workload =
    Workload { add: "ZADD k # &", remove: "ZREM k &", trim: "ZREMRANGEBYRANK k # -1", ..NOTHING };
const STREAM: Workload =
    Workload { add: "XADD k #-1 f &", remove: "XDEL k #-1", trim: "XTRIM k MAXLEN #", ..NOTHING };
const GROUP: Workload = Workload {
    create: "XGROUP CREATE k g 0 MKSTREAM",
    add: "XADD k #-1 f 1; XREADGROUP GROUP g c STREAMS k >",
    remove: "XACK k g #-1; XDEL k #-1",
    ..NOTHING
};
const ARRAY: Workload = Workload {
    create: "JSON.SET k $ []",
    add: "JSON.ARRAPPEND k $ \"&\"",
    overwrite: "JSON.SET k $[@] \"&\"",
    remove: "JSON.DEL k $[@]",
    trim: "JSON.ARRTRIM k $ 0 #",
};
const OBJECT: Workload = Workload {
    create: "JSON.SET k $ {}",
    add: "JSON.SET k $.f# \"&\"",
    overwrite: "JSON.SET k $.f# \"&\"",
    remove: "JSON.DEL k $.f#",
    ..NOTHING
};

/// Returns the encodings of a type, and uses that reach them all.
#[rustfmt::skip]
fn uses(of: Type) -> (&'static [&'static str], Vec<Workload>) {
    match of {
        Type::String => (&["embstr", "raw"], vec![
            Workload { add: "APPEND k &", overwrite: "SETRANGE k @ &", ..NOTHING },
            Workload { add: "SET k &", overwrite: "SET k &", ..NOTHING },
            Workload { add: "PFADD k #", ..NOTHING },
        ]),
        Type::List => (&["listpack", "quicklist"], vec![
            LIST,
            // Each LREM would decompress half of the list.
            Workload { create: "CONFIG SET list-compress-depth 1", remove: "LPOP k", ..LIST },
        ]),
        Type::Set => (&["hashtable", "intset", "listpack", "listpackex"], vec![
            SET,
            Workload { add: "SADD k #", remove: "SREM k #", ..NOTHING },
            Workload { add: "SADD k &; SEXPIRE k 9999 MEMBERS 1 &", ..SET },
        ]),
        Type::ZSet => (&["listpack", "skiplist"], vec![
            ZSET,
            Workload { add: "ZADD k 0.# &", ..ZSET },
            Workload { add: "GEOADD k 13.# 52.# &", ..ZSET },
        ]),
        Type::Hash => (&["hashtable", "listpack", "listpackex"], vec![
            HASH,
            Workload { add: "HSET k f# &; HEXPIRE k 9999 FIELDS 1 f#", ..HASH },
            Workload { add: "HSETEX k EX 9999 FIELDS 1 f# &", overwrite: "HSETEX k KEEPTTL FIELDS 1 f# &", ..HASH },
        ]),
        Type::Stream => (&["stream"], vec![
            STREAM,
            GROUP,
            Workload { add: "XADD k #-1 f 1; XREADGROUP GROUP g c# STREAMS k >", remove: "XGROUP DELCONSUMER k g c#; XDEL k #-1", ..GROUP },
        ]),
        Type::Array => (&["sliced-array"], vec![
            Workload { add: "ARSET k # &", overwrite: "ARSET k # &", remove: "ARDEL k #", ..NOTHING },
            Workload { add: "ARSET k #0000 #", remove: "ARDELRANGE k #0000 #9999", ..NOTHING },
        ]),
        Type::PathHash => (&["pathhash"], vec![
            Workload { add: "PHSET k # FIELDS 1 f &", overwrite: "PHSET k # FIELDS 1 f &", remove: "PHDEL k # f", ..NOTHING },
            Workload { add: "PHSET k & FIELDS 1 f #", remove: "PHPATHDEL k &", ..NOTHING },
            Workload { add: "PHSET k p FIELDS 1 f# &", overwrite: "PHSET k p FIELDS 1 f# &", remove: "PHDEL k p f#", ..NOTHING },
        ]),
        Type::VectorSet => (&["raw"], vec![
            Workload { add: "VADD k VALUES 2 # 99 m# EF 4 M 4 SETATTR &", overwrite: "VSETATTR k m# &", remove: "VREM k m#", ..NOTHING },
        ]),
        Type::TimeSeries => (&["raw"], vec![
            Workload { add: "TS.ADD k # #.5", overwrite: "TS.ADD k # 1 ON_DUPLICATE LAST", remove: "TS.DEL k # #", ..NOTHING },
        ]),
        Type::Bloom => (&["raw"], vec![Workload { add: "BF.ADD k &", ..NOTHING }]),
        Type::Cuckoo => (&["raw"], vec![Workload { add: "CF.ADD k &", remove: "CF.DEL k &", ..NOTHING }]),
        Type::CountMin => (&["raw"], vec![Workload { create: "CMS.INITBYDIM k 100 3", add: "CMS.INCRBY k # 1", ..NOTHING }]),
        Type::TopK => (&["raw"], vec![
            Workload { create: "TOPK.RESERVE k 50", add: "TOPK.ADD k &", overwrite: "TOPK.INCRBY k & 9", ..NOTHING },
        ]),
        Type::TDigest => (&["raw"], vec![
            Workload { create: "TDIGEST.CREATE k", add: "TDIGEST.ADD k #", trim: "TDIGEST.RESET k", ..NOTHING },
        ]),
        Type::Json => (&["raw"], vec![
            ARRAY,
            Workload { add: "JSON.ARRAPPEND k $ true", overwrite: "", ..ARRAY },
            Workload { add: "JSON.ARRAPPEND k $ #.1", overwrite: "", ..ARRAY },
            OBJECT,
        ]),
    }
}

#[derive(Clone, Copy, Debug)]
enum History {
    /// Elements are removed in random order, and then replaced one by one.
    Drained,
    /// All elements get short texts, and are then removed in random order.
    Overwritten,
    Trimmed,
}

/// The key `k`, and a model of its elements.
struct Value<'a> {
    client: &'a mut Client,
    rng: &'a mut Rng,
    commands: Workload,
    element_bytes: usize,
    /// The number and text of each element.
    elements: Vec<(usize, String)>,
    added: usize,
    unsent: Vec<Vec<String>>,
}

impl Value<'_> {
    fn queue(&mut self, commands: &str, number: usize, position: usize, text: &str) {
        let line = commands.replace('#', &number.to_string()).replace('@', &position.to_string());
        let words = |command: &str| command.split_whitespace().map(|word| word.replace('&', text)).collect();
        self.unsent.extend(line.split_terminator(';').map(words));
    }

    fn send(&mut self) {
        for commands in std::mem::take(&mut self.unsent).chunks(100) {
            self.client.send_all(commands);
            for command in commands {
                let reply = self.client.receive();
                assert!(!reply.is_error(), "{}: {reply}", command[0]);
            }
        }
    }

    fn add(&mut self) {
        self.added += 1;
        let len = self.rng.usize(self.element_bytes * 3 / 4..=self.element_bytes);
        let text = format!("{:x<len$}", self.added);
        self.queue(self.commands.add, self.added, self.elements.len(), &text);
        self.elements.push((self.added, text));
    }

    fn remove_any(&mut self) {
        let position = self.rng.usize(..self.elements.len());
        let (number, text) = self.elements.remove(position);
        self.queue(self.commands.remove, number, position, &text);
    }

    fn churn(&mut self, history: History, left: usize) {
        if let History::Trimmed = history {
            return self.queue(self.commands.trim, left, 0, "");
        }
        if matches!(history, History::Overwritten) {
            for position in 0..self.elements.len() {
                let number = self.elements[position].0;
                let text = format!("done:{number}");
                self.queue(self.commands.overwrite, number, position, &text);
                self.elements[position].1 = text;
            }
        }
        (left..self.elements.len()).for_each(|_| self.remove_any());
        if matches!(history, History::Drained) {
            for _ in 0..left {
                self.remove_any();
                self.add();
            }
        }
    }

    fn encoding(&mut self) -> String {
        self.send();
        self.client.ask(&["OBJECT", "ENCODING", "k"])
    }
}

fn info_number(client: &mut Client, field: &str) -> i64 {
    let info = client.ask(&["INFO", "memory"]);
    let line = info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    line.expect("a field").trim().parse().expect("a number")
}

/// Deletes a key, and returns the memory that this frees.
fn freed_bytes(client: &mut Client, key: &str) -> i64 {
    let before = info_number(client, "used_memory");
    client.call(&["DEL", key]);
    wait_until("the value is freed", SOON, || info_number(client, "lazyfree_pending_objects") == 0);
    before - info_number(client, "used_memory")
}

/// Deletes `k`. Returns its memory usage, the usage of a reloaded copy, and the limit for their ratio.
fn measure(client: &mut Client, of: Type) -> ([i64; 2], f64) {
    let payload = client.call(&["DUMP", "k"]);
    client.ok(&[b"RESTORE", &b"r"[..], b"0", payload.bytes().expect("a payload")]);
    let usage = ["k", "r"].map(|key| client.call(&["MEMORY", "USAGE", key]).as_i64().expect("a size"));
    let [churned, reloaded] = ["k", "r"].map(|key| client.ask(&["OBJECT", "ENCODING", key]));
    let max_ratio =
        if churned == "hashtable" && reloaded != churned { MAX_RATIO_TO_OTHER_ENCODING } else { MAX_RATIO };
    let freed = ["k", "r"].map(|key| freed_bytes(client, key));
    // A chunk of a series notes up to 15 changes before it is compressed again, however well its samples compress.
    let usage = [usage[0] - if of == Type::TimeSeries { 15 * 17 } else { 0 }, usage[1]];
    // Documents share equal strings, so deleting one frees less than its size.
    (if usage[1] < LARGE_BYTES || of == Type::Json { usage } else { freed }, max_ratio)
}

/// Like [`measure`] for a server that compresses. Its background work would disturb a measurement in the allocator, so
/// large values pass.
fn measure_compressed(client: &mut Client, of: Type) -> ([i64; 2], f64) {
    /// The last node of a stream has room for further entries.
    const NODE_BYTES: i64 = 4096;
    let is_table = client.ask(&["OBJECT", "ENCODING", "k"]) == "hashtable";
    let saved_bytes = info_number(client, "compression_saved_bytes");
    let payload = client.call(&["DUMP", "k"]);
    client.ok(&[b"RESTORE", &b"r"[..], b"0", payload.bytes().expect("a payload")]);
    let [churned, reloaded] =
        ["k", "r"].map(|key| client.call(&["MEMORY", "USAGE", key]).as_i64().expect("a size"));
    let spare_bytes = match of {
        _ if reloaded >= LARGE_BYTES => churned,
        Type::Stream => NODE_BYTES,
        // A table is not compressed, but a reload can make it flat.
        _ if is_table && saved_bytes == 0 => info_number(client, "compression_saved_bytes"),
        _ => 0,
    };
    client.ok(&["FLUSHALL", "SYNC"]);
    ([churned, reloaded + spare_bytes], if is_table { MAX_RATIO_TO_OTHER_ENCODING } else { MAX_RATIO })
}

fn histories(commands: Workload) -> impl Iterator<Item = History> {
    let all = [
        (History::Drained, commands.add),
        (History::Overwritten, commands.overwrite),
        (History::Trimmed, commands.trim),
    ];
    all.into_iter().filter(|(_, commands)| !commands.is_empty()).map(|(history, _)| history)
}

#[test]
fn every_type_takes_about_as_much_memory_after_churn_as_after_a_reload() {
    walk(Type::ALL, "value-compression no", measure);
}

#[test]
fn compressed_collections_take_about_as_much_memory_after_churn_as_after_a_reload() {
    walk(&[Type::Hash, Type::Stream], "value-compression all", measure_compressed);
}

fn walk(types: &[Type], mode: &str, measure: fn(&mut Client, Type) -> ([i64; 2], f64)) {
    let seed = std::env::var("BALAS_CHURN_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    println!("BALAS_CHURN_SEED={seed}");
    let server = Server::start(Kind::Balas, &[mode]);
    let (client, rng) = (&mut server.client(), &mut Rng::with_seed(seed));
    let mut too_large = Vec::new();
    for &of in types {
        let (encodings, uses) = uses(of);
        let mut seen = BTreeSet::new();
        for commands in uses {
            let sizes = if commands.add.contains('&') { &ELEMENT_BYTES[..] } else { &ELEMENT_BYTES[..1] };
            let shapes = sizes.iter().flat_map(|&bytes| LENGTHS.map(|lengths| (bytes, lengths)));
            let shapes = shapes.filter(|(bytes, (peak, _))| bytes * peak <= MAX_PEAK_BYTES);
            let cases = shapes.flat_map(|shape| histories(commands).map(move |history| (shape, history)));
            for ((element_bytes, (peak, left)), history) in cases {
                let case =
                    format!("{}: {element_bytes} bytes, {history:?} from {peak} to {left}", commands.add);
                let (elements, unsent) = (Vec::new(), Vec::new());
                let mut value = Value { client, rng, commands, element_bytes, elements, added: 0, unsent };
                value.queue(commands.create, 0, 0, "");
                (0..peak).for_each(|_| value.add());
                let at_peak = value.encoding();
                value.churn(history, left);
                let at_end = value.encoding();
                assert!(
                    at_end == at_peak || !["hashtable", "skiplist"].contains(&&*at_peak),
                    "{case}: {at_end}"
                );
                seen.extend([at_peak, at_end]);
                let ([churned, reloaded], max_ratio) = measure(client, of);
                if churned as f64 > max_ratio * reloaded as f64 {
                    too_large.push(format!("{case}: {churned} bytes, and {reloaded} after a reload"));
                }
            }
        }
        assert_eq!(Vec::from_iter(seen), encodings, "the encodings of {of:?}");
    }
    assert!(too_large.is_empty(), "{too_large:#?}");
}
