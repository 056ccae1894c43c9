//! The `redis` table that scripts use.

use super::errors::{self, raise};
use super::state::{InternedNames, NativeFunctionContext, check_size, with_host};
use super::{debug, from_reply};
use crate::cache::ScriptSha;
use crate::engine::{RedisCallOutcome, ScriptHost};
use config::Identity;
use keyspace::types::number::append_double;
use lua::extensions::set_text;
use lua::number::to_integer;
use lua::{Error, Lua, Result, Table, Value, ValueView};
use os::{identity, log};
use protocol::{ArgVec, Argv, RespVersion};
use sha1::{Digest, Sha1};
use std::rc::Rc;

const REPL_NONE: i32 = 0;
const REPL_AOF: i32 = 1;
const REPL_REPLICAS: i32 = 2;

/// The argument buffer is reused, unless it has grown beyond this size.
const SPARE_BYTES: usize = 64 << 10;

/// Aggregate replies above this size are copied out of the host's buffer before conversion to Lua values. The check for
/// interruption needs mutable access to the host, so a conversion cannot be interrupted while it borrows that buffer.
const BORROWED_REPLY_BYTES: usize = 128 << 10;

/// The number of bytes hashed between checks for interruption.
const HASHED_PIECE_BYTES: usize = 32 << 10;

/// The length at which `redis.log` messages are truncated.
const LOG_LINE_BYTES: usize = 1 << 20;

/// Whether a command's error is raised or returned.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CallErrorMode {
    /// redis.call
    Raise,
    /// redis.pcall
    Return,
}

pub(super) fn library(lua: &mut Lua, shared: &Rc<NativeFunctionContext>) -> Result<Table> {
    let redis = log_and_versions(lua)?;
    for (name, on_error) in [("call", CallErrorMode::Raise), ("pcall", CallErrorMode::Return)] {
        let shared = shared.clone();
        lua.register(redis, name, move |lua| call(lua, &shared, on_error))?;
    }
    lua.register(redis, "setresp", set_resp)?;
    lua.register(redis, "sha1hex", sha1hex)?;
    lua.register(redis, "error_reply", |lua| reply_table(lua, error_reply))?;
    lua.register(redis, "status_reply", |lua| reply_table(lua, status_reply))?;
    lua.register(redis, "set_repl", set_repl)?;
    lua.register(redis, "acl_check_cmd", acl_check_cmd)?;
    for (name, flags) in [
        ("REPL_NONE", REPL_NONE),
        ("REPL_AOF", REPL_AOF),
        ("REPL_SLAVE", REPL_REPLICAS),
        ("REPL_REPLICA", REPL_REPLICAS),
        ("REPL_ALL", REPL_AOF | REPL_REPLICAS),
    ] {
        lua.set_field(redis, name, f64::from(flags))?;
    }
    Ok(redis)
}

/// Creates the subset of the `redis` table that is also available while a library is loading.
pub(crate) fn log_and_versions(lua: &mut Lua) -> Result<Table> {
    let redis = lua.table(0, 0)?;
    lua.register(redis, "log", log_line)?;
    for (level, name) in ["LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING"].into_iter().enumerate() {
        lua.set_field(redis, name, level)?;
    }
    lua.set_field(redis, "REDIS_VERSION_NUM", identity::version_number_of(Identity::Redis) as f64)?;
    set_text(lua, redis, "REDIS_VERSION", identity::version_of(Identity::Redis))?;
    if identity::own() == Identity::Valkey {
        set_text(lua, redis, "SERVER_NAME", Identity::Valkey.name())?;
        set_text(lua, redis, "VALKEY_VERSION", identity::version_of(Identity::Valkey))?;
        lua.set_field(redis, "VALKEY_VERSION_NUM", identity::version_number_of(Identity::Valkey) as f64)?;
    }
    Ok(redis)
}

/// redis.call and redis.pcall.
fn call(lua: &mut Lua, shared: &NativeFunctionContext, on_error: CallErrorMode) -> Result<usize> {
    let mut argv = shared.argv.borrow_mut();
    let result = read_command(lua, &mut argv).and_then(|()| run_command(lua, &shared.names, argv.as_argv()));
    if argv.memory_bytes() > SPARE_BYTES {
        *argv = ArgVec::default();
    }
    match result {
        Ok(value) => lua.return_value(value),
        Err(Error::Raised(error)) if on_error == CallErrorMode::Return => lua.return_value(error),
        Err(error) => Err(error),
    }
}

/// Copies the Lua call's arguments into `argv`. Raises an error table if they cannot form a command.
fn read_command(lua: &mut Lua, argv: &mut ArgVec) -> Result<()> {
    argv.clear();
    if lua.arg_count() == 0 {
        return Err(raise(lua, "Please specify at least one argument for this redis lib call"));
    }
    let texts = lua.args().iter().filter_map(|value| value.as_str());
    check_size(texts.map(|text| lua.bytes(text).len()).sum())?;
    for &value in lua.args() {
        if let Some(text) = value.as_str() {
            let text = lua.bytes(text);
            lua.charge(text.len() / 16)?;
            argv.push(text);
        } else if let Some(n) = value.as_number() {
            push_number(argv, n);
        } else {
            return Err(raise(lua, "Lua redis lib command arguments must be strings or integers"));
        }
    }
    Ok(())
}

/// Appends a number, formatted as an integer if possible, and otherwise in its shortest round-trip form.
fn push_number(argv: &mut ArgVec, n: f64) {
    // Redis uses integer formatting only up to `i64::MAX / 2`.
    if n.abs() <= (i64::MAX / 2) as f64 && n as i64 as f64 == n {
        argv.push(itoa::Buffer::new().format(n as i64).as_bytes());
    } else if n.is_nan() {
        argv.push(if n.is_sign_negative() { b"-nan" } else { b"nan" });
    } else {
        let mut text = Vec::with_capacity(24);
        append_double(&mut text, n);
        argv.push(&text);
    }
}

/// A command's reply: either a Lua value, or a copy of a large RESP reply that has yet to be converted.
enum CommandReply {
    Converted(Value),
    Long(Vec<u8>),
}

/// Runs a command and returns its reply. An error reply is raised as an error table.
pub(super) fn run_command(lua: &mut Lua, names: &InternedNames, argv: Argv<'_>) -> Result<Value> {
    let answer = with_host(|host| {
        let refusal = match debug::call_and_log(host, argv) {
            RedisCallOutcome::Replied => return take_reply(lua, names, host),
            RedisCallOutcome::Refused(text) => errors::counted_table(lua, names, text.as_bytes()),
            RedisCallOutcome::RefusedBy(text) => errors::counted_table(lua, names, &text),
            RedisCallOutcome::Abort => return Err(Error::Interrupted),
        };
        Err(Error::Raised(refusal?.into()))
    });
    match answer {
        Some(Ok(CommandReply::Converted(value))) => Ok(value),
        Some(Ok(CommandReply::Long(reply))) => from_reply::convert(lua, names, &reply),
        Some(Err(error)) => Err(error),
        None => Err(lua.error("commands can only be called while a script runs")),
    }
}

fn take_reply(lua: &mut Lua, names: &InternedNames, host: &mut dyn ScriptHost) -> Result<CommandReply> {
    let reply = host.reply();
    let answer = match reply.first() {
        Some(b'-') => from_reply::convert(lua, names, reply).and_then(|error| Err(Error::Raised(error))),
        Some(b'*' | b'%' | b'~') if reply.len() > BORROWED_REPLY_BYTES => {
            check_size(reply.len()).map(|()| CommandReply::Long(reply.to_vec()))
        }
        _ => from_reply::convert(lua, names, reply).map(CommandReply::Converted),
    };
    host.forget_reply();
    answer
}

fn acl_check_cmd(lua: &mut Lua) -> Result<usize> {
    let mut argv = ArgVec::default();
    read_command(lua, &mut argv)?;
    match with_host(|host| host.may_call(argv.as_argv())).flatten() {
        Some(is_allowed) => lua.return_value(is_allowed),
        None => Err(raise(lua, "Invalid command passed to redis.acl_check_cmd()")),
    }
}

/// Applies `make` to the single string argument. Returns an error table for any other arguments.
fn reply_table(lua: &mut Lua, make: fn(&mut Lua, lua::Str) -> Result<Table>) -> Result<usize> {
    let table = match (lua.arg_count(), lua.arg(1).view()) {
        (1, ValueView::Str(text)) => make(lua, text)?,
        _ => errors::table(lua, b"wrong number or type of arguments")?,
    };
    lua.return_value(table)
}

/// `redis.error_reply`: creates an error table, adding an error code if the text has none.
fn error_reply(lua: &mut Lua, text: lua::Str) -> Result<Table> {
    let text = errors::shown(lua.bytes(text));
    let text = [b"-", text.strip_prefix(b"-").unwrap_or(text)].concat();
    errors::table(lua, &text)
}

fn status_reply(lua: &mut Lua, text: lua::Str) -> Result<Table> {
    let status = lua.table(0, 1)?;
    lua.set_field(status, "ok", text).map(|()| status)
}

/// Converts like a C cast to `int` on x86-64, where out-of-range values become `i32::MIN`.
fn to_int(n: f64) -> i32 {
    i32::try_from(to_integer(n)).unwrap_or(i32::MIN)
}

fn log_line(lua: &mut Lua) -> Result<usize> {
    if lua.arg_count() < 2 {
        return Err(raise(lua, "redis.log() requires two arguments or more."));
    }
    let level = lua
        .to_number(lua.arg(1))
        .ok_or_else(|| raise(lua, "First argument must be a number (log level)."))?;
    let level = log::Level::from_repr(to_int(level)).ok_or_else(|| raise(lua, "Invalid debug level."))?;
    let mut line = Vec::new();
    for n in 2..=lua.arg_count() {
        if let Some(text) = lua.to_str(lua.arg(n))? {
            line.extend((n > 2).then_some(b' '));
            let text = lua.bytes(text);
            line.extend_from_slice(&text[..text.len().min(LOG_LINE_BYTES.saturating_sub(line.len()))]);
        }
    }
    log::line(level, &String::from_utf8_lossy(&line));
    // Charge extra interpreter steps, because writing a log line takes as long as thousands of instructions.
    lua.charge(1000 + line.len())?;
    Ok(0)
}

fn sha1hex(lua: &mut Lua) -> Result<usize> {
    if lua.arg_count() != 1 {
        return Err(raise(lua, "wrong number of arguments"));
    }
    let mut hasher = Sha1::new();
    if let Some(text) = lua.to_str(lua.arg(1))? {
        for piece in lua.bytes(text).chunks(HASHED_PIECE_BYTES) {
            lua.charge(piece.len())?;
            hasher.update(piece);
        }
    }
    lua.return_bytes(ScriptSha::finish(hasher).as_bytes())
}

/// Returns the argument of a function that takes one integer. A non-numeric argument is treated as 0.
fn only_int(lua: &mut Lua, function: &str) -> Result<i32> {
    if lua.arg_count() != 1 {
        return Err(raise(lua, &format!("redis.{function}() requires one argument.")));
    }
    Ok(lua.to_number(lua.arg(1)).map_or(0, to_int))
}

fn set_resp(lua: &mut Lua) -> Result<usize> {
    let resp = match only_int(lua, "setresp")? {
        2 => RespVersion::V2,
        3 => RespVersion::V3,
        _ => return Err(raise(lua, "RESP version must be 2 or 3.")),
    };
    with_host(|host| host.set_resp(resp));
    Ok(0)
}

fn set_repl(lua: &mut Lua) -> Result<usize> {
    let flags = only_int(lua, "set_repl")?;
    if flags & !(REPL_AOF | REPL_REPLICAS) != 0 {
        return Err(raise(
            lua,
            "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
        ));
    }
    with_host(|host| host.set_propagated(flags & REPL_AOF != 0, flags & REPL_REPLICAS != 0));
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As in Redis 7.2.6. Redis 7.0 formats numbers differently.
    #[test]
    fn numbers_are_formatted_as_by_redis() {
        let texts = [
            (4611686018427387904.0, "4611686018427387904"),
            (4611686018427388928.0, "4611686018427389000"),
            (-9223372036854775808.0, "-9223372036854776000"),
            (-0.0, "0"),
            (1e-7, "1e-7"),
            (0.1 + 0.2, "0.30000000000000004"),
        ];
        for (number, text) in texts {
            let mut argv = ArgVec::default();
            push_number(&mut argv, number);
            assert_eq!(argv.as_argv().get(0), text.as_bytes());
        }
    }
}
