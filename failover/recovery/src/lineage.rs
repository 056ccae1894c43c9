//! A dataset's *lineage*: the sequence of replication IDs it has had. Comparing two lineages shows which dataset is
//! newer. The history under one ID is a *term*, and a term that began with a restart is *provisional*. In the diagram,
//! A to D are nodes, and R1, R3 and R4 are replication IDs.
//!
//! ```text
//!  A  ──── R1 ────┬──── R3 ────▶         A was promoted at the fork
//!  B  ──── R1 ────┤                      B is behind A
//!  C  ──── R1 ────┴──▶                   C has writes that A has left behind: they have diverged
//!  D  ── R1 ──┄┄ R4 ┄┄▶                  D has restarted from an older file. R4 is provisional, so D is behind all three
//! ```
//!
//! Every lineage is considered to begin with the empty dataset. A master that is empty because it restarted without its
//! files is therefore behind all other nodes, whereas a master whose keys were deleted by commands is not.

use std::fmt;

/// Maximum number of terms in a lineage, so that its text fits in one line of the replication handshake.
const TERMS_MAX: usize = 12;

/// The part of a lineage that was written under one replication ID.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct LineageTerm {
    pub replid: String,
    /// The replication offset that the dataset reached in this term.
    pub end: u64,
    /// Whether the term began with a restart rather than with a deliberate action such as a promotion. A restart may
    /// lose the last writes of the previous term by accident, so this dataset counts as behind a dataset that has those
    /// writes, not as diverged from it.
    pub is_provisional: bool,
}

/// The origin of the files that a node loaded at startup. This matters only until the node has writes of its own.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum FileOrigin {
    /// The node wrote the files itself.
    #[default]
    Own,
    /// The files may be a backup: they have no lineage record, or the last process was stopped without saving. Also the
    /// origin of a dataset that has been in use without any Sentinel.
    Unknown,
    /// The node's files were replaced externally.
    Replaced,
    /// An operator has declared the files authoritative.
    Restored,
}

const ORIGINS: [(FileOrigin, &str); 4] = [
    (FileOrigin::Own, "own"),
    (FileOrigin::Unknown, "unknown"),
    (FileOrigin::Replaced, "replaced"),
    (FileOrigin::Restored, "restored"),
];

const BLANK: &str = "blank";

/// A dataset's replication history. Serialized as `ORIGIN KEYS REPLID:END,REPLID:END? [blank]`, with `?` after
/// provisional terms.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Lineage {
    /// The terms, oldest first.
    pub terms: Vec<LineageTerm>,
    /// Whether the dataset has keys or functions, excluding those written in provisional terms.
    pub has_keys: bool,
    pub origin: FileOrigin,
    /// Whether the dataset has always been empty, on every node.
    pub is_blank: bool,
}

/// How one dataset relates to another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LineageRelation {
    Equal,
    /// This dataset has all of the other's writes, and more.
    Ahead,
    Behind,
    /// Both datasets have advanced independently from a common point.
    Diverged,
    Unrelated,
}

impl LineageTerm {
    pub fn new(replid: impl Into<String>, end: u64) -> LineageTerm {
        LineageTerm { replid: replid.into(), end, is_provisional: false }
    }

    pub fn provisional(replid: impl Into<String>, end: u64) -> LineageTerm {
        LineageTerm { is_provisional: true, ..LineageTerm::new(replid, end) }
    }

    pub fn parse(text: &str) -> Option<LineageTerm> {
        let (replid, end) = text.strip_suffix('?').unwrap_or(text).rsplit_once(':')?;
        Some(LineageTerm {
            is_provisional: text.ends_with('?'),
            ..LineageTerm::new(replid, end.parse().ok()?)
        })
    }
}

/// Returns whether any of these terms is not provisional.
fn counts(terms: &[LineageTerm]) -> bool {
    terms.iter().any(|term| !term.is_provisional)
}

impl Lineage {
    /// Returns how this dataset relates to `other`.
    pub fn compare(&self, other: &Lineage) -> LineageRelation {
        let fork = self.fork(other);
        let (has_more, has_less) = match fork {
            None => (counts(&self.terms), counts(&other.terms)),
            Some((own, others)) => {
                let (own_end, other_end) = (self.terms[own].end, other.terms[others].end);
                (
                    own_end > other_end || counts(&self.terms[own + 1..]),
                    own_end < other_end || counts(&other.terms[others + 1..]),
                )
            }
        };
        match (has_more, has_less) {
            (false, false) => LineageRelation::Equal,
            (true, false) => LineageRelation::Ahead,
            (false, true) => LineageRelation::Behind,
            (true, true) if fork.is_some() => LineageRelation::Diverged,
            (true, true) => LineageRelation::Unrelated,
        }
    }

    /// Returns whether this dataset is known to have every write of `other`, even those of provisional terms.
    pub fn includes(&self, other: &Lineage) -> bool {
        let Some((own, its)) = self.fork(other) else { return false };
        let shared_end = other.terms[its].end;
        self.terms[own].end >= shared_end && other.terms[its..].iter().all(|term| term.end == shared_end)
    }

    /// Returns whether a replica with this dataset should replace its master instead of syncing from it.
    ///
    /// A master that restarts with older data has either lost writes or been deliberately restored from a backup.
    /// `was_linked` means that the replica has kept running since it was last connected to this master. That is taken
    /// as evidence against a restore, for which an operator would have stopped the replica too.
    ///
    /// Replacing the master requires an operator's decision, or proof that the master has lost writes from its own
    /// history. Unrelated data proves nothing, because an operator may have put it there.
    pub fn outranks(&self, master: &Lineage, was_linked: bool) -> bool {
        if self.origin == FileOrigin::Restored {
            return true;
        }
        if master.is_blank && !was_linked {
            return self.has_keys;
        }
        if self.is_blank || !master.is_provisional() || !self.has_keys && !master.has_keys {
            return false;
        }
        match self.fork(master) {
            Some((_, its)) => {
                self.compare(master) == LineageRelation::Ahead
                    && (was_linked || !master.may_be_backup_of(its))
            }
            // Every history starts empty, so a master without keys may be behind even without a common term.
            None => {
                counts(&self.terms)
                    && !master.has_keys
                    && (was_linked || master.origin != FileOrigin::Unknown)
            }
        }
    }

    /// Returns whether this dataset descends from a node that was promoted to replace `master`, which has since
    /// restarted. This can be true even if `master` has writes that it never replicated.
    pub fn succeeds(&self, master: &Lineage) -> bool {
        master.is_provisional()
            && !(self.is_blank && master.has_keys)
            && matches!(master.origin, FileOrigin::Own | FileOrigin::Unknown)
            && self.fork(master).is_some_and(|(own, its)| {
                counts(&self.terms[own + 1..])
                    && !counts(&master.terms[its + 1..])
                    && !master.may_be_backup_of(its)
            })
    }

    /// Returns whether the loaded files may be a backup from the term at `index`, deliberately restored by an operator.
    /// Always false for a provisional term: such a term began after the files were loaded, so any node that shares the
    /// term has already accepted their contents.
    fn may_be_backup_of(&self, index: usize) -> bool {
        self.origin == FileOrigin::Unknown && !self.terms[index].is_provisional
    }

    /// Returns the indexes of the newest common term, in this lineage and in the other.
    fn fork(&self, other: &Lineage) -> Option<(usize, usize)> {
        self.terms.iter().enumerate().rev().find_map(|(own, term)| Some((own, other.find(&term.replid)?)))
    }

    /// Whether the newest term is provisional.
    pub fn is_provisional(&self) -> bool {
        self.terms.last().is_some_and(|term| term.is_provisional)
    }

    /// Returns the index of the term with this replication ID.
    pub fn find(&self, replid: &str) -> Option<usize> {
        self.terms.iter().rposition(|term| term.replid == replid)
    }

    /// Appends a term. If the lineage is full, drops the oldest provisional term, or else the oldest term.
    pub fn push(&mut self, term: LineageTerm) {
        if self.terms.len() >= TERMS_MAX {
            self.terms.remove(self.terms.iter().position(|term| term.is_provisional).unwrap_or(0));
        }
        self.terms.push(term);
    }

    /// Truncates the lineage so that it ends at the replication ID and offset in `point`. If the lineage does not
    /// contain that ID, `point` becomes its only term.
    pub fn cut_at(&mut self, point: &LineageTerm) {
        match self.find(&point.replid) {
            Some(at) => {
                self.terms.truncate(at + 1);
                self.terms[at].end = point.end;
            }
            None => self.terms = vec![point.clone()],
        }
    }

    /// Marks all terms as non-provisional.
    pub fn settle(&mut self) {
        self.terms.iter_mut().for_each(|term| term.is_provisional = false);
    }

    /// Parses a lineage. Unknown trailing words are ignored, for forward compatibility.
    pub fn parse(text: &str) -> Option<Lineage> {
        let mut words = text.split(' ');
        let name = words.next()?;
        let origin = ORIGINS.iter().find(|(_, other)| *other == name).map(|(origin, _)| *origin)?;
        let has_keys = words.next()? == "1";
        let terms = match words.next()? {
            "-" => Vec::new(),
            list => list.split(',').map(LineageTerm::parse).collect::<Option<_>>()?,
        };
        Some(Lineage { terms, has_keys, origin, is_blank: words.any(|word| word == BLANK) })
    }
}

impl fmt::Display for LineageTerm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}{}", self.replid, self.end, if self.is_provisional { "?" } else { "" })
    }
}

impl fmt::Display for Lineage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let origin = ORIGINS.iter().find(|(origin, _)| *origin == self.origin).map_or("", |(_, name)| name);
        let terms: Vec<String> = self.terms.iter().map(LineageTerm::to_string).collect();
        let terms = if terms.is_empty() { "-".to_owned() } else { terms.join(",") };
        write!(f, "{origin} {} {terms}", u8::from(self.has_keys))?;
        if self.is_blank { write!(f, " {BLANK}") } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::LineageRelation::*;
    use super::*;

    fn lineage(text: &str) -> Lineage {
        let lineage = Lineage::parse(text).expect("a lineage");
        assert_eq!(lineage.to_string(), text);
        lineage
    }

    #[test]
    fn relations() {
        for (own, other, relation, opposite) in [
            ("a:5", "a:5", Equal, Equal),
            ("a:5", "a:5,b:9?", Equal, Equal),
            ("-", "b:9?", Equal, Equal),
            ("a:6", "a:5", Ahead, Behind),
            ("a:5,b:5", "a:5", Ahead, Behind),
            ("a:6", "a:5,b:9?,c:20?", Ahead, Behind),
            ("a:5,b:7", "a:3,c:9?", Ahead, Behind),
            ("a:1", "b:9?", Ahead, Behind),
            ("a:5,b:9?", "a:5,b:7", Ahead, Behind),
            ("a:6", "a:5,b:5", Diverged, Diverged),
            ("a:5,b:7", "a:5,c:9", Diverged, Diverged),
            ("a:5", "b:9", Unrelated, Unrelated),
        ] {
            let [a, b] = [own, other].map(|terms| lineage(&format!("own 1 {terms}")));
            assert_eq!((a.compare(&b), b.compare(&a)), (relation, opposite), "{own} and {other}");
        }
    }

    #[test]
    fn a_replica_outranks_only_a_master_that_has_lost_something_by_accident() {
        for (replica, master, if_linked, if_restarted) in [
            ("own 1 a:9", "own 0 b:0?", true, true),
            ("own 1 a:9", "own 1 a:5,b:5?", true, true),
            // The keys were deleted on purpose, on the master or on the replica.
            ("own 1 a:5", "own 0 a:5,b:9,c:9?", false, false),
            ("own 0 a:9", "own 1 a:5,b:5?", true, true),
            ("own 0 a:9", "own 0 b:0?", false, false),
            // The master was elected, or has taken writes for some time.
            ("own 1 a:9", "own 1 a:5,b:5", false, false),
            ("own 1 a:9", "own 1 a:5,b:7,c:7?", false, false),
            ("own 1 a:9", "own 1 b:7", false, false),
            // The replica is too old to be compared.
            ("own 1 a:9", "own 1 y:7,z:7?", false, false),
            ("own 1 a:9", "own 0 y:7,z:7?", true, true),
            // An operator has put a dump in place.
            ("own 1 a:9", "unknown 1 b:7?", false, false),
            ("own 0 a:9 blank", "own 1 a:0,b:0?", false, false),
            ("own 1 x:9", "own 0 a:5,b:9 blank", false, true),
            ("own 0 a:9 blank", "own 0 b:0? blank", false, false),
            ("own 1 a:9", "own 0 b:0? blank", true, true),
            ("own 1 a:9", "unknown 1 a:5,b:5?", true, false),
            // The replica had copied that dump, and was the master afterwards.
            ("own 1 a:5,b:6,c:9", "unknown 1 a:5,b:6?,d:6?", true, true),
            ("own 1 a:9", "replaced 1 a:5,b:5", false, false),
            ("restored 1 a:5", "own 1 a:9,b:20", true, true),
            ("restored 1 a:5", "restored 1 a:5,b:5", true, true),
        ] {
            let found =
                [true, false].map(|was_linked| lineage(replica).outranks(&lineage(master), was_linked));
            assert_eq!(found, [if_linked, if_restarted], "{replica} and {master}");
        }
    }

    #[test]
    fn a_successor_is_recognized_although_its_predecessor_has_further_writes() {
        for (master, expected) in
            [("a:6,c:6?", true), ("a:6,c:7", false), ("a:6,c:7,d:7?", false), ("x:6,c:6?", false)]
        {
            assert_eq!(
                lineage("own 1 a:5,b:9").succeeds(&lineage(&format!("own 1 {master}"))),
                expected,
                "{master}"
            );
        }
    }

    #[test]
    fn a_possible_backup_yields_only_to_a_successor_that_has_copied_it() {
        let master = lineage("unknown 1 a:5,b:7?,d:7?");
        assert!(lineage("own 1 a:5,b:6,c:9").succeeds(&master));
        assert!(!lineage("own 1 a:6,c:9").succeeds(&master));
    }

    #[test]
    fn restarts_in_a_row_do_not_push_out_the_terms_that_count() {
        let mut own = lineage("own 1 a:5");
        (0..100).for_each(|n| own.push(LineageTerm::provisional(n.to_string(), 5)));
        assert_eq!((own.terms.len(), own.compare(&lineage("own 1 a:4"))), (TERMS_MAX, Ahead));
    }
}
