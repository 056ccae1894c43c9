//! Generates the files for new nodes from the user's options and settings.
//!
//! No setting is dropped silently. What happens to an unusable setting depends on where it came from:
//!
//! - From a command-line option, it is an error.
//! - From a config file, it only produces a note, because the file may have been written for another machine.
//! - From `--set` of `balas cluster control`, it also only produces a note, as the manual promises.
//!   This is how the Python and Node.js test packages pass their `settings`.
//!
//! The files do not contain the path of the deployment, so its directory can be renamed and copied.

mod nodes;

use crate::dir::{ACL_FILE, CreationRecord, DeploymentKind, LOG_FILE, MASTER_NAME};
use crate::directives::{Directive, DirectiveList, describe};
use crate::options::{DeploymentOptions, NodeCounts, StartCommand, TopologyKind};
use crate::{certificates, conf};
use common::Error;
use config::reader::{DirectiveOrigin, DirectiveVisitor};
use config::text_file;
use config::{PARAMS, path_of, text_of};
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::path::Path;
use survey::is_loopback;

/// The settings that all nodes of a new deployment share.
pub struct DeploymentTemplate<'a> {
    pub options: &'a DeploymentOptions,
    counts: NodeCounts,
    servers: DirectiveList,
    /// The `sentinel` directives that the user supplied.
    for_sentinels: Vec<Directive>,
    /// The contents of the ACL file. Each server gets a copy, so that ACL SAVE does not modify the user's file.
    users: Option<Vec<u8>>,
    /// Whether nodes and tools connect to `tls-port` rather than `port`.
    uses_tls: bool,
    /// Whether the Sentinels use the servers' `bind` addresses. This requires a command-line option, so that a `bind`
    /// in a server's config file does not expose the Sentinels.
    sentinels_share_bind: bool,
    /// The first node's port, or `None` to pick free ports.
    first_port: Option<u16>,
    pub record: CreationRecord,
    /// Notes about the settings, to be shown to the user.
    pub notes: Vec<String>,
}

impl<'a> DeploymentTemplate<'a> {
    pub fn new(options: &'a DeploymentOptions) -> Result<DeploymentTemplate<'a>, Error> {
        let counts = options.counts()?;
        let mut servers = options.directives()?;
        let record = CreationRecord {
            masters: counts.masters,
            settings: servers.list.iter().map(Directive::text).collect(),
        };
        let notes = servers.list.iter().filter_map(|line| line.source.as_ref()?.0.warning()).collect();
        let for_sentinels = servers.list.extract_if(.., |line| line.name == "sentinel").collect();
        if options.config.is_none() {
            servers.list.splice(..0, conf::of_servers(options, counts).list);
        }
        let mut blueprint = DeploymentTemplate {
            options,
            counts,
            servers,
            for_sentinels,
            users: None,
            uses_tls: false,
            sentinels_share_bind: false,
            first_port: None,
            record,
            notes,
        };
        blueprint.find_input_files()?;
        blueprint.place_output_files()?;
        blueprint.choose_roles()?;
        blueprint.choose_group()?;
        blueprint.choose_password()?;
        blueprint.choose_addresses()?;
        blueprint.choose_port()?;
        Ok(blueprint)
    }

    pub fn print_notes(&self) {
        self.notes.iter().for_each(|note| common::print_error!("note: {note}."));
    }

    fn is_from_option(&self, name: &str) -> bool {
        self.servers
            .last(name)
            .is_some_and(|line| matches!(line.source, Some((_, DirectiveOrigin::Arguments))))
    }

    /// Rejects a directive that the nodes cannot use. Depending on its origin, either fails or removes it with a note
    /// (see the module docs).
    fn reject(&mut self, name: &str, reason: &str) -> Result<(), Error> {
        if let Some((place, origin)) = self.servers.last(name).and_then(|line| line.source.as_ref()) {
            let place = describe(place);
            let is_setting_of_test = self.options.starter == StartCommand::Control && place == "--set";
            if *origin == DirectiveOrigin::Arguments && !is_setting_of_test {
                return Err(Error::Usage(format!("{place}: '{name}' cannot be used: {reason}")));
            }
            self.notes.push(format!("{place}: '{name}' is not used: {reason}"));
        }
        self.servers.remove(name);
        Ok(())
    }

    /// Sets a directive, and [rejects](Self::reject) any other value.
    fn require(&mut self, name: &str, value: &str, reason: &str) -> Result<(), Error> {
        let is_choice = ["yes", "no", "sync"].contains(&value) && self.servers.is(name, value);
        if !is_choice && self.servers.value(name).as_deref() != Some(value) {
            self.reject(name, reason)?;
        }
        self.servers.set(name, value);
        Ok(())
    }

    /// Reads the ACL file and makes the TLS file paths absolute, because each node runs in its own directory. Relative
    /// paths are resolved as they would be by a server started in the current directory.
    fn find_input_files(&mut self) -> Result<(), Error> {
        if let Some(name) = self.servers.value("aclfile") {
            let path = path_of(&self.servers.in_dir(&name));
            let users = text_file::read(&path);
            self.users = Some(users.map_err(|error| Error::file("read the aclfile", &path, error))?);
            self.servers.set("aclfile", ACL_FILE);
        }
        if self.options.tls {
            for (name, _) in certificates::DIRECTIVES {
                self.reject(name, "--tls creates certificates")?;
            }
        }
        for param in PARAMS.iter().filter(|param| param.flags.rereads_files && param.name.starts_with("tls-"))
        {
            if let Some(name) = self.servers.value(param.name) {
                let path = std::path::absolute(path_of(&self.servers.in_dir(&name)));
                let path = path.map_err(|error| Error::file("find", &name, error))?;
                self.servers.set(param.name, &text_of(path.as_os_str().as_encoded_bytes()));
            }
        }
        if self.options.tls {
            certificates::DIRECTIVES.iter().for_each(|(name, path)| self.servers.set(name, path));
            self.servers.set_default("tls-auth-clients", "optional");
        }
        Ok(())
    }

    /// Sets output paths so that nodes cannot overwrite each other's files, or those of a real server with the same
    /// settings.
    fn place_output_files(&mut self) -> Result<(), Error> {
        const IS_MANAGED: &str = "this command starts and stops the processes";
        if Path::new(self.servers.dir()) != Path::new(".") {
            self.reject("dir", "each node has its own directory. Use --data to load an RDB file")?;
        }
        self.servers.remove("dir");
        self.reject("pidfile", IS_MANAGED)?;
        self.require("daemonize", "no", IS_MANAGED)?;
        let socket = (self.counts.servers > 1).then_some("unixsocket");
        for name in ["logfile", "cluster-config-file"].into_iter().chain(socket) {
            if self.servers.value(name).is_some_and(|path| path.trim_start_matches("./").contains('/')) {
                self.reject(
                    name,
                    "each node keeps this file in its own directory. Use a name without a path",
                )?;
            }
        }
        if self.servers.value("logfile").is_none() {
            self.servers.set("logfile", LOG_FILE);
        }
        Ok(())
    }

    fn choose_roles(&mut self) -> Result<(), Error> {
        let DeploymentOptions { shape, starter, sync, min_sync_replicas, .. } = *self.options;
        match shape {
            TopologyKind::Cluster => self.require(
                "cluster-enabled",
                "yes",
                "this is a cluster. Pass --standalone for a single server",
            )?,
            // Leave `cluster-enabled` alone, because a test may build its own cluster from single servers.
            TopologyKind::Server if starter != StartCommand::Up => {}
            _ => self.require("cluster-enabled", "no", "this is not a cluster")?,
        }
        if shape != TopologyKind::Server {
            self.reject("replicaof", "this command chooses the masters")?;
        }
        if shape != TopologyKind::SentinelGroup && !self.for_sentinels.is_empty() {
            let hint = if shape == TopologyKind::Group { ". A group has group-timeout instead" } else { "" };
            return Err(Error::Usage(format!(
                "a setting that starts with 'sentinel' requires Sentinels{hint}"
            )));
        }
        let is_monitored = shape.deployment() == DeploymentKind::Sentinel;
        if is_monitored && self.servers.is("replica-priority", "0") {
            self.reject("replica-priority", "with 0 on all replicas, failover is impossible")?;
        }
        if is_monitored && self.servers.is("replica-announced", "no") {
            self.reject("replica-announced", "the Sentinels must list the replicas")?;
        }
        if sync {
            self.require("replication-mode", "sync", "--sync overrides it")?;
        }
        if let Some(count) = min_sync_replicas {
            self.require("min-sync-replicas", &count.to_string(), "--min-sync-replicas overrides it")?;
        }
        // Like Redis, a Balas cluster node reduces `databases` to 1 at startup and logs a warning. Default to 1 to
        // avoid that warning, unless the node may behave like Valkey, which supports several databases in a cluster.
        let has_one_database = shape == TopologyKind::Cluster
            && self.options.server.is_none()
            && !self.servers.is("server-identity", "valkey")
            && self.servers.value("cluster-databases").is_none();
        if has_one_database {
            self.servers.set_default("databases", "1");
        }
        // Start full syncs immediately. By default, a master waits five seconds for more replicas.
        self.servers.set_default("repl-diskless-sync-delay", "0");
        Ok(())
    }

    /// Rejects the `group-` directives that do not fit. `group-members` is added when the ports are known.
    fn choose_group(&mut self) -> Result<(), Error> {
        if self.options.shape != TopologyKind::Group {
            let names = ["group-name", "group-members", "group-witness", "group-timeout"];
            return names
                .iter()
                .try_for_each(|name| self.reject(name, "this is not a group. Pass --group for one"));
        }
        self.servers.set_default("group-name", MASTER_NAME);
        for name in ["group-members", "group-witness", "replica-announce-ip"] {
            self.reject(name, "this command chooses the members")?;
        }
        Ok(())
    }

    /// Stores the `default` user's password in `requirepass`, where the tools look for it.
    fn choose_password(&mut self) -> Result<(), Error> {
        let replicates_as_default = self.servers.value("masteruser").is_none_or(|user| user == "default");
        let (password, reason) = match (&self.options.password, self.password_of_rules()) {
            (Some(password), _) => (password.clone(), "--pass overrides it"),
            (None, Some(password)) => (password, "the 'user default' line has a different password"),
            (None, None) => (self.servers.value("requirepass").unwrap_or_default(), ""),
        };
        if password.is_empty() {
            return Ok(());
        }
        if replicates_as_default && self.servers.value("masterauth") == self.servers.value("requirepass") {
            self.servers.remove("masterauth");
        }
        if replicates_as_default
            && self.options.shape != TopologyKind::Server
            && !self.is_from_option("masterauth")
        {
            self.require("masterauth", &password, "the replicas authenticate with their master's password")?;
        }
        self.servers.set_default("masterauth", &password);
        self.require("requirepass", &password, reason)
    }

    /// Returns a plaintext password from the `user default` rules, preferring one that equals `requirepass`.
    fn password_of_rules(&self) -> Option<String> {
        let file = text_of(self.users.as_deref().unwrap_or_default());
        let in_file = file.lines().filter_map(|line| line.trim().strip_prefix("user "));
        let in_file = in_file.map(|rest| rest.split_ascii_whitespace().map(str::to_owned).collect());
        let in_conf =
            self.servers.list.iter().filter(|line| line.name == "user").map(|line| line.args.clone());
        let rules =
            in_conf.chain(in_file).find(|words| words.first().is_some_and(|name| name == "default"))?;
        let usual = self.servers.value("requirepass");
        let passwords = rules.iter().filter_map(|rule| rule.strip_prefix('>'));
        passwords.max_by_key(|&password| Some(password) == usual.as_deref()).map(str::to_owned)
    }

    /// Sets the listen addresses. Nodes and tools always connect through 127.0.0.1, whatever else is bound.
    fn choose_addresses(&mut self) -> Result<(), Error> {
        // Enable protected mode explicitly, because the container image has a different default. Do so even with
        // `requirepass`, because ACL rules can still leave the `default` user without a password.
        self.servers.set_default("protected-mode", "yes");
        // Allow a test to set a public `bind` without a password: it may be testing protected mode.
        let is_setting_of_test = self.options.starter == StartCommand::Control
            && self.options.bind.is_none()
            && self.is_from_option("bind");
        let may_be_public = self.servers.value("requirepass").is_some()
            || self.servers.is("protected-mode", "no")
            || is_setting_of_test;
        if !may_be_public && !is_loopback(&self.servers.value("bind").unwrap_or_default()) {
            let reason = "an address other than loopback needs a password. Give -a PASSWORD, or let everybody in with \
                          --set protected-mode=no";
            self.reject("bind", reason)?;
        }
        let is_foreign =
            |name: &str| name.parse().is_ok_and(|ip: IpAddr| TcpListener::bind((ip, 0)).is_err());
        if self.servers.value("bind").is_some_and(|bind| bind.split_whitespace().any(is_foreign)) {
            self.reject("bind", "it specifies an address that this machine does not have")?;
        }
        self.sentinels_share_bind = self.is_from_option("bind") && !is_setting_of_test;
        if let Some(bind) = self.servers.value("bind").filter(|bind| !is_loopback(bind))
            && !self.is_from_option("bind")
        {
            self.notes.push(format!(
                "'bind {bind}' lets other machines connect. Pass --bind 127.0.0.1 to prevent this"
            ));
        }
        // Set a cluster secret, because the cluster bus listens on the same addresses, and with only a password, known
        // nodes need not authenticate.
        let opens_bus = self.options.shape == TopologyKind::Cluster
            && self.options.bind.is_some_and(|ip| !ip.is_loopback());
        if let Some(password) = self.servers.value("requirepass").filter(|_| opens_bus) {
            self.servers.set_default("cluster-secret", &password);
        }
        let bind = self.servers.value("bind").unwrap_or_default();
        let mut addresses: Vec<&str> = bind.split_whitespace().collect();
        let has = |names: &[&str]| {
            bind.split_whitespace().any(|name| names.contains(&name.trim_start_matches('-')))
        };
        let has_all = has(&["*", "0.0.0.0"]);
        if !has_all && !has(&["127.0.0.1", "localhost"]) {
            addresses.push("127.0.0.1");
            self.servers.remove("bind");
            self.servers.add("bind", &addresses);
        }
        let is_own = |host: &str| {
            let is_local =
                |ip: IpAddr| ip == Ipv4Addr::LOCALHOST || has_all && TcpListener::bind((ip, 0)).is_ok();
            has(&[host]) || host.parse().is_ok_and(is_local)
        };
        for name in ["cluster-announce-ip", "replica-announce-ip"] {
            if self.options.shape != TopologyKind::Server
                && self.servers.value(name).is_some_and(|host| !is_own(&host))
            {
                self.reject(name, "the nodes do not listen on this address. Use --announce to set the host that cluster clients see")?;
            }
        }
        Ok(())
    }

    fn choose_port(&mut self) -> Result<(), Error> {
        let DeploymentOptions { shape, starter, port, tls, .. } = *self.options;
        let links: &[&str] = if shape == TopologyKind::Cluster {
            &["tls-cluster", "tls-replication"]
        } else {
            &["tls-replication"]
        };
        let has_tls_port = self.servers.port("tls-port").is_some();
        self.uses_tls =
            tls || has_tls_port && (self.servers.is("port", "0") || self.servers.is(links[0], "yes"));
        let name = if self.uses_tls && has_tls_port { "tls-port" } else { "port" };
        if port.is_some() && port != self.servers.port(name) && !self.servers.is(name, "0") {
            self.reject(name, "--port overrides it")?;
        }
        if !self.uses_tls && self.servers.is("port", "0") {
            self.reject("port", "each node needs a port. --port 0 chooses free ones")?;
        }
        let usual =
            (starter == StartCommand::Up).then_some(if shape == TopologyKind::Cluster { 7000 } else { 6379 });
        // Usually ignore the port in a config file. Almost every file sets one, but scripts expect the default ports,
        // and parallel runs need free ones.
        let takes_port_of_file =
            (starter, shape) == (StartCommand::Up, TopologyKind::Server) || self.uses_tls && !tls;
        let differs = self.servers.port(name).is_some_and(|given| Some(given) != port.or(usual));
        if differs && !takes_port_of_file && !self.is_from_option(name) {
            self.reject(
                name,
                "it is the port of a single existing server. Use --port to set the first node's port",
            )?;
        }
        self.first_port = port.or(self.servers.port(name)).or(usual).filter(|&port| port != 0);
        self.servers.remove(name);
        if tls {
            self.require("port", "0", "--tls does not allow unencrypted connections")?;
        }
        if self.uses_tls {
            self.servers.set_default("port", "0");
            self.servers.set_default("tls-replication", "yes");
        }
        if shape == TopologyKind::Server {
            return Ok(());
        }
        let (choice, reason) =
            if self.uses_tls { ("yes", "the nodes use TLS") } else { ("no", "the nodes do not use TLS") };
        for name in links {
            // Set these directives only when needed, because Redis built without TLS rejects them.
            if self.uses_tls || !has_tls_port && self.servers.is(name, "yes") {
                self.require(name, choice, reason)?;
            }
        }
        for name in [
            "cluster-announce-port",
            "cluster-announce-tls-port",
            "cluster-announce-bus-port",
            "replica-announce-port",
        ] {
            if self.servers.port(name).is_some() {
                self.reject(name, "each node announces the port on which it listens")?;
            }
        }
        Ok(())
    }
}
