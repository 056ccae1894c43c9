//! The format of nodes.conf, which stores what a node knows about its cluster.
//!
//! ```text
//! <id> <ip>:<port>@<bus-port>[,<hostname>][,<aux>=<value>…] <flags> <master|-> <ping-sent> <pong-recv>
//!      <config-epoch> <connected|disconnected> [<slot>|<first>-<last>|[<slot>->-<id>]|[<slot>-<-<id>]]…
//! vars currentEpoch <n> lastVoteEpoch <n> [openVote <id>]… [inSyncSet <set>]… [pledge <pledge>]… [leavingMember <id>]…
//!      [allKnowReelection 1] [transfer <migration>]… [discardedSlots <first>-<last>,…] [masterImport <slot>:<id>]…
//!      [knowsImports 1] [formerMaster 1] [withPassword <id>]…
//! ```
//!
//! Redis 7.2 added the aux fields. This module reads lines with or without them, and writes the 7.2 format. Redis 7.0
//! treats the aux fields as a host name, and drops them after the first heartbeats. Addresses are only hints: a node
//! with a known ID is accepted even if its address has changed.
//!
//! Valkey's aux fields for [client-facing addresses](ClientFacingInfo) are read but not written, because Redis rejects
//! a file with unknown fields. Nothing is lost, since every heartbeat carries these values.
//!
//! CLUSTER NODES returns the same lines without aux fields.

use crate::flags::NodeFlags;
use crate::for_clients::ClientFacingInfo;
use crate::id::{Epoch, NodeAddress, NodeId, NodeIp, ShardId};
use crate::in_sync::{InSyncSet, VotePledge};
use crate::transfer::SlotTransfer;
use protocol::Slot;
use protocol::slot_set::SlotSet;
use std::fmt::{self, Write};

/// The default difference between the bus port and the client port.
const BUS_PORT_OFFSET: u16 = 10_000;

/// The content of nodes.conf.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodesConf {
    /// The nodes, in file order. Exactly one is flagged MYSELF.
    pub nodes: Vec<NodeRecord>,
    pub current_epoch: Epoch,
    pub last_vote_epoch: Epoch,
    /// The candidates that received this node's vote and may still win. Redis ignores this variable.
    pub open_votes: Vec<NodeId>,
    /// The newest in-sync set (the nodes eligible for promotion) of each shard that replicates synchronously. Redis
    /// ignores this variable.
    pub in_sync_sets: Vec<InSyncSet>,
    /// The votes that may have elected a new master. While such a vote is unresolved, this node stores no in-sync set
    /// from the shard's old master. Redis ignores this variable.
    pub pledges: Vec<VotePledge>,
    /// The replicas that this master is removing from its in-sync set.
    pub leaving_members: Vec<NodeId>,
    /// Whether every node has reported that it supports re-election of a master. This is persisted because, after a
    /// restart, nodes that are down cannot repeat their reports.
    pub all_know_reelection: bool,
    /// The atomic slot migrations that involve this node's shard.
    pub transfers: Vec<SlotTransfer>,
    /// The slots whose keys were deleted after earlier atomic migrations.
    pub discarded_slots: SlotSet,
    /// The slots that this replica's master is importing key by key, each with its source.
    pub master_imports: Vec<(Slot, NodeId)>,
    /// Whether the dataset contains no keys from a migration that this node does not know about.
    pub knows_imports: bool,
    /// Whether this node lost its master role in a restart, and may take it back.
    pub is_former_master: bool,
    /// The nodes that have proved this node's password, and must do so again.
    pub with_password: Vec<NodeId>,
    /// Whether the file contains the `vars` line, which Redis always writes last. Without that line, the file is
    /// damaged or was edited, and this node may have forgotten a vote.
    pub saw_vars: bool,
}

/// One node's line in nodes.conf or CLUSTER NODES.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeRecord {
    pub id: NodeId,
    pub address: NodeAddress,
    pub hostname: String,
    pub human_nodename: String,
    pub for_clients: ClientFacingInfo,
    pub shard: Option<ShardId>,
    pub flags: NodeFlags,
    pub master: Option<NodeId>,
    pub ping_sent_ms: i64,
    pub pong_received_ms: i64,
    pub config_epoch: Epoch,
    pub connected: bool,
    pub slots: SlotSet,
    /// The slots being migrated, each with its target node. Present only in the MYSELF line.
    pub migrating: Vec<(Slot, NodeId)>,
    /// The slots being imported, each with its source node. Present only in the MYSELF line.
    pub importing: Vec<(Slot, NodeId)>,
}

/// The format of a node's line, which depends on its destination.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodeLineFormat {
    /// nodes.conf, with aux fields.
    File,
    /// A reply to CLUSTER NODES or CLUSTER REPLICAS, without aux fields.
    Client,
}

/// An error in nodes.conf.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfError {
    /// The line number, starting at 1.
    pub line: usize,
    /// The offset of the line's first byte.
    pub offset: usize,
    pub problem: NodesConfErrorKind,
}

/// The kind of an error in nodes.conf.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodesConfErrorKind {
    NotText,
    TooFewFields,
    NodeId(String),
    Address(String),
    AuxField(String),
    Flag(String),
    Number(String),
    Slot(String),
    Vars,
    /// The named variable has an invalid value.
    Value(&'static str),
    /// The number of nodes flagged MYSELF is not exactly one.
    Myself,
    /// Two lines have the same ID.
    Repeated(NodeId),
}

impl fmt::Display for ConfError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {} (offset {}): ", self.line, self.offset)?;
        match &self.problem {
            NodesConfErrorKind::NotText => f.write_str("not text"),
            NodesConfErrorKind::TooFewFields => f.write_str("fewer than eight fields"),
            NodesConfErrorKind::NodeId(word) => write!(f, "'{word}' is not a node id"),
            NodesConfErrorKind::Address(word) => write!(f, "'{word}' is not an address"),
            NodesConfErrorKind::AuxField(word) => write!(f, "'{word}' is not a valid field"),
            NodesConfErrorKind::Flag(word) => write!(f, "unknown flag '{word}'"),
            NodesConfErrorKind::Number(word) => write!(f, "'{word}' is not a number"),
            NodesConfErrorKind::Slot(word) => write!(f, "'{word}' is not a slot or slot range"),
            NodesConfErrorKind::Vars => f.write_str("vars without a value"),
            NodesConfErrorKind::Value(name) => write!(f, "invalid value of {name}"),
            NodesConfErrorKind::Myself => f.write_str("exactly one node must be flagged 'myself'"),
            NodesConfErrorKind::Repeated(id) => write!(f, "node {id} has two lines"),
        }
    }
}

impl std::error::Error for ConfError {}

impl NodesConf {
    /// Parses the content of the file. With `tls_primary` (`tls-cluster yes`), the port in an address is the TLS port.
    pub fn parse(bytes: &[u8], tls_primary: bool) -> Result<NodesConf, ConfError> {
        let mut conf = NodesConf::default();
        let mut offset = 0;
        let mut line = 0;
        for raw in bytes.split_inclusive(|&b| b == b'\n') {
            line += 1;
            let parsed = std::str::from_utf8(raw)
                .map_err(|_| NodesConfErrorKind::NotText)
                .and_then(|text| conf.parse_line(text.trim(), tls_primary));
            parsed.map_err(|problem| ConfError { line, offset, problem })?;
            offset += raw.len();
        }
        conf.check().map_err(|problem| ConfError { line, offset, problem })?;
        Ok(conf)
    }

    fn parse_line(&mut self, text: &str, tls_primary: bool) -> Result<(), NodesConfErrorKind> {
        if text.is_empty() {
            return Ok(());
        }
        let words: Vec<&str> = text.split_ascii_whitespace().collect();
        if words[0].eq_ignore_ascii_case("vars") {
            return self.parse_vars(&words[1..]);
        }
        let record = NodeRecord::parse(&words, tls_primary)?;
        if self.nodes.iter().any(|other| other.id == record.id) {
            return Err(NodesConfErrorKind::Repeated(record.id));
        }
        self.nodes.push(record);
        Ok(())
    }

    fn parse_vars(&mut self, words: &[&str]) -> Result<(), NodesConfErrorKind> {
        if !words.len().is_multiple_of(2) {
            return Err(NodesConfErrorKind::Vars);
        }
        self.saw_vars = true;
        for pair in words.as_chunks::<2>().0 {
            // Unknown variables are ignored: a later version may write them.
            if pair[0].eq_ignore_ascii_case("currentEpoch") {
                self.current_epoch = Epoch(number(pair[1])?);
            } else if pair[0].eq_ignore_ascii_case("lastVoteEpoch") {
                self.last_vote_epoch = Epoch(number(pair[1])?);
            } else if pair[0].eq_ignore_ascii_case("openVote") {
                self.open_votes.push(node_id(pair[1])?);
            } else if pair[0].eq_ignore_ascii_case("inSyncSet") {
                self.in_sync_sets
                    .push(InSyncSet::parse(pair[1]).ok_or(NodesConfErrorKind::Value("inSyncSet"))?);
            } else if pair[0].eq_ignore_ascii_case("pledge") {
                self.pledges.push(VotePledge::parse(pair[1]).ok_or(NodesConfErrorKind::Value("pledge"))?);
            } else if pair[0].eq_ignore_ascii_case("leavingMember") {
                self.leaving_members.push(node_id(pair[1])?);
            } else if pair[0].eq_ignore_ascii_case("allKnowReelection") {
                self.all_know_reelection = pair[1] == "1";
            } else if pair[0].eq_ignore_ascii_case("transfer") {
                self.transfers
                    .push(SlotTransfer::parse(pair[1]).ok_or(NodesConfErrorKind::Value("transfer"))?);
            } else if pair[0].eq_ignore_ascii_case("discardedSlots") {
                self.discarded_slots =
                    SlotSet::parse(pair[1], ',').ok_or(NodesConfErrorKind::Value("discardedSlots"))?;
            } else if pair[0].eq_ignore_ascii_case("masterImport") {
                let import = pair[1].split_once(':').and_then(|(slot, source)| {
                    Slot::new(slot.parse().ok()?).zip(NodeId::parse(source.as_bytes()))
                });
                self.master_imports.push(import.ok_or(NodesConfErrorKind::Value("masterImport"))?);
            } else if pair[0].eq_ignore_ascii_case("knowsImports") {
                self.knows_imports = pair[1] == "1";
            } else if pair[0].eq_ignore_ascii_case("formerMaster") {
                self.is_former_master = pair[1] == "1";
            } else if pair[0].eq_ignore_ascii_case("withPassword") {
                self.with_password.push(node_id(pair[1])?);
            }
        }
        Ok(())
    }

    fn check(&self) -> Result<(), NodesConfErrorKind> {
        if self.nodes.iter().filter(|node| node.flags.any(NodeFlags::MYSELF)).count() != 1 {
            return Err(NodesConfErrorKind::Myself);
        }
        Ok(())
    }

    /// Serializes the configuration in nodes.conf format.
    pub fn text(&self, tls_primary: bool) -> String {
        let mut text = String::new();
        for node in &self.nodes {
            node.write_line(&mut text, NodeLineFormat::File, tls_primary);
            text.push('\n');
        }
        let current = self.current_epoch;
        let voted = self.last_vote_epoch;
        let _ = write!(text, "vars currentEpoch {current} lastVoteEpoch {voted}");
        for candidate in &self.open_votes {
            let _ = write!(text, " openVote {candidate}");
        }
        text.extend(self.in_sync_sets.iter().map(|set| format!(" inSyncSet {set}")));
        text.extend(self.pledges.iter().map(|pledge| format!(" pledge {pledge}")));
        text.extend(self.leaving_members.iter().map(|id| format!(" leavingMember {id}")));
        text.extend(self.all_know_reelection.then_some(" allKnowReelection 1"));
        text.extend(self.transfers.iter().map(|transfer| format!(" transfer {transfer}")));
        if !self.discarded_slots.is_empty() {
            let _ = write!(text, " discardedSlots {}", self.discarded_slots.text(","));
        }
        text.extend(
            self.master_imports.iter().map(|(slot, source)| format!(" masterImport {slot}:{source}")),
        );
        text.extend(self.knows_imports.then_some(" knowsImports 1"));
        text.extend(self.is_former_master.then_some(" formerMaster 1"));
        text.extend(self.with_password.iter().map(|id| format!(" withPassword {id}")));
        text.push('\n');
        text
    }
}

impl NodeRecord {
    fn parse(words: &[&str], tls_primary: bool) -> Result<NodeRecord, NodesConfErrorKind> {
        let [id, address, flags, master, ping, pong, epoch, link, slots @ ..] = words else {
            return Err(NodesConfErrorKind::TooFewFields);
        };
        let mut record = NodeRecord {
            id: node_id(id)?,
            address: NodeAddress::default(),
            hostname: String::new(),
            human_nodename: String::new(),
            for_clients: ClientFacingInfo::default(),
            shard: None,
            flags: NodeFlags::NONE,
            master: if *master == "-" { None } else { Some(node_id(master)?) },
            ping_sent_ms: number(ping)? as i64,
            pong_received_ms: number(pong)? as i64,
            config_epoch: Epoch(number(epoch)?),
            connected: *link == "connected",
            slots: SlotSet::default(),
            migrating: Vec::new(),
            importing: Vec::new(),
        };
        for word in flags.split(',') {
            let flag = NodeFlags::from_word(word).ok_or_else(|| NodesConfErrorKind::Flag(word.to_owned()))?;
            record.flags.insert(flag);
        }
        record.parse_endpoint(address, tls_primary)?;
        slots.iter().try_for_each(|word| record.parse_slots(word))?;
        Ok(record)
    }

    /// Parses `ip:port@bus-port,hostname,aux=value…`.
    fn parse_endpoint(&mut self, text: &str, tls_primary: bool) -> Result<(), NodesConfErrorKind> {
        let bad = || NodesConfErrorKind::Address(text.to_owned());
        let mut parts = text.split(',');
        let (ip, ports) = parts.next().and_then(|part| part.rsplit_once(':')).ok_or_else(bad)?;
        let (port, bus_port) = ports.split_once('@').map_or((ports, None), |(port, bus)| (port, Some(bus)));
        let port: u16 = port.parse().map_err(|_| bad())?;
        self.address.ip = NodeIp::new(ip).ok_or_else(bad)?;
        self.address.bus_port = match bus_port {
            Some(bus_port) => bus_port.parse().map_err(|_| bad())?,
            None => port.saturating_add(BUS_PORT_OFFSET),
        };
        if tls_primary {
            self.address.tls_port = port;
        } else {
            self.address.tcp_port = port;
        }
        self.hostname = parts.next().unwrap_or_default().to_owned();
        parts.try_for_each(|part| self.parse_aux(part))
    }

    fn parse_aux(&mut self, text: &str) -> Result<(), NodesConfErrorKind> {
        let bad = || NodesConfErrorKind::AuxField(text.to_owned());
        let (name, value) = text.split_once('=').ok_or_else(bad)?;
        match name {
            "shard-id" => self.shard = Some(ShardId::parse(value.as_bytes()).ok_or_else(bad)?),
            "nodename" => self.human_nodename = value.to_owned(),
            "tcp-port" => self.address.tcp_port = value.parse().map_err(|_| bad())?,
            "tls-port" => self.address.tls_port = value.parse().map_err(|_| bad())?,
            "client-ipv4" => self.for_clients.ipv4 = NodeIp::new(value).ok_or_else(bad)?,
            "client-ipv6" => self.for_clients.ipv6 = NodeIp::new(value).ok_or_else(bad)?,
            "client-tcp-port" => self.for_clients.tcp_port = value.parse().map_err(|_| bad())?,
            "client-tls-port" => self.for_clients.tls_port = value.parse().map_err(|_| bad())?,
            "availability-zone" => self.for_clients.zone = value.to_owned(),
            // Ignore fields added by later versions, such as `replica-priority`. Heartbeats carry the same information.
            _ => {}
        }
        Ok(())
    }

    fn parse_slots(&mut self, word: &str) -> Result<(), NodesConfErrorKind> {
        let bad = || NodesConfErrorKind::Slot(word.to_owned());
        if let Some(open) = word.strip_prefix('[') {
            let open = open.strip_suffix(']').ok_or_else(bad)?;
            let moves = [("->-", &mut self.migrating), ("-<-", &mut self.importing)];
            for (arrow, list) in moves {
                if let Some((number, id)) = open.split_once(arrow) {
                    list.push((slot(number).ok_or_else(bad)?, node_id(id)?));
                    return Ok(());
                }
            }
            return Err(bad());
        }
        let (first, last) = word.split_once('-').unwrap_or((word, word));
        let first = slot(first).ok_or_else(bad)?;
        let last = slot(last).ok_or_else(bad)?;
        for n in first.get()..=last.get() {
            self.slots.insert(Slot::new(n).ok_or_else(bad)?);
        }
        Ok(())
    }

    /// Appends this record to `out` as one line, without a trailing newline.
    pub fn write_line(&self, out: &mut String, reader: NodeLineFormat, tls_primary: bool) {
        let address = &self.address;
        let (port, other_name, other_port) = if tls_primary {
            (address.tls_port, "tcp-port", address.tcp_port)
        } else {
            (address.tcp_port, "tls-port", address.tls_port)
        };
        let _ = write!(out, "{} {}:{port}@{}", self.id, address.ip, address.bus_port);
        if !self.hostname.is_empty() || reader == NodeLineFormat::File {
            let _ = write!(out, ",{}", self.hostname);
        }
        if reader == NodeLineFormat::File {
            let _ = write!(out, ",{other_name}={other_port}");
            if !self.human_nodename.is_empty() {
                let _ = write!(out, ",nodename={}", self.human_nodename);
            }
            if let Some(shard) = self.shard {
                let _ = write!(out, ",shard-id={shard}");
            }
        }
        let _ = write!(out, " {} ", self.flags);
        match self.master {
            Some(master) => out.push_str(master.as_str()),
            None => out.push('-'),
        }
        let link = if self.connected { "connected" } else { "disconnected" };
        let _ = write!(out, " {} {} {} {link}", self.ping_sent_ms, self.pong_received_ms, self.config_epoch);
        self.write_slots(out);
    }

    fn write_slots(&self, out: &mut String) {
        for range in self.slots.ranges() {
            let (first, last) = (range.start(), range.end());
            let _ = if first == last { write!(out, " {first}") } else { write!(out, " {first}-{last}") };
        }
        let leaving = self.migrating.iter().map(|(slot, id)| (*slot, "->-", *id));
        let coming = self.importing.iter().map(|(slot, id)| (*slot, "-<-", *id));
        let mut open: Vec<_> = leaving.chain(coming).collect();
        open.sort_by_key(|(slot, ..)| *slot);
        for (slot, arrow, id) in open {
            let _ = write!(out, " [{slot}{arrow}{id}]");
        }
    }
}

fn node_id(word: &str) -> Result<NodeId, NodesConfErrorKind> {
    NodeId::parse(word.as_bytes()).ok_or_else(|| NodesConfErrorKind::NodeId(word.to_owned()))
}

fn number(word: &str) -> Result<u64, NodesConfErrorKind> {
    word.parse().map_err(|_| NodesConfErrorKind::Number(word.to_owned()))
}

fn slot(word: &str) -> Option<Slot> {
    word.parse().ok().and_then(Slot::new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const A: &str = "74b9d8ae2731c44940774829ac25597016c732e7";
    const B: &str = "07c37dfeb235213a872192d90877d0cd55635b91";

    /// A file of Redis 7.0.15 with other IDs.
    fn redis_7_0_conf() -> String {
        format!(
            "{B} 127.0.0.1:30004@31004 slave {A} 0 1426238317239 4 connected\n\
             {A} 127.0.0.1:30001@31001,abc.example myself,master - 0 0 1 connected 0-5460 7000 [93-<-{B}] [94->-{B}]\n\
             vars currentEpoch 4 lastVoteEpoch 3\n"
        )
    }

    #[test]
    fn reads_the_format_of_redis_7_0() {
        let conf = NodesConf::parse(redis_7_0_conf().as_bytes(), false).unwrap();
        assert_eq!((conf.current_epoch, conf.last_vote_epoch, conf.saw_vars), (Epoch(4), Epoch(3), true));
        let me = &conf.nodes[1];
        assert_eq!(
            (me.hostname.as_str(), me.address.tcp_port, me.address.bus_port),
            ("abc.example", 30001, 31001)
        );
        assert_eq!(me.slots.ranges(), [0..=5460, 7000..=7000]);
        assert_eq!((me.importing.len(), me.migrating.len(), me.shard), (1, 1, None));
        assert_eq!(conf.nodes[0].master.unwrap().as_str(), A);
    }

    #[test]
    fn reads_and_writes_the_format_of_redis_7_2() {
        let text = format!(
            "{A} ::1:30001@31001,,tls-port=0,nodename=blue,shard-id={B} myself,master,nofailover - 0 0 1 connected 1\n\
             vars currentEpoch 4 lastVoteEpoch 3\n"
        );
        let conf = NodesConf::parse(text.as_bytes(), false).unwrap();
        assert_eq!(conf.nodes[0].human_nodename, "blue");
        assert_eq!(conf.nodes[0].address.ip.as_str(), "::1");
        assert_eq!(conf.text(false), text);
    }

    #[test]
    fn reads_the_fields_of_valkey_and_writes_a_file_that_redis_can_read() {
        let fields =
            "availability-zone=a,client-tls-port=78,client-tcp-port=77,client-ipv6=::9,client-ipv4=10.0.0.9,";
        let text = |fields: &str| {
            format!(
                "{A} ::1:30001@31001,,{fields}tls-port=0,shard-id={B} myself,master - 0 0 1 connected 1\n\
                 vars currentEpoch 4 lastVoteEpoch 3\n"
            )
        };
        let conf = NodesConf::parse(text(fields).as_bytes(), false).unwrap();
        let ClientFacingInfo { ipv4, ipv6, tcp_port, tls_port, zone } = &conf.nodes[0].for_clients;
        assert_eq!(
            (ipv4.as_str(), ipv6.as_str(), *tcp_port, *tls_port, &**zone),
            ("10.0.0.9", "::9", 77, 78, "a")
        );
        assert_eq!(conf.text(false), text(""));
    }

    #[test]
    fn reads_and_writes_the_variables_of_synchronous_shards() {
        let text = |vars: &str| {
            format!(
                "{A} ::1:30001@31001,,tls-port=0,shard-id={B} myself,master - 0 0 1 connected 1\n\
                 vars currentEpoch 4 lastVoteEpoch 3 {vars}\n"
            )
        };
        let good = text(&format!(
            "inSyncSet {B}:1:7:2:{A},{B} inSyncSet {A}:2:1:0: pledge {B}:{A}:3 leavingMember {B}"
        ));
        let conf = NodesConf::parse(good.as_bytes(), false).unwrap();
        let (a, b) = (node_id(A).unwrap(), node_id(B).unwrap());
        let shard = ShardId::parse(B.as_bytes()).unwrap();
        let stamp = crate::InSyncSetVersion { epoch: Epoch(1), version: 7 };
        assert_eq!(conf.in_sync_sets[0], InSyncSet { shard, stamp, false_failovers: 2, members: vec![a, b] });
        assert_eq!(conf.in_sync_sets[1].members, []);
        assert_eq!(conf.pledges, [VotePledge { shard, candidate: a, epoch: Epoch(3) }]);
        assert_eq!(conf.leaving_members, [b]);
        assert_eq!(conf.text(false), good);
        for (name, value) in [("inSyncSet", format!("{B}:1:7:{A}")), ("pledge", format!("{B}:{A}:x"))] {
            let error = NodesConf::parse(text(&format!("{name} {value}")).as_bytes(), false).unwrap_err();
            assert_eq!(error.problem, NodesConfErrorKind::Value(name));
        }
    }

    #[test]
    fn cluster_nodes_has_no_aux_fields() {
        let conf = NodesConf::parse(redis_7_0_conf().as_bytes(), false).unwrap();
        let mut text = String::new();
        for node in &conf.nodes {
            node.write_line(&mut text, NodeLineFormat::Client, false);
            text.push('\n');
        }
        assert_eq!(text + "vars currentEpoch 4 lastVoteEpoch 3\n", redis_7_0_conf());
    }

    #[test]
    fn errors_contain_line_and_offset() {
        let torn = &redis_7_0_conf()[..150];
        let error = NodesConf::parse(torn.as_bytes(), false).unwrap_err();
        assert_eq!((error.line, error.problem), (2, NodesConfErrorKind::TooFewFields));
        assert_eq!(error.offset, redis_7_0_conf().find('\n').unwrap() + 1);
        let other = redis_7_0_conf().replace("slave", "sleeve");
        let error = NodesConf::parse(other.as_bytes(), false).unwrap_err();
        assert_eq!((error.line, error.offset), (1, 0));
        assert_eq!(error.to_string(), "line 1 (offset 0): unknown flag 'sleeve'");
        assert_eq!(NodesConf::parse(b"", false).unwrap_err().problem, NodesConfErrorKind::Myself);
    }

    proptest! {
        #[test]
        fn damaged_files_do_not_panic(flips in proptest::collection::vec((any::<usize>(), any::<u8>()), 1..6), cut in any::<usize>()) {
            let mut bytes = redis_7_0_conf().into_bytes();
            for (at, byte) in flips {
                let at = at % bytes.len();
                bytes[at] = byte;
            }
            bytes.truncate(cut % (bytes.len() + 1));
            if let Ok(conf) = NodesConf::parse(&bytes, false) {
                let again = NodesConf::parse(conf.text(false).as_bytes(), false).unwrap();
                prop_assert_eq!(again.nodes.len(), conf.nodes.len());
            }
        }
    }
}
