//! Translates the nodes' replies into the observation from which the diagnosis is made.

use super::{DeploymentLayout, DiscoveredNode};
use crate::diagnosis::observation::{
    Attendance, Contact, Electorate, Fault, Observation, ObservedNode, ObservedShard,
};
use crate::group::voter_of;
use crate::in_sync::{InSyncStatus, SyncReplicationInfo};
use crate::overview::{DeploymentKind, NodeRole, NodeState, ShardOverview};
use crate::protection::FailoverProtection;
use crate::sample::NodeSample;
use crate::sentinel::{MonitoredMasterView, SentinelReplies, address_of, has_flag};
use crate::target::{PollFailure, PollTarget, PollTargetsByAddress};
use client::topology::ClusterNode;
use client::{ClientError, InfoReply, MasterLinkStatus, attribute, printable};
use common::table;
use recovery::RestartWaitReason;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::ErrorKind;

/// Sentinels and replicas send something every second, so a node that is connected has been heard within this time.
const RECENT_REPLY_MS: u64 = 3000;

impl DiscoveredNode {
    /// Returns the state that follows from the node's own answer or from the lack of one, and the reason for it.
    pub fn own_state(&self, targets: &PollTargetsByAddress, now_ms: u64) -> (NodeState, Option<String>) {
        let fault = self.absence.clone().map(|(_, reason)| (NodeState::Down, reason));
        match (fault.or_else(|| self.target(targets)?.trouble(now_ms)), self.sample(targets), self.report) {
            (Some((state, reason)), ..) => (state, Some(reason)),
            (_, Some(sample), _) => state_of(&sample.info),
            (.., Some(report)) if report.is_online => {
                (NodeState::Up, Some("as reported by its master".to_owned()))
            }
            (.., Some(_)) => (NodeState::Syncing, None),
            _ => (NodeState::Connecting, None),
        }
    }
}

/// Returns the state of a node that answers.
fn state_of(info: &InfoReply) -> (NodeState, Option<String>) {
    let progress =
        |name| Some(format!("{:.0}% done", info.text(name).parse::<f64>().ok()?.clamp(0.0, 100.0)));
    if info.is_loading() {
        (NodeState::Loading, progress("loading_loaded_perc"))
    } else if info.is_syncing() {
        let bytes = info.number("master_sync_read_bytes");
        (NodeState::Syncing, bytes.map(|bytes| format!("{} received", table::bytes(bytes))))
    } else if info.link() == Some(MasterLinkStatus::Down) {
        let lost_data = info.refuses_master().then_some("the master has lost its data");
        let reason = Some(info.text("master_link_down_reason")).filter(|reason| !reason.is_empty());
        (NodeState::NoLink, lost_data.or(reason).map(printable))
    } else {
        (NodeState::Up, None)
    }
}

impl DeploymentLayout {
    pub(super) fn observe(&self, targets: &PollTargetsByAddress, now_ms: u64) -> Observation {
        let mut observer = Observer { layout: self, targets, nodes: Vec::new(), index: HashMap::new() };
        let is_group = observer.sentinel_views().any(|(_, view)| view.group().is_some());
        self.members().for_each(|member| observer.add(member, is_group, now_ms));
        self.members().for_each(|member| observer.add_contacts(member));
        let voters = self.shards.iter().filter(|shard| !shard.slots.is_empty());
        let voters = Vec::from_iter(voters.filter_map(|shard| observer.find(&shard.nodes.first()?.id)));
        let masters = (!voters.is_empty()).then(|| Electorate { needed: voters.len() / 2 + 1, voters });
        Observation {
            kind: self.kind,
            is_group,
            shards: self.shards.iter().map(|shard| observer.shard(shard, masters.as_ref())).collect(),
            nodes: observer.nodes,
            is_cluster_down: self.is_down_for_most(targets),
            lockout: self.lockout(targets).map(|(_, text)| text),
        }
    }

    /// Whether a majority of the responding nodes report that the cluster is down.
    pub(crate) fn is_down_for_most(&self, targets: &PollTargetsByAddress) -> bool {
        let samples = || self.members().filter_map(|member| member.sample(targets));
        let is_down = |sample: &&NodeSample| sample.cluster.is_some() && !sample.is_cluster_ok();
        2 * samples().filter(is_down).count() > samples().count()
    }

    /// Returns the nodes that cannot authenticate on the cluster bus although others require it, and a message.
    pub(crate) fn lockout(&self, targets: &PollTargetsByAddress) -> Option<(Vec<String>, String)> {
        let (mut stock, mut requiring) = (Vec::new(), Vec::new());
        for member in self.members() {
            let Some(sample) = member.sample(targets) else { continue };
            if !sample.info.is_balas() && !sample.info.text("redis_version").is_empty() {
                stock.push(member.address.to_string());
            } else if sample.view.as_ref().is_some_and(|view| view.bus.text("bus_auth_required") == "1") {
                requiring.push(member.address.to_string());
            }
        }
        let text = format!(
            "the cluster bus is closed to {}, because Redis and Valkey cannot authenticate on it. Set 'cluster-auth optional' on {}",
            table::listed(&stock),
            table::listed(&requiring)
        );
        (!stock.is_empty() && !requiring.is_empty()).then_some((stock, text))
    }
}

struct Observer<'a> {
    layout: &'a DeploymentLayout,
    targets: &'a PollTargetsByAddress,
    nodes: Vec<ObservedNode>,
    /// The index of each node, by its ID in the layout and, for a Sentinel, also by its run ID.
    index: HashMap<String, usize>,
}

impl<'a> Observer<'a> {
    fn find(&self, id: &str) -> Option<usize> {
        self.index.get(id).copied()
    }

    /// Finds the server or Sentinel in an entry of a Sentinel's reply.
    fn find_entry(&self, entry: &InfoReply) -> Option<usize> {
        self.find(entry.text("runid")).or_else(|| self.find(&address_of(entry).to_string()))
    }

    fn sentinel_views(
        &self,
    ) -> impl Iterator<Item = (&'a SentinelReplies, &'a MonitoredMasterView)> + use<'a> {
        let targets = self.targets;
        let replies =
            self.layout.sentinels.iter().filter_map(|member| member.sample(targets)?.sentinel.as_ref());
        replies.flat_map(|replies| replies.views.iter().map(move |view| (replies, view)))
    }

    fn add(&mut self, member: &DiscoveredNode, is_group: bool, now_ms: u64) {
        let node = self.node(member, now_ms);
        // A voter and its server are one process, and so one node, unless only one of them answers.
        let mut servers = self.layout.shards.iter().flat_map(|shard| &shard.nodes).filter(|_| is_group);
        let server = servers.find(|server| voter_of(&server.address) == member.address);
        let server = server.and_then(|server| self.find(&server.id));
        let at = server.filter(|at| self.nodes[*at].answers() == node.answers()).unwrap_or_else(|| {
            self.nodes.push(node);
            self.nodes.len() - 1
        });
        self.nodes[at].ids.push(member.id.clone());
        let run_id =
            member.sample(self.targets).and_then(|sample| Some(sample.sentinel.as_ref()?.id.clone()));
        self.index.extend(run_id.into_iter().chain([member.id.clone()]).map(|id| (id, at)));
    }

    fn node(&self, member: &DiscoveredNode, now_ms: u64) -> ObservedNode {
        let (state, reason) = member.own_state(self.targets, now_ms);
        let (target, sample) = (member.target(self.targets), member.sample(self.targets));
        let last = target.and_then(PollTarget::last);
        let error = target.and_then(PollTarget::failure).and_then(|failure| match failure {
            PollFailure::Error(error) => Some(error),
            PollFailure::Late => None,
        });
        let line = self.layout.view.view.by_id(&member.id);
        let was_master = line.map_or(last.is_some_and(|last| last.info.is_master()), ClusterNode::is_master);
        let has_failed = |name| sample.is_some_and(|sample| sample.info.text(name) == "err");
        let is_standalone = self.layout.kind == DeploymentKind::Standalone;
        ObservedNode {
            address: member.address.to_string(),
            role: member.role,
            is_former_master: member.role == NodeRole::Replica && was_master,
            symptom: member.absence.as_ref().map(|(fault, _)| *fault).or_else(|| symptom(state, error)),
            reason,
            was_connected: last.is_some() || matches!(error, Some(ClientError::NoAnswer { .. })),
            has_failed: member.has_failed,
            has_disk_error: has_failed("aof_last_write_status") || has_failed("rdb_last_bgsave_status"),
            attendance: sample.filter(|_| is_standalone).and_then(|sample| attendance(&sample.info)),
            ..ObservedNode::default()
        }
    }

    fn add_contacts(&mut self, member: &DiscoveredNode) {
        let Some((at, sample)) = self.find(&member.id).zip(member.sample(self.targets)) else { return };
        let peers = sample.view.iter().flat_map(|own| own.view.members());
        let mut found =
            Vec::from_iter(peers.map(|peer| (self.find(&peer.id), Contact::of_cluster_node(peer))));
        for view in
            sample.sentinel.iter().flat_map(|replies| &replies.views).filter(|view| !view.is_joining())
        {
            // A voter in doubt flags even a running master as down.
            let master = (!view.is_in_doubt()).then_some(&view.master);
            let entries = master.into_iter().chain(&view.replicas).chain(&view.sentinels);
            found.extend(entries.map(|entry| (self.find_entry(entry), contact_of(entry))));
        }
        let master = sample.info.master().map(|master| master.to_string());
        if let Some(id) = master.filter(|id| self.index.contains_key(id)) {
            self.nodes[at].linked_to = self.find(&id).filter(|_| sample.info.is_linked());
            // The Sentinel rules report a replica that follows the wrong server, which explains its link.
            let is_head = self.layout.shards.iter().any(|shard| shard.nodes[0].id == id);
            let is_astray = self.layout.kind == DeploymentKind::Sentinel && !is_head;
            self.nodes[at].symptom.take_if(|symptom| is_astray && *symptom == Fault::Unlinked);
        }
        let contacts: &mut BTreeMap<_, _> = &mut self.nodes[at].contacts;
        for (peer, contact) in found {
            let Some(peer) = peer.filter(|peer| *peer != at) else { continue };
            contacts.entry(peer).and_modify(|known| *known = contact.max(*known)).or_insert(contact);
        }
    }

    /// `masters` are the voters of a cluster.
    fn shard(&self, shard: &ShardOverview<DiscoveredNode>, masters: Option<&Electorate>) -> ObservedShard {
        let views = self.sentinel_views().filter(|(_, view)| shard.name == Some(printable(view.name())));
        let views = Vec::from_iter(views);
        let is_forming = !views.is_empty() && views.iter().all(|(_, view)| view.is_joining());
        let has_data = masters.is_none() || !shard.slots.is_empty();
        let head =
            shard.nodes.first().filter(|head| head.role == NodeRole::Master && has_data && !is_forming);
        let info = |member: &DiscoveredNode| Some(&member.sample(self.targets)?.info);
        let replicas = || shard.nodes.iter().filter(|member| member.role == NodeRole::Replica);
        let has =
            |status| replicas().filter_map(info).any(|info| SyncReplicationInfo::of(info).status == status);
        let newest = replicas().filter_map(|member| Some((info(member)?.offset(), member)));
        ObservedShard {
            slots: shard.slots.clone(),
            master: head.and_then(|head| self.find(&head.id)),
            replicas: replicas().filter_map(|member| self.find(&member.id)).collect(),
            electorate: masters.cloned().or_else(|| self.sentinel_electorate(&views)),
            is_waiting: head.and_then(info).is_some_and(is_waiting),
            is_unconfirmed: head.and_then(info).is_some_and(is_unconfirmed),
            hears_no_replica: head.and_then(info).is_some_and(hears_no_replica),
            needs_replicas: head.and_then(info).is_some_and(|info| {
                info.number("min_slaves_good_slaves") == Some(0)
                    || SyncReplicationInfo::of(info).status == InSyncStatus::TooFew
            }),
            newest_replica: newest
                .max_by_key(|(offset, _)| *offset)
                .and_then(|(_, member)| self.find(&member.id)),
            lacks_in_sync_replica: has(InSyncStatus::Outside) && !has(InSyncStatus::Member),
        }
    }

    /// Returns the Sentinels that monitor a master, according to the one that knows the most.
    fn sentinel_electorate(&self, views: &[(&SentinelReplies, &MonitoredMasterView)]) -> Option<Electorate> {
        let (owner, view) = views.iter().max_by_key(|(_, view)| view.sentinel_count())?;
        let voters = view.sentinels.iter().map(|entry| self.find_entry(entry)).chain([self.find(&owner.id)]);
        Some(Electorate {
            voters: voters.collect::<Option<BTreeSet<usize>>>()?.into_iter().collect(),
            needed: view.quorum().max(view.sentinel_count() / 2 + 1),
        })
    }
}

fn symptom(state: NodeState, error: Option<&ClientError>) -> Option<Fault> {
    Some(match (state, error) {
        (NodeState::Up | NodeState::Connecting | NodeState::Partitioned | NodeState::Failed, _) => {
            return None;
        }
        (NodeState::Down, Some(ClientError::Unreachable(cause))) => match cause.kind() {
            ErrorKind::TimedOut | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable => Fault::Silent,
            // The TLS handshake has failed.
            ErrorKind::InvalidData => Fault::Refused,
            _ => Fault::Stopped,
        },
        (NodeState::NoAnswer, _) | (_, Some(ClientError::NoHandshake { .. })) => Fault::Silent,
        (NodeState::Refused, _) | (_, Some(ClientError::Protocol(_))) => Fault::Refused,
        (NodeState::Down, _) => Fault::Stopped,
        (NodeState::Busy, _) => Fault::Busy,
        (NodeState::Loading, _) => Fault::Loading,
        (NodeState::Syncing, _) => Fault::Syncing,
        (NodeState::NoLink, _) => Fault::Unlinked,
    })
}

/// Reads the entry of a server or another Sentinel in a Sentinel's reply.
fn contact_of(entry: &InfoReply) -> Contact {
    let (replied_ms, succeeded_ms) = (entry.number("last-ping-reply"), entry.number("last-ok-ping-reply"));
    let is_recent = replied_ms.is_some_and(|ms| ms <= RECENT_REPLY_MS);
    match (has_flag(entry, "s_down"), has_flag(entry, "disconnected")) {
        (true, _) if is_recent && replied_ms < succeeded_ms => Contact::Rejected,
        // A Sentinel also flags a master that answers, but reports the wrong role.
        (true, false) if is_recent && succeeded_ms < entry.number("down-after-milliseconds") => {
            Contact::Reached
        }
        (true, _) => Contact::Missed,
        (false, true) => Contact::Connecting,
        (false, false) => Contact::Reached,
    }
}

/// Returns `None` if the server knows of no Sentinels.
pub(super) fn attendance(info: &InfoReply) -> Option<Attendance> {
    let count = |name| attribute(info.text("sentinel_quorum_missing"), ',', name)?.parse().ok();
    let too_few =
        count("heard").zip(count("needed")).map(|(heard, needed)| Attendance::TooFew { heard, needed });
    too_few.or((!info.text("sentinel_watch").is_empty()).then_some(Attendance::Enough))
}

fn hears_no_replica(master: &InfoReply) -> bool {
    let mut silences =
        master.numbered("slave").filter_map(|(_, line)| attribute(line, ',', "lag")?.parse::<u64>().ok());
    silences.all(|seconds| seconds.saturating_mul(1000) > RECENT_REPLY_MS)
}

fn is_unconfirmed(master: &InfoReply) -> bool {
    FailoverProtection::of(master).is_some_and(|protection| protection.is_unconfirmed())
}

fn is_waiting(master: &InfoReply) -> bool {
    is_unconfirmed(master)
        || SyncReplicationInfo::of(master).status == InSyncStatus::Waiting
        || !master.text(RestartWaitReason::FIELD).is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loading_and_syncing_are_states() {
        let state = |info| state_of(&InfoReply::parse(info));
        assert_eq!(
            state("loading:1\nloading_loaded_perc:41.70"),
            (NodeState::Loading, Some("42% done".into()))
        );
        assert_eq!(state("master_link_status:down\nmaster_sync_in_progress:1").0, NodeState::Syncing);
        assert_eq!(state("master_link_status:down").0, NodeState::NoLink);
        assert_eq!(state("loading:0\nmaster_link_status:up").0, NodeState::Up);
    }

    #[test]
    fn a_server_that_replies_with_errors_is_not_missed() {
        let contact = |flags, replied_ms, succeeded_ms| {
            let entry =
                format!("flags:{flags}\nlast-ping-reply:{replied_ms}\nlast-ok-ping-reply:{succeeded_ms}");
            contact_of(&InfoReply::parse(&entry))
        };
        assert_eq!(contact("slave,s_down", 400, 9000), Contact::Rejected);
        assert_eq!(contact("slave,s_down", 1400, 1400), Contact::Missed);
        assert_eq!(contact("slave,s_down", 8000, 9000), Contact::Missed);
        assert_eq!(contact("slave,disconnected", 400, 400), Contact::Connecting);
    }
}
