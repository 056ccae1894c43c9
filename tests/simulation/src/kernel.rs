//! The simulated operating system: threads, clock, sockets and processes of all nodes.
//!
//! Only one thread runs at a time. It goes on until it waits for something, or until a system call decides that it is
//! interrupted. The next thread is chosen by the seed, so the same seed gives the same order of events. Time is
//! virtual: it advances a little with each call, and jumps to the next event when all threads wait.

mod disk;
mod poll;
mod power;
mod sockets;
mod threads;

pub(crate) use sockets::Address;
pub(crate) use threads::{
    NewThread, ThreadId, Wait, add_thread, begin, call, current, exit_thread, freeze_thread, now, wait,
    yield_now,
};

use crate::real::RealThread;
use disk::Disk;
use nix::errno::Errno;
use poll::Interest;
use sockets::Stream;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::net::Ipv4Addr;
use threads::Thread;

pub(crate) type ProcessId = usize;
pub(crate) type ObjectId = usize;
type Result<T> = std::result::Result<T, Errno>;

/// The process of the simulated clients.
pub(crate) const CLIENTS: ProcessId = 0;
/// File descriptors below this number belong to the real kernel.
pub(crate) const FIRST_FD: i32 = 10_000;
pub(crate) const MS: u64 = 1_000_000;
pub(crate) const SECOND: u64 = 1000 * MS;

/// What differs between seeds, besides the faults.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tuning {
    /// One in this many calls interrupts its thread.
    pub calls_per_interruption: u32,
    /// Now and then, a thread gets no processor for up to this time.
    pub longest_stall_ns: u64,
    /// The shortest and the longest time that a packet travels.
    pub latency_ns: (u64, u64),
    /// How many bytes may be on their way to one socket and in its buffer.
    pub window_bytes: (usize, usize),
    /// The largest part of a write that arrives at once.
    pub packet_bytes: usize,
    /// The shortest and the longest time that syncing a file takes.
    pub sync_ns: (u64, u64),
}

/// What a firewall does with packets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Filter {
    Drop,
    /// The sender gets a TCP reset.
    Reject,
}

/// Which system calls fail or hang.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Defect {
    /// Writes to files store a part of their bytes, or fail.
    FullDisk,
    /// `fsync` fails. Later ones succeed, but do not store what this one has lost, as in Linux.
    FailingSync,
    /// `fsync` does not return.
    StuckDisk,
    /// No socket or file can be opened.
    NoDescriptors,
}

pub(crate) struct Process {
    pub ip: Ipv4Addr,
    pub state: ProcessState,
    /// How far its wall clock is wrong.
    pub clock_offset_ns: i64,
    /// When each defect ends.
    defects: BTreeMap<Defect, u64>,
    /// The process is stopped until then, as by SIGSTOP.
    pub stopped_until_ns: u64,
    /// Changes with each event that may interest a thread that waits for a file descriptor.
    io_version: u64,
    fds: Vec<Option<ObjectId>>,
    /// The file descriptors of its real files.
    pub files: BTreeSet<i32>,
}

impl Process {
    pub(crate) fn open_files(&self) -> usize {
        self.fds.iter().flatten().collect::<BTreeSet<_>>().len() + self.files.len()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ProcessState {
    Running,
    Exited(i32),
    Killed,
}

enum Object {
    Stream(Stream),
    /// A socket that is neither connected nor listening.
    Socket(Option<Address>),
    Listener {
        address: Address,
        queue: VecDeque<ObjectId>,
        edges: u64,
    },
    Counter {
        value: u64,
        edges: u64,
    },
    Poll(BTreeMap<i32, Interest>),
}

struct Entry {
    object: Object,
    process: ProcessId,
    /// The number of file descriptors that refer to it.
    references: usize,
    nonblocking: bool,
    receive_timeout_ns: Option<u64>,
    send_timeout_ns: Option<u64>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Clone, Copy)]
enum Event {
    /// Packets reach this socket.
    Deliver(ObjectId),
    /// The request for a connection reaches the other host. If that is offline, the next one follows after this pause.
    Connect(ObjectId, Address, u64),
    /// The data of a half-open socket is sent again. If it is lost, the next attempt follows after this pause.
    Retransmit(ObjectId, u64),
    /// A deadline of a thread, a stopped process that continues: the threads are looked at again.
    Look,
}

pub(crate) struct Kernel {
    pub now_ns: u64,
    pub rng: fastrand::Rng,
    pub tuning: Tuning,
    pub processes: Vec<Process>,
    disk: Disk,
    /// The rules of all firewalls, with the sender and the receiver of the packets.
    filters: Vec<(Ipv4Addr, Ipv4Addr, Filter)>,
    /// The hosts that have no power, or no network yet.
    offline: BTreeSet<Ipv4Addr>,
    threads: Vec<Thread>,
    /// The threads that have not ended.
    alive: Vec<ThreadId>,
    /// The thread that had the last turn, if that was its end.
    ending: Option<RealThread>,
    /// The threads of each `pthread_t`.
    pub handles: BTreeMap<libc::pthread_t, ThreadId>,
    /// Their numbers are never used again, because packets on their way name them.
    objects: BTreeMap<ObjectId, Entry>,
    last_object: ObjectId,
    events: BinaryHeap<Reverse<(u64, u64, Event)>>,
    last_event: u64,
    next_port: u16,
    /// The number of times that another thread went on.
    pub switches: u64,
}

impl Kernel {
    pub(crate) fn new(seed: u64, tuning: Tuning) -> Kernel {
        Kernel {
            now_ns: 0,
            rng: fastrand::Rng::with_seed(seed),
            tuning,
            processes: Vec::new(),
            disk: Disk::default(),
            filters: Vec::new(),
            offline: BTreeSet::new(),
            threads: Vec::new(),
            alive: Vec::new(),
            ending: None,
            handles: BTreeMap::new(),
            objects: BTreeMap::new(),
            last_object: 0,
            events: BinaryHeap::new(),
            last_event: 0,
            next_port: 32768,
            switches: 0,
        }
    }

    pub(crate) fn add_process(&mut self, ip: Ipv4Addr) -> ProcessId {
        self.processes.push(Process {
            ip,
            state: ProcessState::Running,
            clock_offset_ns: 0,
            defects: BTreeMap::new(),
            stopped_until_ns: 0,
            io_version: 0,
            fds: Vec::new(),
            files: BTreeSet::new(),
        });
        self.processes.len() - 1
    }

    /// Ends a process: its threads never run again, and its sockets are closed.
    pub(crate) fn end_process(&mut self, process: ProcessId, state: ProcessState) {
        self.processes[process].state = state;
        self.alive.retain(|&thread| self.threads[thread].process != process);
        for fd in 0..self.processes[process].fds.len() {
            let _ = self.close(process, FIRST_FD + fd as i32);
        }
    }

    /// Stops a process for some time, as SIGSTOP and SIGCONT do.
    pub(crate) fn pause_process(&mut self, process: ProcessId, duration_ns: u64) {
        let until = self.now_ns + duration_ns;
        self.processes[process].stopped_until_ns = until;
        self.schedule(until, Event::Look);
    }

    /// The newest process of a host.
    pub(crate) fn process_of(&self, ip: Ipv4Addr) -> Option<ProcessId> {
        self.processes.iter().rposition(|process| process.ip == ip)
    }

    pub(crate) fn add_defect(&mut self, process: ProcessId, defect: Defect, duration_ns: u64) {
        self.processes[process].defects.insert(defect, self.now_ns + duration_ns);
    }

    /// Returns the first time from now on at which the process does not have a defect.
    pub(crate) fn end_of_defect(&self, process: ProcessId, defect: Defect) -> u64 {
        self.processes[process].defects.get(&defect).map_or(self.now_ns, |&end| end.max(self.now_ns))
    }

    /// Returns the error of a defect if the process has it now.
    pub(crate) fn check_defect(&self, process: ProcessId, defect: Defect) -> Result<()> {
        if self.end_of_defect(process, defect) == self.now_ns {
            return Ok(());
        }
        Err(match defect {
            Defect::FullDisk => Errno::ENOSPC,
            Defect::FailingSync | Defect::StuckDisk => Errno::EIO,
            Defect::NoDescriptors => Errno::EMFILE,
        })
    }

    pub(crate) fn add_filter(&mut self, from: Ipv4Addr, to: Ipv4Addr, filter: Filter) {
        self.filters.push((from, to, filter));
    }

    /// Removes a rule of a firewall. Lost packets are sent again.
    pub(crate) fn remove_filter(&mut self, from: Ipv4Addr, to: Ipv4Addr, filter: Filter) {
        let rule = self.filters.iter().position(|&rule| rule == (from, to, filter));
        self.filters.remove(rule.expect("it was added"));
        let expects =
            |entry: &Entry| matches!(&entry.object, Object::Stream(stream) if stream.is_expecting());
        let expecting: Vec<ObjectId> =
            self.objects.iter().filter(|(_, entry)| expects(entry)).map(|(&id, _)| id).collect();
        for id in expecting {
            let delay = self.rng.u64(0..200 * MS);
            self.schedule(self.now_ns + delay, Event::Deliver(id));
        }
    }

    fn schedule(&mut self, at_ns: u64, event: Event) {
        self.last_event += 1;
        self.events.push(Reverse((at_ns, self.last_event, event)));
    }

    /// Performs all events that are due.
    fn perform_events(&mut self) {
        while self.events.peek().is_some_and(|Reverse((at_ns, ..))| *at_ns <= self.now_ns) {
            match self.events.pop().expect("just seen").0.2 {
                Event::Deliver(id) => self.deliver(id),
                Event::Connect(id, to, pause_ns) => self.arrive(id, to, pause_ns),
                Event::Retransmit(id, pause_ns) => self.retransmit(id, pause_ns),
                Event::Look => {}
            }
        }
    }

    // File descriptors.

    fn add(&mut self, process: ProcessId, object: Object) -> ObjectId {
        let entry = Entry {
            object,
            process,
            references: 0,
            nonblocking: false,
            receive_timeout_ns: None,
            send_timeout_ns: None,
        };
        self.last_object += 1;
        self.objects.insert(self.last_object, entry);
        self.last_object
    }

    /// Gives an object the lowest free file descriptor of its process.
    fn open(&mut self, id: ObjectId) -> i32 {
        let entry = self.objects.get_mut(&id).expect("it exists");
        entry.references += 1;
        let fds = &mut self.processes[entry.process].fds;
        let free = fds.iter().position(Option::is_none).unwrap_or_else(|| {
            fds.push(None);
            fds.len() - 1
        });
        fds[free] = Some(id);
        FIRST_FD + free as i32
    }

    fn id(&self, process: ProcessId, fd: i32) -> Result<ObjectId> {
        let index = usize::try_from(fd - FIRST_FD).map_err(|_| Errno::EBADF)?;
        self.processes[process].fds.get(index).copied().flatten().ok_or(Errno::EBADF)
    }

    fn entry(&mut self, process: ProcessId, fd: i32) -> Result<&mut Entry> {
        let id = self.id(process, fd)?;
        Ok(self.objects.get_mut(&id).expect("a file descriptor refers to it"))
    }

    pub(crate) fn duplicate(&mut self, process: ProcessId, fd: i32) -> Result<i32> {
        let id = self.id(process, fd)?;
        self.check_defect(process, Defect::NoDescriptors)?;
        Ok(self.open(id))
    }

    pub(crate) fn close(&mut self, process: ProcessId, fd: i32) -> Result<()> {
        let id = self.id(process, fd)?;
        self.processes[process].fds[(fd - FIRST_FD) as usize] = None;
        let entry = self.objects.get_mut(&id).expect("a file descriptor refers to it");
        entry.references -= 1;
        if entry.references > 0 {
            return Ok(());
        }
        let entry = self.objects.remove(&id).expect("just seen");
        for other in self.objects.values_mut() {
            if let Object::Poll(interests) = &mut other.object {
                interests.retain(|_, interest| interest.object != id);
            }
        }
        match entry.object {
            Object::Stream(stream) => self.close_stream(stream),
            Object::Listener { queue, .. } => {
                for waiting in queue {
                    if let Some(Entry { object: Object::Stream(stream), .. }) = self.objects.remove(&waiting)
                    {
                        self.close_stream(stream);
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    pub(crate) fn is_nonblocking(&mut self, process: ProcessId, fd: i32) -> Result<bool> {
        Ok(self.entry(process, fd)?.nonblocking)
    }

    pub(crate) fn set_nonblocking(&mut self, process: ProcessId, fd: i32, yes: bool) -> Result<()> {
        self.entry(process, fd)?.nonblocking = yes;
        Ok(())
    }

    pub(crate) fn set_timeout(
        &mut self,
        process: ProcessId,
        fd: i32,
        receive: bool,
        timeout_ns: u64,
    ) -> Result<()> {
        let entry = self.entry(process, fd)?;
        let timeout = if receive { &mut entry.receive_timeout_ns } else { &mut entry.send_timeout_ns };
        *timeout = (timeout_ns > 0).then_some(timeout_ns);
        Ok(())
    }

    /// When a blocking call on this file descriptor has to give up.
    pub(crate) fn deadline(&mut self, process: ProcessId, fd: i32, receive: bool) -> Result<Option<u64>> {
        let now = self.now_ns;
        let entry = self.entry(process, fd)?;
        let timeout = if receive { entry.receive_timeout_ns } else { entry.send_timeout_ns };
        Ok(timeout.map(|timeout| now + timeout))
    }

    fn woke(&mut self, process: ProcessId) {
        self.processes[process].io_version += 1;
    }
}
