//! The API through which the host and native functions use a Lua state.

use crate::heap::objects::{Closure, FunctionData};
use crate::heap::roots::Root;
use crate::heap::strings::StringBytes;
use crate::meter::MeteredVec;
use crate::value::{Function, Result, Str, Table, Value, ValueView};
use crate::{LineHook, Lua, compiler, number};
use std::rc::Rc;

/// Resource limits and garbage collection.
impl Lua {
    /// Sets the total memory limit. Allocations beyond it fail with [`crate::Error::Memory`].
    pub fn set_memory_limit(&mut self, bytes: usize) {
        self.meter.limit_bytes.set(bytes.min(isize::MAX as usize));
    }

    /// Returns the memory usage in bytes, as counted against the limit.
    pub fn used_memory(&self) -> usize {
        self.meter.used_bytes()
    }

    /// Sets the poll callback, which receives the memory usage in bytes. It runs about once per millisecond of work, or
    /// more often, and can abort the script by returning [`crate::Error::Interrupted`].
    pub fn set_poll(&mut self, poll: impl FnMut(usize) -> Result<()> + 'static) {
        *self.meter.poll.borrow_mut() = Some(Box::new(poll));
    }

    /// Accounts for `steps` of work, and runs the poll callback if it is due. A step is roughly the cost of executing
    /// one instruction or copying 16 bytes.
    #[inline]
    pub fn charge(&self, steps: usize) -> Result<()> {
        self.meter.charge(steps)
    }

    pub fn set_line_hook(&mut self, hook: Option<LineHook>) {
        self.line_hook = hook;
        self.is_hook_replaced = true;
    }

    /// Runs a full garbage collection.
    #[cold]
    pub fn collect(&mut self) -> Result<()> {
        self.workspace.trim();
        self.heap.collect(&mut self.stack)
    }

    /// Protects a value from garbage collection until the returned root is dropped.
    pub fn root(&self, value: impl Into<Value>) -> Root {
        Root::new(&self.heap.roots, value.into())
    }
}

/// Strings.
impl Lua {
    #[inline]
    pub fn string(&mut self, bytes: &[u8]) -> Result<Str> {
        self.heap.strings.intern(bytes)
    }

    #[inline]
    pub fn bytes(&self, string: Str) -> &[u8] {
        self.heap.strings.text(string)
    }

    #[inline]
    pub fn text(&self, string: Str) -> StringBytes {
        self.heap.strings.text(string).clone()
    }

    #[inline]
    pub fn buffer(&self) -> MeteredVec {
        MeteredVec::new(&self.meter)
    }

    #[inline]
    pub fn buffer_of<T: Copy>(&self) -> MeteredVec<T> {
        MeteredVec::new(&self.meter)
    }

    /// Converts a buffer into a Lua string.
    pub fn finish(&mut self, buffer: MeteredVec) -> Result<Str> {
        self.heap.strings.intern_buffer(buffer)
    }

    /// Appends a string or number to a buffer. Returns false for any other type.
    #[inline]
    pub fn append(&self, buffer: &mut MeteredVec, value: Value) -> Result<bool> {
        match value.view() {
            ValueView::Str(string) => buffer.extend(self.bytes(string))?,
            ValueView::Number(number) => {
                self.meter.spend(16);
                buffer.extend(&number::format(number))?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Converts a number or a numeric string to a number.
    #[inline]
    pub fn to_number(&self, value: Value) -> Option<f64> {
        value.as_number().or_else(|| self.parse_number(value.as_str()?))
    }

    fn parse_number(&self, string: Str) -> Option<f64> {
        let bytes = self.bytes(string);
        self.meter.spend(bytes.len());
        number::parse(bytes)
    }

    /// Converts a string or number to a string. Returns `None` for other types.
    #[inline]
    pub fn to_str(&mut self, value: Value) -> Result<Option<Str>> {
        match value.as_number() {
            Some(number) => self.string(&number::format(number)).map(Some),
            None => Ok(value.as_str()),
        }
    }
}

/// Tables. The `raw_*` methods, `field` and `set_field` ignore metatables.
impl Lua {
    /// Creates a table with capacity for the keys 1 to `array_len`, plus `hash_len` other keys.
    #[inline]
    pub fn table(&mut self, array_len: usize, hash_len: usize) -> Result<Table> {
        self.heap.new_table(array_len, hash_len)
    }

    #[inline]
    pub fn raw_get(&self, table: Table, key: impl Into<Value>) -> Value {
        self.heap.tables[table.0].get(key.into(), &self.heap.strings)
    }

    #[inline]
    pub fn raw_get_index(&self, table: Table, index: usize) -> Value {
        self.heap.tables[table.0].get_index(index, &self.heap.strings)
    }

    pub fn field(&self, table: Table, name: &str) -> Value {
        self.heap.strings.find(name.as_bytes()).map_or(Value::NIL, |name| self.raw_get(table, name))
    }

    #[inline]
    pub fn raw_set(&mut self, table: Table, key: impl Into<Value>, value: impl Into<Value>) -> Result<()> {
        self.store(table, key.into(), value.into())
    }

    fn store(&mut self, table: Table, key: Value, value: Value) -> Result<()> {
        self.check_writable(table)?;
        if !key.is_valid_key() {
            return Err(self.runtime_error(if key.is_nil() {
                "table index is nil"
            } else {
                "table index is NaN"
            }));
        }
        self.heap.tables[table.0].set(key, value, &self.heap.strings, &self.meter)
    }

    #[inline]
    pub fn raw_set_index(&mut self, table: Table, index: usize, value: impl Into<Value>) -> Result<()> {
        let data = &mut self.heap.tables[table.0];
        match data.array.get_mut(index.wrapping_sub(1)) {
            Some(slot) if !data.is_readonly => *slot = value.into(),
            _ => self.store(table, index.into(), value.into())?,
        }
        Ok(())
    }

    pub fn set_field(&mut self, table: Table, name: &str, value: impl Into<Value>) -> Result<()> {
        let name = self.string(name.as_bytes())?;
        self.raw_set(table, name, value)
    }

    /// Returns `#table`.
    #[inline]
    pub fn raw_len(&self, table: Table) -> usize {
        self.heap.tables[table.0].border(&self.heap.strings, &self.meter)
    }

    /// Returns the next key and value in `pairs` order. Start with a `cursor` of 0.
    #[inline]
    pub fn next_entry(&self, table: Table, cursor: &mut usize) -> Result<Option<(Value, Value)>> {
        self.meter.charge(1)?;
        self.heap.tables[table.0].next(cursor, &self.meter)
    }

    #[inline]
    pub fn metatable(&self, value: impl Into<Value>) -> Option<Table> {
        self.heap.metatable(value.into())
    }

    pub fn set_metatable(&mut self, table: Table, metatable: Option<Table>) -> Result<()> {
        self.check_writable(table)?;
        self.heap.tables[table.0].metatable = metatable;
        Ok(())
    }

    pub fn string_metatable(&self) -> Table {
        self.heap.fixed.string_metatable
    }

    /// Sets the read-only flag. Writing to a read-only table or replacing its metatable fails, even with raw access.
    #[inline]
    pub fn set_readonly(&mut self, table: Table, is_readonly: bool) {
        self.heap.tables[table.0].is_readonly = is_readonly;
    }

    #[inline]
    pub fn is_readonly(&self, table: Table) -> bool {
        self.heap.tables[table.0].is_readonly
    }

    /// Returns the running coroutine's globals, which become the environment of newly loaded chunks.
    #[inline]
    pub fn globals(&self) -> Table {
        self.stack.globals
    }

    pub fn set_globals(&mut self, globals: Table) {
        self.stack.globals = globals;
    }
}

/// Functions.
impl Lua {
    /// Compiles source code. A syntax error is raised as a string.
    pub fn load(&mut self, source: &[u8], chunk_name: &[u8]) -> Result<Function> {
        let prototype =
            compiler::compile(source, chunk_name, self.native_depth, &mut self.heap, &self.meter)?;
        let closure = Closure { prototype, environment: self.globals(), upvalues: Box::default() };
        self.heap.new_function(FunctionData::Lua(closure))
    }

    /// Returns the environment of a Lua function.
    pub fn environment(&self, function: Function) -> Option<Table> {
        self.heap.functions[function.0].closure().map(|closure| closure.environment)
    }

    /// Sets the environment of a Lua function. Does nothing for a native function, which has no environment.
    pub fn set_environment(&mut self, function: Function, environment: Table) {
        if let FunctionData::Lua(closure) = &mut self.heap.functions[function.0] {
            closure.environment = environment;
        }
    }

    /// Creates a native function. `body` must push its results and return how many it pushed.
    pub fn function(&mut self, body: impl Fn(&mut Lua) -> Result<usize> + 'static) -> Result<Function> {
        self.heap.new_function(FunctionData::Native {
            body: Rc::new(body),
            state: Box::default(),
            shortcut: None,
        })
    }

    /// Creates a native function and stores it in `table` under `name`.
    pub fn register(
        &mut self,
        table: Table,
        name: &str,
        body: impl Fn(&mut Lua) -> Result<usize> + 'static,
    ) -> Result<()> {
        let function = self.function(body)?;
        self.set_field(table, name, function)
    }

    /// Creates a native function whose `state` persists between calls, like the upvalues of a C closure.
    pub(crate) fn function_with_state(
        &mut self,
        body: fn(&mut Lua) -> Result<usize>,
        state: &[Value],
    ) -> Result<Function> {
        self.heap.new_function(FunctionData::Native {
            body: Rc::new(body),
            state: state.into(),
            shortcut: None,
        })
    }

    /// Returns the persistent state of the running native function.
    pub(crate) fn state(&mut self) -> &mut [Value] {
        match &mut self.heap.functions[self.stack.frame().function.0] {
            FunctionData::Native { state, .. } => state,
            _ => &mut [],
        }
    }
}

/// The stack.
impl Lua {
    #[inline]
    pub fn push(&mut self, value: impl Into<Value>) -> Result<()> {
        self.stack.push(value.into())
    }

    /// Pushes the only result of a native function, and returns 1.
    #[inline]
    pub fn return_value(&mut self, value: impl Into<Value>) -> Result<usize> {
        self.stack.push(value.into()).map(|()| 1)
    }

    /// Pushes the results of a native function, and returns how many there are.
    #[inline]
    pub fn return_values(&mut self, values: &[Value]) -> Result<usize> {
        values.iter().try_for_each(|&value| self.stack.push(value)).map(|()| values.len())
    }

    /// Pushes a string as the only result of a native function, and returns 1.
    pub fn return_bytes(&mut self, bytes: &[u8]) -> Result<usize> {
        let string = self.string(bytes)?;
        self.return_value(string)
    }

    /// Pushes the bytes of a buffer as the only result of a native function, and returns 1.
    pub fn return_buffer(&mut self, buffer: MeteredVec) -> Result<usize> {
        let string = self.finish(buffer)?;
        self.return_value(string)
    }

    /// Removes and returns the top value. Requires: the caller has pushed a value.
    #[inline]
    pub fn pop(&mut self) -> Value {
        self.stack.top -= 1;
        self.stack.values[self.stack.top]
    }

    /// Returns the position at which the next value is pushed.
    #[inline]
    pub fn top(&self) -> usize {
        self.stack.top
    }

    /// Returns the value at a stack position. Requires: `position` is below the top.
    #[inline]
    pub fn at(&self, position: usize) -> Value {
        self.stack.values[position]
    }
}

/// The running native function's arguments, numbered from 1. Error messages match Lua's `luaL_check*` functions.
impl Lua {
    #[inline]
    pub fn args(&self) -> &[Value] {
        let frame = self.stack.frames.last();
        frame
            .and_then(|frame| self.stack.values.get(frame.base as usize..frame.end as usize))
            .unwrap_or_default()
    }

    #[inline]
    pub fn arg_count(&self) -> usize {
        self.stack.frames.last().map_or(0, |frame| (frame.end - frame.base) as usize)
    }

    /// Returns argument `number`, or nil if it is absent.
    #[inline]
    pub fn arg(&self, number: usize) -> Value {
        self.args().get(number.wrapping_sub(1)).copied().unwrap_or(Value::NIL)
    }

    #[inline]
    pub fn check_any(&mut self, number: usize) -> Result<Value> {
        if number > self.arg_count() {
            Err(self.arg_error(number, "value expected"))
        } else {
            Ok(self.arg(number))
        }
    }

    #[inline]
    pub fn check_number(&mut self, number: usize) -> Result<f64> {
        self.to_number(self.arg(number)).ok_or_else(|| self.type_error(number, "number"))
    }

    #[inline]
    pub fn check_integer(&mut self, number: usize) -> Result<i64> {
        self.check_number(number).map(number::to_integer)
    }

    /// Returns an integer argument truncated to its low 32 bits, like `luaL_checkint`.
    #[inline]
    pub fn check_int(&mut self, number: usize) -> Result<i32> {
        self.check_integer(number).map(|integer| integer as i32)
    }

    #[inline]
    pub fn opt_integer(&mut self, number: usize, default: i64) -> Result<i64> {
        if self.arg(number).is_nil() { Ok(default) } else { self.check_integer(number) }
    }

    #[inline]
    pub fn opt_int(&mut self, number: usize, default: i32) -> Result<i32> {
        self.opt_integer(number, default.into()).map(|integer| integer as i32)
    }

    /// Returns a string argument. A number argument is converted to a string in place.
    #[inline]
    pub fn check_str(&mut self, number: usize) -> Result<Str> {
        self.arg(number).as_str().map_or_else(|| self.convert_arg(number), Ok)
    }

    fn convert_arg(&mut self, number: usize) -> Result<Str> {
        let string = self.to_str(self.arg(number))?.ok_or_else(|| self.type_error(number, "string"))?;
        let position = self.stack.frame().base as usize + number - 1;
        self.stack.values[position] = string.into();
        Ok(string)
    }

    #[inline]
    pub fn check_text(&mut self, number: usize) -> Result<StringBytes> {
        self.check_str(number).map(|string| self.text(string))
    }

    #[inline]
    pub fn opt_str(&mut self, number: usize) -> Result<Option<Str>> {
        if self.arg(number).is_nil() { Ok(None) } else { self.check_str(number).map(Some) }
    }

    #[inline]
    pub fn check_table(&mut self, number: usize) -> Result<Table> {
        self.arg(number).as_table().ok_or_else(|| self.type_error(number, "table"))
    }

    #[inline]
    pub fn check_function(&mut self, number: usize) -> Result<Function> {
        self.arg(number).as_function().ok_or_else(|| self.type_error(number, "function"))
    }
}
