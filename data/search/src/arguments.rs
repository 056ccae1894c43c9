//! Reads the arguments of a command.

use crate::error::Error;
use keyspace::types::number::parse_double;
use protocol::number::parse_i64;
use std::ops::RangeInclusive;

pub type Args<'a> = &'a [&'a [u8]];

/// A cursor over the remaining arguments. Methods that take an `option` name use it only in error messages.
pub(crate) struct ArgCursor<'a>(pub Args<'a>);

impl<'a> ArgCursor<'a> {
    pub(crate) fn next(&mut self) -> Option<&'a [u8]> {
        self.0.split_off_first().copied()
    }

    /// Consumes the next argument if it equals `word`, ignoring case.
    pub(crate) fn flag(&mut self, word: &str) -> bool {
        self.0.first().is_some_and(|next| next.eq_ignore_ascii_case(word.as_bytes())) && self.next().is_some()
    }

    pub(crate) fn value(&mut self, option: &'static str) -> Result<&'a [u8], Error> {
        self.next().ok_or(Error::MissingArgument(option))
    }

    pub(crate) fn count(&mut self, option: &'static str) -> Result<usize, Error> {
        self.count_in(option, 0..=usize::MAX)
    }

    pub(crate) fn count_in(
        &mut self,
        option: &'static str,
        range: RangeInclusive<usize>,
    ) -> Result<usize, Error> {
        let number = parse_i64(self.value(option)?).ok_or(Error::WrongArgument(option))?;
        usize::try_from(number).ok().filter(|count| range.contains(count)).ok_or(Error::OutOfBounds(option))
    }

    pub(crate) fn number_in(
        &mut self,
        option: &'static str,
        range: RangeInclusive<f64>,
    ) -> Result<f64, Error> {
        let number = parse_double(self.value(option)?).ok_or(Error::WrongArgument(option))?;
        if range.contains(&number) { Ok(number) } else { Err(Error::OutOfBounds(option)) }
    }

    /// Reads a count, followed by that many arguments.
    pub(crate) fn list(&mut self, option: &'static str) -> Result<Args<'a>, Error> {
        let count = self.count(option)?;
        self.0.split_off(..count).ok_or(Error::MissingArgument(option))
    }

    pub(crate) fn one_of<T: Copy>(
        &mut self,
        option: &'static str,
        choices: &[T],
        name: fn(T) -> &'static str,
    ) -> Result<T, Error> {
        let value = self.value(option)?;
        let choice = choices.iter().find(|&&choice| value.eq_ignore_ascii_case(name(choice).as_bytes()));
        choice.copied().ok_or_else(|| unsupported(option, value))
    }

    /// Reads an option's value, and fails unless it equals `supported`, ignoring case.
    pub(crate) fn only(&mut self, option: &'static str, supported: &str) -> Result<(), Error> {
        if self.flag(supported) { Ok(()) } else { Err(unsupported(option, self.value(option)?)) }
    }
}

/// Returns an argument in upper case, or an empty string if it is too long to be a keyword.
pub(crate) fn keyword(argument: &[u8]) -> String {
    if argument.len() > 32 { String::new() } else { String::from_utf8_lossy(argument).to_ascii_uppercase() }
}

/// Returns the error for an unsupported option value.
pub(crate) fn unsupported(option: &str, value: &[u8]) -> Error {
    Error::Unsupported((&[option.as_bytes(), b" ", &value[..value.len().min(64)]].concat()).into())
}
