//! XADD, XTRIM, XSETID and XLEN.

use super::idempotency::{IdmpOption, report_change, take_idmp_option};
use super::log;
use super::*;
use keyspace::types::EncodingLimits;
use keyspace::types::stream::{
    AppendError, IdmpKey, TrimOptions, TrimResult, TrimStrategy, XaddIdSpec, content_id,
};

/// The options of XADD and XTRIM.
#[derive(Default)]
struct AddOrTrimOptions<'a> {
    to: Option<TrimStrategy>,
    approximate: bool,
    limit: Option<i64>,
    /// The argument indexes of each LIMIT and its count.
    limit_positions: Vec<usize>,
    /// The argument index of the threshold, which may be preceded by `~` or `=`.
    threshold_at: usize,
    no_mkstream: bool,
    new_id: Option<XaddIdSpec>,
    references: Option<ReferencePolicy>,
    sender: Option<IdmpOption<'a>>,
}

impl<'a> AddOrTrimOptions<'a> {
    /// Parses the options, and for XADD the ID after them.
    fn parse(args: &mut Args<'a>, is_add: bool) -> Result<Self, ReplyError> {
        let mut options = AddOrTrimOptions::default();
        while let Some(word) = args.peek() {
            if is_add && word == b"*" {
                options.new_id = Some(XaddIdSpec::Auto);
            } else if option(args, "MAXLEN") {
                let max = options.threshold(args)?.i64()?;
                let max = u64::try_from(max);
                let max = max.map_err(|_| ReplyError::fixed("ERR The MAXLEN argument must be >= 0."))?;
                options.to = Some(TrimStrategy::MaxLen(max));
            } else if option(args, "MINID") {
                options.to = Some(TrimStrategy::MinId(id(options.threshold(args)?.bytes()?)?));
            } else if option(args, "LIMIT") {
                options.limit_positions.extend([args.position() - 1, args.position()]);
                options.limit = Some(args.i64()?);
                if options.limit < Some(0) {
                    return Err(ReplyError::fixed("ERR The LIMIT argument must be >= 0."));
                }
            } else if is_add && args.flag("NOMKSTREAM") {
                options.no_mkstream = true;
            } else if is_add && let Some(new_id) = XaddIdSpec::parse(word) {
                options.new_id = Some(new_id);
            } else if !(take_references(args, &mut options.references)
                || is_add && take_idmp_option(args, &mut options.sender)?)
            {
                return Err(if is_add { INVALID_ID } else { ReplyError::SYNTAX });
            }
            if options.new_id.is_some() {
                args.bytes()?;
                break;
            }
        }
        Ok(options)
    }

    /// Consumes an optional `~` or `=`, and returns `args` positioned at the threshold.
    fn threshold<'b>(&mut self, args: &'b mut Args<'a>) -> Result<&'b mut Args<'a>, ReplyError> {
        if self.to.is_some() {
            return Err(ReplyError::fixed(
                "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
            ));
        }
        self.approximate = option(args, "~");
        if !self.approximate {
            option(args, "=");
        }
        self.threshold_at = args.position();
        Ok(args)
    }

    /// Validates the trimming options and returns the trim to perform, if any. `obeyed` means that the command comes
    /// from the master or the AOF. Its threshold was then rewritten to the exact result of the original trim, which
    /// already reflects LIMIT, so LIMIT is ignored.
    fn trim(
        &self,
        is_add: bool,
        obeyed: bool,
        limits: &EncodingLimits,
    ) -> Result<Option<TrimOptions>, ReplyError> {
        let refuse = |text| Err(ReplyError::fixed(text));
        if self.to.is_none() && self.limit.is_some_and(|limit| limit > 0) {
            return refuse("ERR syntax error, LIMIT cannot be used without specifying a trimming strategy");
        }
        if self.to.is_none() && !is_add {
            return refuse("ERR syntax error, XTRIM must be called with a trimming strategy");
        }
        if self.limit.is_some() && !self.approximate && !obeyed {
            return refuse("ERR syntax error, LIMIT cannot be used without the special ~ option");
        }
        let limit = if obeyed { Some(0) } else { self.limit.map(|limit| limit as u64) };
        Ok(self.to.map(|to| {
            if self.approximate {
                TrimOptions::approximate(to, limit, limits)
            } else {
                TrimOptions::exact(to)
            }
        }))
    }

    /// Returns the exact threshold that has the same effect as the approximate one.
    fn exact_threshold(&self, stream: &StreamValue) -> String {
        match self.to {
            Some(TrimStrategy::MaxLen(_)) => stream.len().to_string(),
            _ => stream.first_id_with_deleted().to_string(),
        }
    }
}

/// The entry that XADD adds.
struct NewEntry<'a> {
    key: &'a [u8],
    id: XaddIdSpec,
    fields: &'a [(&'a [u8], &'a [u8])],
}

impl NewEntry<'_> {
    fn log(&self, cx: &mut Cx<'_>, id: StreamId) {
        let text = &mut [0; StreamId::TEXT_LEN];
        let fields = self.fields.iter().flat_map(|&(name, value)| [name, value]);
        let command: Vec<&[u8]> = [b"XADD", self.key, id.text(text)].into_iter().chain(fields).collect();
        cx.keys.log_also(&command);
    }
}

fn xadd(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let options = AddOrTrimOptions::parse(args, true)?;
    let id_at = args.position() - 1;
    let limits = &cx.settings.limits;
    let obeys = cx.session.must_obey();
    if options.sender.is_some() && !obeys && options.new_id.is_some_and(|id| id != XaddIdSpec::Auto) {
        return Err(ReplyError::fixed(
            "ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs",
        ));
    }
    let trim = options.trim(true, obeys, limits)?;
    let pairs = args.pairs().filter(|pairs| pairs.len() > 0);
    let (Some(new_id), Some(pairs)) = (options.new_id, pairs) else {
        return Err(ReplyError::arity(cx.name()));
    };
    if new_id == XaddIdSpec::Exact(StreamId::MIN) {
        return Err(stream_error(AppendError::Zero));
    }
    let fields: Vec<(&[u8], &[u8])> = pairs.collect();
    if options.sender.is_some() || options.references.is_some() {
        return add_with_options(cx, &NewEntry { key, id: new_id, fields: &fields }, &options, trim);
    }
    let (stream, is_new) = match cx.keys.stream_mut(key)? {
        Some(stream) => (stream, false),
        None if options.no_mkstream => return reply_null(cx),
        None => (create(&mut cx.keys, key, limits)?, true),
    };
    let added = match stream.append(new_id, &fields, cx.now_ms as u64, limits) {
        Ok(id) => id,
        Err(error) => return refuse(cx, key, is_new, error),
    };
    let trimmed = trim.map_or(0, |trim| stream.trim(&trim));
    let threshold = options.approximate.then(|| options.exact_threshold(stream));
    reply_id(&mut cx.reply, added);
    cx.keys.changed(key, EventClasses::STREAM, "xadd");
    if trimmed > 0 {
        cx.keys.event(EventClasses::STREAM, "xtrim", key);
    }
    let generated_id = (!matches!(new_id, XaddIdSpec::Exact(_))).then(|| added.to_string());
    log_exactly(
        cx,
        args,
        &options,
        &[
            (options.threshold_at.wrapping_sub(1), threshold.as_ref().map(|_| "=")),
            (options.threshold_at, threshold.as_deref()),
            (id_at, generated_id.as_deref()),
        ],
    );
    Ok(())
}

/// Runs an XADD that has IDMP, IDMPAUTO, KEEPREF, DELREF or ACKED. Each of its effects is propagated as a separate
/// command.
#[inline(never)]
fn add_with_options(
    cx: &mut Cx<'_>,
    entry: &NewEntry<'_>,
    options: &AddOrTrimOptions<'_>,
    trim: Option<TrimOptions>,
) -> HandlerResult {
    let key = entry.key;
    let mut content = None;
    let message = options.sender.map(|IdmpOption { producer, idempotent_id }| IdmpKey {
        producer,
        idempotent_id: idempotent_id.unwrap_or_else(|| content.insert(content_id(entry.fields))),
    });
    let limits = &cx.settings.limits;
    let (stream, is_new) = match cx.keys.stream_mut(key)? {
        Some(stream) => (stream, false),
        None if options.no_mkstream => return reply_null(cx),
        None => (create(&mut cx.keys, key, limits)?, true),
    };
    if let Some(message) = message.filter(|_| entry.id == XaddIdSpec::Auto && !is_new) {
        let known = stream.idempotency().and_then(|records| records.find(message));
        // An XADD that adds an entry is propagated with the generated ID in place of `*`. So if a `*` arrives from the
        // master or the AOF, the original command was rejected as a duplicate. Treat it as one here too, even if this
        // node's record of the earlier message has expired.
        if known.is_some() || cx.session.must_obey() {
            stream.idempotency_mut().count_duplicate();
            report_duplicate(cx, key, message, known);
            return Ok(());
        }
    }
    let added = match stream.append(entry.id, entry.fields, cx.now_ms as u64, limits) {
        Ok(id) => id,
        Err(error) => return refuse(cx, key, is_new, error),
    };
    if let Some(message) = message {
        stream.idempotency_mut().record(message, added, cx.now_ms);
    }
    let trimmed = trim.map(|trim| trim_with(stream, &trim, options.references.unwrap_or_default()));
    let trimmed = trimmed.unwrap_or_default();
    let len = stream.len();
    reply_id(&mut cx.reply, added);
    if message.is_some() {
        cx.keys.note_extended_stream(key);
    }
    cx.keys.changed(key, EventClasses::STREAM, "xadd");
    if trimmed.count() > 0 {
        cx.keys.event(EventClasses::STREAM, "xtrim", key);
    }
    cx.keys.effects().keep_out_of_log();
    if cx.keys.is_logged() {
        entry.log(cx, added);
        log::wrapped(cx, key, |log| {
            if let Some(message) = message {
                log.record(message, added);
            }
        });
        log::trim(cx, key, &trimmed, len);
    }
    Ok(())
}

/// Replies to a duplicate message with the ID of the original entry.
fn report_duplicate(cx: &mut Cx<'_>, key: &[u8], message: IdmpKey<'_>, entry: Option<StreamId>) {
    report_change(cx, key);
    let Some(entry) = entry else { return cx.reply.null() };
    reply_id(&mut cx.reply, entry);
    // A client that retries an XADD may then call WAIT, expecting it to cover the original entry. WAIT only covers the
    // replication stream up to this connection's last write, so propagate a command for the duplicate too.
    log::wrapped(cx, key, |log| log.count_duplicate(message, entry));
}

fn create<'k>(
    keys: &'k mut store::KeyspaceAccess<'_>,
    key: &[u8],
    limits: &EncodingLimits,
) -> Result<&'k mut StreamValue, ReplyError> {
    let stream = keys.get_or_create_stream(key)?;
    stream.inherit_idmp_limits(limits);
    Ok(stream)
}

fn reply_null(cx: &mut Cx<'_>) -> HandlerResult {
    cx.reply.null();
    Ok(())
}

fn state_error(error: impl std::fmt::Display) -> ReplyError {
    stream_error(error).with_kind(ErrorKind::State)
}

/// Returns the error for a failed append, after removing the stream if this command has just created it.
fn refuse(cx: &mut Cx<'_>, key: &[u8], is_new: bool, error: AppendError) -> HandlerResult {
    if is_new {
        cx.keys.remove(key);
    }
    Err(state_error(error))
}

fn trim_with(stream: &mut StreamValue, trim: &TrimOptions, references: ReferencePolicy) -> TrimResult {
    match references {
        ReferencePolicy::Keep => TrimResult { from_front: stream.trim(trim), ..TrimResult::default() },
        _ => stream.trim_with(trim, references),
    }
}

/// Propagates the command with some arguments replaced, so that replaying it is deterministic. Each replacement is an
/// argument index and its new text, or `None` to keep the argument. LIMIT is left out, because the exact threshold
/// reflects it.
fn log_exactly(
    cx: &mut Cx<'_>,
    args: &Args<'_>,
    options: &AddOrTrimOptions<'_>,
    replacements: &[(usize, Option<&str>)],
) {
    if !cx.keys.is_logged() || replacements.iter().all(|(_, text)| text.is_none()) {
        return;
    }
    let mut argv: Vec<&[u8]> = args.argv().iter().collect();
    for &(at, text) in replacements {
        if let Some(text) = text {
            argv[at] = text.as_bytes();
        }
    }
    let mut positions = 0..;
    argv.retain(|_| positions.next().is_some_and(|at| options.limit_positions.binary_search(&at).is_err()));
    cx.keys.rewrite(&argv);
}

fn xtrim(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let options = AddOrTrimOptions::parse(args, false)?;
    let trim = options.trim(false, cx.session.must_obey(), &cx.settings.limits)?;
    let (Some(trim), Some(stream)) = (trim, cx.keys.stream_mut(key)?) else {
        cx.keys.unchanged();
        cx.reply.integer(0);
        return Ok(());
    };
    if let Some(references) = options.references {
        let trimmed = trim_with(stream, &trim, references);
        let len = stream.len();
        cx.reply.integer(trimmed.count() as i64);
        if trimmed.count() > 0 {
            cx.keys.changed_by(trimmed.count() as usize, key, EventClasses::STREAM, "xtrim");
        } else {
            // No entry was trimmed. At most, IDs of previously deleted entries were removed from pending entries lists.
            // As with XACK, this triggers no keyspace event.
            cx.keys.changed_metadata(trimmed.acknowledged.len());
        }
        cx.keys.effects().keep_out_of_log();
        log::trim(cx, key, &trimmed, len);
        return Ok(());
    }
    let trimmed = stream.trim(&trim);
    let threshold = options.approximate.then(|| options.exact_threshold(stream));
    cx.reply.integer(trimmed as i64);
    cx.keys.changed_by(trimmed as usize, key, EventClasses::STREAM, "xtrim");
    if trimmed > 0 {
        let replacements = [
            (options.threshold_at - 1, threshold.as_ref().map(|_| "=")),
            (options.threshold_at, threshold.as_deref()),
        ];
        log_exactly(cx, args, &options, &replacements);
    }
    Ok(())
}

fn xsetid(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let last_id = id(args.bytes()?)?;
    let mut entries_added = None;
    let mut max_deleted = None;
    while !args.is_empty() {
        if option(args, "ENTRIESADDED") {
            let added = u64::try_from(args.i64()?);
            entries_added = Some(added.map_err(|_| ReplyError::fixed("ERR entries_added must be positive"))?);
        } else if option(args, "MAXDELETEDID") {
            max_deleted = Some(id(args.bytes()?)?);
            if max_deleted > Some(last_id) {
                return Err(ReplyError::of_state(
                    "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id",
                ));
            }
        } else {
            return Err(ReplyError::SYNTAX);
        }
    }
    let stream = cx.keys.stream_mut(key)?.ok_or(ReplyError::NO_SUCH_KEY)?;
    let groups_changed = stream.set_id(last_id, entries_added, max_deleted).map_err(state_error)?;
    if groups_changed {
        // Setting the ID also adjusted some consumer groups. Redis' XSETID does not do that, so propagate the groups'
        // new positions explicitly for Redis replicas.
        cx.keys.rewrite(&args.argv().iter().collect::<Vec<_>>());
        super::log::progress_of_all(cx, key);
    }
    cx.keys.changed_metadata(1);
    cx.keys.event(EventClasses::STREAM, "xsetid", key);
    cx.reply.ok();
    Ok(())
}

fn xlen(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let len = cx.keys.stream(args.key()?)?.map_or(0, StreamValue::len);
    cx.reply.integer(len as i64);
    Ok(())
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::stream("xadd", -5, flags!(WRITE | DENYOOM | FAST), xadd)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("5.0.0")
        .summary("Appends an entry to a stream, and optionally trims it.")
        .complexity("O(log N) in a stream of N entries. Trimming costs as much as XTRIM.")
        .syntax(
            "key:key [NOMKSTREAM@6.2.0] [condition(KEEPREF|DELREF|ACKED)] \
             [idmp(IDMPAUTO=pid|IDMP=idmp{pid iid})@8.6.0] [trim{strategy(MAXLEN|MINID@6.2.0) \
             [operator(==equal:token|~=approximately:token)] threshold [LIMIT=count:integer@6.2.0]}] \
             id-selector(*=auto-id:token|id) data{field value}...",
        )
        .tips(&[CommandTip::NondeterministicOutput]),
    row::stream("xlen", 2, flags!(READONLY | FAST), xlen)
        .keys(&[KeySpec::index(1).flags(key!(RO))])
        .since("5.0.0")
        .summary("Returns the number of entries in a stream.")
        .complexity("O(1)")
        .syntax("key:key"),
    row::stream("xtrim", -4, flags!(WRITE), xtrim)
        .keys(&[KeySpec::index(1).flags(key!(RW | DELETE))])
        .since("5.0.0")
        .summary("Deletes the oldest entries of a stream.")
        .complexity(
            "O(M) for M deleted entries. Whole nodes are dropped at once, unless DELREF or ACKED has to \
             check the groups.",
        )
        .syntax(
            "key:key trim{strategy(MAXLEN|MINID@6.2.0) [operator(==equal:token|~=approximately:token)] \
             threshold [LIMIT=count:integer@6.2.0] [condition(KEEPREF|DELREF|ACKED)]}",
        )
        .tips(&[CommandTip::NondeterministicOutput]),
    row::stream("xsetid", -3, flags!(WRITE | DENYOOM | FAST), xsetid)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("5.0.0")
        .summary("Sets the last ID of a stream.")
        .complexity("O(log N + G) for N entries and G groups.")
        .syntax(
            "key:key last-id [ENTRIESADDED=entries-added:integer@7.0.0] [MAXDELETEDID=max-deleted-id@7.0.0]",
        ),
];
