//! Rewrites the arguments that refer to the clock, so that a recording has the same effect on every server and on any day.

use command_table::Command;
use common::clock::unix_ms;
use protocol::ArgVec;
use protocol::number::parse_i64;

pub(crate) fn rewrite(command: &Command, args: &mut ArgVec, recorded_ms: u64) {
    let argv = args.as_argv();
    let find = |word: &str| (2..argv.len()).find(|&at| argv.get(at).eq_ignore_ascii_case(word.as_bytes()));
    // An expiry time stays as far in the future as it was.
    let postponed = |at: usize, unit_ms: u64| {
        let time = u64::try_from(parse_i64(argv.iter().nth(at)?)?).ok()?;
        let left_ms = time.checked_mul(unit_ms)?.checked_sub(recorded_ms)?;
        Some((at, unix_ms().checked_add(left_ms)?.div_ceil(unit_ms).to_string()))
    };
    let changes: Vec<(usize, String)> = match command.full_name.as_str() {
        "expireat" | "hexpireat" | "sexpireat" => postponed(2, 1000).into_iter().collect(),
        "pexpireat" | "hpexpireat" | "spexpireat" => postponed(2, 1).into_iter().collect(),
        "restore" => find("ABSTTL").and_then(|_| postponed(2, 1)).into_iter().collect(),
        // The entry gets the ID that it most likely got on the source, so later commands that name the ID find it.
        "xadd" => find("*").map(|at| (at, format!("{recorded_ms}-*"))).into_iter().collect(),
        "ts.add" | "ts.madd" => {
            let automatic = (2..argv.len()).step_by(3).filter(|&at| argv.get(at) == b"*");
            automatic.map(|at| (at, recorded_ms.to_string())).collect()
        }
        "set" | "getex" | "msetex" | "increx" | "hsetex" | "hgetex" | "saddex" => {
            let after = |word, unit_ms| postponed(find(word)? + 1, unit_ms);
            after("EXAT", 1000).or_else(|| after("PXAT", 1)).into_iter().collect()
        }
        _ => return,
    };
    if !changes.is_empty() {
        let mut changes = changes.iter().peekable();
        let changed =
            |(at, arg)| changes.next_if(|(place, _)| *place == at).map_or(arg, |(_, text)| text.as_bytes());
        *args = argv.iter().enumerate().map(changed).collect();
    }
}
