//! Measures each ACL user's resource usage on this thread, and enforces per-user rate limits.
//!
//! ```text
//!                 within its rates ──▶ its sockets are read, its commands run ──▶ its budget decreases
//!  client of a user                                                                     │
//!                 over a rate ──▶ delayed: nothing is read until the budget is positive ◀┘
//! ```
//!
//! A *budget* is what remains of a user's per-second limit.
//!
//! For users without limits, metering costs one pointer comparison per client served. The thread's counters are read
//! only when it switches to another user, and once a second.

use acl::{DelayedConnectionGuard, UsageDelta, UserUsage};
use command_table::{Command, CommandGroup, Flags, table};
use os::clock;
use protocol::Argv;
use protocol::request::{ParseOutcome, RequestLimits, RequestParser};
use session::{ClientMode, Conn, Session, SessionFlags, WaitCondition};
use stats::ThreadStats;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The maximum number of commands between budget checks for a rate-limited user.
const COMMANDS_PER_CHECK: u64 = 64;
/// The maximum time between budget checks for a user with a CPU limit. Running commands are not interrupted.
const TIME_PER_CHECK: Duration = Duration::from_millis(1);
/// The number of probes per second that each connection may run regardless of its user's rate limits, so that
/// throttling does not make the server look dead. A *probe* is a short connection management command, such as PING,
/// AUTH or CLIENT SETNAME.
const PROBES_PER_SECOND: u8 = 5;
const PROBE_BYTES_MAX: usize = 512;

/// Attributes this thread's work to the user that it is currently serving.
pub(super) struct UsageMeter {
    stats: Arc<ThreadStats>,
    /// The instant up to which the thread's time counters are current.
    counted_until: Instant,
    /// The usage record of the user being served. `None` for the master link, commands between nodes and
    /// unauthenticated clients.
    usage: Option<Arc<UserUsage>>,
    /// The thread's counters when it began to work for this user, or at its last report.
    before: UsageDelta,
    /// The result of [`UsageMeter::cpu_nanos`] when `before` was sampled.
    cpu_nanos_before: Option<u64>,
    has_other_threads: bool,
    /// The thread's total command count at which the next budget check is due.
    check_at: u64,
    /// With a CPU limit, the deadline for the next budget check.
    check_time: Option<Instant>,
    /// The number of probes that each client has run during `probed_second`.
    probes: HashMap<u64, u8>,
    probed_second: i64,
}

impl UsageMeter {
    pub(super) fn new(stats: Arc<ThreadStats>) -> UsageMeter {
        UsageMeter {
            stats,
            counted_until: clock::monotonic(),
            usage: None,
            before: UsageDelta::default(),
            cpu_nanos_before: None,
            has_other_threads: false,
            check_at: 0,
            check_time: None,
            probes: HashMap::new(),
            probed_second: 0,
        }
    }

    /// Starts timing a batch of commands. Must be called at the start of every batch.
    pub(super) fn start_batch(&mut self, now: Instant, threads: usize) {
        self.has_other_threads = threads > 1;
        self.counted_until = now;
    }

    /// Adds the time of a batch to the thread's counters.
    pub(super) fn end_batch(&mut self, now: Instant) {
        self.stats.cycles.end(&self.stats, now.duration_since(self.counted_until));
        self.counted_until = now;
    }

    /// Attributes the thread's work from now on to the session's user. Must be called before serving a client.
    #[inline]
    pub(super) fn work_for(&mut self, session: &Session) {
        let usage = session.metered_usage().map(Arc::as_ptr);
        if usage != self.usage.as_ref().map(Arc::as_ptr) {
            self.change_user(session);
        }
    }

    #[inline(never)]
    fn change_user(&mut self, session: &Session) {
        self.report_usage();
        self.usage = session.metered_usage().cloned();
        self.cpu_nanos_before = self.cpu_nanos();
    }

    /// Returns the thread's CPU time if the user has a CPU limit and there are other IO threads. Wall time would charge
    /// the user for waiting on those threads.
    fn cpu_nanos(&self) -> Option<u64> {
        (self.has_other_threads && self.usage.as_ref()?.limits_cpu()).then(clock::thread_cpu_nanos)
    }

    /// Charges the work since the last report to the current user's counters and budgets. Forces a budget check before
    /// the next command.
    pub(super) fn report_usage(&mut self) {
        let uncounted = clock::monotonic().saturating_duration_since(self.counted_until);
        let total = UsageDelta {
            commands: self.commands(),
            in_bytes: self.stats.net_in_bytes.get(),
            out_bytes: self.stats.net_out_bytes.get(),
            nanos: self.stats.cycles.nanos.get() + uncounted.as_nanos() as u64,
        };
        let mut work = total.since(&std::mem::replace(&mut self.before, total));
        let cpu_nanos = self.cpu_nanos();
        if let Some((now, before)) = cpu_nanos.zip(std::mem::replace(&mut self.cpu_nanos_before, cpu_nanos)) {
            work.nanos = work.nanos.min(now.saturating_sub(before));
        }
        self.check_at = 0;
        if let Some(usage) = &self.usage {
            usage.spend(&work, clock::steady_ms);
        }
    }

    /// Whether a rate-limited client is delayed. Starts a delay if its user has exhausted a budget.
    pub(super) fn is_delayed(&mut self, conn: &mut Conn) -> bool {
        match conn.waiting() {
            Some(waiting) => matches!(waiting.wait, WaitCondition::Delayed),
            None => self.is_check_due() && self.delay_if_over_rate(conn),
        }
    }

    /// Returns whether a rate-limited client may be served now. A client with nothing pending is always served, because
    /// its next command may be a probe that is exempt from the limit.
    pub(super) fn may_serve(&mut self, conn: &mut Conn) -> bool {
        !conn.is_waiting() && conn.input().is_empty() && conn.is_sent() || !self.is_delayed(conn)
    }

    /// Whether a rate-limited client may now run the first command in `input`. If not, delays the client.
    pub(super) fn may_run(&mut self, conn: &mut Conn, input: &[u8]) -> bool {
        if input.is_empty() || !self.is_check_due() {
            return true;
        }
        let next = peek(input);
        let is_exempt = next.is_some_and(|(command, _)| is_between_nodes(conn.session(), command));
        // Commands between nodes are exempt from rate limits, but only one command at a time. The budget check stays
        // due, so the client's next command is examined here too.
        conn.session_mut().switch(ClientMode::BetweenNodes, is_exempt);
        self.work_for(conn.session());
        let is_probe = next.is_some_and(|(command, is_short)| {
            is_short && command.spec.group == CommandGroup::Connection && !command.has(Flags::ADMIN)
        });
        is_probe && self.admit_probe(conn) || !self.delay_if_over_rate(conn)
    }

    fn is_check_due(&self) -> bool {
        self.commands() >= self.check_at || self.check_time.is_some_and(|time| clock::monotonic() >= time)
    }

    /// Returns the number of commands that the thread has run or refused.
    fn commands(&self) -> u64 {
        self.stats.processed.get() + self.stats.refused.get()
    }

    /// Counts a probe. Returns whether it is within the free allowance.
    fn admit_probe(&mut self, conn: &Conn) -> bool {
        let second = clock::steady_ms() / 1000;
        if std::mem::replace(&mut self.probed_second, second) != second {
            self.probes = HashMap::new();
        }
        let count = self.probes.entry(conn.session().id()).or_default();
        *count = count.saturating_add(1);
        *count <= PROBES_PER_SECOND
    }

    /// Delays a client if its user has exhausted a budget. Returns whether the client was delayed.
    pub(super) fn delay_if_over_rate(&mut self, conn: &mut Conn) -> bool {
        self.report_usage();
        let Some(usage) = conn.session().metered_usage() else { return false };
        let now_ms = clock::steady_ms();
        // Replicas and Sentinels are never delayed.
        if conn.feed().is_some() || conn.session().is(SessionFlags::SENTINEL) {
            return false;
        }
        if usage.wait_ms(now_ms).is_none() {
            let commands = usage.commands_left(now_ms).clamp(1, COMMANDS_PER_CHECK);
            self.check_at = self.commands() + commands;
            self.check_time = usage.limits_cpu().then(|| clock::monotonic() + TIME_PER_CHECK);
            return false;
        }
        conn.delay(DelayedConnectionGuard::begin(usage));
        true
    }
}

/// Whether a command is part of replication, a backup, a slot migration or a cross-shard search. Such commands are
/// exempt from rate limits, because delaying them would hold up other users. The exemption requires permission to
/// replicate, which already lets a user avoid delays by acting as a replica.
fn is_between_nodes(session: &Session, command: &Command) -> bool {
    let is_of_node = match command.full_name.as_str() {
        "replconf" | "psync" | "sync" => true,
        // A replica sends these between REPLCONF and PSYNC.
        "info" | "cluster|myid" => session.is(SessionFlags::BETWEEN_NODES),
        _ => command.spec.all_keys.is_some(),
    };
    is_of_node && session.user().is_some_and(|user| user.may_replicate())
}

/// Returns the command at the beginning of `input`, and whether it is complete and short enough for a probe.
fn peek(input: &[u8]) -> Option<(&'static Command, bool)> {
    let input = &input[..input.len().min(PROBE_BYTES_MAX)];
    let mut progress = RequestParser::default();
    match progress.resume(input, &RequestLimits { bulk_max: PROBE_BYTES_MAX as i64, unauthenticated: false })
    {
        Ok(ParseOutcome::Inline { args, .. }) => Some((table().resolve(args.as_argv())?, true)),
        _ if progress.ranges.is_empty() => None,
        step => {
            let is_short = matches!(step, Ok(ParseOutcome::Command { .. }));
            Some((table().resolve(Argv::new(input, &progress.ranges))?, is_short))
        }
    }
}
