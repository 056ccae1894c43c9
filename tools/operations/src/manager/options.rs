//! Parses the `--cluster-*` options, accepting both the Redis and Valkey spellings.

use super::session::SubcommandError;
use crate::keys::{KeyConflictPolicy, KeyMigrationOptions};
use client::printable;
use std::str::FromStr;

#[derive(Default)]
pub(super) struct ManagerOptions {
    pub yes: bool,
    pub is_verbose: bool,
    pub replicas: u16,
    pub search_multiple_owners: bool,
    pub fix_with_unreachable_masters: bool,
    pub from: Option<String>,
    pub to: Option<String>,
    /// The number of slots to move, or 0 to prompt for it.
    pub slots: usize,
    pub keys: KeyMigrationOptions,
    pub weights: Vec<String>,
    pub use_empty_masters: bool,
    pub simulate: bool,
    pub threshold_percent: f32,
    pub as_replica: bool,
    pub master_id: Option<String>,
    pub only_masters: bool,
    pub only_replicas: bool,
    pub from_user: Option<String>,
    pub from_pass: Option<String>,
    pub from_askpass: bool,
    pub copy: bool,
}

impl ManagerOptions {
    pub(super) fn parse(
        given: &[(String, Vec<String>)],
        is_verbose: bool,
    ) -> Result<ManagerOptions, SubcommandError> {
        let mut options = ManagerOptions {
            yes: std::env::var_os("REDISCLI_CLUSTER_YES").is_some_and(|value| value == "1"),
            is_verbose,
            keys: KeyMigrationOptions {
                on_conflict: KeyConflictPolicy::Compare,
                ..KeyMigrationOptions::default()
            },
            threshold_percent: 2.0,
            ..ManagerOptions::default()
        };
        given.iter().try_for_each(|(name, values)| options.set(name, values))?;
        Ok(options)
    }

    fn set(&mut self, name: &str, values: &[String]) -> Result<(), SubcommandError> {
        let unknown = || {
            SubcommandError::usage(format!(
                "Unrecognized option or bad number of args for: '{}'",
                printable(name)
            ))
        };
        let text = || values.first().cloned().ok_or_else(unknown);
        match name.strip_prefix("--cluster-").unwrap_or(name) {
            "yes" => self.yes = true,
            "replicas" => self.replicas = number(name, &text()?)?,
            "search-multiple-owners" => self.search_multiple_owners = true,
            "fix-with-unreachable-masters" | "fix-with-unreachable-primaries" => {
                self.fix_with_unreachable_masters = true
            }
            "from" => self.from = Some(text()?),
            "to" => self.to = Some(text()?),
            "slots" => self.slots = number(name, &text()?)?,
            "timeout" => self.keys.timeout_ms = number::<u32>(name, &text()?)?.into(),
            "pipeline" => {
                self.keys.keys_per_command = number::<std::num::NonZeroUsize>(name, &text()?)?.get()
            }
            "replace" => self.keys.on_conflict = KeyConflictPolicy::Replace,
            "key-by-key" => self.keys.is_forced = true,
            "use-atomic-slot-migration" => self.keys.is_forced = false,
            "weight" if !self.weights.is_empty() => {
                return Err(SubcommandError::usage(
                    "WARNING: --cluster-weight is repeated. Pass it once, followed by all weights: \
                     --cluster-weight ID1=2 ID2=1",
                ));
            }
            "weight" => self.weights = values.to_vec(),
            "use-empty-masters" | "use-empty-primaries" => self.use_empty_masters = true,
            "simulate" => self.simulate = true,
            "threshold" => self.threshold_percent = number(name, &text()?)?,
            "slave" | "replica" => self.as_replica = true,
            "master-id" | "primary-id" | "primaries-id" => self.master_id = Some(text()?),
            "only-masters" | "only-primaries" => self.only_masters = true,
            "only-replicas" => self.only_replicas = true,
            "from-user" => self.from_user = Some(text()?),
            "from-pass" => self.from_pass = Some(text()?),
            "from-askpass" => self.from_askpass = true,
            "copy" => self.copy = true,
            _ => return Err(unknown()),
        }
        Ok(())
    }
}

fn number<T: FromStr>(option: &str, text: &str) -> Result<T, SubcommandError> {
    text.trim()
        .parse()
        .map_err(|_| SubcommandError::usage(format!("Invalid value for {option}: '{}'", printable(text))))
}
