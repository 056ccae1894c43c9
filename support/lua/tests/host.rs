//! What a host can see and protect.

use crate::{new_lua, outcome, run};
use balas_lua::{FrameKind, Lua, Value};
use std::cell::RefCell;
use std::rc::Rc;

#[test]
fn a_readonly_table_cannot_be_changed() {
    let mut lua = new_lua();
    let table = run(&mut lua, "t = {2, 1, x = 1} return t").unwrap().as_table().unwrap();
    lua.set_readonly(table, true);
    for (change, position) in [
        ("t.x = 2", "test:1: "),
        ("t[1] = 2", "test:1: "),
        ("t.y = nil", "test:1: "),
        ("setfenv(1, t) x = 2", "test:1: "),
        ("setmetatable({}, {__newindex = t}).x = 2", "test:1: "),
        ("rawset(t, 1, 2)", ""),
        ("setmetatable(t, {})", ""),
        ("table.insert(t, 1, 1)", ""),
        ("table.remove(t, 1)", ""),
        ("table.sort(t)", ""),
    ] {
        assert_eq!(outcome(&mut lua, change), format!("error: {position}Attempt to modify a readonly table"));
    }
    assert_eq!(outcome(&mut lua, "return table.concat(t) .. t.x"), "211");
}

#[test]
fn a_root_keeps_its_object_alive() {
    let mut lua = new_lua();
    let table = run(&mut lua, "weak = setmetatable({{}}, {__mode = 'v'}) return weak[1]").unwrap();
    let root = lua.root(table);
    assert_eq!(outcome(&mut lua, "collectgarbage() return #weak"), "1");
    drop(root);
    assert_eq!(outcome(&mut lua, "collectgarbage() return #weak"), "0");
}

#[test]
fn the_frames_of_a_failed_call_can_be_read() {
    let mut lua = new_lua();
    let source = b"local function f()\n error()\n end\n local function g() return f() end\n g()";
    let chunk = lua.load(source, b"@script").unwrap();
    assert!(lua.call(chunk, &[]).is_err());
    let frames: Vec<_> =
        (0..).map_while(|level| lua.frame(level)).map(|frame| (frame.kind, frame.line)).collect();
    use FrameKind::{Main, Native, Tail};
    assert_eq!(frames, [(Native, None), (FrameKind::Lua, Some(2)), (Tail, None), (Main, Some(5))]);
}

#[test]
fn the_line_hook_sees_lines_and_variables() {
    let mut lua = new_lua();
    let seen = Rc::new(RefCell::new(Vec::new()));
    let shared = seen.clone();
    lua.set_line_hook(Some(Rc::new(move |lua: &mut Lua, line| {
        // A debugger evaluates code here, which must not reach the hook.
        run(lua, "collectgarbage()")?;
        let mut text = line.to_string();
        for (name, value) in lua.locals(0) {
            if let (b'a'..=b'z', Some(number)) = (name[0], value.as_number()) {
                text += &format!(" {}={number}", String::from_utf8_lossy(&name));
            }
        }
        shared.borrow_mut().push(text);
        Ok(())
    })));
    let source =
        "local function f(a)\nreturn a, a\nend\nfor i = 1, 2 do\nlocal b = math.max(f(i))\nend\nreturn 7";
    assert_eq!(run(&mut lua, source), Ok(Value::from(7.0)));
    assert_eq!(*seen.borrow(), ["3", "4", "5 i=1", "2 a=1", "4", "5 i=2", "2 a=2", "4", "7"]);
}

#[test]
fn no_nan_is_taken_for_another_type() {
    let mut lua = new_lua();
    for bits in [u64::MAX, 0xFFFF_0003_0000_0000, 0x7FFF_0003_0000_0000, 0xFFF7_0003_0000_0000] {
        lua.set_field(lua.globals(), "x", f64::from_bits(bits)).unwrap();
        assert_eq!(outcome(&mut lua, "return type(x) .. type(-x) .. type(x + 1)"), "number".repeat(3));
    }
}
