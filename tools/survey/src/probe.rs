//! Queries one node on behalf of a `DeploymentSurvey`, which polls all nodes of a deployment.

use super::cluster_view::ClusterView;
use super::details::DetailSelection;
use super::inspect::{DetailCollector, UNREQUESTED_MS};
use super::link::{DENIED_PAUSE_MS, NodeConnection, OptionalReply};
use super::overview::DeploymentKind;
use super::rates::{CommandCounts, CounterHistory, CounterSample, LatencyHistogram};
use super::required_commands::RequiredCommandReport;
use super::sample::{MIGRATION_SIGNS, NodeSample};
use super::sentinel::{SentinelCapabilities, SentinelReplies};
use crate::facts::{Fact, Needs};
use crate::migration::MigrationStatus;
use crate::setup::NodeSetup;
use client::{Address, ClientError, ConnectConfig, InfoReply, Value, field};
use common::clock::Stopwatch;
use common::table::{bytes, plural};
use std::sync::Arc;

/// The maximum time between two nodes' replies for them to be comparable.
pub(crate) const SAME_POLL_MS: u64 = 500;

/// How often `INFO dashboard`, which reports the HTTP port, is fetched from a Balas node.
const DASHBOARD_PAUSE_MS: u64 = 10_000;

/// How often a live survey reads node configurations. All are read in the same poll, so that they are comparable.
const SETUP_PERIOD_MS: u64 = 10_000;

const FAILOVER_SETTINGS: [&str; 4] =
    ["requirepass", "masterauth", "min-replicas-to-write", "min-sync-replicas"];

pub struct NodeQuery {
    pub needs: Needs,
    pub request: DetailSelection,
    pub starts_key_tracking: bool,
    /// How long the CLUSTER NODES reply is cached. It is refreshed sooner if INFO or CLUSTER INFO shows a change.
    pub view_pause_ms: u64,
}

pub struct NodeSampler {
    pub link: NodeConnection,
    history: CounterHistory,
    /// The counters from only those polls that request command statistics. Per-command rates need two such samples, and
    /// `history` also contains polls without them.
    command_history: CounterHistory,
    /// The cached `INFO dashboard` reply, and when to refresh it.
    dashboard: (InfoReply, u64),
    inspector: DetailCollector,
    view: Option<CachedClusterView>,
    setup: Option<CachedSetup>,
    /// Why a Sentinel refused to list its masters, and when to retry.
    sentinel_refusal: Option<(String, u64)>,
}

struct CachedClusterView {
    view: Arc<ClusterView>,
    /// The INFO and CLUSTER INFO values that change with the topology, used to invalidate this cache entry.
    fingerprint: String,
}

struct CachedSetup {
    setup: Arc<NodeSetup>,
    /// The reason why `setup` is incomplete, if it is.
    note: Option<String>,
    /// The index of the `SETUP_PERIOD_MS` interval in which the configuration was read.
    period: u64,
}

impl NodeSampler {
    /// Creates a probe that tries `logins` in order. Requires: `logins` is not empty.
    pub fn new(address: Address, logins: Vec<ConnectConfig>, clock: Stopwatch) -> Box<NodeSampler> {
        let link = NodeConnection::new(address, logins, clock);
        Box::new(NodeSampler {
            link,
            history: CounterHistory::default(),
            command_history: CounterHistory::default(),
            dashboard: Default::default(),
            inspector: DetailCollector::default(),
            view: None,
            setup: None,
            sentinel_refusal: None,
        })
    }

    pub fn ask(&mut self, query: &NodeQuery) -> Result<NodeSample, ClientError> {
        let was_connected = self.link.is_connected();
        match self.ask_once(query) {
            // Retry on a new connection: the node may have restarted or closed the idle connection.
            Err(ClientError::Lost(_)) if was_connected => self.ask_once(query),
            outcome => outcome,
        }
    }

    fn ask_once(&mut self, query: &NodeQuery) -> Result<NodeSample, ClientError> {
        let (needs, mut outcome) = (query.needs, self.sample(query));
        if let Ok(sample @ NodeSample { error: None, .. }) = &mut outcome
            && needs.intersects(Needs::OVERVIEW | Needs::HEALTH)
            // Skip reading the configuration if even INFO was denied, because further commands would only fill the ACL
            // log.
            && !sample.info.text("run_id").is_empty()
        {
            let failure = self.add_setup(sample, needs.contains(Needs::HEALTH) || query.request.setup);
            sample.notes.extend(preserved_files_note(&sample.info));
            // A single poll has no second chance, so its reader must not take the missing setup for one without problems.
            if let Some(error) = failure.filter(|_| needs.contains(Needs::HEALTH)) {
                outcome = Err(error);
            }
        }
        // Keep the connection only if later polls or operations will use it. Keep it after BUSY too, because a busy
        // node would not accept a new login.
        if !needs.contains(Needs::CONNECTIONS) || outcome.as_ref().is_err_and(|error| error.code() != "BUSY")
        {
            self.link.close();
            self.view = None;
            self.setup = None;
            self.dashboard = Default::default();
        }
        outcome
    }

    /// Adds the node's configuration to `sample`. Users, directives, libraries and indexes are read only if `compares`
    /// is set, meaning that they will be compared between nodes. Otherwise only INFO sections are read. Returns a failure,
    /// which leaves the rest of the sample valid.
    fn add_setup(&mut self, sample: &mut NodeSample, compares: bool) -> Option<ClientError> {
        let mut failure = None;
        let period = self.link.now_ms() / SETUP_PERIOD_MS;
        let link = &mut self.link;
        self.setup.take_if(|kept| kept.period != period);
        let kept = self.setup.get_or_insert_with(|| {
            let mut note = None;
            let read = NodeSetup::read(&sample.info, &mut |words| {
                let reply = match words[0] {
                    "INFO" => link.optional(words),
                    _ if compares => link.privileged(words),
                    _ => return Ok(None),
                };
                match reply {
                    Ok(reply) => Ok(reply.map_err(|refusal| _ = note.get_or_insert(refusal.reason)).ok()),
                    Err(ClientError::Reply(_)) => Ok(None),
                    Err(error) => Err(error),
                }
            });
            if let Err(error) = &read {
                note = Some(error.to_string());
                failure = Some(error.clone());
                link.close();
            }
            CachedSetup { setup: Arc::new(read.unwrap_or_default()), note, period }
        });
        sample.setup = Arc::clone(&kept.setup);
        sample.notes.extend(kept.note.iter().map(|note| format!("not all differences are visible: {note}")));
        failure
    }

    /// Reads the facts that the query needs and that apply to this kind of node.
    fn sample(&mut self, query: &NodeQuery) -> Result<NodeSample, ClientError> {
        let needs = |needs| query.needs.contains(needs);
        if needs(Needs::OVERVIEW) && !self.link.is_connected() {
            self.link.greet()?;
        }
        let (address, own_commands) = (self.link.address.clone(), self.link.commands);
        let mut sample = NodeSample::default();
        if needs(Needs::CLUSTER) {
            sample = NodeSample::of_cluster_node(&address, &mut |words| self.link.call_guarded(words))?;
        } else {
            sample.info = if needs(Needs::OVERVIEW) {
                self.info(&mut sample.notes)?
            } else {
                self.link.info(&["INFO"])?
            };
            sample.kind = DeploymentKind::of(&sample.info);
        }
        let mut counters = CounterSample { own_commands, ..self.counters(&sample.info) };
        if needs(Needs::OVERVIEW) {
            self.add_overview(&mut sample, &mut counters, query)?;
        } else if sample.kind == DeploymentKind::Sentinel {
            let answer = sample.sentinel.insert(SentinelReplies::ask(&mut self.link, &sample.info)?);
            if needs(Needs::HEALTH) {
                answer.abilities = SentinelCapabilities::ask(&mut self.link, &sample.info)?;
            }
        } else if needs(Needs::FAILOVER) {
            sample.read_settings(&FAILOVER_SETTINGS, &mut |words| self.link.call_guarded(words))?;
            if needs(Needs::HEALTH) {
                sample.needs = RequiredCommandReport::of_server(&mut self.link, &sample.info)?;
            }
        } else if let Some(view) = sample.view.as_mut().and_then(Arc::get_mut)
            && needs(Needs::HEALTH)
            && sample.error.is_none()
        {
            view.complete(&mut self.link, &sample.info)?;
        }
        self.history.push(counters);
        (sample.metrics, sample.recent) = (self.history.metrics(), self.history.recent());
        Ok(sample)
    }

    fn counters(&self, info: &InfoReply) -> CounterSample {
        let NodeConnection { commands, errors, .. } = &self.link;
        let at_ms = self.link.now_ms();
        let info = info.clone();
        CounterSample {
            at_ms,
            info,
            own_commands: *commands,
            own_errors: errors.clone(),
            ..CounterSample::default()
        }
    }

    fn add_overview(
        &mut self,
        sample: &mut NodeSample,
        counters: &mut CounterSample,
        query: &NodeQuery,
    ) -> Result<(), ClientError> {
        sample.at_ms = counters.at_ms;
        sample.dashboard = self.dashboard(&sample.info)?;
        let mut commands = None;
        if sample.kind == DeploymentKind::Sentinel {
            self.add_sentinel(sample)?;
        } else {
            if query.request.p99 {
                match self.link.optional(&["LATENCY", "HISTOGRAM"])? {
                    Ok(reply) => counters.latency = Some(LatencyHistogram::parse_all(&reply)),
                    Err(refusal) => sample.notes.push(format!("p99 is unknown: {}", refusal.reason)),
                }
            }
            if query.request.commands {
                let reply = self.link.optional(&["INFO", "commandstats"])?;
                counters.commands = reply.as_ref().ok().map(|reply| CommandCounts::parse_all(&reply.text()));
                commands = Some(reply);
            }
            self.add_server(sample, query)?;
        }
        if query.request.commands {
            self.command_history.push(counters.clone());
        } else {
            self.command_history.forget_if_older(sample.at_ms.saturating_sub(UNREQUESTED_MS));
        }
        sample.commands = commands.map(|reply| reply.map(|_| self.command_history.commands()));
        Ok(())
    }

    fn dashboard(&mut self, info: &InfoReply) -> Result<InfoReply, ClientError> {
        let now_ms = self.link.now_ms();
        if info.is_balas() && now_ms >= self.dashboard.1 {
            let reply = self.link.optional(&["INFO", "dashboard"])?;
            let section = reply.map(|reply| InfoReply::parse(&reply.text())).unwrap_or_default();
            self.dashboard = (section, now_ms + DASHBOARD_PAUSE_MS);
        }
        Ok(self.dashboard.0.clone())
    }

    /// Returns INFO. If it is refused, returns the mode and the role from HELLO, which every user may run.
    fn info(&mut self, notes: &mut Vec<String>) -> Result<InfoReply, ClientError> {
        let refusal = match self.link.optional(&["INFO"])? {
            Ok(reply) => return Ok(InfoReply::parse(&reply.text())),
            Err(refusal) => refusal,
        };
        let hello = self.link.call(&["HELLO"])?;
        notes.push(format!("metrics are missing: {}", refusal.reason));
        let text = |name| field(&hello, name).map(Value::text).unwrap_or_default();
        let role = if text("role") == "replica" { "slave" } else { "master" };
        Ok(InfoReply::parse(&format!("redis_mode:{}\nrole:{role}", text("mode"))))
    }

    fn add_server(&mut self, sample: &mut NodeSample, query: &NodeQuery) -> Result<(), ClientError> {
        let mut request = query.request.clone();
        if sample.kind == DeploymentKind::Cluster {
            match self.link.optional(&["CLUSTER", "INFO"])? {
                Ok(reply) => sample.cluster = Some(InfoReply::parse(&reply.text())),
                Err(refusal) => {
                    sample.notes.push(format!("the cluster's state is unknown: {}", refusal.reason))
                }
            }
            // CLUSTER GETSLOTMIGRATIONS also lists up to a thousand finished migrations, so send it only if INFO
            // indicates a running one. Valkey's INFO can lag by a second.
            if MIGRATION_SIGNS.iter().any(|name| sample.info.number(name) > Some(0)) {
                sample.migrations = match self.link.optional(&["CLUSTER", "GETSLOTMIGRATIONS"])? {
                    Ok(reply) => Fact::Known(MigrationStatus::running(&reply)),
                    Err(refusal) => Fact::Refused(refusal.reason),
                };
            }
            match self.cluster_view(sample, query.view_pause_ms)? {
                Ok(view) => sample.view = view,
                Err(refusal) => sample.notes.push(format!("slots are unknown: {}", refusal.reason)),
            }
        } else {
            request.hot_slots = false;
        }
        if query.starts_key_tracking {
            self.inspector.start_key_tracking(&mut self.link)?;
        }
        sample.parts = self.inspector.read(&mut self.link, &request, &sample.info)?;
        Ok(())
    }

    fn cluster_view(
        &mut self,
        sample: &NodeSample,
        pause_ms: u64,
    ) -> OptionalReply<Option<Arc<ClusterView>>> {
        let fingerprint = fingerprint(sample);
        if let Some(kept) = &self.view
            && kept.fingerprint == fingerprint
            && sample.at_ms < kept.view.at_ms + pause_ms
        {
            return Ok(Ok(Some(Arc::clone(&kept.view))));
        }
        let mut view = match self.link.optional(&["CLUSTER", "NODES"])? {
            Ok(nodes) => ClusterView::parse(&nodes, &self.link.address, sample.at_ms),
            Err(refusal) => return Ok(Err(refusal)),
        };
        view.iter_mut().try_for_each(|view| view.complete(&mut self.link, &sample.info))?;
        let view = view.map(Arc::new);
        self.view = view.clone().map(|view| CachedClusterView { view, fingerprint });
        Ok(Ok(view))
    }

    fn add_sentinel(&mut self, sample: &mut NodeSample) -> Result<(), ClientError> {
        if let Some((note, _)) =
            self.sentinel_refusal.as_ref().filter(|(_, until_ms)| sample.at_ms < *until_ms)
        {
            sample.notes.push(note.clone());
            return Ok(());
        }
        match SentinelReplies::ask(&mut self.link, &sample.info) {
            Ok(answer) => sample.sentinel = Some(answer),
            Err(error @ ClientError::Reply(_)) => {
                let note = format!("masters are unknown: {}: {error}", self.link.address);
                let is_denied = error.code() == "NOPERM";
                self.sentinel_refusal = is_denied.then(|| (note.clone(), sample.at_ms + DENIED_PAUSE_MS));
                sample.notes.push(note);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

fn fingerprint(sample: &NodeSample) -> String {
    const CLUSTER: [&str; 6] = [
        "cluster_state",
        "cluster_slots_ok",
        "cluster_known_nodes",
        "cluster_size",
        "cluster_current_epoch",
        "cluster_my_epoch",
    ];
    let own = ["run_id", "role", "master_host", "master_port"].map(|name| sample.info.text(name));
    let cluster = sample.cluster.iter().flat_map(|cluster| CLUSTER.map(|name| cluster.text(name)));
    own.into_iter().chain(cluster).collect::<Vec<_>>().join(" ")
}

/// Describes the data files that a node has set aside in `replaced-data-*` directories, if any.
fn preserved_files_note(info: &InfoReply) -> Option<String> {
    let sets = plural(info.number("preserved_sets").filter(|sets| *sets > 0)?, "set");
    let size = bytes(info.number("preserved_bytes")?);
    let detail = match info.number("preserved_unique_sets")? {
        0 => "superseded by newer data".to_owned(),
        unique => format!("of which {unique} will not expire"),
    };
    Some(format!(
        "{sets} of preserved files in replaced-data-* ({size}), {detail}. 'balas change delete-preserved-data' lists and deletes them"
    ))
}
