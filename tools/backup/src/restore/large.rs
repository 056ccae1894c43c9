//! Sends a value that is too large to keep in memory. After a transient error, the whole value is resent.

use super::load::UNREPLICATED_BYTES_MAX;
use super::target::{RestoreTarget, TargetMaster};
use crate::archive::RdbFile;
use crate::contents::is_staged;
use client::{Value, printable};
use common::Error;
use keyspace::Type;
use persistence::rdb::{RawEncoding, RawKeyRecord, STAGED_PART_BYTES, TargetServer, ValueBody};
use persistence::rebuild;
use protocol::{ReplyWriter, RespVersion};
use records::{CLOCK_MARGIN_MS, KeyRecord, PAYLOAD_AT, ReadError, with_command};
use std::io::{self, BufWriter, Read, Write};

/// The longest that sending one collection in parts is assumed to take. Afterward, its element count on the target is
/// checked to detect eviction. Fields that expire within this time are left out of the expected count, because they may
/// be gone by then.
const SENDING_MS_MAX: i64 = 600_000;
/// Streams up to this size are buffered and sent whole, which is faster and preserves their consumers' idle times.
pub(super) const BUFFERED_BYTES_MAX: u64 = 16 << 20;

type SendFn = fn(&mut TargetMaster, &RdbFile, &RawKeyRecord<'_>) -> Result<(), ReadError>;

pub(super) fn send(target: &mut RestoreTarget, file: &RdbFile, key: &KeyRecord<'_>) -> Result<(), Error> {
    let send_by = |target: &mut RestoreTarget, way: SendFn| {
        target.retry(|target| {
            let owner = target.owner_of(key.slot)?;
            target.masters[owner].select(key.db)?;
            way(&mut target.masters[owner], file, &key.raw).map_err(|error| file.error(error))
        })
    };
    match key.raw.body {
        ValueBody::Parts => send_by(target, send_parts),
        ValueBody::Stream { .. } if key.raw.bytes > target.room.stream_bytes_max => {
            match send_by(target, send_parts) {
                // Fall back to a single RESTORE if a client has modified the stream concurrently, or a needed command
                // is denied.
                Err(Error::Node(error))
                    if error.cause.is_unavailable() || error.cause.code() == "BUSYGROUP" =>
                {
                    send_by(target, |master, file, raw| {
                        unlink(master, raw).and_then(|()| send_whole(master, file, raw))
                    })
                }
                sent => sent,
            }
        }
        _ if is_staged(&key.raw) => send_by(target, |master, file, raw| {
            if restores_parts(master) {
                send_staged(master, file, raw)
            } else {
                send_whole(master, file, raw)
            }
        }),
        _ => send_by(target, send_whole),
    }
}

/// Whether a master has RESTORE-PARTS.
pub(super) fn restores_parts(master: &mut TargetMaster) -> bool {
    let is_known = |reply: Value| reply.items().iter().all(|command| !command.items().is_empty());
    master.recipient == TargetServer::Balas
        && master.client.request(&["COMMAND", "INFO", "RESTORE-PARTS"]).is_ok_and(is_known)
}

/// Appends the parts of a module value's payload to a list, and lets the server convert it.
fn send_staged(master: &mut TargetMaster, file: &RdbFile, raw: &RawKeyRecord<'_>) -> Result<(), ReadError> {
    unlink(master, raw)?;
    let mut parts = PartWriter { master, key: &raw.key, unreplicated_bytes: 0, error: None };
    let mut out = BufWriter::with_capacity(STAGED_PART_BYTES, &mut parts);
    let written = raw.form.write_payload(&mut out, &mut file.section(raw.range.clone()), &raw.supplement);
    let written = written.and_then(|()| out.flush());
    drop(out.into_parts());
    let sent = written
        .map_err(|error| parts.error.take().unwrap_or_else(|| Error::file("read", &file.path, error)))
        .and_then(|()| Ok(master.client.request(&[&b"RESTORE-PARTS"[..], &raw.key])?));
    match sent {
        Ok(Value::Integer(1)) => {}
        Ok(_) => {
            let (node, key) = (master.address(), printable(&raw.key));
            return Err(
                Error::Unhealthy(format!("{node} has evicted '{key}', or a client has deleted it")).into()
            );
        }
        Err(Error::Node(error)) if error.cause.is_unavailable() => {
            return unlink(master, raw).and_then(|()| send_whole(master, file, raw));
        }
        Err(error) => {
            // The first error matters more than a failure to remove the list.
            let _ = unlink(master, raw);
            return Err(error.into());
        }
    }
    if let Some(at_ms) = raw.expire_at_ms {
        master
            .client
            .request(&[&b"PEXPIREAT"[..], &raw.key, at_ms.to_string().as_bytes()])
            .map_err(Error::from)?;
    }
    Ok(())
}

/// A writer that sends each write as an RPUSH, and records errors like [`MasterWriter`].
struct PartWriter<'m> {
    master: &'m mut TargetMaster,
    key: &'m [u8],
    unreplicated_bytes: usize,
    error: Option<Error>,
}

impl PartWriter<'_> {
    fn push(&mut self, part: &[u8]) -> Result<(), Error> {
        self.master.client.request(&[&b"RPUSH"[..], self.key, part])?;
        self.unreplicated_bytes += part.len();
        if self.unreplicated_bytes >= UNREPLICATED_BYTES_MAX {
            self.unreplicated_bytes = 0;
            self.master.wait_for_replicas()?;
        }
        Ok(())
    }
}

impl Write for PartWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.error = self.push(bytes).err();
        if self.error.is_some() { Err(io::ErrorKind::Other.into()) } else { Ok(bytes.len()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn unlink(master: &mut TargetMaster, raw: &RawKeyRecord<'_>) -> Result<(), ReadError> {
    Ok(master.client.request(&[&b"UNLINK"[..], &raw.key]).map(drop).map_err(Error::from)?)
}

/// Builds a collection with many small commands, which keeps the server responsive and avoids per-command size limits.
fn send_parts(master: &mut TargetMaster, file: &RdbFile, raw: &RawKeyRecord<'_>) -> Result<(), ReadError> {
    unlink(master, raw)?;
    let mut running = 0;
    let mut unreplicated_bytes = 0;
    let (open, counted_at_ms) = (|range| file.section(range), master.now_ms() + SENDING_MS_MAX);
    let elements = rebuild::raw_parts::<_, ReadError>(raw, open, counted_at_ms, |commands, count| {
        read_replies(master, std::mem::replace(&mut running, count))?;
        unreplicated_bytes += commands.len();
        if unreplicated_bytes >= UNREPLICATED_BYTES_MAX {
            unreplicated_bytes = 0;
            master.wait_for_replicas()?;
        }
        Ok(master.write(commands)?)
    })?;
    read_replies(master, running)?;
    let now_ms = master.now_ms() + CLOCK_MARGIN_MS;
    let may_have_expired = raw.form.has_expiring_fields() && counted_at_ms <= now_ms
        || raw.expire_at_ms.is_some_and(|at_ms| at_ms <= now_ms);
    if !may_have_expired {
        check_complete(master, &raw.key, raw.form.value_type(), elements)?;
    }
    Ok(())
}

/// Verifies the element count to detect eviction: if the key was evicted between two parts, the next part recreated it
/// without the earlier elements. An incomplete key is deleted.
fn check_complete(
    master: &mut TargetMaster,
    key: &[u8],
    of: Option<Type>,
    elements: usize,
) -> Result<(), Error> {
    let Some((command, _)) = of.and_then(|of| of.data_type().info().length) else { return Ok(()) };
    match master.client.request(&[command.as_bytes(), key])? {
        Value::Integer(found) if found < elements as i64 => {
            master.client.request(&[&b"UNLINK"[..], key])?;
            Err(Error::Unhealthy(format!(
                "{} kept only {found} of the {elements} elements of '{}', so this key was deleted. It was \
                 evicted, or changed by clients",
                master.address(),
                printable(key)
            )))
        }
        _ => Ok(()),
    }
}

/// Reads `count` replies, continuing past error replies so that no command is left in flight.
fn read_replies(master: &mut TargetMaster, count: usize) -> Result<(), Error> {
    let mut outcome = Ok(());
    for _ in 0..count {
        match master.reply() {
            Err(error) if !error.is_reply() => return Err(error),
            reply => outcome = outcome.and(reply.map(drop)),
        }
    }
    outcome
}

/// Sends one RESTORE, whose payload comes straight from the file unless it must be converted.
fn send_whole(master: &mut TargetMaster, file: &RdbFile, raw: &RawKeyRecord<'_>) -> Result<(), ReadError> {
    let mut value = file.section(raw.range.clone());
    let mut bytes = Vec::new();
    let unread = |error| Error::file("read", &file.path, error);
    value.by_ref().take(BUFFERED_BYTES_MAX).read_to_end(&mut bytes).map_err(unread)?;
    let rest = file.section(raw.range.start + bytes.len() as u64..raw.range.end);
    if let Some(dialect) = raw.form.conversion(master.recipient, bytes.chain(rest), &raw.supplement) {
        value.read_to_end(&mut bytes).map_err(unread)?;
        let payload = raw.form.converted_payload(&bytes, &raw.supplement, dialect)?;
        with_command(raw, &payload, |command| master.client.request(command)).map_err(Error::from)?;
        return Ok(());
    }
    let mut head = Vec::new();
    let mut tail = b"\r\n".to_vec();
    with_command(raw, &[], |command| {
        let mut head = ReplyWriter::new(&mut head, RespVersion::V2);
        let mut tail = ReplyWriter::new(&mut tail, RespVersion::V2);
        head.array(command.len());
        command[..PAYLOAD_AT].iter().for_each(|word| head.bulk(word));
        head.bulk_head(RawEncoding::payload_len(raw.range.end - raw.range.start, &raw.supplement) as usize);
        command[PAYLOAD_AT + 1..].iter().for_each(|word| tail.bulk(word));
    });
    master.write(&head)?;
    let mut out = MasterWriter { master, error: None };
    raw.form
        .write_payload(&mut out, &mut bytes.chain(value), &raw.supplement)
        .map_err(|error| out.error.take().unwrap_or_else(|| unread(error)))?;
    master.write(&tail)?;
    Ok(master.reply().map(drop)?)
}

/// A writer that records connection errors separately, to distinguish them from file errors.
struct MasterWriter<'m> {
    master: &'m mut TargetMaster,
    error: Option<Error>,
}

impl Write for MasterWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.error = self.master.write(bytes).err();
        if self.error.is_some() { Err(io::ErrorKind::Other.into()) } else { Ok(bytes.len()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
