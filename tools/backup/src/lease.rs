//! Keeps pruning away from the source of a restore, with an empty file `in-use-TARGET-UNTIL` beside the manifest.

use crate::manifest::{self, hex};
use crate::patience::unix_ms;
use crate::storage::Location;
use client::Address;
use common::print_error;
use sha2::{Digest, Sha256};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

/// After a restore was killed, a person has this long to finish it.
const TERM_MS: i64 = 24 * 3_600_000;
const RENEWAL: Duration = Duration::from_secs(60);

/// Returns the end of the lease that a file with this name stands for.
pub fn end_ms(name: &str) -> Option<i64> {
    name.strip_prefix("in-use-")?.split_once('-')?.1.parse().ok()
}

pub struct Lease(Option<(Sender<()>, JoinHandle<()>)>);

impl Lease {
    /// Only warns if the backup is read-only. Takes over the lease of a killed restore into the same target.
    pub fn take(backup: Location, target: &Address) -> Lease {
        let holder = Sha256::digest(format!("{target} {}", manifest::machine_of(target).unwrap_or_default()));
        let prefix = format!("in-use-{}-", hex(&holder[..8]));
        let renew = |backup: &Location, prefix: &str| {
            let name = format!("{prefix}{}", unix_ms() + TERM_MS);
            backup.mark(&name).map(|()| name)
        };
        if let Err(error) = renew(&backup, &prefix) {
            print_error!("Warning: {error}. Do not prune this backup until the restore is complete.");
            return Lease(None);
        }
        let (stop, stopped) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            let remove_others = |own: &str| {
                let names = backup.list().unwrap_or_default().files.into_keys();
                for name in names.filter(|name| name.starts_with(&prefix) && name != own) {
                    // A file that stays expires.
                    let _ = backup.join(&name).remove();
                }
            };
            while stopped.recv_timeout(RENEWAL) == Err(RecvTimeoutError::Timeout) {
                renew(&backup, &prefix).iter().for_each(|own| remove_others(own));
            }
            remove_others("");
        });
        Lease(Some((stop, thread)))
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}
