//! The commands queued by MULTI. They share a few buffers, so that queueing needs no allocation per command.
//!
//! ```text
//!  commands ─▶ SET  slot 15495 │ GET  slot 3300 │ …    each with the positions of its ranges and bytes
//!  ranges   ─▶ 0..3 9..10 16..17 │ 0..3 9..10 │ …      arguments, relative to the command's first byte
//!  bytes    ─▶ SET␍␊$1␍␊a␍␊$1␍␊1 │ GET␍␊$1␍␊b │ …      as received, with the bytes between the arguments
//! ```

use crate::large_arguments::LargeArguments;
use command_table::{Command, CommandSlots, DbSlot, Flags, collect_slots};
use protocol::args::{ArgRange, large_range};
use protocol::{Argv, Slot};
use std::cell::Cell;

#[derive(Default)]
pub struct CommandQueue {
    commands: Vec<CommandQueueEntry>,
    ranges: Vec<ArgRange>,
    bytes: Vec<u8>,
    large: LargeArguments,
}

struct CommandQueueEntry {
    command: &'static Command,
    bytes_at: usize,
    ranges_at: usize,
    argc: u32,
    target: CommandSlots,
}

/// A command of a [`CommandQueue`].
#[derive(Clone, Copy)]
pub struct QueuedCommand<'a> {
    pub command: &'static Command,
    pub argv: Argv<'a>,
    pub target: CommandSlots,
}

impl CommandQueue {
    /// Appends a command. Its `large` arguments are shared rather than copied.
    pub fn push(
        &mut self,
        command: &'static Command,
        argv: Argv<'_>,
        target: CommandSlots,
        large: Option<&LargeArguments>,
    ) {
        let (bytes_at, ranges_at) = (self.bytes.len(), self.ranges.len());
        match large {
            None => argv.append_to(&mut self.bytes, &mut self.ranges),
            Some(large) => self.push_large(argv, large),
        }
        let argc = (self.ranges.len() - ranges_at) as u32;
        self.commands.push(CommandQueueEntry { command, bytes_at, ranges_at, argc, target });
    }

    #[cold]
    fn push_large(&mut self, argv: Argv<'_>, large: &LargeArguments) {
        let bytes_at = self.bytes.len();
        for arg in argv.iter() {
            let range = match self.large.adopt(large, arg) {
                Some(index) => large_range(index),
                None => {
                    let start = self.bytes.len() - bytes_at;
                    self.bytes.extend_from_slice(arg);
                    (start as u32, (start + arg.len()) as u32)
                }
            };
            self.ranges.push(range);
        }
    }

    /// The large arguments of all commands.
    pub fn large_arguments(&self) -> &LargeArguments {
        &self.large
    }

    pub fn iter(&self) -> impl Iterator<Item = QueuedCommand<'_>> {
        self.commands.iter().map(|entry| {
            let ranges = &self.ranges[entry.ranges_at..][..entry.argc as usize];
            let argv = Argv::new(&self.bytes[entry.bytes_at..], ranges).with_large(&self.large);
            QueuedCommand { command: entry.command, argv, target: entry.target }
        })
    }

    pub fn len(&self) -> usize {
        self.commands.len()
    }

    pub fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// Removes all commands, but keeps the allocated capacity.
    pub fn clear(&mut self) {
        self.commands.clear();
        self.ranges.clear();
        self.bytes.clear();
        self.large = LargeArguments::default();
    }

    /// Returns the memory usage of the queued commands in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.commands.len() * size_of::<CommandQueueEntry>()
            + self.ranges.len() * size_of::<ArgRange>()
            + self.request_bytes()
    }

    /// Returns about how many bytes the client has sent for the queued commands.
    pub fn request_bytes(&self) -> usize {
        self.bytes.len() + self.large.total_bytes()
    }
}

/// A transaction being queued.
pub struct MultiState {
    queue: CommandQueue,
    /// A scratch buffer in which EXEC collects the slots of all keys.
    places: Vec<DbSlot>,
    /// A command was refused, so EXEC will fail.
    pub(crate) aborted: bool,
    /// A queued command needs exclusive access.
    needs_exclusive: bool,
    /// The flags that at least one queued command has.
    flags: Flags,
    /// The flags that all queued commands have.
    common_flags: Flags,
    /// The database of the last queued SELECT.
    selected_db: Option<usize>,
}

impl Default for MultiState {
    fn default() -> MultiState {
        MultiState {
            queue: CommandQueue::default(),
            places: Vec::new(),
            aborted: false,
            needs_exclusive: false,
            flags: Flags::empty(),
            common_flags: Flags::all(),
            selected_db: None,
        }
    }
}

/// Buffers larger than this are freed after the transaction instead of being reused.
const KEPT_BYTES: usize = 16 * 1024;

thread_local! {
    /// The previous transaction's buffers, kept for reuse. They are cached per thread, so that idle connections use no
    /// memory for them.
    static SPARE: Cell<Option<Box<MultiState>>> = const { Cell::new(None) };
}

impl MultiState {
    reader!(queue: &CommandQueue);
    reader!(aborted: bool);
    reader!(flags: Flags);
    reader!(common_flags: Flags);
    reader!(selected_db: Option<usize>);
    reader!(needs_exclusive: bool);

    /// Starts a transaction.
    pub(crate) fn begin() -> Box<MultiState> {
        SPARE.take().unwrap_or_default()
    }

    /// Queues a command that has passed its checks. `flags` are the command's effective flags, given its arguments.
    #[inline]
    pub fn push(
        &mut self,
        queued: QueuedCommand<'_>,
        large: Option<&LargeArguments>,
        flags: Flags,
        needs_exclusive: bool,
    ) {
        self.needs_exclusive |= needs_exclusive;
        self.flags |= flags;
        self.common_flags &= flags;
        self.queue.push(queued.command, queued.argv, queued.target, large);
    }

    /// Notes the database of a queued SELECT.
    pub fn select(&mut self, db: usize) {
        self.selected_db = Some(db);
    }

    /// Returns the (database, slot) pairs of the `watched` keys, and of all keys that the queued commands use in `db`.
    #[inline]
    pub fn places(&mut self, db: usize, watched: &[(usize, Box<[u8]>)]) -> &mut Vec<DbSlot> {
        self.places.clear();
        for QueuedCommand { command, argv, target } in self.queue.iter() {
            match target {
                CommandSlots::None => {}
                CommandSlots::One(slot) => self.places.push((db, slot)),
                CommandSlots::Keys => collect_slots(command, argv, db, &mut self.places),
            }
        }
        self.places.extend(watched.iter().map(|(db, key)| (*db, Slot::of(key))));
        &mut self.places
    }

    /// Ends a transaction, keeping its buffers for reuse if they are small.
    pub fn end(mut self: Box<MultiState>) {
        if self.memory_bytes() > KEPT_BYTES {
            return;
        }
        let mut queue = std::mem::take(&mut self.queue);
        let mut places = std::mem::take(&mut self.places);
        queue.clear();
        places.clear();
        *self = MultiState { queue, places, ..MultiState::default() };
        SPARE.set(Some(self));
    }

    /// Returns the transaction's memory usage in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.queue.memory_bytes() + self.places.capacity() * size_of::<DbSlot>()
    }
}
