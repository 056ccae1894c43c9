//! The definition of a parameter: its name, type, range and default, and how its value is parsed and
//! formatted.

use crate::apply_action::ApplyAction;
use crate::types::Identity;
use protocol::number::parse_bytes;
use std::borrow::Cow;
use std::ops::RangeInclusive;

type IntRange = RangeInclusive<i64>;
type AllowedKeywords = &'static [&'static str];
type ParseFn = fn(words: &[String], old: &str) -> Result<String, String>;

/// A parameter's value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ParamValue {
    Bool(bool),
    Int(i64),
    /// A [`ParamKind::Bytes`] value.
    Unsigned(u64),
    /// A [`ParamKind::BytesOrShare`] percentage, and its current size in bytes.
    Share {
        percent: u8,
        bytes: u64,
    },
    Text(Cow<'static, str>),
}

/// A parameter's type.
#[derive(Clone, Copy)]
pub enum ParamKind {
    /// `yes`, `no`, or one of these words.
    Bool(AllowedKeywords),
    Int(i64, i64),
    /// Bytes, with units: `1k` is 1000, `1kb` is 1024, and so on up to `g`. If the range has negative numbers, they have
    /// no unit.
    Memory(i64, i64),
    /// Like `Memory`, but with the full `u64` range.
    Bytes,
    /// Like `Bytes`, or a percentage of the memory available to the process.
    BytesOrShare,
    /// Like `Memory`, or a percentage of `maxmemory`, which is stored as a negative number.
    MemoryOrPercent(i64, i64),
    Octal(i64, i64),
    Text,
    Choice(AllowedKeywords),
    /// A value with its own syntax. The parser takes the arguments and the old value, and returns the new value in
    /// canonical form.
    Custom(ParseFn),
}

#[derive(Clone, Copy)]
pub struct ParamFlags {
    pub immutable: bool,
    /// CONFIG SET accepts the current value as a no-op, although the parameter is immutable. See [`Param::constant`].
    pub accepts_own_value: bool,
    pub hidden: bool,
    pub sensitive: bool,
    pub protected: bool,
    /// Accepts several words on one line.
    pub multi: bool,
    /// CONFIG SET fails while the dataset is being loaded.
    pub not_while_loading: bool,
    /// CONFIG SET applies the value even if it is unchanged, because the files that it names may have changed.
    pub rereads_files: bool,
    /// Balas ignores the parameter without logging a warning.
    pub harmless: bool,
    /// Balas ignores the parameter, and logs a warning even if it is explicitly set to its default.
    pub warns_of_default: bool,
}

/// How CONFIG REWRITE writes a parameter.
#[derive(Clone, Copy)]
pub enum RewriteFormat {
    OneLine,
    /// One line, with the value in quotes.
    Quoted,
    WordsPerLine(usize),
    /// One line for each save point.
    SavePoints,
    /// One line with the master's address, normally omitted if there is no master.
    Master,
}

/// How a parameter compares with Redis and Valkey.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ParamCompatibility {
    Stock,
    /// The default or the behavior differs in Balas.
    Changed,
    Balas,
}

/// The definition of one configuration parameter: a row in the parameter table.
pub struct Param {
    pub name: &'static str,
    /// An alternative name, used by other Redis or Valkey versions.
    pub alias: Option<&'static str>,
    pub kind: ParamKind,
    default: ParamValue,
    /// The default under `server-identity valkey`, if it differs from `default`.
    valkey_default: Option<&'static str>,
    pub flags: ParamFlags,
    pub relation: ParamCompatibility,
    pub layout: RewriteFormat,
    pub on_change: &'static [ApplyAction],
    /// The inclusive range to which accepted values are clamped.
    pub supported: Option<(i64, i64)>,
    /// If set, any non-default value is rejected with this error message.
    pub(crate) refusal: Option<&'static str>,
}

const NO_FLAGS: ParamFlags = ParamFlags {
    immutable: false,
    accepts_own_value: false,
    hidden: false,
    sensitive: false,
    protected: false,
    multi: false,
    not_while_loading: false,
    rereads_files: false,
    harmless: false,
    warns_of_default: false,
};

impl Param {
    const fn new(name: &'static str, kind: ParamKind, default: ParamValue) -> Param {
        Param {
            name,
            alias: None,
            kind,
            default,
            valkey_default: None,
            flags: NO_FLAGS,
            relation: ParamCompatibility::Stock,
            layout: RewriteFormat::OneLine,
            on_change: &[],
            supported: None,
            refusal: None,
        }
    }

    pub const fn bool(name: &'static str, default: bool) -> Param {
        Param::new(name, ParamKind::Bool(&[]), ParamValue::Bool(default))
    }

    pub const fn int(name: &'static str, default: i64, range: IntRange) -> Param {
        Param::new(name, ParamKind::Int(*range.start(), *range.end()), ParamValue::Int(default))
    }

    pub const fn memory(name: &'static str, default: i64, range: IntRange) -> Param {
        Param::new(name, ParamKind::Memory(*range.start(), *range.end()), ParamValue::Int(default))
    }

    pub const fn bytes(name: &'static str, default: u64) -> Param {
        Param::new(name, ParamKind::Bytes, ParamValue::Unsigned(default))
    }

    pub(crate) const fn bytes_or_share(name: &'static str, default: u64) -> Param {
        Param::new(name, ParamKind::BytesOrShare, ParamValue::Unsigned(default))
    }

    pub(crate) const fn memory_or_percent(name: &'static str, default: i64, range: IntRange) -> Param {
        Param::new(name, ParamKind::MemoryOrPercent(*range.start(), *range.end()), ParamValue::Int(default))
    }

    pub(crate) const fn octal(name: &'static str, default: i64, range: IntRange) -> Param {
        Param::new(name, ParamKind::Octal(*range.start(), *range.end()), ParamValue::Int(default))
    }

    pub const fn text(name: &'static str, default: &'static str) -> Param {
        Param::new(name, ParamKind::Text, ParamValue::Text(Cow::Borrowed(default)))
    }

    pub(crate) const fn choice(name: &'static str, choices: AllowedKeywords, default: &'static str) -> Param {
        Param::new(name, ParamKind::Choice(choices), ParamValue::Text(Cow::Borrowed(default)))
    }

    pub const fn custom(name: &'static str, default: &'static str, parse: ParseFn) -> Param {
        Param::new(name, ParamKind::Custom(parse), ParamValue::Text(Cow::Borrowed(default)))
    }

    pub const fn alias(mut self, alias: &'static str) -> Param {
        self.alias = Some(alias);
        self
    }

    /// Allows setting the parameter only at startup.
    pub const fn immutable(mut self) -> Param {
        self.flags.immutable = true;
        self
    }

    /// Like [`Param::immutable`], but CONFIG SET accepts the current value as a no-op. If the parameter has an alias,
    /// this exception applies only to the alias.
    ///
    /// This supports tools that write back the output of `CONFIG GET *`. Such a tool skips the immutable parameters
    /// that it knows about, but tries to set those added in later versions, and would get an error.
    pub const fn constant(mut self) -> Param {
        self.flags.accepts_own_value = true;
        self.immutable()
    }

    /// Sets the default under `server-identity valkey`.
    pub(crate) const fn in_valkey(mut self, default: &'static str) -> Param {
        self.valkey_default = Some(default);
        self
    }

    /// Hides the parameter from CONFIG GET patterns.
    pub const fn hidden(mut self) -> Param {
        self.flags.hidden = true;
        self
    }

    /// Marks a parameter as safe to ignore, so that setting it logs no warning.
    pub const fn harmless(mut self) -> Param {
        self.flags.harmless = true;
        self
    }

    /// Marks an ignored parameter whose default value restricts something in Redis. Balas does not enforce that
    /// restriction, so it warns even if the configuration explicitly sets the default.
    pub const fn warns_of_default(mut self) -> Param {
        self.flags.warns_of_default = true;
        self
    }

    /// Rejects non-default values with the error message `refusal`. Use this for an unsupported parameter if ignoring
    /// its value would lose data.
    pub(crate) const fn only_default(mut self, refusal: &'static str) -> Param {
        self.refusal = Some(refusal);
        self
    }

    /// Lets a boolean parameter also accept `words`, the keywords that later Redis or Valkey versions added. A `bool`
    /// field treats them as `yes`.
    pub(crate) const fn or_one_of(mut self, words: AllowedKeywords) -> Param {
        self.kind = ParamKind::Bool(words);
        self
    }

    pub(crate) const fn only_in_balas(mut self) -> Param {
        self.relation = ParamCompatibility::Balas;
        self
    }

    /// Marks the parameter as differing from Redis or Valkey. Its description must say how.
    pub(crate) const fn differs(mut self) -> Param {
        self.relation = ParamCompatibility::Changed;
        self
    }

    /// Keeps the value out of logs.
    pub const fn sensitive(mut self) -> Param {
        self.flags.sensitive = true;
        self
    }

    /// Lets CONFIG SET change the parameter only if `enable-protected-configs` allows it.
    pub const fn protected(mut self) -> Param {
        self.flags.protected = true;
        self
    }

    pub const fn multi(mut self) -> Param {
        self.flags.multi = true;
        self
    }

    pub const fn not_while_loading(mut self) -> Param {
        self.flags.not_while_loading = true;
        self
    }

    pub const fn rereads_files(mut self) -> Param {
        self.flags.rereads_files = true;
        self
    }

    pub const fn layout(mut self, layout: RewriteFormat) -> Param {
        self.layout = layout;
        self
    }

    pub const fn on_change(mut self, reactions: &'static [ApplyAction]) -> Param {
        self.on_change = reactions;
        self
    }

    /// Clamps values to `supported` instead of rejecting them.
    pub(crate) const fn clamped(mut self, supported: IntRange) -> Param {
        self.supported = Some((*supported.start(), *supported.end()));
        self
    }

    pub fn default_value(&self) -> ParamValue {
        self.default.clone()
    }

    pub fn default_of(&self, identity: Identity) -> ParamValue {
        let usual = self.default_value();
        match self.valkey_default.filter(|_| identity == Identity::Valkey) {
            Some(word) => self.parse(&[word.to_owned()], &usual).expect("a valid default"),
            None => usual,
        }
    }

    /// Parses `words` as a value for this parameter. Some custom parsers merge the result with the `old` value.
    pub fn parse(&self, words: &[String], old: &ParamValue) -> Result<ParamValue, String> {
        let value = self.parse_kind(words, old)?;
        match self.refusal {
            Some(refusal) if value != self.default => Err(refusal.into()),
            _ => Ok(value),
        }
    }

    fn parse_kind(&self, words: &[String], old: &ParamValue) -> Result<ParamValue, String> {
        if let ParamKind::Custom(parse) = self.kind {
            return parse(words, old.text()).map(|text| ParamValue::Text(text.into()));
        }
        let [word] = words else { return Err("wrong number of arguments".into()) };
        match self.kind {
            ParamKind::Bool(others) => match word.to_ascii_lowercase().as_str() {
                "yes" => Ok(ParamValue::Bool(true)),
                "no" => Ok(ParamValue::Bool(false)),
                other if others.contains(&other) => Ok(ParamValue::Text(other.to_owned().into())),
                _ => Err("argument must be 'yes' or 'no'".into()),
            },
            ParamKind::Int(min, max) => {
                let n = protocol::number::parse_i64(word.as_bytes());
                within(n.ok_or("argument couldn't be parsed into an integer")?, min, max)
            }
            ParamKind::Memory(min, max) => {
                let signed = || protocol::number::parse_i64(word.as_bytes()).filter(|_| min < 0);
                within(memory(word).or_else(signed).ok_or("argument must be a memory value")?, min, max)
            }
            ParamKind::BytesOrShare if word.ends_with('%') => share(word),
            ParamKind::Bytes | ParamKind::BytesOrShare => {
                Ok(ParamValue::Unsigned(parse_bytes(word).ok_or("argument must be a memory value")?))
            }
            ParamKind::MemoryOrPercent(_, max) => match word.strip_suffix('%') {
                Some(percent) => match percent.parse::<i64>() {
                    Ok(percent @ 0..=100) => Ok(ParamValue::Int(-percent)),
                    Ok(101..) => Err("percentage argument must be less or equal to 100".into()),
                    _ => Err("argument must be a memory or percent value".into()),
                },
                None => within(memory(word).ok_or("argument must be a memory or percent value")?, 0, max),
            },
            ParamKind::Octal(min, max) => {
                let n = i64::from_str_radix(word, 8);
                within(n.map_err(|_| "argument couldn't be parsed as an octal number")?, min, max)
            }
            ParamKind::Text => Ok(ParamValue::Text(word.clone().into())),
            ParamKind::Choice(choices) => {
                match choices.iter().find(|choice| choice.eq_ignore_ascii_case(word)) {
                    Some(choice) => Ok(ParamValue::Text((*choice).into())),
                    None => Err(format!("argument(s) must be one of the following: {}", choices.join(", "))),
                }
            }
            ParamKind::Custom(_) => unreachable!("handled above"),
        }
    }
}

impl ParamValue {
    /// Returns the value as an integer. Panics if the parameter is not numeric.
    pub(crate) fn int(&self) -> i128 {
        match *self {
            ParamValue::Int(n) => n.into(),
            ParamValue::Unsigned(n) | ParamValue::Share { bytes: n, .. } => n.into(),
            ParamValue::Bool(_) | ParamValue::Text(_) => unreachable!("the parameter is no number"),
        }
    }

    /// Returns the value of a text, choice or custom parameter. Panics if the value is not text.
    pub(crate) fn text(&self) -> &str {
        let ParamValue::Text(text) = self else { unreachable!("the parameter is no text") };
        text
    }

    /// Returns the text that CONFIG GET shows.
    pub fn to_text(&self, param: &Param) -> String {
        match (self, param.kind) {
            (ParamValue::Bool(true), _) => "yes".into(),
            (ParamValue::Bool(false), _) => "no".into(),
            (ParamValue::Int(n), ParamKind::Octal(..)) => format!("{n:o}"),
            (ParamValue::Unsigned(n) | ParamValue::Share { bytes: n, .. }, _) => n.to_string(),
            (ParamValue::Int(n), ParamKind::MemoryOrPercent(..)) if *n < 0 => format!("{}%", -n),
            (ParamValue::Int(n), _) => n.to_string(),
            (ParamValue::Text(text), _) => text.to_string(),
        }
    }

    /// Returns the text that CONFIG REWRITE writes.
    pub(crate) fn to_saved_text(&self, param: &Param) -> String {
        match self {
            ParamValue::Share { percent, .. } => format!("{percent}%"),
            _ => self.to_text(param),
        }
    }

    pub(crate) fn share_of(percent: u8, whole_bytes: u64) -> ParamValue {
        ParamValue::Share { percent, bytes: (u128::from(whole_bytes) * u128::from(percent) / 100) as u64 }
    }
}

/// Parses a percentage of the memory that the process may use, such as `75%`.
fn share(word: &str) -> Result<ParamValue, String> {
    let digits = word.strip_suffix('%').filter(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()));
    let percent: u64 =
        digits.and_then(|digits| digits.parse().ok()).ok_or("argument must be a memory value")?;
    match (percent, crate::container::usable_memory_bytes()) {
        (101.., _) => Err("percentage argument must be less or equal to 100".into()),
        (_, 0) => Err("the memory size is unknown, because /proc cannot be read".into()),
        (_, whole_bytes) => Ok(ParamValue::share_of(percent as u8, whole_bytes)),
    }
}

fn within(n: i64, min: i64, max: i64) -> Result<ParamValue, String> {
    if (min..=max).contains(&n) {
        Ok(ParamValue::Int(n))
    } else {
        Err(format!("argument must be between {min} and {max} inclusive"))
    }
}

/// The sentinel value for a size that overflows `i64`. It fails the range check of every size parameter.
const TOO_LARGE: i64 = i64::MIN;

/// Like [`parse_bytes`], but returns an `i64` for range checks. Returns a negative number if the size is too large.
pub fn memory(text: &str) -> Option<i64> {
    parse_bytes(text).map(|bytes| bytes.try_into().unwrap_or(TOO_LARGE))
}
