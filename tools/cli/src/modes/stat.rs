//! `--stat`: prints a line of metrics from INFO at each interval.

use super::sampling::sample;
use crate::error::{Error, Result};
use crate::link::ServerConnection;
use crate::output::Console;
use client::InfoReply;
use std::time::Duration;

const HEADING: &str = "------- data ------ --------------------- load -------------------- - child -\n\
                       keys       mem      clients blocked requests            connections          ";
const LINES_PER_HEADING: usize = 20;

pub(crate) fn run(link: &mut ServerConnection, console: &mut Console, interval: Option<Duration>) -> Result {
    let mut previous_requests = None;
    loop {
        for line in 0..LINES_PER_HEADING {
            let (reply, _) = sample(link, console, "INFO")?;
            if let Some(reply) = reply.error() {
                return Err(Error::Refused { context: "ERROR", reply });
            }
            if line == 0 {
                console.println(HEADING)?;
            }
            console.println(row(&InfoReply::parse(&reply.text()), &mut previous_requests))?;
            console.flush()?;
            std::thread::sleep(interval.unwrap_or(Duration::from_secs(1)));
        }
    }
}

fn row(info: &InfoReply, previous_requests: &mut Option<u64>) -> String {
    let number = |name| info.number(name).unwrap_or(0);
    let total = number("total_commands_processed");
    // Saturate at zero, because a server restart resets the counter.
    let new = previous_requests.map_or(0, |previous| total.saturating_sub(previous));
    *previous_requests = Some(total).filter(|&total| total > 0);
    let child = match ["rdb_bgsave_in_progress", "aof_rewrite_in_progress", "loading"].map(number) {
        [1, 0, 0] => "SAVE",
        [0, 1, 0] => "AOF",
        [1, 1, 0] => "SAVE+AOF",
        [0, 0, 1] => "LOAD",
        _ => "",
    };
    format!(
        "{:<11}{:<8} {:<8}{:<8}{:<19} {:<12}{child}",
        info.keys(),
        human_bytes(number("used_memory")),
        number("connected_clients"),
        number("blocked_clients"),
        format!("{total} (+{new})"),
        number("total_connections_received"),
    )
}

pub(crate) fn human_bytes(bytes: u64) -> String {
    let units = [('T', 1 << 40), ('G', 1 << 30), ('M', 1 << 20), ('K', 1 << 10)];
    match units.into_iter().find(|&(_, size)| bytes >= size) {
        Some((unit, size)) => format!("{:.2}{unit}", bytes as f64 / size as f64),
        None => format!("{bytes}B"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_counts_all_databases_and_the_new_requests() {
        let info = InfoReply::parse(
            "used_memory:1572864\nconnected_clients:2\nblocked_clients:1\ntotal_commands_processed:15\n\
             total_connections_received:7\nrdb_bgsave_in_progress:1\ndb0:keys=3,expires=0\ndb31:keys=4,expires=0\n",
        );
        let expected = "7          1.50M    2       1       15 (+5)             7           SAVE";
        assert_eq!(row(&info, &mut Some(10)), expected);
    }
}
