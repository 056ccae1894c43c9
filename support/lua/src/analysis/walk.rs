//! One pass of the static analysis over a function's instructions, following both branches of every test. A value
//! *escapes* if it reaches code that the analysis does not model, such as a metamethod.

use super::sets::{AbstractValue, ValueList, ValueSet};
use super::{CHUNK, ScriptAnalysis, TableFacts};
use crate::code::{Instruction, Op, Operand, Prototype, UpvalueSource, VarargMode};
use crate::value::{Str, Value, ValueView};

/// The maximum number of table constructors per function that get their own abstract table. Further constructors share
/// the last abstract table, so that large data literals do not create huge value sets.
const CONSTRUCTORS_MAX: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct AbstractRegister {
    values: ValueSet,
    /// Whether a closure may have captured this register. If so, the register can also hold any value assigned to the
    /// captured [variable](super::CapturedVariable).
    is_captured: bool,
}

struct FunctionWalker<'a, 'l> {
    analysis: &'a mut ScriptAnalysis<'l>,
    function: usize,
    code: &'l Prototype,
    pc: usize,
    registers: Vec<AbstractRegister>,
    /// Whether control can fall through from the previous instruction.
    is_reached: bool,
    varargs: ValueList,
    /// The variable-length result list left by the previous instruction, and its first register.
    open: Option<(usize, ValueList)>,
}

impl ScriptAnalysis<'_> {
    pub(super) fn walk(&mut self, function: usize) -> Option<()> {
        self.sets.spend(1)?;
        let facts = &mut self.functions[function];
        let Some(parameters) = &facts.parameters else { return Some(()) };
        let code = facts.code;
        let count = usize::from(facts.code.parameters);
        let mut registers = vec![AbstractRegister::default(); code.registers.into()];
        (0..count).zip(&mut registers).for_each(|(at, register)| register.values = parameters.get(at));
        let varargs = parameters.skip(count);
        facts.callees.clear();
        facts.commands.clear();
        if code.varargs == VarargMode::Table {
            self.escape_all(&varargs)?;
            registers.get_mut(count)?.values = ValueSet::UNKNOWN;
        }
        FunctionWalker {
            analysis: self,
            function,
            code,
            pc: 0,
            registers,
            is_reached: true,
            varargs,
            open: None,
        }
        .run()
    }
}

impl FunctionWalker<'_, '_> {
    fn run(mut self) -> Option<()> {
        for (pc, &instruction) in self.code.code.iter().enumerate() {
            self.analysis.sets.spend(4)?;
            self.pc = pc;
            if self.analysis.functions[self.function].at_targets.contains_key(&pc) {
                if self.is_reached {
                    self.merge_into(pc)?;
                }
                self.registers.clone_from(&self.analysis.functions[self.function].at_targets[&pc]);
                self.is_reached = true;
            }
            if self.is_reached {
                self.step(instruction)?;
            }
        }
        Some(())
    }

    fn step(&mut self, i: Instruction) -> Option<()> {
        let a = usize::from(i.a);
        let b = usize::from(i.b);
        let c = usize::from(i.c);
        let value = match i.op.general() {
            Op::Move => self.get(b)?,
            Op::LoadConstant => self.constant(self.code.constants[i.x() as usize]),
            Op::GetUpvalue => {
                let variable = self.analysis.functions[self.function].upvalues[b];
                self.analysis.variables.get(&variable).copied().unwrap_or_default()
            }
            Op::GetGlobal => self.analysis.global(self.code.constants[i.x() as usize].as_str()?)?,
            op @ (Op::GetTable | Op::Method) => {
                let table = self.get(b)?;
                let name = self.name(i.operand_c())?;
                if op == Op::Method {
                    self.set(a + 1, table)?;
                }
                self.analysis.load(table, name)?
            }
            Op::NewTable => self.new_table(),
            // Both operands escape, because a metamethod of either one receives both.
            Op::Add | Op::Sub | Op::Mul | Op::Div | Op::Mod | Op::Pow => {
                self.escape([i.operand_b(), i.operand_c()]).map(|()| ValueSet::UNKNOWN)?
            }
            Op::Concat => self.escape((i.b..=i.c).map(Operand::Register)).map(|()| ValueSet::UNKNOWN)?,
            Op::Negate | Op::Length => ValueSet::UNKNOWN,
            Op::Not => ValueSet::EMPTY,
            _ => return self.statement(i, (a, b, c)),
        };
        self.set(a, value)
    }

    /// Returns the abstract table that represents the table constructor at the current instruction.
    fn new_table(&mut self) -> ValueSet {
        let ScriptAnalysis { functions, tables, sets, .. } = &mut *self.analysis;
        let constructors = &mut functions[self.function].constructors;
        let known =
            constructors.iter().find(|&&(pc, _)| pc == self.pc).or(constructors.get(CONSTRUCTORS_MAX - 1));
        let table = known.map(|&(_, table)| table).unwrap_or_else(|| {
            constructors.push((self.pc, tables.len()));
            tables.push(TableFacts::default());
            tables.len() - 1
        });
        sets.single(AbstractValue::Table(table))
    }

    /// Interprets an instruction that does more than set register `a`.
    fn statement(&mut self, i: Instruction, (a, b, c): (usize, usize, usize)) -> Option<()> {
        match i.op.general() {
            Op::LoadNil => (a..=b).try_for_each(|at| self.set(at, ValueSet::EMPTY))?,
            Op::SetUpvalue => {
                let value = self.get(a)?;
                let ScriptAnalysis { functions, variables, sets, .. } = &mut *self.analysis;
                sets.grow(variables.entry(functions[self.function].upvalues[b]).or_default(), value);
            }
            // Nothing to record: globals are read-only, so this instruction always fails at runtime.
            Op::SetGlobal => {}
            Op::SetTable => {
                let name = self.name(i.operand_b())?;
                let value = self.operand(i.operand_c())?;
                // Treat the key as known only if it is a constant operand. A register that appears to hold a single
                // string could also hold a boolean, which is a valid key but is not tracked.
                let name = name.filter(|_| matches!(i.operand_b(), Operand::Constant(_)));
                let table = self.get(a)?;
                self.analysis.store(table, name, value)?;
            }
            Op::SetList => {
                let table = self.get(a)?;
                let items = self.list(a + 1, (b != 0).then_some(b))?;
                let value = self.analysis.sets.any_of(&items);
                self.analysis.store(table, None, value)?;
            }
            op @ (Op::Call | Op::TailCall) => {
                let callee = self.get(a)?;
                let arguments = self.list(a + 1, b.checked_sub(1))?;
                let results = self.analysis.call(self.function, callee, &arguments)?;
                if op == Op::TailCall {
                    return self.leave(&results);
                }
                self.set_list(a, c.checked_sub(1), results)?;
            }
            Op::Return => self.list(a, b.checked_sub(1)).and_then(|results| self.leave(&results))?,
            Op::Vararg => self.set_list(a, b.checked_sub(1), self.varargs.clone())?,
            Op::Closure => self.closure(a, i.x() as usize)?,
            Op::Close => {
                for at in a..self.registers.len() {
                    self.registers[at] = AbstractRegister { values: self.get(at)?, is_captured: false };
                }
            }
            _ => self.jump(i, (a, b, c))?,
        }
        Some(())
    }

    /// Interprets an instruction that can branch.
    fn jump(&mut self, i: Instruction, (a, b, c): (usize, usize, usize)) -> Option<()> {
        match i.op.general() {
            Op::LoadBool => {
                self.set(a, ValueSet::EMPTY)?;
                self.is_reached = false;
                self.branch(i.c.into())
            }
            Op::Jump | Op::ForPrepare => {
                self.is_reached = false;
                self.branch(i.x())
            }
            Op::ForLoop => self.set(a + 3, ValueSet::UNKNOWN).and_then(|()| self.branch(i.x())),
            // The operands need not be marked as escaped. A comparison calls a metamethod only if both operands have
            // it, and such operands already escaped when they were passed to `setmetatable`.
            Op::Equal | Op::Less | Op::LessEqual | Op::Test => self.branch(1),
            Op::TestSet => {
                self.branch(1)?;
                let value = if c == 0 { ValueSet::EMPTY } else { self.get(b)? };
                self.set(a, value)
            }
            Op::ForIn => {
                let iterator = self.get(a)?;
                let arguments = self.list(a + 1, Some(2))?;
                let results = self.analysis.call(self.function, iterator, &arguments)?;
                self.set(a + 2, results.get(0))?;
                self.set_list(a + 3, Some(c), results)?;
                self.branch(1)
            }
            _ => None,
        }
    }

    /// Records a possible jump by `distance`, relative to the next instruction.
    fn branch(&mut self, distance: i32) -> Option<()> {
        let has_grown = self.merge_into((self.pc + 1).checked_add_signed(distance as isize)?)?;
        self.analysis.sets.has_grown |= has_grown && distance < 0;
        Some(())
    }

    /// Merges the current registers into the state at `target`. Returns whether that state grew.
    fn merge_into(&mut self, target: usize) -> Option<bool> {
        let ScriptAnalysis { functions, sets, .. } = &mut *self.analysis;
        let known = functions[self.function].at_targets.entry(target).or_default();
        let mut has_grown = known.is_empty();
        known.resize(self.registers.len(), AbstractRegister::default());
        for (known, own) in known.iter_mut().zip(&self.registers) {
            let values = sets.union(known.values, own.values);
            let merged = AbstractRegister { values, is_captured: known.is_captured || own.is_captured };
            has_grown |= std::mem::replace(known, merged) != merged;
        }
        sets.spend(1).map(|()| has_grown)
    }

    fn leave(&mut self, results: &ValueList) -> Option<()> {
        self.is_reached = false;
        let facts = &mut self.analysis.functions[self.function];
        // The outermost function returns only to the host, so its results need no tracking.
        if self.function != CHUNK {
            self.analysis.sets.grow_list(&mut facts.results, results);
        }
        if facts.has_escaped { self.analysis.escape_all(results) } else { Some(()) }
    }

    fn closure(&mut self, a: usize, child: usize) -> Option<()> {
        let function = AbstractValue::Function(self.analysis.functions[self.function].first_child + child);
        let function = self.analysis.sets.single(function);
        self.set(a, function)?;
        for capture in self.code.children[child].captures.iter() {
            let UpvalueSource::Register(at) = capture.origin else { continue };
            let register = self.registers.get_mut(usize::from(at))?;
            register.is_captured = true;
            let values = register.values;
            self.set(at.into(), values)?;
        }
        Some(())
    }

    fn get(&mut self, at: usize) -> Option<ValueSet> {
        let AbstractRegister { values, is_captured } = *self.registers.get(at)?;
        let shared = is_captured.then(|| self.analysis.variables.get(&(self.function, at)).copied());
        Some(self.analysis.sets.union(values, shared.flatten().unwrap_or_default()))
    }

    fn set(&mut self, at: usize, values: ValueSet) -> Option<()> {
        let register = self.registers.get_mut(at)?;
        register.values = values;
        if register.is_captured {
            self.analysis.sets.grow(self.analysis.variables.entry((self.function, at)).or_default(), values);
        }
        Some(())
    }

    /// Returns the values of `count` registers starting at `from`. If `count` is `None`, returns all values up to the
    /// top of the stack.
    fn list(&mut self, from: usize, count: Option<usize>) -> Option<ValueList> {
        let (end, open) =
            count.map(|count| (from + count, ValueList::of([]))).or_else(|| self.open.take())?;
        let first: Vec<ValueSet> = (from..end).map(|at| self.get(at)).collect::<Option<_>>()?;
        Some(ValueList::of(first).followed_by(open))
    }

    /// Assigns `values` to `count` registers starting at `from`. If `count` is `None`, saves the whole list for the
    /// next instruction.
    fn set_list(&mut self, from: usize, count: Option<usize>, values: ValueList) -> Option<()> {
        self.analysis.sets.spend(values.first.len())?;
        match count {
            Some(count) => (0..count).try_for_each(|at| self.set(from + at, values.get(at)))?,
            None => self.open = Some((from, values)),
        }
        Some(())
    }

    fn constant(&mut self, value: Value) -> ValueSet {
        match value.view() {
            ValueView::Str(text) => self.analysis.sets.single(AbstractValue::Text(text.0)),
            ValueView::Number(number) => self.analysis.sets.single(AbstractValue::Number(number.to_bits())),
            _ => ValueSet::EMPTY,
        }
    }

    fn operand(&mut self, operand: Operand) -> Option<ValueSet> {
        match operand {
            Operand::Register(at) => self.get(at.into()),
            Operand::Constant(at) => Some(self.constant(self.code.constants[usize::from(at)])),
        }
    }

    fn escape(&mut self, operands: impl IntoIterator<Item = Operand>) -> Option<()> {
        let mut operands = operands.into_iter();
        operands.try_for_each(|operand| self.operand(operand).and_then(|values| self.analysis.escape(values)))
    }

    /// Marks a table key as escaped. If the key's only tracked value is a constant string, returns that string.
    fn name(&mut self, key: Operand) -> Option<Option<Str>> {
        let values = self.operand(key)?;
        self.analysis.escape(values)?;
        Some(if let [AbstractValue::Text(text)] = self.analysis.sets.atoms(values) {
            Some(Str(*text))
        } else {
            None
        })
    }
}
