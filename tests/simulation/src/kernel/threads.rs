//! Threads. Each is a real one, which runs only while it has the turn.

use super::{Kernel, ObjectId, ProcessId, ProcessState};
use crate::real::{RealThread, Semaphore};
use std::cell::Cell;
use std::sync::{Arc, Mutex, MutexGuard};

pub(crate) type ThreadId = usize;

/// After one in this many calls, a thread gets no processor for some time.
const CALLS_PER_STALL: u32 = 200;

/// Never locked by two threads at the same time, because only one runs.
static KERNEL: Mutex<Option<Kernel>> = Mutex::new(None);

thread_local! {
    static CURRENT: Cell<Option<(ThreadId, ProcessId)>> = const { Cell::new(None) };
}

/// Why a thread waits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Wait {
    /// For an event of a file descriptor. The number is the version of its process' events that it has seen.
    Io(u64),
    /// The same, for `epoll_wait` on this file descriptor.
    Poll(i32, u64),
    /// For an event of this object. The first number is the count of its events so far, the second one the version.
    Object(ObjectId, u64, u64),
    /// For a wake-up call at this address.
    Futex(usize),
    /// For the end of a thread.
    Thread(ThreadId),
    /// For its deadline only.
    Time,
}

enum State {
    Ready,
    Waiting(Wait, Option<u64>),
    Done,
}

pub(super) struct Thread {
    pub process: ProcessId,
    name: String,
    /// The number of its system calls.
    calls: u64,
    state: State,
    /// Another thread has ended its [`Wait::Futex`].
    is_woken: bool,
    turn: Arc<Semaphore>,
}

impl Thread {
    fn new(process: ProcessId, turn: Arc<Semaphore>) -> Thread {
        Thread { process, name: String::new(), calls: 0, state: State::Ready, is_woken: false, turn }
    }
}

/// Starts the simulation. The calling thread becomes its first one.
pub(crate) fn begin(mut kernel: Kernel) {
    kernel.threads.push(Thread::new(super::CLIENTS, Arc::default()));
    kernel.alive.push(0);
    *KERNEL.lock().expect("only one thread runs") = Some(kernel);
    CURRENT.set(Some((0, super::CLIENTS)));
}

/// The process of the current thread, unless the thread is outside of the simulation.
pub(crate) fn current() -> Option<ProcessId> {
    CURRENT.get().map(|(_, process)| process)
}

fn current_thread() -> ThreadId {
    CURRENT.get().expect("a thread of the simulation").0
}

struct Guard(MutexGuard<'static, Option<Kernel>>);

impl Guard {
    fn lock() -> Guard {
        Guard(KERNEL.lock().expect("only one thread runs"))
    }

    fn kernel(&mut self) -> &mut Kernel {
        self.0.as_mut().expect("the simulation has begun")
    }

    /// Lets the thread go on that is chosen next, and returns when it is the turn of `me` again.
    fn switch(mut self, me: ThreadId) -> Guard {
        let kernel = self.kernel();
        let next = kernel.choose();
        if next == me {
            return self;
        }
        kernel.switches += 1;
        let (theirs, mine) = (kernel.threads[next].turn.clone(), kernel.threads[me].turn.clone());
        drop(self);
        theirs.post();
        mine.wait();
        Guard::lock_after_end()
    }

    /// Waits for the end of a thread that had the turn before. Its last steps, such as returning its memory, would
    /// otherwise happen at any time.
    fn lock_after_end() -> Guard {
        let mut guard = Guard::lock();
        if let Some(ending) = guard.kernel().ending.take() {
            ending.wait_for_end();
        }
        guard
    }
}

/// Uses the simulated system, without an interruption.
pub(crate) fn now<R>(f: impl FnOnce(&mut Kernel, ProcessId) -> R) -> R {
    let me = current_thread();
    let mut guard = Guard::lock();
    let kernel = guard.kernel();
    let process = kernel.threads[me].process;
    f(kernel, process)
}

/// Lets other threads run.
pub(crate) fn yield_now() {
    let me = current_thread();
    let mut guard = Guard::lock();
    guard.kernel().now_ns += 100;
    guard.switch(me);
}

/// Performs a system call of the current thread, which may be interrupted before.
pub(crate) fn call<R>(f: impl FnOnce(&mut Kernel, ProcessId) -> R) -> R {
    let me = current_thread();
    let mut guard = Guard::lock();
    let kernel = guard.kernel();
    kernel.threads[me].calls += 1;
    kernel.now_ns += kernel.rng.u64(100..2000);
    if kernel.rng.u32(0..CALLS_PER_STALL) == 0 {
        let end = kernel.now_ns + kernel.rng.u64(0..=kernel.tuning.longest_stall_ns);
        kernel.threads[me].state = State::Waiting(Wait::Time, Some(end));
        guard = guard.switch(me);
    } else if kernel.rng.u32(0..kernel.tuning.calls_per_interruption) == 0 {
        kernel.threads[me].state = State::Ready;
        guard = guard.switch(me);
    }
    let kernel = guard.kernel();
    let process = kernel.threads[me].process;
    f(kernel, process)
}

/// Calls `attempt` until it returns a value, and waits in between. Returns `None` at the deadline.
pub(crate) fn wait<R>(
    wait: impl Fn(&Kernel, ProcessId) -> Wait,
    deadline_ns: Option<u64>,
    mut attempt: impl FnMut(&mut Kernel, ProcessId) -> Option<R>,
) -> Option<R> {
    let me = current_thread();
    let mut guard = Guard::lock();
    loop {
        let kernel = guard.kernel();
        let process = kernel.threads[me].process;
        let result = attempt(kernel, process);
        if result.is_some() || deadline_ns.is_some_and(|deadline| deadline <= kernel.now_ns) {
            return result;
        }
        kernel.threads[me].state = State::Waiting(wait(kernel, process), deadline_ns);
        guard = guard.switch(me);
    }
}

/// A thread of the simulation that has not begun.
pub(crate) struct NewThread {
    pub id: ThreadId,
    process: ProcessId,
    turn: Arc<Semaphore>,
}

/// Adds a thread to a process, by default to that of the current thread.
pub(crate) fn add_thread(process: Option<ProcessId>) -> NewThread {
    let mut guard = Guard::lock();
    let kernel = guard.kernel();
    let process = process.unwrap_or_else(|| kernel.threads[current_thread()].process);
    let turn = Arc::new(Semaphore::default());
    kernel.alive.push(kernel.threads.len());
    kernel.threads.push(Thread::new(process, turn.clone()));
    NewThread { id: kernel.threads.len() - 1, process, turn }
}

impl NewThread {
    /// Makes the calling thread this one. Returns when it has its first turn.
    pub(crate) fn begin(&self) {
        self.turn.wait();
        drop(Guard::lock_after_end());
        CURRENT.set(Some((self.id, self.process)));
    }
}

/// Ends the current thread, which returns to the C library after this. Another one goes on.
pub(crate) fn exit_thread() {
    leave(Some(RealThread::current()));
}

/// Ends the current thread, but lets the real one wait for ever: nothing of it is cleaned up, as after `kill -9`.
pub(crate) fn freeze_thread() -> ! {
    leave(None);
    Semaphore::default().wait();
    unreachable!("nobody else knows the semaphore")
}

fn leave(ending: Option<RealThread>) {
    let Some((me, _)) = CURRENT.take() else { return };
    let mut guard = Guard::lock();
    let kernel = guard.kernel();
    kernel.threads[me].state = State::Done;
    kernel.alive.retain(|&thread| thread != me);
    kernel.ending = ending;
    let next = kernel.choose();
    let theirs = kernel.threads[next].turn.clone();
    drop(guard);
    theirs.post();
}

impl Kernel {
    /// Chooses the thread that runs next. If all wait, time goes on until one does not.
    fn choose(&mut self) -> ThreadId {
        loop {
            self.perform_events();
            let (mut ready, mut chosen) = (0, None);
            let mut next_ns = self.events.peek().map(|event| event.0.0);
            for index in 0..self.alive.len() {
                let thread = self.alive[index];
                if self.is_ready(thread) {
                    // Each of the ready threads has the same chance.
                    ready += 1;
                    if self.rng.u32(0..ready) == 0 {
                        chosen = Some(thread);
                    }
                } else if let State::Waiting(_, Some(deadline)) = self.threads[thread].state
                    && deadline > self.now_ns
                    && next_ns.is_none_or(|next| deadline < next)
                {
                    next_ns = Some(deadline);
                }
            }
            if let Some(chosen) = chosen {
                self.threads[chosen].state = State::Ready;
                return chosen;
            }
            match next_ns {
                Some(next) => self.now_ns = next,
                None => {
                    let waiting = self.describe_threads();
                    crate::report::violation(&format!("all threads wait for ever:\n{waiting}"))
                }
            }
        }
    }

    fn is_running(&self, process: ProcessId) -> bool {
        let process = &self.processes[process];
        process.state == ProcessState::Running && process.stopped_until_ns <= self.now_ns
    }

    fn is_ready(&mut self, id: ThreadId) -> bool {
        let thread = &self.threads[id];
        if matches!(thread.state, State::Done) || !self.is_running(thread.process) {
            return false;
        }
        let State::Waiting(wait, deadline) = thread.state else { return true };
        if deadline.is_some_and(|deadline| deadline <= self.now_ns) {
            return true;
        }
        let process = thread.process;
        let version = self.processes[process].io_version;
        match wait {
            Wait::Io(seen) => version != seen,
            Wait::Poll(_, seen) | Wait::Object(_, _, seen) if version == seen => false,
            Wait::Object(object, events, _) => {
                let has_events = self.readiness(object).1 != events;
                if !has_events {
                    self.threads[id].state = State::Waiting(Wait::Object(object, events, version), deadline);
                }
                has_events
            }
            Wait::Poll(poll, _) => {
                let has_events = self.has_poll_events(process, poll);
                if !has_events {
                    self.threads[id].state = State::Waiting(Wait::Poll(poll, version), deadline);
                }
                has_events
            }
            Wait::Thread(other) => matches!(self.threads[other].state, State::Done),
            Wait::Futex(_) | Wait::Time => false,
        }
    }

    /// Wakes up to `most` threads of a process that wait at this address. Returns their number.
    pub(crate) fn wake(&mut self, process: ProcessId, address: usize, most: usize) -> usize {
        let mut waiting: Vec<ThreadId> = self
            .alive
            .iter()
            .copied()
            .filter(|&thread| {
                let thread = &self.threads[thread];
                thread.process == process
                    && matches!(thread.state, State::Waiting(Wait::Futex(at), _) if at == address)
            })
            .collect();
        self.rng.shuffle(&mut waiting);
        waiting.truncate(most);
        for &thread in &waiting {
            self.threads[thread].state = State::Ready;
            self.threads[thread].is_woken = true;
        }
        waiting.len()
    }

    /// Whether the current thread was woken since the last call.
    pub(crate) fn take_wake_up(&mut self) -> bool {
        let me = current_thread();
        std::mem::take(&mut self.threads[me].is_woken)
    }

    pub(crate) fn is_done(&self, thread: ThreadId) -> bool {
        matches!(self.threads[thread].state, State::Done)
    }

    /// The current version of the events of a process' file descriptors, to wait for the next one.
    pub(crate) fn io(&self, process: ProcessId) -> Wait {
        Wait::Io(self.processes[process].io_version)
    }

    /// The same, for one file descriptor.
    pub(crate) fn descriptor_io(&self, process: ProcessId, fd: i32) -> Wait {
        let object = self.id(process, fd).expect("the call has just used it");
        Wait::Object(object, self.readiness(object).1, self.processes[process].io_version)
    }

    /// The same, for `epoll_wait`.
    pub(crate) fn poll_io(&self, process: ProcessId, poll: i32) -> Wait {
        Wait::Poll(poll, self.processes[process].io_version)
    }
}

impl Kernel {
    /// Names the current thread.
    pub(crate) fn name_thread(&mut self, name: &str) {
        name.clone_into(&mut self.threads[current_thread()].name);
    }

    /// One line for each thread that has not ended, for a report.
    pub(crate) fn describe_threads(&self) -> String {
        let threads = self.threads.iter().filter(|thread| self.is_running(thread.process));
        let lines = threads.filter_map(|thread| {
            let state = match thread.state {
                State::Ready => "ready".to_owned(),
                // Its address may differ when the seed is repeated.
                State::Waiting(Wait::Futex(_), _) => "Futex".to_owned(),
                State::Waiting(wait, _) => format!("{wait:?}"),
                State::Done => return None,
            };
            let host = self.processes[thread.process].ip;
            Some(format!("  {host} {:<12} {:>8} calls, {state}", thread.name, thread.calls))
        });
        lines.collect::<Vec<_>>().join("\n")
    }
}
