//! Parsers for parameters that have their own syntax. Each parser converts a directive's arguments (`words`) to the
//! canonical text that CONFIG GET returns.

use crate::bytes::{path_of, text_of};
use crate::value::memory;
use keyspace::types::bloom::ERROR_RATE_MAX;
use keyspace::types::number::parse_double;
use protocol::number::parse_i64;

type ParseResult = Result<String, String>;

/// Splits the arguments at whitespace. A config file passes words as separate arguments, but CONFIG SET passes them as
/// one.
fn split(words: &[String]) -> Vec<&str> {
    words.iter().flat_map(|word| word.split_ascii_whitespace()).collect()
}

/// Whether the arguments contain whitespace and nothing else. An empty string does not count as blank.
fn is_blank(words: &[String]) -> bool {
    split(words).is_empty() && words.iter().any(|word| !word.is_empty())
}

/// Parses save points, as `seconds changes` pairs. In a file, each line adds to the earlier ones, and `""` clears them.
pub(crate) fn save(words: &[String], _old: &str) -> ParseResult {
    let is_blank = is_blank(words);
    let words = split(words);
    let number = |word: &str| parse_i64(word.as_bytes());
    let is_point =
        |pair: &[&str]| pair.len() == 2 && number(pair[0]) >= Some(1) && number(pair[1]) >= Some(0);
    if is_blank || !words.chunks(2).all(is_point) {
        return Err("Invalid save parameters".into());
    }
    Ok(words.join(" "))
}

/// Parses groups of `class hard-limit soft-limit soft-seconds`. Classes that are not listed keep their current limits.
pub(crate) fn client_output_buffer_limit(words: &[String], old: &str) -> ParseResult {
    const CLASSES: [&str; 3] = ["normal", "slave", "pubsub"];
    if words == [String::new()] {
        return Ok(old.to_owned());
    }
    let words = split(words);
    if words.is_empty() || !words.len().is_multiple_of(4) {
        return Err("Wrong number of arguments in buffer limit configuration.".into());
    }
    let mut limits: Vec<String> = old.split(' ').map(str::to_owned).collect();
    for quad in words.chunks(4) {
        let class = if quad[0].eq_ignore_ascii_case("replica") { "slave" } else { quad[0] };
        let Some(class) = CLASSES.iter().position(|name| name.eq_ignore_ascii_case(class)) else {
            return Err("Invalid client class specified in buffer limit configuration.".into());
        };
        let fault =
            || "Error in hard, soft or soft_seconds setting in buffer limit configuration.".to_owned();
        // Saturate on overflow, which `memory` reports as a negative number.
        let bytes =
            |word| memory(word).map(|bytes| if bytes < 0 { i64::MAX } else { bytes }).ok_or_else(fault);
        let (hard, soft) = (bytes(quad[1])?, bytes(quad[2])?);
        let seconds = parse_i64(quad[3].as_bytes()).filter(|&s| s >= 0).ok_or_else(fault)?;
        for (i, n) in [hard, soft, seconds].into_iter().enumerate() {
            limits[class * 4 + 1 + i] = n.to_string();
        }
    }
    Ok(limits.join(" "))
}

/// Parses a space-separated list of DNS names, passed as one argument.
pub(crate) fn peer_names(words: &[String], _old: &str) -> ParseResult {
    if is_blank(words) || split(words).iter().any(|name| name.parse::<std::net::IpAddr>().is_ok()) {
        return Err("argument must be a list of DNS names".into());
    }
    Ok(words.concat())
}

/// Accepts a numeric level, as in Redis, or a keyword, as in Valkey.
pub(crate) fn repl_compression(words: &[String], _old: &str) -> ParseResult {
    let word = words.concat().to_ascii_lowercase();
    match ["no", "yes", "lz4", "zstd"].contains(&&*word) || matches!(parse_i64(word.as_bytes()), Some(0..=22))
    {
        true => Ok(word),
        false => Err("argument must be between 0 and 22 inclusive, or one of: no, yes, lz4, zstd".into()),
    }
}

/// Parses a Bloom filter error rate, capping it at `ERROR_RATE_MAX`.
pub(crate) fn error_rate(words: &[String], _old: &str) -> ParseResult {
    let text = words.concat();
    match parse_double(text.as_bytes()) {
        None => Err("Invalid value for `bf-error-rate`".into()),
        Some(rate) if rate <= 0.0 || rate >= 1.0 => {
            Err("Value for `bf-error-rate` must be in the range (0.000000, 1.000000)".into())
        }
        Some(rate) if rate > ERROR_RATE_MAX => Ok(ERROR_RATE_MAX.to_string()),
        Some(_) => Ok(text),
    }
}

pub(crate) fn ignored_value(words: &[String], _old: &str) -> ParseResult {
    let value = parse_double(words.concat().as_bytes()).filter(|value| (0.0..=f64::MAX).contains(value));
    let value =
        value.ok_or("Invalid value for `ts-ignore-max-val-diff`. It must be a number, and not negative")?;
    // Redis shows six decimals, but the text must not lose any.
    let rounded = format!("{value:.6}");
    Ok(if rounded.parse() == Ok(value) { rounded } else { value.to_string() })
}

pub(crate) fn compaction_policy(words: &[String], _old: &str) -> ParseResult {
    let text = words.concat();
    let rules = series::parse_policy(&text).ok_or_else(|| format!("Invalid compaction policy: {text}"))?;
    Ok(series::canonical_policy(&rules))
}

pub(crate) fn chunk_bytes(words: &[String], _old: &str) -> ParseResult {
    let bytes = parse_i64(words.concat().as_bytes())
        .filter(|bytes| series::CHUNK_BYTES.contains(bytes) && bytes % 8 == 0);
    Ok(bytes.ok_or("argument must be a multiple of 8 between 48 and 1048576")?.to_string())
}

pub(crate) fn oom_score_adj_values(words: &[String], _old: &str) -> ParseResult {
    let words = split(words);
    if words.len() != 3 {
        return Err("wrong number of arguments".into());
    }
    if !words.iter().all(|word| matches!(parse_i64(word.as_bytes()), Some(-2000..=2000))) {
        return Err("Invalid oom-score-adj-values, elements must be between -2000 and 2000.".into());
    }
    Ok(words.join(" "))
}

/// Parses a string of event class letters. See [`EventClasses`](super::EventClasses).
pub(crate) fn notify_keyspace_events(words: &[String], _old: &str) -> ParseResult {
    let text = words.concat();
    crate::EventClasses::parse(&text)
        .map(|classes| classes.to_string())
        .ok_or_else(|| "Invalid event class character. Use 'Ag$lshzxeKEtmdn'.".to_owned())
}

pub(crate) fn bind(words: &[String], _old: &str) -> ParseResult {
    let words = split(words);
    if words.len() > 16 {
        return Err("Too many bind addresses specified.".into());
    }
    Ok(words.join(" "))
}

/// Parses `host port`, `no one`, or an empty value.
pub(crate) fn replicaof(words: &[String], _old: &str) -> ParseResult {
    let words = split(words);
    match words[..] {
        [] => Ok(String::new()),
        [no, one] if no.eq_ignore_ascii_case("no") && one.eq_ignore_ascii_case("one") => Ok(String::new()),
        [host, port] => match parse_i64(port.as_bytes()) {
            Some(0..=65535) => Ok(format!("{host} {port}")),
            _ => Err("Invalid master port".into()),
        },
        _ => Err("wrong number of arguments".into()),
    }
}

pub(crate) fn dir(words: &[String], _old: &str) -> ParseResult {
    let [dir] = words else { return Err("wrong number of arguments".into()) };
    let path = path_of(dir).canonicalize().map_err(|error| strerror(&error))?;
    if !path.is_dir() {
        return Err("Not a directory".into());
    }
    Ok(text_of(path.as_os_str().as_encoded_bytes()))
}

/// Parses a file name without a directory. `what` and `kind` are used in error messages.
fn file_name(words: &[String], what: &str, kind: &str, may_be_empty: bool) -> ParseResult {
    let [name] = words else { return Err("wrong number of arguments".into()) };
    if name.is_empty() && !may_be_empty {
        return Err(format!("{what} can't be empty"));
    }
    if name.contains('/') {
        return Err(format!("{what} can't be a path, just a {kind}"));
    }
    Ok(name.clone())
}

pub(crate) fn dbfilename(words: &[String], _old: &str) -> ParseResult {
    file_name(words, "dbfilename", "filename", true)
}

pub(crate) fn appendfilename(words: &[String], _old: &str) -> ParseResult {
    file_name(words, "appendfilename", "filename", false)
}

pub(crate) fn appenddirname(words: &[String], _old: &str) -> ParseResult {
    file_name(words, "appenddirname", "dirname", false)
}

pub(crate) fn hostname(words: &[String], _old: &str) -> ParseResult {
    const LEN_MAX: usize = 256;
    let [name] = words else { return Err("wrong number of arguments".into()) };
    if name.len() >= LEN_MAX {
        return Err(format!("Hostnames must be less than {LEN_MAX} characters"));
    }
    if !name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'.') {
        return Err("Hostnames may only contain alphanumeric characters, hyphens or dots".into());
    }
    Ok(name.clone())
}

/// Parses a list of host names and converts them to lowercase. Each name may begin with `*.`.
pub(crate) fn host_names(words: &[String], _old: &str) -> ParseResult {
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b))
    };
    let names = split(words);
    if !names.iter().all(|name| name.strip_prefix("*.").unwrap_or(name).split('.').all(is_label)) {
        return Err(
            "argument(s) must be host names such as ops.example.com or *.example.com, without a port".into(),
        );
    }
    Ok(names.join(" ").to_ascii_lowercase())
}

pub(crate) fn ipv4(words: &[String], _old: &str) -> ParseResult {
    optional_ip::<std::net::Ipv4Addr>(words, "Invalid IPv4 address")
}

pub(crate) fn ipv6(words: &[String], _old: &str) -> ParseResult {
    optional_ip::<std::net::Ipv6Addr>(words, "Invalid IPv6 address")
}

fn optional_ip<Ip: std::str::FromStr>(words: &[String], error: &str) -> ParseResult {
    let [ip] = words else { return Err("wrong number of arguments".into()) };
    if ip.is_empty() || ip.parse::<Ip>().is_ok() { Ok(ip.clone()) } else { Err(error.into()) }
}

/// Parses a node name, rejecting control characters and those reserved as separators in nodes.conf.
pub(crate) fn nodename(words: &[String], _old: &str) -> ParseResult {
    let [name] = words else { return Err("wrong number of arguments".into()) };
    const SEPARATORS: &[u8] = b"!#$%&()*+:;<>?@[]^{|}~, ";
    if !name.bytes().all(|b| !b.is_ascii_control() && !SEPARATORS.contains(&b)) {
        return Err("Announced human node name contained invalid character".into());
    }
    Ok(name.clone())
}

pub(crate) fn proc_title_template(words: &[String], _old: &str) -> ParseResult {
    const NAMES: [&str; 7] =
        ["title", "listen-addr", "server-mode", "port", "tls-port", "unixsocket", "config-file"];
    let [template] = words else { return Err("wrong number of arguments".into()) };
    let begins_with_name = |text: &str| text.split_once('}').is_some_and(|(name, _)| NAMES.contains(&name));
    if template.trim().is_empty() || !template.split('{').skip(1).all(begins_with_name) {
        return Err("template format is invalid or contains unknown variables".into());
    }
    Ok(template.clone())
}

/// Returns the OS error message, without the `(os error N)` suffix that Rust adds.
pub fn strerror(error: &std::io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or(&text).to_owned()
}

pub(crate) fn shutdown_flags(words: &[String], _old: &str) -> ParseResult {
    const CHOICES: [&str; 7] = ["default", "save", "nosave", "now", "force", "safe", "failover"];
    let words: Vec<String> = split(words).into_iter().map(str::to_ascii_lowercase).collect();
    if words.is_empty() || words.iter().any(|word| !CHOICES.contains(&word.as_str())) {
        // Match Redis' error message, which lists neither `safe` nor `failover`.
        return Err(format!("argument(s) must be one of the following: {}", CHOICES[..5].join(", ")));
    }
    let has = |word: &str| words.iter().any(|w| w == word);
    if has("save") && has("nosave") {
        return Err("shutdown options SAVE and NOSAVE can't be used simultaneously".into());
    }
    let named: Vec<&str> = CHOICES[1..].iter().copied().filter(|choice| has(choice)).collect();
    Ok(if named.is_empty() { "default".to_owned() } else { named.join(" ") })
}

/// Parses a memory size, or -1 for unlimited.
pub(crate) fn memory_or_unlimited(words: &[String], _old: &str) -> ParseResult {
    let [word] = words else { return Err("wrong number of arguments".into()) };
    let bytes = if word == "-1" { Some(-1) } else { memory(word).filter(|&bytes| bytes >= 0) };
    bytes.map(|bytes| bytes.to_string()).ok_or_else(|| "argument must be a memory value".to_owned())
}

/// Parses a list of seed nodes, each in the form `host[:port[@bus-port]]`.
pub(crate) fn seeds(words: &[String], _old: &str) -> ParseResult {
    let words = split(words);
    if words.iter().any(|word| protocol::SeedHost::parse(word).is_none()) {
        return Err("each seed must be HOST, HOST:PORT or HOST:PORT@BUS-PORT".into());
    }
    Ok(words.join(" "))
}

pub(crate) fn words(words: &[String], _old: &str) -> ParseResult {
    Ok(split(words).join(" "))
}

pub(crate) fn percentiles(words: &[String], _old: &str) -> ParseResult {
    const INVALID: &str = "Invalid latency-tracking-info-percentiles parameters";
    if is_blank(words) {
        return Err(INVALID.into());
    }
    let canonical = split(words).into_iter().map(|word| match word.parse::<f64>() {
        Ok(percentile @ 0.0..=100.0) => Ok(percentile.to_string()),
        Ok(_) => Err("latency-tracking-info-percentiles parameters should sit between [0.0,100.0]"),
        Err(_) => Err(INVALID),
    });
    Ok(canonical.collect::<Result<Vec<_>, _>>()?.join(" "))
}
