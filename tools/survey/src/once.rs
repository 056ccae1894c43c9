//! One-shot polling: queries each node once, with the user's timeouts, and waits for all replies.

use super::facts::Needs;
use super::layout::DiscoveredNode;
use super::layout::sentinel::{SentinelGroup, no_sentinel};
use super::rates::{INTERVAL_MIN_MS, error_counts};
use super::sample::NodeSample;
use super::target::{PollTarget, answer};
use super::{
    CheckVerdict, DeploymentCredentials, DeploymentLayout, DeploymentOverview, DeploymentSurvey,
    DetailSelection, DiscoveryState, HealthProblem, RunningMigration, Severity, health, migrations,
};
use crate::compression::savings_of;
use crate::setup::differences::SetupFinding;
use client::topology::{ClusterNode, TopologyView};
use client::{Address, Client, InfoReply};
use common::clock::pause;
use common::{Error, InterruptCounter};
use std::sync::Arc;
use std::time::Duration;

/// The overall deadline, for nodes that keep sending data and so never hit a read timeout.
const TIMEOUT: Duration = Duration::from_secs(600);

impl DeploymentSurvey {
    /// Reads what a command needs from each node of a deployment. Fails if the seed does not reply.
    pub fn read(
        seed: &Address,
        logins: &DeploymentCredentials,
        needs: Needs,
    ) -> Result<DeploymentSurvey, Error> {
        let survey = DeploymentSurvey::with_needs(seed.clone(), logins.clone(), needs).ask_once(false)?;
        if needs.contains(Needs::CLUSTER) {
            survey.view_at(seed)?;
        }
        Ok(survey)
    }

    fn ask_once(mut self, setup: bool) -> Result<DeploymentSurvey, Error> {
        self.ask_all(&DetailSelection { setup, ..DetailSelection::default() }, TIMEOUT);
        answer(&self.targets, &self.seed)?;
        Ok(self)
    }

    /// Polls again if that is necessary to measure the rates of errors and evictions.
    pub fn with_rates(self) -> Result<DeploymentSurvey, Error> {
        if self.needs_rates() { self.again() } else { Ok(self) }
    }

    /// Whether any node has ever returned an error, rejected a connection or evicted a key. If so, a second poll is
    /// needed to tell whether this is still happening.
    fn needs_rates(&self) -> bool {
        let has_counted = |info: &InfoReply| {
            error_counts(info).next().is_some()
                || ["evicted_keys", "rejected_connections"]
                    .into_iter()
                    .any(|name| info.number(name) > Some(0))
        };
        self.targets.values().filter_map(PollTarget::current).any(|sample| has_counted(&sample.info))
    }

    /// Polls again after a short delay, so that rates can be computed. Does not wait for nodes that failed to answer
    /// the first poll.
    pub fn again(mut self) -> Result<DeploymentSurvey, Error> {
        pause(INTERVAL_MIN_MS, &InterruptCounter::default())?;
        self.targets.values_mut().for_each(PollTarget::forget_answer);
        (self.discovery, self.layout) = (DiscoveryState::default(), DeploymentLayout::default());
        self.ask_once(false)
    }

    /// Returns the replies of the Sentinels and their servers. Fails if the seed is not a Sentinel.
    pub fn into_sentinels(self) -> Result<SentinelGroup, Error> {
        self.layout.sentinel_group.ok_or_else(|| no_sentinel(&self.seed))
    }

    /// Also returns a problem if the node list may be incomplete. Requires: [`Needs::OVERVIEW`].
    pub fn into_overview(mut self) -> (DeploymentOverview, Option<HealthProblem>) {
        (self.overview(&DetailSelection::default()), self.layout.doubt)
    }

    /// Returns the differences between the nodes' setups.
    pub fn setup_problems(&self) -> Vec<HealthProblem> {
        super::rules::setup::problems(&self.layout, &self.targets)
    }

    /// Describes the nodes that need more memory than their master because they compress less.
    pub fn compression_shortages(&mut self) -> Result<Vec<SetupFinding>, Error> {
        // The nodes' directives matter only for compressed lists, and reading a setup takes further permissions.
        let has_lists = |info: &InfoReply| savings_of(info).saved_list_bytes > 0;
        if self.targets.values().filter_map(PollTarget::current).any(|sample| has_lists(&sample.info)) {
            *self = DeploymentSurvey::with_needs(self.seed.clone(), self.logins.clone(), self.needs)
                .ask_once(true)?;
        }
        Ok(super::rules::compression::findings(&self.layout, &self.targets))
    }

    /// Returns the seed node's CLUSTER NODES view.
    pub fn view(&self) -> &TopologyView {
        &self.layout.view.view
    }

    /// Returns the master that has replaced `node`, which CLUSTER NODES still lists as a master until it returns.
    pub fn successor_of(&self, node: &ClusterNode) -> Option<&ClusterNode> {
        let has_node = |members: &[DiscoveredNode]| members.iter().skip(1).any(|member| member.id == node.id);
        let shard = self.layout.shards.iter().find(|shard| node.is_master() && has_node(&shard.nodes))?;
        self.view().by_id(&shard.nodes[0].id)
    }

    /// Returns the CLUSTER NODES view of the node at `address`.
    pub fn view_at(&self, address: &Address) -> Result<&TopologyView, Error> {
        let view = answer(&self.targets, address)?.view.as_ref();
        view.map(|own| &own.view).ok_or_else(|| Error::invalid_view(address))
    }

    /// Returns a cluster node's replies, or an error if they are incomplete.
    pub fn sample(&self, node: &ClusterNode) -> Result<&NodeSample, Error> {
        let sample: &NodeSample = answer(&self.targets, &node.address)?;
        sample.complete_view(&node.address).map(|_| sample)
    }

    /// Returns the problems of a cluster or a standalone server, the most severe first.
    ///
    /// Requires: [`Needs::OVERVIEW`], or [`Needs::CLUSTER`] with [`Needs::HEALTH`].
    pub fn problems(&self) -> Vec<HealthProblem> {
        if let Some(problem) = super::rules::outsider::problem(self) {
            return vec![problem];
        }
        let mut problems =
            health::overview(&self.layout, &self.targets, None, self.clock.elapsed_ms()).problems;
        let answering = self.view().members().filter(|node| answer(&self.targets, &node.address).is_ok());
        let incomplete = answering.filter_map(|node| self.sample(node).err());
        problems.extend(
            incomplete
                .map(|error| Severity::Warning.problem(error.to_string()).with(CheckVerdict::Unsettled)),
        );
        problems
    }

    pub fn migrations(&self) -> Vec<RunningMigration> {
        migrations::running(&self.layout, &self.targets)
    }

    pub fn info(&self, node: &ClusterNode) -> Option<&InfoReply> {
        Some(&self.sample(node).ok()?.info)
    }

    pub fn info_at(&self, address: &Address) -> Result<&InfoReply, Error> {
        Ok(&answer(&self.targets, address)?.info)
    }

    /// Takes the connection to `address` and its replies. Returns `None` if the address was not queried or the
    /// connection is closed.
    pub fn take_connection(&mut self, address: &Address) -> Result<Option<(Client, Arc<NodeSample>)>, Error> {
        if !self.targets.contains_key(address) {
            return Ok(None);
        }
        let sample = Arc::clone(answer(&self.targets, address)?);
        let probe = self.targets.remove(address).and_then(|target| target.probe);
        Ok(probe.and_then(|probe| probe.link.client).map(|client| (client, sample)))
    }
}
