//! The defaults of Balas that would change the behavior of a stock server after the move.

use client::InfoReply;
use std::collections::BTreeMap;

/// Describes each default that applies to a server with this INFO and these directives.
pub(super) fn changed(
    info: &InfoReply,
    directives: &BTreeMap<String, String>,
    has_sentinels: bool,
) -> impl Iterator<Item = String> {
    let value = |name: &str| directives.get(name).map_or("", String::as_str);
    let is_replicated = !info.is_master() || info.number("connected_slaves") > Some(0);
    let fails_over = is_replicated && (info.is_in_cluster() || has_sentinels);
    // A server cannot tell whether its configuration names a directive that has the default value.
    let defaults = [
        (is_replicated, "writes wait for nearby replicas", "replication-mode async"),
        (
            value("appendonly") == "no" && value("save") == "3600 1 300 100 60 10000",
            "writes also go to a journal, unless the configuration names save or appendonly",
            "appendonly no",
        ),
        (
            fails_over && value("shutdown-on-sigterm") == "default",
            "on SIGTERM, a master hands over to a replica",
            "shutdown-on-sigterm default",
        ),
        (
            fails_over && has_sentinels,
            "Sentinels replace a crashed master immediately",
            "sentinel crash-detection NAME no",
        ),
        (is_replicated, "a full sync can use more memory", "replica-full-sync-buffer-limit 1"),
        (value("activedefrag") == "no", "memory is defragmented", "activedefrag no"),
        (!value("requirepass").is_empty(), "repeated wrong passwords get late replies", "auth-delay-max 0"),
        (
            !matches!(value("tls-port"), "" | "0") && matches!(value("tls-auto-reload-interval"), "" | "0"),
            "renewed certificates are reloaded",
            "tls-auto-reload-interval 0",
        ),
    ];
    let applying = defaults.into_iter().filter(|(applies, ..)| *applies);
    applying.map(|(_, effect, setting)| format!("{effect}. For the old behavior, set '{setting}'"))
}
