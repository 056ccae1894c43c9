//! Sends a value that is too large to keep in memory. After an error, it is sent again from its beginning.

use super::load::UNREPLICATED_BYTES_MAX;
use super::target::{CLOCK_MARGIN_MS, Master, Target};
use crate::archive::RdbFile;
use client::{Value, printable};
use persistence::rdb::{Body, RawForm, RawKey};
use persistence::rebuild;
use protocol::reply::write_command;
use protocol::{Reply, Resp};
use records::{Key, PAYLOAD_AT, ReadError, with_command};
use std::io::{self, Read, Write};
use survey::Error;

/// Fields that expire within this time may be missing when their collection is complete.
const SENDING_MS_MAX: i64 = 600_000;

pub fn send(target: &mut Target, file: &RdbFile, key: &Key<'_>) -> Result<(), ReadError> {
    let owner = target.owner_of(key.slot)?;
    let master = &mut target.masters[owner];
    master.select(key.db)?;
    match key.raw.body {
        Body::Parts => send_parts(master, file, &key.raw),
        _ => send_whole(master, file, &key.raw),
    }
}

/// Builds a collection with many short commands, so that the server goes on serving, and no limit for one command applies.
fn send_parts(master: &mut Master, file: &RdbFile, raw: &RawKey<'_>) -> Result<(), ReadError> {
    master.client.request(&[&b"UNLINK"[..], &raw.key[..]]).map_err(Error::from)?;
    let (mut commands, mut is_running, mut unreplicated_bytes) = (Vec::new(), false, 0);
    let (mut type_name, mut elements) = ("", 0);
    let counted_at_ms = master.now_ms() + SENDING_MS_MAX;
    raw.form.for_each_part::<ReadError>(&mut file.section(raw.range.clone()), &mut |part| {
        commands.clear();
        if let Some((of, len)) = rebuild::raw_part(&mut commands, &raw.key, raw.form, part, counted_at_ms)? {
            (type_name, elements) = (of.name(), elements + len);
        }
        // A partial key must expire too, because a later run skips expired keys.
        if let Some(at_ms) = raw.expire_at_ms {
            write_command(
                &mut commands,
                [&b"PEXPIREAT"[..], &raw.key, at_ms.to_string().as_bytes()].into_iter(),
            );
        }
        write_command(&mut commands, [&b"PING"[..]].into_iter());
        if std::mem::replace(&mut is_running, true) {
            read_until_pong(master)?;
        }
        unreplicated_bytes += commands.len();
        if unreplicated_bytes >= UNREPLICATED_BYTES_MAX {
            unreplicated_bytes = 0;
            master.wait_for_replicas()?;
        }
        Ok(master.write(&commands)?)
    })?;
    read_until_pong(master)?;
    let now_ms = master.now_ms() + CLOCK_MARGIN_MS;
    let may_have_expired = raw.form.has_expiring_fields() && counted_at_ms <= now_ms
        || raw.expire_at_ms.is_some_and(|at_ms| at_ms <= now_ms);
    if !may_have_expired {
        check_complete(master, &raw.key, type_name, elements)?;
    }
    Ok(())
}

/// A collection that is evicted between two parts would be created again, without its earlier elements.
fn check_complete(master: &mut Master, key: &[u8], type_name: &str, elements: usize) -> Result<(), Error> {
    let command = match type_name {
        "list" => "LLEN",
        "set" => "SCARD",
        "zset" => "ZCARD",
        _ => "HLEN",
    };
    match master.client.request(&[command.as_bytes(), key])? {
        Value::Integer(found) if found < elements as i64 => {
            master.client.request(&[&b"UNLINK"[..], key])?;
            Err(Error::Unhealthy(format!(
                "{} has kept only {found} of the {elements} elements of '{}', so this key is deleted. It has evicted it, or \
                 clients have changed it",
                master.address(),
                printable(key)
            )))
        }
        _ => Ok(()),
    }
}

fn read_until_pong(master: &mut Master) -> Result<(), Error> {
    while !matches!(master.reply()?, Value::Status(text) if text == b"PONG") {}
    Ok(())
}

/// Sends one RESTORE, whose payload comes straight from the file unless it must be converted.
fn send_whole(master: &mut Master, file: &RdbFile, raw: &RawKey<'_>) -> Result<(), ReadError> {
    let conversion = raw.form.conversion(master.recipient, file.section(raw.range.clone()), &raw.supplement);
    let (mut value, unread) =
        (file.section(raw.range.clone()), |error| Error::file("read", &file.path, error));
    if let Some(dialect) = conversion {
        let mut bytes = Vec::new();
        value.read_to_end(&mut bytes).map_err(unread)?;
        let payload = raw.form.converted_payload(&bytes, &raw.supplement, dialect)?;
        with_command(raw, &payload, |command| master.client.request(command)).map_err(Error::from)?;
        return Ok(());
    }
    let (mut head, mut tail) = (Vec::new(), b"\r\n".to_vec());
    with_command(raw, &[], |command| {
        let (mut head, mut tail) = (Reply::new(&mut head, Resp::V2), Reply::new(&mut tail, Resp::V2));
        head.array(command.len());
        command[..PAYLOAD_AT].iter().for_each(|word| head.bulk(word));
        head.bulk_head(RawForm::payload_len(raw.range.end - raw.range.start, &raw.supplement) as usize);
        command[PAYLOAD_AT + 1..].iter().for_each(|word| tail.bulk(word));
    });
    master.write(&head)?;
    let mut out = ToMaster { master, error: None };
    raw.form
        .write_payload(&mut out, &mut value, &raw.supplement)
        .map_err(|error| out.error.take().unwrap_or_else(|| unread(error)))?;
    master.write(&tail)?;
    Ok(master.reply().map(drop)?)
}

/// Keeps the error of the connection apart from those of the file.
struct ToMaster<'m> {
    master: &'m mut Master,
    error: Option<Error>,
}

impl Write for ToMaster<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.error = self.master.write(bytes).err();
        if self.error.is_some() { Err(io::ErrorKind::Other.into()) } else { Ok(bytes.len()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
