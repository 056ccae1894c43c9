//! The heap of a Lua state: its objects and the garbage collector.

pub(crate) mod arena;
pub(crate) mod string_hash;
pub(crate) mod strings;
pub(crate) mod table;
pub(crate) mod objects;
pub(crate) mod stack;
pub(crate) mod roots;
mod collector;

use crate::meter::ResourceMeter;
use crate::value::{Function, Result, TYPE_NAMES, Table, Thread, Value};
use arena::Arena;
use objects::{Coroutine, CoroutineStatus, FunctionData, Upvalue};
use roots::GcRootSet;
use stack::Stack;
use std::cell::RefCell;
use std::rc::Rc;
use string_hash::StringHashAlgorithm;
use strings::StringInterner;
use table::TableData;

/// A metatable field, such as `__index`.
#[derive(Clone, Copy)]
pub(crate) enum MetaField {
    Index,
    NewIndex,
    Call,
    Add,
    Sub,
    Mul,
    Div,
    Mod,
    Pow,
    Negate,
    Length,
    Concat,
    Equal,
    Less,
    LessEqual,
    Mode,
    ToString,
    Metatable,
}

const EVENT_NAMES: [&str; 18] = [
    "__index",
    "__newindex",
    "__call",
    "__add",
    "__sub",
    "__mul",
    "__div",
    "__mod",
    "__pow",
    "__unm",
    "__len",
    "__concat",
    "__eq",
    "__lt",
    "__le",
    "__mode",
    "__tostring",
    "__metatable",
];

/// Objects that the interpreter itself needs, and that are never freed.
#[derive(Default)]
pub(crate) struct PermanentObjects {
    /// The name of each [`MetaField`], and its Lua hash.
    events: [(Value, u32); EVENT_NAMES.len()],
    pub type_names: [Value; TYPE_NAMES.len()],
    pub string_metatable: Table,
    /// The preallocated message for out-of-memory errors.
    pub out_of_memory: Value,
    /// The iterators of `pairs` and `ipairs`, which `for` loops recognize and run inline.
    pub next_entry: Value,
    pub next_item: Value,
}

pub(crate) struct Heap {
    pub strings: StringInterner,
    pub tables: Arena<TableData>,
    pub functions: Arena<FunctionData>,
    pub upvalues: Arena<Upvalue>,
    pub threads: Arena<Coroutine>,
    pub roots: Rc<RefCell<GcRootSet>>,
    pub fixed: PermanentObjects,
    /// The number of collections that have begun.
    collections: u64,
    meter: Rc<ResourceMeter>,
}

impl Heap {
    /// Creates a heap and the stack for its main Lua thread.
    pub(crate) fn new(
        seed: u64,
        string_hash: StringHashAlgorithm,
        meter: &Rc<ResourceMeter>,
    ) -> Result<(Heap, Stack)> {
        let mut heap = Heap {
            strings: StringInterner::new(seed, string_hash, meter)?,
            tables: Arena::new(),
            functions: Arena::new(),
            upvalues: Arena::new(),
            threads: Arena::new(),
            roots: Rc::default(),
            fixed: PermanentObjects::default(),
            collections: 0,
            meter: meter.clone(),
        };
        for (event, name) in heap.fixed.events.iter_mut().zip(EVENT_NAMES) {
            let name = heap.strings.intern(name.as_bytes())?;
            *event = (name.into(), heap.strings.lua_hash(name));
        }
        for (value, name) in heap.fixed.type_names.iter_mut().zip(TYPE_NAMES) {
            *value = heap.strings.intern(name.as_bytes())?.into();
        }
        heap.fixed.out_of_memory = heap.strings.intern(b"not enough memory")?.into();
        heap.fixed.string_metatable = heap.new_table(0, 1)?;
        let globals = heap.new_table(0, 2)?;
        let (main, coroutine) = heap.threads.allocate(meter)?;
        coroutine.status = CoroutineStatus::Active;
        heap.schedule_collection();
        Ok((heap, Stack::new(Thread(main), globals, meter)))
    }

    #[inline]
    pub(crate) fn new_table(&mut self, array_len: usize, nodes_len: usize) -> Result<Table> {
        let (table, data) = self.tables.allocate(&self.meter)?;
        data.presize(array_len, nodes_len, &self.meter)?;
        Ok(Table(table))
    }

    #[inline]
    pub(crate) fn new_function(&mut self, data: FunctionData) -> Result<Function> {
        let (function, slot) = self.functions.allocate(&self.meter)?;
        self.meter.reserve(data.bytes())?;
        *slot = data;
        Ok(Function(function))
    }

    /// Creates a suspended coroutine that calls `function` when first resumed.
    pub(crate) fn new_thread(&mut self, function: Function, globals: Table) -> Result<Thread> {
        let (thread, slot) = self.threads.allocate(&self.meter)?;
        let mut stack = Stack::new(Thread(thread), globals, &self.meter);
        stack.push(function.into())?;
        self.meter.reserve(size_of::<Stack>())?;
        *slot = Coroutine { stack: Some(Box::new(stack)), status: CoroutineStatus::Suspended };
        Ok(Thread(thread))
    }

    #[inline]
    pub(crate) fn metatable(&self, value: Value) -> Option<Table> {
        self.fixed.metatable(value, &self.tables)
    }

    /// Returns a field of a value's metatable, or nil.
    #[inline]
    pub(crate) fn metamethod(&self, value: Value, event: MetaField) -> Value {
        let Some(metatable) = self.metatable(value) else { return Value::NIL };
        self.fixed.handler(&self.tables[metatable.0], event, &self.strings)
    }

    /// Returns the total size of all objects in bytes, including uncollected garbage.
    pub(crate) fn occupied_bytes(&self) -> usize {
        let free = self.strings.arena.free_bytes(&self.meter)
            + self.tables.free_bytes(&self.meter)
            + self.functions.free_bytes(&self.meter)
            + self.upvalues.free_bytes(&self.meter)
            + self.threads.free_bytes(&self.meter);
        self.meter.used_bytes() - free
    }

    /// Schedules the next collection for when the live size has doubled, or sooner near the memory limit.
    pub(crate) fn schedule_collection(&self) {
        /// The minimum heap growth between collections. It is kept small, so that a short script rarely has to collect
        /// much garbage from earlier scripts, and so that the heap stays in the CPU cache.
        const GROWTH_MIN_BYTES: usize = 256 << 10;
        let used = self.meter.used_bytes();
        let limit = self.meter.limit_bytes.get();
        let growth = self.occupied_bytes().max(GROWTH_MIN_BYTES);
        let allowed = (limit.saturating_sub(used) / 4).max(limit / 64);
        self.meter.restart_collector();
        self.meter.threshold_bytes.set(used + growth.min(allowed));
    }
}

impl PermanentObjects {
    #[inline]
    pub(crate) fn metatable(&self, value: Value, tables: &Arena<TableData>) -> Option<Table> {
        match value.as_table() {
            Some(table) => tables[table.0].metatable,
            None => value.as_str().map(|_| self.string_metatable),
        }
    }

    #[inline]
    pub(crate) fn handler(&self, metatable: &TableData, event: MetaField, strings: &StringInterner) -> Value {
        let (name, hash) = self.events[event as usize];
        metatable.get_field(name, hash, strings)
    }
}
