//! A Lua debugging session, started by SCRIPT DEBUG YES or SYNC followed by EVAL. While the script is stopped at a
//! line, the debugger reads commands from the client's socket. Commands are RESP arrays, and replies are arrays of
//! status lines.
//!
//! Commands that need the interpreter are returned to it as [`DebuggerAction`] values.

use os::Socket;
use std::collections::BTreeSet;
use std::io::{self, Read};
use std::time::{Duration, Instant};

/// The number of lines that `list` shows before and after the current one.
const CONTEXT: i64 = 5;
/// The default length in bytes at which values and replies are truncated. The `maxlen` command overrides it.
const LEN_MAX: usize = 256;
/// Limits for a debugger command: total size, size per word, and number of words.
const COMMAND_BYTES: usize = 1 << 20;
const WORD_BYTES: usize = 1024;
const WORDS: usize = 1024;
/// How long to wait for a client that does not read.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);
/// The time after which a script counts as slow if `busy-reply-threshold` is 0.
const SLOW_MS: u64 = 5000;
const POLL_INTERVAL: Duration = Duration::from_millis(5);

pub struct Debugger {
    socket: Socket,
    input: Vec<u8>,
    lines: Vec<Vec<u8>>,
    breakpoints: BTreeSet<usize>,
    current_line: usize,
    /// Stop at the next line, and show the commands that the script calls.
    is_stepping: bool,
    /// If set, the script stops at the next line, and this text is reported as the reason.
    stop_reason: Option<&'static str>,
    /// When the script last began to run. `None` while it is stopped.
    running_since: Option<Instant>,
    logs: Vec<Vec<u8>>,
    /// The length in bytes at which logged values are truncated, or 0 for no limit.
    len_max: usize,
    knows_maxlen: bool,
    /// The client has disconnected, so the script runs to its end.
    disconnected: bool,
}

/// The action that the debugger asks the interpreter to take next.
pub enum DebuggerAction {
    /// No action: no command has arrived yet.
    Wait,
    /// No action: the debugger has handled the command itself.
    Done,
    /// Continue the script.
    Resume,
    Abort,
    Fail(&'static str),
    Eval(Vec<u8>),
    /// Run a Redis command as if the script had called it.
    Call(Vec<Vec<u8>>),
    /// Print the named variable, or all local variables if `None`.
    Print(Option<Vec<u8>>),
    Trace,
}

impl Debugger {
    reader!(current_line: usize);
    reader!(is_stepping: bool);

    /// Chooses between stopping at each line and only at breakpoints.
    pub fn set_stepping(&mut self, is_stepping: bool) {
        self.is_stepping = is_stepping;
    }

    pub fn new(socket: Socket) -> Debugger {
        Debugger {
            socket,
            input: Vec::new(),
            lines: Vec::new(),
            breakpoints: BTreeSet::new(),
            current_line: 0,
            is_stepping: true,
            stop_reason: None,
            running_since: None,
            logs: Vec::new(),
            len_max: LEN_MAX,
            knows_maxlen: false,
            disconnected: false,
        }
    }

    /// Prepares for a new script, which stops at its first line.
    pub fn begin(&mut self, source: &[u8]) {
        self.lines = source.trim_ascii_end().split(|&b| b == b'\n').map(<[u8]>::to_vec).collect();
        self.is_stepping = true;
    }

    pub fn end(&mut self) {
        self.log("<endsession>");
        self.send();
    }

    pub fn ask_to_stop(&mut self) {
        self.stop_reason = Some("redis.breakpoint() called");
    }

    /// Stops the script at the next line if it has run for more than `threshold_ms` since its last stop.
    pub fn stop_if_slow(&mut self, threshold_ms: u64) {
        let threshold = Duration::from_millis(if threshold_ms == 0 { SLOW_MS } else { threshold_ms });
        if self.running_since.is_some_and(|since| since.elapsed() > threshold) {
            self.stop_reason = Some("timeout reached, infinite loop?");
        }
    }

    pub fn is_disconnected(&self) -> bool {
        self.disconnected
    }

    /// Called before the script runs a line. Returns whether the script should stop at that line.
    pub fn arrive(&mut self, line: usize) -> bool {
        self.current_line = line;
        let at_breakpoint = self.breakpoints.contains(&line);
        if self.disconnected || !(self.is_stepping || at_breakpoint || self.stop_reason.is_some()) {
            return false;
        }
        let reason =
            self.stop_reason.take().unwrap_or(if at_breakpoint { "break point" } else { "step over" });
        self.is_stepping = false;
        self.running_since = None;
        self.log(&format!("* Stopped at {line}, stop reason = {reason}"));
        self.log_source(line);
        self.send();
        true
    }

    pub fn log(&mut self, line: &str) {
        self.logs.push(line.as_bytes().to_vec());
    }

    /// Logs a value, which may be truncated.
    pub fn log_value(&mut self, line: &[u8]) {
        let is_cut = self.len_max > 0 && line.len() > self.len_max;
        self.logs.push(if is_cut { [&line[..self.len_max], b" ..."].concat() } else { line.to_vec() });
        if is_cut && !std::mem::replace(&mut self.knows_maxlen, true) {
            self.log("<hint> The above reply was trimmed. After 'maxlen 0', replies are shown in full.");
        }
    }

    pub fn log_source(&mut self, line: usize) {
        let mark = match (line == self.current_line, self.breakpoints.contains(&line)) {
            (true, true) => "->#",
            (true, false) => "-> ",
            (false, true) => "  #",
            (false, false) => "   ",
        };
        let text = line.checked_sub(1).and_then(|at| self.lines.get(at));
        let text = text.map_or(&b"<out of range source code line>"[..], |text| text);
        self.logs.push([format!("{mark}{line:<3} ").as_bytes(), text].concat());
    }

    /// Sends the logged lines. A client that does not read them counts as disconnected.
    pub fn send(&mut self) {
        let mut out = format!("*{}\r\n", self.logs.len()).into_bytes();
        for line in self.logs.drain(..) {
            out.push(b'+');
            out.extend(line.iter().map(|&b| if matches!(b, b'\r' | b'\n') { b' ' } else { b }));
            out.extend_from_slice(b"\r\n");
        }
        let mut sent = 0;
        let began = os::clock::monotonic();
        while sent < out.len() && !self.disconnected {
            match os::write_some(&mut self.socket, &out[sent..]) {
                Ok(0) if began.elapsed() < SEND_TIMEOUT => std::thread::sleep(POLL_INTERVAL),
                Ok(0) | Err(_) => self.disconnected = true,
                Ok(n) => sent += n,
            }
        }
    }

    /// Detaches the debugger when the client disconnects or the process is exiting. The script then runs without
    /// stopping.
    pub fn leave(&mut self) {
        self.disconnected = true;
        self.is_stepping = false;
        self.breakpoints.clear();
    }

    /// Reads the client's next command, and runs it unless it needs the interpreter. Sleeps briefly if no input is
    /// available.
    pub fn next_action(&mut self) -> DebuggerAction {
        let words = match split_command(&mut self.input) {
            Ok(Some(words)) => words,
            Ok(None) => return self.read(),
            Err(()) => {
                self.input.clear();
                return DebuggerAction::Fail("protocol error");
            }
        };
        let act = self.act(&words);
        match act {
            DebuggerAction::Done => self.send(),
            DebuggerAction::Resume => self.running_since = Some(os::clock::monotonic()),
            _ => {}
        }
        act
    }

    fn read(&mut self) -> DebuggerAction {
        let mut piece = [0; 1024];
        match self.socket.read(&mut piece) {
            Ok(0) => self.leave(),
            Ok(n) => self.input.extend_from_slice(&piece[..n]),
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {
                std::thread::sleep(POLL_INTERVAL);
            }
            Err(_) => self.leave(),
        }
        if self.disconnected {
            DebuggerAction::Resume
        } else if self.input.len() > COMMAND_BYTES {
            self.input.clear();
            DebuggerAction::Fail("max client buffer reached")
        } else {
            DebuggerAction::Wait
        }
    }

    fn act(&mut self, words: &[Vec<u8>]) -> DebuggerAction {
        let name = words[0].to_ascii_lowercase();
        let number = |at: usize| words.get(at).and_then(|word| protocol::number::parse_i64(word));
        match &*name {
            b"h" | b"help" => HELP.iter().for_each(|line| self.log(line)),
            b"s" | b"step" | b"n" | b"next" => {
                self.is_stepping = true;
                return DebuggerAction::Resume;
            }
            b"c" | b"continue" => return DebuggerAction::Resume,
            b"a" | b"abort" => return DebuggerAction::Abort,
            b"t" | b"trace" => return DebuggerAction::Trace,
            b"e" | b"eval" => return DebuggerAction::Eval(words[1..].join(&b' ')),
            b"r" | b"redis" | b"v" | b"valkey" | b"server" if words.len() > 1 => {
                return DebuggerAction::Call(words[1..].to_vec());
            }
            b"p" | b"print" => {
                return DebuggerAction::Print(words.get(1).cloned().filter(|_| words.len() == 2));
            }
            b"m" | b"maxlen" => self.limit_len(number(1)),
            b"b" | b"break" => self.change_breakpoints(&words[1..]),
            b"l" | b"list" => {
                let around = number(1).filter(|&line| line > 0).unwrap_or(self.current_line as i64);
                self.list(around, number(2).unwrap_or(CONTEXT));
            }
            b"w" | b"whole" => self.list(1, i64::from(i32::MAX)),
            _ => self.log(&String::from_utf8_lossy(&os::identity::error_text(
                b"<error> Unknown Redis Lua debugger command or wrong number of arguments.",
            ))),
        }
        DebuggerAction::Done
    }

    fn limit_len(&mut self, len: Option<i64>) {
        if let Some(len) = len {
            self.knows_maxlen = true;
            self.len_max = if len <= 0 { 0 } else { (len as usize).max(60) };
        }
        match self.len_max {
            0 => self.log("<value> replies are unlimited."),
            len => self.log(&format!("<value> replies are truncated at {len} bytes.")),
        }
    }

    fn list(&mut self, around: i64, context: i64) {
        for line in (1..=self.lines.len()).filter(|&line| (line as i64).abs_diff(around) as i64 <= context) {
            self.log_source(line);
        }
    }

    fn change_breakpoints(&mut self, words: &[Vec<u8>]) {
        if words.is_empty() {
            let all: Vec<usize> = self.breakpoints.iter().copied().collect();
            match all.len() {
                0 => self.log("No breakpoints set. Use 'b <line>' to add one."),
                n => self.log(&format!("{n} breakpoints set:")),
            }
            return all.into_iter().for_each(|line| self.log_source(line));
        }
        for word in words {
            match protocol::number::parse_i64(word) {
                None => self.log(&format!("Invalid argument:'{}'", String::from_utf8_lossy(word))),
                Some(0) => {
                    self.breakpoints.clear();
                    self.log("All breakpoints removed.");
                }
                Some(line @ 1..) if line as usize <= self.lines.len() => {
                    self.breakpoints.insert(line as usize);
                    self.list(line, 1);
                }
                Some(1..) => self.log("Wrong line number."),
                Some(line) => {
                    let existed = self.breakpoints.remove(&(line.unsigned_abs() as usize));
                    let message =
                        if existed { "Breakpoint removed." } else { "No breakpoint in the specified line." };
                    self.log(message);
                }
            }
        }
    }
}

/// Returns the words of the first command, and clears the whole input. Returns `None` if the command is incomplete.
fn split_command(input: &mut Vec<u8>) -> Result<Option<Vec<Vec<u8>>>, ()> {
    let Some((count, mut at)) = header(input, 0, b'*', WORDS)? else { return Ok(None) };
    let mut words = Vec::with_capacity(count.min(16));
    for _ in 0..count {
        let Some((len, start)) = header(input, at, b'$', WORD_BYTES)? else { return Ok(None) };
        let Some(word) = input.get(start..start + len + 2) else { return Ok(None) };
        words.push(word.strip_suffix(b"\r\n").ok_or(())?.to_vec());
        at = start + len + 2;
    }
    input.clear();
    Ok(Some(words))
}

/// Parses a line with a type byte and a number. Returns the number and the position after the line.
fn header(input: &[u8], at: usize, kind: u8, max: usize) -> Result<Option<(usize, usize)>, ()> {
    let rest = &input[at..];
    let Some(first) = rest.first() else { return Ok(None) };
    if *first != kind {
        return Err(());
    }
    let Some(end) = rest.windows(2).position(|pair| pair == b"\r\n") else {
        return if rest.len() > 32 { Err(()) } else { Ok(None) };
    };
    let number = protocol::number::parse_u64(&rest[1..end]).filter(|&n| n > 0 && n <= max as u64).ok_or(())?;
    Ok(Some((number as usize, at + end + 2)))
}

const HELP: &[&str] = &[
    "Redis Lua debugger help:",
    "[h]elp               This text.",
    "[s]tep               Run the current line and stop at the next.",
    "[n]ext               The same as step.",
    "[c]ontinue           Run to the next breakpoint.",
    "[l]ist [line] [ctx]  Show ctx lines of source before and after a line.",
    "[w]hole              Show all of the source.",
    "[p]rint              Show all local variables.",
    "[p]rint <var>        Show a local variable, KEYS or ARGV.",
    "[b]reak              Show all breakpoints.",
    "[b]reak <line>       Add a breakpoint; with a minus sign, remove it; 0 removes all.",
    "[t]race              Show the call stack.",
    "[e]val <code>        Run some Lua code.",
    "[r]edis <cmd>        Run a command of the server.",
    "[m]axlen [len]       Truncate values and replies at this length; 0 for no limit.",
    "[a]bort              End the script. With SYNC, its changes stay.",
    "",
    "A script can call:",
    "redis.debug()        Shows values here.",
    "redis.breakpoint()   Stops before the next line.",
];

#[cfg(test)]
mod tests {
    use super::*;

    fn split(text: &str) -> Result<Option<Vec<String>>, ()> {
        let words = split_command(&mut text.as_bytes().to_vec())?;
        Ok(words.map(|words| words.iter().map(|word| String::from_utf8_lossy(word).into_owned()).collect()))
    }

    #[test]
    fn commands_are_complete_incomplete_or_invalid() {
        assert_eq!(split("*2\r\n$1\r\nb\r\n$2\r\n12\r\n"), Ok(Some(vec!["b".into(), "12".into()])));
        for incomplete in ["", "*", "*2", "*2\r\n", "*2\r\n$1\r\nb\r\n", "*2\r\n$1\r\nb\r\n$2\r\n12\r"] {
            assert_eq!(split(incomplete), Ok(None), "{incomplete:?}");
        }
        for invalid in [
            "PING\r\n",
            "*0\r\n",
            "*x\r\n",
            "*1\r\n:1\r\n",
            "*1\r\n$1\r\nab\r\n",
            "*9999\r\n",
            "*1\r\n$9999\r\n",
        ] {
            assert_eq!(split(invalid), Err(()), "{invalid:?}");
        }
    }
}
