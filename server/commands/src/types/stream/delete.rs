//! XDEL, XDELEX and XACKDEL.

use super::log;
use super::*;

/// The result of XDELEX and XACKDEL for one ID.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DeleteOutcome {
    NotFound = -1,
    Deleted = 1,
    /// With ACKED, the entry was kept because at least one group has not acknowledged it.
    StillReferenced = 2,
}

/// The arguments of XDELEX and XACKDEL after the key and the group.
struct DeleteArgs<'a> {
    references: ReferencePolicy,
    /// The unparsed IDs. They are parsed only if the stream exists.
    ids: IdList<'a>,
}

impl<'a> DeleteArgs<'a> {
    fn parse(args: &mut Args<'a>, identity: Identity) -> Result<DeleteArgs<'a>, ReplyError> {
        const NOT_POSITIVE: ReplyError = ReplyError::fixed("ERR Number of IDs must be a positive integer");
        const TOO_FEW: ReplyError =
            ReplyError::fixed("ERR The `numids` parameter must match the number of arguments");
        let too_few = if identity == Identity::Valkey { ReplyError::SYNTAX } else { TOO_FEW };
        let mut references = None;
        let mut ids = None;
        while !args.is_empty() {
            if option(args, "IDS") {
                ids = Some(IdList::take(args, NOT_POSITIVE, too_few.clone())?);
            } else if !take_references(args, &mut references) {
                return Err(ReplyError::SYNTAX);
            }
        }
        let ids = ids.ok_or(ReplyError::SYNTAX)?;
        Ok(DeleteArgs { references: references.unwrap_or_default(), ids })
    }

    fn reply_not_found(&self, reply: &mut ReplyWriter<'_>) {
        reply.array(self.ids.len);
        (0..self.ids.len).for_each(|_| reply.integer(DeleteOutcome::NotFound as i64));
    }
}

/// Deletes entries, and collects the changes to propagate.
#[derive(Default)]
struct EntryDeleter {
    references: ReferencePolicy,
    /// In Valkey, a group that has not read as far as an entry does not refer to it if the entry is missing, or if the
    /// group has just acknowledged it.
    is_valkey: bool,
    deleted: Vec<StreamId>,
    /// With DELREF, the IDs to remove from every group's pending entries list.
    unreferenced: Vec<StreamId>,
}

impl EntryDeleter {
    fn new(references: ReferencePolicy, identity: Identity) -> EntryDeleter {
        EntryDeleter { references, is_valkey: identity == Identity::Valkey, ..EntryDeleter::default() }
    }

    fn is_referred_to(&self, stream: &StreamValue, id: StreamId, group: Option<&[u8]>) -> bool {
        stream.is_referred_to(id, group.unwrap_or_default(), self.is_valkey && group.is_some())
            && (!self.is_valkey || stream.contains(id) || stream.is_pending(id))
    }

    /// Deletes an entry if the reference policy allows it. `group` names the group that has just acknowledged the
    /// entry.
    fn delete(&mut self, stream: &mut StreamValue, id: StreamId, group: Option<&[u8]>) -> DeleteOutcome {
        match self.references {
            ReferencePolicy::Respect if self.is_referred_to(stream, id, group) => {
                return DeleteOutcome::StillReferenced;
            }
            ReferencePolicy::Delete => self.unreferenced.push(id),
            _ => {}
        }
        if stream.delete_all(&[id]) == 0 {
            return DeleteOutcome::NotFound;
        }
        self.deleted.push(id);
        DeleteOutcome::Deleted
    }

    /// Removes the `unreferenced` IDs from all pending entries lists, then records and propagates the changes. Adds
    /// `changes` to the change count, or 1 if `changes` is 0 but pending entries were removed.
    fn finish(mut self, cx: &mut Cx<'_>, key: &[u8], mut changes: usize) -> HandlerResult {
        if !self.unreferenced.is_empty()
            && let Some(stream) = cx.keys.stream_mut(key)?
        {
            self.unreferenced.sort_unstable();
            let acknowledged = stream.acknowledge_everywhere(&self.unreferenced);
            log::acknowledged(cx, key, &acknowledged);
            changes = changes.max(acknowledged.len().min(1));
        }
        cx.keys.effects().keep_out_of_log();
        if self.deleted.is_empty() {
            cx.keys.changed_metadata(changes);
        } else {
            log::with_ids(cx, &[b"XDEL", key], &self.deleted);
            cx.keys.changed_by(changes, key, EventClasses::STREAM, "xdel");
        }
        Ok(())
    }
}

fn xdel(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let deleted = match cx.keys.stream_mut(key)? {
        Some(stream) => stream.delete_all(&ids(args)?),
        None => 0,
    };
    cx.keys.changed_by(deleted, key, EventClasses::STREAM, "xdel");
    cx.reply.integer(deleted as i64);
    Ok(())
}

fn xdelex(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let stream = cx.keys.stream_mut(key)?;
    let request = DeleteArgs::parse(args, cx.settings.identity)?;
    let Some(stream) = stream else {
        request.reply_not_found(&mut cx.reply);
        return Ok(());
    };
    let ids = request.ids.parse()?;
    let mut deletion = EntryDeleter::new(request.references, cx.settings.identity);
    cx.reply.array(ids.len());
    for id in ids {
        cx.reply.integer(deletion.delete(stream, id, None) as i64);
    }
    let deleted = deletion.deleted.len();
    deletion.finish(cx, key, deleted)
}

fn xackdel(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, name) = (args.key()?, args.bytes()?);
    let exists = cx.keys.stream(key)?.is_some_and(|stream| stream.group(name).is_some());
    let request = DeleteArgs::parse(args, cx.settings.identity)?;
    let Some(stream) = cx.keys.stream_mut(key)?.filter(|_| exists) else {
        cx.keys.unchanged();
        request.reply_not_found(&mut cx.reply);
        return Ok(());
    };
    let mut ids = request.ids.parse()?;
    let mut deletion = EntryDeleter::new(request.references, cx.settings.identity);
    cx.reply.array(ids.len());
    ids.retain(|&id| {
        let was_pending = stream.group_mut(name).is_some_and(|group| group.acknowledge(id));
        cx.reply.integer(match was_pending.then(|| deletion.delete(stream, id, Some(name))) {
            None => DeleteOutcome::NotFound,
            Some(DeleteOutcome::StillReferenced) => DeleteOutcome::StillReferenced,
            // A pending entry is reported as deleted even if it was already gone from the stream.
            Some(_) => DeleteOutcome::Deleted,
        } as i64);
        was_pending
    });
    log::with_ids(cx, &[b"XACK", key, name], &ids);
    deletion.finish(cx, key, ids.len())
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::stream("xdel", -3, flags!(WRITE | FAST), xdel)
        .keys(&[KeySpec::index(1).flags(key!(RW | DELETE))])
        .since("5.0.0")
        .summary("Deletes entries from a stream.")
        .complexity("O(M log N) for M IDs in a stream of N entries.")
        .syntax("key:key id..."),
    row::stream("xdelex", -5, flags!(WRITE | FAST), xdelex)
        .keys(&[KeySpec::index(1).flags(key!(RW | DELETE))])
        .since("8.2.0")
        .summary("Deletes stream entries, with a policy for their references in consumer groups.")
        .complexity("O(M log N) for M IDs in a stream of N entries. DELREF and ACKED also check each group.")
        .syntax("key:key [condition(KEEPREF|DELREF|ACKED)] IDS=ids{numids:integer id...}"),
    row::stream("xackdel", -6, flags!(WRITE | FAST), xackdel)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE | DELETE))])
        .since("8.2.0")
        .summary("Acknowledges stream entries and deletes them.")
        .complexity("O(M log N) for M IDs in a stream of N entries. DELREF and ACKED also check each group.")
        .syntax("key:key group [condition(KEEPREF|DELREF|ACKED)] IDS=ids{numids:integer id...}"),
];
