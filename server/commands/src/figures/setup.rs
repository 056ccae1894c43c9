//! The section Setup, which Redis does not have: what works only until the next restart or connection.

use super::Source;
use super::values::safe_name;
use os::clock;
use std::sync::atomic::Ordering::Relaxed;

figures! {
    /// Spaces separate the names in a list.
    pub struct Setup(source: &Source<'_>) with {
        let (config, acl) = (&source.server.config, &source.server.acl);
    } {
        unsaved_directives: String = config.unsaved().join(" ");
        unsaved_users: String = Vec::from_iter(acl.unsaved().iter().map(|name| safe_name(name))).join(" ");
        /// A connected Sentinel could not log in again.
        sentinel_login_outdated: bool = clock::steady_ms() < acl.sentinel_outdated_until_ms.load(Relaxed);
    }
}
