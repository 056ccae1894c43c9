//! Authentication: a session's ACL user, and the session flags derived from that user's rules.

use super::{Session, SessionFlags};
use crate::request::DeferredConnAction;
use acl::{Acl, User, UserConnectionGuard};
use stats::Stats;
use std::sync::Arc;

impl Session {
    pub fn user_name(&self) -> &[u8] {
        self.user.as_ref().map_or(b"(superuser)", |user| &user.name)
    }

    pub fn is_user(&self, user: &Arc<User>) -> bool {
        self.user.as_ref().is_some_and(|own| Arc::ptr_eq(own, user))
    }

    /// Authenticates the session as `user`. Returns false, changing nothing, if the user is at its connection limit.
    pub fn log_in(&mut self, user: Arc<User>) -> bool {
        if !self.join(&user) {
            return false;
        }
        self.flags.remove(SessionFlags::ACCEPTED_WITHOUT_LOGIN);
        self.flags.insert(SessionFlags::AUTHENTICATED);
        self.flags.set(SessionFlags::RESTRICTED, !user.rules().is_unrestricted());
        self.user = Some(user);
        self.recognize_sentinel();
        true
    }

    /// Completes an AUTH that [`Session::log_in`] has accepted.
    pub fn note_password(&mut self, password: &acl::PasswordHash) {
        self.password_fingerprint = Some(password.fingerprint());
        self.ask(DeferredConnAction::UserChanged);
    }

    /// Returns this session with `user`'s permissions, for ACL checks without a connection. The session does not count
    /// toward the user's limits.
    pub fn acting_as(self, user: Arc<User>) -> Session {
        Session { user: Some(user), ..self }
    }

    /// Returns whether a connection accepted above `maxclients` may stay open. Only an authenticated administrator may
    /// stay; any other client is closed after its reply.
    pub fn claim_reserved(&mut self) -> bool {
        self.flags.remove(SessionFlags::RESERVED);
        let may_stay =
            self.is(SessionFlags::AUTHENTICATED) && self.user().is_some_and(|user| user.is_admin());
        if !may_stay {
            self.request = None;
            self.close_after_reply();
        }
        may_stay
    }

    /// Whether the client has yet to authenticate.
    #[inline]
    pub fn is_anonymous(&self) -> bool {
        !self.is(SessionFlags::AUTHENTICATED) && !self.must_obey()
    }

    /// Handles CLIENT SETNAME. The name determines whether the client is treated as a Sentinel or a monitoring tool.
    pub fn rename(&mut self, name: String, stats: &Stats) {
        self.name = name;
        self.recognize_sentinel();
        let is_monitoring = self.name == "balas-survey" || self.is(SessionFlags::SENTINEL);
        self.monitoring_token = is_monitoring.then(|| stats.monitoring_clients.clone());
    }

    /// Stops treating the client as a Sentinel, regardless of its name.
    pub fn deny_sentinel(&mut self) {
        self.flags.insert(SessionFlags::NO_SENTINEL);
        self.recognize_sentinel();
    }

    /// Whether a new connection with the same credentials would be refused.
    pub fn has_outdated_login(&self) -> bool {
        let Some(user) = &self.user else { return false };
        let rules = user.rules();
        let is_accepted = match self.password_fingerprint {
            Some(own) => rules.passwords.iter().any(|hash| hash.fingerprint() == own),
            // Without AUTH, a non-default user must have come from a TLS certificate, which needs no password.
            None => *user.name != *b"default",
        };
        !(rules.is_on && (rules.needs_no_password || is_accepted))
    }

    /// Updates [`SessionFlags::SENTINEL`] after the client name, the user or the user's ACL rules have changed.
    fn recognize_sentinel(&mut self) {
        let has_name = self.name.starts_with("sentinel-")
            && (self.name.ends_with("-cmd") || self.name.ends_with("-pubsub"));
        let is_sentinel = has_name
            && !self.is(SessionFlags::NO_SENTINEL)
            && self.user.as_ref().is_some_and(|user| user.may_set_role());
        self.flags.set(SessionFlags::SENTINEL, is_sentinel);
    }

    /// Returns the connection's endpoints as seen by this server. `None` for a Unix socket.
    pub fn endpoints(&self) -> Option<protocol::link::EndpointsDigest> {
        Some(os::link_endpoints(self.peer.parse().ok()?, self.local.parse().ok()?))
    }

    /// Returns the per-user usage counters that the current command is charged to, if any.
    #[inline]
    pub fn metered_usage(&self) -> Option<&std::sync::Arc<acl::UserUsage>> {
        let is_exempt = self.is(SessionFlags::LIMITED.union(SessionFlags::BETWEEN_NODES));
        self.membership.as_ref().filter(|_| !is_exempt).map(|membership| &membership.usage)
    }

    /// Moves the connection to `user`'s connection count. Returns false if that user is at its connection limit.
    fn join(&mut self, user: &User) -> bool {
        if !self.membership.as_ref().is_some_and(|own| Arc::ptr_eq(&own.usage, &user.usage)) {
            let Some(membership) = UserConnectionGuard::begin(&user.usage) else { return false };
            self.membership = Some(membership);
        }
        self.flags.set(SessionFlags::LIMITED, user.usage.is_limited());
        true
    }

    /// Counts an unauthenticated client as the default user, if that user needs no password and is below its connection
    /// limit. Returns whether it succeeded.
    fn join_default(&mut self, acl: &Acl) -> bool {
        let is_open = acl.default.rules().needs_no_login() && self.join(&acl.default);
        if !is_open {
            self.membership = None;
            self.flags.remove(SessionFlags::LIMITED);
        }
        is_open
    }

    /// Resets the session to the unauthenticated state.
    pub fn log_out(&mut self, acl: &Acl) {
        let rules = acl.default.rules();
        self.flags.remove(SessionFlags::ACCEPTED_WITHOUT_LOGIN | SessionFlags::SENTINEL);
        let is_open = self.join_default(acl);
        self.flags.set(SessionFlags::AUTHENTICATED, is_open);
        self.flags.set(SessionFlags::RESTRICTED, !rules.is_unrestricted());
        self.user = Some(acl.default.clone());
    }

    /// Updates the flags after a change of ACL rules.
    pub fn refresh_permissions(&mut self, acl: &Acl) {
        let Some(user) = self.user.clone() else { return };
        self.flags.set(SessionFlags::RESTRICTED, !user.rules().is_unrestricted());
        self.recognize_sentinel();
        // A client that has not authenticated is accepted as long as the default user needs no password.
        if self.is(SessionFlags::ACCEPTED_WITHOUT_LOGIN) || !self.is(SessionFlags::AUTHENTICATED) {
            let is_open = self.join_default(acl);
            self.flags.set(SessionFlags::ACCEPTED_WITHOUT_LOGIN | SessionFlags::AUTHENTICATED, is_open);
        } else {
            self.flags.set(SessionFlags::LIMITED, user.usage.is_limited());
        }
    }
}
