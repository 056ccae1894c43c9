//! Tracks how the user's commands change the connection state.

use crate::error::Result;
use crate::link::{ConnectionState, ServerConnection};
use crate::options::RespPreference;
use crate::output::Console;
use crate::words::{is_any, leading_number};
use protocol::Value;

/// The subscription commands. The server confirms each with a message whose first element is the command name.
pub(super) const SUBSCRIPTIONS: &[&str] =
    &["subscribe", "unsubscribe", "psubscribe", "punsubscribe", "ssubscribe", "sunsubscribe"];
const MESSAGES: &[&str] = &["message", "pmessage", "smessage"];

pub(super) fn observe(
    link: &mut ServerConnection,
    console: &mut Console,
    command: &[Vec<u8>],
    reply: &Value,
) -> Result {
    let has_failed = matches!(reply, Value::Error(_));
    match (&command[0].to_ascii_lowercase()[..], &command[1..]) {
        (b"exec", _) if has_failed || *reply == Value::Null => abort_transaction(link),
        _ if has_failed => {}
        (b"exec", _) => link.state.transaction = None,
        (b"discard", []) => abort_transaction(link),
        (b"multi", []) => link.state.transaction = Some(link.state.database),
        (b"select", [database]) => set_database(link, leading_number(database).unwrap_or(0)),
        (b"reset", []) => {
            link.state = ConnectionState::default();
            link.typed_login = None;
            link.wanted_database = 0;
            link.wanted_protocol = RespPreference::Resp2;
        }
        _ if link.state.transaction.is_some() => {}
        (b"auth", _) => {
            link.typed_login = Some(command.to_vec());
            link.select(console)?;
        }
        (b"hello", options) => {
            link.state.is_resp3 = matches!(reply, Value::Map(_));
            link.wanted_protocol =
                if link.state.is_resp3 { RespPreference::Resp3 } else { RespPreference::Resp2 };
            if let Some(login) = options.windows(3).rfind(|words| is_any(&words[0], &["auth"])) {
                link.typed_login = Some(login.to_vec());
                link.select(console)?;
            }
        }
        _ => {}
    }
    Ok(())
}

fn set_database(link: &mut ServerConnection, database: i64) {
    link.state.database = database;
    link.wanted_database = database;
}

/// Ends a transaction that did not run, reverting any SELECT queued in it.
fn abort_transaction(link: &mut ServerConnection) {
    if let Some(database) = link.state.transaction.take() {
        set_database(link, database);
    }
}

/// If `value` is a Pub/Sub message, returns its kind. For a subscribe or unsubscribe confirmation, also updates the
/// subscription count in `state`.
pub(super) fn observe_message<'a>(state: &mut ConnectionState, value: &'a Value) -> Option<&'a [u8]> {
    let items = match value {
        Value::Push(items) => items,
        Value::Array(items) if !state.is_resp3 => items,
        _ => return None,
    };
    match &items[..] {
        [Value::Bulk(kind), _, Value::Integer(count)] if is_any(kind, SUBSCRIPTIONS) => {
            let is_sharded = is_any(kind, &["ssubscribe", "sunsubscribe"]);
            *(if is_sharded { &mut state.shard_channels } else { &mut state.channels }) = *count;
            Some(kind)
        }
        [Value::Bulk(kind), _, _, ..] if is_any(kind, MESSAGES) => Some(kind),
        _ => None,
    }
}
