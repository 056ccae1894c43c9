//! The Balas-specific Setup section of INFO: configuration that would not survive a restart or reconnect.

use super::MetricsContext;
use super::values::safe_name;
use os::clock;
use persistence::index_catalog::{CatalogRecord, IndexCatalog, RecordKind};
use protocol::reply::write_command;
use sha1::{Digest, Sha1};
use std::sync::atomic::Ordering::Relaxed;

metrics! {
    /// Lists in this section are space-separated.
    pub struct Setup(source: &MetricsContext<'_>) with {
        let config = &source.server.config;
        let acl = &source.server.acl;
    } {
        unsaved_directives: String = config.unsaved().join(" ");
        unsaved_users: String = Vec::from_iter(acl.unsaved().iter().map(|name| safe_name(name))).join(" ");
        /// A connected Sentinel could not log in again.
        sentinel_login_outdated: bool = clock::steady_ms() < acl.sentinel_outdated_until_ms.load(Relaxed);
        /// Such as `75%`, or empty. CONFIG GET shows only the bytes.
        maxmemory_percentage: String = config.maxmemory_percent().map(|n| format!("{n}%")).unwrap_or_default();
        index_digests: String = index_digests(&source.server.data.indexes().current().catalog);
        /// On a member of a group and on its voter, `group-name`.
        group_name: Option<String> = source.server.membership.as_ref().map(|own| own.group.name().to_owned());
        /// On a member of a group and on its voter, the port on which the other members reach the voter.
        group_voter_port: Option<u64> =
            source.server.membership.as_ref().map(|own| sentinel::Group::voter_of(&own.address).port.into());
        /// On a Sentinel, the original names of the commands in `sentinel rename-command`.
        sentinel_renamed_commands: Option<String> = source.server.sentinel.as_ref().map(|sentinel| {
            let names = sentinel.call(|machine, _| machine.renamed_commands());
            Vec::from_iter(names.iter().map(|name| safe_name(name.as_bytes()))).join(" ")
        });
    }
}

/// Returns one digest per search index, space-separated and ordered by index name. Each digest covers the index's
/// definition and aliases.
fn index_digests(catalog: &IndexCatalog) -> String {
    let digest = |(name, record): (&[u8], &CatalogRecord)| {
        let words = record.words.iter().map(Vec::as_slice).chain(catalog.names_for(RecordKind::Alias, name));
        let mut bytes = Vec::new();
        write_command(&mut bytes, Vec::from_iter(words).into_iter());
        base16ct::lower::encode_string(&Sha1::digest(bytes)[..4])
    };
    Vec::from_iter(catalog.iter(RecordKind::Index).map(digest)).join(" ")
}
