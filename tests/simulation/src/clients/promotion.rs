//! REPLICAOF NO ONE ends one history and begins another one at a single moment.

use super::transactions::transaction;
use crate::report::{self, violation};
use crate::run::Run;
use crate::servers::{Info, accepted, fail};
use balas_tests::resp::{Client, Value};
use std::io;

/// Clients set this key to the number of the server that they write to.
pub(super) const WRITER: &str = "writer";

/// Promotes a server, and writes to it in the same pipeline. The old master must not overwrite this, and replicas must not
/// receive it under the old replication ID.
pub(crate) fn check_promotion(run: &Run, node: usize) -> io::Result<()> {
    let (number, mark) = (&*node.to_string(), &*format!("promoted:{:?}", report::elapsed()));
    let mut clients: Vec<Client> =
        run.servers.all().map(|node| run.servers.connect(node)).collect::<Result<_, _>>()?;
    let commands: [&[&str]; 5] = [
        &["REPLICAOF", "NO", "ONE"],
        &["MULTI"],
        &["MSET", WRITER, number, mark, "yes"],
        &["INFO", "replication"],
        &["EXEC"],
    ];
    clients[node] = run.servers.connect_during_batch(node)?;
    clients[node].try_send_all(&commands)?;
    clients[node].try_receive()?;
    let replies: Vec<Value> =
        commands.iter().map(|_| accepted(clients[node].try_receive()?)).collect::<Result<_, _>>()?;
    let (_, promoted) = with_info(&replies[4])?;
    // In a chain, the next server is the replica.
    for other in run.servers.all().cycle().skip(node + 1).take(clients.len() - 1) {
        let (value, info) = read(&mut clients[other], mark)?;
        if value.bytes().is_some() && info.text("master_replid") == promoted.text("master_replid2") {
            violation(&format!(
                "server {other} has a write of the new master {node} under the old replication ID"
            ));
        }
    }
    let (writer, info) = read(&mut clients[node], WRITER)?;
    let is_same_history = info.text("master_replid") == promoted.text("master_replid");
    if is_same_history && writer.to_string() != number && !run.plan.deletes_any_keys() {
        violation(&format!("server {node} has applied a write of server {writer} after REPLICAOF NO ONE"));
    }
    Ok(())
}

/// Reads a key, and the state of the replication at the same moment.
fn read(client: &mut Client, key: &str) -> io::Result<(Value, Info)> {
    with_info(&transaction(client, &[&["GET", key], &["INFO", "replication"]])?)
}

fn with_info(exec: &Value) -> io::Result<(Value, Info)> {
    let [reply, info] = exec.items() else { return fail("the transaction was aborted") };
    Ok((reply.clone(), Info::from(info.clone())))
}
