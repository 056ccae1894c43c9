//! A user: its name, its passwords and its rules.

use crate::CommandToCheck;
use crate::databases::DatabaseContext;
use crate::error::RuleError;
use crate::hello;
use crate::limits::UserLimits;
use crate::role::{self, PrincipalKind, RulesByRole};
use crate::selector::{DenialReason, Selector, find};
use crate::usage::UserUsage;
use arc_swap::ArcSwap;
use command_table::{Command, KeyFlags};
use config::bytes_of;
use protocol::{ArgVec, Argv};
use sha2::{Digest, Sha256};
use std::sync::Arc;

/// An ACL user, shared by its sessions. A change replaces all its rules atomically.
pub struct User {
    pub name: Box<[u8]>,
    rules: ArcSwap<AclRules>,
    pub usage: Arc<UserUsage>,
}

impl User {
    pub fn new(name: &[u8], rules: AclRules) -> User {
        let usage = Arc::<UserUsage>::default();
        usage.set_limits(&rules.limits);
        User { name: name.into(), rules: ArcSwap::from_pointee(rules), usage }
    }

    pub fn rules(&self) -> Arc<AclRules> {
        self.rules.load_full()
    }

    pub(crate) fn replace(&self, rules: AclRules) {
        self.usage.set_limits(&rules.limits);
        self.rules.store(Arc::new(rules));
    }

    /// Checks whether the user may run a command.
    pub fn check(
        &self,
        command: &Command,
        argv: Argv<'_>,
        scope: DatabaseContext,
    ) -> Result<(), DenialReason> {
        self.rules.load().check(command, argv, scope)
    }

    /// Whether the user counts as an administrator, meaning that it may run CONFIG SET and could therefore raise
    /// `maxclients`.
    pub fn is_admin(&self) -> bool {
        self.may_run(b"config|set", &["CONFIG", "SET", "maxclients", "1"])
    }

    /// Whether the user may run SLAVEOF, which a Sentinel needs.
    pub fn may_set_role(&self) -> bool {
        self.may_run(b"slaveof", &["SLAVEOF", "NO", "ONE"])
    }

    /// Whether the user may run PSYNC, which a replica needs.
    pub fn may_replicate(&self) -> bool {
        self.may_run(b"psync", &["PSYNC", "?", "-1"])
    }

    pub(crate) fn may_run(&self, name: &[u8], words: &[&str]) -> bool {
        self.rules.load().may_run(name, words)
    }
}

/// The SHA-256 of a password.
#[derive(Clone, Copy, Debug)]
pub struct PasswordHash([u8; 32]);

impl PasswordHash {
    pub fn of(password: &[u8]) -> PasswordHash {
        PasswordHash(Sha256::digest(password).into())
    }

    /// Parses 64 lowercase hexadecimal digits.
    fn parse(text: &[u8]) -> Result<PasswordHash, RuleError> {
        let bytes = base16ct::lower::decode_vec(text).map_err(|_| RuleError::BadHash)?;
        bytes.try_into().map(PasswordHash).map_err(|_| RuleError::BadHash)
    }

    /// Returns an order-independent hash of a set of strings.
    pub(crate) fn of_all(texts: impl Iterator<Item = Vec<u8>>) -> PasswordHash {
        let hashes = texts.map(|text| PasswordHash::of(&text).0);
        PasswordHash(hashes.fold([0; 32], |sum, hash| std::array::from_fn(|at| sum[at] ^ hash[at])))
    }

    /// Returns the first 32 bits of the hash, which are enough to distinguish one user's passwords.
    pub fn fingerprint(&self) -> u32 {
        u32::from_le_bytes(std::array::from_fn(|at| self.0[at]))
    }

    pub fn bytes(&self) -> [u8; 32] {
        self.0
    }

    pub fn text(&self) -> String {
        base16ct::lower::encode_string(&self.0)
    }

    /// Compares two hashes in constant time, so that timing does not reveal where they differ.
    fn is(&self, other: &PasswordHash) -> bool {
        self.0.iter().zip(&other.0).fold(0, |difference, (a, b)| difference | (a ^ b)) == 0
    }
}

/// The rules of a user.
#[derive(Clone, Debug)]
pub struct AclRules {
    pub is_on: bool,
    pub needs_no_password: bool,
    skips_sanitizing: bool,
    pub passwords: Vec<PasswordHash>,
    pub limits: UserLimits,
    /// The root selector, which every user has.
    pub root: Selector,
    pub others: Vec<Selector>,
    pub role_names: Vec<Box<[u8]>>,
    /// The rules of the roles in `role_names`, resolved by [`AclRules::find_roles`].
    roles: Vec<Arc<AclRules>>,
}

impl AclRules {
    /// Returns the rules for a new user, which is disabled and has no permissions. `all_channels` is true if
    /// `acl-pubsub-default` is `allchannels`.
    pub fn new(all_channels: bool) -> AclRules {
        AclRules {
            is_on: false,
            needs_no_password: false,
            skips_sanitizing: false,
            passwords: Vec::new(),
            limits: UserLimits::default(),
            root: Selector::new(all_channels),
            others: Vec::new(),
            role_names: Vec::new(),
            roles: Vec::new(),
        }
    }

    /// Returns the initial rules of the user `default`.
    pub fn of_default() -> AclRules {
        let mut rules = AclRules::new(true);
        for rule in ["+@all", "~*", "&*", "on", "nopass"] {
            rules.apply(rule.as_bytes(), true).expect("known rules");
        }
        rules
    }

    /// Whether new connections can use the server as this user without authentication.
    pub fn needs_no_login(&self) -> bool {
        self.is_on && self.needs_no_password
    }

    pub fn is_unrestricted(&self) -> bool {
        self.selectors().any(Selector::is_unrestricted)
    }

    /// Returns the root selector, then the user's other selectors, and then the selectors of its roles.
    pub fn selectors(&self) -> impl Iterator<Item = &Selector> {
        self.own_selectors().chain(self.roles.iter().flat_map(|role| role.own_selectors()))
    }

    fn own_selectors(&self) -> impl Iterator<Item = &Selector> {
        std::iter::once(&self.root).chain(&self.others)
    }

    /// Resolves the user's role names to the current rules of those roles.
    pub(crate) fn find_roles(&mut self, all: &RulesByRole) -> Result<(), RuleError> {
        let found = self.role_names.iter().map(|name| all.get(name).cloned().ok_or(RuleError::NoSuchRole));
        self.roles = found.collect::<Result<_, _>>()?;
        Ok(())
    }

    /// Whether the user can log in with this password. Checks every stored password, so that timing does not reveal
    /// which one matched.
    pub(crate) fn accepts(&self, password: &PasswordHash) -> bool {
        if !self.is_on {
            return false;
        }
        self.passwords.iter().fold(self.needs_no_password, |accepted, known| accepted | known.is(password))
    }

    /// Whether `password` is the only one with which this user can log in.
    pub fn has_only_password(&self, password: &[u8]) -> bool {
        matches!(self.passwords[..], [only] if only.is(&PasswordHash::of(password)))
    }

    pub(crate) fn has_passwords_of(&self, other: &AclRules) -> bool {
        self.needs_no_password == other.needs_no_password
            && self.passwords.len() == other.passwords.len()
            && self.passwords.iter().all(|own| other.passwords.iter().any(|hash| hash.is(own)))
    }

    pub fn flags(&self) -> Vec<&'static str> {
        let sanitizing = if self.skips_sanitizing { "skip-sanitize-payload" } else { "sanitize-payload" };
        let mut flags = vec![if self.is_on { "on" } else { "off" }];
        if self.needs_no_password {
            flags.push("nopass");
        }
        flags.push(sanitizing);
        flags
    }

    /// Applies one rule. `all_channels` is true if `acl-pubsub-default` is `allchannels`.
    pub fn apply(&mut self, rule: &[u8], all_channels: bool) -> Result<(), RuleError> {
        let is = |word: &str| rule.eq_ignore_ascii_case(word.as_bytes());
        match rule {
            _ if is("on") => self.is_on = true,
            _ if is("off") => self.is_on = false,
            _ if is("skip-sanitize-payload") => self.skips_sanitizing = true,
            _ if is("sanitize-payload") => self.skips_sanitizing = false,
            _ if is("nopass") => self.set_no_password(true),
            _ if is("resetpass") => self.set_no_password(false),
            [b'>', password @ ..] => self.add_password(PasswordHash::of(password)),
            [b'#', hash @ ..] => self.add_password(PasswordHash::parse(hash)?),
            [b'<', password @ ..] => self.remove_password(PasswordHash::of(password))?,
            [b'!', hash @ ..] => self.remove_password(PasswordHash::parse(hash)?)?,
            _ if rule.to_ascii_lowercase().starts_with(b"limit:") => {
                self.limits.apply(&rule[b"limit:".len()..])?
            }
            _ if rule.to_ascii_lowercase().starts_with(b"role=") => {
                self.role_names = role::parse_names(&rule[b"role=".len()..])?
            }
            _ if is("resetroles") => self.role_names.clear(),
            _ if is("reset") => *self = AclRules::new(all_channels),
            _ => self.apply_to_selectors(rule, all_channels)?,
        }
        Ok(())
    }

    /// Applies a selector rule. These rules are valid for both users and roles.
    pub(crate) fn apply_to_selectors(&mut self, rule: &[u8], all_channels: bool) -> Result<(), RuleError> {
        match rule {
            [] => {}
            [b'(', rules @ .., b')'] => self.others.push(Selector::parse(rules, all_channels)?),
            _ if rule.eq_ignore_ascii_case(b"clearselectors") => self.others.clear(),
            _ => self.root.apply(rule)?,
        }
        Ok(())
    }

    fn set_no_password(&mut self, needs_none: bool) {
        self.needs_no_password = needs_none;
        self.passwords.clear();
    }

    pub(crate) fn add_password(&mut self, hash: PasswordHash) {
        if !self.passwords.iter().any(|known| known.is(&hash)) {
            self.passwords.push(hash);
        }
        self.needs_no_password = false;
    }

    fn remove_password(&mut self, hash: PasswordHash) -> Result<(), RuleError> {
        let at = self.passwords.iter().position(|known| known.is(&hash)).ok_or(RuleError::NoSuchPassword)?;
        self.passwords.remove(at);
        Ok(())
    }

    /// Replaces all passwords with the value of `requirepass`. An empty value means that no password is required.
    pub fn require_password(&mut self, password: &str) {
        self.set_no_password(password.is_empty());
        if !password.is_empty() {
            self.add_password(PasswordHash::of(&bytes_of(password)));
        }
    }

    /// Checks that a single selector allows the command with all its arguments. If none does, returns the denial from
    /// the selector that came closest to allowing it.
    pub fn check(
        &self,
        command: &Command,
        argv: Argv<'_>,
        scope: DatabaseContext,
    ) -> Result<(), DenialReason> {
        let call = CommandToCheck::new(command, argv, scope);
        let mut denied = DenialReason::Database(None);
        for selector in self.selectors() {
            match selector.check(&call) {
                Ok(()) if hello::is_published_by(command, argv) && !self.may_publish_hello() => {
                    return Err(DenialReason::SentinelHello);
                }
                Ok(()) => return Ok(()),
                Err(this) => denied = denied.max(this),
            }
        }
        Err(denied)
    }

    /// Whether the command with this original name exists, and may be run as `words`.
    pub(crate) fn may_run(&self, name: &[u8], words: &[&str]) -> bool {
        let argv: ArgVec = words.iter().map(|word| word.as_bytes()).collect();
        find(name).is_some_and(|command| self.check(command, argv.as_argv(), DatabaseContext::FIRST).is_ok())
    }

    /// Whether any selector allows reading `key`, regardless of the command.
    pub fn may_read(&self, key: &[u8]) -> bool {
        self.selectors().any(|s| s.reads_all_keys() || s.allows_key(key, KeyFlags::ACCESS))
    }

    /// Whether a single selector both allows the command and grants read access to all keys.
    pub fn check_reading_all(&self, command: &Command, argv: Argv<'_>, scope: DatabaseContext) -> bool {
        self.allowing(&CommandToCheck::new(command, argv, scope)).any(Selector::reads_all_keys)
    }

    /// Returns the patterns of the keys that a command without key arguments may read, or `None` for all keys.
    pub fn readable_patterns(&self, call: &CommandToCheck<'_>) -> Option<Vec<Box<[u8]>>> {
        let patterns = self.allowing(call).flat_map(Selector::readable_patterns);
        (!self.allowing(call).any(Selector::reads_all_keys)).then(|| patterns.map(Box::from).collect())
    }

    /// Returns the patterns of the keys in `db` that any selector allows reading or writing, or `None` for all keys.
    pub fn accessible_patterns(&self, db: usize) -> Option<Vec<Box<[u8]>>> {
        let selectors = || self.selectors().filter(|selector| selector.databases.contains(db));
        let sees_all = selectors().any(|selector| selector.allows_prefix(b"", KeyFlags::empty()));
        (!sees_all).then(|| selectors().flat_map(Selector::key_patterns).map(Box::from).collect())
    }

    /// Whether a command without key arguments may access all keys that begin with `prefix` as described by `flags`.
    pub fn allows_prefix(&self, call: &CommandToCheck<'_>, prefix: &[u8], flags: KeyFlags) -> bool {
        self.allowing(call).any(|selector| selector.allows_prefix(prefix, flags))
    }

    /// Whether a command may also access `key`, which is not among its arguments.
    pub fn allows_key(&self, call: &CommandToCheck<'_>, key: &[u8], flags: KeyFlags) -> bool {
        self.allowing(call)
            .any(|selector| selector.allows_prefix(b"", flags) || selector.allows_key(key, flags))
    }

    /// Whether a command may also use the database `db`.
    pub fn allows_database(&self, call: &CommandToCheck<'_>, db: usize) -> bool {
        self.allowing(call).any(|selector| selector.databases.contains(db))
    }

    fn allowing(&self, call: &CommandToCheck<'_>) -> impl Iterator<Item = &Selector> {
        self.selectors().filter(move |selector| selector.check(call).is_ok())
    }

    /// Returns all rules as ACL LIST shows them.
    pub fn describe(&self) -> Vec<u8> {
        self.parts(PrincipalKind::User, Selector::describe, Selector::describe).join(&b' ')
    }

    /// Formats all rules. `root` formats the root selector, and `other` formats each additional selector.
    pub(crate) fn parts(
        &self,
        subject: PrincipalKind,
        root: impl Fn(&Selector) -> Vec<u8>,
        other: impl Fn(&Selector) -> Vec<u8>,
    ) -> Vec<Vec<u8>> {
        let flags = if subject == PrincipalKind::User { self.flags() } else { Vec::new() };
        let mut parts: Vec<Vec<u8>> = flags.into_iter().map(Vec::from).collect();
        parts.extend(self.passwords.iter().map(|hash| format!("#{}", hash.text()).into_bytes()));
        parts.push(root(&self.root));
        parts.extend(self.others.iter().map(|selector| [b"(", &*other(selector), b")"].concat()));
        if !self.role_names.is_empty() {
            parts.push([b"role=", &*self.role_names.join(&b',')].concat());
        }
        parts.extend(self.limits.rules().map(String::into_bytes));
        parts
    }
}
