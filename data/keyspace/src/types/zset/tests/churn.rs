//! Long histories of large sets: they agree with the model, and take about as much memory as after a reload.

use super::*;
use fastrand::Rng;

/// Returns the score of a new element at a time.
type Scores = fn(&mut Rng, u32) -> f64;

const SCORES: [(&str, Scores); 6] = [
    ("equal", |_, _| 0.0),
    ("points", |rng, _| rng.i32(-100..5000).into()),
    ("timestamps", |rng, time| 1.8e12 + f64::from(20 * time + rng.u32(..30))),
    ("descending", |_, time| -f64::from(time)),
    ("fractions", |rng, _| rng.f64()),
    ("extremes", |rng, _| {
        rng.choice([0.0, -0.0, 5e-324, 1.0, f64::MAX, f64::INFINITY, f64::NEG_INFINITY]).unwrap()
    }),
];

/// A set and its model, which get the same changes.
struct History {
    zset: ZSetValue,
    model: Model,
    /// All members, and some that have been removed with a range.
    members: Vec<Vec<u8>>,
    member_lens: Range<usize>,
    scores: Scores,
    time: u32,
    rng: Rng,
}

impl History {
    fn new(member_lens: Range<usize>, scores: Scores, seed: u64) -> History {
        let (zset, model, members) = Default::default();
        History { zset, model, members, member_lens, scores, time: 0, rng: Rng::with_seed(seed) }
    }

    fn set(&mut self, member: Vec<u8>, score: f64) {
        let options = AddOptions::default();
        let outcome = self.zset.add(&member, score, options, &limits(0));
        assert_eq!(outcome, add(&mut self.model, member, score, options));
    }

    fn next_score(&mut self) -> f64 {
        self.time += 1;
        (self.scores)(&mut self.rng, self.time)
    }

    fn add(&mut self) {
        let score = self.next_score();
        let mut member = self.time.to_string().into_bytes();
        member.resize(self.rng.usize(self.member_lens.clone()).max(member.len()), b'x');
        self.members.push(member.clone());
        self.set(member, score);
    }

    fn update(&mut self) {
        let (member, score) = (self.rng.choice(&self.members).unwrap().clone(), self.next_score());
        self.set(member, score);
    }

    fn remove(&mut self) {
        let member = self.members.swap_remove(self.rng.usize(..self.members.len()));
        assert_eq!(self.zset.remove(&member), self.model.0.remove(&member));
    }

    fn remove_ranks(&mut self, ranks: Range<usize>) {
        for (member, _) in &self.model.ordered()[ranks.clone()] {
            self.model.0.remove(member);
        }
        self.zset.remove_ranks(ranks);
    }

    fn some_ranks(&mut self) -> Range<usize> {
        let len = self.rng.usize(..=self.zset.len() / 2);
        let last_start = self.zset.len() - len;
        let start = [0, last_start, self.rng.usize(..=last_start)][self.rng.usize(..3)];
        start..start + len
    }

    /// Returns the exact memory usage of the set, relative to that of a reloaded copy.
    fn memory_ratio(&self) -> f64 {
        self.zset.unshared_bytes() as f64 / reloaded(&self.zset, &limits(0)).unshared_bytes() as f64
    }
}

fn assert_same_bits(zset: &ZSetValue, expected: &[(Vec<u8>, f64)]) {
    let Repr::Tree(tree) = &zset.repr else { return assert!(expected.is_empty()) };
    tree.check();
    let held = tree.iter(0..tree.len()).map(|(member, score)| (member, score.to_bits()));
    assert!(held.eq(expected.iter().map(|(member, score)| (&member[..], score.to_bits()))));
}

#[test]
fn sets_their_snapshots_and_their_copies_agree_with_the_model() {
    for (seed, (name, scores)) in (0..).zip(SCORES) {
        println!("{name}");
        let mut history = History::new([0..20, 0..700, 4..5][seed as usize % 3].clone(), scores, seed);
        for round in 0..8 {
            let (snapshot, before) = (history.zset.clone(), history.model.ordered());
            for _ in 0..600 {
                match history.rng.u8(..8) {
                    _ if history.members.is_empty() => history.add(),
                    0..2 => history.update(),
                    2 => history.remove(),
                    _ if round % 4 == 3 => history.remove(),
                    _ => history.add(),
                }
            }
            let ranks = history.some_ranks();
            let copy =
                history.zset.copy_range(ranks.clone(), ranks.start.is_multiple_of(2), true, &limits(0));
            let copied = history.model.ordered()[ranks.clone()].to_vec();
            history.remove_ranks(ranks);
            check(&history.zset, &history.model, &mut history.rng);
            assert_same_bits(&history.zset, &history.model.ordered());
            assert_same_bits(&snapshot, &before);
            assert_same_bits(&copy, &copied);
            if round == 4 {
                history.zset = reloaded(&history.zset, &limits(0));
            }
        }
    }
}

#[test]
fn branches_split_and_merge_in_any_order() {
    // Leaves with such members are small, so there are many of them.
    let mut history = History::new(500..510, SCORES[4].1, 1);
    for _ in 0..2 {
        (0..14_000).for_each(|_| history.add());
        while history.zset.len() > 1000 {
            let ranks = history.some_ranks();
            history.remove_ranks(ranks);
            (0..100).for_each(|_| history.update());
            assert_same_bits(&history.zset, &history.model.ordered());
        }
    }
    check(&history.zset, &history.model, &mut history.rng);
}

#[test]
fn memory_after_churn_is_within_a_tenth_of_a_reload() {
    const LEN: usize = 2000;
    for (seed, (name, scores)) in (0..).zip(SCORES) {
        for member_lens in [6..14, 36..37] {
            let mut history = History::new(member_lens.clone(), SCORES[4].1, seed);
            let check = |history: &History, phase: &str| {
                let ratio = history.memory_ratio();
                assert!(ratio <= 1.1, "{name}, {member_lens:?} bytes, {phase}: {ratio}");
            };
            (0..3 * LEN).for_each(|_| history.add());
            // The wide scores that the set started with must leave no trace.
            history.scores = scores;
            for member in history.members.clone() {
                let score = history.next_score();
                history.set(member, score);
            }
            check(&history, "updated");
            (0..2 * LEN).for_each(|_| history.remove());
            check(&history, "drained");
            for _ in 0..LEN {
                history.remove();
                history.add();
            }
            check(&history, "replaced");
            history.remove_ranks(0..LEN / 2);
            check(&history, "trimmed");
        }
    }
}

#[test]
fn a_huge_member_does_not_distort_the_memory_estimate() {
    for rank in [0.5, 2500.5] {
        let mut tree = tree::ZSetTree::default();
        let mut add = |score, member: &[u8]| tree.insert(score, index::MemberHash::of(member), member);
        (1..5000).for_each(|number| add(f64::from(number), format!("m{number}").as_bytes()));
        add(rank, &[b'x'; 200_000]);
        tree.check();
        assert!((250_000..500_000).contains(&tree.memory_bytes()), "{}", tree.memory_bytes());
    }
}
