//! A seeded simulation of concurrent catalog changes. Masters add words to the same dictionary record, and create
//! indexes with the same names. Meanwhile, messages are lost, delayed or duplicated, masters pause and restart, and one
//! master gains its first slots or loses its last ones.
//!
//! Set `BALAS_SEEDS=first..end` to run a different range of seeds.

use super::voter::TURN_MS;
use super::{CatalogChange, CatalogChangeAction, Voter};
use crate::{Result, SearchError};
use cluster_bus::NodeId;
use fastrand::Rng;
use persistence::index_catalog::{CatalogEdit, IndexCatalog, RecordKind};
use std::io::ErrorKind;

const STEPS: usize = 1000;
/// The duration of a restart, which must exceed the clock skew. Runs without restarts have hours of skew.
const RESTART_MS: i64 = 100;

#[derive(Clone, Debug)]
enum SimulatedChange {
    AddWord(Vec<u8>),
    Create { name: Vec<u8>, schema: Vec<u8> },
}

impl SimulatedChange {
    fn edits(&self, catalog: &IndexCatalog) -> Result<Vec<CatalogEdit>> {
        match self.clone() {
            SimulatedChange::AddWord(word) => {
                Ok(catalog.list(RecordKind::Dictionary, b"words").changing_terms(&[word], true).unwrap().0)
            }
            SimulatedChange::Create { name, .. } if catalog.get(RecordKind::Index, &name).is_some() => {
                Err(SearchError::OtherIndex)
            }
            SimulatedChange::Create { name, schema } => Ok(vec![(RecordKind::Index, name, vec![schema])]),
        }
    }

    fn is_in(&self, catalog: &IndexCatalog) -> bool {
        match self {
            SimulatedChange::AddWord(word) => catalog.list(RecordKind::Dictionary, b"words").contains(word),
            SimulatedChange::Create { name, schema } => {
                catalog.get(RecordKind::Index, name).is_some_and(|record| record.words[0] == *schema)
            }
        }
    }
}

#[derive(Clone)]
enum SimulatedMessage {
    Begin(NodeId, u64),
    Merge(IndexCatalog),
    End(NodeId, u64),
}

/// A change in progress.
struct PendingChange {
    change: SimulatedChange,
    turn: CatalogChange,
    learned: IndexCatalog,
    /// `failures` and `confirmations` accumulate the results of an action that calls several slot owners, one per
    /// simulation step.
    failures: Vec<(NodeId, SearchError)>,
    confirmations: usize,
}

struct SimulatedMaster {
    id: NodeId,
    clock_offset_ms: i64,
    catalog: IndexCatalog,
    voter: Voter,
    /// The number of masters that own slots, in this master's view. The owners are a prefix of `masters`.
    owners: usize,
    paused_until_ms: i64,
    job: Option<(PendingChange, CatalogChangeAction)>,
    /// A failed change that the client may retry.
    failed: Option<SimulatedChange>,
}

struct SimulatedCluster {
    rng: Rng,
    now_ms: i64,
    masters: Vec<SimulatedMaster>,
    has_restarts: bool,
    loss_percent: u8,
    /// The new number of owners, which each master learns at a different time.
    later_owners: usize,
    late: Vec<(NodeId, SimulatedMessage)>,
    /// The confirmed changes, with their versions.
    confirmed: Vec<(u64, SimulatedChange)>,
}

impl SimulatedCluster {
    fn new(seed: u64) -> SimulatedCluster {
        let mut rng = Rng::with_seed(seed);
        let count = rng.usize(3..=5);
        let has_restarts = rng.bool();
        let loss_percent = rng.u8(..40);
        let [owners, later_owners] = [(); 2].map(|()| rng.usize(count - 1..=count));
        let master = |_| SimulatedMaster {
            id: NodeId::random(&mut rng),
            clock_offset_ms: rng.i64(0..if has_restarts { RESTART_MS } else { 10_000_000 }),
            catalog: IndexCatalog::default(),
            voter: Voter::new(0),
            owners,
            paused_until_ms: 0,
            job: None,
            failed: None,
        };
        let masters = (0..count).map(master).collect();
        SimulatedCluster {
            rng,
            now_ms: 0,
            masters,
            has_restarts,
            loss_percent,
            later_owners,
            late: Vec::new(),
            confirmed: Vec::new(),
        }
    }

    /// Delivers a message. Returns the integer reply (a version, or a confirmation flag for `End`) and the receiver's
    /// catalog.
    fn deliver(&mut self, to: NodeId, message: SimulatedMessage) -> Result<(u64, IndexCatalog)> {
        let SimulatedMaster { voter, catalog, .. } =
            self.masters.iter_mut().find(|master| master.id == to).unwrap();
        let number = match message {
            SimulatedMessage::Begin(sender, version) => voter.begin(sender, version, catalog, self.now_ms)?,
            SimulatedMessage::Merge(records) => catalog.merge(records).last_version(),
            SimulatedMessage::End(sender, version) => voter.end(sender, version).into(),
        };
        Ok((number, catalog.clone()))
    }

    fn call(&mut self, from: NodeId, to: NodeId, message: SimulatedMessage) -> Result<(u64, IndexCatalog)> {
        if from == to || self.rng.u8(..100) >= self.loss_percent {
            return self.deliver(to, message);
        }
        if self.rng.u8(..4) == 0 {
            let _ = self.deliver(to, message.clone());
        }
        match self.rng.u8(..8) {
            0 => return self.deliver(to, message),
            1 => self.late.push((to, message)),
            _ => {}
        }
        Err(SearchError::Silent { address: String::new(), error: ErrorKind::TimedOut.into() })
    }

    /// Performs one call of `action`. Returns the remainder of that action, or the next action.
    fn act(
        &mut self,
        at: usize,
        job: &mut PendingChange,
        action: CatalogChangeAction,
    ) -> CatalogChangeAction {
        let master = &mut self.masters[at];
        let version = job.turn.version();
        let id = master.id;
        match action {
            CatalogChangeAction::Start => {
                let lowest = master.voter.next_version(&master.catalog, self.now_ms + master.clock_offset_ms);
                let owners = master.owners;
                job.turn.start(owners, self.masters[..owners].iter().map(|owner| owner.id).collect(), lowest)
            }
            CatalogChangeAction::Begin(to) => {
                let reply = self.call(id, to, SimulatedMessage::Begin(id, version));
                job.turn.voted(reply)
            }
            CatalogChangeAction::Learn(catalogs) => {
                catalogs.into_iter().for_each(|catalog| drop(master.catalog.merge(catalog)));
                job.learned = master.catalog.clone();
                job.turn.learned(Ok(master.catalog.clone()))
            }
            CatalogChangeAction::Edit => {
                for (_, change) in self.confirmed.iter().filter(|(earlier, _)| *earlier <= version) {
                    assert!(change.is_in(&job.learned), "turn {version} does not see {change:?}");
                }
                let records =
                    job.change.edits(&job.learned).map(|edits| IndexCatalog::of_edits(edits, version));
                job.turn.edited(records.inspect(|records| drop(master.catalog.merge(records.clone()))))
            }
            CatalogChangeAction::Store(mut rest) => {
                let Some((to, records)) = rest.pop() else {
                    return job.turn.stored(std::mem::take(&mut job.failures));
                };
                job.failures.extend(
                    self.call(id, to, SimulatedMessage::Merge(records)).err().map(|error| (to, error)),
                );
                CatalogChangeAction::Store(rest)
            }
            CatalogChangeAction::End(mut rest) => {
                let Some(to) = rest.pop() else {
                    return job.turn.ended(std::mem::take(&mut job.confirmations), self.now_ms);
                };
                job.confirmations +=
                    usize::from(matches!(self.call(id, to, SimulatedMessage::End(id, version)), Ok((1, _))));
                CatalogChangeAction::End(rest)
            }
            CatalogChangeAction::Finish(_) => unreachable!("the job has ended"),
        }
    }

    fn submit(&mut self, at: usize, change: SimulatedChange) {
        let turn = CatalogChange::new(self.now_ms);
        let learned = IndexCatalog::default();
        self.masters[at].job = Some((
            PendingChange { change, turn, learned, failures: Vec::new(), confirmations: 0 },
            CatalogChangeAction::Start,
        ));
    }

    fn advance(&mut self, at: usize) {
        let Some((mut job, action)) = self.masters[at].job.take() else { return };
        match self.act(at, &mut job, action) {
            CatalogChangeAction::Finish(Ok(())) => self.confirmed.push((job.turn.version(), job.change)),
            CatalogChangeAction::Finish(Err(_)) => self.masters[at].failed = Some(job.change),
            action => self.masters[at].job = Some((job, action)),
        }
    }

    /// Returns a random word. All words share a hash tag, so they end up in the same dictionary record.
    fn new_word(&mut self) -> Vec<u8> {
        format!("{{a}}{}", self.rng.u64(..)).into()
    }

    fn step(&mut self) {
        self.now_ms += self.rng.i64(1..100);
        let [at, other] = [(); 2].map(|()| self.rng.usize(..self.masters.len()));
        let word = self.new_word();
        let master = &mut self.masters[at];
        match self.rng.u8(..100) {
            0..4 if self.has_restarts => {
                self.now_ms += RESTART_MS;
                (master.voter, master.job) = (Voter::new(self.now_ms + master.clock_offset_ms), None);
            }
            4 => master.paused_until_ms = self.now_ms + self.rng.i64(0..2 * TURN_MS),
            5 => master.owners = self.later_owners,
            6 => {
                let catalog = master.catalog.clone();
                self.masters[other].catalog.merge(catalog);
            }
            7 if !self.late.is_empty() => {
                let (to, message) = self.late.swap_remove(self.rng.usize(..self.late.len()));
                let _ = self.deliver(to, message);
            }
            _ if self.now_ms < master.paused_until_ms => {}
            _ if master.job.is_some() => (0..self.rng.u8(1..4)).for_each(|_| self.advance(at)),
            draw => {
                let change = match master.failed.take() {
                    Some(change) if draw < 70 => change,
                    _ if draw < 90 => SimulatedChange::AddWord(word),
                    _ => SimulatedChange::Create { name: vec![self.rng.u8(..4)], schema: word },
                };
                self.submit(at, change);
            }
        }
    }

    /// Stops injecting faults, has all masters make a change concurrently, and checks that each change is confirmed.
    fn heal(&mut self) {
        (self.now_ms, self.loss_percent) = (self.now_ms + TURN_MS, 0);
        let before = self.confirmed.len();
        let count = self.masters.len();
        for at in 0..count {
            let word = self.new_word();
            self.masters[at].owners = self.later_owners;
            self.submit(at, SimulatedChange::AddWord(word));
        }
        while self.masters.iter().any(|master| master.job.is_some()) {
            self.now_ms += 1;
            let at = self.rng.usize(..count);
            self.advance(at);
        }
        assert_eq!(self.confirmed.len() - before, count, "a change has failed without a fault");
    }
}

#[test]
#[allow(clippy::print_stdout, reason = "the test runner shows the seed of a failure")]
fn confirmed_changes_survive() {
    let seeds = std::env::var("BALAS_SEEDS").unwrap_or_else(|_| "0..100".into());
    let (first, end) = seeds.split_once("..").expect("first..end");
    for seed in first.parse().unwrap()..end.parse::<u64>().unwrap() {
        println!("seed {seed}");
        let mut world = SimulatedCluster::new(seed);
        let mut merged = IndexCatalog::default();
        (0..STEPS).for_each(|_| world.step());
        world.heal();
        world.masters.into_iter().for_each(|master| drop(merged.merge(master.catalog)));
        for (_, change) in world.confirmed {
            assert!(change.is_in(&merged), "{change:?} is lost");
        }
    }
}

#[test]
fn a_restarted_owner_neither_grants_an_earlier_turn_nor_confirms_that_of_another_master() {
    let [first, second] = [1, 2].map(|seed| NodeId::random(&mut Rng::with_seed(seed)));
    let mut voter = Voter::new(100);
    let catalog = IndexCatalog::default();
    assert!(matches!(voter.begin(first, 99, &catalog, 0), Ok(100)) && !voter.end(first, 99));
    assert!(matches!(voter.begin(second, 500, &catalog, 0), Ok(100)));
    assert!(!voter.end(first, 500) && voter.end(second, 500));
}
