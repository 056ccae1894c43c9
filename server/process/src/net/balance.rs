//! The policy for `io-threads auto`: decides when to move connections between IO threads, based on their load. It does
//! no IO. A *parked* thread sleeps and has no connections. A command with *exclusive access* stops all other IO threads
//! while it runs.
//!
//! | if | then |
//! |---|---|
//! | a thread stays busy | it shares its connections with the least busy thread, or with a new one |
//! | new threads add load but no throughput, as with a hot key | they are parked, and retried with exponential backoff |
//! | many commands would need exclusive access | no thread is added |
//! | threads spend too much time on exclusive access | half of them are parked, with the same backoff |
//! | fewer threads could handle the load | the highest-numbered threads are parked |

use session::ReassignmentRequest;
use std::time::Duration;

/// The minimum time over which the load is measured.
pub(super) const WINDOW: Duration = Duration::from_millis(200);

/// A thread is busy if it works for at least this fraction of a window.
const BUSY: f64 = 0.85;
/// Number of consecutive busy windows before a thread hands off connections.
const BUSY_WINDOWS: u32 = 2;
/// An active thread receives connections from a busy thread only if its load is lower by at least this much.
const MIN_DIFFERENCE: f64 = 0.3;
/// A window is *calm* if the average load would stay below this fraction with one thread fewer.
const CALM: f64 = 0.6;
/// Number of consecutive calm windows before threads are parked.
const CALM_WINDOWS: u32 = 10;
/// The length in windows of a *trial*, which measures whether newly added threads help.
const TRIAL_WINDOWS: u32 = 3;
/// If the threads are still busy after a trial, the trial succeeds only if throughput grew by at least this fraction of
/// the ideal, linear gain.
const MIN_GAIN: f64 = 0.1;
/// If the threads are not busy after a trial, the trial fails only if throughput fell below this fraction of the
/// earlier rate.
const FAILED_RATE: f64 = 0.85;
/// No thread is added above this many exclusive accesses per second.
const MAX_EXCLUSIVE_RATE: f64 = 200.0;
/// Threads are parked if they spend more than this fraction of their time on exclusive access.
const MAX_EXCLUSIVE_TIME: f64 = 0.25;
/// The initial backoff, in windows, after adding threads did not help.
const PAUSE_WINDOWS: u32 = 50;
/// The maximum number of times that the backoff doubles.
const MAX_DOUBLINGS: u32 = 4;

/// The load of the active threads during one window.
pub(super) struct LoadWindow {
    /// The fraction of the window that each thread spent working.
    pub threads: Vec<f64>,
    /// Commands per second.
    pub rate: f64,
    /// The commands per second that need exclusive access, or would need it with several threads.
    pub exclusive_rate: f64,
    /// The fraction of the window spent on commands with exclusive access, summed over all threads.
    pub exclusive_time: f64,
}

impl LoadWindow {
    fn total(&self) -> f64 {
        self.threads.iter().sum()
    }
}

/// A thread index and the reassignment that the thread must perform.
pub(super) type ThreadReassignment = (usize, ReassignmentRequest);

#[derive(Default)]
pub(super) struct IoThreadBalancer {
    /// For each thread, the number of busy windows in a row.
    busy_windows: Vec<u32>,
    calm_windows: u32,
    /// The number of consecutive windows above `MAX_EXCLUSIVE_TIME`.
    exclusive_windows: u32,
    trial: Option<ScaleUpTrial>,
    pause: Option<ScaleUpBackoff>,
    /// The number of backoffs since adding threads last helped.
    failures: u32,
}

/// The evaluation period after threads were added.
struct ScaleUpTrial {
    threads_before: usize,
    rate_before: f64,
    total_before: f64,
    windows: u32,
    /// The highest command rate during the trial.
    rate: f64,
}

/// A temporary cap on the number of threads.
struct ScaleUpBackoff {
    threads: usize,
    windows_left: u32,
}

impl IoThreadBalancer {
    /// Returns the reassignments to perform after a window. At most `max` threads may be used.
    pub(super) fn decide(&mut self, load: &LoadWindow, max: usize) -> Vec<ThreadReassignment> {
        let in_use = load.threads.len();
        self.count_windows(load);
        self.judge_trial(load);
        if self.exclusive_windows >= BUSY_WINDOWS && in_use > 1 {
            self.exclusive_windows = 0;
            self.limit_for_a_while(in_use / 2);
        }
        let max = self.pause.as_ref().map_or(max, |pause| pause.threads.min(max));
        let needed = match self.calm_windows >= CALM_WINDOWS {
            true => ((load.total() / CALM).ceil() as usize).clamp(1, max),
            false => max,
        };
        if needed < in_use {
            return vec![(in_use - 1, ReassignmentRequest::Distribute { threads: needed })];
        }
        let max = if load.exclusive_rate > MAX_EXCLUSIVE_RATE { in_use } else { max };
        if self.trial.is_some() { Vec::new() } else { self.relieve_busy_threads(load, max) }
    }

    fn count_windows(&mut self, load: &LoadWindow) {
        let count =
            |windows: &mut u32, is_so: bool| *windows = if is_so { windows.saturating_add(1) } else { 0 };
        self.busy_windows.resize(load.threads.len(), 0);
        for (windows, &part) in self.busy_windows.iter_mut().zip(&load.threads) {
            count(windows, part >= BUSY);
        }
        count(&mut self.calm_windows, load.total() < CALM * (load.threads.len() - 1) as f64);
        count(
            &mut self.exclusive_windows,
            load.exclusive_time > MAX_EXCLUSIVE_TIME * load.threads.len() as f64,
        );
        self.pause.take_if(|pause| {
            pause.windows_left -= 1;
            pause.windows_left == 0
        });
    }

    fn judge_trial(&mut self, load: &LoadWindow) {
        let Some(trial) = &mut self.trial else { return };
        trial.windows += 1;
        // Ignore the first window, because it began before the new threads were active.
        if trial.windows > 1 {
            trial.rate = trial.rate.max(load.rate);
        }
        let Some(trial) = self.trial.take_if(|trial| trial.windows == TRIAL_WINDOWS) else { return };
        let (before, now) = (trial.threads_before as f64, load.threads.len() as f64);
        let needed =
            if load.total() >= BUSY * now { 1.0 + MIN_GAIN * (now / before - 1.0) } else { FAILED_RATE };
        // Blame the new threads for low throughput only if the total load rose. If it fell, the clients simply sent
        // fewer commands.
        if now > before && trial.rate < needed * trial.rate_before && load.total() > trial.total_before {
            self.limit_for_a_while(trial.threads_before);
        } else if now > before {
            self.failures = 0;
        }
    }

    fn limit_for_a_while(&mut self, threads: usize) {
        self.pause =
            Some(ScaleUpBackoff { threads, windows_left: PAUSE_WINDOWS << self.failures.min(MAX_DOUBLINGS) });
        self.failures = self.failures.saturating_add(1);
    }

    /// Pairs each busy thread with a less busy or new thread that takes some of its connections.
    fn relieve_busy_threads(&mut self, load: &LoadWindow, max: usize) -> Vec<ThreadReassignment> {
        let parts = &load.threads;
        let in_use = parts.len();
        let mut least_busy: Vec<usize> = (0..in_use).collect();
        least_busy.sort_by(|&a, &b| parts[a].total_cmp(&parts[b]));
        let mut least_busy = least_busy.into_iter().peekable();
        let mut further = in_use..max;
        let mut orders = Vec::new();
        for from in 0..in_use {
            if self.busy_windows[from] < BUSY_WINDOWS {
                continue;
            }
            let has_time = |&to: &usize| parts[from] - parts[to] >= MIN_DIFFERENCE;
            let Some(to) = least_busy.next_if(has_time).or_else(|| further.next()) else { continue };
            let difference = parts[from] - parts.get(to).unwrap_or(&0.0);
            let percent = (50.0 * difference / parts[from]).round() as u64;
            orders.push((from, ReassignmentRequest::Share { to, percent }));
            self.busy_windows[from] = 0;
        }
        if further.start > in_use {
            let rate_before = load.rate;
            let total_before = load.total();
            self.trial = Some(ScaleUpTrial {
                threads_before: in_use,
                rate_before,
                total_before,
                windows: 0,
                rate: 0.0,
            });
        }
        orders
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(threads: &[f64], rate: f64) -> LoadWindow {
        LoadWindow { threads: threads.to_vec(), rate, exclusive_rate: 0.0, exclusive_time: 0.0 }
    }

    /// Returns the first orders under a constant load and the number of windows until then, if they are at most 100.
    fn first_orders(
        balancer: &mut IoThreadBalancer,
        load: &LoadWindow,
        max: usize,
    ) -> Option<(u32, Vec<ThreadReassignment>)> {
        (1..=100).map(|windows| (windows, balancer.decide(load, max))).find(|(_, orders)| !orders.is_empty())
    }

    fn half(from: usize, to: usize) -> ThreadReassignment {
        (from, ReassignmentRequest::Share { to, percent: 50 })
    }

    #[test]
    fn a_thread_with_time_to_spare_or_a_short_burst_gets_no_help() {
        let mut balancer = IoThreadBalancer::default();
        assert_eq!(first_orders(&mut balancer, &load(&[0.8], 1e5), 8), None);
        for part in [1.0, 0.1, 1.0, 0.1] {
            assert_eq!(balancer.decide(&load(&[part], 1e5), 8), []);
        }
    }

    #[test]
    fn busy_threads_double_up_to_the_maximum() {
        let mut balancer = IoThreadBalancer::default();
        assert_eq!(first_orders(&mut balancer, &load(&[1.0], 1e5), 5), Some((2, vec![half(0, 1)])));
        assert_eq!(
            first_orders(&mut balancer, &load(&[1.0; 2], 2e5), 5),
            Some((3, vec![half(0, 2), half(1, 3)]))
        );
        assert_eq!(first_orders(&mut balancer, &load(&[1.0; 4], 4e5), 5), Some((3, vec![half(0, 4)])));
        assert_eq!(first_orders(&mut balancer, &load(&[1.0; 5], 5e5), 5), None);
    }

    #[test]
    fn a_thread_in_use_is_preferred_to_a_further_one() {
        let orders = first_orders(&mut IoThreadBalancer::default(), &load(&[0.5, 1.0], 1e5), 8);
        assert_eq!(orders, Some((2, vec![(1, ReassignmentRequest::Share { to: 0, percent: 25 })])));
    }

    #[test]
    fn threads_are_given_up_when_the_load_falls() {
        for (part, threads) in [(0.0, 1), (0.25, 2), (0.4, 3)] {
            let orders = first_orders(&mut IoThreadBalancer::default(), &load(&[part; 4], 1e5), 4);
            assert_eq!(orders, Some((CALM_WINDOWS, vec![(3, ReassignmentRequest::Distribute { threads })])));
        }
        assert_eq!(first_orders(&mut IoThreadBalancer::default(), &load(&[0.4; 2], 1e5), 4), None);
    }

    #[test]
    fn a_thread_that_adds_no_throughput_is_given_up_for_longer_each_time() {
        let (mut balancer, one) = (IoThreadBalancer::default(), load(&[1.0], 1e5));
        first_orders(&mut balancer, &one, 8);
        for (two, pause) in
            [(load(&[0.7; 2], 7e4), PAUSE_WINDOWS), (load(&[1.0; 2], 1.05e5), 2 * PAUSE_WINDOWS)]
        {
            let orders = first_orders(&mut balancer, &two, 8);
            assert_eq!(
                orders,
                Some((TRIAL_WINDOWS, vec![(1, ReassignmentRequest::Distribute { threads: 1 })]))
            );
            assert_eq!(first_orders(&mut balancer, &one, 8), Some((pause, vec![half(0, 1)])));
        }
    }

    #[test]
    fn a_thread_stays_if_the_clients_are_served_with_time_to_spare() {
        let mut balancer = IoThreadBalancer::default();
        first_orders(&mut balancer, &load(&[1.0], 1e5), 8);
        assert_eq!(first_orders(&mut balancer, &load(&[0.6; 2], 1e5), 8), None);
    }

    #[test]
    fn exclusive_access_prevents_further_threads_and_halves_them_only_if_it_takes_much_time() {
        let scripts = |threads, exclusive_time| LoadWindow {
            exclusive_rate: 1e3,
            exclusive_time,
            ..load(threads, 1e5)
        };
        assert_eq!(first_orders(&mut IoThreadBalancer::default(), &scripts(&[1.0], 0.9), 8), None);
        assert_eq!(first_orders(&mut IoThreadBalancer::default(), &scripts(&[1.0; 4], 0.2), 8), None);
        let orders = first_orders(&mut IoThreadBalancer::default(), &scripts(&[1.0; 4], 2.0), 8);
        assert_eq!(orders, Some((2, vec![(3, ReassignmentRequest::Distribute { threads: 2 })])));
    }
}
