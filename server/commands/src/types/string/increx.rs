//! INCREX: an increment with bounds and an expiry.

use super::options::{existence, insert, log_set};
use super::with_bytes;
use crate::common::expiry::{ExpiryOption, ExpiryUpdate, expire_now, is_past};
use crate::common::prelude::*;
use keyspace::types::number::LongDouble;
use protocol::ReplyWriter;
use protocol::number::parse_i64;

/// A numeric type that INCREX operates on: `i64` for BYINT, or `LongDouble` for BYFLOAT.
trait IncrexNumber: Copy {
    const ZERO: Self;
    const MIN: Self;
    const MAX: Self;
    const EVENT: &str;
    /// Completes the parse error message "… is not …".
    const EXPECTED: &str;

    fn parse(text: &[u8]) -> Option<Self>;
    /// Parses a key's value as a number.
    fn of_value(value: ValueRef<'_>) -> Result<Self, ReplyError>;
    fn is_less(self, other: Self) -> bool;
    /// Returns `None` if the sum cannot be represented.
    fn plus(self, other: Self) -> Option<Self>;
    /// Returns `self - old`, the increment that was actually applied.
    fn increment_from(self, old: Self) -> Result<Self, ReplyError>;
    /// Stores the number at `key`, and propagates it to the AOF and replicas as a SET.
    fn store(self, cx: &mut Cx<'_>, key: &[u8], expiry: ExpiryUpdate);
    fn reply(self, reply: &mut ReplyWriter<'_>);
}

impl IncrexNumber for i64 {
    const ZERO: i64 = 0;
    const MIN: i64 = i64::MIN;
    const MAX: i64 = i64::MAX;
    const EVENT: &str = "incrby";
    const EXPECTED: &str = "an integer or out of range";

    fn parse(text: &[u8]) -> Option<i64> {
        parse_i64(text)
    }

    fn of_value(value: ValueRef<'_>) -> Result<i64, ReplyError> {
        match value {
            ValueRef::Int(n) => Ok(n),
            value => with_bytes(Some(value), parse_i64)?
                .ok_or_else(|| ReplyError::NOT_INTEGER.with_kind(ErrorKind::State)),
        }
    }

    fn is_less(self, other: i64) -> bool {
        self < other
    }

    fn plus(self, other: i64) -> Option<i64> {
        self.checked_add(other)
    }

    fn increment_from(self, old: i64) -> Result<i64, ReplyError> {
        self.checked_sub(old).ok_or(ReplyError::of_state("ERR applied increment would overflow"))
    }

    fn store(self, cx: &mut Cx<'_>, key: &[u8], expiry: ExpiryUpdate) {
        update(cx, key, NewValue::Int(self), expiry);
        log_set(cx, key, itoa::Buffer::new().format(self).as_bytes(), expiry);
    }

    fn reply(self, reply: &mut ReplyWriter<'_>) {
        reply.integer(self);
    }
}

impl IncrexNumber for LongDouble {
    const ZERO: LongDouble = LongDouble::ZERO;
    const MIN: LongDouble = LongDouble::MAX.negated();
    const MAX: LongDouble = LongDouble::MAX;
    const EVENT: &str = "incrbyfloat";
    const EXPECTED: &str = "a valid float";

    fn parse(text: &[u8]) -> Option<LongDouble> {
        LongDouble::parse(text)
    }

    fn of_value(value: ValueRef<'_>) -> Result<LongDouble, ReplyError> {
        let number = with_bytes(Some(value), LongDouble::parse)?
            .ok_or(ReplyError::NOT_FLOAT.with_kind(ErrorKind::State))?;
        number.is_finite().then_some(number).ok_or(ReplyError::of_state("ERR value cannot be Infinity"))
    }

    fn is_less(self, other: LongDouble) -> bool {
        self.checked_add(other.negated()).is_some_and(|difference| difference.is_below_zero())
    }

    fn plus(self, other: LongDouble) -> Option<LongDouble> {
        self.checked_add(other).filter(LongDouble::is_finite)
    }

    fn increment_from(self, old: LongDouble) -> Result<LongDouble, ReplyError> {
        self.plus(old.negated()).ok_or(ReplyError::of_state("ERR applied increment would be Infinity"))
    }

    fn store(self, cx: &mut Cx<'_>, key: &[u8], expiry: ExpiryUpdate) {
        let text = self.text();
        update(cx, key, NewValue::Plain(&text), expiry);
        log_set(cx, key, &text, expiry);
    }

    fn reply(self, reply: &mut ReplyWriter<'_>) {
        reply.double_text(&self.text());
    }
}

/// Stores the new number. As with INCR, an existing key does not count as overwritten.
fn update(cx: &mut Cx<'_>, key: &[u8], value: NewValue<'_>, expiry: ExpiryUpdate) {
    match cx.keys.get_mut(key) {
        Some(mut entry) => entry.set_value(value),
        None => return insert(cx, key, value, expiry),
    }
    match expiry {
        ExpiryUpdate::Keep => {}
        ExpiryUpdate::Remove => cx.keys.set_expire(key, None),
        ExpiryUpdate::At(at_ms) => cx.keys.set_expire(key, Some(at_ms)),
    }
}

/// Parses a numeric argument. `name` identifies the argument in the error message.
fn argument<N: IncrexNumber>(text: &[u8], name: &str) -> Result<N, ReplyError> {
    N::parse(text).ok_or_else(|| ReplyError::new(format!("ERR {name} is not {}", N::EXPECTED)))
}

#[derive(Clone, Copy)]
enum Increment {
    Integer(i64),
    Float(LongDouble),
}

/// The options of INCREX. None may be repeated.
#[derive(Default)]
struct IncrexOptions<'a> {
    /// True for XX, false for NX.
    must_exist: Option<bool>,
    increment: Option<Increment>,
    lower_bound: Option<&'a [u8]>,
    upper_bound: Option<&'a [u8]>,
    /// SATURATE: clamp an out-of-bounds sum to the bound. Without this option, such a sum leaves the key unchanged.
    saturates: bool,
    expiry: ExpiryOption<'a>,
    /// ENX: keep the key's existing expiry, if it has one.
    keeps_expiry: bool,
}

impl<'a> IncrexOptions<'a> {
    fn parse(cx: &Cx<'_>, args: &mut Args<'a>) -> Result<IncrexOptions<'a>, ReplyError> {
        let mut o = IncrexOptions::default();
        while let Some(word) = args.next_opt() {
            let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
            if let (None, Some(must_exist)) = (o.must_exist, existence(word, None)) {
                o.must_exist = Some(must_exist);
            } else if is("BYINT") && o.increment.is_none() {
                o.increment = Some(Increment::Integer(argument(args.bytes()?, "Increment")?));
            } else if is("BYFLOAT") && o.increment.is_none() {
                let increment: LongDouble = argument(args.bytes()?, "Increment")?;
                if !increment.is_finite() {
                    return Err(ReplyError::fixed("ERR BYFLOAT increment cannot be Infinity"));
                }
                o.increment = Some(Increment::Float(increment));
            } else if is("LBOUND") && o.lower_bound.is_none() {
                o.lower_bound = Some(args.bytes()?);
            } else if is("UBOUND") && o.upper_bound.is_none() {
                o.upper_bound = Some(args.bytes()?);
            } else if is("SATURATE") && !o.saturates {
                o.saturates = true;
            } else if is("ENX") && !o.keeps_expiry {
                o.keeps_expiry = true;
            } else if let ExpiryOption::Missing = o.expiry {
                o.expiry.read(word, args, "PERSIST", cx)?;
            } else {
                return Err(ReplyError::SYNTAX);
            }
            if o.keeps_expiry && matches!(o.expiry, ExpiryOption::Opposite) {
                return Err(ReplyError::SYNTAX);
            }
        }
        Ok(o)
    }

    fn bounds<N: IncrexNumber>(&self) -> Result<IncrexBounds<N>, ReplyError> {
        let lower = self.lower_bound.map_or(Ok(N::MIN), |text| argument(text, "LBOUND"))?;
        let upper = self.upper_bound.map_or(Ok(N::MAX), |text| argument(text, "UBOUND"))?;
        if upper.is_less(lower) {
            return Err(ReplyError::fixed("ERR LBOUND can't be greater than UBOUND"));
        }
        Ok(IncrexBounds { lower, upper, saturates: self.saturates })
    }
}

struct IncrexBounds<N> {
    lower: N,
    upper: N,
    saturates: bool,
}

impl<N: IncrexNumber> IncrexBounds<N> {
    /// Returns the new value, or `None` if the sum is out of bounds and SATURATE was not given.
    fn add(&self, old: N, increment: N) -> Option<N> {
        let bound = match old.plus(increment) {
            Some(sum) if sum.is_less(self.lower) => self.lower,
            Some(sum) if self.upper.is_less(sum) => self.upper,
            Some(sum) => return Some(sum),
            None if increment.is_less(N::ZERO) => self.lower,
            None => self.upper,
        };
        self.saturates.then_some(bound)
    }
}

fn increx(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let options = IncrexOptions::parse(cx, args)?;
    match options.increment.unwrap_or(Increment::Integer(1)) {
        Increment::Integer(increment) => add(cx, key, increment, &options),
        Increment::Float(increment) => add(cx, key, increment, &options),
    }
}

fn add<N: IncrexNumber>(
    cx: &mut Cx<'_>,
    key: &[u8],
    increment: N,
    options: &IncrexOptions<'_>,
) -> HandlerResult {
    let bounds = options.bounds::<N>()?;
    let expiry = options.expiry.resolve(ExpiryUpdate::Keep, cx)?;
    if options.keeps_expiry && expiry == ExpiryUpdate::Keep {
        return Err(ReplyError::fixed("ERR ENX flag requires an expiration"));
    }
    let entry = cx.keys.find(key);
    let is_allowed = options.must_exist.is_none_or(|must_exist| must_exist == entry.is_some());
    let (old, had_expiry) = match entry {
        Some(entry) => (N::of_value(entry.value())?, entry.expire_at_ms().is_some()),
        None => (N::ZERO, false),
    };
    let Some(new) = bounds.add(old, increment).filter(|_| is_allowed) else {
        reply_result(&mut cx.reply, old, N::ZERO);
        return Ok(());
    };
    reply_result(&mut cx.reply, new, new.increment_from(old)?);
    let expiry = if options.keeps_expiry && had_expiry { ExpiryUpdate::Keep } else { expiry };
    if matches!(expiry, ExpiryUpdate::At(at_ms) if is_past(cx, at_ms)) {
        expire_now(cx, key);
        return Ok(());
    }
    new.store(cx, key, expiry);
    cx.keys.changed(key, EventClasses::STRING, N::EVENT);
    match expiry {
        ExpiryUpdate::At(_) => cx.keys.event(EventClasses::GENERIC, "expire", key),
        ExpiryUpdate::Remove if had_expiry => cx.keys.event(EventClasses::GENERIC, "persist", key),
        ExpiryUpdate::Remove | ExpiryUpdate::Keep => {}
    }
    Ok(())
}

fn reply_result<N: IncrexNumber>(reply: &mut ReplyWriter<'_>, value: N, applied_increment: N) {
    reply.array(2);
    value.reply(reply);
    applied_increment.reply(reply);
}

pub(super) const COMMANDS: &[CommandSpec] =
    &[row::string("increx", -2, flags!(WRITE | DENYOOM | FAST), increx)
        .keys(&[KeySpec::index(1).flags(key!(RW | ACCESS | UPDATE))])
        .since("8.8.0")
        .summary("Increments a number within bounds, and changes its expiry.")
        .complexity("O(1)")
        .syntax(
            "key:key [condition(NX|XX)] [increment(BYFLOAT=float:double|BYINT=integer:integer)] [SATURATE] \
         [LBOUND=lowerbound] [UBOUND=upperbound] [expiration(EX=seconds:integer|PX=milliseconds:integer|\
         EXAT=unix-time-seconds:unix-time|PXAT=unix-time-milliseconds:unix-time|PERSIST)] [ENX]",
        )];
