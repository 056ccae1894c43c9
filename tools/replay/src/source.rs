//! Finds the nodes to record, and opens two connections to each. One reads MONITOR, and the other watches the node's memory.

use crate::args::RecordArgs;
use crate::recording::{LineText, Manifest};
use backup::SourceDeployment;
use client::{Address, Client, ClientError, ConnectConfig, InfoReply, attribute};
use command_table::secrets::{self, REDACTED, SecretArgs};
use command_table::{Command, Flags};
use common::parallel::in_parallel;
use common::{Error, table};
use protocol::ArgVec;
use protocol::quoting::split_quoted;
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::net::TcpStream;
use std::os::fd::AsFd;
use std::time::Duration;

/// The memory below `maxmemory` that must stay free, unless a tenth of `maxmemory` is less.
const RESERVE_BYTES: u64 = 64 << 20;
/// The longest wait for more lines.
const READ_TIMEOUT: Duration = Duration::from_millis(100);
/// The longest wait for a reply after the recording has ended.
const FINISH_TIMEOUT: Duration = Duration::from_secs(5);
const SCRIPTS_MAX: usize = 10_000;
const SHA_LEN: usize = 40;

pub(crate) struct Node {
    pub monitor: Monitor,
    pub guard: Guard,
    /// Whether the node replicates another recorded node.
    pub is_replica: bool,
    /// Whether the node has scripts, and shows their code only if clients send it again.
    pub hides_scripts: bool,
    auth: ConnectConfig,
    first_stats: InfoReply,
}

pub(crate) struct Monitor {
    client: Client,
    /// The clients whose commands are left out.
    ignored: Vec<String>,
    /// The number of received bytes that are known to have no line ending.
    searched: usize,
    /// Whether the node has answered QUIT.
    pub has_ended: bool,
    /// The SHA1s that clients have called.
    scripts: BTreeSet<Vec<u8>>,
}

pub(crate) struct Guard {
    pub client: Client,
    monitor_id: String,
    /// The monitor's socket, which the guard can shut down while the reader waits for the disk.
    monitor_socket: TcpStream,
    pub first_info: InfoReply,
    cluster_size: Option<u64>,
    pub evicted_keys: u64,
    pub resp3_clients: Vec<String>,
}

/// Sends a command that the recorder cannot do without.
fn require(client: &mut Client, command: &[&str]) -> Result<String, Error> {
    client.ask(command)?.map(|reply| reply.text()).map_err(|refusal| {
        Error::Usage(format!(
            "{refusal}\nRecording needs Redis 6.2 or later, with MONITOR, INFO, CLIENT INFO and CLIENT LIST under \
             their own names. An ACL user needs +monitor +info +client|info +client|list"
        ))
    })
}

fn client_field<'a>(line: &'a str, name: &str) -> &'a str {
    attribute(line.trim_end(), ' ', name).unwrap_or_default()
}

fn is_sentinel(client_name: &[u8]) -> bool {
    client_name.starts_with(b"sentinel-")
        && (client_name.ends_with(b"-cmd") || client_name.ends_with(b"-pubsub"))
}

/// Connects to all nodes. Also returns a note for each node that cannot be recorded.
pub(crate) fn connect_all(
    deployment: &mut SourceDeployment,
    args: &RecordArgs,
) -> Result<(Vec<Node>, Vec<String>), Error> {
    let masters = deployment.masters()?;
    let auth = deployment.auth().with_timeout(Duration::from_secs(args.timeout.into()));
    let mut nodes = in_parallel(&masters, |master| connect(master, &auth, false))?;
    let roots = nodes.iter().filter(|node| node.guard.first_info.link().is_some());
    let mut notes = Vec::from_iter(roots.map(|node| {
        format!("{} is a replica, so the reads on its master are missing.", node.guard.client.address())
    }));
    let mut searched = 0;
    // A replica can have replicas too.
    while searched < nodes.len() {
        let replicas = nodes[searched..].iter().flat_map(|node| node.guard.first_info.replicas());
        let found = in_parallel(replicas, |replica| {
            let address = &replica.address;
            Ok(match (args.no_replicas, replica.is_online) {
                (true, _) => Err(Error::refused(address, "was left out with --no-replicas")),
                (_, false) => Err(Error::not_ready(address, "is still synchronizing")),
                _ => connect(address, &auth, true),
            })
        })?;
        searched = nodes.len();
        for node in found {
            match node {
                Ok(node)
                    if nodes
                        .iter()
                        .any(|known| known.guard.client.address() == node.guard.client.address()) =>
                {
                    let error = Error::refused(node.guard.client.address(), "is announced by two nodes");
                    notes.push(replica_note(error, args)?)
                }
                Ok(node) => nodes.push(node),
                Err(error) => notes.push(replica_note(error, args)?),
            }
        }
    }
    Ok((nodes, notes))
}

/// Turns the failure of a replica into a note, unless the user requires all replicas.
pub(crate) fn replica_note(error: Error, args: &RecordArgs) -> Result<String, Error> {
    if args.replicas { Err(error) } else { Ok(format!("The reads on a replica are missing: {error}")) }
}

fn connect(address: &Address, auth: &ConnectConfig, is_replica: bool) -> Result<Node, Error> {
    let mut client = Client::open(address, auth)?;
    let mut ignored = vec![client_field(&require(&mut client, &["CLIENT", "INFO"])?, "addr").to_owned()];
    let clients = require(&mut client, &["CLIENT", "LIST"])?;
    let addresses = |has: fn(&str) -> bool| {
        clients.lines().filter(move |line| has(line)).map(|line| client_field(line, "addr").to_owned())
    };
    ignored.extend(addresses(|line| client_field(line, "flags").contains('M')).filter(|_| is_replica));
    ignored.extend(addresses(|line| is_sentinel(client_field(line, "name").as_bytes())));
    let first_info = InfoReply::parse(&require(&mut client, &["INFO"])?);
    if is_replica && !first_info.is_linked() {
        return Err(Error::not_ready(address, "is not connected to its master"));
    }
    let hides_scripts = first_info.number("number_of_cached_scripts") != Some(0)
        && client
            .call(&["SCRIPT", "SHOW", &"0".repeat(SHA_LEN)])
            .is_err_and(|error| error.code() != "NOSCRIPT");
    let first_stats = client.info_section("commandstats")?;

    // After Ctrl-C, this connection still reads the lines that are on their way.
    let mut auth = auth.clone();
    auth.socket.is_canceled = None;
    let mut monitor = Client::open(address, &auth)?;
    let socket = monitor.connection().socket().as_fd().try_clone_to_owned();
    let guard = Guard {
        monitor_id: client_field(&require(&mut monitor, &["CLIENT", "INFO"])?, "id").to_owned(),
        monitor_socket: socket.map_err(|error| ClientError::Lost(error).at(address))?.into(),
        cluster_size: if first_info.is_in_cluster() {
            client.cluster_info()?.number("cluster_size")
        } else {
            None
        },
        resp3_clients: addresses(|line| client_field(line, "resp") == "3").collect(),
        evicted_keys: 0,
        first_info,
        client,
    };
    let monitor =
        Monitor { client: monitor, ignored, searched: 0, has_ended: false, scripts: BTreeSet::new() };
    Ok(Node {
        monitor,
        guard,
        is_replica,
        hides_scripts,
        auth: auth.with_timeout(FINISH_TIMEOUT),
        first_stats,
    })
}

impl Node {
    /// Adds what MONITOR does not show to the manifest: how many commands failed, and the code of scripts.
    pub(crate) fn finish(&self, manifest: &mut Manifest) -> Result<(), Error> {
        // The guard's connection is canceled by Ctrl-C.
        let mut client = Client::open(self.guard.client.address(), &self.auth)?;
        let failures =
            |stats| attribute(stats, ',', "failed_calls").and_then(|n| n.parse().ok()).unwrap_or(0_u64);
        let last_stats = client.info_section("commandstats")?;
        for (name, stats) in last_stats.prefixed("cmdstat_") {
            let before = failures(self.first_stats.text(&format!("cmdstat_{name}")));
            if failures(stats) > before {
                *manifest.failures.entry(name.to_owned()).or_default() += failures(stats) - before;
            }
        }
        let is_needed =
            !self.hides_scripts && self.guard.first_info.number("number_of_cached_scripts") != Some(0);
        for sha in self.monitor.scripts.iter().filter(|_| is_needed) {
            if let Ok(reply) = client.ask(&[b"SCRIPT", &b"SHOW"[..], sha])?
                && let Some(code) = reply.bytes()
            {
                let is_secret = !secrets::of_script(ArgVec::from_iter([code]).as_argv(), 0).is_empty();
                let code = config::text_of(if is_secret { REDACTED } else { code });
                if !manifest.scripts.contains(&code) {
                    manifest.scripts.push(code);
                }
            }
        }
        Ok(())
    }
}

impl Monitor {
    pub(crate) fn start(&mut self, flushes_scripts: bool) -> Result<(), Error> {
        if flushes_scripts {
            // One pipeline, so that no client loads a script in between.
            self.client.connection().queue(&["SCRIPT", "FLUSH", "ASYNC"]);
            self.client.request(&["MONITOR"]).and_then(|_| self.client.reply())?;
        } else {
            require(&mut self.client, &["MONITOR"])?;
        }
        Ok(self.client.set_timeout(Some(READ_TIMEOUT))?)
    }

    /// Asks the node to close the connection after the lines that it has buffered.
    pub(crate) fn quit(&mut self) {
        self.client.connection().queue(&["QUIT"]);
        // If this fails, so does the next read.
        let _ = self.client.connection().flush();
    }

    /// Appends the lines that have arrived to `lines`, without passwords. Returns the number of client commands.
    pub(crate) fn read(&mut self, lines: &mut Vec<u8>) -> Result<u64, Error> {
        if self.searched == self.client.connection().received().len() {
            self.client.connection().poll().map_err(|error| error.at(self.client.address()))?;
        }
        let received = self.client.connection().received();
        let end = memchr::memrchr(b'\n', &received[self.searched..]).map_or(0, |at| self.searched + at + 1);
        let complete = received.split_to(end);
        self.searched = received.len();
        let (mut start, mut commands) = (0, 0);
        for end in memchr::memchr_iter(b'\n', &complete) {
            let line = complete[start..end].trim_ascii_end();
            start = end + 1;
            match line.strip_prefix(b"+").and_then(LineText::split) {
                Some(text) if self.ignored.iter().any(|client| client.as_bytes() == text.client) => {}
                Some(text)
                    if text
                        .args
                        .strip_prefix(br#""CLIENT" "SETNAME" ""#)
                        .is_some_and(|name| name.strip_suffix(b"\"").is_some_and(is_sentinel)) =>
                {
                    self.ignored.push(String::from_utf8_lossy(text.client).into_owned())
                }
                Some(text) => {
                    lines.extend_from_slice(&line[1..line.len() - text.args.len()]);
                    let mut words = text.args.split(|&byte| byte == b'"').skip(1).step_by(2);
                    let command = words.next().and_then(|name| command_table::table().find(name));
                    if command.is_some_and(|found| found.has(Flags::BY_SHA))
                        && self.scripts.len() < SCRIPTS_MAX
                    {
                        self.scripts.extend(words.next().filter(|sha| sha.len() == SHA_LEN).map(Vec::from));
                    }
                    append_redacted(lines, command, text.args).expect("writing to a vector does not fail");
                    commands += u64::from(text.client.contains(&b':'));
                }
                None if line == b"+OK" => self.has_ended = true,
                None => return Err(Error::refused(self.client.address(), "sent an invalid line to MONITOR")),
            }
        }
        Ok(commands)
    }
}

/// Appends the quoted arguments of a command. Hides what Balas hides in MONITOR, which is more than other servers do.
fn append_redacted(out: &mut Vec<u8>, command: Option<&Command>, quoted: &[u8]) -> io::Result<()> {
    let table = command_table::table();
    if let Some(command) = command
        && !(command.subcommands.is_empty() && matches!(command.spec.secrets, SecretArgs::None))
        && let Some(args) = split_quoted(quoted)
        && let Some(hidden) = table.resolve(args.as_argv()).map(|called| secrets::of(called, args.as_argv()))
        && !hidden.is_empty()
    {
        for (at, arg) in args.as_argv().iter().enumerate() {
            write!(out, "\"{}\" ", if hidden.contains(&at) { REDACTED } else { arg }.escape_ascii())?;
        }
    } else {
        out.write_all(quoted)?;
    }
    out.write_all(b"\n")
}

impl Guard {
    /// Fails if recording could harm the node, or if the node's role has changed.
    pub(crate) fn check(&mut self, args: &RecordArgs) -> Result<(), Error> {
        let info = self.client.info()?;
        let monitor = self.client.request(&["CLIENT", "LIST", "ID", &self.monitor_id])?;
        let buffered = client_field(&monitor.text(), "omem").parse().unwrap_or(0);
        let evicted = |info: &InfoReply| info.number("evicted_keys").unwrap_or(0);
        self.evicted_keys = evicted(&info).saturating_sub(evicted(&self.first_info));
        let reserve = RESERVE_BYTES.min(info.number("maxmemory").unwrap_or(0) / 10);
        let reason = if info.role() != self.first_info.role() {
            "has changed its role in a failover".to_owned()
        } else if buffered > u64::from(args.max_buffer) << 20 {
            format!("held {} for the recorder, which is more than --max-buffer", table::bytes(buffered))
        } else if let Some(free) = info.free_bytes().filter(|&free| free < reserve && !args.allow_eviction) {
            format!(
                "is only {} below maxmemory, so the buffer of MONITOR could evict keys or make writes fail. Raise \
                 maxmemory, or pass --allow-eviction",
                table::bytes(free)
            )
        } else {
            return Ok(());
        };
        Err(Error::refused(self.client.address(), reason))
    }

    /// Fails if the cluster's number of masters has changed, because the commands of a new master would be missing.
    pub(crate) fn check_shards(&mut self) -> Result<(), Error> {
        if self.cluster_size.is_some()
            && self.client.cluster_info()?.number("cluster_size") != self.cluster_size
        {
            return Err(Error::refused(
                self.client.address(),
                "reports that the cluster has gained or lost a shard",
            ));
        }
        Ok(())
    }

    /// Makes the node free the monitor's buffer.
    pub(crate) fn disconnect_monitor(&self) {
        // This fails only if the connection has already ended.
        let _ = self.monitor_socket.shutdown(std::net::Shutdown::Both);
    }
}
