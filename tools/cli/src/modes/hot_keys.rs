//! `--hotkeys`: the keys with the highest LFU counters.

use super::scan::ScanWithProgress;
use crate::error::{Error, Result};
use crate::options::CliOptions;
use crate::output::Console;
use crate::output::escape::to_quoted;
use client::Connection;

pub(crate) fn run(connection: &mut Connection, console: &mut Console, options: &CliOptions) -> Result {
    let mut search = ScanWithProgress::start(connection, console, options, "hot")?;
    // Pairs of LFU counter and quoted key name, hottest first.
    let mut hottest: Vec<(i64, String)> = Vec::new();
    while let Some(keys) = search.next_page(connection, console)? {
        for key in &keys {
            connection.queue(&[&b"OBJECT"[..], b"FREQ", key]);
        }
        search.scan.request_ahead(connection);
        connection.flush()?;
        for key in &keys {
            let counter = receive_counter(connection, console, key)?;
            search.count_key(console)?;
            let rank = hottest.partition_point(|(other, _)| *other >= counter);
            if counter > 0 && rank < options.scan.hot_keys {
                let key = to_quoted(key);
                search.report(console, &format!("Hot key '{key}' found so far with counter {counter}"))?;
                hottest.insert(rank, (counter, key));
                hottest.truncate(options.scan.hot_keys);
            }
        }
    }
    search.finish(console)?;
    for (counter, key) in hottest {
        console.println(format!("hot key found with counter: {counter}\tkeyname: {key}"))?;
    }
    Ok(())
}

fn receive_counter(connection: &mut Connection, console: &mut Console, key: &[u8]) -> Result<i64> {
    let reply = connection.reply()?;
    if let Some(reply) = reply.error() {
        return Err(Error::Refused { context: "Error", reply });
    }
    Ok(reply.integer().unwrap_or_else(|| {
        console.warn(format!("Warning: OBJECT freq on '{}' failed (may have been deleted)", to_quoted(key)));
        0
    }))
}
