//! Finds keys whose types Balas does not support, without reading values or updating access times.

use client::{Client, ClientError};
use keyspace::Type;
use protocol::reply::write_command;
use std::collections::BTreeMap;

/// The SCAN batch size, kept small so that other clients are barely delayed.
const KEYS_PER_STEP: &str = "500";

const SHOWN_KEY_CHARS: usize = 100;

/// Returns the key count and an example key for each unsupported type in a database.
pub(super) fn of_absent_types(
    client: &mut Client,
    db: u64,
) -> Result<BTreeMap<String, (u64, String)>, ClientError> {
    client.call(&["SELECT", &db.to_string()])?;
    let (mut found, mut cursor) = (BTreeMap::<_, (u64, String)>::new(), "0".to_owned());
    loop {
        let page = client.call(&["SCAN", &cursor, "COUNT", KEYS_PER_STEP])?;
        let [next, keys] = page.items() else {
            return Err(ClientError::Reply("invalid reply to SCAN".into()));
        };
        let keys = keys.items();
        let mut commands = Vec::new();
        for key in keys {
            write_command(&mut commands, [b"TYPE", key.bytes().unwrap_or_default()].into_iter());
        }
        for (key, reply) in keys.iter().zip(client.pipeline(&commands, keys.len())?) {
            if let Some(error) = reply.error() {
                return Err(ClientError::Reply(error));
            }
            let name = reply.text();
            if name != "none" && !Type::ALL.iter().any(|known| known.name() == name) {
                found
                    .entry(name)
                    .or_insert_with(|| (0, key.text().chars().take(SHOWN_KEY_CHARS).collect()))
                    .0 += 1;
            }
        }
        cursor = next.text();
        if cursor == "0" {
            return Ok(found);
        }
    }
}
