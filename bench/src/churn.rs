//! `--churn`: measures the memory of data that has been in use for a long time.

use crate::data::is_chosen;
use crate::error::BenchError;
use crate::script::Script;
use crate::server::{Server, Setup};
use crate::{clock, table};
use std::path::Path;

/// The maximum size of an element. Each has a random size of at least three quarters of it.
const ELEMENT_BYTES: [usize; 3] = [40, 300, 2000];
/// A dataset keeps about this many elements, or fewer if they would exceed [`DATASET_BYTES`].
const DATASET_ELEMENTS: usize = 12_000;
const DATASET_BYTES: usize = 8 << 20;
/// Servers release the buffers of closed connections in the background.
const SETTLE_MS: u64 = 200;

type Outcome = Result<(), BenchError>;

struct Dataset {
    name: &'static str,
    /// The number of elements that remain in a key, on average.
    elements: usize,
    /// Writes the history of one key.
    write: fn(&mut Key<'_, '_>) -> Outcome,
}

const DATASETS: &[Dataset] = &[
    Dataset { name: "job queues in sorted sets", elements: 2000, write: jobs_in_sorted_set },
    Dataset { name: "job queues in lists", elements: 50, write: jobs_in_list },
    Dataset { name: "job queues in streams", elements: 200, write: jobs_in_stream },
    Dataset { name: "job states in hashes", elements: 25, write: job_states },
    Dataset { name: "timelines", elements: 100, write: timeline },
    Dataset { name: "sessions", elements: 8, write: session },
    Dataset { name: "sets of a user's sessions", elements: 8, write: sessions_of_user },
    Dataset { name: "leaderboards", elements: 1000, write: leaderboard },
    Dataset { name: "capped lists", elements: 100, write: capped_list },
];

/// A key that is being written.
struct Key<'a, 's> {
    script: &'a mut Script<'s>,
    name: String,
    element_bytes: usize,
    /// The number of elements that will remain.
    len: usize,
    created: usize,
}

impl Key<'_, '_> {
    fn send(&mut self, command: &str, arguments: &str) -> Outcome {
        self.script.words(&format!("{command} {} {arguments}", self.name))
    }

    /// Returns an element that no other key has.
    fn element(&mut self) -> String {
        self.created += 1;
        let len = self.script.rng.usize(self.element_bytes * 3 / 4..=self.element_bytes);
        format!("{:x<len$}", format!("{}:{}", self.name, self.created))
    }

    /// Fills the key to twice its length, lets it drain in random order, and then keeps replacing random elements. `add` and
    /// `remove` get an element's number and text.
    fn replace_randomly(
        &mut self,
        add: fn(&mut Self, usize, &str) -> Outcome,
        remove: fn(&mut Self, usize, &str) -> Outcome,
    ) -> Outcome {
        let mut held = Vec::new();
        for number in 1..=4 * self.len {
            let element = self.element();
            add(self, number, &element)?;
            held.push((number, element));
            while number > 2 * self.len && held.len() > self.len {
                let (number, element) = held.swap_remove(self.script.rng.usize(..held.len()));
                remove(self, number, &element)?;
            }
        }
        Ok(())
    }
}

fn jobs_in_sorted_set(key: &mut Key<'_, '_>) -> Outcome {
    key.replace_randomly(
        |key, n, job| key.send("ZADD", &format!("{n} {job}")),
        |key, _, job| key.send("ZREM", job),
    )
}

fn jobs_in_list(key: &mut Key<'_, '_>) -> Outcome {
    key.replace_randomly(
        |key, _, job| key.send("LPUSH", job),
        |key, _, job| key.send("LREM", &format!("1 {job}")),
    )
}

fn jobs_in_stream(key: &mut Key<'_, '_>) -> Outcome {
    key.script.words(&format!("XGROUP CREATE {} workers 0 MKSTREAM", key.name))?;
    key.replace_randomly(
        |key, n, job| {
            key.send("XADD", &format!("{n}-0 job {job}"))?;
            key.script.words(&format!("XREADGROUP GROUP workers worker:{} STREAMS {} >", n % 4, key.name))
        },
        |key, n, _| {
            key.send("XACK", &format!("workers {n}-0"))?;
            key.send("XDEL", &format!("{n}-0"))
        },
    )
}

/// Three quarters of the jobs finish, and their payload is replaced with a short result.
fn job_states(key: &mut Key<'_, '_>) -> Outcome {
    for job in 0..4 * key.len {
        let payload = key.element();
        key.send("HSET", &format!("{job} {payload}"))?;
    }
    (key.len..4 * key.len).try_for_each(|job| key.send("HSET", &format!("{job} ok")))
}

/// New posts arrive in bursts, and the oldest are then trimmed.
fn timeline(key: &mut Key<'_, '_>) -> Outcome {
    for _ in 0..3 {
        for _ in 0..key.len {
            let post = key.element();
            key.send("ZADD", &format!("{} {post}", 1_700_000_000 + key.created))?;
        }
        key.send("ZREMRANGEBYRANK", &format!("0 -{}", key.len + 1))?;
    }
    Ok(())
}

fn session(key: &mut Key<'_, '_>) -> Outcome {
    key.replace_randomly(
        |key, n, value| key.send("HSET", &format!("field:{n} {value}")),
        |key, n, _| key.send("HDEL", &format!("field:{n}")),
    )?;
    key.send("EXPIRE", "86400")
}

fn sessions_of_user(key: &mut Key<'_, '_>) -> Outcome {
    key.replace_randomly(|key, _, token| key.send("SADD", token), |key, _, token| key.send("SREM", token))
}

/// Scores keep changing, and the lower half is dropped at the end.
fn leaderboard(key: &mut Key<'_, '_>) -> Outcome {
    let players = Vec::from_iter((0..2 * key.len).map(|_| key.element()));
    for player in players.iter().cycle().take(3 * players.len()) {
        let points = key.script.rng.u32(..1000);
        key.send("ZINCRBY", &format!("{points} {player}"))?;
    }
    key.send("ZREMRANGEBYRANK", &format!("0 -{}", key.len + 1))
}

fn capped_list(key: &mut Key<'_, '_>) -> Outcome {
    for _ in 0..key.script.rng.usize(2 * key.len..3 * key.len) {
        let element = key.element();
        key.send("LPUSH", &element)?;
        key.send("LTRIM", &format!("0 {}", key.len - 1))?;
    }
    Ok(())
}

/// Prints the memory of each dataset in each program, and in the first program after a restart.
pub fn compare(programs: &[&Path], only: &[String]) -> Outcome {
    println!("\nMemory after churn, MB");
    let (mut rows, mut head) = (Vec::new(), Vec::new());
    let chosen = DATASETS.iter().filter(|dataset| is_chosen(dataset.name, only));
    for (dataset, element_bytes) in chosen.flat_map(|dataset| ELEMENT_BYTES.map(|bytes| (dataset, bytes))) {
        head = vec!["values".to_owned()];
        let (mut measured, mut reloaded) = (Vec::new(), None);
        for program in programs {
            let mut server = Server::start_with(program, &Setup { is_pinned: false, ..Setup::with("") })?;
            head.push(server.name.clone());
            fill(&server, dataset, element_bytes)?;
            server.run(&["SAVE"])?;
            measured.push(Some(flushed_mb(&server)?));
            if reloaded.is_none() {
                server.shut_down();
                server.start_again()?;
                reloaded = Some(flushed_mb(&server)?);
            }
            eprint!(".");
        }
        let sizes = measured.iter().chain([&reloaded]).map(|&mb| table::number(mb, 2));
        let ratios = [table::first_to_best(&measured), table::ratio(measured[0], reloaded)];
        rows.push(
            [format!("{}, {element_bytes} B", dataset.name)].into_iter().chain(sizes).chain(ratios).collect(),
        );
    }
    eprintln!();
    head.extend(["first, reloaded", "first / best other", "first / reloaded"].map(str::to_owned));
    table::print(&head, &rows);
    Ok(())
}

fn fill(server: &Server, dataset: &Dataset, element_bytes: usize) -> Outcome {
    let script = &mut Script::new(server)?;
    let elements = DATASET_ELEMENTS.min(DATASET_BYTES / element_bytes);
    for number in 0..elements.div_ceil(dataset.elements) {
        // With equal lengths, the result would depend on where they fall between two size classes.
        let len = script.rng.usize(dataset.elements * 3 / 4..=dataset.elements * 5 / 4);
        (dataset.write)(&mut Key { script, name: format!("key:{number}"), element_bytes, len, created: 0 })?;
    }
    script.flush()
}

/// Deletes all keys, and returns the memory that this frees. Unlike the growth since startup, this excludes the buffers and
/// statistics that a server allocates on first use.
fn flushed_mb(server: &Server) -> Result<f64, BenchError> {
    let used_bytes = || {
        clock::sleep_ms(SETTLE_MS);
        server.info("memory").map(|info| info.number("used_memory").unwrap_or(0))
    };
    let before = used_bytes()?;
    server.run(&["FLUSHALL", "SYNC"])?;
    Ok(before.saturating_sub(used_bytes()?) as f64 / f64::from(1 << 20))
}
