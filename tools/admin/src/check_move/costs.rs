//! What a user loses with the features of Redis that Balas leaves out.

use super::inspect::Severity;
use client::InfoReply;
use common::table::bytes;
use std::collections::BTreeMap;

/// The name that TYPE reports for a compressed bitmap. Balas loads it as a string.
pub(super) const BITMAP_TYPE: &str = "bitmap";
const BITMAP_BYTES_MAX: u64 = 512 << 20;

/// Returns what replaces a command that Balas lacks.
pub(super) fn replacement_of(command: &str) -> Option<&'static str> {
    command.starts_with("backup|").then_some("use 'balas backup' instead")
}

pub(super) fn findings(
    info: &InfoReply,
    directives: &BTreeMap<String, String>,
    used_commands: &[String],
) -> Vec<(Severity, String)> {
    let mut found = Vec::new();
    let mut add = |severity, text: &str| found.push((severity, text.to_owned()));
    let sizes = bitmap_sizes(info);
    if !sizes.is_empty() {
        let count: u64 = sizes.iter().map(|(_, count)| count).sum();
        let least: u64 = sizes.iter().map(|(size, count)| size * count).sum();
        let (least, most) = (bytes(least), bytes(2 * least));
        let text =
            format!("{count} compressed bitmaps become strings, which need {least} to {most} of memory");
        add(Severity::Note, &text);
    }
    let limit = directives.get("proto-max-bulk-len").and_then(|value| value.parse::<u64>().ok());
    if limit > Some(BITMAP_BYTES_MAX) && sizes.iter().any(|&(size, _)| size >= BITMAP_BYTES_MAX) {
        add(
            Severity::Blocker,
            "a compressed bitmap spans 512 MB or more, and Balas cannot load a larger one",
        );
    }
    if let Some(count @ 1..) = info.number("hash_template_keys") {
        let text = "become plain hashes, which can need about 1.6 times the memory. 'value-compression' reduces that";
        add(Severity::Note, &format!("{count} hashes with templates {text}"));
    }
    if used_commands.iter().any(|name| name == "cluster|migration") {
        let text = "slots move between Redis and Balas key by key, not with CLUSTER MIGRATION. Until all nodes run Balas, \
            clients get ASK and TRYAGAIN during a move";
        add(Severity::Note, text);
    }
    // Only the versions that have templates also have these extensions.
    if info.number("hash_templates").is_some() && used_commands.iter().any(|name| name.starts_with("json.")) {
        let text = "JSON is in use. Balas lacks the functions and arithmetic in paths, which this check cannot see: \
            'balas record' and 'balas replay' find them";
        add(Severity::Note, text);
    }
    found
}

/// Returns the number of compressed bitmaps by length in bytes, rounded down to a power of two.
fn bitmap_sizes(info: &InfoReply) -> Vec<(u64, u64)> {
    let histograms = info.prefixed("db").filter(|(name, _)| name.ends_with("_distrib_bitmaps_sizes"));
    let bucket = |text: &str| {
        let (size, count) = text.split_once('=')?;
        Some((protocol::number::parse_bytes(&format!("{size}b"))?, count.parse().ok()?))
    };
    histograms.flat_map(|(_, buckets)| buckets.split(',')).filter_map(bucket).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(info: &str, bulk_limit: &str, used: &[&str]) -> Vec<String> {
        let directives = BTreeMap::from([("proto-max-bulk-len".to_owned(), bulk_limit.to_owned())]);
        let used = Vec::from_iter(used.iter().map(|&name| name.to_owned()));
        let found = findings(&InfoReply::parse(info), &directives, &used);
        found.into_iter().map(|(severity, text)| format!("{}: {text}", severity.label())).collect()
    }

    #[test]
    fn bitmaps_block_only_if_they_can_exceed_the_limit() {
        let info = "db0_distrib_bitmaps_sizes:1=1,512M=1\r\ndb3_distrib_bitmaps_sizes:32K=2\r\n";
        assert_eq!(
            bitmap_sizes(&InfoReply::parse(info)).iter().map(|(size, count)| size * count).sum::<u64>(),
            536_936_449
        );
        let [note] = &texts(info, "536870912", &[])[..] else { panic!("one finding") };
        assert!(note.starts_with("note: 4 compressed bitmaps become strings"), "{note}");
        assert!(texts(info, "2147483648", &[])[1].starts_with("BLOCKS"));
    }

    #[test]
    fn only_features_in_use_are_named() {
        assert!(texts("hash_templates:0\r\nhash_template_keys:0\r\n", "1", &["get"]).is_empty());
        assert!(texts("", "1", &["json.get"]).is_empty());
        let all =
            texts("hash_templates:1\r\nhash_template_keys:7\r\n", "1", &["json.get", "cluster|migration"]);
        for (text, start) in all.iter().zip(["note: 7 hashes", "note: slots", "note: JSON"]) {
            assert!(text.starts_with(start), "{text}");
        }
        assert_eq!(all.len(), 3);
    }
}
