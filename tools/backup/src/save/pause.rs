//! Pauses writes on all masters, so that their snapshots share one point in time. A pause ends automatically if the
//! connection that requested it closes.

use super::source::Deadline;
use crate::deployment::Shard;
use client::{Client, ConnectConfig, ReplicationPosition, Value};
use common::Error;
use common::parallel::in_parallel;
use std::time::Duration;

/// The command that ends the pause requested on the same connection.
pub(super) const END: [&str; 3] = ["REPLCONF", "backup-pause", "0"];

pub(super) struct WritePause {
    masters: Vec<Client>,
    /// The replication position at which each master paused.
    pub positions: Vec<ReplicationPosition>,
    pub deadline: Deadline,
}

impl WritePause {
    pub(super) fn begin(shards: &[Shard], auth: &ConnectConfig, limit_ms: u64) -> Result<WritePause, Error> {
        let mut masters = in_parallel(shards, |shard| Ok(Client::open(&shard.master, auth)?))?;
        let deadline = Deadline::after(limit_ms);
        let positions = in_parallel(&mut masters, |master| {
            master.set_timeout(Some(Duration::from_millis(limit_ms)))?;
            match master.request(&["REPLCONF", "backup-pause", &limit_ms.to_string()]) {
                Err(_) if deadline.is_over() => Err(deadline.missed_by(master.address())),
                reply => match reply?.items() {
                    [id, Value::Integer(offset)] => {
                        Ok(ReplicationPosition { id: id.text(), offset: *offset as u64 })
                    }
                    _ => Err(Error::not_ready(master.address(), "did not pause writes")),
                },
            }
        })?;
        Ok(WritePause { masters, positions, deadline })
    }

    /// Resumes writes, and returns the pause duration in milliseconds. Fails if any pause expired early.
    pub(super) fn end(mut self) -> Result<u64, Error> {
        let deadline = self.deadline;
        in_parallel(&mut self.masters, |master| match master.request(&END)? {
            Value::Integer(1) => Ok(()),
            _ => Err(deadline.missed_by(master.address())),
        })?;
        Ok(deadline.elapsed_ms().max(1))
    }
}
