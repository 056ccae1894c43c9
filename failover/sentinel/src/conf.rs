//! Reads and rewrites sentinel.conf in Redis' format, so that Balas and Redis can use the same file.
//!
//! The file also contains server directives, such as `port`. This module ignores them and preserves them on rewrite.
//!
//! Each single-value setting is a row in [`GLOBAL`] or [`PER_MASTER`], which drives both parsing and rewriting.

use crate::settings::{GlobalOptions, MasterConf, MasterOptions, SentinelConf};
use recovery::Address;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

/// An error in sentinel.conf.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfError {
    /// The line number, starting at 1.
    pub line: usize,
    pub text: String,
    pub problem: ConfErrorKind,
}

/// The kind of error in a line. `Display` begins with the same message as Redis.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConfErrorKind {
    UnbalancedQuotes,
    NotText,
    Unrecognized,
    UnknownMaster,
    DuplicateMaster,
    DuplicateSentinel,
    DuplicateRename,
    Quorum,
    Port,
    Host,
    Id,
    NotPositive,
    Negative,
    NotificationScript,
    ReconfigScript,
    /// The value of `deny-scripts-reconfig` is neither `yes` nor `no`. Each boolean directive has its own variant,
    /// because Redis' messages name the directive.
    DenyScriptsReconfig,
    ResolveHostnames,
    AnnounceHostnames,
    TlsVerifyHostnames,
    CrashDetection,
}

impl fmt::Display for ConfErrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ConfErrorKind::UnbalancedQuotes => "Unbalanced quotes in configuration line",
            ConfErrorKind::NotText => "The line is not valid UTF-8",
            ConfErrorKind::Unrecognized => "Unrecognized sentinel configuration statement.",
            ConfErrorKind::UnknownMaster => "No such master with specified name.",
            ConfErrorKind::DuplicateMaster => "Duplicate master name.",
            ConfErrorKind::DuplicateSentinel => "Duplicate runid for sentinel.",
            ConfErrorKind::DuplicateRename => "Same command renamed multiple times with rename-command.",
            ConfErrorKind::Quorum => "Quorum must be 1 or greater.",
            ConfErrorKind::Port => "Invalid port number.",
            ConfErrorKind::Host => {
                "Can't resolve instance hostname. Use an IP address, or add 'sentinel resolve-hostnames yes'."
            }
            ConfErrorKind::Id => "Malformed Sentinel id in myid option.",
            ConfErrorKind::NotPositive => "negative or zero time parameter.",
            ConfErrorKind::Negative => "negative time parameter.",
            ConfErrorKind::NotificationScript => "Notification script seems non existing or non executable.",
            ConfErrorKind::ReconfigScript => {
                "Client reconfiguration script seems non existing or non executable."
            }
            ConfErrorKind::DenyScriptsReconfig => {
                "Please specify yes or no for the deny-scripts-reconfig options."
            }
            ConfErrorKind::ResolveHostnames => "Please specify yes or no for the resolve-hostnames option.",
            ConfErrorKind::AnnounceHostnames => "Please specify yes or no for the announce-hostnames option.",
            ConfErrorKind::TlsVerifyHostnames => {
                "Please specify yes or no for the tls-verify-hostnames option."
            }
            ConfErrorKind::CrashDetection => "Please specify yes or no for the crash-detection option.",
        })
    }
}

impl std::error::Error for ConfErrorKind {}

/// A directive that applies to all masters: `sentinel NAME VALUE`.
struct GlobalDirective {
    name: &'static str,
    description: &'static str,
    read: fn(&mut GlobalOptions, &str) -> Result<(), ConfErrorKind>,
    /// Returns the value as text, or `None` if it is not set.
    show: fn(&GlobalOptions) -> Option<String>,
    /// The default value, which a rewrite does not add to the file.
    default: &'static str,
}

const GLOBAL: [GlobalDirective; 8] = [
    GlobalDirective {
        name: "deny-scripts-reconfig",
        description: "Whether SENTINEL SET refuses to change script paths.",
        read: |o, v| yes_or_no(&mut o.deny_scripts_reconfig, v, ConfErrorKind::DenyScriptsReconfig),
        show: |o| Some(yes_no(o.deny_scripts_reconfig)),
        default: "yes",
    },
    GlobalDirective {
        name: "resolve-hostnames",
        description: "Whether addresses can be hostnames.",
        read: |o, v| yes_or_no(&mut o.resolve_hostnames, v, ConfErrorKind::ResolveHostnames),
        show: |o| Some(yes_no(o.resolve_hostnames)),
        default: "no",
    },
    GlobalDirective {
        name: "announce-hostnames",
        description: "Whether to advertise hostnames instead of IP addresses to clients and replicas.",
        read: |o, v| yes_or_no(&mut o.announce_hostnames, v, ConfErrorKind::AnnounceHostnames),
        show: |o| Some(yes_no(o.announce_hostnames)),
        default: "no",
    },
    GlobalDirective {
        name: "tls-verify-hostnames",
        description: "Whether a peer's certificate must match the host to which this Sentinel connects.",
        read: |o, v| yes_or_no(&mut o.tls_verify_hostnames, v, ConfErrorKind::TlsVerifyHostnames),
        show: |o| Some(yes_no(o.tls_verify_hostnames)),
        default: "no",
    },
    GlobalDirective {
        name: "announce-ip",
        description: "The address advertised to other Sentinels, for example behind NAT.",
        read: |o, v| set_text(&mut o.announce_ip, v),
        show: |o| o.announce_ip.clone(),
        default: "",
    },
    GlobalDirective {
        name: "announce-port",
        description: "The port advertised to other Sentinels, for example behind NAT.",
        read: |o, v| {
            o.announce_port = u16::try_from(number(v)).ok().filter(|port| *port != 0);
            Ok(())
        },
        show: |o| o.announce_port.map(|port| port.to_string()),
        default: "",
    },
    GlobalDirective {
        name: "sentinel-user",
        description: "The username for authenticating to other Sentinels.",
        read: |o, v| set_text(&mut o.sentinel_user, v),
        show: |o| o.sentinel_user.clone(),
        default: "",
    },
    GlobalDirective {
        name: "sentinel-pass",
        description: "The password for authenticating to other Sentinels.",
        read: |o, v| set_text(&mut o.sentinel_pass, v),
        show: |o| o.sentinel_pass.clone(),
        default: "",
    },
];

/// A setting of one master: `sentinel NAME MASTER VALUE`.
struct MasterDirective {
    name: &'static str,
    description: &'static str,
    read: fn(&mut MasterOptions, &str) -> Result<(), ConfErrorKind>,
    /// Returns the value as text, or `None` if it is not set.
    show: fn(&MasterOptions) -> Option<String>,
}

impl MasterDirective {
    fn default_value(&self) -> Option<String> {
        (self.show)(&MasterOptions::default())
    }

    /// Returns the value as text, or `None` if it is the default.
    fn changed(&self, options: &MasterOptions) -> Option<String> {
        (self.show)(options).filter(|value| Some(value) != self.default_value().as_ref())
    }
}

const PER_MASTER: [MasterDirective; 9] = [
    MasterDirective {
        name: "down-after-milliseconds",
        description: "How long a server can go without a valid reply before it is considered down.",
        read: |o, v| positive(&mut o.down_after_ms, v),
        show: |o| Some(o.down_after_ms.to_string()),
    },
    MasterDirective {
        name: "failover-timeout",
        description: "The failover timeout, in milliseconds.",
        read: |o, v| positive(&mut o.failover_timeout_ms, v),
        show: |o| Some(o.failover_timeout_ms.to_string()),
    },
    MasterDirective {
        name: "parallel-syncs",
        description: "The number of replicas that switch to a new master at the same time.",
        read: |o, v| {
            o.parallel_syncs = number(v);
            Ok(())
        },
        show: |o| Some(o.parallel_syncs.to_string()),
    },
    MasterDirective {
        name: "notification-script",
        description: "A program to run for each warning. It receives the event type and description.",
        read: |o, v| set_text(&mut o.notification_script, v),
        show: |o| o.notification_script.clone(),
    },
    MasterDirective {
        name: "client-reconfig-script",
        description: "A program to run on failover. It receives the old and new master addresses.",
        read: |o, v| set_text(&mut o.client_reconfig_script, v),
        show: |o| o.client_reconfig_script.clone(),
    },
    MasterDirective {
        name: "auth-pass",
        description: "The password for the master and its replicas.",
        read: |o, v| set_text(&mut o.auth_pass, v),
        show: |o| o.auth_pass.clone(),
    },
    MasterDirective {
        name: "auth-user",
        description: "The username for the master and its replicas.",
        read: |o, v| set_text(&mut o.auth_user, v),
        show: |o| o.auth_user.clone(),
    },
    MasterDirective {
        name: "master-reboot-down-after-period",
        description: "How many milliseconds a restarted master has to start serving again. 0 disables the check.",
        read: |o, v| {
            o.reboot_down_after_ms = number(v);
            if o.reboot_down_after_ms < 0 { Err(ConfErrorKind::Negative) } else { Ok(()) }
        },
        show: |o| Some(o.reboot_down_after_ms.to_string()),
    },
    // Redis rejects this directive, so it is written to the file only if crash detection is disabled.
    MasterDirective {
        name: "crash-detection",
        description: "Whether to fail over early when a master's process has exited. Only in Balas.",
        read: |o, v| yes_or_no(&mut o.crash_detection, v, ConfErrorKind::CrashDetection),
        show: |o| Some(yes_no(o.crash_detection)),
    },
];

/// A setting's entry in the configuration reference.
pub struct DirectiveDoc {
    pub name: &'static str,
    pub description: &'static str,
    pub default: Option<String>,
}

impl MasterOptions {
    pub fn directives() -> impl Iterator<Item = DirectiveDoc> {
        PER_MASTER.iter().map(|row| DirectiveDoc {
            name: row.name,
            description: row.description,
            default: row.default_value(),
        })
    }
}

impl GlobalOptions {
    pub fn directives() -> impl Iterator<Item = DirectiveDoc> {
        GLOBAL.iter().map(|row| DirectiveDoc {
            name: row.name,
            description: row.description,
            default: (row.show)(&GlobalOptions::default()),
        })
    }

    /// Looks up a setting by its name in sentinel.conf. Returns an empty string if it is unset, or `None` if there is
    /// no such setting.
    pub fn get(&self, name: &str) -> Option<String> {
        let row = GLOBAL.iter().find(|row| row.name == name)?;
        Some((row.show)(self).unwrap_or_default())
    }

    /// Changes a setting by its name in sentinel.conf. Returns `None` if there is no such setting.
    pub fn set(&mut self, name: &str, value: &str) -> Option<Result<(), ConfErrorKind>> {
        GLOBAL.iter().find(|row| row.name == name).map(|row| (row.read)(self, value))
    }
}

/// Normalizes a directive name to lowercase, and maps Valkey and legacy names to the Redis 7.2 names, which all
/// versions accept.
pub(crate) fn directive_name(name: &str) -> String {
    match name.to_ascii_lowercase().as_str() {
        "primary-reboot-down-after-period" => "master-reboot-down-after-period".to_owned(),
        "known-slave" => "known-replica".to_owned(),
        name => name.to_owned(),
    }
}

/// Changes a single-value setting of a master. Returns `None` if there is no such setting.
pub(crate) fn set_master_option(
    options: &mut MasterOptions,
    name: &str,
    value: &str,
) -> Option<Result<(), ConfErrorKind>> {
    PER_MASTER.iter().find(|row| row.name == name).map(|row| (row.read)(options, value))
}

fn yes_no(value: bool) -> String {
    if value { "yes" } else { "no" }.to_owned()
}

fn yes_or_no(option: &mut bool, value: &str, problem: ConfErrorKind) -> Result<(), ConfErrorKind> {
    *option = match value.to_ascii_lowercase().as_str() {
        "yes" => true,
        "no" => false,
        _ => return Err(problem),
    };
    Ok(())
}

fn set_text(option: &mut Option<String>, value: &str) -> Result<(), ConfErrorKind> {
    *option = Some(value.to_owned()).filter(|value| !value.is_empty());
    Ok(())
}

fn positive(option: &mut i64, value: &str) -> Result<(), ConfErrorKind> {
    *option = number(value);
    if *option <= 0 { Err(ConfErrorKind::NotPositive) } else { Ok(()) }
}

/// Parses a word's leading integer, and ignores the rest. As in Redis, returns 0 if there is none.
fn number(word: &str) -> i64 {
    let digits_from = usize::from(word.starts_with(['-', '+']));
    let length = word[digits_from..].bytes().take_while(u8::is_ascii_digit).count();
    word[..digits_from + length].parse().unwrap_or_default()
}

/// A `sentinel ...` line. `words` omits the leading `sentinel`.
struct SentinelConfLine {
    line: usize,
    text: String,
    words: Vec<String>,
}

impl SentinelConfLine {
    fn error(&self, problem: ConfErrorKind) -> ConfError {
        ConfError { line: self.line, text: self.text.clone(), problem }
    }

    /// Returns a key for detecting duplicates, if this statement must not be repeated.
    fn subject(&self) -> Option<[String; 3]> {
        let name = directive_name(&self.words[0]);
        let rest = match (name.as_str(), &self.words[1..]) {
            ("monitor", _) => String::new(),
            ("known-replica", [_, host, port]) => format!("{host} {port}"),
            ("known-sentinel", [_, _, _, id]) => id.clone(),
            ("rename-command", [_, old, _]) => old.to_ascii_uppercase(),
            _ => return None,
        };
        Some([name, self.words.get(1)?.clone(), rest])
    }

    /// Returns a sort key that orders statements as Redis processes them: global settings, then `monitor` lines, then
    /// per-master settings.
    fn phase(&self) -> u8 {
        let name = self.words[0].to_ascii_lowercase();
        match name.as_str() {
            "monitor" => 1,
            "myid" | "current-epoch" => 0,
            name if GLOBAL.iter().any(|row| row.name == name) => 0,
            _ => 2,
        }
    }
}

impl SentinelConf {
    /// Reads the `sentinel` lines of sentinel.conf. `is_executable` returns whether a file exists and can be run.
    pub fn parse(text: &str, is_executable: impl Fn(&str) -> bool) -> Result<SentinelConf, ConfError> {
        let mut statements = Vec::new();
        for (at, line) in text.lines().enumerate() {
            let text = line.trim();
            if is_sentinel_line(text) {
                let error = |problem| ConfError { line: at + 1, text: text.to_owned(), problem };
                let words = words_of(text).map_err(error)?.split_off(1);
                if !words.is_empty() {
                    statements.push(SentinelConfLine { line: at + 1, text: text.to_owned(), words });
                }
            }
        }
        remove_superseded(&mut statements);
        statements.sort_by_key(SentinelConfLine::phase);
        let mut conf = SentinelConf::default();
        for statement in &statements {
            let words: Vec<&str> = statement.words.iter().map(String::as_str).collect();
            conf.apply(&words, &is_executable).map_err(|problem| statement.error(problem))?;
        }
        Ok(conf)
    }

    fn apply(&mut self, words: &[&str], is_executable: &dyn Fn(&str) -> bool) -> Result<(), ConfErrorKind> {
        let name = directive_name(words[0]);
        if let (Some(row), [_, value]) = (GLOBAL.iter().find(|row| row.name == name), words) {
            return (row.read)(&mut self.options, value);
        }
        if let (Some(row), [_, master, value]) = (PER_MASTER.iter().find(|row| row.name == name), words) {
            let options = &mut self.master(master)?.options;
            match row.name {
                "notification-script" if !is_executable(value) => {
                    return Err(ConfErrorKind::NotificationScript);
                }
                "client-reconfig-script" if !is_executable(value) => {
                    return Err(ConfErrorKind::ReconfigScript);
                }
                _ => return (row.read)(options, value),
            }
        }
        let resolve = self.options.resolve_hostnames;
        match (name.as_str(), &words[1..]) {
            ("myid", [id]) if id.len() == 40 => self.my_id = Some((*id).to_owned()),
            ("myid", [_]) => return Err(ConfErrorKind::Id),
            ("current-epoch", [epoch]) => self.current_epoch = self.current_epoch.max(epoch_of(epoch)),
            ("monitor", [name, host, port, quorum]) => {
                let quorum = usize::try_from(number(quorum)).ok().filter(|quorum| *quorum > 0);
                let quorum = quorum.ok_or(ConfErrorKind::Quorum)?;
                let address = address_of(host, port, resolve)?;
                if self.masters.iter().any(|master| master.name == *name) {
                    return Err(ConfErrorKind::DuplicateMaster);
                }
                self.masters.push(MasterConf::new(*name, address, quorum));
            }
            ("config-epoch", [master, epoch]) => {
                let epoch = epoch_of(epoch);
                let master = self.master(master)?;
                master.config_epoch = epoch;
                master.is_saved = true;
                self.current_epoch = self.current_epoch.max(epoch);
            }
            ("leader-epoch", [master, epoch]) => self.master(master)?.leader_epoch = epoch_of(epoch),
            ("known-replica", [master, host, port]) => {
                let master = self.master(master)?;
                let address = address_of(host, port, resolve)?;
                // Skip duplicates and port 0. Redis and Valkey Sentinels can write a replica twice (and then reject
                // their own file), and they record tools that fetch an RDB snapshot as replicas with port 0.
                if address.port != 0 && !master.replicas.contains(&address) {
                    master.replicas.push(address);
                }
            }
            ("known-sentinel", [master, host, port, id]) => {
                let master = self.master(master)?;
                let address = address_of(host, port, resolve)?;
                if master.sentinels.insert((*id).to_owned(), address).is_some() {
                    return Err(ConfErrorKind::DuplicateSentinel);
                }
            }
            // Ignore the legacy format, which has no Sentinel ID.
            ("known-sentinel", [_, _, _]) => {}
            ("rename-command", [master, old, new]) => {
                let renamed = &mut self.master(master)?.options.renamed_commands;
                if renamed.insert(old.to_ascii_uppercase(), (*new).to_owned()).is_some() {
                    return Err(ConfErrorKind::DuplicateRename);
                }
            }
            _ => return Err(ConfErrorKind::Unrecognized),
        }
        Ok(())
    }

    fn master(&mut self, name: &str) -> Result<&mut MasterConf, ConfErrorKind> {
        self.masters.iter_mut().find(|master| master.name == name).ok_or(ConfErrorKind::UnknownMaster)
    }

    /// Returns the new content of sentinel.conf. Preserves the comments, line order and server directives of the `old`
    /// content.
    pub fn rewrite(&self, old: &str) -> String {
        let mut file = ConfRewriter::read(old);
        if let Some(id) = &self.my_id {
            file.put("myid", &quoted(id));
        }
        let (before_masters, after_masters) = GLOBAL.split_at(3);
        before_masters.iter().for_each(|row| file.put_global(row, &self.options));
        for master in &self.masters {
            file.put_master(master);
        }
        file.put("current-epoch", &self.current_epoch.to_string());
        after_masters.iter().for_each(|row| file.put_global(row, &self.options));
        file.finish()
    }
}

/// Keeps only the last of any duplicate statements above the `current-epoch` line. A rewrite saves all master state
/// above that line in the main file, but cannot edit files pulled in with `include`. A statement from an included file
/// then appears twice, and would be rejected as a duplicate.
fn remove_superseded(statements: &mut Vec<SentinelConfLine>) {
    let is_end = |statement: &SentinelConfLine| statement.words[0].eq_ignore_ascii_case("current-epoch");
    let mut later = BTreeSet::new();
    for at in (0..statements.iter().rposition(is_end).unwrap_or_default()).rev() {
        if statements[at].subject().is_some_and(|subject| !later.insert(subject)) {
            statements.remove(at);
        }
    }
}

fn epoch_of(word: &str) -> u64 {
    let length = word.bytes().take_while(u8::is_ascii_digit).count();
    word[..length].parse().unwrap_or_default()
}

fn address_of(host: &str, port: &str, resolve_hostnames: bool) -> Result<Address, ConfErrorKind> {
    let port = u16::try_from(number(port)).map_err(|_| ConfErrorKind::Port)?;
    let address = Address::new(host, port);
    if !resolve_hostnames && address.has_name() {
        return Err(ConfErrorKind::Host);
    }
    Ok(address)
}

fn is_sentinel_line(line: &str) -> bool {
    line.split_ascii_whitespace().next().is_some_and(|word| word.eq_ignore_ascii_case("sentinel"))
}

fn words_of(line: &str) -> Result<Vec<String>, ConfErrorKind> {
    let words = protocol::quoting::split_quoted(line.as_bytes()).ok_or(ConfErrorKind::UnbalancedQuotes)?;
    let text = |word: &[u8]| String::from_utf8(word.to_vec()).map_err(|_| ConfErrorKind::NotText);
    words.as_argv().iter().map(text).collect()
}

/// Quotes and escapes a word for sentinel.conf, if necessary.
fn quoted(word: &str) -> String {
    protocol::quoting::to_word(word.as_bytes(), false)
}

/// The comment that Redis puts above the lines that it appends.
const GENERATED: &str = "# Generated by CONFIG REWRITE";

/// Rewrites the text of sentinel.conf. Each new line replaces an old line with the same directive, or is appended if
/// there is none.
struct ConfRewriter {
    lines: Vec<String>,
    /// The indexes of the lines that have not been replaced yet, by directive name.
    places: BTreeMap<String, VecDeque<usize>>,
    is_marked: bool,
}

impl ConfRewriter {
    fn read(text: &str) -> ConfRewriter {
        let mut file = ConfRewriter { lines: Vec::new(), places: BTreeMap::new(), is_marked: false };
        for (at, line) in text.lines().enumerate() {
            file.is_marked |= line.trim() == GENERATED;
            file.lines.push(line.to_owned());
            if is_sentinel_line(line.trim()) {
                let name = directive_name(line.split_ascii_whitespace().nth(1).unwrap_or_default());
                file.places.entry(name).or_default().push_back(at);
            }
        }
        file
    }

    fn put(&mut self, name: &str, value: &str) {
        let line = format!("sentinel {name} {value}");
        match self.places.get_mut(name).and_then(VecDeque::pop_front) {
            Some(at) => self.lines[at] = line,
            None => {
                if !self.is_marked {
                    self.is_marked = true;
                    self.lines.push(GENERATED.to_owned());
                }
                self.lines.push(line);
            }
        }
    }

    fn put_global(&mut self, row: &GlobalDirective, options: &GlobalOptions) {
        let Some(value) = (row.show)(options) else { return };
        let is_in_file = self.places.get(row.name).is_some_and(|places| !places.is_empty());
        if value != row.default || is_in_file {
            self.put(row.name, &quoted(&value));
        }
    }

    fn put_master(&mut self, master: &MasterConf) {
        let MasterConf { address, options, .. } = master;
        let name = quoted(&master.name);
        self.put("monitor", &format!("{name} {} {} {}", quoted(&address.host), address.port, options.quorum));
        for row in &PER_MASTER {
            if let Some(value) = row.changed(options) {
                self.put(row.name, &format!("{name} {}", quoted(&value)));
            }
        }
        self.put("config-epoch", &format!("{name} {}", master.config_epoch));
        self.put("leader-epoch", &format!("{name} {}", master.leader_epoch));
        for Address { host, port } in &master.replicas {
            self.put("known-replica", &format!("{name} {} {port}", quoted(host)));
        }
        for (id, Address { host, port }) in &master.sentinels {
            self.put("known-sentinel", &format!("{name} {} {port} {}", quoted(host), quoted(id)));
        }
        for (old, new) in &options.renamed_commands {
            self.put("rename-command", &format!("{name} {} {}", quoted(old), quoted(new)));
        }
    }

    /// Blanks the old `sentinel` lines that were not replaced, collapses consecutive blank lines, and returns the text.
    fn finish(mut self) -> String {
        for at in self.places.into_values().flatten() {
            self.lines[at].clear();
        }
        self.lines.dedup_by(|line, previous| line.trim().is_empty() && previous.trim().is_empty());
        self.lines.join("\n") + "\n"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<SentinelConf, ConfError> {
        SentinelConf::parse(text, |path| path.starts_with("/bin/"))
    }

    const FILE: &str = "# my Sentinel
port 26379
sentinel down-after-milliseconds m 5000
SENTINEL monitor m 10.0.0.1 6379 2


sentinel auth-pass m \"a b\"
sentinel known-slave m 10.0.0.2 6379
sentinel known-sentinel m 10.0.1.1 26379 aaaa
sentinel rename-command m config CFG
sentinel primary-reboot-down-after-period m 7
sentinel deny-scripts-reconfig yes
";

    fn saved(mut conf: SentinelConf) -> SentinelConf {
        conf.masters.iter_mut().for_each(|master| master.is_saved = true);
        conf
    }

    #[test]
    fn lines_can_have_any_order() {
        let conf = parse(FILE).expect("valid");
        let master = &conf.masters[0];
        assert_eq!((master.options.down_after_ms, master.options.quorum), (5000, 2));
        assert_eq!(master.options.reboot_down_after_ms, 7);
        assert_eq!(master.options.auth_pass.as_deref(), Some("a b"));
        assert_eq!(master.options.command("CONFIG"), "CFG");
        assert_eq!(master.replicas, [Address::new("10.0.0.2", 6379)]);
    }

    #[test]
    fn a_rewritten_file_keeps_comments_and_order() {
        let mut conf = parse(FILE).expect("valid");
        conf.my_id = Some("5".repeat(40));
        conf.masters[0].address = Address::new("10.0.0.2", 6379);
        conf.masters[0].sentinels.clear();
        let text = conf.rewrite(FILE);
        let expected = format!(
            "# my Sentinel
port 26379
sentinel down-after-milliseconds m 5000
sentinel monitor m 10.0.0.2 6379 2

sentinel auth-pass m \"a b\"
sentinel known-replica m 10.0.0.2 6379

sentinel rename-command m CONFIG CFG
sentinel master-reboot-down-after-period m 7
sentinel deny-scripts-reconfig yes
# Generated by CONFIG REWRITE
sentinel myid {}
sentinel config-epoch m 0
sentinel leader-epoch m 0
sentinel current-epoch 0
",
            "5".repeat(40)
        );
        assert_eq!(text, expected);
        assert_eq!(parse(&text), Ok(saved(conf.clone())));
        assert_eq!(conf.rewrite(&text), text, "nothing has changed");
    }

    #[test]
    fn the_saved_state_replaces_that_of_an_included_file() {
        let mut conf = parse(FILE).expect("valid");
        conf.masters[0].address = Address::new("10.0.0.3", 6379);
        assert_eq!(parse(&format!("{FILE}{}", conf.rewrite(""))), Ok(saved(conf)));
    }

    #[test]
    fn errors_name_the_line() {
        let cases = [
            ("sentinel monitor m 10.0.0.1 6379 0", ConfErrorKind::Quorum),
            ("sentinel monitor m 10.0.0.1 70000 1", ConfErrorKind::Port),
            ("sentinel monitor m example.org 6379 1", ConfErrorKind::Host),
            ("sentinel monitor m 10.0.0.1 6379", ConfErrorKind::Unrecognized),
            ("sentinel monitor first 10.0.0.1 6379 1", ConfErrorKind::DuplicateMaster),
            ("sentinel failover-timeout other 10", ConfErrorKind::UnknownMaster),
            ("sentinel failover-timeout first 0", ConfErrorKind::NotPositive),
            ("sentinel notification-script first /none", ConfErrorKind::NotificationScript),
            ("sentinel client-reconfig-script first /none", ConfErrorKind::ReconfigScript),
            ("sentinel resolve-hostnames maybe", ConfErrorKind::ResolveHostnames),
            ("sentinel myid 123", ConfErrorKind::Id),
            ("sentinel auth-pass first \"a", ConfErrorKind::UnbalancedQuotes),
            ("sentinel nonsense", ConfErrorKind::Unrecognized),
        ];
        for (line, problem) in cases {
            let text = format!("port 1\nsentinel monitor first 10.0.0.1 6379 1\n  {line}\n");
            let expected = ConfError { line: 3, text: line.to_owned(), problem };
            assert_eq!(parse(&text), Err(expected));
        }
    }

    #[test]
    fn every_setting_survives() {
        let mut conf = parse("sentinel monitor m 10.0.0.1 6379 3").expect("valid");
        for (at, row) in PER_MASTER.iter().enumerate() {
            let value = if row.name == "crash-detection" { "no".to_owned() } else { (at + 1).to_string() };
            (row.read)(&mut conf.masters[0].options, &value).expect("a valid value");
        }
        for row in &GLOBAL {
            let value = match row.default {
                "yes" => "no",
                "no" => "yes",
                _ => "17",
            };
            (row.read)(&mut conf.options, value).expect("a valid value");
        }
        assert_eq!(SentinelConf::parse(&conf.rewrite(""), |_| true), Ok(saved(conf)));
    }
}
