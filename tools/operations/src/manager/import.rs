//! `--cluster import`: moves or copies the keys of a standalone server into a cluster.

use super::check;
use super::console::{DisplayAddress, MessageStyle, connection_error};
use super::session::{SubcommandContext, SubcommandError, SubcommandResult, at, parse_address};
use crate::cluster::{ConnectedCluster, Required};
use crate::keys::{self, KeyConflictPolicy};
use client::{Address, Client, ClientError, ConnectConfig, InfoReply, Value, printable};
use common::prompt;
use std::collections::HashMap;

pub(super) fn run(session: &SubcommandContext) -> SubcommandResult {
    let console = session.console;
    let seed = session.seed()?;
    let from = session.options.from.as_ref();
    let from = from.ok_or_else(|| {
        SubcommandError::usage("[ERR] Option '--cluster-from' is required for subcommand 'import'.")
    })?;
    let from = parse_address(from)
        .ok_or_else(|| SubcommandError::usage("[ERR] Invalid --cluster-from host. Expected host:port."))?;
    console.step(format_args!(
        "Importing data from {} to cluster {}",
        DisplayAddress(&from),
        DisplayAddress(&seed)
    ));
    let cluster = &mut session.load(&seed, Required::View)?;
    check::require_no_problems(session, cluster)?;
    let source = &mut connect(session, &from)?;
    if InfoReply::parse(&call(session, source, &["INFO"])?.text()).is_in_cluster() {
        return Err(console.fail("[ERR] The source node should not be a cluster node."));
    }
    let count = call(session, source, &["DBSIZE"])?.integer().unwrap_or(0);
    console.warn(format_args!("*** Importing {count} keys from DB 0"));
    migrate_all(session, source, cluster)
}

/// Connects to the source server. Tries plain TCP first even with `--tls`, which may apply only to the cluster.
fn connect(session: &SubcommandContext, address: &Address) -> Result<Client, SubcommandError> {
    let options = &session.options;
    let asked =
        options.from_askpass.then(|| prompt::ask_password("Please input import source node password: "));
    let auth = session.auth.clone().with_user(options.from_user.clone());
    let mut auth: ConnectConfig = auth.with_password(asked.unwrap_or_else(|| options.from_pass.clone()));
    let tls = auth.socket.tls.take();
    let greet = |auth: &ConnectConfig| {
        let mut client = Client::connect(address, auth)?;
        client.connection().call(&["PING"])?;
        // Disable the socket timeout, because MIGRATE enforces its own.
        client.connection().socket().set_timeout(None).map_err(ClientError::Lost)?;
        Ok(client)
    };
    let client = match greet(&auth) {
        Err(ClientError::NoReply(_) | ClientError::Protocol(_)) if tls.is_some() => {
            auth.socket.tls = tls;
            greet(&auth)
        }
        other => other,
    };
    client.map_err(|error| match error {
        ClientError::Reply(text) => SubcommandError::usage(format!("AUTH failed: {}", printable(text))),
        other => SubcommandError::usage(format!("{}.", connection_error(address, &other))),
    })
}

fn call<A: AsRef<[u8]>>(
    session: &SubcommandContext,
    source: &mut Client,
    command: &[A],
) -> Result<Value, SubcommandError> {
    source.call(command).map_err(|error| match error {
        ClientError::Reply(text) => session.console.fail(format_args!(
            "Source {} replied with error:\n{}",
            DisplayAddress(source.address()),
            printable(text)
        )),
        other => other.at(source.address()).into(),
    })
}

fn migrate_all(
    session: &SubcommandContext,
    source: &mut Client,
    cluster: &mut ConnectedCluster,
) -> SubcommandResult {
    let console = session.console;
    let options = &session.options;
    let owners = cluster.claims();
    let mut commands = HashMap::new();
    for master in cluster.masters() {
        let login = keys::login_for(&mut cluster.members[master], &session.auth);
        let mut command =
            keys::migrate_command(&cluster.as_known(master).address, 0, options.keys.timeout_ms, &login);
        command.extend(options.copy.then(|| b"COPY".to_vec()));
        command.extend((options.keys.on_conflict == KeyConflictPolicy::Replace).then(|| b"REPLACE".to_vec()));
        command.push(b"KEYS".to_vec());
        commands.insert(master, command);
    }
    let mut cursor = "0".to_owned();
    loop {
        let page = call(session, source, &["SCAN", &cursor, "COUNT", "1000"])?;
        let [next, keys] = page.items() else {
            return Err(console.fail("[ERR] The source node has an invalid reply to SCAN."));
        };
        for key in keys.items().iter().filter_map(Value::bytes) {
            let owner = owners[protocol::slot_of(key).index()]
                .expect("the check has found that all slots are covered");
            console.write_data(
                &[b"Migrating ", key, format!(" to {}: ", at(cluster, owner)).as_bytes()].concat(),
            );
            let command: Vec<&[u8]> = commands[&owner].iter().map(Vec::as_slice).chain([key]).collect();
            call(session, source, &command)?;
            console.write_styled(MessageStyle::Success, "OK\n");
        }
        cursor = next.text();
        if cursor == "0" {
            return Ok(());
        }
    }
}
