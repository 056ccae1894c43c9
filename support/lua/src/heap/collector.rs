//! A stop-the-world mark-and-sweep garbage collector.
//!
//! No Lua code runs during a collection, so no write barriers are needed. The host can safely interrupt a collection at
//! any point: each cycle starts with fresh marks, and sweeping frees only unreachable objects.

use super::objects::{FunctionData, Upvalue};
use super::stack::Stack;
use super::table::TableData;
use super::{Heap, MetaField};
use crate::code::Prototype;
use crate::meter::CHUNK_LEN;
use crate::value::{Result, Str, Table, Value, ValueView};
use std::mem::take;

/// Whether a table's keys and values are weak references.
#[derive(Clone, Copy, Default)]
struct WeakMode {
    keys: bool,
    values: bool,
}

/// The maximum number of table entries traced at a time. Tracing large tables in batches keeps the work list short.
const ENTRIES_PER_VISIT: usize = 1024;

struct GcMarker<'a> {
    heap: &'a mut Heap,
    /// The work list of marked objects that are not fully traced yet. For a table, the number is the index of the next
    /// entry to trace.
    pending: Vec<(Value, usize)>,
    weak: Vec<(Table, WeakMode)>,
}

impl Heap {
    /// Frees everything that is not reachable from the running stack or a root.
    pub(crate) fn collect(&mut self, stack: &mut Stack) -> Result<()> {
        self.collections += 1;
        self.strings.arena.clear_marks();
        self.tables.clear_marks();
        self.functions.clear_marks();
        self.upvalues.clear_marks();
        self.threads.clear_marks();

        let mut marker = GcMarker { heap: self, pending: Vec::new(), weak: Vec::new() };
        marker.mark_roots()?;
        marker.visit_stack(stack)?;
        marker.propagate()?;
        for (table, weakness) in marker.weak {
            let mut data = take(&mut self.tables[table.0]);
            let cleared = self.clear_weak(&mut data, weakness);
            self.tables[table.0] = data;
            cleared?;
        }

        let meter = &self.meter;
        self.tables.sweep(meter, |_, table| table.bytes())?;
        self.functions.sweep(meter, |_, function| function.bytes())?;
        self.upvalues.sweep(meter, |_, _| 0)?;
        self.threads.sweep(meter, |_, thread| if thread.stack.is_some() { size_of::<Stack>() } else { 0 })?;
        self.strings.sweep()?;
        self.schedule_collection();
        Ok(())
    }

    /// Whether a value is an unmarked object. Strings need no check, because they are marked even in weak tables.
    fn is_garbage(&self, value: Value) -> bool {
        match value.view() {
            ValueView::Table(table) => !self.tables.is_marked(table.0),
            ValueView::Function(function) => !self.functions.is_marked(function.0),
            ValueView::Thread(thread) => !self.threads.is_marked(thread.0),
            _ => false,
        }
    }

    fn clear_weak(&self, table: &mut TableData, weakness: WeakMode) -> Result<()> {
        for piece in table.array.chunks_mut(CHUNK_LEN).filter(|_| weakness.values) {
            self.meter.charge(piece.len())?;
            piece.iter_mut().filter(|value| self.is_garbage(**value)).for_each(|value| *value = Value::NIL);
        }
        for node in &mut table.nodes.slots {
            self.meter.charge(2)?;
            if self.is_garbage(node.key) || self.is_garbage(node.value) {
                node.key = node.key.to_dead_key();
                node.value = Value::NIL;
            }
        }
        Ok(())
    }
}

impl GcMarker<'_> {
    #[inline]
    fn mark(&mut self, value: Value) {
        if !value.is_object() {
            return;
        }
        let is_new = match value.view() {
            ValueView::Str(string) => return self.mark_string(string),
            ValueView::Table(table) => self.heap.tables.mark(table.0),
            ValueView::Function(function) => self.heap.functions.mark(function.0),
            ValueView::Thread(thread) => self.heap.threads.mark(thread.0),
            _ => false,
        };
        if is_new {
            self.pending.push((value, 0));
        }
    }

    #[inline]
    fn mark_string(&mut self, string: Str) {
        self.heap.strings.arena.mark(string.0);
    }

    #[inline]
    fn mark_unless(&mut self, is_weak: bool, value: Value) {
        if !is_weak || value.as_str().is_some() {
            self.mark(value);
        }
    }

    fn mark_all(&mut self, values: &[Value]) -> Result<()> {
        for piece in values.chunks(CHUNK_LEN) {
            self.heap.meter.charge(piece.len())?;
            piece.iter().for_each(|&value| self.mark(value));
        }
        Ok(())
    }

    fn mark_roots(&mut self) -> Result<()> {
        let fixed = &self.heap.fixed;
        let names = fixed.events.map(|(name, _)| name);
        let others = [fixed.string_metatable.into(), fixed.out_of_memory, fixed.next_entry, fixed.next_item];
        let type_names = fixed.type_names;
        self.mark_all(&names)?;
        self.mark_all(&type_names)?;
        self.mark_all(&others)?;
        self.mark_all(&self.heap.roots.clone().borrow().values)
    }

    /// Traces the pending objects. Each is temporarily moved out of the heap, so that the heap can be borrowed for
    /// marking.
    fn propagate(&mut self) -> Result<()> {
        while let Some((object, from)) = self.pending.pop() {
            self.heap.meter.charge(16)?;
            match object.view() {
                ValueView::Table(table) => {
                    let weakness = self.weakness(table);
                    let mut data = take(&mut self.heap.tables[table.0]);
                    self.visit_table(table, &mut data, weakness, from);
                    self.heap.tables[table.0] = data;
                }
                ValueView::Function(function) => {
                    let data = take(&mut self.heap.functions[function.0]);
                    let visited = self.visit_function(&data);
                    self.heap.functions[function.0] = data;
                    visited?;
                }
                ValueView::Thread(thread) => {
                    let Some(mut stack) = self.heap.threads[thread.0].stack.take() else { continue };
                    let visited = self.visit_stack(&mut stack);
                    self.heap.threads[thread.0].stack = Some(stack);
                    visited?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn weakness(&self, table: Table) -> WeakMode {
        /// Limits how much of `__mode` is scanned for each table. A real mode has only a few letters.
        const MODE_MAX_BYTES: usize = 64;
        let Some(mode) = self.heap.metamethod(table.into(), MetaField::Mode).as_str() else {
            return WeakMode::default();
        };
        let letters = self.heap.strings.text(mode).iter().take(MODE_MAX_BYTES).take_while(|&&byte| byte != 0);
        let has = |letter| letters.clone().any(|&byte| byte == letter);
        WeakMode { keys: has(b'k'), values: has(b'v') }
    }

    fn visit_table(&mut self, table: Table, data: &mut TableData, weakness: WeakMode, from: usize) {
        let array_len = data.array.len();
        let len = data.array.len() + data.nodes.slots.len();
        let to = len.min(from + ENTRIES_PER_VISIT);
        self.heap.meter.spend(4 * (to - from));
        if to < len {
            self.pending.push((table.into(), to));
        }
        if let (0, Some(metatable)) = (from, data.metatable) {
            self.mark(metatable.into());
            if weakness.keys || weakness.values {
                self.weak.push((table, weakness));
            }
        }
        for &value in &data.array[from.min(array_len)..to.min(array_len)] {
            self.mark_unless(weakness.values, value);
        }
        for node in &mut data.nodes.slots[from.saturating_sub(array_len)..to.saturating_sub(array_len)] {
            if node.value.is_nil() {
                node.key = node.key.to_dead_key();
            } else {
                self.mark_unless(weakness.keys, node.key);
                self.mark_unless(weakness.values, node.value);
            }
        }
    }

    fn visit_function(&mut self, function: &FunctionData) -> Result<()> {
        match function {
            FunctionData::Free => Ok(()),
            FunctionData::Native { state, .. } => self.mark_all(state),
            FunctionData::Lua(closure) => {
                self.mark(closure.environment.into());
                closure.upvalues.iter().for_each(|&upvalue| self.mark_upvalue(upvalue));
                self.visit_prototype(&closure.prototype)
            }
        }
    }

    fn mark_upvalue(&mut self, upvalue: u32) {
        self.heap.meter.spend(4);
        if self.heap.upvalues.mark(upvalue) {
            self.mark(match self.heap.upvalues[upvalue] {
                Upvalue::Open { thread, .. } => thread.into(),
                Upvalue::Closed(value) => value,
            });
        }
    }

    /// Marks the objects referenced by a prototype and its nested prototypes. The parser's nesting limit bounds the
    /// recursion depth.
    fn visit_prototype(&mut self, prototype: &Prototype) -> Result<()> {
        if prototype.marked_in.replace(self.heap.collections) == self.heap.collections {
            return Ok(());
        }
        self.heap.meter.charge(16 + prototype.locals.len())?;
        self.mark_string(prototype.source);
        self.mark_all(&prototype.constants)?;
        prototype.locals.iter().for_each(|local| self.mark_string(local.name));
        prototype.captures.iter().for_each(|capture| self.mark_string(capture.name));
        prototype.children.iter().try_for_each(|child| self.visit_prototype(child))
    }

    fn visit_stack(&mut self, stack: &mut Stack) -> Result<()> {
        stack.trim();
        self.heap.meter.spend(64);
        self.mark(stack.thread.into());
        self.mark(stack.globals.into());
        if let Some((resumer, _)) = stack.resumer {
            self.mark(resumer.into());
        }
        stack.frames.iter().for_each(|frame| self.mark(frame.function.into()));
        stack.open.iter().for_each(|open| self.mark_upvalue(open.upvalue));
        self.mark_all(&stack.values[..stack.top])
    }
}
