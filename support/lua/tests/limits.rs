//! No script takes more time, memory or native stack than the host allows.

use crate::{new_lua, outcome, run};
use balas_lua::{Error, Lua};
use std::cell::Cell;
use std::rc::Rc;

/// Makes the poll with this number end the script. Returns the number of polls that are still allowed.
fn interrupt_after(lua: &mut Lua, polls: usize) -> Rc<Cell<usize>> {
    let left = Rc::new(Cell::new(polls));
    let shared = left.clone();
    lua.set_poll(move |_| {
        // Only one poll fails, so a script that catches the interruption never ends.
        if shared.replace(shared.get().wrapping_sub(1)) == 1 { Err(Error::Interrupted) } else { Ok(()) }
    });
    left
}

#[test]
fn endless_scripts_are_interrupted() {
    for source in [
        "while true do end",
        "repeat until false",
        "for i = 1, 1, 0 do end",
        "for _ in type, 1 do end",
        "local function f() return f() end f()",
        "local function f(n) if n > 0 then f(n - 1) f(n - 1) end end f(100)",
        "while true do pcall(function() while true do end end) end",
        "while true do xpcall(error, function() while true do end end) end",
        "while true do coroutine.resume(coroutine.create(function() while true do end end)) end",
        "while true do load(function() while true do end end) end",
        "while 'a' < 'b' do end",
        "('a'):rep(100):find(('.-'):rep(20) .. 'b')",
        "table.insert({}, -2^31, 1)",
    ] {
        let mut lua = new_lua();
        interrupt_after(&mut lua, 3);
        assert_eq!(run(&mut lua, source), Err(Error::Interrupted), "{source}");
        assert_eq!(outcome(&mut lua, "return 1 + 1"), "2");
    }
}

#[test]
fn long_operations_poll_inside() {
    let mut lua = new_lua();
    let setup = "s = ('x'):rep(4e6) t = {} h = {} for i = 1, 2^17 do t[i] = -i h[-i] = {} end";
    run(&mut lua, &format!("{setup} code = ('x = 1 '):rep(1e4)")).unwrap();
    for source in [
        "return s .. s",
        "return s:rep(2)",
        "return s:upper()",
        "return s:reverse()",
        "return s:sub(2)",
        "return s <= s",
        "return s:find('xy', 1, true)",
        "return s:find('y')",
        "return s:match('%a*')",
        "return s:match('%bxy')",
        "return s:gsub('x', '')",
        "return ('%q'):format(s)",
        "return table.concat(t)",
        "table.sort(t)",
        "table.maxn(t)",
        "t[#t + 1] = 1",
        "h.new = 1",
        "loadstring(code)",
        "loadstring('--' .. s)",
        "collectgarbage()",
    ] {
        lua.set_poll(|_| Ok(()));
        lua.collect().unwrap();
        interrupt_after(&mut lua, 5);
        assert_eq!(run(&mut lua, source), Err(Error::Interrupted), "{source}");
    }
    assert_eq!(outcome(&mut lua, "local n = 0 for _ in pairs(h) do n = n + 1 end return n + #t"), "262144");
}

#[test]
fn work_is_counted_when_it_is_done() {
    // Each script does at least 2,000,000 steps after it has called `start`.
    let long = "a = a + 1 ".repeat(10_000);
    let recursion = |call: &str, end: &str| {
        format!("local function f(n, ...) if n > 0 then {call} else start() end local a = 1 {long} {end} end")
    };
    for source in [
        recursion("f(n - 1)", "return a") + " f(200)",
        recursion("f(n - 1)", "return ...") + " f(200)",
        recursion("f(n - 1)", "return type(a)") + " f(200)",
        recursion("pcall(f, n - 1)", &format!("{long} error()")) + " pcall(f, 100)",
        recursion("pcall(f, n - 1)", &format!("{long} a()")) + " pcall(f, 100)",
        recursion("pcall(f, n - 1)", &format!("{long} return a")) + " pcall(f, 100)",
        format!(
            "local function f() coroutine.yield() local a = 1 {long} coroutine.yield() end
             local t = {{}} for i = 1, 200 do t[i] = coroutine.wrap(f) t[i]() end
             start() for i = 1, 200 do t[i]() end"
        ),
        "start() for i = 1, 400 do unpack({}, 1, 5000) end".to_owned(),
        "local s = ('a'):rep(5000) start() for i = 1, 400 do s:byte(1, -1) end".to_owned(),
    ] {
        let mut lua = new_lua();
        lua.register(lua.globals(), "start", |lua| {
            interrupt_after(lua, 40);
            Ok(0)
        })
        .unwrap();
        assert_eq!(run(&mut lua, &source), Err(Error::Interrupted), "{}", source.replace(&long, "… "));
    }
}

#[test]
fn what_a_native_function_holds_counts_as_memory() {
    let (mut lua, data) = (new_lua(), [0u8; 10_000]);
    let before = lua.used_memory();
    lua.function(move |lua| lua.return_bytes(&data)).unwrap();
    assert!(lua.used_memory() >= before + data.len());
}

/// Uses every kind of object, and grows tables, buffers and stacks.
const BUSY: &str = "
    kept = kept or {}
    local weak = setmetatable({}, {__mode = 'kv'})
    for i = 1, 300 do
        local text = ('x'):rep(i * 3) .. i
        local co = coroutine.wrap(function(...) local n = ... coroutine.yield(function() return n, text end) end)
        kept[i % 40], weak[{}] = {co(i), [text] = loadstring('return {1, 2, x = 3}')}, text:gsub('x', '%0y', 5)
        if i % 20 == 0 then collectgarbage() end
    end
    for _, entry in pairs(kept) do
        local n, text = entry[1]()
        assert(text == ('x'):rep(n * 3) .. n and entry[text]().x == 3)
    end
    return 'done'";

#[test]
fn a_state_works_after_an_interruption_at_any_poll() {
    let mut lua = new_lua();
    for polls in 1.. {
        let left = interrupt_after(&mut lua, polls);
        let result = run(&mut lua, BUSY);
        left.set(0);
        assert_eq!(outcome(&mut lua, BUSY), "done", "after {polls} polls");
        if result != Err(Error::Interrupted) {
            assert!(result.is_ok() && polls > 10, "{result:?} after {polls} polls");
            break;
        }
    }
}

#[test]
fn a_state_works_after_any_allocation_has_failed() {
    for extra in (0..150_000).step_by(1999) {
        let mut lua = new_lua();
        let limit = lua.used_memory() + extra;
        lua.set_memory_limit(limit);
        let _ = run(&mut lua, BUSY);
        assert!(lua.used_memory() <= limit);
        lua.set_memory_limit(usize::MAX);
        assert_eq!(outcome(&mut lua, BUSY), "done", "with {extra} bytes");
    }
}

#[test]
fn memory_is_limited_and_given_back() {
    const LIMIT: usize = 4 << 20;
    let mut lua = new_lua();
    lua.set_memory_limit(LIMIT);
    let occupied = |lua: &mut Lua| outcome(lua, "collectgarbage() return gcinfo()").parse::<usize>().unwrap();
    let before = occupied(&mut lua);
    for source in [
        "local s = 'x' while true do s = s .. s end",
        "local t = {} for i = 1, 1e9 do t[i] = i end",
        "local t = {} for i = 1, 1e9 do t[i .. ''] = i end",
        "local t while true do t = {t} end",
        "local f while true do local g = f f = function() return g end end",
        "local t = {} for i = 1, 1e9 do t[i] = coroutine.wrap(function() coroutine.yield() end) t[i]() end",
        "local t = {} for i = 1, 1e9 do t[i] = loadstring('return 1') or error('not enough memory', 0) end",
        "local function f(...) f(1, ...) end f()",
        "return ('x'):rep(1e4):gsub('.', ('y'):rep(1e4))",
        "return ('x'):rep(1e8)",
    ] {
        assert_eq!(outcome(&mut lua, source), "error: not enough memory", "{source}");
        lua.collect().unwrap();
        assert!(occupied(&mut lua) < before + 600, "{source}");
    }
    assert_eq!(outcome(&mut lua, "for i = 1, 200 do local s = ('x'):rep(2e5) .. i end return 1"), "1");
}

#[test]
fn recursion_fits_into_half_of_a_threads_stack() {
    let deep = |open: &str| format!("assert(loadstring('return ' .. ('{open}'):rep(1000)))");
    let cases = [
        ("local function f() f() end f()".to_owned(), "test:1: stack overflow"),
        ("local function f() assert(pcall(f)) end f()".to_owned(), "C stack overflow"),
        ("local function f() coroutine.wrap(f)() end f()".to_owned(), "C stack overflow"),
        ("local function f() ('x'):gsub('.', f) end f()".to_owned(), "C stack overflow"),
        ("local function f() table.sort({1, 2}, f) end f()".to_owned(), "C stack overflow"),
        ("local function f() for _ in f do end end f()".to_owned(), "C stack overflow"),
        (
            "return setmetatable({}, {__concat = function(a) return a .. 1 end}) .. 1".to_owned(),
            "C stack overflow",
        ),
        ("local function f() f() end return select(2, xpcall(f, f))".to_owned(), "error in error handling"),
        (deep("{a="), "too many syntax levels"),
        (deep("f("), "too many syntax levels"),
        (deep("function() for i = 1, 2 do return "), "too many syntax levels"),
    ];
    let thread = std::thread::Builder::new().stack_size(1 << 20).spawn(move || {
        for (source, error) in cases {
            let outcome = outcome(&mut new_lua(), &source);
            assert!(outcome.contains(error), "{source}: {outcome}");
        }
    });
    thread.unwrap().join().unwrap();
}

#[test]
fn keys_that_collide_do_not_make_a_long_chain() {
    // Both halves of each key add up to the same number, which is Lua's hash.
    let keys = (0..50_000u64).map(|i| f64::from_bits((0x4000_0000 + i) << 32 | (0x1000_0000 - i)));
    let mut lua = new_lua();
    let table = lua.table(0, 0).unwrap();
    keys.clone().for_each(|key| lua.raw_set(table, key, key).unwrap());
    assert!(keys.clone().all(|key| lua.raw_get(table, key) == key.into()));

    // The order depends on the seed only if the table has changed to seeded hashes.
    let mut other = Lua::new(38).unwrap();
    let other_table = other.table(0, 0).unwrap();
    keys.for_each(|key| other.raw_set(other_table, key, key).unwrap());
    assert_ne!(lua.next_entry(table, &mut 0), other.next_entry(other_table, &mut 0));
}
