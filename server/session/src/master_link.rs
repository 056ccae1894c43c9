//! Buffers commands from the master that a replica has processed but not yet appended to its own write log.

use crate::LargeArguments;
use protocol::json_rules::{self, SemanticsMark};
use write_log::{LogAudience, RangeHandling, WriteLog};

/// The capacity to which the transaction buffer shrinks after use.
const KEPT_BYTES: usize = 64 * 1024;

/// The state of the connection to the master.
#[derive(Default)]
pub struct MasterLink {
    /// The bytes of an unfinished transaction.
    held: Vec<u8>,
    /// The byte ranges in `held` of the commands that must not be written to the AOF.
    unstored: Vec<std::ops::Range<usize>>,
    /// The offsets of the JSON writes in `held`.
    json_writes: Vec<usize>,
    /// The number of commands in `held`.
    held_commands: usize,
}

impl MasterLink {
    reader!(held: &[u8]);

    /// Appends a command to the log, or buffers it until its transaction is complete (`is_whole`). The command reaches
    /// the AOF only if `is_stored` is set.
    #[inline]
    pub fn append(
        &mut self,
        log: &WriteLog,
        bytes: &[u8],
        large: &LargeArguments,
        is_stored: bool,
        is_whole: bool,
    ) {
        if is_whole && is_stored && self.held.is_empty() {
            log.append_stream_parts(bytes, large.parts());
        } else {
            // Append a transaction as a unit, so that a replica can never resume in the middle of it.
            let start = self.held.len();
            large.append_command(bytes, &mut self.held);
            self.held_commands += 1;
            if !is_stored {
                self.unstored.push(start..self.held.len());
            }
            if is_whole {
                self.append_held(log);
            }
        }
    }

    /// Records that the next command to be buffered is a JSON write.
    pub fn expect_json_write(&mut self) {
        self.json_writes.push(self.held.len());
    }

    /// Applies `marks` to the buffered JSON writes. Redis and Valkey interpret some JSON commands differently, so a
    /// replay must know which semantics to use. A mark records that in the letter case of the command name. See
    /// `protocol::json_rules`.
    pub fn mark_held(&mut self, marks: &[Option<SemanticsMark>]) {
        for (&start, mark) in self.json_writes.iter().zip(marks) {
            if let Some((mark, name)) = mark.zip(json_rules::name_offset(&self.held[start..])) {
                mark.put(&mut self.held[start + name..]);
            }
        }
    }

    fn append_held(&mut self, log: &WriteLog) {
        const MULTI_AND_EXEC: usize = 2;
        let stored = std::mem::take(&mut self.held_commands) - self.unstored.len();
        if self.unstored.is_empty() {
            log.append_stream(&self.held);
        } else if stored <= MULTI_AND_EXEC {
            log.append_transient(&self.held);
        } else {
            let parts =
                self.unstored.iter().map(|range| (range.clone(), RangeHandling::For(LogAudience::Replicas)));
            log.append_stream_parts(&self.held, parts);
        }
        self.unstored.clear();
        self.json_writes.clear();
        self.held.clear();
        self.held.shrink_to(KEPT_BYTES);
    }
}
