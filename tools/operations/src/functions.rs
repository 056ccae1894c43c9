//! Copies function libraries from a migration's source to its target, because clients of the moved slots may call them.

use crate::cluster::{ConnectedCluster, ConnectedNode};
use crate::event::{EventCallback, OperationEvent};
use client::{Refusable, printable};
use common::Error;
use std::collections::BTreeMap;

/// Loads the libraries that the target lacks, and reports any whose code differs. Error replies are reported but not
/// fatal.
pub(crate) fn copy_missing(
    cluster: &mut ConnectedCluster,
    source: usize,
    target: usize,
    observer: EventCallback<'_>,
) -> Result<(), Error> {
    let [source, target] = cluster.pair(source, target);
    let (from, to) = (source.node.address.clone(), target.node.address.clone());
    let mut notice = |text| observer(OperationEvent::Notice(text));
    let (wanted, present) = match (libraries(source)?, libraries(target)?) {
        (Ok(wanted), Ok(present)) => (wanted, present),
        (Err(refusal), _) | (_, Err(refusal)) => {
            notice(format!("The function libraries of {from} and {to} cannot be compared: {refusal}"));
            return Ok(());
        }
    };
    for (name, code) in wanted {
        let library = format!("function library '{}'", printable(&name));
        match present.get(&name) {
            Some(other) if *other == code => {}
            Some(_) => notice(format!("The {library} differs between {from} and {to}. Each keeps its own.")),
            None => match target.request(&[&b"FUNCTION"[..], b"LOAD", &code]) {
                Ok(_) => notice(format!("Copied the {library} from {from} to {to}.")),
                Err(error) if error.is_reply() => {
                    notice(format!("The {library} cannot be copied from {from}: {error}"))
                }
                Err(error) => return Err(error),
            },
        }
    }
    Ok(())
}

/// Returns a node's function libraries as a map from name to source code.
pub(crate) fn libraries(member: &mut ConnectedNode) -> Refusable<BTreeMap<Vec<u8>, Vec<u8>>> {
    Ok(match member.client.ask(&["FUNCTION", "LIST", "WITHCODE"])? {
        // The node does not support functions.
        Err(refusal) if refusal.code() == "ERR" => Ok(BTreeMap::new()),
        reply => reply.map(|reply| client::libraries(&reply)),
    })
}
