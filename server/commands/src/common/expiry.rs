//! Command options that set the expiry of a key or a field.

use crate::common::prelude::*;
use protocol::number::parse_i64;
use store::lazyfree::{deletion, drop_entry};

/// The unit of a time, and whether it is relative or absolute.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExpiryUnit {
    Ex,
    Px,
    ExAt,
    PxAt,
}

impl ExpiryUnit {
    pub(crate) fn of(word: &[u8]) -> Option<ExpiryUnit> {
        const WORDS: [(&str, ExpiryUnit); 4] = [
            ("EX", ExpiryUnit::Ex),
            ("PX", ExpiryUnit::Px),
            ("EXAT", ExpiryUnit::ExAt),
            ("PXAT", ExpiryUnit::PxAt),
        ];
        WORDS.iter().find(|(name, _)| word.eq_ignore_ascii_case(name.as_bytes())).map(|(_, unit)| *unit)
    }

    /// Returns the number of milliseconds per unit.
    pub(crate) fn ms(self) -> i64 {
        match self {
            ExpiryUnit::Ex | ExpiryUnit::ExAt => 1000,
            ExpiryUnit::Px | ExpiryUnit::PxAt => 1,
        }
    }

    /// Returns the Unix time that an expiry argument is relative to: `now_ms`, or 0 for absolute units.
    pub(crate) fn base_ms(self, now_ms: i64) -> i64 {
        match self {
            ExpiryUnit::Ex | ExpiryUnit::Px => now_ms,
            ExpiryUnit::ExAt | ExpiryUnit::PxAt => 0,
        }
    }

    /// Converts a time to milliseconds since the Unix epoch; `None` on overflow.
    pub(crate) fn absolute_ms(self, time: i64, now_ms: i64) -> Option<i64> {
        time.checked_mul(self.ms())?.checked_add(self.base_ms(now_ms))
    }

    /// Converts a string command's expiry argument to a Unix time in milliseconds. The argument must be positive.
    pub(crate) fn at_ms(self, text: &[u8], cx: &Cx<'_>) -> Result<i64, ReplyError> {
        let time = parse_i64(text).ok_or(ReplyError::NOT_INTEGER)?;
        let at_ms = self.absolute_ms(time, cx.now_ms).filter(|_| time > 0);
        at_ms.ok_or_else(|| ReplyError::invalid_expire(cx.name()))
    }
}

/// What a command does with the expiry of a key or a field.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExpiryUpdate {
    Remove,
    Keep,
    /// Expire at this Unix time, in milliseconds.
    At(i64),
}

/// A parsed expiry option: `EX`, `PX`, `EXAT` or `PXAT` with an unvalidated time, or `KEEPTTL` or `PERSIST`.
#[derive(Clone, Copy, Default)]
pub(crate) enum ExpiryOption<'a> {
    #[default]
    Missing,
    /// KEEPTTL or PERSIST: the opposite of what the command does without an option.
    Opposite,
    Time(ExpiryUnit, &'a [u8]),
}

impl<'a> ExpiryOption<'a> {
    /// Reads the option that begins with `word`. `opposite` is whichever of KEEPTTL and PERSIST the command accepts.
    /// Repeating an option is allowed, but an unknown option or a mix of different options is a syntax error.
    pub(crate) fn read(
        &mut self,
        word: &[u8],
        args: &mut Args<'a>,
        opposite: &str,
        cx: &Cx<'_>,
    ) -> HandlerResult {
        *self = match (ExpiryUnit::of(word), *self) {
            (Some(unit), ExpiryOption::Missing) => ExpiryOption::Time(unit, args.bytes()?),
            // Accept mixed units from the master or the AOF. If a client sends `EX 10 EX 20`, Redis converts only the
            // last option to an absolute time, and propagates `EX 10 PXAT <time>`.
            (Some(unit), ExpiryOption::Time(earlier, _)) if unit == earlier || cx.session.must_obey() => {
                ExpiryOption::Time(unit, args.bytes()?)
            }
            (None, ExpiryOption::Missing | ExpiryOption::Opposite)
                if word.eq_ignore_ascii_case(opposite.as_bytes()) =>
            {
                ExpiryOption::Opposite
            }
            _ => return Err(ReplyError::SYNTAX),
        };
        Ok(())
    }

    /// Validates a string command's option, and returns its effect. `usual` is the command's default behavior.
    pub(crate) fn resolve(self, usual: ExpiryUpdate, cx: &Cx<'_>) -> Result<ExpiryUpdate, ReplyError> {
        match self {
            ExpiryOption::Missing => Ok(usual),
            ExpiryOption::Opposite => Ok(usual.opposite()),
            ExpiryOption::Time(unit, text) => unit.at_ms(text, cx).map(ExpiryUpdate::At),
        }
    }
}

impl ExpiryUpdate {
    /// Returns the effect of KEEPTTL or PERSIST on a command whose default behavior is `self`.
    pub(crate) fn opposite(self) -> ExpiryUpdate {
        if self == ExpiryUpdate::Keep { ExpiryUpdate::Remove } else { ExpiryUpdate::Keep }
    }
}

/// The conditions of EXPIRE, HEXPIRE and similar commands.
#[derive(Default, PartialEq)]
pub(crate) struct ExpiryConditions {
    nx: bool,
    xx: bool,
    gt: bool,
    lt: bool,
}

impl ExpiryConditions {
    /// Parses all remaining arguments as conditions.
    pub(crate) fn parse(args: &mut Args<'_>) -> Result<ExpiryConditions, ReplyError> {
        let mut conditions = ExpiryConditions::default();
        conditions.read(args);
        if let Some(word) = args.peek() {
            return Err(ReplyError::new([b"ERR Unsupported option ", word].concat()));
        }
        conditions.check()?;
        Ok(conditions)
    }

    /// Reads conditions, stopping at the first argument that is not NX, XX, GT or LT.
    pub(crate) fn read(&mut self, args: &mut Args<'_>) {
        loop {
            if args.flag("NX") {
                self.nx = true;
            } else if args.flag("XX") {
                self.xx = true;
            } else if args.flag("GT") {
                self.gt = true;
            } else if args.flag("LT") {
                self.lt = true;
            } else {
                return;
            }
        }
    }

    /// Like [`ExpiryConditions::read`], but fails at a second condition, as Redis does for set members.
    pub(crate) fn read_single(&mut self, args: &mut Args<'_>) -> HandlerResult {
        self.read(args);
        if [self.nx, self.xx, self.gt, self.lt].into_iter().filter(|&is_set| is_set).count() > 1 {
            return Err(ReplyError::fixed("ERR Multiple condition flags specified"));
        }
        Ok(())
    }

    /// Fails if the conditions are mutually exclusive.
    pub(crate) fn check(&self) -> HandlerResult {
        if self.nx && (self.xx || self.gt || self.lt) {
            return Err(ReplyError::fixed(
                "ERR NX and XX, GT or LT options at the same time are not compatible",
            ));
        }
        if self.gt && self.lt {
            return Err(ReplyError::fixed("ERR GT and LT options at the same time are not compatible"));
        }
        Ok(())
    }

    /// Whether the new expiry may replace the current one. For GT and LT, a missing expiry counts as an infinite TTL.
    pub(crate) fn allow(&self, current_ms: Option<i64>, at_ms: i64) -> bool {
        let refused = self.nx && current_ms.is_some()
            || self.xx && current_ms.is_none()
            || self.gt && current_ms.is_none_or(|present| at_ms <= present)
            || self.lt && current_ms.is_some_and(|present| at_ms >= present);
        !refused
    }
}

/// Whether setting this expiry deletes the key immediately. A replica leaves that decision to its master.
pub(crate) fn is_past(cx: &Cx<'_>, at_ms: i64) -> bool {
    at_ms <= cx.now_ms && !cx.batch.role_is_replica && !cx.session.must_obey() && !cx.settings.import_mode
}

/// Deletes a key, if it exists, because its new expiry is in the past. Propagates the deletion to the AOF and replicas
/// instead of the running command.
pub(crate) fn expire_now(cx: &mut Cx<'_>, key: &[u8]) {
    let Some(entry) = cx.keys.remove(key) else { return };
    drop_entry(entry);
    cx.keys.rewrite(&[deletion(cx.settings.lazyfree_expire), key]);
    match cx.settings.identity {
        Identity::Redis => cx.keys.changed(key, EventClasses::GENERIC, "del"),
        Identity::Valkey => {
            cx.keys.effects().count_expired();
            cx.keys.changed(key, EventClasses::EXPIRED, "expired");
        }
    }
}
