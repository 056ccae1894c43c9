//! Jumps whose targets are not known yet.
//!
//! Such jumps form a linked list through their offsets: each points to the next, and the last to itself. A jump that
//! follows an [`Op::TestSet`] *carries a value*: when it is taken, the tested value becomes the result of the
//! expression, as in `a or b`.

use super::Compiler;
use crate::code::{Instruction, Op};
use crate::value::Result;

/// A list of unpatched jumps, represented by the position of the first one. `None` is the empty list.
pub(super) type JumpList = Option<usize>;

/// The jump offset that marks the end of a list.
pub(super) const LIST_END: i32 = -1;

const DISTANCE_MAX: usize = (1 << 17) - 1;

impl Compiler<'_> {
    /// Emits a jump without a target. Pending jumps to this position join the new jump's list, so that they go directly
    /// to its eventual target.
    pub(super) fn emit_jump(&mut self) -> Result<usize> {
        let pending = self.function.pending_jumps.take();
        let jump = self.emit_x(Op::Jump, 0, LIST_END)?;
        self.join_jumps(Some(jump), pending)?;
        Ok(jump)
    }

    /// Emits a test and its jump, and returns the position of the jump.
    pub(super) fn emit_test(&mut self, test: Instruction) -> Result<usize> {
        self.emit_instruction(test)?;
        self.emit_jump()
    }

    /// Marks the next instruction as a jump target, and returns its position.
    pub(super) fn label(&mut self) -> usize {
        let pc = self.pc();
        self.function.last_target = Some(pc);
        pc
    }

    pub(super) fn set_target(&mut self, jump: usize, target: usize) -> Result<()> {
        if target.abs_diff(jump + 1) > DISTANCE_MAX {
            return self.fail("control structure too long");
        }
        self.instruction(jump).set_x((target as isize - (jump as isize + 1)) as i32);
        Ok(())
    }

    fn next_jump(&mut self, jump: usize) -> Result<JumpList> {
        self.lexer.meter.charge(1)?;
        let distance = self.instruction(jump).x();
        Ok((distance != LIST_END).then(|| (jump + 1).wrapping_add_signed(distance as isize)))
    }

    /// Concatenates two jump lists.
    pub(super) fn join_jumps(&mut self, first: JumpList, second: JumpList) -> Result<JumpList> {
        let (Some(mut last), Some(second)) = (first, second) else { return Ok(first.or(second)) };
        while let Some(next) = self.next_jump(last)? {
            last = next;
        }
        self.set_target(last, second)?;
        Ok(first)
    }

    /// Returns the test that controls a jump, or the jump itself if it is unconditional.
    pub(super) fn test_of(&mut self, jump: usize) -> &mut Instruction {
        let is_conditional = jump > 0 && self.instruction(jump - 1).op.is_test();
        self.instruction(jump - usize::from(is_conditional))
    }

    /// Whether a list has a jump that carries no value.
    pub(super) fn lacks_value(&mut self, mut list: JumpList) -> Result<bool> {
        while let Some(jump) = list {
            if self.test_of(jump).op != Op::TestSet {
                return Ok(true);
            }
            list = self.next_jump(jump)?;
        }
        Ok(false)
    }

    /// Makes a jump store its tested value in `register`, or discard the value if `register` is `None`. Returns whether
    /// the jump carried a value.
    fn deliver_value(&mut self, jump: usize, register: Option<u8>) -> bool {
        let test = self.test_of(jump);
        if test.op != Op::TestSet {
            return false;
        }
        match register {
            Some(register) if register != test.b => test.a = register,
            _ => *test = Instruction::new(Op::Test, test.b, 0, test.c),
        }
        true
    }

    pub(super) fn drop_values(&mut self, mut list: JumpList) -> Result<()> {
        while let Some(jump) = list {
            self.deliver_value(jump, None);
            list = self.next_jump(jump)?;
        }
        Ok(())
    }

    /// Patches jumps that carry a value to target `with_value`, and the others to target `without_value`.
    pub(super) fn patch_with_values(
        &mut self,
        mut list: JumpList,
        register: Option<u8>,
        with_value: usize,
        without_value: usize,
    ) -> Result<()> {
        while let Some(jump) = list {
            list = self.next_jump(jump)?;
            let has_value = self.deliver_value(jump, register);
            self.set_target(jump, if has_value { with_value } else { without_value })?;
        }
        Ok(())
    }

    pub(super) fn patch(&mut self, list: JumpList, target: usize) -> Result<()> {
        if target == self.pc() {
            self.patch_to_here(list)
        } else {
            self.patch_with_values(list, None, target, target)
        }
    }

    /// Patches jumps to target the next instruction.
    pub(super) fn patch_to_here(&mut self, list: JumpList) -> Result<()> {
        self.label();
        self.function.pending_jumps = self.join_jumps(self.function.pending_jumps, list)?;
        Ok(())
    }

    pub(super) fn resolve_pending_jumps(&mut self) -> Result<()> {
        let pending = self.function.pending_jumps.take();
        self.patch_with_values(pending, None, self.pc(), self.pc())
    }
}
