//! Surveys that ask each node once, with the user's timeouts, and wait for all answers.

use super::layout::sentinel::{SentinelGroup, no_sentinel};
use super::probe::{Sample, Scope};
use super::target::answer;
use super::{Logins, Migration, Request, Survey, migrations};
use crate::error::Error;
use client::topology::{Node, View};
use client::{Address, Auth, Client, Info};
use std::time::Duration;

/// Ends the wait for nodes that keep sending, and so never run into a timeout.
const PATIENCE: Duration = Duration::from_secs(600);

impl Survey {
    /// Fails if the first node does not answer.
    fn take(seed: &Address, logins: Logins, scope: Scope) -> Result<Survey, Error> {
        let mut survey = Survey::with_scope(seed.clone(), logins, scope);
        survey.ask_all(&Request::default(), PATIENCE);
        answer(&survey.targets, seed)?;
        Ok(survey)
    }

    /// Requires: `scope` is `Sentinels` or `FirstSentinel`.
    pub(crate) fn of_sentinels(
        seed: &Address,
        logins: &Logins,
        scope: Scope,
    ) -> Result<SentinelGroup, Error> {
        Survey::take(seed, logins.clone(), scope)?.layout.sentinel_group.ok_or_else(|| no_sentinel(seed))
    }

    /// Requires: `scope` is `Cluster` or `Slots`.
    pub(crate) fn of_cluster(seed: &Address, auth: &Auth, scope: Scope) -> Result<Survey, Error> {
        let survey = Survey::take(seed, Logins::same(auth), scope)?;
        survey.view_at(seed)?;
        Ok(survey)
    }

    /// Returns the CLUSTER NODES of the first node.
    pub(crate) fn view(&self) -> &View {
        &self.layout.view.view
    }

    /// Returns the CLUSTER NODES of the node at an address.
    pub(crate) fn view_at(&self, address: &Address) -> Result<&View, Error> {
        let view = answer(&self.targets, address)?.view.as_ref();
        view.map(|own| &own.view).ok_or_else(|| Error::invalid_view(address))
    }

    /// Returns the answers of a node of the cluster, if they are complete.
    pub(crate) fn sample(&self, node: &Node) -> Result<&Sample, Error> {
        self.view_at(&node.address)?;
        let sample: &Sample = answer(&self.targets, &node.address)?;
        sample.error.clone().map_or(Ok(sample), |error| Err(error.at(&node.address).into()))
    }

    pub(crate) fn migrations(&self) -> Vec<Migration> {
        migrations::running(&self.layout, &self.targets)
    }

    pub(crate) fn info(&self, node: &Node) -> Option<&Info> {
        Some(&self.sample(node).ok()?.info)
    }

    /// Gives away the connection to an address, with its CLUSTER NODES. Returns `None` if the address was not asked, or
    /// its connection is gone.
    pub(crate) fn take_connection(&mut self, address: &Address) -> Result<Option<(Client, View)>, Error> {
        if !self.targets.contains_key(address) {
            return Ok(None);
        }
        let view = self.view_at(address)?.clone();
        let probe = self.targets.remove(address).and_then(|target| target.probe);
        Ok(probe.and_then(|probe| probe.link.client).map(|client| (client, view)))
    }
}
