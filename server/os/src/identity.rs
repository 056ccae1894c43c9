//! The name and the version under which this process presents itself (`server-identity`).
//!
//! The identity is global, because crash reports and configuration errors need it when no settings are available.
//! Messages in the code use Redis' wording, and [`texts`] lists the replacements for Valkey.

mod texts;

use config::Identity;
use protocol::ReplyError;
use std::borrow::Cow;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The `redis_version` that all Valkey releases report.
const REDIS_VERSION_OF_VALKEY: &str = "7.2.4";

static IS_VALKEY: AtomicBool = AtomicBool::new(false);
/// The value of `extended-redis-compatibility`, which makes replies say "Redis" even under the Valkey identity.
static REPLIES_NAME_REDIS: AtomicBool = AtomicBool::new(false);

pub fn set(identity: Identity, replies_name_redis: bool) {
    IS_VALKEY.store(identity == Identity::Valkey, Relaxed);
    REPLIES_NAME_REDIS.store(replies_name_redis, Relaxed);
}

/// Returns the configured identity, which is used in the log, on the command line and in scripts.
pub fn own() -> Identity {
    if IS_VALKEY.load(Relaxed) { Identity::Valkey } else { Identity::Redis }
}

/// Returns the identity used in HELLO, LOLWUT, and errors that clients recognize by their text.
pub fn in_replies() -> Identity {
    if REPLIES_NAME_REDIS.load(Relaxed) { Identity::Redis } else { own() }
}

/// Returns the version of Redis or of Valkey that this process reports.
pub fn version_of(fork: Identity) -> &'static str {
    match (fork, own()) {
        (Identity::Valkey, _) => crate::VALKEY_VERSION,
        (Identity::Redis, Identity::Redis) => crate::REDIS_VERSION,
        (Identity::Redis, Identity::Valkey) => REDIS_VERSION_OF_VALKEY,
    }
}

/// Like [`version_of`], but encoded as an integer with one byte per component.
pub fn version_number_of(fork: Identity) -> i64 {
    version_of(fork).split('.').fold(0, |number, part| number << 8 | part.parse::<i64>().unwrap_or(0))
}

/// Selects the text for the [configured](own) identity.
pub fn choose(of_redis: &'static str, of_valkey: &'static str) -> &'static str {
    if own() == Identity::Valkey { of_valkey } else { of_redis }
}

/// Returns the server name and version, such as `Redis 8.2.3`.
pub fn title_and_version() -> String {
    format!("{} {}", own().title(), version_of(own()))
}

/// Rewrites the server name in an error such as LOADING or BUSY, according to [`in_replies`].
#[cold]
pub fn naming_server(of_redis: ReplyError) -> ReplyError {
    match in_replies() {
        Identity::Redis => of_redis,
        Identity::Valkey => {
            ReplyError::new(String::from_utf8_lossy(of_redis.as_bytes()).replace("Redis", "Valkey"))
                .with_kind(of_redis.kind())
        }
    }
}

/// Rewords a command, script or configuration error for the [configured](own) identity.
#[cold]
pub fn error_text(of_redis: &[u8]) -> Vec<u8> {
    str::from_utf8(of_redis)
        .map_or(of_redis.to_vec(), |text| reworded(text, texts::ERRORS).as_bytes().to_vec())
}

/// Rewords an error reply for the configured identity, keeping its kind.
pub fn error_reply(of_redis: ReplyError) -> ReplyError {
    ReplyError::new(error_text(of_redis.as_bytes())).with_kind(of_redis.kind())
}

/// Rewords a log message for the [configured](own) identity.
pub fn log_text(of_redis: &str) -> Cow<'_, str> {
    reworded(of_redis, texts::LOG)
}

fn reworded<'a>(of_redis: &'a str, parts: &[(&str, &str)]) -> Cow<'a, str> {
    let mut text = Cow::Borrowed(of_redis);
    if own() == Identity::Valkey {
        for (redis, valkey) in parts.iter().filter(|(redis, _)| of_redis.contains(redis)) {
            text = text.replacen(redis, valkey, 1).into();
        }
    }
    text
}
