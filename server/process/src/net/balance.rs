//! `io-threads auto`: decides from the load of the IO threads when they hand connections over. It does no IO.
//!
//! | if | then |
//! |---|---|
//! | a thread stays busy | it shares its connections with the least busy thread, or with a further one |
//! | further threads are busy, too, and add no throughput, as with one hot key | they are given up, for a time that doubles with each failure |
//! | many commands would need exclusive access | no thread is added |
//! | threads spend much time on exclusive access | half of them are given up, likewise |
//! | fewer threads would have time to spare | the last ones are given up |

use session::Reassignment;
use std::time::Duration;

/// The minimum time over which the load is measured.
pub(super) const WINDOW: Duration = Duration::from_millis(200);

/// A thread is busy if it works for this part of a window.
const BUSY: f64 = 0.85;
/// It hands connections over after so many busy windows in a row.
const BUSY_WINDOWS: u32 = 2;
/// Another thread in use gets them if its load is lower by this much.
const MIN_DIFFERENCE: f64 = 0.3;
/// Threads are given up if the others would work for less than this part of the time,
const CALM: f64 = 0.6;
/// for so many windows in a row.
const CALM_WINDOWS: u32 = 10;
/// The number of windows after which further threads are judged.
const TRIAL_WINDOWS: u32 = 3;
/// If they are busy, they must add this part of what they could add at best.
const MIN_GAIN: f64 = 0.1;
/// Otherwise, they have failed only if the rate of commands has fallen below this part.
const FAILED_RATE: f64 = 0.85;
/// With more exclusive accesses per second, no thread is added.
const MAX_EXCLUSIVE_RATE: f64 = 200.0;
/// Threads are given up if they spend more than this part of the time on exclusive access.
const MAX_EXCLUSIVE_TIME: f64 = 0.25;
/// The number of windows without further threads, after they were of no use for the first time.
const PAUSE_WINDOWS: u32 = 50;
/// How often this number doubles.
const MAX_DOUBLINGS: u32 = 4;

/// What the threads in use have done in a window.
pub(super) struct Load {
    /// For each thread, the part of the time in which it has worked.
    pub threads: Vec<f64>,
    /// Commands per second.
    pub rate: f64,
    /// The commands per second that need exclusive access, or would need it with several threads.
    pub exclusive_rate: f64,
    /// The part of the time that went to commands with exclusive access, summed over the threads.
    pub exclusive_time: f64,
}

impl Load {
    fn total(&self) -> f64 {
        self.threads.iter().sum()
    }
}

/// An order, and the thread that gets it.
pub(super) type Order = (usize, Reassignment);

#[derive(Default)]
pub(super) struct Balancer {
    /// For each thread, the number of busy windows in a row.
    busy_windows: Vec<u32>,
    calm_windows: u32,
    /// The number of windows in a row with too much time for exclusive access.
    exclusive_windows: u32,
    trial: Option<Trial>,
    pause: Option<Pause>,
    /// The number of pauses since further threads were last of use.
    failures: u32,
}

/// Further threads that have not been judged yet.
struct Trial {
    threads_before: usize,
    rate_before: f64,
    total_before: f64,
    windows: u32,
    /// The highest rate since then.
    rate: f64,
}

/// A time in which fewer threads are used than the load asks for.
struct Pause {
    threads: usize,
    windows_left: u32,
}

impl Balancer {
    /// Returns the orders after a window. At most `max` threads may be used.
    pub(super) fn decide(&mut self, load: &Load, max: usize) -> Vec<Order> {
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
            return vec![(in_use - 1, Reassignment::Distribute { threads: needed })];
        }
        let max = if load.exclusive_rate > MAX_EXCLUSIVE_RATE { in_use } else { max };
        if self.trial.is_some() { Vec::new() } else { self.relieve_busy_threads(load, max) }
    }

    fn count_windows(&mut self, load: &Load) {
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

    fn judge_trial(&mut self, load: &Load) {
        let Some(trial) = &mut self.trial else { return };
        trial.windows += 1;
        // The first window began with fewer threads.
        if trial.windows > 1 {
            trial.rate = trial.rate.max(load.rate);
        }
        let Some(trial) = self.trial.take_if(|trial| trial.windows == TRIAL_WINDOWS) else { return };
        let (before, now) = (trial.threads_before as f64, load.threads.len() as f64);
        let needed =
            if load.total() >= BUSY * now { 1.0 + MIN_GAIN * (now / before - 1.0) } else { FAILED_RATE };
        // With less work than before, the clients have sent less.
        if now > before && trial.rate < needed * trial.rate_before && load.total() > trial.total_before {
            self.limit_for_a_while(trial.threads_before);
        } else if now > before {
            self.failures = 0;
        }
    }

    fn limit_for_a_while(&mut self, threads: usize) {
        self.pause = Some(Pause { threads, windows_left: PAUSE_WINDOWS << self.failures.min(MAX_DOUBLINGS) });
        self.failures = self.failures.saturating_add(1);
    }

    /// Finds a partner for each busy thread.
    fn relieve_busy_threads(&mut self, load: &Load, max: usize) -> Vec<Order> {
        let (parts, in_use) = (&load.threads, load.threads.len());
        let mut least_busy: Vec<usize> = (0..in_use).collect();
        least_busy.sort_by(|&a, &b| parts[a].total_cmp(&parts[b]));
        let (mut least_busy, mut further) = (least_busy.into_iter().peekable(), in_use..max);
        let mut orders = Vec::new();
        for from in 0..in_use {
            if self.busy_windows[from] < BUSY_WINDOWS {
                continue;
            }
            let has_time = |&to: &usize| parts[from] - parts[to] >= MIN_DIFFERENCE;
            let Some(to) = least_busy.next_if(has_time).or_else(|| further.next()) else { continue };
            let difference = parts[from] - parts.get(to).unwrap_or(&0.0);
            let percent = (50.0 * difference / parts[from]).round() as u64;
            orders.push((from, Reassignment::Share { to, percent }));
            self.busy_windows[from] = 0;
        }
        if further.start > in_use {
            let (rate_before, total_before) = (load.rate, load.total());
            self.trial =
                Some(Trial { threads_before: in_use, rate_before, total_before, windows: 0, rate: 0.0 });
        }
        orders
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(threads: &[f64], rate: f64) -> Load {
        Load { threads: threads.to_vec(), rate, exclusive_rate: 0.0, exclusive_time: 0.0 }
    }

    /// Returns the first orders under a constant load and the number of windows until then, if they are at most 100.
    fn first_orders(balancer: &mut Balancer, load: &Load, max: usize) -> Option<(u32, Vec<Order>)> {
        (1..=100).map(|windows| (windows, balancer.decide(load, max))).find(|(_, orders)| !orders.is_empty())
    }

    fn half(from: usize, to: usize) -> Order {
        (from, Reassignment::Share { to, percent: 50 })
    }

    #[test]
    fn a_thread_with_time_to_spare_or_a_short_burst_gets_no_help() {
        let mut balancer = Balancer::default();
        assert_eq!(first_orders(&mut balancer, &load(&[0.8], 1e5), 8), None);
        for part in [1.0, 0.1, 1.0, 0.1] {
            assert_eq!(balancer.decide(&load(&[part], 1e5), 8), []);
        }
    }

    #[test]
    fn busy_threads_double_up_to_the_maximum() {
        let mut balancer = Balancer::default();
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
        let orders = first_orders(&mut Balancer::default(), &load(&[0.5, 1.0], 1e5), 8);
        assert_eq!(orders, Some((2, vec![(1, Reassignment::Share { to: 0, percent: 25 })])));
    }

    #[test]
    fn threads_are_given_up_when_the_load_falls() {
        for (part, threads) in [(0.0, 1), (0.25, 2), (0.4, 3)] {
            let orders = first_orders(&mut Balancer::default(), &load(&[part; 4], 1e5), 4);
            assert_eq!(orders, Some((CALM_WINDOWS, vec![(3, Reassignment::Distribute { threads })])));
        }
        assert_eq!(first_orders(&mut Balancer::default(), &load(&[0.4; 2], 1e5), 4), None);
    }

    #[test]
    fn a_thread_that_adds_no_throughput_is_given_up_for_longer_each_time() {
        let (mut balancer, one) = (Balancer::default(), load(&[1.0], 1e5));
        first_orders(&mut balancer, &one, 8);
        for (two, pause) in
            [(load(&[0.7; 2], 7e4), PAUSE_WINDOWS), (load(&[1.0; 2], 1.05e5), 2 * PAUSE_WINDOWS)]
        {
            let orders = first_orders(&mut balancer, &two, 8);
            assert_eq!(orders, Some((TRIAL_WINDOWS, vec![(1, Reassignment::Distribute { threads: 1 })])));
            assert_eq!(first_orders(&mut balancer, &one, 8), Some((pause, vec![half(0, 1)])));
        }
    }

    #[test]
    fn a_thread_stays_if_the_clients_are_served_with_time_to_spare() {
        let mut balancer = Balancer::default();
        first_orders(&mut balancer, &load(&[1.0], 1e5), 8);
        assert_eq!(first_orders(&mut balancer, &load(&[0.6; 2], 1e5), 8), None);
    }

    #[test]
    fn exclusive_access_prevents_further_threads_and_halves_them_only_if_it_takes_much_time() {
        let scripts =
            |threads, exclusive_time| Load { exclusive_rate: 1e3, exclusive_time, ..load(threads, 1e5) };
        assert_eq!(first_orders(&mut Balancer::default(), &scripts(&[1.0], 0.9), 8), None);
        assert_eq!(first_orders(&mut Balancer::default(), &scripts(&[1.0; 4], 0.2), 8), None);
        let orders = first_orders(&mut Balancer::default(), &scripts(&[1.0; 4], 2.0), 8);
        assert_eq!(orders, Some((2, vec![(3, Reassignment::Distribute { threads: 2 })])));
    }
}
