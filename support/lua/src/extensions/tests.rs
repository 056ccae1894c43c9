//! Limits of the extensions. Their results are compared with Redis in the tests of whole servers.

use crate::{Error, Lua, Result, Value};
use std::cell::Cell;
use std::rc::Rc;

/// Defines `huge`, a small table that stands for a billion strings.
const HUGE: &str = "huge = {('x'):rep(100)}
    for i = 1, 10 do huge = {huge, huge, huge, huge, huge, huge, huge, huge} end";

fn run(lua: &mut Lua, code: &str) -> Result<Value> {
    let mark = lua.mark();
    let result = lua.load(code.as_bytes(), b"=test").and_then(|function| lua.call(function, &[]));
    lua.unwind(mark);
    result
}

fn state_after(preparation: &str) -> Lua {
    let mut lua = Lua::new(1).unwrap();
    super::open(&mut lua).unwrap();
    run(&mut lua, preparation).unwrap();
    lua
}

/// Calls that need much memory and time, after their preparations.
const LARGE: &[(&str, &str)] = &[
    (HUGE, "cjson.encode(huge)"),
    (HUGE, "cmsgpack.pack(huge)"),
    ("cjson.encode_sparse_array(false, 0)", "cjson.encode({[2^30] = 1})"),
    ("text = ('\\1'):rep(2^20)", "cjson.encode(text)"),
    ("text = '[' .. ('{},'):rep(2^18) .. '1]'", "cjson.decode(text)"),
    ("text = '\"' .. ('x'):rep(2^22) .. '\"'", "cjson.decode(text)"),
    ("text = '\\221\\0\\4\\0\\0' .. ('\\144'):rep(2^18)", "cmsgpack.unpack(text)"),
    ("format = ('x'):rep(2^21)", "struct.pack(format)"),
];

#[test]
fn large_results_reach_the_memory_limit_and_leave_nothing_counted() {
    for (preparation, call) in LARGE {
        let mut lua = state_after(preparation);
        lua.collect().unwrap();
        let before = lua.used_memory();
        lua.set_memory_limit(before + (1 << 20));
        assert_eq!(run(&mut lua, call), Err(Error::Memory), "{call}");
        lua.collect().unwrap();
        assert!(lua.used_memory() < before + (1 << 19), "{call}");
    }
}

#[test]
fn long_calls_can_be_interrupted() {
    let without_results = [
        ("text = (' '):rep(2^20) .. '1'", "cjson.decode(text)"),
        ("format = (' '):rep(2^20)", "struct.size(format)"),
        ("format = 'c' .. ('0'):rep(2^20)", "struct.size(format)"),
        ("text = ('x'):rep(2^22)", "struct.unpack('s', text)"),
    ];
    for (preparation, call) in LARGE.iter().chain(&without_results) {
        let mut lua = state_after(preparation);
        lua.collect().unwrap();
        let polls = Rc::new(Cell::new(0));
        let counted = polls.clone();
        lua.set_poll(
            move |_| if counted.replace(counted.get() + 1) < 3 { Ok(()) } else { Err(Error::Interrupted) },
        );
        assert_eq!(run(&mut lua, call), Err(Error::Interrupted), "{call}");
        assert_eq!(polls.get(), 4, "{call}");
    }
}
