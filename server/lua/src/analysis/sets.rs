//! Sets of possible values for registers and variables, and the analysis' work budget.

use super::builtins::Builtin;
use foldhash::HashMap;
use std::rc::Rc;

/// The maximum number of steps before the analysis gives up. Each step costs a few nanoseconds and bytes.
const STEPS_MAX: usize = 4_000_000;
/// A set with more constants than this replaces them with [`Atom::Unknown`].
const CONSTANTS_MAX: usize = 32;
/// The analysis gives up on larger sets, because building one takes quadratic time.
const ATOMS_MAX: usize = 256;

/// A member of a value set. Nil and booleans are not tracked, because they cannot be called, indexed or passed to a
/// command.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Atom {
    /// Any string or number, any value that has escaped, or a part of the library that cannot call commands.
    Unknown,
    DeclaredKey,
    /// A constant string, by its handle.
    Text(u32),
    /// A constant number, by its bits.
    Number(u64),
    /// Any table that one constructor creates.
    Table(usize),
    /// Any closure of one function.
    Function(usize),
    Builtin(Builtin),
}

/// The handle of a set. Equal sets have equal handles.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Set(u32);

impl Set {
    pub(super) const EMPTY: Set = Set(0);
    pub(super) const UNKNOWN: Set = Set(1);
    pub(super) const DECLARED_KEY: Set = Set(2);
}

/// The possible values of an argument list or result list.
#[derive(Clone, PartialEq, Eq, Default)]
pub(super) struct List {
    pub first: Vec<Set>,
    /// The possible values at every position after `first`.
    pub rest: Set,
    /// Whether the list always has exactly `first.len()` values. Otherwise, it may have more or fewer.
    pub is_exact: bool,
}

impl List {
    pub(super) fn of(values: impl IntoIterator<Item = Set>) -> List {
        List { first: Vec::from_iter(values), rest: Set::EMPTY, is_exact: true }
    }

    pub(super) fn any_number_of(rest: Set) -> List {
        List { rest, ..List::default() }
    }

    pub(super) fn get(&self, position: usize) -> Set {
        self.first.get(position).copied().unwrap_or(self.rest)
    }

    pub(super) fn skip(&self, count: usize) -> List {
        List { first: self.first.iter().skip(count).copied().collect(), ..*self }
    }

    pub(super) fn followed_by(mut self, other: List) -> List {
        debug_assert!(self.is_exact);
        self.first.extend(other.first);
        List { first: self.first, ..other }
    }
}

pub(super) struct Sets {
    members: Vec<Rc<[Atom]>>,
    handles: HashMap<Rc<[Atom]>, Set>,
    steps: usize,
    /// Whether a set has grown after it may have been read, which requires another walk.
    pub has_grown: bool,
}

impl Sets {
    pub(super) fn new() -> Sets {
        let mut sets = Sets { members: Vec::new(), handles: HashMap::default(), steps: 0, has_grown: false };
        for atoms in [&[][..], &[Atom::Unknown], &[Atom::DeclaredKey]] {
            sets.handle_of(atoms);
        }
        sets
    }

    /// Charges `steps` to the budget. Returns `None` if the budget is exhausted.
    pub(super) fn spend(&mut self, steps: usize) -> Option<()> {
        self.steps += steps;
        (self.steps <= STEPS_MAX).then_some(())
    }

    /// Requires: the atoms are sorted and distinct.
    fn handle_of(&mut self, atoms: &[Atom]) -> Set {
        self.steps += 4 * atoms.len();
        if let Some(&set) = self.handles.get(atoms) {
            return set;
        }
        let set = Set(self.members.len() as u32);
        let atoms = Rc::<[Atom]>::from(atoms);
        self.steps += 20;
        self.members.push(atoms.clone());
        self.handles.insert(atoms, set);
        set
    }

    pub(super) fn single(&mut self, atom: Atom) -> Set {
        self.handle_of(&[atom])
    }

    pub(super) fn atoms(&self, set: Set) -> &[Atom] {
        &self.members[set.0 as usize]
    }

    /// Like [`Sets::atoms`], but counts the work and borrows nothing.
    pub(super) fn each(&mut self, set: Set) -> Option<impl Iterator<Item = Atom> + use<>> {
        let atoms = self.members[set.0 as usize].clone();
        self.spend(atoms.len()).map(|()| (0..atoms.len()).map(move |at| atoms[at]))
    }

    pub(super) fn union(&mut self, one: Set, other: Set) -> Set {
        self.steps += 1;
        if one == other || other == Set::EMPTY {
            return one;
        }
        if one == Set::EMPTY {
            return other;
        }
        let mut atoms = [self.atoms(one), self.atoms(other)].concat();
        atoms.sort_unstable();
        atoms.dedup();
        let is_scalar = |atom: &Atom| *atom < Atom::Table(0);
        let scalars = atoms.partition_point(is_scalar);
        if atoms[0] == Atom::Unknown || scalars > CONSTANTS_MAX {
            atoms.splice(..scalars, [Atom::Unknown]);
        }
        if atoms.len() > ATOMS_MAX {
            self.steps += STEPS_MAX;
        }
        self.handle_of(&atoms)
    }

    pub(super) fn union_of_lists(&mut self, one: &List, other: &List) -> List {
        let positions = 0..one.first.len().max(other.first.len());
        let first = positions.map(|at| self.union(one.get(at), other.get(at))).collect();
        List { first, rest: self.union(one.rest, other.rest), is_exact: false }
    }

    /// Returns the union of all positions in a list.
    pub(super) fn any_of(&mut self, list: &List) -> Set {
        list.first.iter().fold(list.rest, |all, &value| self.union(all, value))
    }

    pub(super) fn grow(&mut self, set: &mut Set, more: Set) {
        let grown = self.union(*set, more);
        self.has_grown |= std::mem::replace(set, grown) != grown;
    }

    pub(super) fn grow_list(&mut self, list: &mut List, more: &List) {
        let grown = self.union_of_lists(list, more);
        self.has_grown |= *list != grown;
        *list = grown;
    }
}
