//! The plans with [`Promise::SurvivesOneFailure`]: one shard of a cluster or a Sentinel group, and one failure in each round.
//! The servers are numbered as in [`super::operators`].
//!
//! A failure names *positions*, because roles change between rounds. Position 0 is the master at the beginning of the round.
//! Its replicas follow, and then the voters.

use super::{Cause, Fault, Kind, Plan, Promise, Settings, Timed, pick, settings, tuning};
use crate::kernel::{Filter, MS};
use fastrand::Rng;

const ROUNDS: u64 = 3;
/// With such a timeout, a machine can boot before it is replaced. Only that is simulated, because it takes long.
const LONG_TIMEOUT_MS: u64 = 15_000;
const FILES: [Files; 6] =
    [Files::Intact, Files::Intact, Files::Intact, Files::Old, Files::NoData, Files::NoRecord];
/// Longer than any time after which a server gives up on its replicas or Sentinels.
const LONGEST_FAILURE_MS: u64 = 70_000;

#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub kind: FailureKind,
    /// The positions that fail: a node, possibly with others on the same host or on the same side of a partition.
    pub victims: Vec<usize>,
    pub ms: u64,
}

#[derive(Clone, Debug)]
pub(crate) enum FailureKind {
    /// The processes end, and start again. `files` applies to the first victim.
    Restart {
        cause: Cause,
        files: Files,
    },
    /// A machine loses its power, and forgets its connections. Its processes start `offline_ms` before its network works.
    Reboot {
        files: Files,
        offline_ms: u64,
    },
    Pause,
    /// A firewall stops the packets between the victims and these positions.
    Partition {
        peers: Vec<usize>,
        direction: Direction,
        filter: Filter,
    },
}

impl FailureKind {
    pub(crate) fn files(&self) -> Option<Files> {
        match *self {
            FailureKind::Restart { files, .. } | FailureKind::Reboot { files, .. } => Some(files),
            FailureKind::Pause | FailureKind::Partition { .. } => None,
        }
    }
}

/// The files with which a node starts again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Files {
    Intact,
    /// A copy from the beginning of the round
    Old,
    /// Neither an RDB file nor an AOF
    NoData,
    /// Only its configuration and nodes.conf
    NoRecord,
}

/// The packets of the victims that a partition stops.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Direction {
    Both,
    Sent,
    Received,
}

pub(crate) fn plan(seed: u64) -> Plan {
    let (rng, promise) = (&mut Rng::with_seed(seed), Promise::SurvivesOneFailure);
    let kind = pick(rng, &[Kind::Cluster, Kind::Group]);
    let nodes = pick(rng, &[2, 2, 3]);
    // Five Sentinels have a quorum of 2, too.
    let voters = pick(rng, &[2, 2, 4]) + usize::from(kind == Kind::Group);
    // This uses no random number, so that the other seeds keep their plans.
    let voters = if kind == Kind::Group && seed.is_multiple_of(4) { 0 } else { voters };
    let timeout =
        pick(rng, &["1000", "1000", "2000", "2000", "5000", "5000", "15000", "15000", "30000", "60000"]);
    let mut server = settings(rng, Kind::Cluster, promise);
    // Sentinels get the timeout as `down-after-milliseconds`.
    server.extend([("cluster-node-timeout", timeout), ("save", pick(rng, &["", "3600 1"]))]);
    if kind == Kind::Cluster {
        server.extend([
            ("cluster-enabled", "yes"),
            ("cluster-allow-replica-migration", "no"),
            ("cluster-require-full-coverage", pick(rng, &["yes", "no"])),
        ]);
    }
    let mut servers = vec![server; nodes + voters + 1];
    if kind == Kind::Group {
        servers[nodes..nodes + voters].fill(Settings::new());
    }
    let mut tuning = tuning(rng, promise);
    tuning.packet_bytes = tuning.packet_bytes.max(1500);
    // A master waits only for replicas with a round trip of less than 5 ms.
    tuning.latency_ns.1 = tuning.latency_ns.1.min(2 * MS);
    let timeout_ms = timeout.parse().expect("a number");
    let round = |at_ms| {
        let failure = if voters == 0 {
            crash(rng, nodes)
        } else if timeout_ms >= LONG_TIMEOUT_MS || rng.u32(0..6) == 0 {
            reboot(rng, kind, nodes, voters, timeout_ms)
        } else {
            failure(rng, nodes, voters, timeout_ms)
        };
        Timed { at_ms, fault: Fault::Single(failure) }
    };
    Plan {
        seed,
        kind,
        tuning,
        promise,
        counts_losses: false,
        servers,
        voters,
        is_chain: false,
        clients: Vec::new(),
        pause_us: 0,
        duration_ms: 0,
        faults: (0..ROUNDS).map(round).collect(),
    }
}

/// Without voters, a master survives only crashes, and needs its record.
fn crash(rng: &mut Rng, nodes: usize) -> Failure {
    let files = pick(rng, &[Files::Intact, Files::Intact, Files::Old, Files::NoData]);
    let kind = match rng.u32(0..3) {
        0 => FailureKind::Restart { cause: Cause::Crash, files },
        _ => FailureKind::Reboot { files, offline_ms: 0 },
    };
    let victim = if rng.u32(0..5) == 0 { rng.usize(1..nodes) } else { 0 };
    Failure { kind, victims: vec![victim], ms: rng.u64(1..40_000) }
}

/// A node's machine, which may also run a voter, is away for about the timeout or less.
fn reboot(rng: &mut Rng, kind: Kind, nodes: usize, voters: usize, timeout_ms: u64) -> Failure {
    let victim = if rng.u32(0..5) == 0 { rng.usize(1..nodes) } else { 0 };
    // Two of a cluster's three masters on one machine would be its majority.
    let may_have_voter = victim != 0 || kind == Kind::Group || voters > 2;
    let voter = (may_have_voter && rng.bool()).then(|| nodes + rng.usize(0..voters));
    let away_ms = rng.u64(1000..timeout_ms.min(30_000) * 3 / 2 + 1000);
    // A network that stays down for the whole timeout is a second failure.
    let offline_ms = if rng.u32(0..3) == 0 { rng.u64(0..away_ms).min(timeout_ms - 1000) } else { 0 };
    Failure {
        kind: FailureKind::Reboot { files: pick(rng, &FILES), offline_ms },
        victims: [victim].into_iter().chain(voter).collect(),
        ms: away_ms - offline_ms,
    }
}

fn failure(rng: &mut Rng, nodes: usize, voters: usize, timeout_ms: u64) -> Failure {
    let victim = if rng.u32(0..3) == 0 { rng.usize(1..nodes) } else { 0 };
    let mut victims = vec![victim];
    let kind = match rng.u32(0..10) {
        0..4 => FailureKind::Restart {
            cause: pick(rng, &[Cause::Crash, Cause::Crash, Cause::PowerFailure, Cause::Shutdown]),
            files: pick(rng, &FILES),
        },
        4 => FailureKind::Pause,
        _ => partition(rng, &mut victims, nodes + voters),
    };
    if victim != 0 && !matches!(kind, FailureKind::Partition { .. }) && rng.bool() {
        victims.push(nodes + rng.usize(0..voters));
    }
    // Most failures end near a drop or an election, where the races are.
    let ms = match rng.u32(0..40) {
        0 => LONGEST_FAILURE_MS,
        1..6 => rng.u64(1..300),
        6..12 => rng.u64(300..1200),
        12..28 => timeout_ms + rng.u64(0..2000),
        _ => timeout_ms + rng.u64(2000..7000),
    };
    Failure { kind, victims, ms }
}

/// Separates the victim from all others or from some. The rest may be on its side, or reach both sides.
fn partition(rng: &mut Rng, victims: &mut Vec<usize>, positions: usize) -> FailureKind {
    let mut peers = Vec::from_iter((0..positions).filter(|position| *position != victims[0]));
    if rng.u32(0..3) != 0 {
        rng.shuffle(&mut peers);
        let rest = peers.split_off(rng.usize(1..peers.len()));
        if rng.u32(0..3) == 0 {
            victims.extend(rest);
        }
    }
    FailureKind::Partition {
        peers,
        direction: pick(rng, &[Direction::Both, Direction::Both, Direction::Sent, Direction::Received]),
        filter: pick(rng, &[Filter::Drop, Filter::Drop, Filter::Drop, Filter::Reject]),
    }
}
