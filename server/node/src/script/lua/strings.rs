//! `string.find`, `match`, `gmatch`, `gsub` and `rep` for Lua, based on [`crate::script::patterns`], and a
//! faster `string.format`. A leaf module of unsafe code.
//!
//! Lua calls them as C functions. So errors have the texts and positions of Lua's own library, and errors of
//! a function that was passed to `gsub` are passed on unchanged. Lua raises an error by a jump out of the
//! function.
//!
//! **Invariant:** functions that can raise an error are only called from frames whose variables need no drop.
//! Variables that own memory are only in [`search`] and [`make`], where nothing raises an error.
#![allow(unsafe_code)]

use super::stack::{Plain, State, catch_panic};
use crate::script::patterns::{Capture, Failure, Matcher, Pulse, Workspace, is_plain};
use mlua::{Function, Lua, Result, Table, ffi};
use std::cell::RefCell;
use std::ffi::c_int;

/// Copying or comparing this many bytes takes as long as one step of a matcher.
const BYTES_PER_STEP: usize = 64;

/// The maximum length of a new text.
const MADE_MAX_BYTES: usize = 512 << 20;

/// The buffer of a new text is used again, unless it is longer than this.
const SPARE_BYTES: usize = 64 << 10;

/// The first upvalue of each function except `format`: a function that is called regularly, and raises an error if the script
/// must end.
const TICK: c_int = ffi::lua_upvalueindex(1);

thread_local! {
    static WORK: RefCell<Work> = RefCell::default();
}

/// Buffers that are used by all calls. They need no drop when an error leaves a call by a jump.
#[derive(Default)]
struct Work {
    /// With the captures of the last match.
    matcher: Workspace,
    /// The last new text.
    made: Vec<u8>,
}

/// Creates a table of the functions. `tick` is called regularly during a long search.
pub fn library(lua: &Lua, tick: Function) -> Result<Table> {
    let functions: [(&std::ffi::CStr, ffi::lua_CFunction); 5] =
        [(c"find", find), (c"match", first_match), (c"gmatch", gmatch), (c"gsub", gsub), (c"rep", rep)];
    let lua_format: Function = lua.globals().get::<Table>("string")?.get("format")?;
    // SAFETY: this runs in protected mode, with these two functions on the stack. The table replaces them.
    unsafe {
        lua.exec_raw((tick, lua_format), |state| {
            ffi::lua_createtable(state, 0, functions.len() as c_int);
            ffi::lua_insert(state, 2);
            ffi::lua_pushcclosure(state, format, 1);
            ffi::lua_setfield(state, 2, c"format".as_ptr());
            for (name, function) in functions {
                ffi::lua_pushvalue(state, 1);
                ffi::lua_pushcclosure(state, function, 1);
                ffi::lua_setfield(state, 2, name.as_ptr());
            }
            ffi::lua_replace(state, 1);
        })
    }
}

/// A Lua string. Lua neither moves nor frees it while it is on the stack or an upvalue.
#[derive(Clone, Copy)]
struct Text {
    start: *const u8,
    len: usize,
}

impl Text {
    /// Returns an argument, which must be a string or a number.
    ///
    /// # Safety
    /// The caller is a function that Lua calls. It leaves the argument where it is.
    unsafe fn argument(state: State, n: c_int) -> Text {
        let mut len = 0;
        // SAFETY: by the contract.
        let start = unsafe { ffi::luaL_checklstring(state, n, &mut len) };
        Text { start: start.cast(), len }
    }

    /// # Safety
    /// The string is still on the stack or an upvalue.
    unsafe fn bytes<'a>(self) -> &'a [u8] {
        // SAFETY: by the contract; Lua never gives a null pointer for a string.
        unsafe { std::slice::from_raw_parts(self.start, self.len) }
    }

    /// Pushes a part of the text.
    ///
    /// # Safety
    /// The string is still on the stack or an upvalue, and the stack has room.
    unsafe fn push(self, state: State, start: usize, end: usize) {
        // SAFETY: by the contract; Lua copies the bytes.
        unsafe {
            let part = &self.bytes()[start..end];
            ffi::lua_pushlstring_(state, part.as_ptr().cast(), part.len());
        }
    }
}

/// The result of a search. It owns no memory.
#[derive(Clone, Copy)]
enum Outcome {
    Found {
        start: usize,
        end: usize,
    },
    NotFound,
    /// The new text is in [`Work::made`].
    Made {
        matches: usize,
    },
    Wrong(&'static str),
    /// The script must end. The error is on the stack.
    Interrupted,
}

impl From<Failure<()>> for Outcome {
    fn from(failure: Failure<()>) -> Outcome {
        match failure {
            Failure::Pattern(text) => Outcome::Wrong(text),
            Failure::Interrupted(()) => Outcome::Interrupted,
        }
    }
}

/// Allows a script to be ended during a search.
struct Tick(State);

impl Pulse for Tick {
    type Error = ();

    fn beat(&mut self) -> std::result::Result<(), ()> {
        // SAFETY: Lua is calling one of our functions, which has few values on the stack. The call is
        // protected.
        let status = unsafe {
            ffi::lua_pushvalue(self.0, TICK);
            ffi::lua_pcall(self.0, 0, 0, 0)
        };
        if status == ffi::LUA_OK { Ok(()) } else { Err(()) }
    }
}

/// Runs code that owns memory. Catches panics, because they must not reach Lua.
fn catch_panics(f: impl FnOnce(&mut Work) -> Outcome) -> Outcome {
    catch_panic(|| WORK.with_borrow_mut(f)).unwrap_or(Outcome::Wrong("internal error"))
}

/// Searches for a match from `from` on.
///
/// # Safety
/// The caller is a function that Lua calls, and both texts are still valid.
unsafe fn search(state: State, subject: Text, pattern: Text, from: usize, may_anchor: bool) -> Outcome {
    // SAFETY: by the contract.
    let (subject, pattern) = unsafe { (subject.bytes(), pattern.bytes()) };
    catch_panics(|work| {
        let mut tick = Tick(state);
        let make = if may_anchor { Matcher::new } else { Matcher::unanchored };
        match make(subject, pattern, &mut work.matcher, &mut tick).find(from) {
            Ok(Some(found)) => Outcome::Found { start: found.start, end: found.end },
            Ok(None) => Outcome::NotFound,
            Err(failure) => failure.into(),
        }
    })
}

/// Writes a new text to [`Work::made`].
fn make(f: impl FnOnce(&mut Workspace, &mut Vec<u8>) -> std::result::Result<usize, Failure<()>>) -> Outcome {
    catch_panics(|work| {
        work.made.clear();
        work.made.shrink_to(SPARE_BYTES);
        f(&mut work.matcher, &mut work.made).map_or_else(Outcome::from, |matches| Outcome::Made { matches })
    })
}

/// Pushes the new text.
///
/// # Safety
/// The caller is a function that Lua calls.
unsafe fn push_made(state: State) {
    let made = WORK.with_borrow(|work| Text { start: work.made.as_ptr(), len: work.made.len() });
    // SAFETY: nothing changes the text before it is copied.
    unsafe { made.push(state, 0, made.len) };
    if made.len > SPARE_BYTES {
        WORK.with_borrow_mut(|work| work.made = Vec::new());
    }
}

/// Raises an error, with the position of the caller.
///
/// # Safety
/// The caller is a function that Lua calls, and no variable in its frame needs a drop.
unsafe fn fail(state: State, text: &'static str) -> ! {
    // SAFETY: by the contract.
    unsafe {
        ffi::luaL_where(state, 1);
        ffi::lua_pushlstring_(state, text.as_ptr().cast(), text.len());
        ffi::lua_concat(state, 2);
        ffi::lua_error(state)
    }
}

/// Counts work outside of a matcher, and regularly allows the script to be ended.
///
/// # Safety
/// As for [`fail`].
unsafe fn count_work(state: State, bytes: usize) {
    if WORK.with_borrow_mut(|work| work.matcher.is_beat_due(bytes / BYTES_PER_STEP)) {
        // SAFETY: by the contract.
        unsafe {
            ffi::lua_pushvalue(state, TICK);
            ffi::lua_call(state, 0, 0);
        }
    }
}

/// Pushes a capture of the last match. Without captures, the first one is the whole match.
///
/// # Safety
/// As for [`fail`]; the subject is still valid, and the stack has room.
unsafe fn push_capture(state: State, subject: Text, index: usize, (start, end): (usize, usize)) {
    let capture = WORK.with_borrow(|work| work.matcher.captures().get(index).copied());
    // SAFETY: by the contract.
    unsafe {
        match capture {
            Some(Capture::Closed { start, end }) => subject.push(state, start, end),
            Some(Capture::Position(at)) => ffi::lua_pushinteger(state, at as ffi::lua_Integer + 1),
            Some(Capture::Open { .. }) => fail(state, "unfinished capture"),
            None if index == 0 => subject.push(state, start, end),
            None => fail(state, "invalid capture index"),
        }
    }
}

/// Pushes all captures of the last match. If there are none, pushes the whole match if `is_whole_due`.
/// Returns the number of pushed values.
///
/// # Safety
/// As for [`fail`]; the subject is still valid.
unsafe fn push_captures(state: State, subject: Text, is_whole_due: bool, whole: (usize, usize)) -> c_int {
    let count = WORK.with_borrow(|work| work.matcher.captures().len());
    // SAFETY: by the contract.
    unsafe {
        if count == 0 && is_whole_due {
            subject.push(state, whole.0, whole.1);
            return 1;
        }
        ffi::luaL_checkstack_(state, count as c_int, c"too many captures".as_ptr());
        (0..count).for_each(|index| push_capture(state, subject, index, whole));
    }
    count as c_int
}

/// Returns where to search for the next match after one that may be empty.
fn next_start(start: usize, end: usize) -> usize {
    if start == end { end + 1 } else { end }
}

/// string.find
unsafe extern "C-unwind" fn find(state: State) -> c_int {
    // SAFETY: Lua calls this.
    unsafe { find_first(state, true) }
}

/// string.match
unsafe extern "C-unwind" fn first_match(state: State) -> c_int {
    // SAFETY: Lua calls this.
    unsafe { find_first(state, false) }
}

/// # Safety
/// The caller is a function that Lua calls, and no variable in its frame needs a drop.
unsafe fn find_first(state: State, returns_positions: bool) -> c_int {
    // SAFETY: the arguments stay on the stack.
    unsafe {
        let (subject, pattern) = (Text::argument(state, 1), Text::argument(state, 2));
        let from = match ffi::luaL_optinteger(state, 3, 1) {
            // Counted from the end.
            at if at < 0 => at.saturating_add_unsigned(subject.len as u64),
            at => at - 1,
        };
        let from = usize::try_from(from).unwrap_or(0).min(subject.len);
        if returns_positions && (ffi::lua_toboolean(state, 4) != 0 || is_plain(pattern.bytes())) {
            return find_plain(state, subject, pattern, from);
        }
        match search(state, subject, pattern, from, true) {
            Outcome::Found { start, end } if returns_positions => {
                push_positions(state, start, end);
                2 + push_captures(state, subject, false, (start, end))
            }
            Outcome::Found { start, end } => push_captures(state, subject, true, (start, end)),
            Outcome::Wrong(text) => fail(state, text),
            Outcome::Interrupted => ffi::lua_error(state),
            Outcome::NotFound | Outcome::Made { .. } => {
                ffi::lua_pushnil(state);
                1
            }
        }
    }
}

/// # Safety
/// As for [`fail`]; the texts are still valid.
unsafe fn find_plain(state: State, subject: Text, text: Text, from: usize) -> c_int {
    // SAFETY: by the contract.
    unsafe {
        count_work(state, subject.len - from);
        match memchr::memmem::find(&subject.bytes()[from..], text.bytes()) {
            Some(at) => {
                push_positions(state, from + at, from + at + text.len);
                2
            }
            None => {
                ffi::lua_pushnil(state);
                1
            }
        }
    }
}

/// # Safety
/// The caller is a function that Lua calls.
unsafe fn push_positions(state: State, start: usize, end: usize) {
    // SAFETY: numbers are pushed without allocating, and there is room for a few.
    unsafe {
        ffi::lua_pushinteger(state, start as ffi::lua_Integer + 1);
        ffi::lua_pushinteger(state, end as ffi::lua_Integer);
    }
}

/// string.gmatch
unsafe extern "C-unwind" fn gmatch(state: State) -> c_int {
    // SAFETY: Lua calls this.
    unsafe {
        Text::argument(state, 1);
        Text::argument(state, 2);
        ffi::lua_pushvalue(state, TICK);
        ffi::lua_pushvalue(state, 1);
        ffi::lua_pushvalue(state, 2);
        ffi::lua_pushinteger(state, 0);
        ffi::lua_pushcclosure(state, next_match, 4);
    }
    1
}

/// The iterator that string.gmatch returns. Its upvalues are `tick`, the text, the pattern, and where to
/// search next.
unsafe extern "C-unwind" fn next_match(state: State) -> c_int {
    const FROM: c_int = ffi::lua_upvalueindex(4);
    // SAFETY: Lua calls this. `gmatch` has checked that the upvalues are strings or numbers, and numbers
    // become strings here.
    unsafe {
        let subject = Text::argument(state, ffi::lua_upvalueindex(2));
        let pattern = Text::argument(state, ffi::lua_upvalueindex(3));
        match search(state, subject, pattern, ffi::lua_tointeger(state, FROM) as usize, false) {
            Outcome::Found { start, end } => {
                ffi::lua_pushinteger(state, next_start(start, end) as ffi::lua_Integer);
                ffi::lua_replace(state, FROM);
                push_captures(state, subject, true, (start, end))
            }
            Outcome::Wrong(text) => fail(state, text),
            Outcome::Interrupted => ffi::lua_error(state),
            Outcome::NotFound | Outcome::Made { .. } => 0,
        }
    }
}

/// string.gsub
unsafe extern "C-unwind" fn gsub(state: State) -> c_int {
    // SAFETY: Lua calls this.
    unsafe {
        let (subject, pattern) = (Text::argument(state, 1), Text::argument(state, 2));
        let kind = ffi::lua_type(state, 3);
        // It is an `int` in C.
        let max = ffi::luaL_optinteger(state, 4, subject.len as ffi::lua_Integer + 1) as c_int;
        let max = usize::try_from(max).unwrap_or(0);
        match kind {
            ffi::LUA_TSTRING | ffi::LUA_TNUMBER => replace_by_text(state, subject, pattern, max),
            ffi::LUA_TFUNCTION | ffi::LUA_TTABLE => replace_by_values(state, subject, pattern, max),
            _ => ffi::luaL_argerror(state, 3, c"string/function/table expected".as_ptr()),
        }
    }
}

/// # Safety
/// As for [`fail`]; the texts are still valid.
unsafe fn replace_by_text(state: State, subject: Text, pattern: Text, max: usize) -> c_int {
    // SAFETY: by the contract.
    unsafe {
        let replacement = Text::argument(state, 3).bytes();
        let outcome = make(|work, made| {
            let mut tick = Tick(state);
            let mut matcher = Matcher::new(subject.bytes(), pattern.bytes(), work, &mut tick);
            matcher.replace(replacement, max, made, MADE_MAX_BYTES)
        });
        match outcome {
            Outcome::Made { matches } => {
                push_made(state);
                ffi::lua_pushinteger(state, matches as ffi::lua_Integer);
                2
            }
            Outcome::Wrong(text) => fail(state, text),
            _ => ffi::lua_error(state),
        }
    }
}

/// Gets the replacement for each match from a function or table of the script.
///
/// # Safety
/// As for [`fail`]; the texts are still valid.
unsafe fn replace_by_values(state: State, subject: Text, pattern: Text, max: usize) -> c_int {
    // SAFETY: by the contract. Lua's buffer owns only values on the stack.
    unsafe {
        let is_anchored = pattern.bytes().first() == Some(&b'^');
        let mut buffer = std::mem::MaybeUninit::<ffi::luaL_Buffer>::uninit();
        let buffer = buffer.as_mut_ptr();
        ffi::luaL_buffinit(state, buffer);
        let add = |start: usize, end: usize| {
            let part = &subject.bytes()[start..end];
            ffi::luaL_addlstring(buffer, part.as_ptr().cast(), part.len());
        };
        let (mut matches, mut from, mut copied) = (0, 0, 0);
        while matches < max && from <= subject.len {
            let (start, end) = match search(state, subject, pattern, from, true) {
                Outcome::Found { start, end } => (start, end),
                Outcome::Wrong(text) => fail(state, text),
                Outcome::Interrupted => ffi::lua_error(state),
                Outcome::NotFound | Outcome::Made { .. } => break,
            };
            matches += 1;
            add(copied, start);
            if ffi::lua_type(state, 3) == ffi::LUA_TFUNCTION {
                ffi::lua_pushvalue(state, 3);
                let groups = push_captures(state, subject, true, (start, end));
                ffi::lua_call(state, groups, 1);
            } else {
                push_capture(state, subject, 0, (start, end));
                ffi::lua_gettable(state, 3);
            }
            if ffi::lua_toboolean(state, -1) == 0 {
                // nil and false keep the match.
                ffi::lua_pop(state, 1);
                subject.push(state, start, end);
            } else if ffi::lua_isstring(state, -1) == 0 {
                let kind = ffi::luaL_typename(state, -1);
                return ffi::luaL_error(state, c"invalid replacement value (a %s)".as_ptr(), kind);
            }
            ffi::luaL_addvalue(buffer);
            (copied, from) = (end, next_start(start, end));
            if is_anchored {
                break;
            }
        }
        add(copied, subject.len);
        ffi::luaL_pushresult(buffer);
        ffi::lua_pushinteger(state, matches as ffi::lua_Integer);
    }
    2
}

/// string.rep
unsafe extern "C-unwind" fn rep(state: State) -> c_int {
    // SAFETY: Lua calls this.
    unsafe {
        let text = Text::argument(state, 1);
        // It is an `int` in C.
        let times = usize::try_from(ffi::luaL_checkinteger(state, 2) as c_int).unwrap_or(0);
        let bytes = text.len * times;
        if bytes > MADE_MAX_BYTES {
            fail(state, "resulting string too large");
        }
        count_work(state, bytes);
        let outcome = make(|_, made| {
            made.reserve_exact(bytes);
            (0..if bytes > 0 { times } else { 0 }).for_each(|_| made.extend_from_slice(text.bytes()));
            Ok(0)
        });
        match outcome {
            Outcome::Made { .. } => push_made(state),
            _ => fail(state, "not enough memory"),
        }
    }
    1
}

/// `string.format`. Lua's own function, which is the upvalue, calls `sprintf` for each value. It still handles all cases
/// except the most frequent ones, and all errors.
unsafe extern "C-unwind" fn format(state: State) -> c_int {
    let mut is_made = false;
    // SAFETY: Lua calls this. Lua's function gets the unchanged stack, and uses no upvalues.
    unsafe {
        make(|_, made| {
            let arguments = (1..=ffi::lua_gettop(state)).map(|at| Plain::at(at, state));
            is_made = format_simple(arguments, made).is_some();
            Ok(0)
        });
        if is_made {
            push_made(state);
            return 1;
        }
        match ffi::lua_tocfunction(state, ffi::lua_upvalueindex(1)) {
            Some(lua_format) => lua_format(state),
            None => fail(state, "internal error"),
        }
    }
}

/// Formats short strings with `%s`, and integers with `%s` or `%d`. Returns `None` for anything else.
fn format_simple<'a>(mut arguments: impl Iterator<Item = Plain<'a>>, made: &mut Vec<u8>) -> Option<()> {
    /// `%s` writes numbers from here on with an exponent.
    const EXPONENT_FROM: f64 = 1e14;
    let Plain::Text(mut rest) = arguments.next()? else { return None };
    while let Some(&byte) = rest.split_off_first() {
        if made.len() + rest.len() > SPARE_BYTES {
            return None;
        }
        if byte != b'%' {
            made.push(byte);
            continue;
        }
        match (rest.split_off_first()?, arguments.next()?) {
            (b's', Plain::Text(text)) if text.len() <= SPARE_BYTES && !text.contains(&0) => {
                made.extend_from_slice(text);
            }
            // The bits differ for fractions, and for -0.
            (b's' | b'd', Plain::Number(n))
                if n.abs() < EXPONENT_FROM && (n as i64 as f64).to_bits() == n.to_bits() =>
            {
                made.extend_from_slice(itoa::Buffer::new().format(n as i64).as_bytes());
            }
            _ => return None,
        }
    }
    Some(())
}
