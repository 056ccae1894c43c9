//! `--cluster backup`: saves an RDB file from each master, and writes the cluster topology to `nodes.json`.

use super::check;
use super::console::{DisplayAddress, MessageStyle, flags_text, ranges_text};
use super::session::{SubcommandContext, SubcommandError, SubcommandResult};
use crate::cluster::{ConnectedCluster, ConnectedNode, Required};
use client::snapshot::{self, SnapshotRemainder};
use client::topology::{ClusterNode, MigrationDirection};
use client::{Connection, printable};
use common::{Error, print_error};
use std::ffi::OsStr;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

/// The read timeout. While preparing its snapshot, a healthy master sends a newline every second.
const SILENCE_MAX: Duration = Duration::from_secs(120);

pub(super) fn run(session: &SubcommandContext) -> SubcommandResult {
    let console = session.console;
    let dir = Path::new(OsStr::from_bytes(&session.args[1]));
    let cluster = &mut session.load(&session.address(0)?, Required::View)?;
    let problems = check::count_problems(session, cluster, true)?;
    save(session, cluster, dir, problems).map_err(|failure| {
        console.report(&failure);
        console.fail("[ERR] Failed to back cluster!")
    })?;
    if problems > 0 {
        console.warn(
            "*** The check above found problems in the cluster. Review them before you restore this \
            backup.",
        );
    }
    console.ok(format_args!("Backup created into: {}", session.arg(1)));
    Ok(())
}

fn save(
    session: &SubcommandContext,
    cluster: &mut ConnectedCluster,
    dir: &Path,
    problems: usize,
) -> SubcommandResult {
    for member in cluster.members.iter_mut().filter(|member| member.node.is_master()) {
        let ClusterNode { address, id, .. } = &member.node;
        session.console.step(format_args!("Node {} -> Saving RDB...", DisplayAddress(address)));
        // The host and ID come from a remote node. Replace slashes so that the path cannot escape the backup directory.
        let path =
            dir.join(format!("redis-node-{}-{}-{id}.rdb", address.host, address.port).replace('/', "_"));
        write_file(&path, |file| download(member, file, &path))?;
    }
    let path = dir.join("nodes.json");
    session.console.write_styled(
        MessageStyle::Step,
        format_args!("Saving cluster configuration to: {}\n", path.display()),
    );
    let nodes: Vec<String> = cluster.members.iter().map(|member| node_json(&member.node, problems)).collect();
    write_file(&path, |file| {
        Ok(write!(file, "[\n{}\n]", nodes.join(",\n")).map_err(|error| Error::file("write", &path, error))?)
    })
}

/// Writes a file atomically, so that an existing file is replaced only once the new content is complete.
fn write_file(path: &Path, write: impl FnOnce(&mut dyn Write) -> SubcommandResult) -> SubcommandResult {
    let failed = |error| Error::file("write", path, error);
    let dir = path.parent().unwrap_or(path);
    std::fs::metadata(dir).map_err(failed)?;
    let mut file = tempfile::NamedTempFile::new_in(dir).map_err(failed)?;
    if let Ok(old) = std::fs::metadata(path) {
        file.as_file().set_permissions(old.permissions()).map_err(failed)?;
    }
    write(&mut file)?;
    file.as_file().sync_all().map_err(failed)?;
    file.persist(path).map_err(|error| failed(error.error))?;
    Ok(())
}

/// Gets a snapshot with SYNC. The connection cannot be used afterwards.
fn download(member: &mut ConnectedNode, file: &mut dyn Write, path: &Path) -> SubcommandResult {
    member.client.set_timeout(Some(SILENCE_MAX))?;
    let connection = member.client.connection();
    let address = &member.node.address;
    // Request only the RDB file, or the node would buffer its replication stream for us. Old versions reject the
    // option, which is harmless.
    connection.call(&["REPLCONF", "rdb-only", "1"]).map_err(|error| error.at(address))?;
    connection.queue(&["SYNC"]);
    connection.flush().map_err(|error| error.at(address))?;
    let receive = |connection: &mut Connection| connection.read().map_err(|error| error.at(address));
    let header = snapshot::read_line(connection, receive)?;
    let Some(mut payload @ SnapshotRemainder::Sized(len)) = SnapshotRemainder::parse(&header) else {
        return Err(SubcommandError::usage(format!("SYNC with master failed: {}", printable(header.trim()))));
    };
    print_error!("SYNC sent to master, writing {len} bytes to '{}'", path.display());
    while let Some(piece) = payload.read(connection, usize::MAX, receive)? {
        file.write_all(&piece).map_err(|error| Error::file("write", path, error))?;
    }
    print_error!("Transfer finished with success.");
    Ok(())
}

/// Returns an element of `nodes.json` in the layout of `redis-cli`.
fn node_json(node: &ClusterNode, problems: usize) -> String {
    let quoted = |text: &str| serde_json::Value::from(text).to_string();
    let mut fields = vec![
        ("name", quoted(&node.id)),
        ("host", quoted(&node.address.host)),
        ("port", node.address.port.to_string()),
        ("replicate", node.master.as_deref().map_or("null".into(), quoted)),
        ("slots", format!("[{}]", ranges_text(&node.slots).replace('-', ","))),
        ("slots_count", node.slot_count().to_string()),
        ("flags", quoted(&flags_text(node))),
        ("current_epoch", node.config_epoch.to_string()),
    ];
    fields.extend((problems > 0).then(|| ("cluster_errors", problems.to_string())));
    for (name, direction) in
        [("migrating", MigrationDirection::Migrating), ("importing", MigrationDirection::Importing)]
    {
        let open = node.open_slots.iter().filter(|open| open.direction == direction);
        let pairs: Vec<String> =
            open.map(|open| format!("\"{}\": {}", open.slot, quoted(&open.peer))).collect();
        fields.extend((!pairs.is_empty()).then(|| (name, format!("{{{}}}", pairs.join(",")))));
    }
    let lines: Vec<String> = fields.iter().map(|(name, value)| format!("    \"{name}\": {value}")).collect();
    format!("  {{\n{}\n  }}", lines.join(",\n"))
}
