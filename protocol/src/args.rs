//! The arguments of a command: [`Argv`] borrows them from the query buffer, [`ArgVec`] owns them, and command
//! handlers read them with the cursor [`Args`].

use crate::error::ReplyError;
use crate::number::{parse_i64, parse_u64};

/// The start and end offsets of an argument in its buffer.
pub type ArgRange = (u32, u32);

/// A sentinel start offset that marks a large argument. The range's end is then an index into [`LargeArgumentSource`].
const LARGE: u32 = u32::MAX;

/// Returns the range that refers to the large argument `index`.
pub fn large_range(index: usize) -> ArgRange {
    (LARGE, index as u32)
}

/// Provides a command's large arguments, each of which was read into its own buffer instead of the query buffer.
pub trait LargeArgumentSource {
    fn bytes(&self, index: usize) -> &[u8];
}

/// The placeholder `LargeArgumentSource` for commands that have no large arguments.
struct NoLargeArguments;

impl LargeArgumentSource for NoLargeArguments {
    fn bytes(&self, _: usize) -> &[u8] {
        panic!("the range of an argument is outside the buffer")
    }
}

/// The name and the arguments of one command, borrowed from the query buffer.
#[derive(Clone, Copy)]
pub struct Argv<'a> {
    buf: &'a [u8],
    ranges: &'a [ArgRange],
    large: &'a dyn LargeArgumentSource,
}

impl<'a> Argv<'a> {
    /// Creates a view of the arguments at `ranges` in `buf`.
    ///
    /// Requires: the ranges are in ascending order and inside `buf`. Accessing the arguments may panic otherwise.
    #[inline]
    pub fn new(buf: &'a [u8], ranges: &'a [ArgRange]) -> Argv<'a> {
        Argv { buf, ranges, large: &NoLargeArguments }
    }

    /// Attaches the command's large arguments. Ranges created by [`large_range`] index into `large`.
    pub fn with_large(self, large: &'a dyn LargeArgumentSource) -> Argv<'a> {
        Argv { large, ..self }
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.ranges.len()
    }

    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    #[inline]
    pub fn get(&self, i: usize) -> &'a [u8] {
        self.at(self.ranges[i])
    }

    #[inline]
    fn at(&self, (start, end): ArgRange) -> &'a [u8] {
        // A large argument's range is always out of bounds, so the bounds check detects it at no extra cost.
        self.buf.get(start as usize..end as usize).unwrap_or_else(|| self.large_at(end))
    }

    #[cold]
    fn large_at(&self, index: u32) -> &'a [u8] {
        self.large.bytes(index as usize)
    }

    #[inline]
    pub fn name(&self) -> &'a [u8] {
        self.get(0)
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &'a [u8]> + ExactSizeIterator + Clone + use<'a> {
        let argv = *self;
        self.ranges.iter().map(move |&range| argv.at(range))
    }

    /// Returns the arguments in pairs, ignoring a trailing unpaired argument.
    pub fn pairs(&self) -> impl ExactSizeIterator<Item = (&'a [u8], &'a [u8])> + Clone + use<'a> {
        let argv = *self;
        (0..argv.len() / 2).map(move |i| (argv.get(2 * i), argv.get(2 * i + 1)))
    }

    /// Copies the command: appends the buffer span that covers all arguments to `bytes`, and appends each argument's
    /// range, relative to the start of that span, to `ranges`.
    ///
    /// Requires: no argument is large.
    #[inline]
    pub fn append_to(&self, bytes: &mut Vec<u8>, ranges: &mut Vec<ArgRange>) {
        let [(start, _), ..] = *self.ranges else { return };
        let [.., (_, end)] = *self.ranges else { return };
        bytes.extend_from_slice(&self.buf[start as usize..end as usize]);
        ranges.extend(self.ranges.iter().map(|&(from, to)| (from - start, to - start)));
    }

    /// Returns the first `n` arguments, including the name.
    pub fn head(&self, n: usize) -> Argv<'a> {
        Argv { ranges: &self.ranges[..n], ..*self }
    }

    /// Returns the arguments from index `first` on, as a separate command.
    pub fn tail(&self, first: usize) -> Argv<'a> {
        Argv { ranges: &self.ranges[first..], ..*self }
    }
}

/// Arguments that own their bytes, for example those of a blocked client or of an inline command.
#[derive(Clone, Default, Debug, PartialEq, Eq)]
pub struct ArgVec {
    buf: Vec<u8>,
    ranges: Vec<ArgRange>,
}

impl ArgVec {
    pub fn push(&mut self, arg: &[u8]) {
        let start = self.buf.len() as u32;
        self.buf.extend_from_slice(arg);
        self.ranges.push((start, self.buf.len() as u32));
    }

    /// Removes all arguments, but keeps the allocated memory.
    pub fn clear(&mut self) {
        self.buf.clear();
        self.ranges.clear();
    }

    pub fn as_argv(&self) -> Argv<'_> {
        Argv::new(&self.buf, &self.ranges)
    }

    pub fn len(&self) -> usize {
        self.ranges.len()
    }

    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Returns the number of allocated bytes.
    pub fn memory_bytes(&self) -> usize {
        self.buf.capacity() + self.ranges.capacity() * size_of::<ArgRange>()
    }
}

impl From<Argv<'_>> for ArgVec {
    fn from(argv: Argv<'_>) -> ArgVec {
        let bytes = argv.iter().map(<[u8]>::len).sum();
        let mut out = ArgVec { buf: Vec::with_capacity(bytes), ranges: Vec::with_capacity(argv.len()) };
        argv.iter().for_each(|arg| out.push(arg));
        out
    }
}

impl<'a> FromIterator<&'a [u8]> for ArgVec {
    fn from_iter<I: IntoIterator<Item = &'a [u8]>>(args: I) -> ArgVec {
        let mut out = ArgVec::default();
        args.into_iter().for_each(|arg| out.push(arg));
        out
    }
}

/// A cursor over the arguments after the name of the command or subcommand.
///
/// If an argument is missing or invalid, the methods return the error to send to the client.
#[derive(Clone)]
pub struct Args<'a> {
    argv: Argv<'a>,
    at: usize,
}

impl<'a> Args<'a> {
    /// Creates a cursor that starts at argument `at`.
    pub fn new(argv: Argv<'a>, at: usize) -> Args<'a> {
        Args { argv, at }
    }

    /// Returns the whole command, including its name.
    pub fn argv(&self) -> Argv<'a> {
        self.argv
    }

    /// Returns the number of arguments that are left.
    #[inline]
    pub fn left(&self) -> usize {
        self.argv.len() - self.at
    }

    pub fn is_empty(&self) -> bool {
        self.left() == 0
    }

    /// Returns the index of the next argument in the whole command.
    pub fn position(&self) -> usize {
        self.at
    }

    pub fn peek(&self) -> Option<&'a [u8]> {
        (self.at < self.argv.len()).then(|| self.argv.get(self.at))
    }

    pub fn next_opt(&mut self) -> Option<&'a [u8]> {
        let arg = self.peek()?;
        self.at += 1;
        Some(arg)
    }

    /// Returns the next argument, or a syntax error if there is none.
    #[inline]
    pub fn bytes(&mut self) -> Result<&'a [u8], ReplyError> {
        self.next_opt().ok_or(ReplyError::SYNTAX)
    }

    /// Returns the next argument, which is a key.
    #[inline]
    pub fn key(&mut self) -> Result<&'a [u8], ReplyError> {
        self.bytes()
    }

    pub fn i64(&mut self) -> Result<i64, ReplyError> {
        parse_i64(self.bytes()?).ok_or(ReplyError::NOT_INTEGER)
    }

    /// Returns the next argument as an integer, or `error` if it is not an integer in `range`.
    pub fn i64_in(
        &mut self,
        range: std::ops::RangeInclusive<i64>,
        error: ReplyError,
    ) -> Result<i64, ReplyError> {
        parse_i64(self.bytes()?).filter(|n| range.contains(n)).ok_or(error)
    }

    pub fn u64(&mut self) -> Result<u64, ReplyError> {
        parse_u64(self.bytes()?).ok_or(ReplyError::NOT_INTEGER)
    }

    /// If the next argument equals `word` (ignoring case), consumes it and returns true.
    #[inline]
    pub fn flag(&mut self, word: &str) -> bool {
        match self.peek() {
            Some(arg) if arg.eq_ignore_ascii_case(word.as_bytes()) => {
                self.at += 1;
                true
            }
            _ => false,
        }
    }

    /// Consumes and returns the next `count` arguments; `None` if fewer are left.
    #[inline]
    pub fn take(&mut self, count: usize) -> Option<Argv<'a>> {
        let taken = (count <= self.left()).then(|| self.argv.tail(self.at).head(count))?;
        self.at += count;
        Some(taken)
    }

    /// Consumes and returns all arguments that are left.
    pub fn rest(
        &mut self,
    ) -> impl DoubleEndedIterator<Item = &'a [u8]> + ExactSizeIterator + Clone + use<'a> {
        let tail = self.argv.tail(self.at);
        self.at = self.argv.len();
        tail.iter()
    }

    /// Consumes the remaining arguments and returns them in pairs. Returns `None` if an odd number remain.
    pub fn pairs(&mut self) -> Option<impl ExactSizeIterator<Item = (&'a [u8], &'a [u8])> + Clone + use<'a>> {
        let tail = self.argv.tail(self.at);
        if !tail.len().is_multiple_of(2) {
            return None;
        }
        self.at = self.argv.len();
        Some(tail.pairs())
    }

    /// Returns a syntax error if any arguments are left.
    pub fn finish(&self) -> Result<(), ReplyError> {
        if self.is_empty() { Ok(()) } else { Err(ReplyError::SYNTAX) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl LargeArgumentSource for [&[u8]; 2] {
        fn bytes(&self, index: usize) -> &[u8] {
            self[index]
        }
    }

    #[test]
    fn ranges_can_refer_to_large_arguments() {
        let ranges = [(0, 4), large_range(1), (4, 5), large_range(0)];
        let large = [&b"first"[..], b"second"];
        let argv = Argv::new(b"nameb", &ranges).with_large(&large);
        assert_eq!(argv.iter().collect::<Vec<_>>(), [&b"name"[..], b"second", b"b", b"first"]);
        assert_eq!((argv.head(2).get(1), argv.tail(3).get(0)), (&b"second"[..], &b"first"[..]));
    }

    #[test]
    #[should_panic(expected = "outside the buffer")]
    fn a_range_outside_the_buffer_panics() {
        Argv::new(b"name", &[(0, 5)]).name();
    }

    #[test]
    fn cursor_reads_arguments_in_order_and_returns_errors() {
        let argv: ArgVec = [&b"set"[..], b"k", b"nx", b"12", b"x"].into_iter().collect();
        let mut args = Args::new(argv.as_argv(), 1);
        assert_eq!(args.key().unwrap(), b"k");
        assert!(!args.flag("XX"));
        assert!(args.flag("NX"));
        assert_eq!(args.i64().unwrap(), 12);
        assert_eq!(args.clone().i64().unwrap_err(), ReplyError::NOT_INTEGER);
        assert_eq!(args.finish().unwrap_err(), ReplyError::SYNTAX);
        assert_eq!(args.rest().collect::<Vec<_>>(), [b"x"]);
        assert!(args.finish().is_ok());
        assert_eq!(args.bytes().unwrap_err(), ReplyError::SYNTAX);
    }
}
