//! The setup of a node: its users, directives, function libraries and indexes, which should be the same on all nodes.

pub mod rules;
pub mod differences;
pub mod alignment;

use crate::group;
use client::{Client, ClientError, InfoReply, MasterLinkStatus, Value, field, printable};
use common::Error;
use rules::Credentials;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// The directives that should match on all nodes, because clients would notice a difference after a failover or
/// migration. Their defaults are the same in all servers that have them.
#[rustfmt::skip]
const SHARED_DIRECTIVES: &[&str] = &[
    "maxmemory", "maxmemory-policy", "maxmemory-clients", "appendonly", "appendfsync", "save", "value-compression",
    "list-compress-depth",
    "replication-mode", "min-sync-replicas", "min-replicas-to-write", "min-replicas-max-lag",
    "replica-read-only", "replica-serve-stale-data",
    "cluster-node-timeout", "cluster-require-full-coverage", "cluster-allow-reads-when-down", "cluster-databases",
    "cluster-auth",
    "notify-keyspace-events", "timeout", "proto-max-bulk-len", "client-query-buffer-limit",
    "client-output-buffer-limit", "busy-reply-threshold", "acl-pubsub-default", "search-default-dialect",
];

/// Additional directives to read.
const OTHER_DIRECTIVES: &[&str] =
    &["databases", "aclfile", "masteruser", "masterauth", "tls-auth-clients-user"];

/// A command name followed by its arguments.
pub type CommandArgv = Vec<Vec<u8>>;

pub fn command(words: &[&dyn AsRef<[u8]>]) -> CommandArgv {
    words.iter().map(|word| word.as_ref().to_vec()).collect()
}

/// A category of node configuration. Roles sort first, because users refer to them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SetupCategory {
    Role,
    User,
    Directive,
    Library,
    Index,
    /// An index's definition and aliases, which only Balas reports.
    Definition,
}

impl SetupCategory {
    /// Returns a phrase such as `the users 'a', 'b'`.
    pub fn naming(self, names: &[impl AsRef<[u8]>]) -> String {
        const NAMES_SHOWN: usize = 20;
        let (one, several) = match self {
            SetupCategory::Role => ("role", "roles"),
            SetupCategory::User => ("user", "users"),
            SetupCategory::Directive => ("directive", "directives"),
            SetupCategory::Library => ("function library", "function libraries"),
            SetupCategory::Index | SetupCategory::Definition => ("index", "indexes"),
        };
        let mut shown =
            Vec::from_iter(names.iter().take(NAMES_SHOWN).map(|name| format!("'{}'", printable(name))));
        shown.extend((names.len() > NAMES_SHOWN).then(|| format!("and {} more", names.len() - NAMES_SHOWN)));
        format!("the {} {}", if names.len() == 1 { one } else { several }, shown.join(", "))
    }
}

/// Maps names to values: ACL [rules], a directive's value, the digest of a library or definition, or an empty value for
/// an index.
pub type SettingsByName = BTreeMap<Vec<u8>, Vec<u8>>;

/// Sends a command. Returns `None` for an error reply.
pub type RequestFn<'a> = &'a mut dyn FnMut(&[&str]) -> Result<Option<Value>, ClientError>;

/// A node's configuration. It contains password hashes, but no passwords.
#[derive(Default)]
pub struct NodeSetup {
    /// The items in each category that the node reports.
    pub topics: BTreeMap<SetupCategory, SettingsByName>,
    /// The credentials that a server uses for other servers, or a Sentinel for other Sentinels.
    pub link: Option<Credentials>,
    /// Whether the ACL user in `link` is denied PSYNC on this node.
    pub forbids_replication: bool,
    pub has_acl_file: bool,
    /// Whether the node is a member of a group, or a voter.
    pub is_in_group: bool,
    is_balas: bool,
    /// `INFO setup`, which only Balas has.
    pub report: InfoReply,
}

impl NodeSetup {
    pub fn of(client: &mut Client) -> Result<NodeSetup, Error> {
        let ask: RequestFn<'_> = &mut |words| match client.call(words) {
            Err(error) if error.is_refusal() => Ok(None),
            reply => reply.map(Some),
        };
        let info = ask(&["INFO"])
            .map(|reply| InfoReply::parse(&reply.map(|reply| reply.text()).unwrap_or_default()));
        Ok(info.and_then(|info| NodeSetup::read(&info, ask)).map_err(|error| error.at(client.address()))?)
    }

    pub fn read(info: &InfoReply, ask: RequestFn<'_>) -> Result<NodeSetup, ClientError> {
        let mut setup = NodeSetup { is_balas: info.is_balas(), ..NodeSetup::default() };
        if setup.is_balas {
            setup.report =
                InfoReply::parse(&ask(&["INFO", "setup"])?.map(|reply| reply.text()).unwrap_or_default());
        }
        setup.is_in_group = group::is_in_group(&setup.report);
        let is_sentinel = info.number("sentinel_masters").is_some();
        if is_sentinel && setup.is_in_group {
            // The setup of a voter is its server's.
            return Ok(NodeSetup { report: InfoReply::default(), ..setup });
        }
        if let Some(list) = ask(&["ACL", "LIST"])? {
            setup.topics.insert(SetupCategory::Role, rules::parse_list(&list, "role"));
            setup.topics.insert(SetupCategory::User, rules::parse_list(&list, "user"));
        }
        if is_sentinel {
            // If `sentinel-pass` is unset, treat the credentials as unknown: the Sentinel then uses its `requirepass`,
            // which it does not reveal.
            let reply = ask(&["SENTINEL", "CONFIG", "GET", "sentinel-*"])?;
            let link = reply.map(|reply| credentials(&reply, "sentinel-user", "sentinel-pass"));
            setup.link = link.filter(|link| link.hash.is_some());
            return Ok(setup);
        }
        setup.read_directives(info, ask)?;
        if info.text("loading") == "0" && info.link() != Some(MasterLinkStatus::Down) {
            setup.read_dataset(info, ask)?;
        }
        Ok(setup)
    }

    fn read_directives(&mut self, info: &InfoReply, ask: RequestFn<'_>) -> Result<(), ClientError> {
        let of_group = self.is_in_group.then_some("requirepass");
        let question =
            [&["CONFIG", "GET"], SHARED_DIRECTIVES, OTHER_DIRECTIVES, of_group.as_slice()].concat();
        let Some(reply) = ask(&question)? else {
            return Ok(());
        };
        let databases = (info.text("cluster_enabled") == "0").then_some(&"databases");
        let values = SHARED_DIRECTIVES.iter().chain(databases).filter_map(|&name| {
            let mut value = field(&reply, name)?.bytes()?.to_vec();
            if name == "notify-keyspace-events" {
                value.sort_unstable();
            }
            Some((name.into(), value))
        });
        self.topics.insert(SetupCategory::Directive, values.collect());
        self.has_acl_file = !bytes_of(&reply, "aclfile").is_empty();
        let link = if self.is_in_group && bytes_of(&reply, "masterauth").is_empty() {
            Credentials::new(b"", bytes_of(&reply, "requirepass"))
        } else {
            credentials(&reply, "masteruser", "masterauth")
        };
        if let (Some(rules), Ok(user)) =
            (self.get(SetupCategory::User, link.user()), str::from_utf8(link.user()))
            && !rules.ends_with(b"+@all")
        {
            let verdict = ask(&["ACL", "DRYRUN", user, "PSYNC", "?", "-1"])?;
            self.forbids_replication = verdict.is_some_and(|verdict| verdict.text() != "OK");
        }
        let may_use_certificate = !matches!(bytes_of(&reply, "tls-auth-clients-user"), b"" | b"off");
        self.link = Some(link).filter(|link| link.hash.is_some() || !may_use_certificate);
        Ok(())
    }

    /// Reads function libraries and search indexes. Each is listed only if INFO shows that some exist: the node might
    /// otherwise lack the command, and sending it would inflate the node's error statistics.
    fn read_dataset(&mut self, info: &InfoReply, ask: RequestFn<'_>) -> Result<(), ClientError> {
        let libraries = match info.number("number_of_libraries") {
            Some(1..) => ask(&["FUNCTION", "LIST", "WITHCODE"])?.as_ref().map(client::libraries),
            _ => Some(SettingsByName::new()),
        };
        let digests =
            |all: SettingsByName| all.into_iter().map(|(name, code)| (name, digest(&code))).collect();
        self.topics.extend(libraries.map(|all| (SetupCategory::Library, digests(all))));

        let has_stock_module = !info.is_balas() && !info.text("module").is_empty();
        let search = if has_stock_module { ask(&["INFO", "search"])? } else { None };
        let search = search.map(|reply| InfoReply::parse(&reply.text()));
        let indexes = match search.as_ref().unwrap_or(info).number("search_number_of_indexes") {
            Some(1..) => ask(&["FT._LIST"])?.map(Value::into_items),
            _ => Some(Vec::new()),
        };
        // Record only the names. FT.INFO would query all shards, and reset a TEMPORARY index's idle timer.
        let index = |name: &Value| (name.text().into_bytes(), Vec::new());
        self.topics.extend(indexes.map(|all| (SetupCategory::Index, all.iter().map(index).collect())));
        let digests = Vec::from_iter(self.report.text("index_digests").split_whitespace().map(Vec::from));
        // INFO lists one digest per index, without names, so digests are matched to names by position. Skip this if the
        // counts differ, which happens when FT._LIST omits indexes that the user may not read.
        if let Some(indexes) = self.topics.get(&SetupCategory::Index).filter(|all| all.len() == digests.len())
        {
            self.topics.insert(SetupCategory::Definition, indexes.keys().cloned().zip(digests).collect());
        }
        Ok(())
    }

    pub fn get(&self, topic: SetupCategory, name: &[u8]) -> Option<&[u8]> {
        self.topics.get(&topic)?.get(name).map(Vec::as_slice)
    }

    /// Whether the node is known to refuse a login.
    pub fn refuses(&self, login: &Credentials) -> bool {
        self.topics.contains_key(&SetupCategory::User)
            && !login.fit(self.get(SetupCategory::User, login.user()))
    }

    pub fn tells_unsaved(&self) -> bool {
        self.report.prefixed("unsaved_").next().is_some()
    }

    /// Lists the changes that a restart would lose. `only` restricts this to one user or directive.
    pub fn unsaved(&self, only: Option<&str>) -> Option<String> {
        // Ignore `http-port`, which `balas cluster up` sets after every start without saving it.
        let is_wanted = |name: &str| only.map_or(name != "http-port", |only| name == only);
        let lists =
            [(SetupCategory::User, "unsaved_users"), (SetupCategory::Directive, "unsaved_directives")];
        let parts = Vec::from_iter(lists.into_iter().filter_map(|(topic, list)| {
            let names = Vec::from_iter(
                self.report.text(list).split_ascii_whitespace().filter(|name| is_wanted(name)),
            );
            (!names.is_empty()).then(|| topic.naming(&names))
        }));
        (!parts.is_empty()).then(|| parts.join(" and "))
    }

    /// Whether saving these categories could leave a user defined twice. In Redis and Valkey, CONFIG REWRITE writes all
    /// users to the main config file, even those defined in an included file, and the server then fails to start.
    pub fn may_repeat_users(&self, topics: &[SetupCategory]) -> bool {
        !self.is_balas && !self.has_acl_file && !self.save_commands(topics).is_empty()
    }

    /// Returns the commands that persist these categories. Libraries and indexes need none, because they are part of
    /// the dataset.
    pub fn save_commands(&self, topics: &[SetupCategory]) -> Vec<CommandArgv> {
        let has_users = topics.contains(&SetupCategory::User) || topics.contains(&SetupCategory::Role);
        let users = (has_users && self.has_acl_file).then(|| command(&[&"ACL", &"SAVE"]));
        let rewrites = topics.contains(&SetupCategory::Directive) || has_users && !self.has_acl_file;
        users.into_iter().chain(rewrites.then(|| command(&[&"CONFIG", &"REWRITE"]))).collect()
    }
}

/// Returns a warning that CONFIG REWRITE may duplicate users defined in an included file. This cannot be checked,
/// because Redis and Valkey do not report whether their config file uses `include`.
pub fn include_warning(nodes: &str) -> String {
    format!(
        "Warning: CONFIG REWRITE writes all users to the main file of {nodes}. If a file under 'include' also \
         defines a user, delete one of the two lines: Redis and Valkey do not start with both."
    )
}

/// Returns the hex-encoded SHA-256 digest of `bytes`.
pub fn digest(bytes: &[u8]) -> Vec<u8> {
    base16ct::lower::encode_string(&Sha256::digest(bytes)).into_bytes()
}

/// Looks up `name` in an array of alternating names and values. Returns an empty slice if it is missing.
pub fn bytes_of<'a>(pairs: &'a Value, name: &str) -> &'a [u8] {
    field(pairs, name).and_then(Value::bytes).unwrap_or_default()
}

fn credentials(pairs: &Value, user: &str, password: &str) -> Credentials {
    Credentials::new(bytes_of(pairs, user), bytes_of(pairs, password))
}

/// Formats an error, stripping the arguments that a server echoes in an "unknown command" reply.
pub fn without_arguments(error: &impl ToString) -> String {
    error.to_string().split(", with args").next().unwrap_or_default().to_owned()
}
