//! The search engine's side of `text.py`. It reads lines with tabs between their words, and answers `metrics`.

use keyspace::types::EncodingLimits;
use keyspace::types::hash::HashValue;
use nix::time::ClockId;
use search::{Document, Index, IndexDefinition, SearchRequest, SourceValue};
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use std::alloc::System;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

fn cpu_time() -> nix::Result<Duration> {
    ClockId::CLOCK_THREAD_CPUTIME_ID.now().map(Duration::from)
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let Ok(definition) = IndexDefinition::parse(&Vec::from_iter(arguments.iter().map(String::as_bytes)))
    else {
        println!("text.py runs this program with the arguments of FT.CREATE");
        return Ok(());
    };
    let definition = Arc::new(definition);
    let (mut index, mut others) = (Index::new(definition.clone(), 1), Vec::new());
    let (mut spent, mut matches) = (Duration::ZERO, 0);
    for line in std::io::stdin().lines() {
        let line = line?;
        match &Vec::from_iter(line.split('\t').map(str::as_bytes))[..] {
            [b"put", key, fields @ ..] => {
                let mut hash = HashValue::new();
                fields.chunks(2).for_each(|pair| _ = hash.set(pair[0], pair[1], &EncodingLimits::default()));
                let start = cpu_time()?;
                index.put(key, Document::extract(&definition, SourceValue::Hash { hash: &hash, now_ms: 0 }));
                spent += cpu_time()? - start;
            }
            [b"search", arguments @ ..] => {
                let (request, start) = (SearchRequest::parse(&definition, arguments)?, cpu_time()?);
                matches += index.search(&request, None, &|_| None, &|| false)?.total;
                spent += cpu_time()? - start;
            }
            [b"next"] => others.push(std::mem::replace(&mut index, Index::new(definition.clone(), 1))),
            [b"figures"] => {
                let heap = ALLOCATOR.stats();
                println!(
                    "{} {matches} {}",
                    spent.as_secs_f64(),
                    heap.bytes_allocated - heap.bytes_deallocated
                );
                (spent, matches) = (Duration::ZERO, 0);
            }
            _ => return Err(format!("unknown line: {line}").into()),
        }
    }
    Ok(())
}
