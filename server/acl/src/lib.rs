//! Access control: users, their permissions, and the user of each session.
//!
//! ```text
//!  Session ──▶ Arc<User> ──▶ Rules (swapped whole) ──▶ Selector, Selector, …
//!     └── RESTRICTED: not everything is allowed
//! ```
//!
//! Start with [`Acl`], the registry of users and roles. Each [`User`] has [`AclRules`], which allow a command if any
//! [`Selector`] does, and a [`UserUsage`], which enforces the user's resource limits.
//!
//! Each session caches whether its user is restricted, so the permission check is usually a single flag test. Rules
//! change only while no other command is running, and `apply_to_sessions` then updates the flag in every session. A
//! blocked client's command may be run by another thread, which checks the rules directly.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod unsupported_commands;
mod admins;
mod check;
mod databases;
mod error;
mod failures;
mod file;
mod hello;
mod limits;
mod log;
mod requirepass;
mod role;
mod selector;
mod unsaved;
mod usage;
mod user;

pub use admins::ClusterAdminLogin;
pub use check::{CommandToCheck, explain, no_longer_permitted, no_perm, refusal};
pub use databases::{AllowedDatabases, DatabaseContext};
pub use error::RuleError;
pub use failures::network;
pub use file::{check_declaration, check_line, may_replicate, redacted_rules};
pub use hello::SENTINEL_HELLO_CHANNEL;
pub use limits::LimitedResource;
pub use log::{AclLogContext, AclLogReason, Denial};
pub use selector::{DenialReason, Selector, is_channel_among};
pub use unsupported_commands::contains as may_be_absent;
pub use usage::{DelayedConnectionGuard, UsageDelta, UserConnectionGuard, UserUsage};
pub use user::{AclRules, PasswordHash, User};

use config::Settings;
use failures::LoginFailures;
use log::AclLog;
use parking_lot::{Mutex, RwLock};
use requirepass::RequiredPasswords;
use role::{PrincipalKind, RulesByRole};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;

const DEFAULT: &[u8] = b"default";

/// A user, and its previous rules if it existed.
type ChangedUser = (Arc<User>, Option<Arc<AclRules>>);

/// Users, each with its previous rules.
pub type UpdatedUsers = Vec<(Arc<User>, Arc<AclRules>)>;

/// The users that ACL LOAD has kept or removed.
pub struct ReloadedUsers {
    /// The existing users that also appear in the file.
    pub kept: UpdatedUsers,
    pub removed: Vec<Arc<User>>,
}

/// All users and roles, and the ACL log.
pub struct Acl {
    users: RwLock<BTreeMap<Box<[u8]>, Arc<User>>>,
    roles: RwLock<RulesByRole>,
    saved: RwLock<unsaved::RulesByPrincipal>,
    /// Held while files are written, because one save can change both the ACL file and the configuration file.
    saving: Mutex<()>,
    /// Cached, because the cluster bus reads it on every tick.
    cluster_admin_login: Mutex<Option<ClusterAdminLogin>>,
    /// The user of connections that have not authenticated. It is never removed, but its rules can change.
    pub default: Arc<User>,
    pub log: AclLog,
    pub failures: LoginFailures,
    /// The monotonic time until which INFO warns that a connected Sentinel could not log in again, for example because
    /// its password has been removed.
    pub sentinel_outdated_until_ms: AtomicI64,
}

impl Acl {
    /// Creates a registry that contains only the `default` user, whose password is taken from `requirepass`.
    pub fn new(settings: &Settings) -> Acl {
        let default = Arc::new(User::new(DEFAULT, RequiredPasswords::of(settings).implied_default()));
        let users = RwLock::new(BTreeMap::from([(DEFAULT.into(), default.clone())]));
        Acl {
            users,
            roles: RwLock::default(),
            saved: RwLock::default(),
            saving: Mutex::default(),
            cluster_admin_login: Mutex::default(),
            default,
            log: AclLog::default(),
            failures: LoginFailures::default(),
            sentinel_outdated_until_ms: AtomicI64::new(i64::MIN),
        }
    }

    pub fn user(&self, name: &[u8]) -> Option<Arc<User>> {
        self.users.read().get(name).cloned()
    }

    /// Returns all users, sorted by name.
    pub fn users(&self) -> Vec<Arc<User>> {
        self.users.read().values().cloned().collect()
    }

    /// Returns all roles, and then all users.
    fn entries(&self) -> impl Iterator<Item = (PrincipalKind, Box<[u8]>, Arc<AclRules>)> {
        let roles =
            self.roles.read().clone().into_iter().map(|(name, rules)| (PrincipalKind::Role, name, rules));
        roles.chain(
            self.users().into_iter().map(|user| (PrincipalKind::User, user.name.clone(), user.rules())),
        )
    }

    /// Returns the lines of ACL LIST.
    pub fn lines(&self) -> Vec<Vec<u8>> {
        self.lines_with(|_| true).collect()
    }

    /// Returns the ACL DIGEST hash. The `sanitize-payload` flag is left out so that the result matches Valkey 9.2,
    /// which does not list that flag.
    pub fn digest(&self) -> PasswordHash {
        PasswordHash::of_all(self.lines_with(|part| part != b"sanitize-payload"))
    }

    fn lines_with(&self, is_shown: fn(&[u8]) -> bool) -> impl Iterator<Item = Vec<u8>> {
        self.entries().map(move |(subject, name, rules)| {
            let mut parts = rules.parts(subject, Selector::describe, Selector::describe);
            parts.retain(|part| is_shown(part));
            [subject.keyword().as_bytes(), &name, &parts.join(&b' ')].join(&b' ')
        })
    }

    /// Returns the user if the name and the password are correct.
    pub fn authenticate(&self, name: &[u8], password: &PasswordHash) -> Option<Arc<User>> {
        self.user(name).filter(|user| user.rules().accepts(password))
    }

    /// Applies rules to a user, which is created if necessary. If a rule is invalid, nothing changes. Returns
    /// the user, and its previous rules if it existed.
    pub fn set(&self, name: &[u8], rules: &[&[u8]], all_channels: bool) -> Result<ChangedUser, Vec<u8>> {
        let known = self.user(name);
        let old = known.as_ref().map(|user| user.rules());
        let new = self.changed(PrincipalKind::User, old.as_deref(), rules, all_channels)?;
        let user = match known {
            Some(user) => {
                user.replace(new);
                user
            }
            None => {
                let user = Arc::new(User::new(name, new));
                self.users.write().insert(name.into(), user.clone());
                user
            }
        };
        self.note_changed_users();
        Ok((user, old))
    }

    /// Applies `rules` to a copy of a user's or role's existing rules, `old`, and returns the result.
    fn changed(
        &self,
        subject: PrincipalKind,
        old: Option<&AclRules>,
        rules: &[&[u8]],
        all_channels: bool,
    ) -> Result<AclRules, Vec<u8>> {
        let mut new = old.map_or_else(|| AclRules::new(all_channels), AclRules::clone);
        let merged = merge_selectors(rules).map_err(|start| {
            [b"Unmatched parenthesis in acl selector starting at '", start, b"'."].concat()
        })?;
        for rule in &merged {
            let applied = subject.apply(&mut new, rule, all_channels);
            applied.and_then(|()| new.find_roles(&self.roles.read())).map_err(|error| {
                let start = format!("Error in ACL SET{} modifier '", subject.keyword().to_ascii_uppercase());
                [start.as_bytes(), rule, b"': ", error.to_string().as_bytes()].concat()
            })?;
        }
        Ok(new)
    }

    /// Removes a user. The caller must end its sessions.
    pub fn remove(&self, name: &[u8]) -> Option<Arc<User>> {
        let removed = self.users.write().remove(name);
        self.note_changed_users();
        removed
    }

    /// Updates the `default` user's password after `requirepass` has changed.
    pub fn require_password(&self, password: &str) {
        let mut rules = AclRules::clone(&self.default.rules());
        rules.require_password(password);
        self.default.replace(rules);
        self.note_changed_users();
    }

    /// Replaces the rules of all users. If `users` does not include `default`, that user gets `implied`.
    fn replace_all(&self, implied: AclRules, users: Vec<(Box<[u8]>, AclRules)>) -> ReloadedUsers {
        let mut rules = BTreeMap::from([(DEFAULT.into(), implied)]);
        rules.extend(users);
        let mut users = self.users.write();
        let mut old = std::mem::take(&mut *users);
        let mut kept = Vec::new();
        for (name, rules) in rules {
            let user = match old.remove(&name) {
                Some(user) => {
                    kept.push((user.clone(), user.rules()));
                    user.replace(rules);
                    user
                }
                None => Arc::new(User::new(&name, rules)),
            };
            users.insert(name, user);
        }
        drop(users);
        self.note_changed_users();
        ReloadedUsers { kept, removed: old.into_values().collect() }
    }
}

/// Looks up a command category. `name` must not include the leading `@`.
pub fn category(name: &[u8]) -> Option<command_table::Acl> {
    let mut all = command_table::Acl::all().iter_names();
    all.find(|(known, _)| known.as_bytes().eq_ignore_ascii_case(name)).map(|(_, category)| category)
}

/// Whether `text` contains whitespace or NUL, which are not allowed in names and patterns.
pub fn has_space_or_nul(text: &[u8]) -> bool {
    text.iter().any(|&b| b == 0 || b == 0x0b || b.is_ascii_whitespace())
}

/// Joins parenthesized selectors that were split across several arguments. If a parenthesis is never closed, returns
/// the argument that opened it as the error.
pub fn merge_selectors<'a>(args: &[&'a [u8]]) -> Result<Vec<Vec<u8>>, &'a [u8]> {
    let mut merged: Vec<Vec<u8>> = Vec::new();
    let mut open: Option<&[u8]> = None;
    for &arg in args {
        match merged.last_mut().filter(|_| open.is_some()) {
            Some(selector) => selector.extend([b" ", arg].concat()),
            None => merged.push(arg.to_vec()),
        }
        open = open.or(arg.starts_with(b"(").then_some(arg)).filter(|_| !arg.ends_with(b")"));
    }
    open.map_or(Ok(merged), Err)
}
