//! Fetches a node's recent metric samples with INFO HISTORY.

use super::error::Error;
use super::pollers::{NodePoller, OneOffCommandKind};
use stats::READINGS_MAX;
use std::collections::BTreeMap;

/// The maximum number of fields parsed per sample. It leaves room for fields that other Balas versions may add.
const FIELDS_MAX: usize = 32;

/// A sample's values, keyed by field name.
type SampleFields = BTreeMap<String, f64>;

/// Returns the samples of the node at address `named`, oldest first. Redis and Valkey nodes have none.
pub(super) async fn fetch(poller: &NodePoller, named: &str) -> Result<Vec<SampleFields>, Error> {
    let overview = poller.overview(survey::DetailSelection::default()).await?;
    let node = overview.servers().find(|node| node.address == named).ok_or(Error::UnknownNode)?;
    let address = node.target.clone().ok_or(Error::UnknownNode)?;
    Ok(parse(&poller.call(OneOffCommandKind::History, address, &["INFO", "history"]).await?.text()))
}

/// Parses lines such as `sample0:age_ms=5000,keys=7`.
fn parse(text: &str) -> Vec<SampleFields> {
    let field = |pair: &str| {
        let (name, value) = pair.split_once('=')?;
        Some((name.to_owned(), value.parse().ok().filter(|value: &f64| value.is_finite())?))
    };
    let samples =
        text.lines().filter_map(|line| line.strip_prefix("sample")?.split_once(':')).take(READINGS_MAX);
    samples.map(|(_, pairs)| pairs.split(',').take(FIELDS_MAX).filter_map(field).collect()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_numbers_of_samples_are_kept() {
        let samples = parse("# History\r\nother:a=1\r\nsample0:age_ms=5,keys=<b>,rate=0.5,odd=inf,,x\r\n");
        assert_eq!(samples, [SampleFields::from([("age_ms".into(), 5.0), ("rate".into(), 0.5)])]);
        assert_eq!(parse(&"sample0:a=1\n".repeat(2 * READINGS_MAX)).len(), READINGS_MAX);
    }
}
