//! Sets of possible values for registers and variables, and the analysis' work budget.

use super::builtins::Builtin;
use foldhash::HashMap;
use std::rc::Rc;

/// The maximum number of steps before the analysis gives up. Each step costs a few nanoseconds and a few bytes of
/// memory.
const STEPS_MAX: usize = 4_000_000;
/// The maximum number of constants in a set. Beyond that, they are all replaced by [`AbstractValue::Unknown`].
const CONSTANTS_MAX: usize = 32;
/// The maximum number of members (*atoms*) in a set. The analysis gives up on larger sets, because building one takes
/// quadratic time.
const ATOMS_MAX: usize = 256;

/// A member of a value set. Nil and booleans are not tracked, because they cannot be called, indexed or passed to a
/// command.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum AbstractValue {
    /// Any string or number, any value that has escaped to unmodeled code, or any library function or table that cannot
    /// call commands.
    Unknown,
    DeclaredKey,
    /// A constant string, by its handle.
    Text(u32),
    /// A constant number, by its bits.
    Number(u64),
    /// Any table created by the table constructor with this index.
    Table(usize),
    /// Any closure of the function with this index.
    Function(usize),
    Builtin(Builtin),
}

/// The handle of a set. Equal sets have equal handles.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct ValueSet(u32);

impl ValueSet {
    pub(super) const EMPTY: ValueSet = ValueSet(0);
    pub(super) const UNKNOWN: ValueSet = ValueSet(1);
    pub(super) const DECLARED_KEY: ValueSet = ValueSet(2);
}

/// The possible values of an argument list or result list.
#[derive(Clone, PartialEq, Eq, Default)]
pub(super) struct ValueList {
    pub first: Vec<ValueSet>,
    /// The possible values at every position after `first`.
    pub rest: ValueSet,
    /// Whether the list always has exactly `first.len()` values. Otherwise, it may have more or fewer.
    pub is_exact: bool,
}

impl ValueList {
    pub(super) fn of(values: impl IntoIterator<Item = ValueSet>) -> ValueList {
        ValueList { first: Vec::from_iter(values), rest: ValueSet::EMPTY, is_exact: true }
    }

    pub(super) fn any_number_of(rest: ValueSet) -> ValueList {
        ValueList { rest, ..ValueList::default() }
    }

    pub(super) fn get(&self, position: usize) -> ValueSet {
        self.first.get(position).copied().unwrap_or(self.rest)
    }

    pub(super) fn skip(&self, count: usize) -> ValueList {
        ValueList { first: self.first.iter().skip(count).copied().collect(), ..*self }
    }

    pub(super) fn followed_by(mut self, other: ValueList) -> ValueList {
        debug_assert!(self.is_exact);
        self.first.extend(other.first);
        ValueList { first: self.first, ..other }
    }
}

pub(super) struct SetInterner {
    members: Vec<Rc<[AbstractValue]>>,
    handles: HashMap<Rc<[AbstractValue]>, ValueSet>,
    steps: usize,
    /// Whether a set has grown after it may have been read. If so, the analysis must walk all functions again.
    pub has_grown: bool,
}

impl SetInterner {
    pub(super) fn new() -> SetInterner {
        let mut sets =
            SetInterner { members: Vec::new(), handles: HashMap::default(), steps: 0, has_grown: false };
        for atoms in [&[][..], &[AbstractValue::Unknown], &[AbstractValue::DeclaredKey]] {
            sets.handle_of(atoms);
        }
        sets
    }

    /// Charges `steps` to the budget. Returns `None` if the budget is exhausted.
    pub(super) fn spend(&mut self, steps: usize) -> Option<()> {
        self.steps += steps;
        (self.steps <= STEPS_MAX).then_some(())
    }

    /// Interns a set and returns its handle. Requires: `atoms` is sorted and has no duplicates.
    fn handle_of(&mut self, atoms: &[AbstractValue]) -> ValueSet {
        self.steps += 4 * atoms.len();
        if let Some(&set) = self.handles.get(atoms) {
            return set;
        }
        let set = ValueSet(self.members.len() as u32);
        let atoms = Rc::<[AbstractValue]>::from(atoms);
        self.steps += 20;
        self.members.push(atoms.clone());
        self.handles.insert(atoms, set);
        set
    }

    pub(super) fn single(&mut self, atom: AbstractValue) -> ValueSet {
        self.handle_of(&[atom])
    }

    pub(super) fn atoms(&self, set: ValueSet) -> &[AbstractValue] {
        &self.members[set.0 as usize]
    }

    /// Like [`SetInterner::atoms`], but charges the work to the budget and returns an iterator that does not borrow
    /// `self`.
    pub(super) fn each(&mut self, set: ValueSet) -> Option<impl Iterator<Item = AbstractValue> + use<>> {
        let atoms = self.members[set.0 as usize].clone();
        self.spend(atoms.len()).map(|()| (0..atoms.len()).map(move |at| atoms[at]))
    }

    pub(super) fn union(&mut self, one: ValueSet, other: ValueSet) -> ValueSet {
        self.steps += 1;
        if one == other || other == ValueSet::EMPTY {
            return one;
        }
        if one == ValueSet::EMPTY {
            return other;
        }
        let mut atoms = [self.atoms(one), self.atoms(other)].concat();
        atoms.sort_unstable();
        atoms.dedup();
        let is_scalar = |atom: &AbstractValue| *atom < AbstractValue::Table(0);
        let scalars = atoms.partition_point(is_scalar);
        if atoms[0] == AbstractValue::Unknown || scalars > CONSTANTS_MAX {
            atoms.splice(..scalars, [AbstractValue::Unknown]);
        }
        if atoms.len() > ATOMS_MAX {
            self.steps += STEPS_MAX;
        }
        self.handle_of(&atoms)
    }

    pub(super) fn union_of_lists(&mut self, one: &ValueList, other: &ValueList) -> ValueList {
        let positions = 0..one.first.len().max(other.first.len());
        let first = positions.map(|at| self.union(one.get(at), other.get(at))).collect();
        ValueList { first, rest: self.union(one.rest, other.rest), is_exact: false }
    }

    /// Returns the union of the value sets at all positions in a list.
    pub(super) fn any_of(&mut self, list: &ValueList) -> ValueSet {
        list.first.iter().fold(list.rest, |all, &value| self.union(all, value))
    }

    pub(super) fn grow(&mut self, set: &mut ValueSet, more: ValueSet) {
        let grown = self.union(*set, more);
        self.has_grown |= std::mem::replace(set, grown) != grown;
    }

    pub(super) fn grow_list(&mut self, list: &mut ValueList, more: &ValueList) {
        let grown = self.union_of_lists(list, more);
        self.has_grown |= *list != grown;
        *list = grown;
    }
}
