//! The `table` library. Its functions ignore metatables.

use super::{FunctionList, integer, sort};
use crate::Lua;
use crate::meter::CHUNK_LEN;
use crate::value::{Result, Table, Value};

pub(super) const FUNCTIONS: FunctionList = &[
    ("concat", concat),
    ("foreach", foreach),
    ("foreachi", foreachi),
    ("getn", |lua| lua.check_table(1).and_then(|table| lua.return_value(lua.raw_len(table)))),
    ("maxn", maxn),
    ("insert", insert),
    ("remove", remove),
    ("setn", |lua| lua.check_table(1).and_then(|_| Err(lua.error("'setn' is obsolete")))),
    ("sort", sort::sort),
];

#[inline]
pub(super) fn item(lua: &Lua, table: Table, index: i64) -> Value {
    // The cast is also correct for a negative index. It wraps to a value beyond the table's array part, and
    // `raw_get_index` converts it back to the negative number before searching the hash part.
    lua.raw_get_index(table, index as usize)
}

#[inline]
pub(super) fn set_item(lua: &mut Lua, table: Table, index: i64, value: Value) -> Result<()> {
    lua.raw_set_index(table, index as usize, value)
}

/// Returns the entry after `key`, like Lua's `next`.
pub(super) fn entry_after(lua: &mut Lua, table: Table, key: Value) -> Result<Option<(Value, Value)>> {
    let cursor = lua.heap.tables[table.0].cursor_after(key, &lua.heap.strings);
    let mut cursor = cursor.ok_or_else(|| lua.runtime_error("invalid key to 'next'"))?;
    lua.next_entry(table, &mut cursor)
}

/// Checks that the first argument is a table, and returns the table and its length.
#[inline]
pub(super) fn check_list(lua: &mut Lua) -> Result<(Table, i64)> {
    let table = lua.check_table(1)?;
    Ok((table, (lua.raw_len(table) as i32).into()))
}

fn concat(lua: &mut Lua) -> Result<usize> {
    let separator = lua.opt_str(2)?.map(|separator| lua.text(separator)).unwrap_or_default();
    let (table, len) = check_list(lua)?;
    let (first, last) = (lua.opt_int(3, 1)?, lua.opt_int(4, len as i32)?);
    let mut joined = lua.buffer();
    for index in first..=last {
        let value = item(lua, table, index.into());
        if !lua.append(&mut joined, value)? {
            let type_name = value.type_name();
            return Err(
                lua.error(format!("invalid value ({type_name}) at index {index} in table for 'concat'"))
            );
        }
        if index != last && !separator.is_empty() {
            joined.extend(&separator)?;
        }
    }
    lua.return_buffer(joined)
}

fn foreach(lua: &mut Lua) -> Result<usize> {
    let table = lua.check_table(1)?;
    let function = lua.check_function(2)?;
    let mut previous = Value::NIL;
    while let Some((key, value)) = entry_after(lua, table, previous)? {
        lua.push(key)?;
        let result = lua.call(function, &[key, value])?;
        if !result.is_nil() {
            return lua.return_value(result);
        }
        previous = lua.pop();
    }
    Ok(0)
}

fn foreachi(lua: &mut Lua) -> Result<usize> {
    let (table, len) = check_list(lua)?;
    let function = lua.check_function(2)?;
    for index in 1..=len {
        let result = lua.call(function, &[integer(index), item(lua, table, index)])?;
        if !result.is_nil() {
            return lua.return_value(result);
        }
    }
    Ok(0)
}

fn maxn(lua: &mut Lua) -> Result<usize> {
    let table = lua.check_table(1)?;
    let mut cursor = 0;
    let mut max = 0.0;
    while let Some((key, _)) = lua.next_entry(table, &mut cursor)? {
        max = key.as_number().filter(|&key| key > max).unwrap_or(max);
    }
    lua.return_value(max)
}

/// Returns the items `first..=last` as a slice, so that they can be shifted with a single copy. Returns `None` if the
/// table is read-only, or if the range is empty, too long, or not entirely in the array part.
fn movable(lua: &mut Lua, table: Table, first: i64, last: i64) -> Option<&mut [Value]> {
    let data = &mut lua.heap.tables[table.0];
    let items = data.array.get_mut(usize::try_from(first - 1).ok()?..usize::try_from(last).ok()?)?;
    lua.meter.spend(items.len() / 2);
    (!data.is_readonly && (1..=CHUNK_LEN).contains(&items.len())).then_some(items)
}

fn insert(lua: &mut Lua) -> Result<usize> {
    let (table, len) = check_list(lua)?;
    let (position, value) = match *lua.args() {
        [_, value] => return set_item(lua, table, len + 1, value).map(|()| 0),
        [_, _, value] => (i64::from(lua.check_int(2)?), value),
        _ => return Err(lua.error("wrong number of arguments to 'insert'")),
    };
    if let Some(items) = movable(lua, table, position, len + 1) {
        items.copy_within(..items.len() - 1, 1);
    } else {
        for index in (position..=len).rev() {
            lua.charge(2)?;
            set_item(lua, table, index + 1, item(lua, table, index))?;
        }
    }
    set_item(lua, table, position, value).map(|()| 0)
}

fn remove(lua: &mut Lua) -> Result<usize> {
    let (table, len) = check_list(lua)?;
    let position = i64::from(lua.opt_int(2, len as i32)?);
    if !(1..=len).contains(&position) {
        return Ok(0);
    }
    let removed = item(lua, table, position);
    if let Some(items) = movable(lua, table, position, len) {
        items.copy_within(1.., 0);
    } else {
        for index in position..len {
            lua.charge(2)?;
            set_item(lua, table, index, item(lua, table, index + 1))?;
        }
    }
    set_item(lua, table, len, Value::NIL)?;
    lua.return_value(removed)
}
