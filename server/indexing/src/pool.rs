//! A thread pool that starts threads on demand.

use os::clock;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{Arc, LazyLock};

type PoolJob = Box<dyn FnOnce() + Send>;

/// The number of lanes (job queues) that can run at full concurrency before the pool reaches its thread limit.
const FULL_LANES: usize = 8;
/// A job that has run this long stops counting toward its lane's concurrency limit.
const SLOW_MS: i64 = 20;
/// The maximum number of slow jobs per lane that are exempt from the limit.
const SLOW_JOBS: usize = 16;

/// A thread pool with separate queues, called *lanes*. Each lane can use only some of the threads, so jobs waiting for
/// one index do not delay searches on others. The queues hold at most one job per client.
pub(crate) struct ThreadPool(Arc<PoolInner>);

struct PoolInner {
    name: &'static str,
    /// The concurrency limit per lane, not counting slow jobs.
    quick_jobs: LazyLock<usize>,
    state: Mutex<PoolState>,
    has_jobs: Condvar,
}

#[derive(Default)]
struct PoolState {
    /// The jobs that are ready to run, with their lanes and admission times.
    jobs: VecDeque<(usize, i64, PoolJob)>,
    lanes: BTreeMap<usize, LaneQueue>,
    threads: usize,
    idle: usize,
}

#[derive(Default)]
struct LaneQueue {
    /// The admission times of the lane's unfinished jobs, in ascending order.
    admitted_ms: Vec<i64>,
    waiting: VecDeque<PoolJob>,
}

impl ThreadPool {
    pub(crate) fn new(name: &'static str, quick_jobs: fn() -> usize) -> ThreadPool {
        let (state, has_jobs) = Default::default();
        ThreadPool(Arc::new(PoolInner { name, quick_jobs: LazyLock::new(quick_jobs), state, has_jobs }))
    }

    /// Queues a job. Fails only if the pool has no threads and cannot start one.
    pub(crate) fn run(&self, lane: usize, job: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let mut state = self.0.state.lock();
        if state.threads == 0 {
            self.0.start_thread(&mut state)?;
        }
        state.lanes.entry(lane).or_default().waiting.push_back(Box::new(job));
        self.0.admit(&mut state, lane);
        self.0.wake(state);
        Ok(())
    }

    /// Starts queued jobs that may run now because the jobs ahead of them count as slow.
    pub(crate) fn cron(&self) {
        let mut state = self.0.state.lock();
        Vec::from_iter(state.lanes.keys().copied())
            .into_iter()
            .for_each(|lane| self.0.admit(&mut state, lane));
        self.0.wake(state);
    }
}

impl PoolInner {
    /// Moves a lane's waiting jobs to the ready queue, up to the lane's concurrency limit.
    fn admit(&self, state: &mut PoolState, id: usize) {
        let lane = state.lanes.entry(id).or_default();
        let now_ms = clock::steady_ms();
        let slow = lane.admitted_ms.partition_point(|&at_ms| now_ms - at_ms >= SLOW_MS);
        while lane.admitted_ms.len() < *self.quick_jobs + slow.min(SLOW_JOBS)
            && let Some(job) = lane.waiting.pop_front()
        {
            lane.admitted_ms.push(now_ms);
            state.jobs.push_back((id, now_ms, job));
        }
        if lane.admitted_ms.is_empty() {
            state.lanes.remove(&id);
        }
    }

    /// Wakes or spawns a thread for the next ready job. That thread in turn calls `wake` for the following job.
    fn wake(self: &Arc<Self>, mut state: MutexGuard<'_, PoolState>) {
        if state.jobs.is_empty() {
            return;
        }
        if state.idle == 0 && state.threads < FULL_LANES * (*self.quick_jobs + SLOW_JOBS) {
            // Ignore spawn errors: the job can wait for an existing thread.
            let _ = self.start_thread(&mut state);
        }
        drop(state);
        self.has_jobs.notify_one();
    }

    fn start_thread(self: &Arc<Self>, state: &mut PoolState) -> io::Result<()> {
        let shared = self.clone();
        std::thread::Builder::new().name(self.name.into()).spawn(move || shared.work())?;
        state.threads += 1;
        state.idle += 1;
        Ok(())
    }

    fn work(self: Arc<Self>) {
        let mut state = self.state.lock();
        loop {
            self.has_jobs.wait_while(&mut state, |state| state.jobs.is_empty());
            state.idle -= 1;
            let (lane, at_ms, job) = state.jobs.pop_front().expect("it has waited for one");
            self.wake(state);
            job();
            state = self.state.lock();
            state.idle += 1;
            let admitted_ms = &mut state.lanes.entry(lane).or_default().admitted_ms;
            admitted_ms.remove(admitted_ms.iter().position(|&ms| ms == at_ms).expect("it was admitted"));
            self.admit(&mut state, lane);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::channel;
    use std::time::Duration;

    #[test]
    fn a_job_runs_although_slow_ones_have_all_threads_of_its_lane() {
        let (pool, (sender, ended)) = (ThreadPool::new("test", || 2), channel());
        let _keep_waiting = [(); 5].map(|()| {
            let (sender, receiver) = channel::<()>();
            pool.run(0, move || _ = receiver.recv()).unwrap();
            sender
        });
        pool.run(0, move || sender.send(()).unwrap()).unwrap();
        assert!((0..6000).any(|_| {
            pool.cron();
            ended.recv_timeout(Duration::from_millis(10)).is_ok()
        }));
    }
}
