//! Rewrites the arguments that refer to the clock, so that a recording has the same effect on every server and on any day.

use command_table::Command;
use common::clock::unix_ms;
use protocol::ArgVec;
use protocol::number::parse_i64;

/// Gives a script the recorded time, which is appended to ARGV in microseconds. TIME advances, so that loops end.
const PROLOGUE: &str = "local redis, server = redis, redis
do
  local now = tonumber(table.remove(ARGV))
  local ms = math.floor(now / 1000)
  local function at_recorded_time(call)
    return function(name, ...)
      local args, command = {...}, string.lower(name)
      if command == 'time' then
        now = now + 1
        return {string.format('%.0f', math.floor(now / 1000000)), tostring(now % 1000000)}
      elseif command == 'expireat' or command == 'pexpireat' then
        name, args[2] = 'pexpire', args[2] * (command == 'expireat' and 1000 or 1) - ms
      elseif command == 'xadd' then
        for at = 2, #args do
          if args[at] == '*' then args[at] = string.format('%.0f-*', ms) break end
        end
      end
      return call(name, unpack(args, 1, select('#', ...)))
    end
  end
  redis = setmetatable({call = at_recorded_time(redis.call), pcall = at_recorded_time(redis.pcall)}, {__index = redis})
  server = redis
end
";

/// How a command's arguments refer to a point in time.
#[derive(Clone, Copy)]
pub enum TimeArgument {
    /// The argument after the key is an expiry time.
    Expiry { unit_ms: u64 },
    /// The same, but only with ABSTTL.
    ExpiryIfAbsolute,
    /// EXAT or PXAT precedes an expiry time.
    ExpiryOption,
    /// `*` stands for an ID with the current time.
    StreamId,
    /// `*` stands for the current time.
    Timestamp,
    /// The time is only stored, or compared with the data, so it is not changed.
    AsRecorded,
}

pub fn time_argument(command: &Command) -> Option<TimeArgument> {
    Some(match command.full_name.as_str() {
        "expireat" | "hexpireat" | "sexpireat" => TimeArgument::Expiry { unit_ms: 1000 },
        "pexpireat" | "hpexpireat" | "spexpireat" => TimeArgument::Expiry { unit_ms: 1 },
        "restore" | "restore-asking" => TimeArgument::ExpiryIfAbsolute,
        "set" | "getex" | "msetex" | "increx" | "hsetex" | "hgetex" | "saddex" => TimeArgument::ExpiryOption,
        "xadd" => TimeArgument::StreamId,
        "ts.add" | "ts.madd" | "ts.incrby" | "ts.decrby" => TimeArgument::Timestamp,
        "xclaim" | "ts.range" | "ts.revrange" | "ts.nrange" | "ts.nrevrange" | "ts.mrange"
        | "ts.mrevrange" => TimeArgument::AsRecorded,
        _ => return None,
    })
}

/// Returns a script with the prologue, if it needs one.
pub(crate) fn with_prologue(code: &[u8]) -> Option<Vec<u8>> {
    let lowercase = code.to_ascii_lowercase();
    let has = |word: &str| memchr::memmem::find(&lowercase, word.as_bytes()).is_some();
    let start = if code.starts_with(b"#!") { memchr::memchr(b'\n', code)? + 1 } else { 0 };
    let is_needed = ["'time'", "\"time\"", "expireat", "xadd"].into_iter().any(has);
    is_needed.then(|| [&code[..start], PROLOGUE.as_bytes(), &code[start..]].concat())
}

pub(crate) fn rewrite(command: &Command, args: &mut ArgVec, recorded_ms: u64) {
    let argv = args.as_argv();
    let find = |word: &str| (2..argv.len()).find(|&at| argv.get(at).eq_ignore_ascii_case(word.as_bytes()));
    // An expiry time stays as far in the future as it was.
    let postponed = |at: usize, unit_ms: u64| {
        let time = u64::try_from(parse_i64(argv.iter().nth(at)?)?).ok()?;
        let left_ms = time.checked_mul(unit_ms)?.checked_sub(recorded_ms)?;
        Some((at, unix_ms().checked_add(left_ms)?.div_ceil(unit_ms).to_string()))
    };
    let changes: Vec<(usize, String)> = match time_argument(command) {
        Some(TimeArgument::Expiry { unit_ms }) => Vec::from_iter(postponed(2, unit_ms)),
        Some(TimeArgument::ExpiryIfAbsolute) => Vec::from_iter(find("ABSTTL").and_then(|_| postponed(2, 1))),
        Some(TimeArgument::ExpiryOption) => {
            let after = |word, unit_ms| postponed(find(word)? + 1, unit_ms);
            Vec::from_iter(after("EXAT", 1000).or_else(|| after("PXAT", 1)))
        }
        // The entry gets the ID that it most likely got on the source, so later commands that name the ID find it.
        Some(TimeArgument::StreamId) => Vec::from_iter(find("*").map(|at| (at, format!("{recorded_ms}-*")))),
        Some(TimeArgument::Timestamp) => {
            let automatic = (2..argv.len()).filter(|&at| argv.get(at) == b"*");
            automatic.map(|at| (at, recorded_ms.to_string())).collect()
        }
        Some(TimeArgument::AsRecorded) | None => return,
    };
    if !changes.is_empty() {
        let mut changes = changes.iter().peekable();
        let changed =
            |(at, arg)| changes.next_if(|(place, _)| *place == at).map_or(arg, |(_, text)| text.as_bytes());
        *args = argv.iter().enumerate().map(changed).collect();
    }
}
