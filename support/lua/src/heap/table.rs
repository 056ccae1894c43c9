//! Tables.
//!
//! A table has an array part for the keys 1 to n, and a hash part (the nodes) for all others. Keys that hash to the
//! same *main position* form a chain that starts there. Sizes and positions match Lua 5.1, because scripts can observe
//! them through `pairs` order and the length of a table with holes.
//!
//! Lua's hashes are unseeded, so an attacker can choose keys that collide. To prevent hash flooding, a table switches
//! to seeded hashes when one of its chains gets too long.

use super::strings::StringInterner;
use crate::meter::{CHUNK_LEN, ResourceMeter};
use crate::value::{Error, Result, Table, Value};

/// The array part and the hash part each have at most `2^SIZE_MAX_BITS` entries.
const SIZE_MAX_BITS: usize = 26;

/// The chain length beyond which a table switches to seeded hashes.
const CHAIN_MAX: usize = 48;

/// The `next` value that marks the end of a chain.
const END: u32 = u32::MAX;

#[derive(Clone, Copy)]
pub(crate) struct HashNode {
    /// The key is kept when its value is set to nil, so that `next` can continue a traversal from it.
    pub key: Value,
    pub value: Value,
    next: u32,
}

impl HashNode {
    const FREE: HashNode = HashNode { key: Value::NIL, value: Value::NIL, next: END };
}

/// Why a key was not inserted.
enum InsertError {
    Full,
    LongChain,
}

/// The hash part of a table.
#[derive(Default)]
pub(crate) struct HashPart {
    /// The length is zero or a power of two.
    pub slots: Box<[HashNode]>,
    /// All nodes at or after this index are in use.
    last_free: u32,
    is_seeded: bool,
}

impl HashPart {
    #[inline]
    fn new(len: usize, is_seeded: bool, meter: &ResourceMeter) -> Result<HashPart> {
        if len == 0 {
            return Ok(HashPart { is_seeded, ..HashPart::default() });
        } else if len > 1 << SIZE_MAX_BITS {
            return Err(Error::Memory);
        }
        let slots = meter.vector(&[], len.next_power_of_two(), HashNode::FREE)?.into_boxed_slice();
        Ok(HashPart { last_free: slots.len() as u32, slots, is_seeded })
    }

    /// Returns the node at which a key's chain starts. Requires: `slots` is not empty.
    #[inline]
    fn main_position(&self, key: Value, strings: &StringInterner) -> usize {
        let mask = self.slots.len() as u32 - 1;
        let (low, high) = (key.bits() as u32, (key.bits() >> 32) as u32);
        let position = if self.is_seeded {
            strings.seeded_hash(key) & mask
        } else if let Some(string) = key.as_str() {
            strings.lua_hash(string) & mask
        } else if key.as_number().is_some() {
            low.wrapping_add(high) % (mask | 1)
        } else if key.is_object() {
            low % (mask | 1)
        } else {
            u32::from(key.is(Value::TRUE)) & mask
        };
        position as usize
    }

    #[inline]
    fn find_from(&self, mut position: usize, key: Value) -> Option<usize> {
        loop {
            let node = self.slots.get(position)?;
            if node.key.is(key) {
                return Some(position);
            }
            position = node.next as usize;
        }
    }

    #[inline]
    fn find(&self, key: Value, strings: &StringInterner) -> Option<usize> {
        if self.slots.is_empty() { None } else { self.find_from(self.main_position(key, strings), key) }
    }

    /// Finds a string whose Lua hash is known.
    #[inline]
    fn find_field(&self, key: Value, hash: u32, strings: &StringInterner) -> Option<usize> {
        if self.is_seeded {
            return self.find_seeded(key, strings);
        }
        self.find_from(hash as usize & self.slots.len().wrapping_sub(1), key)
    }

    #[cold]
    fn find_seeded(&self, key: Value, strings: &StringInterner) -> Option<usize> {
        self.find(key, strings)
    }

    fn chain(&self, start: usize) -> impl Iterator<Item = usize> {
        let next = |&position: &usize| Some(self.slots[position].next).filter(|&next| next != END);
        std::iter::successors(Some(start), move |position| next(position).map(|next| next as usize))
    }

    fn take_free(&mut self) -> Option<usize> {
        let free = self.slots[..self.last_free as usize].iter().rposition(|node| node.key.is_nil());
        self.last_free = free.unwrap_or(0) as u32;
        free
    }

    /// Inserts an entry without resizing. Requires: the key is absent.
    fn insert(
        &mut self,
        key: Value,
        value: Value,
        strings: &StringInterner,
    ) -> std::result::Result<(), InsertError> {
        if self.slots.is_empty() {
            return Err(InsertError::Full);
        }
        let main = self.main_position(key, strings);
        let occupant = self.slots[main];
        if occupant.value.is_nil() {
            self.slots[main] = HashNode { key, value, next: occupant.next };
            return Ok(());
        }
        if occupant.next != END && !self.is_seeded && self.chain(main).nth(CHAIN_MAX).is_some() {
            return Err(InsertError::LongChain);
        }
        let free = self.take_free().ok_or(InsertError::Full)?;
        let occupants_main = self.main_position(occupant.key, strings);
        if occupants_main == main {
            self.slots[free] = HashNode { key, value, next: occupant.next };
            self.slots[main].next = free as u32;
        } else {
            // The occupant belongs to another chain, so move it to the free node.
            let previous = self.chain(occupants_main).find(|&node| self.slots[node].next as usize == main);
            self.slots[previous.expect("a key is in the chain of its main position")].next = free as u32;
            self.slots[free] = occupant;
            self.slots[main] = HashNode { key, value, next: END };
        }
        Ok(())
    }

    fn bytes(&self) -> usize {
        size_of_val(&*self.slots)
    }
}

#[derive(Default)]
pub(crate) struct TableData {
    pub array: Box<[Value]>,
    pub nodes: HashPart,
    pub metatable: Option<Table>,
    pub is_readonly: bool,
}

/// Returns a key's zero-based array index, or `usize::MAX` if the key cannot be an array index.
#[inline]
pub(crate) fn array_position(key: Value) -> usize {
    key.to_u32().map_or(usize::MAX, |index| (index as usize).wrapping_sub(1))
}

/// Converts the key -0 to 0, so that both refer to the same entry.
#[inline]
fn normalize(key: Value) -> Value {
    if key.bits() == (-0f64).to_bits() { Value::ordinary(0.0) } else { key }
}

impl TableData {
    /// Preallocates the array part and the hash part of an empty table.
    #[inline]
    pub(crate) fn presize(
        &mut self,
        array_len: usize,
        nodes_len: usize,
        meter: &ResourceMeter,
    ) -> Result<()> {
        if array_len > 0 {
            self.array = meter.vector(&[], array_len, Value::NIL)?.into_boxed_slice();
        }
        if nodes_len > 0 {
            self.nodes = HashPart::new(nodes_len, false, meter)?;
        }
        Ok(())
    }

    pub(crate) fn bytes(&self) -> usize {
        size_of_val(&*self.array) + self.nodes.bytes()
    }

    #[inline]
    pub(crate) fn get(&self, key: Value, strings: &StringInterner) -> Value {
        match self.array.get(array_position(key)) {
            Some(&value) => value,
            None => self.get_from_nodes(key, strings),
        }
    }

    fn get_from_nodes(&self, key: Value, strings: &StringInterner) -> Value {
        self.nodes.find(normalize(key), strings).map_or(Value::NIL, |node| self.nodes.slots[node].value)
    }

    #[inline]
    pub(crate) fn get_index(&self, index: usize, strings: &StringInterner) -> Value {
        match self.array.get(index.wrapping_sub(1)) {
            Some(&value) => value,
            None => self.get_from_nodes(index.into(), strings),
        }
    }

    /// Looks up a string key whose Lua hash is already known.
    #[inline]
    pub(crate) fn get_field(&self, key: Value, hash: u32, strings: &StringInterner) -> Value {
        self.nodes.find_field(key, hash, strings).map_or(Value::NIL, |node| self.nodes.slots[node].value)
    }

    /// Returns the slot for a key's value, if there is one.
    #[inline]
    pub(crate) fn slot(&mut self, key: Value, strings: &StringInterner) -> Option<&mut Value> {
        let position = array_position(key);
        if position < self.array.len() {
            Some(&mut self.array[position])
        } else {
            self.node_slot(key, strings)
        }
    }

    fn node_slot(&mut self, key: Value, strings: &StringInterner) -> Option<&mut Value> {
        let node = self.nodes.find(normalize(key), strings).filter(|_| !key.is_nil())?;
        Some(&mut self.nodes.slots[node].value)
    }

    #[inline]
    pub(crate) fn field_slot(
        &mut self,
        key: Value,
        hash: u32,
        strings: &StringInterner,
    ) -> Option<&mut Value> {
        self.nodes.find_field(key, hash, strings).map(|node| &mut self.nodes.slots[node].value)
    }

    /// Inserts or updates an entry. Requires: the key is neither nil nor NaN.
    #[inline]
    pub(crate) fn set(
        &mut self,
        key: Value,
        value: Value,
        strings: &StringInterner,
        meter: &ResourceMeter,
    ) -> Result<()> {
        match self.slot(key, strings) {
            Some(slot) => *slot = value,
            None => self.insert(key, value, strings, meter)?,
        }
        Ok(())
    }

    /// Inserts a key. Requires: the key has no slot yet, and is neither nil nor NaN.
    pub(crate) fn insert(
        &mut self,
        key: Value,
        value: Value,
        strings: &StringInterner,
        meter: &ResourceMeter,
    ) -> Result<()> {
        let key = normalize(key);
        loop {
            match self.nodes.insert(key, value, strings) {
                Ok(()) => return Ok(()),
                Err(InsertError::Full) => {
                    let (array_len, nodes_len) = self.best_sizes(key, meter)?;
                    self.resize(array_len, nodes_len, self.nodes.is_seeded, strings, meter)?;
                }
                Err(InsertError::LongChain) => {
                    self.resize(self.array.len(), self.nodes.slots.len(), true, strings, meter)?;
                }
            }
            if let Some(slot) = self.array.get_mut(array_position(key)) {
                *slot = value;
                return Ok(());
            }
        }
    }

    /// Returns the array and hash sizes needed for the current entries plus `new_key`. The array size is the largest
    /// power of two that would be more than half full.
    fn best_sizes(&self, new_key: Value, meter: &ResourceMeter) -> Result<(usize, usize)> {
        // `counts[n]` is the number of integer keys `k` with 2^(n-1) < k <= 2^n.
        let mut counts = [0; SIZE_MAX_BITS + 1];
        let bits_for = |position: usize| (usize::BITS - position.leading_zeros()) as usize;
        let mut total = 0;
        let mut position = 0;
        while position < self.array.len() {
            let bits = bits_for(position);
            let end = self.array.len().min(1 << bits).min(position + CHUNK_LEN);
            meter.charge((end - position) / 2)?;
            let used = self.array[position..end].iter().filter(|value| !value.is_nil()).count();
            if let Some(count) = counts.get_mut(bits) {
                *count += used;
            }
            total += used;
            position = end;
        }
        let mut count_key = |key: Value| {
            total += 1;
            if let Some(count) = counts.get_mut(bits_for(array_position(key))) {
                *count += 1;
            }
        };
        count_key(new_key);
        for piece in self.nodes.slots.chunks(CHUNK_LEN) {
            meter.charge(piece.len())?;
            piece.iter().filter(|node| !node.value.is_nil()).for_each(|node| count_key(node.key));
        }
        let mut array_len = 0;
        let mut in_array = 0;
        let mut below = 0;
        for (bits, &count) in counts.iter().enumerate().take_while(|(bits, _)| (1 << bits) / 2 < total) {
            below += count;
            if count > 0 && below > (1 << bits) / 2 {
                (array_len, in_array) = (1 << bits, below);
            }
        }
        Ok((array_len, total - in_array))
    }

    /// Grows the array part to at least `len` slots.
    pub(crate) fn grow_array(
        &mut self,
        len: usize,
        strings: &StringInterner,
        meter: &ResourceMeter,
    ) -> Result<()> {
        if len <= self.array.len() {
            return Ok(());
        }
        self.resize(len, self.nodes.slots.len(), self.nodes.is_seeded, strings, meter)
    }

    /// Rebuilds the array part and the hash part with the given sizes. The table is unchanged if this fails.
    fn resize(
        &mut self,
        array_len: usize,
        nodes_len: usize,
        is_seeded: bool,
        strings: &StringInterner,
        meter: &ResourceMeter,
    ) -> Result<()> {
        let mut new =
            TableData { nodes: HashPart::new(nodes_len, is_seeded, meter)?, ..TableData::default() };
        let is_complete = self.copy_into(&mut new, array_len, strings, meter);
        if is_complete == Ok(true) {
            if array_len != self.array.len() {
                std::mem::swap(&mut self.array, &mut new.array);
            }
            std::mem::swap(&mut self.nodes, &mut new.nodes);
        }
        meter.release(new.bytes());
        drop(new);
        if is_complete? { Ok(()) } else { self.resize(array_len, nodes_len, true, strings, meter) }
    }

    /// Copies the entries into `new`, skipping the array part if its length is unchanged. Returns false if a chain gets
    /// too long.
    fn copy_into(
        &self,
        new: &mut TableData,
        array_len: usize,
        strings: &StringInterner,
        meter: &ResourceMeter,
    ) -> Result<bool> {
        let (kept, cut_off) = self.array.split_at(array_len.min(self.array.len()));
        if array_len != self.array.len() {
            new.array = meter.vector(kept, array_len, Value::NIL)?.into_boxed_slice();
        }
        for (position, &value) in cut_off.iter().enumerate() {
            meter.charge(2)?;
            if !value.is_nil() && new.nodes.insert((array_len + position + 1).into(), value, strings).is_err()
            {
                return Ok(false);
            }
        }
        for node in self.nodes.slots.iter().rev() {
            meter.charge(4)?;
            if node.value.is_nil() {
                continue;
            } else if let Some(slot) = new.array.get_mut(array_position(node.key)) {
                *slot = node.value;
            } else if new.nodes.insert(node.key, node.value, strings).is_err() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the result of `#t`: an index `n` such that `t[n + 1]` is nil, and either `n` is 0 or `t[n]` is not nil.
    pub(crate) fn border(&self, strings: &StringInterner, meter: &ResourceMeter) -> usize {
        let len = self.array.len();
        if self.array.last().is_some_and(|last| last.is_nil()) {
            return bisect(0, len, |index| self.array[index - 1].is_nil());
        } else if self.nodes.slots.is_empty() {
            return len;
        }
        let is_nil = |index| {
            meter.spend(4);
            self.get_index(index, strings).is_nil()
        };
        let mut present = len;
        let mut absent = len + 1;
        while !is_nil(absent) {
            present = absent;
            absent *= 2;
            if absent > i32::MAX as usize - 2 {
                // Doubling has found no nil, which takes a contrived table with keys such as 1, 2, 4, ..., 2^30. Fall
                // back to a linear scan from 1, as Lua 5.1 does, but limit how far the scan goes.
                let counted = (1..=CHUNK_LEN).find(|&index| is_nil(index));
                return counted.map_or_else(|| bisect(CHUNK_LEN, 1 << 53, is_nil), |absent| absent - 1);
            }
        }
        bisect(present, absent, is_nil)
    }

    /// Returns the cursor that resumes iteration after `key`, or `None` if the table has no such key. A nil key starts
    /// from the beginning.
    #[inline]
    pub(crate) fn cursor_after(&self, key: Value, strings: &StringInterner) -> Option<usize> {
        let position = array_position(key);
        if position < self.array.len() {
            return Some(position + 1);
        } else if key.is_nil() {
            return Some(0);
        } else if self.nodes.slots.is_empty() {
            return None;
        }
        let key = normalize(key);
        let main = self.nodes.main_position(key, strings);
        let node =
            self.nodes.find_from(main, key).or_else(|| self.nodes.find_from(main, key.to_dead_key()))?;
        Some(self.array.len() + node + 1)
    }

    /// Returns the first entry at or after `cursor`, and advances the cursor past it.
    #[inline]
    pub(crate) fn next(&self, cursor: &mut usize, meter: &ResourceMeter) -> Result<Option<(Value, Value)>> {
        while let Some(&value) = self.array.get(*cursor) {
            *cursor += 1;
            if !value.is_nil() {
                return Ok(Some(((*cursor).into(), value)));
            }
            meter.charge(1)?;
        }
        while let Some(node) = self.nodes.slots.get(*cursor - self.array.len()) {
            *cursor += 1;
            if !node.value.is_nil() {
                return Ok(Some((node.key, node.value)));
            }
            meter.charge(1)?;
        }
        Ok(None)
    }
}

#[inline]
fn bisect(mut present: usize, mut absent: usize, is_nil: impl Fn(usize) -> bool) -> usize {
    while absent - present > 1 {
        let middle = (present + absent) / 2;
        if is_nil(middle) { absent = middle } else { present = middle }
    }
    present
}
