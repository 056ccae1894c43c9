//! SORT and SORT_RO.
//!
//! With BY or GET, these commands read keys whose names depend on the elements. Those keys cannot be locked in advance,
//! so the command needs exclusive access.

use crate::common::memory_check::MemoryCheck;
use crate::common::portable::{is_unusual_number, log_contents};
use crate::common::prelude::*;
use crate::common::store_result;
use acl::User;
use command_table::KeyFlags;
use foldhash::HashMap;
use keyspace::listpack::Element;
use keyspace::types::hash::HashValue;
use keyspace::types::list::{ListEnd, ListValue};
use keyspace::types::number::parse_double_weight;
use os::identity;
use protocol::{Argv, ReplyWriter};
use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

const NOT_NUMBERS: ReplyError = ReplyError::of_state("ERR One or more scores can't be converted into double");
const NO_BY_IN_CLUSTER: ReplyError = ReplyError::fixed("ERR BY option of SORT denied in Cluster mode.");
const NO_GET_IN_CLUSTER: ReplyError = ReplyError::fixed("ERR GET option of SORT denied in Cluster mode.");

const NO_BY_BY_ACL: ReplyError =
    ReplyError::fixed("ERR BY option of SORT denied due to insufficient ACL permissions.");
const NO_GET_BY_ACL: ReplyError =
    ReplyError::fixed("ERR GET option of SORT denied due to insufficient ACL permissions.");

/// Whether the client may read all keys. BY and GET require this, because their patterns can refer to any key.
fn can_read_all_keys(cx: &Cx<'_>, argv: Argv<'_>) -> bool {
    let scope = || crate::exec::permissions::database_scope(&cx.server.config, cx.session);
    let may = |user: &Arc<User>| user.rules().check_reading_all(cx.command, argv, scope());
    !cx.session.is(SessionFlags::RESTRICTED) || cx.session.user().is_none_or(may)
}

/// Whether, in cluster mode, `pattern` can refer to a key outside the slot of `key`. A hash tag for that slot before
/// the `*` rules this out.
fn may_leave_slot(cx: &Cx<'_>, key: &[u8], pattern: &[u8]) -> bool {
    if !cx.settings.cluster_enabled {
        return false;
    }
    let before = match SortPattern::parse(pattern) {
        SortPattern::Element => return false,
        SortPattern::Nothing => return protocol::Slot::of(pattern) != protocol::Slot::of(key),
        SortPattern::Key { before, .. } => before,
    };
    let after_brace = before.iter().position(|&byte| byte == b'{').map(|at| &before[at + 1..]);
    let tag_len = after_brace.and_then(|rest| rest.iter().position(|&byte| byte == b'}'));
    tag_len.is_none_or(|len| len == 0) || protocol::Slot::of(before) != protocol::Slot::of(key)
}

/// The options of SORT.
#[derive(Default)]
struct SortOptions<'a> {
    descending: bool,
    alpha: bool,
    /// LIMIT's offset and count. A negative count selects all remaining elements.
    limit: Option<(i64, i64)>,
    store: Option<&'a [u8]>,
    by: Option<SortPattern<'a>>,
    /// Sorting is skipped, because the BY pattern contains no `*`.
    unsorted: bool,
    get: Vec<SortPattern<'a>>,
}

impl<'a> SortOptions<'a> {
    fn parse(cx: &Cx<'_>, args: &mut Args<'a>, may_store: bool) -> Result<SortOptions<'a>, ReplyError> {
        let mut options = SortOptions::default();
        while !args.is_empty() {
            let follow = args.left() - 1;
            if args.flag("ASC") {
                options.descending = false;
            } else if args.flag("DESC") {
                options.descending = true;
            } else if args.flag("ALPHA") {
                options.alpha = true;
            } else if follow >= 2 && args.flag("LIMIT") {
                options.limit = Some((args.i64()?, args.i64()?));
            } else if may_store && follow >= 1 && args.flag("STORE") {
                options.store = Some(args.key()?);
            } else if follow >= 1 && args.flag("BY") {
                let text = args.bytes()?;
                options.by = Some(SortPattern::parse(text));
                if !text.contains(&b'*') {
                    options.unsorted = true;
                } else if may_leave_slot(cx, args.argv().get(1), text) {
                    return Err(identity::error_reply(NO_BY_IN_CLUSTER));
                } else if !can_read_all_keys(cx, args.argv()) {
                    return Err(NO_BY_BY_ACL);
                }
            } else if follow >= 1 && args.flag("GET") {
                let text = args.bytes()?;
                if may_leave_slot(cx, args.argv().get(1), text) {
                    return Err(identity::error_reply(NO_GET_IN_CLUSTER));
                }
                if !can_read_all_keys(cx, args.argv()) {
                    return Err(NO_GET_BY_ACL);
                }
                options.get.push(SortPattern::parse(text));
            } else {
                return Err(ReplyError::SYNTAX);
            }
        }
        Ok(options)
    }

    /// Whether the patterns refer to other keys.
    fn reads_other_keys(&self) -> bool {
        self.by.iter().chain(&self.get).any(|pattern| matches!(pattern, SortPattern::Key { .. }))
    }

    /// Returns the range of `len` sorted elements that LIMIT selects.
    fn wanted(&self, len: usize) -> Range<usize> {
        let (skipped, count) = self.limit.unwrap_or((0, -1));
        let start = usize::try_from(skipped).unwrap_or(0).min(len);
        let count = usize::try_from(count).unwrap_or(len).min(len - start);
        start..start + count
    }
}

/// A BY or GET pattern, which maps each element to a value.
enum SortPattern<'a> {
    /// `#`: the element itself.
    Element,
    /// A pattern without `*`, which refers to no value.
    Nothing,
    /// The value of the key named by substituting the element for `*`. If `field` is set, the key is a hash and that
    /// field's value is used.
    Key { before: &'a [u8], after: &'a [u8], field: Option<&'a [u8]> },
}

impl<'a> SortPattern<'a> {
    fn parse(text: &'a [u8]) -> SortPattern<'a> {
        if text == b"#" {
            return SortPattern::Element;
        }
        let Some(star) = text.iter().position(|&byte| byte == b'*') else { return SortPattern::Nothing };
        let (before, rest) = (&text[..star], &text[star + 1..]);
        let arrow = rest.windows(2).position(|two| two == b"->").filter(|at| at + 2 < rest.len());
        match arrow {
            Some(at) => SortPattern::Key { before, after: &rest[..at], field: Some(&rest[at + 2..]) },
            None => SortPattern::Key { before, after: rest, field: None },
        }
    }

    /// Prefetches the keys that this pattern names for the first elements of `rest`, which begins at `index`. Call it for
    /// every index in order: it does nothing unless the index is at a group boundary.
    fn prefetch<'e>(&self, cx: &Cx<'_>, index: usize, rest: impl Iterator<Item = &'e [u8]>) {
        const TOGETHER: usize = 32;
        if let SortPattern::Key { before, after, .. } = self
            && index.is_multiple_of(TOGETHER)
            && let Some(db) = cx.server.data.keyspace().db(cx.keys.db())
        {
            let mut key = before.to_vec();
            let locate = |element| {
                key.truncate(before.len());
                key.extend_from_slice(element);
                key.extend_from_slice(after);
                (protocol::Slot::of(&key), keyspace::hash::hash(&key))
            };
            db.prefetch_keys(&rest.take(TOGETHER).map(locate).collect::<Vec<_>>());
        }
    }

    /// Calls `f` with the value for `element`, or with `None` if there is none.
    fn look_up<R>(
        &self,
        cx: &mut Cx<'_>,
        options: &SortOptions<'_>,
        element: &[u8],
        f: impl FnOnce(Option<&[u8]>, &mut ReplyWriter<'_>) -> R,
    ) -> R {
        let (before, after, field) = match self {
            SortPattern::Element => return f(Some(element), &mut cx.reply),
            SortPattern::Nothing => return f(None, &mut cx.reply),
            SortPattern::Key { before, after, field } => (before, after, field),
        };
        let key = [*before, element, *after].concat();
        if options.store.is_some() && field.is_some() {
            cx.keys.expire_fields(&key, *field);
        }
        let mut buffer = itoa::Buffer::new();
        let now_ms = cx.keys.hides_before_ms();
        let reply = &mut cx.reply;
        let result = match (cx.keys.get(&key).map(Entry::value), field) {
            (Some(ValueRef::String(string)), None) => f(Some(&string.to_bytes()), reply),
            (Some(ValueRef::Int(n)), None) => f(Some(buffer.format(n).as_bytes()), reply),
            (Some(ValueRef::Object(object)), Some(field)) => {
                let hash = object.typed::<HashValue>();
                let value = hash.as_ref().and_then(|hash| hash.live(now_ms).get(field));
                f(value.map(|value| value.text(&mut buffer)), reply)
            }
            _ => f(None, reply),
        };
        // With exclusive access, slots are locked on demand. Unlock after each lookup to avoid accumulating thousands
        // of locks.
        if cx.exclusive.is_some() {
            cx.keys.unlock();
        }
        result
    }
}

/// A list of byte strings in a single buffer.
#[derive(Default)]
struct PackedStrings {
    bytes: Vec<u8>,
    ends: Vec<usize>,
    /// Maps the index of each deduplicated string, which is stored as empty, to the index of its first occurrence.
    repeats: HashMap<usize, usize>,
}

impl PackedStrings {
    fn push(&mut self, text: &[u8]) {
        self.bytes.extend_from_slice(text);
        self.ends.push(self.bytes.len());
    }

    /// Creates an empty list with room for `count` short strings.
    fn with_capacity(count: usize) -> PackedStrings {
        let (bytes, ends) = (Vec::with_capacity(8 * count), Vec::with_capacity(count));
        PackedStrings { bytes, ends, repeats: HashMap::default() }
    }

    fn of<'e>(elements: impl Iterator<Item = Element<'e>>) -> PackedStrings {
        let mut texts = PackedStrings::with_capacity(elements.size_hint().0);
        let mut buffer = itoa::Buffer::new();
        elements.for_each(|element| texts.push(element.text(&mut buffer)));
        texts
    }

    fn of_list(list: &ListValue, indices: Range<usize>, from: ListEnd) -> PackedStrings {
        let mut texts = PackedStrings::with_capacity(indices.len());
        list.visit(indices, from, |element| texts.push(element.text(&mut itoa::Buffer::new())));
        texts
    }

    fn len(&self) -> usize {
        self.ends.len()
    }

    fn select(&self, indices: &[usize]) -> impl Iterator<Item = &[u8]> {
        indices.iter().map(|&i| self.get(i))
    }

    fn get(&self, i: usize) -> &[u8] {
        let start = if i == 0 { 0 } else { self.ends[i - 1] };
        match &self.bytes[start..self.ends[i]] {
            [] => self.repeats.get(&i).map_or(&[], |&first| self.get(first)),
            text => text,
        }
    }
}

/// Returns the elements of the value at `key`. If sorting is skipped for a list or sorted set, LIMIT and DESC are
/// already applied to the result.
fn elements(cx: &mut Cx<'_>, key: &[u8], options: &SortOptions<'_>) -> Result<PackedStrings, ReplyError> {
    let unsorted = options.unsorted;
    let now_ms = cx.keys.hides_before_ms();
    if options.store.is_some() && cx.keys.peek(key).is_some_and(|entry| entry.type_of() == Type::Set) {
        cx.keys.expire_all_fields(key);
    }
    let object = match cx.keys.get(key).map(Entry::value) {
        None => return Ok(PackedStrings::default()),
        Some(ValueRef::Object(object)) => object,
        Some(_) => return Err(ReplyError::WRONG_TYPE),
    };
    let from_end = |len: usize, wanted: Range<usize>| len - wanted.end..len - wanted.start;
    match &*object {
        Object::Set(set) => Ok(PackedStrings::of(set.live(now_ms).iter())),
        Object::List(list) if !unsorted => Ok(PackedStrings::of_list(list, 0..list.len(), ListEnd::Head)),
        Object::ZSet(zset) if !unsorted => Ok(PackedStrings::of(zset.iter().map(|(member, _)| member))),
        Object::List(list) => {
            let wanted = options.wanted(list.len());
            Ok(if options.descending {
                PackedStrings::of_list(list, from_end(list.len(), wanted), ListEnd::Tail)
            } else {
                PackedStrings::of_list(list, wanted, ListEnd::Head)
            })
        }
        Object::ZSet(zset) => {
            let wanted = options.wanted(zset.len());
            Ok(if options.descending {
                PackedStrings::of(zset.range(from_end(zset.len(), wanted)).rev().map(|(member, _)| member))
            } else {
                PackedStrings::of(zset.range(wanted).map(|(member, _)| member))
            })
        }
        _ => Err(ReplyError::WRONG_TYPE),
    }
}

/// Converts the first eight bytes of a string to an integer with the same ordering. Comparing these integers is enough
/// to order most pairs of strings.
fn prefix(text: &[u8]) -> u64 {
    let mut bytes = [0; 8];
    let len = text.len().min(8);
    bytes[..len].copy_from_slice(&text[..len]);
    u64::from_be_bytes(bytes)
}

fn directed(order: Ordering, descending: bool) -> Ordering {
    if descending { order.reverse() } else { order }
}

/// Returns the items that sorting would put into the `wanted` range, in any order.
///
/// Requires: `compare` never returns `Equal` for distinct items.
fn select_part<T>(
    mut items: Vec<T>,
    wanted: Range<usize>,
    mut compare: impl FnMut(&T, &T) -> Ordering,
) -> Vec<T> {
    if wanted.end < items.len() {
        items.select_nth_unstable_by(wanted.end, &mut compare);
        items.truncate(wanted.end);
    }
    if 0 < wanted.start && wanted.start < items.len() {
        items.select_nth_unstable_by(wanted.start, &mut compare);
    }
    items.drain(..wanted.start);
    items
}

/// Sorts the elements by numeric weight, breaking ties by their text. Returns the indices of those ranked within
/// `wanted`.
fn by_number(
    cx: &mut Cx<'_>,
    texts: &PackedStrings,
    options: &SortOptions<'_>,
    wanted: Range<usize>,
    has_unusual_weight: &mut bool,
) -> Result<Vec<usize>, ReplyError> {
    let is_logged = options.store.is_some() && cx.keys.is_logged();
    let mut parse = |text: &[u8]| {
        *has_unusual_weight |= is_logged && is_unusual_number(text);
        parse_double_weight(text)
    };
    let mut weights = Vec::with_capacity(texts.len());
    for i in 0..texts.len() {
        let text = texts.get(i);
        let weight = match &options.by {
            None => parse(text),
            Some(pattern) => {
                pattern.prefetch(cx, i, (i..texts.len()).map(|i| texts.get(i)));
                pattern.look_up(cx, options, text, |value, _| value.map_or(Some(0.0), &mut parse))
            }
        };
        weights.push((ordered_bits(weight.ok_or(NOT_NUMBERS)?), i));
    }
    Ok(sorted_texts(weights, texts, options.descending, wanted))
}

/// Converts a non-NaN number to an integer with the same ordering, because integers are faster to compare.
fn ordered_bits(number: f64) -> u64 {
    // The addition turns -0 into 0.
    let bits = (number + 0.0).to_bits();
    if number < 0.0 { !bits } else { bits | 1 << 63 }
}

/// Sorts the elements by their text or BY value, with missing BY values first. Returns the indices of those ranked
/// within `wanted`.
fn by_text(
    cx: &mut Cx<'_>,
    texts: &PackedStrings,
    options: &SortOptions<'_>,
    wanted: Range<usize>,
) -> Vec<usize> {
    let all = 0..texts.len();
    let Some(pattern) = &options.by else {
        let keyed = all.map(|i| (prefix(texts.get(i)), i)).collect();
        return sorted_texts(keyed, texts, options.descending, wanted);
    };
    let mut weights = PackedStrings::default();
    let mut keyed = Vec::with_capacity(texts.len());
    // A list can contain the same element many times, each with the same BY value (weight). To save memory, store a
    // long weight only once.
    const LONG_BYTES: usize = 256;
    let mut firsts = HashMap::default();
    for i in all {
        pattern.prefetch(cx, i, (i..texts.len()).map(|i| texts.get(i)));
        pattern.look_up(cx, options, texts.get(i), |value, _| {
            let mut weight = value.unwrap_or_default();
            let first = if weight.len() > LONG_BYTES { *firsts.entry(texts.get(i)).or_insert(i) } else { i };
            if first != i {
                weights.repeats.insert(i, first);
                weight = &[];
            }
            weights.push(weight);
            keyed.push((value.map(prefix), i));
        });
    }
    sorted_texts(keyed, &weights, options.descending, wanted)
}

/// Sorts `(sort key, index)` pairs, breaking ties by the string at that index in `texts`. Returns the indices ranked
/// within `wanted`.
fn sorted_texts<K: Ord + Copy>(
    keyed: Vec<(K, usize)>,
    texts: &PackedStrings,
    descending: bool,
    wanted: Range<usize>,
) -> Vec<usize> {
    let compare = |a: &(K, usize), b: &(K, usize)| {
        let order = a.0.cmp(&b.0).then_with(|| texts.get(a.1).cmp(texts.get(b.1)));
        directed(order, descending).then(a.1.cmp(&b.1))
    };
    let mut sorted = select_part(keyed, wanted, compare);
    // Sort by the sort key alone and break ties afterward. This is faster, because the first pass uses branchless
    // comparisons.
    sorted.sort_unstable_by_key(|item| item.0);
    if descending {
        sorted.reverse();
    }
    sorted.chunk_by_mut(|a, b| a.0 == b.0).for_each(|equal| equal.sort_unstable_by(compare));
    sorted.into_iter().map(|(_, i)| i).collect()
}

fn sort_generic(cx: &mut Cx<'_>, args: &mut Args<'_>, may_store: bool) -> HandlerResult {
    let key = args.key()?;
    let mut options = SortOptions::parse(cx, args, may_store)?;
    if options.reads_other_keys() && cx.exclusive.is_none() && !cx.in_transaction {
        return Err(ReplyError::NEEDS_EXCLUSIVE);
    }
    // With STORE or in a script, sort a set even if BY disables sorting. The result must be deterministic, and a set's
    // iteration order can differ between master and replica.
    if options.unsorted
        && (options.store.is_some() || cx.in_script)
        && cx.keys.peek(key).is_some_and(|e| e.type_of() == Type::Set)
    {
        options.unsorted = false;
        options.alpha = true;
        options.by = None;
    }
    let texts = elements(cx, key, &options)?;
    let is_cut = options.unsorted && cx.keys.held(key).is_some_and(|entry| entry.type_of() != Type::Set);
    let wanted = if is_cut { 0..texts.len() } else { options.wanted(texts.len()) };
    let mut has_unusual_weight = false;
    let order: Vec<usize> = if options.unsorted {
        wanted.collect()
    } else if options.alpha {
        by_text(cx, &texts, &options, wanted)
    } else {
        by_number(cx, &texts, &options, wanted, &mut has_unusual_weight)?
    };
    match options.store {
        Some(to) => store(cx, to, &texts, &order, &options)?,
        None => reply(cx, &texts, &order, &options),
    }
    if let Some(to) = options.store.filter(|_| has_unusual_weight) {
        log_contents(cx, to);
    }
    Ok(())
}

fn reply(cx: &mut Cx<'_>, texts: &PackedStrings, order: &[usize], options: &SortOptions<'_>) {
    cx.reply.array(order.len() * options.get.len().max(1));
    for (rank, element) in texts.select(order).enumerate() {
        if options.get.is_empty() {
            cx.reply.bulk(element);
        }
        for pattern in &options.get {
            if cx.reply.overflow.is_some() {
                return;
            }
            pattern.prefetch(cx, rank, texts.select(&order[rank..]));
            pattern.look_up(cx, options, element, |value, reply| reply.bulk_or_null(value));
        }
    }
}

fn store(
    cx: &mut Cx<'_>,
    to: &[u8],
    texts: &PackedStrings,
    order: &[usize],
    options: &SortOptions<'_>,
) -> HandlerResult {
    // With GET, the result can be far larger than the dataset. Results up to this size need only the normal OOM check.
    const ADMITTED_BYTES: usize = 64 << 20;
    let mut found = PackedStrings::default();
    let mut admitted_bytes = ADMITTED_BYTES;
    for (rank, element) in texts.select(order).enumerate() {
        if options.get.is_empty() {
            found.push(element);
        }
        for pattern in &options.get {
            pattern.prefetch(cx, rank, texts.select(&order[rank..]));
            pattern.look_up(cx, options, element, |value, _| found.push(value.unwrap_or_default()));
            let bytes = found.bytes.len() + size_of_val(&found.ends[..]);
            if bytes > admitted_bytes && !cx.session.must_obey() {
                admitted_bytes = bytes + bytes / 4;
                MemoryCheck::of(cx).check(admitted_bytes as u64)?;
            }
        }
    }
    let list = ListValue::from_elements((0..found.len()).map(|i| found.get(i)), &cx.settings.limits);
    store_result(cx, to, list, "sortstore");
    // Each element counts as a change, as in Redis.
    cx.keys.count_changes((found.len() as u64).saturating_sub(1));
    Ok(())
}

fn sort(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    sort_generic(cx, args, true)
}

fn sort_ro(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    sort_generic(cx, args, false)
}

/// Finds the key after STORE. If STORE is repeated, the last one wins.
fn stored_key(argv: Argv<'_>, f: &mut dyn FnMut(usize, KeyFlags)) {
    let mut at = 2;
    let mut found = None;
    while at < argv.len() {
        let is = |word: &str| argv.get(at).eq_ignore_ascii_case(word.as_bytes());
        at += if is("LIMIT") {
            3
        } else if is("GET") || is("BY") {
            2
        } else if is("STORE") && at + 1 < argv.len() {
            found = Some(at + 1);
            2
        } else {
            1
        };
    }
    if let Some(at) = found {
        f(at, KeyFlags::OW | KeyFlags::UPDATE);
    }
}

pub(crate) const COMMANDS: &[CommandSpec] = &[
    row::generic("sort", -2, flags!(WRITE | DENYOOM | PATTERNS), sort)
        .keys(&[
            KeySpec::index(1).flags(key!(RO | ACCESS)),
            KeySpec::unknown().flags(key!(RO | ACCESS)),
            KeySpec::unknown().flags(key!(OW | UPDATE)),
        ])
        .finder(stored_key)
        .acl(acl!(SET | SORTEDSET | LIST | DANGEROUS))
        .since("1.0.0")
        .summary("Sorts the elements of a list, set or sorted set, and optionally stores them.")
        .complexity("O(N + M log M) for N elements, of which LIMIT keeps M. Only those are sorted.")
        .syntax(
            "key:key [BY=by-pattern:pattern/pattern#1] [LIMIT=limit{offset:integer count:integer}] \
             [GET=get-pattern:pattern/pattern#1+...] [order(ASC|DESC)] [ALPHA=sorting:token] \
             [STORE=destination:key#2]",
        ),
    row::generic("sort_ro", -2, flags!(READONLY | PATTERNS), sort_ro)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS)), KeySpec::unknown().flags(key!(RO | ACCESS))])
        .acl(acl!(SET | SORTEDSET | LIST | DANGEROUS))
        .since("7.0.0")
        .summary("Returns the sorted elements of a list, set or sorted set.")
        .complexity("O(N + M log M) for N elements, of which LIMIT keeps M. Only those are sorted.")
        .syntax(
            "key:key [BY=by-pattern:pattern/pattern#1] [LIMIT=limit{offset:integer count:integer}] \
             [GET=get-pattern:pattern/pattern#1+...] [order(ASC|DESC)] [ALPHA=sorting:token]",
        ),
];
