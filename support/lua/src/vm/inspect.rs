//! Describes the calls on the stack, for error messages and debuggers.

use crate::Lua;
use crate::code::{Op, Operand, Prototype};
use crate::compiler::short_source;
use crate::heap::stack::Frame;
use crate::heap::strings::StringBytes;
use crate::value::{Function, Str, Value};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FrameKind {
    Lua,
    /// The main function of a chunk.
    Main,
    Native,
    /// A call that a tail call has replaced.
    Tail,
}

/// Information about a call frame, like the result of `debug.getinfo`.
pub struct FrameInfo {
    pub kind: FrameKind,
    /// The name of the chunk.
    pub source: StringBytes,
    /// The shortened chunk name used in error messages.
    pub short_source: Vec<u8>,
    pub line: Option<u32>,
    pub line_defined: u32,
    /// The name by which the function was called.
    pub name: Option<StringBytes>,
    pub function: Option<Function>,
}

/// What a stack level refers to: a real frame, or one that a tail call replaced.
#[derive(Clone, Copy)]
pub(crate) enum StackLevel {
    /// The frame with this index.
    Frame(usize),
    Tail,
}

/// The variable that a value came from.
#[derive(Clone, Copy)]
pub(crate) struct VariableInfo {
    /// "local", "global", "upvalue", "field" or "method".
    pub kind: &'static str,
    /// The variable's name, or `None` for a field or method whose key is not a constant string.
    pub name: Option<Str>,
}

impl Frame {
    /// Returns the position of the current instruction.
    fn current_pc(&self) -> usize {
        (self.pc as usize).saturating_sub(1)
    }
}

impl Lua {
    /// Describes a call. Level 0 is the innermost.
    pub fn frame(&self, level: usize) -> Option<FrameInfo> {
        let without_code = |kind, source: &[u8]| FrameInfo {
            kind,
            source: StringBytes::new(source),
            short_source: short_source(source, false),
            line: None,
            line_defined: 0,
            name: None,
            function: None,
        };
        let StackLevel::Frame(index) = self.level(level)? else {
            return Some(without_code(FrameKind::Tail, b"=(tail call)"));
        };
        let frame = &self.stack.frames[index];
        let mut info = without_code(FrameKind::Native, b"=[C]");
        info.function = Some(frame.function);
        info.name = self.callee_name(index).map(|variable| self.name_of(variable));
        if let Some(prototype) = self.prototype_of(frame) {
            info.kind = if prototype.line_defined == 0 { FrameKind::Main } else { FrameKind::Lua };
            info.source = self.text(prototype.source);
            info.short_source = short_source(&info.source, false);
            info.line = Some(prototype.lines[frame.current_pc()]);
            info.line_defined = prototype.line_defined;
        }
        Some(info)
    }

    /// Returns the names and values of the local variables of a call, in the order of their declarations. The names
    /// of a loop's hidden variables begin with a parenthesis.
    pub fn locals(&self, level: usize) -> Vec<(StringBytes, Value)> {
        let Some(StackLevel::Frame(index)) = self.level(level) else { return Vec::new() };
        let frame = &self.stack.frames[index];
        let Some(prototype) = self.prototype_of(frame) else { return Vec::new() };
        let locals = prototype.locals_at(frame.current_pc()).zip(&self.stack.values[frame.base as usize..]);
        locals.map(|(local, &value)| (self.text(local.name), value)).collect()
    }

    pub(crate) fn level(&self, mut level: usize) -> Option<StackLevel> {
        for (index, frame) in self.stack.frames.iter().enumerate().rev() {
            self.meter.spend(1);
            if level == 0 {
                return Some(StackLevel::Frame(index));
            } else if level <= frame.tail_calls as usize {
                return Some(StackLevel::Tail);
            }
            level -= 1 + frame.tail_calls as usize;
        }
        None
    }

    #[inline]
    pub(crate) fn prototype_of(&self, frame: &Frame) -> Option<&Prototype> {
        self.heap.functions[frame.function.0].closure().map(|closure| &*closure.prototype)
    }

    /// Returns the error message prefix for a stack level, such as `name:3: `. Empty if that level is not a Lua
    /// function.
    pub fn position(&self, level: usize) -> Vec<u8> {
        let Some(StackLevel::Frame(index)) = self.level(level) else { return Vec::new() };
        let frame = &self.stack.frames[index];
        let Some(prototype) = self.prototype_of(frame) else { return Vec::new() };
        let mut text = short_source(self.bytes(prototype.source), false);
        text.extend_from_slice(format!(":{}: ", prototype.lines[frame.current_pc()]).as_bytes());
        text
    }

    pub(crate) fn name_of(&self, variable: VariableInfo) -> StringBytes {
        variable.name.map_or_else(|| StringBytes::new(b"?"), |name| self.text(name))
    }

    /// Returns the variable that the caller used to call the function in frame `index`, if it can be determined.
    pub(crate) fn callee_name(&self, index: usize) -> Option<VariableInfo> {
        if self.stack.frames[index].tail_calls > 0 {
            return None;
        }
        let caller = &self.stack.frames[index.checked_sub(1)?];
        let instruction = self.prototype_of(caller)?.code[caller.current_pc()];
        let is_call = matches!(instruction.op, Op::Call | Op::TailCall | Op::ForIn);
        if is_call { self.variable_in(caller, instruction.a) } else { None }
    }

    /// Returns the variable whose value a register holds.
    pub(crate) fn variable_in(&self, frame: &Frame, mut register: u8) -> Option<VariableInfo> {
        let prototype = self.prototype_of(frame)?;
        let pc = frame.current_pc();
        let constant = |index: usize| prototype.constants[index].as_str();
        loop {
            self.meter.spend(pc + prototype.locals.len());
            if let Some(local) = prototype.locals_at(pc).nth(register.into()) {
                return Some(VariableInfo { kind: "local", name: Some(local.name) });
            }
            let writer = prototype.code[last_writer(prototype, pc, register)?];
            let key = match writer.operand_c() {
                Operand::Constant(index) => constant(index.into()),
                Operand::Register(_) => None,
            };
            let (kind, name) = match writer.op.general() {
                Op::Move if writer.b < writer.a => {
                    register = writer.b;
                    continue;
                }
                Op::GetGlobal => ("global", constant(writer.x() as usize)),
                Op::GetUpvalue => ("upvalue", Some(prototype.captures[usize::from(writer.b)].name)),
                Op::GetTable => ("field", key),
                Op::Method => ("method", key),
                _ => return None,
            };
            return Some(VariableInfo { kind, name });
        }
    }
}

/// Returns the position of the last instruction before `end` that writes to `register`. Assumes that every forward jump
/// is taken, unless it would go past `end`.
fn last_writer(prototype: &Prototype, end: usize, register: u8) -> Option<usize> {
    let mut pc = 0;
    let mut last = None;
    while pc < end {
        let instruction = prototype.code[pc];
        let a = instruction.a;
        let writes = match instruction.op.general() {
            Op::LoadNil => (a..=instruction.b).contains(&register),
            Op::Method => (a..=a + 1).contains(&register),
            Op::Call | Op::TailCall => register >= a,
            Op::ForIn => register >= a + 2,
            Op::SetUpvalue | Op::SetGlobal | Op::SetTable | Op::SetList | Op::Close | Op::Return => false,
            Op::Jump | Op::Equal | Op::Less | Op::LessEqual => false,
            _ => register == a,
        };
        if writes {
            last = Some(pc);
        }
        pc += 1;
        if matches!(instruction.op, Op::Jump | Op::ForPrepare)
            && let Ok(distance) = usize::try_from(instruction.x())
            && pc + distance <= end
        {
            pc += distance;
        }
    }
    last
}
