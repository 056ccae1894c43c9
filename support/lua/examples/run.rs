//! Runs Lua files, with the extensions, `print`, `readfile` and `getinfo` added to the libraries.
//!
//! Usage: `run FILE…`. With `POLLS=1` in the environment, it prints the longest time between two polls.

use balas_lua::{Error, Lua, Result};
use std::cell::Cell;
use std::io::Write;
use std::process::ExitCode;
use std::rc::Rc;
use std::time::{Duration, Instant};

const MEMORY_MAX_BYTES: usize = 1 << 30;

fn main() -> std::result::Result<ExitCode, Error> {
    let mut lua = Lua::new(fastrand::Rng::with_seed(std::process::id().into()).u64(..))?;
    balas_lua::extensions::open(&mut lua)?;
    lua.set_memory_limit(MEMORY_MAX_BYTES);
    lua.register(lua.globals(), "print", print)?;
    lua.register(lua.globals(), "getinfo", getinfo)?;
    lua.register(lua.globals(), "readfile", |lua| {
        let path = lua.check_text(1)?;
        read(lua, &String::from_utf8_lossy(&path)).and_then(|text| lua.return_bytes(&text))
    })?;
    let longest_gap = std::env::var_os("POLLS").map(|_| time_polls(&mut lua));
    for path in std::env::args().skip(1) {
        if let Err(error) = run_file(&mut lua, &path) {
            report(&mut lua, error)?;
            return Ok(ExitCode::FAILURE);
        }
    }
    if let Some(gap) = longest_gap {
        // This much work polls once more.
        lua.charge(1 << 30)?;
        println!("longest time between polls: {:?}", gap.get());
    }
    Ok(ExitCode::SUCCESS)
}

#[allow(clippy::disallowed_methods, reason = "this program is the host, which reads the clock")]
fn time_polls(lua: &mut Lua) -> Rc<Cell<Duration>> {
    let longest = Rc::new(Cell::new(Duration::ZERO));
    let (shared, mut previous) = (longest.clone(), Instant::now());
    lua.set_poll(move |_| {
        let now = Instant::now();
        shared.set(shared.get().max(now - std::mem::replace(&mut previous, now)));
        Ok(())
    });
    longest
}

fn read(lua: &mut Lua, path: &str) -> Result<Vec<u8>> {
    std::fs::read(path).map_err(|error| lua.error(format!("cannot read {path}: {error}")))
}

fn run_file(lua: &mut Lua, path: &str) -> Result<()> {
    let source = read(lua, path)?;
    let function = lua.load(&source, format!("@{path}").as_bytes())?;
    lua.call(function, &[]).map(drop)
}

/// Returns `currentline` and `name` of a level, like `debug.getinfo`.
fn getinfo(lua: &mut Lua) -> Result<usize> {
    let level = lua.check_int(1)?;
    let Some(frame) = lua.frame(level as usize) else { return Ok(0) };
    let info = lua.table(0, 2)?;
    lua.set_field(info, "currentline", frame.line.map_or(-1.0, f64::from))?;
    if let Some(name) = frame.name {
        let name = lua.string(&name)?;
        lua.set_field(info, "name", name)?;
    }
    lua.return_value(info)
}

fn print(lua: &mut Lua) -> Result<usize> {
    let mut line = lua.buffer();
    for number in 1..=lua.arg_count() {
        if number > 1 {
            line.push(b'\t')?;
        }
        let text = lua.call(lua.field(lua.globals(), "tostring"), &[lua.arg(number)])?;
        lua.append(&mut line, text)?;
    }
    line.push(b'\n')?;
    std::io::stdout().write_all(&line).map_err(|error| lua.error(error.to_string()))?;
    Ok(0)
}

/// Prints an error and the innermost calls.
fn report(lua: &mut Lua, error: Error) -> Result<()> {
    let value = lua.error_value(error);
    let text = lua.to_str(value)?.map_or(value.type_name().as_bytes(), |text| lua.bytes(text));
    eprintln!("{}", String::from_utf8_lossy(text));
    for frame in (0..10).map_while(|level| lua.frame(level)) {
        eprintln!("\t{}:{}", String::from_utf8_lossy(&frame.short_source), frame.line.unwrap_or(0));
    }
    Ok(())
}
