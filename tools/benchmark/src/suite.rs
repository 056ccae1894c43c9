//! The built-in tests, and custom tests for commands specified on the command line.

use crate::options::BenchmarkOptions;
use protocol::reply::write_command;

/// An encoded request to benchmark, with its title in the report.
pub(crate) struct BenchmarkTest {
    pub title: String,
    pub request: Vec<u8>,
    /// The size shown as "bytes payload" in the report.
    pub payload_bytes: usize,
}

impl BenchmarkTest {
    /// Builds a test for the user's command. `last_argument`, which `-x` reads from stdin, is left out of the title.
    pub(crate) fn custom(command: &[Vec<u8>], last_argument: Option<&[u8]>) -> BenchmarkTest {
        let arguments: Vec<&[u8]> = command.iter().map(Vec::as_slice).chain(last_argument).collect();
        let mut request = Vec::new();
        write_command(&mut request, arguments.into_iter());
        let title = String::from_utf8_lossy(&command.join(&b' ')).into_owned();
        BenchmarkTest { title, payload_bytes: request.len(), request }
    }
}

/// A built-in test.
pub(crate) struct BuiltInTest {
    title: &'static str,
    /// The names that select this test with `-t`.
    names: &'static [&'static str],
    request: BuiltInRequest,
}

enum BuiltInRequest {
    /// A literal inline request.
    Inline(&'static str),
    /// A command, its arguments, and how many times to repeat the arguments. `:{tag}` is omitted outside a cluster.
    Command(&'static str, &'static str, usize),
}

/// A placeholder for a value of `-d` bytes.
const VALUE: &str = "<value>";
/// A placeholder for a score: random with `-r`, and otherwise 0.
const SCORE: &str = "<score>";

const fn test(
    title: &'static str,
    names: &'static [&'static str],
    command: &'static str,
    arguments: &'static str,
) -> BuiltInTest {
    BuiltInTest { title, names, request: BuiltInRequest::Command(command, arguments, 1) }
}

const LRANGE_NAMES: &[&str] = &["lrange", "lrange_100", "lrange_300", "lrange_500", "lrange_600"];

const BUILT_IN: &[BuiltInTest] = &[
    BuiltInTest {
        title: "PING_INLINE",
        names: &["ping", "ping_inline"],
        request: BuiltInRequest::Inline("PING\r\n"),
    },
    test("PING_MBULK", &["ping", "ping_mbulk"], "PING", ""),
    test("SET", &["set"], "SET", "key:{tag}:__rand_int__ <value>"),
    test("GET", &["get"], "GET", "key:{tag}:__rand_int__"),
    test("INCR", &["incr"], "INCR", "counter:{tag}:__rand_int__"),
    test("LPUSH", &["lpush"], "LPUSH", "mylist:{tag} <value>"),
    test("RPUSH", &["rpush"], "RPUSH", "mylist:{tag} <value>"),
    test("LPOP", &["lpop"], "LPOP", "mylist:{tag}"),
    test("RPOP", &["rpop"], "RPOP", "mylist:{tag}"),
    test("SADD", &["sadd"], "SADD", "myset:{tag} element:__rand_int__"),
    test("HSET", &["hset"], "HSET", "myhash:{tag} element:__rand_int__ <value>"),
    test("SPOP", &["spop"], "SPOP", "myset:{tag}"),
    test("ZADD", &["zadd"], "ZADD", "myzset:{tag} <score> element:__rand_int__"),
    test("ZPOPMIN", &["zpopmin"], "ZPOPMIN", "myzset:{tag}"),
    test("LPUSH (needed to benchmark LRANGE)", LRANGE_NAMES, "LPUSH", "mylist:{tag} <value>"),
    test("LRANGE_100 (first 100 elements)", &["lrange", "lrange_100"], "LRANGE", "mylist:{tag} 0 99"),
    test("LRANGE_300 (first 300 elements)", &["lrange", "lrange_300"], "LRANGE", "mylist:{tag} 0 299"),
    test("LRANGE_500 (first 500 elements)", &["lrange", "lrange_500"], "LRANGE", "mylist:{tag} 0 499"),
    test("LRANGE_600 (first 600 elements)", &["lrange", "lrange_600"], "LRANGE", "mylist:{tag} 0 599"),
    BuiltInTest {
        title: "MSET (10 keys)",
        names: &["mset"],
        request: BuiltInRequest::Command("MSET", "key:{tag}:__rand_int__ <value>", 10),
    },
    test("XADD", &["xadd"], "XADD", "mystream:{tag} * myfield <value>"),
];

/// Returns the tests that match `names`, or all tests if it is `None`, in the order of `BUILT_IN`.
pub(crate) fn select(names: Option<&[String]>) -> impl Iterator<Item = &'static BuiltInTest> {
    BUILT_IN
        .iter()
        .filter(move |test| names.is_none_or(|names| names.iter().any(|name| test.is_called(name))))
}

pub(crate) fn is_known(name: &str) -> bool {
    BUILT_IN.iter().any(|test| test.is_called(name))
}

impl BuiltInTest {
    fn is_called(&self, name: &str) -> bool {
        self.names.iter().any(|own| own.eq_ignore_ascii_case(name))
    }

    pub(crate) fn build(&self, options: &BenchmarkOptions, value: &[u8]) -> BenchmarkTest {
        let mut request = Vec::new();
        match self.request {
            BuiltInRequest::Inline(text) => request.extend_from_slice(text.as_bytes()),
            BuiltInRequest::Command(command, arguments, times) => {
                let line = format!("{command}{}", format!(" {arguments}").repeat(times))
                    .replace(SCORE, if options.keyspace.is_some() { "__rand_int__" } else { "0" })
                    .replace(":{tag}", if options.is_cluster { ":{tag}" } else { "" });
                let word_or_value = |word| if word == VALUE { value } else { str::as_bytes(word) };
                let words: Vec<&[u8]> = line.split_whitespace().map(word_or_value).collect();
                write_command(&mut request, words.into_iter());
            }
        }
        BenchmarkTest { title: self.title.to_owned(), request, payload_bytes: value.len() }
    }
}

/// Returns the infinite byte sequence that values are taken from. It matches `redis-benchmark`, so that values compress
/// equally well: six bits per byte from the C standard's `rand`, seeded with 1234.
pub(crate) fn value_bytes() -> impl Iterator<Item = u8> {
    let next = |state: &u32| Some(state.wrapping_mul(1_103_515_245).wrapping_add(12_345));
    std::iter::successors(Some(1234), next).skip(1).map(|state| b'0' + (state >> 16) as u8 % 64)
}
