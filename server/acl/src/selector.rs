//! A selector is a set of permissions. Each user has a root selector and may have others. A command is allowed if a
//! single selector allows the command and all its keys, channels and databases.

use crate::databases::AllowedDatabases;
use crate::error::RuleError;
use crate::{CommandToCheck, unsupported_commands};
use command_table::{Command, KeyFlags, table};
use protocol::{Argv, glob};
use std::collections::BTreeMap;

bitflags::bitflags! {
    /// The kinds of access that a key pattern grants.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    struct KeyPermissions: u8 {
        const READ = 1;
        const WRITE = 2;
    }
}

impl KeyPermissions {
    /// Returns the permissions required by a key spec's flags. A command that only checks whether a key exists needs
    /// neither `READ` nor `WRITE`, but the key must still match a pattern.
    fn needed(flags: KeyFlags) -> KeyPermissions {
        let mut permissions = KeyPermissions::empty();
        permissions.set(KeyPermissions::READ, flags.contains(KeyFlags::ACCESS));
        permissions.set(KeyPermissions::WRITE, flags.intersects(KeyFlags::WRITING));
        permissions
    }

    fn prefix(self) -> &'static [u8] {
        match self {
            KeyPermissions::READ => b"%R~",
            KeyPermissions::WRITE => b"%W~",
            _ => b"~",
        }
    }
}

#[derive(Clone, Debug)]
struct KeyPattern {
    pattern: Box<[u8]>,
    permissions: KeyPermissions,
}

/// Why a command was denied, with the position of the offending argument. If selectors give different reasons, the
/// greatest by `Ord` is reported.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum DenialReason {
    /// The command uses a database that is not allowed. The position is `None` if no argument names that database.
    Database(Option<usize>),
    Command,
    /// The command needs access to all keys, which the selector does not grant.
    AllKeys,
    Key(usize),
    Channel(usize),
    /// The command publishes on the Sentinels' hello channel, and the user lacks the permissions of a Sentinel.
    SentinelHello,
}

#[derive(Clone, Debug)]
pub struct Selector {
    all_keys: bool,
    pub all_channels: bool,
    all_commands: bool,
    /// Whether the command rules start with `+@all`, which allows every command that a later rule does not deny.
    starts_with_all: bool,
    /// A bitmap of the allowed commands, indexed by [`Command::id`].
    commands: Box<[u64]>,
    /// Rules such as `+select|0`, as `(is_allowed, first_argument)` pairs keyed by command ID. These override
    /// `commands`.
    first_args: BTreeMap<usize, Vec<(bool, Vec<u8>)>>,
    keys: Vec<KeyPattern>,
    pub channels: Vec<Box<[u8]>>,
    pub databases: AllowedDatabases,
    /// The command rules as `(is_allowed, name)` pairs, in the order applied. `commands` holds their combined effect.
    command_rules: Vec<(bool, String)>,
}

impl Selector {
    /// Creates a selector that allows all databases, but no commands or keys. Channels are allowed if `all_channels` is
    /// set, which reflects `acl-pubsub-default`.
    pub fn new(all_channels: bool) -> Selector {
        Selector {
            all_keys: false,
            all_channels,
            all_commands: false,
            starts_with_all: false,
            commands: vec![0; table().id_count().div_ceil(64)].into(),
            first_args: BTreeMap::new(),
            keys: Vec::new(),
            channels: Vec::new(),
            databases: AllowedDatabases::All,
            command_rules: Vec::new(),
        }
    }

    /// Parses a `(…)` selector. `rules` is the text between the parentheses.
    pub fn parse(rules: &[u8], all_channels: bool) -> Result<Selector, RuleError> {
        let mut selector = Selector::new(all_channels);
        let words = protocol::quoting::split_quoted(rules).ok_or(RuleError::Syntax)?;
        for word in words.as_argv().iter() {
            selector.apply(word)?;
        }
        Ok(selector)
    }

    /// Whether everything is allowed.
    pub fn is_unrestricted(&self) -> bool {
        self.all_keys && self.all_channels && self.all_commands && self.databases == AllowedDatabases::All
    }

    /// Applies one rule. An invalid rule changes nothing.
    pub fn apply(&mut self, rule: &[u8]) -> Result<(), RuleError> {
        let is = |word: &str| rule.eq_ignore_ascii_case(word.as_bytes());
        match rule {
            _ if is("allkeys") || is("~*") => (self.all_keys, self.keys) = (true, Vec::new()),
            _ if is("resetkeys") => (self.all_keys, self.keys) = (false, Vec::new()),
            _ if is("allchannels") || is("&*") => (self.all_channels, self.channels) = (true, Vec::new()),
            _ if is("resetchannels") => (self.all_channels, self.channels) = (false, Vec::new()),
            _ if is("allcommands") || is("+@all") => self.set_all_commands(true),
            _ if is("nocommands") || is("-@all") => self.set_all_commands(false),
            _ if is("alldbs") => self.databases = AllowedDatabases::All,
            _ if is("resetdbs") => self.databases = AllowedDatabases::Only(Default::default()),
            [b'd' | b'D', b'b' | b'B', b'=', list @ ..] => self.databases = AllowedDatabases::parse(list)?,
            [sign @ (b'+' | b'-'), name @ ..]
                if unsupported_commands::contains(name) && find(name).is_none() =>
            {
                self.change_absent(name, *sign == b'+');
            }
            [b'~', pattern @ ..] => self.add_key_pattern(KeyPermissions::all(), pattern)?,
            [b'%', rest @ ..] => {
                let (permissions, pattern) = key_permissions(rest)?;
                self.add_key_pattern(permissions, pattern)?;
            }
            [b'&', pattern @ ..] => self.add_channel(pattern)?,
            [sign @ (b'+' | b'-'), b'@', ..] => self.change_category(&rule[1..], *sign == b'+')?,
            [b'+', name @ ..] => self.allow(name)?,
            [b'-', name @ ..] => self.change_named(name, false)?,
            _ => return Err(RuleError::Syntax),
        }
        Ok(())
    }

    fn set_all_commands(&mut self, all: bool) {
        self.all_commands = all;
        self.starts_with_all = all;
        self.commands.fill(if all { u64::MAX } else { 0 });
        self.command_rules.clear();
        self.first_args.clear();
    }

    fn add_key_pattern(&mut self, permissions: KeyPermissions, pattern: &[u8]) -> Result<(), RuleError> {
        if self.all_keys {
            return Err(RuleError::AllKeysAlready);
        }
        if super::has_space_or_nul(pattern) {
            return Err(RuleError::Syntax);
        }
        match self.keys.iter_mut().find(|known| *known.pattern == *pattern) {
            Some(known) => known.permissions |= permissions,
            None => self.keys.push(KeyPattern { pattern: pattern.into(), permissions }),
        }
        Ok(())
    }

    fn add_channel(&mut self, pattern: &[u8]) -> Result<(), RuleError> {
        if self.all_channels {
            return Err(RuleError::AllChannelsAlready);
        }
        if super::has_space_or_nul(pattern) {
            return Err(RuleError::Syntax);
        }
        if !self.channels.iter().any(|known| **known == *pattern) {
            self.channels.push(pattern.into());
        }
        Ok(())
    }

    /// Applies a `+command`, `+container|subcommand` or `+command|first-argument` rule. `name` excludes the `+`.
    fn allow(&mut self, name: &[u8]) -> Result<(), RuleError> {
        let Some(bar) = name.iter().rposition(|&b| b == b'|') else { return self.change_named(name, true) };
        let (first, second) = (&name[..bar], &name[bar + 1..]);
        let command = find(first).ok_or(RuleError::UnknownCommand)?;
        if command.is_subcommand() {
            return Err(RuleError::FirstArgOfSubcommand);
        }
        if second.is_empty() || super::has_space_or_nul(second) {
            return Err(RuleError::Syntax);
        }
        let rule = String::from_utf8_lossy(name).into_owned();
        if command.subcommands.is_empty() {
            os::log::warning(&format!(
                "Deprecation warning: the ACL rule +{rule} allows a command only with one first argument. \
                 Prefer key patterns or rules for subcommands."
            ));
            self.change_first_arg(command, second, true);
        } else {
            let sub = command.subcommand(second).ok_or(RuleError::UnknownCommand)?;
            self.change_command(sub, true);
        }
        self.note_rule(&rule, true);
        Ok(())
    }

    /// Records a rule for a name that is not in the command table. A subcommand of a Redis module, such as
    /// `json.debug|memory`, may be a plain first argument in Balas, and the rule then applies to that argument.
    fn change_absent(&mut self, name: &[u8], allow: bool) {
        if let Some(bar) = name.iter().position(|&b| b == b'|')
            && let Some(command) = find(&name[..bar]).filter(|command| command.subcommands.is_empty())
        {
            self.change_first_arg(command, &name[bar + 1..], allow);
        }
        self.note_rule(&String::from_utf8_lossy(name), allow);
    }

    fn change_first_arg(&mut self, command: &Command, arg: &[u8], allow: bool) {
        let args = self.first_args.entry(command.id).or_default();
        args.retain(|(_, known)| !known.eq_ignore_ascii_case(arg));
        args.push((allow, arg.into()));
        self.all_commands &= allow;
    }

    fn change_named(&mut self, name: &[u8], allow: bool) -> Result<(), RuleError> {
        let command = find(name).ok_or(RuleError::UnknownCommand)?;
        self.change_command(command, allow);
        self.note_rule(&command.full_name, allow);
        Ok(())
    }

    fn change_category(&mut self, category: &[u8], allow: bool) -> Result<(), RuleError> {
        let wanted = super::category(&category[1..]).ok_or(RuleError::UnknownCommand)?;
        let rule = String::from_utf8_lossy(category).to_ascii_lowercase();
        let replaces_opposite = self.command_rules.contains(&(!allow, rule.clone()));
        self.note_rule(&rule, allow);
        if replaces_opposite {
            // `-@category` and `+@category` do not always cover the same commands (see `denying_categories`), so the
            // new rule may not fully undo the opposite rule that it just replaced. Recompute the allowed commands from
            // the remaining rules.
            return self.apply_command_rules_again();
        }
        for command in table().each() {
            let categories =
                if allow { command.spec.acl_categories() } else { command.spec.denying_categories() };
            if categories.intersects(wanted) {
                self.change_command(command, allow);
            }
        }
        Ok(())
    }

    /// Recomputes the allowed commands from `command_rules`, with the same result as ACL SAVE followed by ACL LOAD.
    fn apply_command_rules_again(&mut self) -> Result<(), RuleError> {
        let rules = std::mem::take(&mut self.command_rules);
        self.set_all_commands(self.starts_with_all);
        rules.iter().try_for_each(|(allow, rule)| {
            self.apply([if *allow { "+" } else { "-" }, rule].concat().as_bytes())
        })
    }

    /// Allows or denies a command and all its subcommands.
    fn change_command(&mut self, command: &Command, allow: bool) {
        self.first_args.remove(&command.id);
        self.change_bit(command.id, allow);
        command.subcommands.iter().for_each(|sub| self.change_bit(sub.id, allow));
    }

    fn change_bit(&mut self, id: usize, allow: bool) {
        let bit = 1 << (id % 64);
        if allow {
            self.commands[id / 64] |= bit;
        } else {
            self.commands[id / 64] &= !bit;
            self.all_commands = false;
        }
    }

    /// Appends a rule to `command_rules`, removing earlier rules for the same name and for its subcommands or first
    /// arguments.
    fn note_rule(&mut self, rule: &str, allow: bool) {
        let rule = rule.to_ascii_lowercase();
        let is_part = |known: &str| known.strip_prefix(&*rule).is_some_and(|rest| rest.starts_with('|'));
        self.command_rules.retain(|(_, known)| *known != rule && !is_part(known));
        self.command_rules.push((allow, rule));
    }

    /// Checks whether the command may run with these arguments.
    pub fn check(&self, call: &CommandToCheck<'_>) -> Result<(), DenialReason> {
        let &CommandToCheck { command, argv, scope, .. } = call;
        self.databases.check(command.spec, argv, scope)?;
        if !self.allows_command(command, argv) {
            return Err(DenialReason::Command);
        }
        if !self.all_keys {
            if command.spec.all_keys.is_some_and(|flags| !self.allows_prefix(b"", flags)) {
                return Err(DenialReason::AllKeys);
            }
            let is_denied = |&&(at, flags): &&(usize, KeyFlags)| !self.allows_key(argv.get(at), flags);
            if let Some((at, _)) = call.keys().iter().find(is_denied) {
                return Err(DenialReason::Key(*at));
            }
        }
        if !self.all_channels
            && let Some(channels) = command.spec.channels
        {
            let allows = |at: &usize| self.allows_channel(argv.get(*at), channels.are_patterns);
            if let Some(at) = channels.positions(argv.len()).find(|at| !allows(at)) {
                return Err(DenialReason::Channel(at));
            }
        }
        Ok(())
    }

    fn allows_command(&self, command: &Command, argv: Argv<'_>) -> bool {
        use command_table::Flags;
        let has_bit = self.commands[command.id / 64] & 1 << (command.id % 64) != 0;
        if self.all_commands || command.has(Flags::NO_AUTH) {
            return true;
        }
        let Some(args) = self.first_args.get(&command.id).filter(|_| argv.len() > 1) else { return has_bit };
        args.iter()
            .find(|(_, arg)| arg.eq_ignore_ascii_case(argv.get(1)))
            .map_or(has_bit, |&(allow, _)| allow)
    }

    pub(crate) fn allows_key(&self, key: &[u8], flags: KeyFlags) -> bool {
        let needed = KeyPermissions::needed(flags);
        self.keys.iter().any(|known| known.permissions.contains(needed) && glob::matches(&known.pattern, key))
    }

    /// Whether all keys can be read, including those that do not exist yet.
    pub(crate) fn reads_all_keys(&self) -> bool {
        self.all_keys || self.readable_patterns().any(|pattern| pattern == b"*")
    }

    /// Returns the key patterns that grant read access. With `allkeys`, no patterns are stored, so the result is empty.
    pub(crate) fn readable_patterns(&self) -> impl Iterator<Item = &[u8]> {
        self.keys
            .iter()
            .filter(|known| known.permissions.contains(KeyPermissions::READ))
            .map(|known| &*known.pattern)
    }

    /// Returns the key patterns with any permission.
    pub(crate) fn key_patterns(&self) -> impl Iterator<Item = &[u8]> {
        self.keys.iter().map(|known| &*known.pattern)
    }

    /// Whether all keys that begin with `prefix` are allowed. Only a pattern that ends in `*` can guarantee that.
    pub(crate) fn allows_prefix(&self, prefix: &[u8], flags: KeyFlags) -> bool {
        // Ignore patterns that contain `[` or a backslash, because their trailing `*` could be a literal.
        let ends_with_star =
            |pattern: &[u8]| pattern.ends_with(b"*") && !pattern.iter().any(|byte| b"[\\".contains(byte));
        let covers =
            |known: &KeyPattern| ends_with_star(&known.pattern) && glob::matches(&known.pattern, prefix);
        self.all_keys
            || self
                .keys
                .iter()
                .any(|known| known.permissions.contains(KeyPermissions::needed(flags)) && covers(known))
    }

    /// Whether a channel is allowed. A PSUBSCRIBE pattern (`is_pattern`) is allowed only by `allchannels` or by a rule
    /// with exactly the same pattern.
    pub(crate) fn allows_channel(&self, channel: &[u8], is_pattern: bool) -> bool {
        self.all_channels || is_channel_among(&self.channels, channel, is_pattern)
    }

    /// Formats the command rules, starting with `+@all` or `-@all`.
    pub fn describe_commands(&self) -> String {
        let mut text = if self.starts_with_all { "+@all".to_owned() } else { "-@all".to_owned() };
        for (allow, rule) in &self.command_rules {
            text.push_str(if *allow { " +" } else { " -" });
            text.push_str(rule);
        }
        text
    }

    pub fn describe_keys(&self) -> Vec<u8> {
        if self.all_keys {
            return b"~*".to_vec();
        }
        let patterns = self.keys.iter().map(|known| [known.permissions.prefix(), &known.pattern].concat());
        patterns.collect::<Vec<_>>().join(&b' ')
    }

    pub fn describe_channels(&self) -> Vec<u8> {
        if self.all_channels {
            return b"&*".to_vec();
        }
        let patterns = self.channels.iter().map(|pattern| [b"&", &**pattern].concat());
        patterns.collect::<Vec<_>>().join(&b' ')
    }

    /// Returns rules that recreate this selector when parsed.
    pub fn saved_rules(&self) -> Vec<Vec<u8>> {
        // A selector can have `*` as one of several read-write patterns, which `describe` prints as `~*`. That would be
        // parsed back as `allkeys`, after which other patterns are errors. Save it as `%RW~*` instead.
        let saved =
            |rule: &[u8]| if rule == b"~*" && !self.all_keys { b"%RW~*".to_vec() } else { rule.to_vec() };
        self.describe().split(|&byte| byte == b' ').map(saved).collect()
    }

    /// Returns all rules as ACL LIST shows them.
    pub fn describe(&self) -> Vec<u8> {
        let mut parts = vec![
            self.describe_keys(),
            if self.all_channels { Vec::new() } else { b"resetchannels".to_vec() },
            self.describe_channels(),
            self.databases.saved_rule().into(),
            self.describe_commands().into(),
        ];
        parts.retain(|part| !part.is_empty());
        parts.join(&b' ')
    }
}

/// Whether one of `patterns` allows the channel.
pub fn is_channel_among(patterns: &[Box<[u8]>], channel: &[u8], is_pattern: bool) -> bool {
    patterns.iter().any(|known| if is_pattern { **known == *channel } else { glob::matches(known, channel) })
}

/// Splits `R~pattern`, `W~pattern` or `RW~pattern`.
fn key_permissions(rest: &[u8]) -> Result<(KeyPermissions, &[u8]), RuleError> {
    let mut parts = rest.splitn(2, |&byte| byte == b'~');
    let permissions = match &*parts.next().unwrap_or_default().to_ascii_uppercase() {
        b"R" => KeyPermissions::READ,
        b"W" => KeyPermissions::WRITE,
        b"RW" | b"WR" => KeyPermissions::all(),
        _ => return Err(RuleError::Syntax),
    };
    // Without a `~`, the pattern is empty, as in Redis.
    Ok((permissions, parts.next().unwrap_or_default()))
}

/// Finds a command or subcommand by its original name, even if it has been renamed.
pub(crate) fn find(name: &[u8]) -> Option<&'static Command> {
    match name.iter().position(|&b| b == b'|') {
        None => table().original(name),
        Some(bar) => table().original(&name[..bar])?.subcommand(&name[bar + 1..]),
    }
}
