//! The arguments of the hash commands that name their fields with `FIELDS numfields …`.
//!
//! Redis and Valkey parse them differently. Balas accepts the options of both, and `server-identity` selects the
//! errors:
//!
//! | | Redis | Valkey |
//! |---|---|---|
//! | position of the options | before or after the fields | before the fields |
//! | a repeated HSETEX or HGETEX option | an error | the last one wins |
//! | WRONGTYPE is reported | before other errors, except by HSETEX | after syntax errors |
//! | a time after [`EXPIRY_MAX_MS`] | an error | accepted |

use crate::common::expiry::{ExpiryConditions, ExpiryOption, ExpiryUnit, ExpiryUpdate};
use crate::common::prelude::*;
use crate::types::field_expiry::ExpireArgs;
use crate::types::string::options::existence;
use protocol::Argv;
use protocol::number::parse_i64;

/// The latest field expiry time that Redis accepts. Redis stores the time in 48 bits, two of which are reserved.
const EXPIRY_MAX_MS: i64 = (1 << 46) - 1;

const FIELDS_MISSING: ReplyError =
    ReplyError::fixed("ERR Mandatory argument FIELDS is missing or not at the right position");
const COUNT_MISMATCH: ReplyError =
    ReplyError::fixed("ERR The `numfields` parameter must match the number of arguments");
/// The error that Valkey returns in place of both `FIELDS_MISSING` and `COUNT_MISMATCH`.
pub(crate) const INVALID_COUNT: ReplyError =
    ReplyError::fixed("ERR numfields should be greater than 0 and match the provided number of fields");

/// Whether Valkey's parsing rules apply. They are also used for all commands from the master or the AOF, because they
/// accept everything that either Redis or Valkey propagates.
fn follows_valkey(cx: &Cx<'_>) -> bool {
    cx.settings.identity == Identity::Valkey || cx.session.must_obey()
}

/// Returns `error`, or WRONGTYPE if the key holds another type.
#[cold]
fn unless_wrong_type(cx: &mut Cx<'_>, key: &[u8], error: ReplyError) -> ReplyError {
    let is_other_type = cx.keys.find(key).is_some_and(|entry| entry.type_of() != Type::Hash);
    if is_other_type { ReplyError::WRONG_TYPE } else { error }
}

/// Converts a field expiry argument to a Unix time in milliseconds.
pub(crate) fn at_ms(cx: &Cx<'_>, unit: ExpiryUnit, text: &[u8]) -> Result<i64, ReplyError> {
    let time = parse_i64(text).ok_or(ReplyError::NOT_INTEGER)?;
    match unit.absolute_ms(time, cx.now_ms) {
        _ if time < 0 && !follows_valkey(cx) => {
            Err(ReplyError::fixed("ERR invalid expire time, must be >= 0"))
        }
        Some(at_ms) if time >= 0 && (at_ms <= EXPIRY_MAX_MS || follows_valkey(cx)) => Ok(at_ms),
        _ => Err(ReplyError::invalid_expire(cx.name())),
    }
}

/// Splits the arguments as Valkey does: returns those before the first FIELDS, and those after it.
fn split_at_fields<'a>(args: &Args<'a>) -> Result<(Args<'a>, Args<'a>), ReplyError> {
    let argv = args.argv();
    let start = args.position();
    let at = (start..argv.len() - 1).find(|&at| argv.get(at).eq_ignore_ascii_case(b"FIELDS"));
    let at = at.ok_or(INVALID_COUNT)?;
    Ok((Args::new(argv.head(at), start), Args::new(argv, at + 1)))
}

/// Parses `numfields` and all remaining arguments, with `width` arguments per field.
fn fields_to_end<'a>(
    args: &mut Args<'a>,
    width: usize,
    mismatch: ReplyError,
) -> Result<Argv<'a>, ReplyError> {
    let len = usize::try_from(args.i64()?).ok().and_then(|count| count.checked_mul(width));
    len.filter(|&len| len > 0 && len == args.left()).and_then(|len| args.take(len)).ok_or(mismatch)
}

/// Parses `FIELDS numfields field …` for a command that takes no options. Under Valkey's rules, `mismatch` is returned
/// if `numfields` is wrong.
pub(crate) fn only_fields<'a>(
    cx: &mut Cx<'_>,
    key: &[u8],
    args: &mut Args<'a>,
    mismatch: ReplyError,
) -> Result<Argv<'a>, ReplyError> {
    let has_keyword = args.bytes()?.eq_ignore_ascii_case(b"FIELDS");
    if follows_valkey(cx) {
        // Valkey before 9.2 accepts and propagates any word in place of FIELDS.
        if !has_keyword && !cx.session.must_obey() {
            return Err(ReplyError::SYNTAX);
        }
        return fields_to_end(args, 1, mismatch);
    }
    let fields = match args.peek().and_then(parse_i64) {
        _ if !has_keyword => Err(FIELDS_MISSING),
        Some(1..) => fields_to_end(args, 1, COUNT_MISMATCH),
        _ => Err(ReplyError::fixed("ERR Number of fields must be a positive integer")),
    };
    fields.map_err(|error| unless_wrong_type(cx, key, error))
}

// ---- HEXPIRE ---------------------------------------------------------------------------------------------

impl<'a> ExpireArgs<'a> {
    pub(crate) fn parse(
        cx: &mut Cx<'_>,
        key: &[u8],
        args: &Args<'a>,
        unit: ExpiryUnit,
    ) -> Result<Self, ReplyError> {
        match Self::parse_as_redis(cx, args.clone(), unit) {
            Ok(parsed) => Ok(parsed),
            Err(_) if follows_valkey(cx) => Self::parse_as_valkey(cx, args.clone(), unit),
            Err(error) => Err(unless_wrong_type(cx, key, error)),
        }
    }

    /// Parses the arguments by Redis' rules. The errors match Redis 7.4, which accepts a single condition before the
    /// fields.
    fn parse_as_redis(cx: &Cx<'_>, mut args: Args<'a>, unit: ExpiryUnit) -> Result<Self, ReplyError> {
        let at_ms = at_ms(cx, unit, args.bytes()?)?;
        let mut conditions = ExpiryConditions::default();
        conditions.read(&mut args);
        if conditions.check().is_err() || !args.flag("FIELDS") {
            return Err(FIELDS_MISSING);
        }
        let count = args.next_opt().and_then(parse_i64).filter(|&count| count > 0);
        let count = count.ok_or(ReplyError::fixed("ERR Parameter `numFields` should be greater than 0"))?;
        let fields = args.take(count as usize).ok_or(COUNT_MISMATCH)?;
        conditions.read(&mut args);
        if conditions.check().is_err() || !args.is_empty() {
            return Err(COUNT_MISMATCH);
        }
        Ok(ExpireArgs { at_ms, conditions, fields })
    }

    fn parse_as_valkey(cx: &Cx<'_>, mut args: Args<'a>, unit: ExpiryUnit) -> Result<Self, ReplyError> {
        let time = args.bytes()?;
        let (mut options, mut rest) = split_at_fields(&args)?;
        let conditions = ExpiryConditions::parse(&mut options)?;
        let fields = fields_to_end(&mut rest, 1, INVALID_COUNT)?;
        Ok(ExpireArgs { at_ms: at_ms(cx, unit, time)?, conditions, fields })
    }
}

// ---- HSETEX and HGETEX -----------------------------------------------------------------------------------

/// HSETEX or HGETEX.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FieldCommand {
    Set,
    Get,
}

impl FieldCommand {
    /// Returns the number of arguments per field.
    fn width(self) -> usize {
        if self == FieldCommand::Set { 2 } else { 1 }
    }

    /// Returns the command's effect on field TTLs when no expiry option is given.
    fn usual_expiry(self) -> ExpiryUpdate {
        if self == FieldCommand::Set { ExpiryUpdate::Remove } else { ExpiryUpdate::Keep }
    }

    /// Returns the keyword that selects the opposite of [`FieldCommand::usual_expiry`].
    fn opposite(self) -> &'static str {
        if self == FieldCommand::Set { "KEEPTTL" } else { "PERSIST" }
    }
}

/// The arguments of HSETEX or HGETEX, after the key.
pub(crate) struct FieldCommandArgs<'a> {
    /// True for XX, false for NX.
    pub key_must_exist: Option<bool>,
    /// True for FXX, false for FNX.
    pub fields_must_exist: Option<bool>,
    pub expiry: ExpiryUpdate,
    /// The field names. For HSETEX, each name is followed by its value.
    pub fields: Argv<'a>,
}

/// Parses FXX as true and FNX as false. Returns `None` for any other word, or if the option conflicts with the
/// `earlier` one.
fn existence_of_fields(word: &[u8], earlier: Option<bool>) -> Option<bool> {
    let [b'F' | b'f', rest @ ..] = word else { return None };
    existence(rest, earlier)
}

impl<'a> FieldCommandArgs<'a> {
    pub(crate) fn parse(
        cx: &mut Cx<'_>,
        key: &[u8],
        args: &Args<'a>,
        access: FieldCommand,
    ) -> Result<Self, ReplyError> {
        match Self::parse_as_redis(cx, args.clone(), access) {
            Ok(parsed) => Ok(parsed),
            Err(_) if follows_valkey(cx) => Self::parse_as_valkey(cx, key, args, access),
            Err(error) if access == FieldCommand::Get => Err(unless_wrong_type(cx, key, error)),
            Err(error) => Err(error),
        }
    }

    fn parse_as_redis(cx: &Cx<'_>, mut args: Args<'a>, access: FieldCommand) -> Result<Self, ReplyError> {
        let mut key_must_exist = None;
        let mut fields_must_exist = None;
        let mut expiry = None;
        let mut fields = None;
        let sets = access == FieldCommand::Set;
        while let Some(word) = args.next_opt() {
            let unit = ExpiryUnit::of(word);
            if word.eq_ignore_ascii_case(b"FIELDS") {
                if fields.is_some() {
                    return Err(ReplyError::fixed("ERR FIELDS keyword specified multiple times"));
                }
                fields = Some(counted_fields(cx, &mut args, access)?);
            } else if unit.is_some() || word.eq_ignore_ascii_case(access.opposite().as_bytes()) {
                if expiry.is_some() {
                    let options = format!("EX, PX, EXAT, PXAT or {}", access.opposite());
                    return Err(only_one_of(&options));
                }
                expiry = Some(match unit {
                    Some(unit) => {
                        let time = args.next_opt().ok_or(ReplyError::fixed("ERR missing expire time"))?;
                        ExpiryUpdate::At(at_ms(cx, unit, time)?)
                    }
                    None => access.usual_expiry().opposite(),
                });
            } else if sets && let Some(must_exist) = existence_of_fields(word, None) {
                if fields_must_exist.replace(must_exist).is_some() {
                    return Err(only_one_of("FXX or FNX"));
                }
            } else if sets && let Some(must_exist) = existence(word, key_must_exist) {
                key_must_exist = Some(must_exist);
            } else {
                return Err(ReplyError::new([b"ERR unknown argument: ", word].concat()));
            }
        }
        let fields = fields.ok_or(ReplyError::fixed("ERR missing FIELDS argument"))?;
        let expiry = expiry.unwrap_or(access.usual_expiry());
        Ok(FieldCommandArgs { key_must_exist, fields_must_exist, expiry, fields })
    }

    fn parse_as_valkey(
        cx: &mut Cx<'_>,
        key: &[u8],
        args: &Args<'a>,
        access: FieldCommand,
    ) -> Result<Self, ReplyError> {
        let (mut options, mut rest) = split_at_fields(args)?;
        let mut key_must_exist = None;
        let mut fields_must_exist = None;
        let mut option = ExpiryOption::Missing;
        let sets = access == FieldCommand::Set;
        while let Some(word) = options.next_opt() {
            if sets && let Some(must_exist) = existence_of_fields(word, fields_must_exist) {
                fields_must_exist = Some(must_exist);
            } else if sets && let Some(must_exist) = existence(word, key_must_exist) {
                key_must_exist = Some(must_exist);
            } else {
                option.read(word, &mut options, access.opposite(), cx)?;
            }
        }
        let fields = fields_to_end(&mut rest, access.width(), INVALID_COUNT)?;
        let expiry = match option {
            ExpiryOption::Missing => access.usual_expiry(),
            ExpiryOption::Opposite => access.usual_expiry().opposite(),
            ExpiryOption::Time(unit, time) => match at_ms(cx, unit, time) {
                Ok(at_ms) => ExpiryUpdate::At(at_ms),
                // Ignore an invalid time if the NX or XX condition fails: the command then does nothing, and Valkey
                // does not validate the time.
                Err(_) if key_must_exist.is_some_and(|must| must != cx.keys.exists(key)) => {
                    ExpiryUpdate::Keep
                }
                Err(error) => return Err(unless_wrong_type(cx, key, error)),
            },
        };
        Ok(FieldCommandArgs { key_must_exist, fields_must_exist, expiry, fields })
    }
}

pub(crate) fn only_one_of(options: &str) -> ReplyError {
    ReplyError::new(format!("ERR Only one of {options} arguments can be specified"))
}

/// Reads `numfields` and the fields as Redis does. Options can follow.
fn counted_fields<'a>(
    cx: &Cx<'_>,
    args: &mut Args<'a>,
    access: FieldCommand,
) -> Result<Argv<'a>, ReplyError> {
    if args.is_empty() {
        return Err(ReplyError::arity(cx.name()));
    }
    let count = args.i64_in(1..=i32::MAX.into(), ReplyError::fixed("ERR invalid number of fields"))?;
    args.take(count as usize * access.width()).ok_or(ReplyError::fixed("ERR wrong number of arguments"))
}
