//! `table.sort`.
//!
//! This is a median-of-three quicksort. It makes exactly the same comparisons as Lua 5.1, so that equal items end up in
//! the same order.

use super::table::{check_list, item, set_item};
use crate::Lua;
use crate::value::{Function, Result, Table, Value};

struct TableSorter<'a> {
    lua: &'a mut Lua,
    table: Table,
    comparator: Option<Function>,
}

pub(super) fn sort(lua: &mut Lua) -> Result<usize> {
    let (table, len) = check_list(lua)?;
    let comparator = if lua.arg(2).is_nil() { None } else { Some(lua.check_function(2)?) };
    let mut sorter = TableSorter { lua, table, comparator };
    // A stack of the ranges still to be sorted. Sorting the smaller partition first keeps it shallow.
    let mut ranges = vec![(1, len)];
    while let Some((first, last)) = ranges.pop() {
        if first < last
            && let Some(pivot) = sorter.partition(first, last)?
        {
            let lower = (first, pivot - 1);
            let upper = (pivot + 1, last);
            ranges.extend(if pivot - first < last - pivot { [upper, lower] } else { [lower, upper] });
        }
    }
    Ok(0)
}

impl TableSorter<'_> {
    #[inline]
    fn get(&self, index: i64) -> Value {
        item(self.lua, self.table, index)
    }

    fn swap(&mut self, first: i64, second: i64) -> Result<()> {
        let values = (self.get(first), self.get(second));
        set_item(self.lua, self.table, first, values.1)?;
        set_item(self.lua, self.table, second, values.0)
    }

    #[inline]
    fn is_less(&mut self, left: Value, right: Value) -> Result<bool> {
        self.lua.charge(4)?;
        match self.comparator {
            Some(comparator) => Ok(self.lua.call(comparator, &[left, right])?.is_truthy()),
            None => self.lua.is_less(left, right),
        }
    }

    /// Swaps two items if they are out of order. Returns whether it swapped them.
    fn order(&mut self, first: i64, second: i64) -> Result<bool> {
        let is_reversed = self.is_less(self.get(second), self.get(first))?;
        if is_reversed {
            self.swap(first, second)?;
        }
        Ok(is_reversed)
    }

    /// Partitions a range, and returns the pivot's final index. If the range has at most three items, sorts it directly
    /// and returns `None`.
    fn partition(&mut self, first: i64, last: i64) -> Result<Option<i64>> {
        let middle = (first + last) / 2;
        self.order(first, last)?;
        if last - first > 1 && !self.order(first, middle)? {
            self.order(middle, last)?;
        }
        if last - first <= 2 {
            return Ok(None);
        }
        // Push the pivot onto the Lua stack to protect it from garbage collection, because the comparator could remove
        // it from the table.
        let pivot = self.get(middle);
        self.lua.push(pivot)?;
        self.swap(middle, last - 1)?;
        let mut low = first;
        let mut high = last - 1;
        loop {
            low += 1;
            while self.is_less(self.get(low), pivot)? {
                self.check_order(low <= last)?;
                low += 1;
            }
            high -= 1;
            while self.is_less(pivot, self.get(high))? {
                self.check_order(high >= first)?;
                high -= 1;
            }
            if high < low {
                break;
            }
            self.swap(low, high)?;
        }
        self.lua.pop();
        self.swap(last - 1, low)?;
        Ok(Some(low))
    }

    fn check_order(&mut self, is_in_range: bool) -> Result<()> {
        if is_in_range { Ok(()) } else { Err(self.lua.error("invalid order function for sorting")) }
    }
}
