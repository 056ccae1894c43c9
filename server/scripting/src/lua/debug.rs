//! The interpreter side of the Lua debugger: the line hook, and the debugger commands that need the Lua state.

use super::errors::{self, raise};
use super::redis::run_command;
use super::state::{NativeFunctionContext, tick, with_host};
use crate::engine::{RedisCallOutcome, ScriptHost};
use lua::{Error, FrameInfo, Lua, MeteredVec, Result, Table, Value, ValueView, number};
use protocol::{ArgVec, Argv};
use session::{Debugger, DebuggerAction};
use std::rc::Rc;

/// The maximum depth of nested tables that are shown.
const DEPTH_MAX: usize = 10;

/// The number of significant digits used to print a Lua number.
const DIGITS: usize = 6;

/// The number of bytes quoted between checks for interruption.
const QUOTED_PIECE_BYTES: usize = 4096;

/// The interpreter steps charged for inspecting one stack level. Charging steps triggers the periodic check for
/// interruption. A stack walk needs that check: each tail call counts as a level, so there can be billions.
const STEPS_PER_LEVEL: usize = 100;

/// Calls `f` with the debugging session of the running script, if there is one.
fn with_debugger<R>(f: impl FnOnce(&mut Debugger) -> R) -> Option<R> {
    with_host(|host| host.debugger().map(f)).flatten()
}

/// Makes the next run call the debugger before each line.
pub(super) fn begin(lua: &mut Lua, shared: &Rc<NativeFunctionContext>, globals: Table) {
    let shared = shared.clone();
    lua.set_line_hook(Some(Rc::new(move |lua: &mut Lua, line| {
        at_line(lua, &shared, globals, line as usize)
    })));
}

fn is_script(frame: &FrameInfo) -> bool {
    memchr::memmem::find(&frame.short_source, b"user_script").is_some()
}

fn at_line(lua: &mut Lua, shared: &NativeFunctionContext, globals: Table, line: usize) -> Result<()> {
    if !lua.frame(0).as_ref().is_some_and(is_script)
        || with_debugger(|debugger| debugger.arrive(line)) != Some(true)
    {
        return Ok(());
    }
    loop {
        match with_debugger(Debugger::next_action).unwrap_or(DebuggerAction::Resume) {
            DebuggerAction::Done => continue,
            DebuggerAction::Wait => {
                with_host(tick).unwrap_or(Ok(()))?;
                continue;
            }
            DebuggerAction::Resume => return Ok(()),
            DebuggerAction::Abort => return Err(raise(lua, "script aborted for user request")),
            DebuggerAction::Fail(text) => return Err(raise(lua, text)),
            DebuggerAction::Eval(code) => eval(lua, &code)?,
            DebuggerAction::Call(words) => call(lua, shared, &words)?,
            DebuggerAction::Print(Some(name)) => print_variable(lua, globals, &name)?,
            DebuggerAction::Print(None) => print_locals(lua)?,
            DebuggerAction::Trace => trace(lua)?,
        }
        with_debugger(Debugger::send);
    }
}

/// Evaluates `code` as an expression, or as a statement if it is not an expression, and logs the result.
fn eval(lua: &mut Lua, code: &[u8]) -> Result<()> {
    const NAME: &[u8] = b"@ldb_eval";
    let mark = lua.mark();
    let function = lua.load(&[b"return ", code].concat(), NAME).or_else(|_| lua.load(code, NAME));
    let result = function.and_then(|function| lua.call(function, &[]));
    lua.unwind(mark);
    match result {
        Ok(value) => log_value(lua, b"<retval> ", value),
        Err(Error::Interrupted) => Err(Error::Interrupted),
        Err(error) => {
            let error = match error {
                Error::Raised(value) => {
                    Error::Raised(value.as_table().map_or(value, |table| lua.field(table, "err")))
                }
                other => other,
            };
            let text = errors::plain_text(lua, error);
            with_debugger(|debugger| debugger.log(&format!("<error> {}", String::from_utf8_lossy(&text))));
            Ok(())
        }
    }
}

/// Runs a command as if the script had called it, and logs its reply.
fn call(lua: &mut Lua, shared: &NativeFunctionContext, words: &[Vec<u8>]) -> Result<()> {
    let argv: ArgVec = words.iter().map(Vec::as_slice).collect();
    with_debugger(|debugger| debugger.set_stepping(true));
    let result = run_command(lua, &shared.names, argv.as_argv());
    with_debugger(|debugger| debugger.set_stepping(false));
    if result == Err(Error::Interrupted) { Err(Error::Interrupted) } else { Ok(()) }
}

/// Prints the innermost local variable called `name`. The only globals that can be printed are KEYS and ARGV.
fn print_variable(lua: &Lua, globals: Table, name: &[u8]) -> Result<()> {
    for level in (0..).take_while(|&level| lua.frame(level).is_some()) {
        lua.charge(STEPS_PER_LEVEL)?;
        if let Some((_, value)) = lua.locals(level).into_iter().find(|(local, _)| **local == *name) {
            return log_value(lua, b"<value> ", value);
        }
    }
    let global = ["KEYS", "ARGV"].into_iter().find(|global| global.as_bytes() == name);
    if let Some(global) = global {
        return log_value(lua, b"<value> ", lua.field(globals, global));
    }
    with_debugger(|debugger| debugger.log("No such variable."));
    Ok(())
}

fn print_locals(lua: &Lua) -> Result<()> {
    let locals = lua.locals(0);
    if locals.is_empty() {
        with_debugger(|debugger| debugger.log("No local variables in the current context."));
    }
    locals
        .iter()
        .try_for_each(|(name, value)| log_value(lua, &[b"<value> ", &**name, b" = "].concat(), *value))
}

fn trace(lua: &Lua) -> Result<()> {
    for (level, frame) in (0..).map_while(|level| lua.frame(level)).enumerate() {
        lua.charge(STEPS_PER_LEVEL)?;
        if is_script(&frame) {
            let name = frame.name.as_deref().map_or("top level".into(), String::from_utf8_lossy);
            with_debugger(|debugger| {
                debugger.log(&format!("{} {name}:", if level == 0 { "In" } else { "From" }));
                debugger.log_source(frame.line.unwrap_or(0) as usize);
            });
        }
    }
    Ok(())
}

/// `redis.breakpoint`: asks the debugger to stop. Returns false to the script if it is not being debugged.
pub(crate) fn breakpoint(lua: &mut Lua) -> Result<usize> {
    lua.return_value(with_debugger(Debugger::ask_to_stop).is_some())
}

/// redis.debug: shows values in the debugger's console.
pub(crate) fn log_values(lua: &mut Lua) -> Result<usize> {
    let Some(current) = with_debugger(|debugger| debugger.current_line()) else { return Ok(0) };
    let mut line = lua.buffer();
    line.extend(format!("<debug> line {current}: ").as_bytes())?;
    for (position, &value) in lua.args().iter().enumerate() {
        line.extend(if position > 0 { b", " } else { b"" })?;
        format_value(lua, &mut line, value, 0)?;
    }
    with_debugger(|debugger| debugger.log_value(&line));
    Ok(0)
}

fn log_value(lua: &Lua, prefix: &[u8], value: Value) -> Result<()> {
    let mut line = lua.buffer();
    line.extend(prefix)?;
    format_value(lua, &mut line, value, 0)?;
    with_debugger(|debugger| debugger.log_value(&line));
    Ok(())
}

/// Runs a command for a script. While the debugger steps, also logs the command and its reply.
#[inline]
pub(crate) fn call_and_log(host: &mut dyn ScriptHost, argv: Argv<'_>) -> RedisCallOutcome {
    match host.debugger() {
        Some(debugger) if debugger.is_stepping() => log_command(debugger, argv),
        _ => return host.call(argv),
    }
    let called = host.call(argv);
    log_result(host, &called);
    called
}

#[cold]
fn log_command(debugger: &mut Debugger, argv: Argv<'_>) {
    const SHOWN_MAX: usize = 10;
    let mut line = b"<redis>".to_vec();
    for word in argv.iter().take(SHOWN_MAX) {
        line.extend_from_slice(&[b" ", word].concat());
    }
    if argv.len() > SHOWN_MAX {
        line.extend_from_slice(format!(" ... ({} more)", argv.len() - SHOWN_MAX).as_bytes());
    }
    debugger.log_value(&line);
}

#[cold]
fn log_result(host: &mut dyn ScriptHost, called: &RedisCallOutcome) {
    let line = match called {
        RedisCallOutcome::Replied => {
            let mut line = b"<reply> ".to_vec();
            format_reply(host.reply(), &mut line);
            line
        }
        RedisCallOutcome::Refused(text) => format!("<error> {text}").into_bytes(),
        RedisCallOutcome::RefusedBy(text) => [b"<error> ", &text[..]].concat(),
        RedisCallOutcome::Abort => return,
    };
    if let Some(debugger) = host.debugger() {
        debugger.log_value(&line);
    }
}

fn quoted(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len() + 2);
    protocol::quoting::append_quoted(&mut out, text);
    out
}

/// Formats a value for the debugger.
fn format_value(lua: &Lua, out: &mut MeteredVec, value: Value, depth: usize) -> Result<()> {
    match value.view() {
        _ if depth == DEPTH_MAX => out.extend(b"<max recursion level reached! Nested table?>"),
        ValueView::Nil => out.extend(b"nil"),
        ValueView::Bool(is_true) => out.extend(if is_true { b"true" } else { b"false" }),
        ValueView::Number(n) => out.extend(&number::general(n, DIGITS)),
        ValueView::Str(text) => {
            out.push(b'"')?;
            for piece in lua.bytes(text).chunks(QUOTED_PIECE_BYTES) {
                let piece = quoted(piece);
                lua.charge(piece.len())?;
                out.extend(&piece[1..piece.len() - 1])?;
            }
            out.push(b'"')
        }
        ValueView::Table(table) => format_table(lua, out, table, depth + 1),
        ValueView::Null => out.extend(b"\"light-userdata@(nil)\""),
        _ => out.extend(format!("\"{}@{:#x}\"", value.type_name(), value.address()).as_bytes()),
    }
}

fn format_table(lua: &Lua, out: &mut MeteredVec, table: Table, depth: usize) -> Result<()> {
    let mut is_array = true;
    let mut count = 0usize;
    let mut cursor = 0;
    while is_array && let Some((key, _)) = lua.next_entry(table, &mut cursor)? {
        count += 1;
        is_array = key == count.into();
    }
    out.push(b'{')?;
    let start = out.len();
    let mut cursor = 0;
    while let Some((key, value)) = lua.next_entry(table, &mut cursor)? {
        out.extend(if out.len() > start { b"; " } else { b"" })?;
        if !is_array {
            out.push(b'[')?;
            format_value(lua, out, key, depth)?;
            out.extend(b"]=")?;
        }
        format_value(lua, out, value, depth)?;
    }
    out.push(b'}')
}

/// Formats the reply at the beginning of `bytes` for the debugger. Returns the bytes after it.
fn format_reply<'b>(bytes: &'b [u8], out: &mut Vec<u8>) -> &'b [u8] {
    let end = memchr::memmem::find(bytes, b"\r\n").unwrap_or(bytes.len());
    let line = &bytes[..end];
    let rest = bytes.get(end + 2..).unwrap_or_default();
    let Some((&kind, text)) = line.split_first() else { return rest };
    let len = protocol::number::parse_i64(text);
    match kind {
        b'$' | b'=' if len.is_some_and(|len| len >= 0) => {
            let len = (len.unwrap_or(0) as usize).min(rest.len());
            out.extend(quoted(&rest[..len]));
            return rest.get(len + 2..).unwrap_or_default();
        }
        b'$' | b'*' if len == Some(-1) => out.extend_from_slice(b"NULL"),
        b'_' => out.extend_from_slice(b"(null)"),
        b'#' => out.extend_from_slice(if text == b"t" { b"#true" } else { b"#false" }),
        b',' => out.extend([b"(double) ", text].concat()),
        b'*' | b'~' | b'%' | b'>' => return format_items(kind, len.unwrap_or(0), rest, out),
        b':' | b'(' => out.extend_from_slice(text),
        _ => out.extend(quoted(line)),
    }
    rest
}

fn format_items<'b>(kind: u8, count: i64, mut rest: &'b [u8], out: &mut Vec<u8>) -> &'b [u8] {
    let (open, close): (&[u8], &[u8]) = match kind {
        b'~' => (b"~(", b")"),
        b'%' => (b"{", b"}"),
        _ => (b"[", b"]"),
    };
    out.extend_from_slice(open);
    for item in 0..count.max(0) {
        if item > 0 {
            out.push(b',');
        }
        rest = format_reply(rest, out);
        if kind == b'%' {
            out.extend_from_slice(b" => ");
            rest = format_reply(rest, out);
        }
    }
    out.extend_from_slice(close);
    rest
}
