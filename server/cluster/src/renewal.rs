//! Decides when to replace open cluster bus links after the security settings change.
//!
//! Nodes are reconfigured one at a time, so a link is kept until the peer is known to accept the new settings:
//!
//! ```text
//!  current ── new settings ──▶ outdated ──┬── a handshake with this node succeeds with the new settings ──▶ closed
//!                                         └── cluster-auth forbids the link, and the grace period is over ──▶ closed
//! ```
//!
//! A *probe* is a trial handshake that checks whether the peer has the new settings too. The state machine reopens
//! closed links on its next tick.

use crate::policy::{LinkSecurity, SecurityPolicy};
use cluster_bus::{LinkId, NodeId};
use std::collections::HashMap;
use std::net::SocketAddr;

/// The grace period for rolling out a new `cluster-secret` to all nodes when authentication is required.
const GRACE_MS: i64 = 10 * 60 * 1000;
/// The initial and maximum intervals between probes. The interval doubles after each probe, to avoid flooding the logs
/// of peers, which log every failed probe.
const PROBE_PAUSE_MS: (i64, i64) = (2000, 60 * 60 * 1000);

struct OpenLink {
    /// The peer's authenticated ID or, on an unauthenticated link, the sender ID from its first message.
    node: Option<NodeId>,
    proof: LinkSecurity,
    /// Where and when to probe the other node. `None` for an accepted link, and for Redis and Valkey nodes.
    probes: Option<ProbeSchedule>,
}

struct ProbeSchedule {
    address: SocketAddr,
    next_ms: i64,
    pause_ms: i64,
}

/// The links that the bus thread must close or probe on this tick.
#[derive(Default, PartialEq, Eq, Debug)]
pub(crate) struct RenewalActions {
    pub close: Vec<LinkId>,
    pub probe: Vec<(LinkId, SocketAddr)>,
}

/// Tracks the open links, and finds those that do not match the current security settings.
pub(crate) struct LinkRenewalTracker {
    policy: SecurityPolicy,
    /// Links that the policy forbids are kept until this time.
    grace_until_ms: i64,
    links: HashMap<LinkId, OpenLink>,
    /// Set when all links are known to be up to date, so that `tick` can skip scanning them.
    is_settled: bool,
}

impl LinkRenewalTracker {
    pub(crate) fn new(policy: SecurityPolicy) -> LinkRenewalTracker {
        LinkRenewalTracker { policy, grace_until_ms: i64::MIN, links: HashMap::new(), is_settled: true }
    }

    /// Applies the current policy. A new secret or TLS mode starts the grace period, and any other change ends it.
    pub(crate) fn reconfigure(&mut self, policy: &SecurityPolicy, now_ms: i64) {
        if *policy == self.policy {
            return;
        }
        let is_new = policy.preferred_secrets() != self.policy.preferred_secrets()
            || policy.has_tls != self.policy.has_tls;
        self.grace_until_ms = if is_new { now_ms + GRACE_MS } else { now_ms };
        self.policy = policy.clone();
        self.is_settled = false;
        for probes in self.links.values_mut().filter_map(|link| link.probes.as_mut()) {
            probes.next_ms = now_ms;
            probes.pause_ms = PROBE_PAUSE_MS.0;
        }
    }

    /// Adds a link. `address` is set for outgoing links.
    pub(crate) fn add(
        &mut self,
        link: LinkId,
        node: Option<NodeId>,
        proof: LinkSecurity,
        address: Option<SocketAddr>,
        now_ms: i64,
    ) {
        let pause_ms = PROBE_PAUSE_MS.0;
        let probes = address.map(|address| ProbeSchedule { address, next_ms: now_ms + pause_ms, pause_ms });
        self.is_settled = false;
        self.links.insert(link, OpenLink { node, proof, probes });
    }

    pub(crate) fn remove(&mut self, link: LinkId) {
        self.links.remove(&link);
    }

    /// Records a message's sender as the link's peer, unless the peer is already known.
    pub(crate) fn note_sender(&mut self, link: LinkId, sender: NodeId, is_stock: bool) {
        if let Some(link) = self.links.get_mut(&link) {
            link.node.get_or_insert(sender);
            link.probes.take_if(|_| is_stock);
        }
    }

    /// Whether an unknown node may use a link that it has opened.
    pub(crate) fn admits_strangers_on(&self, link: LinkId, is_from_outside: bool) -> bool {
        self.policy.admits_strangers_on(self.proof(link), is_from_outside)
    }

    pub(crate) fn requires_auth(&self) -> bool {
        self.policy.is_auth_required
    }

    pub(crate) fn password_proof(&self, link: LinkId) -> cluster_bus::PasswordProof {
        self.policy.password_proof(self.proof(link))
    }

    /// Returns how a link is secured. A link that is not open yet counts as unsecured.
    pub(crate) fn proof(&self, link: LinkId) -> LinkSecurity {
        self.links.get(&link).map_or_else(LinkSecurity::default, |link| link.proof)
    }

    /// Whether a link's security differs from what the current settings prefer.
    pub(crate) fn is_outdated(&self, link: LinkId) -> bool {
        self.links.get(&link).is_some_and(|link| !self.policy.prefers(link.proof))
    }

    /// Returns the outdated links to close after a successful handshake with `node`. Returns no links unless the
    /// handshake used the preferred security settings.
    pub(crate) fn replaced_by(&self, node: NodeId, proof: LinkSecurity) -> Vec<LinkId> {
        if !self.policy.prefers(proof) {
            return Vec::new();
        }
        let outdated =
            self.links.iter().filter(|(_, link)| link.node == Some(node) && !self.policy.prefers(link.proof));
        outdated.map(|(id, _)| *id).collect()
    }

    pub(crate) fn tick(&mut self, now_ms: i64) -> RenewalActions {
        let policy = &self.policy;
        self.is_settled = self.is_settled || self.links.values().all(|link| policy.prefers(link.proof));
        if self.is_settled {
            return RenewalActions::default();
        }
        let ended =
            self.links.iter().filter(|(_, link)| !policy.prefers(link.proof) && self.must_end(link, now_ms));
        let mut due = RenewalActions { close: ended.map(|(id, _)| *id).collect(), probe: Vec::new() };
        for (id, link) in &mut self.links {
            if let Some(probes) = &mut link.probes
                && !policy.prefers(link.proof)
                && !policy.secrets.is_empty()
                && probes.next_ms <= now_ms
                && !due.close.contains(id)
            {
                probes.next_ms = now_ms + probes.pause_ms;
                probes.pause_ms = (2 * probes.pause_ms).min(PROBE_PAUSE_MS.1);
                due.probe.push((*id, probes.address));
            }
        }
        due
    }

    fn must_end(&self, link: &OpenLink, now_ms: i64) -> bool {
        if self.policy.knows_secret_of(link.proof) {
            return false;
        }
        if self.policy.is_auth_required {
            return now_ms >= self.grace_until_ms;
        }
        // Authentication is optional, and this link's secret, if any, is no longer accepted. Two nodes have one link in
        // each direction. If the other link has closed, it can only reconnect without authentication, but both nodes
        // reject unauthenticated links while an authenticated one exists. So close this link if it is the only
        // authenticated one left.
        let is_proved = |other: &&OpenLink| other.node == link.node && other.proof.secret.is_some();
        link.proof.secret.is_some() && self.links.values().filter(is_proved).count() == 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secrets::BusSecret;
    use acl::{ClusterAdminLogin, PasswordHash};
    use config::{ClusterAuth, Config, ParamValues, Settings};

    const ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);

    fn settings(secret: &str, auth: ClusterAuth) -> Settings {
        let defaults = Settings::clone(&Config::new(ParamValues::default(), None).settings());
        Settings { cluster_secret: secret.to_owned(), cluster_auth: auth, ..defaults }
    }

    fn policy(secret: &str, auth: ClusterAuth) -> SecurityPolicy {
        SecurityPolicy::new(&settings(secret, auth), &ClusterAdminLogin::Open)
    }

    fn proof(secret: &str) -> LinkSecurity {
        LinkSecurity { secret: Some(BusSecret::configured(secret)), has_tls: false }
    }

    #[test]
    fn a_password_stands_in_for_the_secret_only_while_that_is_optional() {
        let hash = PasswordHash::of(b"password");
        let link = LinkSecurity { secret: Some(BusSecret::password(&hash)), has_tls: false };
        for auth in [ClusterAuth::Optional, ClusterAuth::Auto, ClusterAuth::Required] {
            let policy = SecurityPolicy::new(&settings("s", auth), &ClusterAdminLogin::Passwords(vec![hash]));
            assert_eq!(policy.knows_secret_of(link), auth == ClusterAuth::Optional);
            assert!(!policy.prefers(link) && policy.prefers(proof("s")));
        }
    }

    #[test]
    fn a_link_is_current_with_any_password_that_still_works() {
        let [old, new] = [b"old", b"new"].map(|text| PasswordHash::of(text));
        let with = |hashes: &[PasswordHash]| {
            SecurityPolicy::new(
                &settings("", ClusterAuth::Auto),
                &ClusterAdminLogin::Passwords(hashes.to_vec()),
            )
        };
        let (mut renewal, link) = (LinkRenewalTracker::new(with(&[old])), LinkId::incoming(1));
        assert!(!renewal.admits_strangers_on(link, false));
        renewal.add(
            link,
            None,
            LinkSecurity { secret: Some(BusSecret::password(&old)), has_tls: false },
            None,
            0,
        );
        renewal.reconfigure(&with(&[new, old]), 0);
        assert!(!renewal.is_outdated(link) && renewal.admits_strangers_on(link, false));
        renewal.reconfigure(&with(&[new]), 0);
        assert!(renewal.is_outdated(link) && !renewal.admits_strangers_on(link, false));
    }

    /// Returns a node with both links to another one, whose secret has changed from `a` to `b` at the time 0.
    fn after_change(auth: ClusterAuth) -> (LinkRenewalTracker, NodeId, [LinkId; 2]) {
        let node = NodeId::random(&mut fastrand::Rng::with_seed(1));
        let (mut renewal, links) = (LinkRenewalTracker::new(policy("a", auth)), [1, 2].map(LinkId::incoming));
        renewal.add(links[0], Some(node), proof("a"), Some(ADDRESS), 0);
        renewal.add(links[1], Some(node), proof("a"), None, 0);
        assert_eq!(renewal.tick(GRACE_MS), RenewalActions::default());
        renewal.reconfigure(&policy("b", auth), 0);
        (renewal, node, links)
    }

    #[test]
    fn outdated_links_stay_until_the_other_node_has_the_secret() {
        let (mut renewal, node, _) = after_change(ClusterAuth::Optional);
        let mut probed = Vec::new();
        for second in 0..40 {
            let due = renewal.tick(second * 1000);
            assert_eq!(due.close, []);
            probed.extend(due.probe.iter().map(|_| second));
        }
        assert_eq!(probed, [0, 2, 6, 14, 30]);
        assert_eq!(renewal.replaced_by(node, proof("a")), []);
        assert_eq!(renewal.replaced_by(node, proof("b")).len(), 2);
    }

    #[test]
    fn forbidden_links_end_with_the_grace_period_or_when_the_operator_says_so() {
        let (mut renewal, ..) = after_change(ClusterAuth::Auto);
        renewal.reconfigure(&policy("b", ClusterAuth::Auto), 1);
        assert_eq!(renewal.tick(GRACE_MS - 1).close, []);
        assert_eq!(renewal.tick(GRACE_MS).close.len(), 2);
        let (mut renewal, ..) = after_change(ClusterAuth::Auto);
        renewal.reconfigure(&policy("b", ClusterAuth::Required), 1);
        assert_eq!(renewal.tick(1).close.len(), 2);
    }

    #[test]
    fn an_outdated_link_ends_with_the_one_in_the_other_direction() {
        let (mut renewal, _, links) = after_change(ClusterAuth::Optional);
        renewal.remove(links[0]);
        assert_eq!(renewal.tick(1).close, [links[1]]);
    }
}
