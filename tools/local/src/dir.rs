//! The directory of a local deployment: a cluster, a group, or a master with replicas and Sentinels. Each node has a
//! subdirectory named after its port.
//!
//! ```text
//!  DIR/7000/redis.conf   written by `up`, and later only by CONFIG REWRITE. `sentinel.conf` for a Sentinel
//!          /node.log     the node's log
//!          /node.pid     the process ID while the node runs
//!          /output.log   the output of the process since its last start
//!          /users.acl    a copy of the `aclfile`
//!          /nodes.conf, dump.rdb, appendonlydir/
//!     /created-with     the `CreationRecord`. It can be missing
//!     /tls/             certificates, if the deployment was created with `--tls`
//! ```

use crate::certificates::CertificateDir;
use crate::directives::DirectiveList;
use client::topology::BUS_PORT_OFFSET;
use client::{Address, ConnectConfig, TlsClientConfig};
use common::Error;
use common::invocation::{program, shell_word};
use common::progress::counted;
use config::{bytes_of, path_of};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use survey::group::{VOTER_PORT_OFFSET, voter_of};
use transport::TlsOptions;

/// The name under which Sentinels monitor the master, and the default `group-name`.
pub(crate) const MASTER_NAME: &str = "mymaster";

pub(crate) const ACL_FILE: &str = "users.acl";
pub(crate) const LOG_FILE: &str = "node.log";
pub(crate) const OUTPUT_FILE: &str = "output.log";
const RECORD_FILE: &str = "created-with";

/// The kind of deployment that `up` created in a directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DeploymentKind {
    /// A cluster, or the single server of `cluster up --standalone`.
    Cluster,
    /// A master with replicas and Sentinels, or a group.
    Sentinel,
}

/// The phrases that messages use to refer to a deployment.
pub struct DeploymentWording {
    /// The subcommand of `balas`.
    pub tool: &'static str,
    pub noun: &'static str,
    pub nodes: &'static str,
    /// The singular of `nodes`.
    pub node: &'static str,
    pub no_node: &'static str,
    pub subject: &'static str,
    pub object: &'static str,
    pub pronoun: &'static str,
    pub it_keeps: &'static str,
    /// The phrase for a directory's contents.
    pub content: &'static str,
    pub has_its: &'static str,
}

impl DeploymentWording {
    /// Formats a node count, such as `1 node` or `5 servers and Sentinels`.
    pub(crate) fn count(&self, nodes: usize) -> String {
        counted(nodes as u64, self.node, self.nodes)
    }
}

impl DeploymentKind {
    #[rustfmt::skip]
    pub fn words(self) -> DeploymentWording {
        match self {
            DeploymentKind::Cluster => DeploymentWording {
                tool: "cluster", noun: "cluster", node: "node", nodes: "nodes", no_node: "No node in",
                subject: "the cluster", object: "this cluster", pronoun: "it", it_keeps: "It keeps",
                content: "a cluster", has_its: "has its",
            },
            DeploymentKind::Sentinel => DeploymentWording {
                tool: "sentinel", noun: "deployment", node: "node", nodes: "servers and Sentinels", no_node: "Nothing in",
                subject: "they", object: "them", pronoun: "them", it_keeps: "They keep",
                content: "servers", has_its: "have their",
            },
        }
    }
}

/// The role of a local node. Servers sort before Sentinels.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum LocalNodeRole {
    ClusterNode,
    /// The only node of its deployment.
    Standalone,
    /// A master or a replica that Sentinels monitor.
    Server,
    /// A server of a group. Its process also runs its voter.
    Member,
    Sentinel,
}

impl LocalNodeRole {
    fn conf_name(self) -> &'static str {
        if self == LocalNodeRole::Sentinel { "sentinel.conf" } else { "redis.conf" }
    }

    /// Returns the name of a node's second port and its distance from the client port, if there is one.
    pub(crate) fn second_port(self) -> Option<(&'static str, u16)> {
        match self {
            LocalNodeRole::ClusterNode => Some(("cluster bus port", BUS_PORT_OFFSET)),
            LocalNodeRole::Member => Some(("voter port", VOTER_PORT_OFFSET)),
            LocalNodeRole::Standalone | LocalNodeRole::Server | LocalNodeRole::Sentinel => None,
        }
    }

    /// Returns all ports that a node listens on, given its client `port`.
    pub fn ports(self, port: u16) -> Vec<u16> {
        [port].into_iter().chain(self.second_port().map(|(_, offset)| port + offset)).collect()
    }
}

#[derive(Clone, Debug)]
pub struct NodeDir {
    pub role: LocalNodeRole,
    pub port: u16,
    /// The absolute path.
    pub path: PathBuf,
}

impl NodeDir {
    pub fn address(&self) -> Address {
        Address::local(self.port)
    }

    /// Returns the address at which the node answers SENTINEL commands, if it is a Sentinel or has a voter.
    pub fn sentinel_address(&self) -> Option<Address> {
        match self.role {
            LocalNodeRole::Sentinel => Some(self.address()),
            LocalNodeRole::Member => Some(voter_of(&self.address())),
            LocalNodeRole::ClusterNode | LocalNodeRole::Standalone | LocalNodeRole::Server => None,
        }
    }

    /// Whether clients reach the node or its voter on `port`.
    pub fn serves(&self, port: u16) -> bool {
        self.port == port || self.sentinel_address().is_some_and(|address| address.port == port)
    }

    pub fn conf_path(&self) -> PathBuf {
        self.path.join(self.role.conf_name())
    }

    pub fn pid_path(&self) -> PathBuf {
        self.path.join("node.pid")
    }

    pub fn log_path(&self) -> PathBuf {
        self.path.join(path_of(self.setting("logfile").as_deref().unwrap_or(LOG_FILE)))
    }

    pub fn output_path(&self) -> PathBuf {
        self.path.join(OUTPUT_FILE)
    }

    /// Returns the value of a directive in the node's configuration file.
    pub fn setting(&self, name: &str) -> Option<String> {
        self.directives().value(name)
    }

    pub(crate) fn directives(&self) -> DirectiveList {
        DirectiveList::of_node(&self.conf_path(), &self.path)
    }

    /// Returns the client port and any bus or voter port.
    pub fn ports(&self) -> Vec<u16> {
        let bus = self.directives().port("cluster-port").filter(|_| self.role == LocalNodeRole::ClusterNode);
        bus.map_or_else(|| self.role.ports(self.port), |bus| vec![self.port, bus])
    }

    pub fn http_port(&self) -> Option<u16> {
        self.setting("http-port")?.parse().ok()
    }

    /// Returns the TLS files that a client needs, as pairs of command-line option name and path.
    pub fn files_for_clients(&self) -> Vec<(&'static str, String)> {
        let TlsOptions { cert_file, key_file, ca_file, ca_dir, .. } = self.client_files();
        let mut files = vec![("cacert", ca_file), ("cacertdir", ca_dir)];
        if !["no", "optional"].iter().any(|word| self.directives().is("tls-auth-clients", word)) {
            files.extend([("cert", cert_file), ("key", key_file)]);
        }
        files.retain(|(_, path)| !path.is_empty());
        files
    }

    /// Returns the TLS files for connecting to this node. Clients reuse the node's own certificate.
    fn client_files(&self) -> TlsOptions {
        let file = |name: &str| {
            self.setting(name).map_or(String::new(), |value| {
                let path = self.path.join(value);
                path.canonicalize().unwrap_or(path).display().to_string()
            })
        };
        let own = if self.setting("tls-client-cert-file").is_some() { "tls-client" } else { "tls" };
        TlsOptions {
            cert_file: file(&format!("{own}-cert-file")),
            key_file: file(&format!("{own}-key-file")),
            key_password: self.setting(&format!("{own}-key-file-pass")).unwrap_or_default(),
            ca_file: file("tls-ca-cert-file"),
            ca_dir: file("tls-ca-cert-dir"),
            ..TlsOptions::default()
        }
    }
}

/// A node to create.
pub struct NodeSpec {
    pub role: LocalNodeRole,
    pub port: u16,
    /// The text of its configuration file.
    pub conf: String,
    /// The content of its ACL file.
    pub users: Option<Vec<u8>>,
}

/// The settings that a deployment was created with, so that the same command can resume it. The file holds the master
/// count on its first line, followed by one directive per line.
pub struct CreationRecord {
    pub masters: u16,
    /// The directives that the user supplied.
    pub settings: Vec<String>,
}

#[derive(Debug)]
pub struct DeploymentDir {
    /// The absolute path, without symbolic links.
    pub path: PathBuf,
    /// The nodes, sorted by role and then by port.
    pub nodes: Vec<NodeDir>,
    /// The files and directories that this process created. They are removed if `up` fails.
    created: Vec<PathBuf>,
}

impl DeploymentDir {
    /// Returns the deployment in `path`, or `None` if there are no node directories. Fails if the deployment is not of
    /// the `wanted` kind.
    pub fn find(path: &Path, wanted: DeploymentKind) -> Result<Option<DeploymentDir>, Error> {
        let path = match path.canonicalize() {
            Ok(path) => path,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(Error::file("open", path, error)),
        };
        let entries = fs::read_dir(&path).map_err(|error| Error::file("read the directory", &path, error))?;
        let mut nodes: Vec<NodeDir> =
            entries.filter_map(|entry| node_in(entry.ok()?.path(), wanted)).collect();
        nodes.sort_by_key(|node| (node.role, node.port));
        if nodes.is_empty() {
            return Ok(None);
        }
        if let [only] = &mut nodes[..]
            && only.role == LocalNodeRole::ClusterNode
            && !only.directives().is("cluster-enabled", "yes")
        {
            only.role = LocalNodeRole::Standalone;
        }
        let dir = DeploymentDir { path, nodes, created: Vec::new() };
        if dir.deployment() != wanted {
            let tool = dir.deployment().words().tool;
            return Err(Error::Usage(format!("{} was created by 'balas {tool} up'", dir.path.display())));
        }
        Ok(Some(dir))
    }

    pub fn deployment(&self) -> DeploymentKind {
        if self.sentinels().next().is_some() { DeploymentKind::Sentinel } else { DeploymentKind::Cluster }
    }

    pub fn words(&self) -> DeploymentWording {
        let words = self.deployment().words();
        let singular = DeploymentWording { tool: words.tool, ..DeploymentKind::Cluster.words() };
        match self.nodes[0].role {
            LocalNodeRole::Standalone => DeploymentWording {
                node: "server",
                subject: "the server",
                object: "this server",
                content: "a server",
                ..singular
            },
            LocalNodeRole::Member => DeploymentWording {
                node: "member",
                nodes: "members",
                subject: "the group",
                object: "this group",
                content: "a group",
                ..singular
            },
            LocalNodeRole::ClusterNode | LocalNodeRole::Server | LocalNodeRole::Sentinel => words,
        }
    }

    pub fn record(&self) -> Option<CreationRecord> {
        let text = fs::read_to_string(self.path.join(RECORD_FILE)).ok()?;
        let mut lines = text.lines();
        Some(CreationRecord {
            masters: lines.next()?.parse().ok()?,
            settings: lines.map(str::to_owned).collect(),
        })
    }

    /// Like [`DeploymentDir::find`], but a directory without nodes is an error.
    pub fn open(path: &Path, wanted: DeploymentKind) -> Result<DeploymentDir, Error> {
        DeploymentDir::find(path, wanted)?.ok_or_else(|| {
            let DeploymentWording { noun, tool, .. } = wanted.words();
            Error::Usage(format!("{} holds no {noun} created by 'balas {tool} up'", path.display()))
        })
    }

    /// Creates the directories and configuration files for new nodes. On error, removes everything it created.
    pub fn create(
        path: &Path,
        nodes: &[NodeSpec],
        record: &CreationRecord,
        has_tls: bool,
    ) -> Result<DeploymentDir, Error> {
        let mut dir = DeploymentDir { path: path.to_owned(), nodes: Vec::new(), created: Vec::new() };
        dir.create_nodes(nodes, record, has_tls).inspect_err(|_| dir.remove_created())?;
        Ok(dir)
    }

    fn create_nodes(
        &mut self,
        nodes: &[NodeSpec],
        record: &CreationRecord,
        has_tls: bool,
    ) -> Result<(), Error> {
        if !self.path.exists() {
            let create = fs::create_dir_all(&self.path);
            create.map_err(|error| Error::file("create", &self.path, error))?;
            self.created.push(self.path.clone());
        }
        self.path = self.path.canonicalize().map_err(|error| Error::file("open", &self.path, error))?;
        let certificates = CertificateDir::of(&self.path);
        // If the user removed only the node directories, keep the existing certificates, which clients still trust.
        if has_tls && !certificates.path().exists() {
            self.created.push(certificates.path().to_owned());
            certificates.create()?;
        }
        for &NodeSpec { role, port, ref conf, ref users } in nodes {
            let node = NodeDir { role, port, path: self.path.join(port.to_string()) };
            // Deliberately fails if the directory exists, because it may contain data.
            fs::create_dir(&node.path).map_err(|error| Error::file("create", &node.path, error))?;
            self.created.push(node.path.clone());
            write_private(&node.conf_path(), conf.as_bytes())?;
            if let Some(users) = users {
                write_private(&node.path.join(ACL_FILE), users)?;
            }
            self.nodes.push(node);
        }
        let path = self.path.join(RECORD_FILE);
        self.created.push(path.clone());
        write_private(&path, format!("{}\n{}", record.masters, record.settings.join("\n")).as_bytes())
    }

    /// Removes what `up` has created, and the directory itself unless it holds other files.
    pub fn remove(&self) -> Result<(), Error> {
        let has_certificates = crate::certificates::DIRECTIVES
            .iter()
            .all(|(name, path)| self.nodes[0].directives().is(name, path));
        let certificates = has_certificates.then(|| CertificateDir::of(&self.path).path().to_owned());
        let nodes = self.nodes.iter().map(|node| node.path.clone());
        nodes.chain(certificates).chain([self.path.join(RECORD_FILE)]).try_for_each(|path| remove(&path))?;
        // Ignore errors: the directory stays if it still contains the user's own files.
        let _ = fs::remove_dir(&self.path);
        Ok(())
    }

    /// Copies the logs and configuration files to a new temporary directory, and returns its path.
    pub fn keep_logs(&self) -> io::Result<PathBuf> {
        let private = fs::Permissions::from_mode(0o700);
        let kept = tempfile::Builder::new().prefix("balas-logs-").permissions(private).tempdir()?;
        for node in &self.nodes {
            let files = [
                (node.log_path(), LOG_FILE),
                (node.output_path(), OUTPUT_FILE),
                (node.conf_path(), node.role.conf_name()),
            ];
            for (path, name) in files.iter().filter(|(path, _)| path.is_file()) {
                fs::copy(path, kept.path().join(format!("{}-{name}", node.port)))?;
            }
        }
        Ok(kept.keep())
    }

    /// Removes the files and directories that this process created.
    pub fn remove_created(&mut self) {
        for path in self.created.drain(..).rev() {
            let is_inside = path != self.path;
            // Errors are ignored: the command has already failed with another error.
            let _ = if is_inside { remove(&path).ok() } else { fs::remove_dir(&path).ok() };
        }
    }

    pub fn is_new(&self) -> bool {
        !self.created.is_empty()
    }

    pub fn with_role(&self, role: LocalNodeRole) -> impl Iterator<Item = &NodeDir> {
        self.nodes.iter().filter(move |node| node.role == role)
    }

    /// Returns the addresses of the Sentinels or voters.
    pub fn sentinels(&self) -> impl Iterator<Item = Address> {
        self.nodes.iter().filter_map(NodeDir::sentinel_address)
    }

    /// Returns the name by which clients ask the Sentinels or voters for the master.
    pub fn master_name(&self) -> String {
        self.nodes[0].setting("group-name").unwrap_or_else(|| MASTER_NAME.to_owned())
    }

    pub fn addresses(&self) -> Vec<Address> {
        self.nodes.iter().map(NodeDir::address).collect()
    }

    /// Whether the nodes' main ports use TLS.
    pub fn has_tls(&self) -> bool {
        self.nodes[0].directives().port("tls-port") == Some(self.nodes[0].port)
    }

    /// Returns the TLS configuration for connections to the nodes, or `None` if they do not need it.
    pub fn tls(&self) -> Result<Option<TlsClientConfig>, Error> {
        if !self.has_tls() {
            return Ok(None);
        }
        let tls = TlsClientConfig::load(&self.nodes[0].client_files());
        tls.map(Some).map_err(|error| Error::Usage(error.to_string()))
    }

    /// Returns a shell command that the user can run to connect to the server `node`.
    pub fn cli_command(&self, node: &NodeDir, auth: &ConnectConfig) -> String {
        if self.password().is_some() || self.has_mapped_ports() {
            return format!("{} cli --dir {}", program(), shell_word(&self.path.to_string_lossy()));
        }
        let cluster = if node.role == LocalNodeRole::ClusterNode { "-c " } else { "" };
        self.cli_command_at(&format!("{cluster}-p {}", node.port), auth)
    }

    /// Returns a shell command that connects to the address that the options in `target` name.
    pub fn cli_command_at(&self, target: &str, auth: &ConnectConfig) -> String {
        let mut options = format!("{} cli {target}", program());
        if self.has_tls() {
            options.push_str(" --tls");
            for (name, path) in self.nodes[0].files_for_clients() {
                options.push_str(&format!(" --{name} {}", shell_word(&path)));
            }
        }
        options + if auth.password.is_some() { " --askpass" } else { "" }
    }

    /// Returns the URL of a node, with the password.
    pub fn url(&self, address: &Address) -> String {
        let scheme = if self.has_tls() { "rediss" } else { "redis" };
        let login = self
            .password()
            .map(|password| format!(":{}@", percent_encode(&bytes_of(&password), NON_ALPHANUMERIC)));
        format!("{scheme}://{}{address}", login.unwrap_or_default())
    }

    /// Returns the credentials and TLS settings for connecting as the `default` user.
    pub fn auth(&self) -> Result<ConnectConfig, Error> {
        let password = self.password().map(|password| bytes_of(&password).into_owned());
        Ok(ConnectConfig {
            password,
            wants_internal_addresses: self.has_mapped_ports(),
            ..ConnectConfig::new(None, self.tls()?)
        })
    }

    /// Whether the nodes are configured to announce separate client-facing ports, such as a container's published
    /// ports. `balas cluster announce` sets these.
    pub fn has_mapped_ports(&self) -> bool {
        let directives = self.nodes[0].directives();
        let names = ["cluster-announce-client-port", "cluster-announce-client-tls-port"];
        names.iter().any(|name| directives.port(name).is_some())
    }

    pub fn password(&self) -> Option<String> {
        // Skip Sentinels: their files keep the original `requirepass` after a password rotation.
        let mut servers = self.nodes.iter().filter(|node| node.role != LocalNodeRole::Sentinel);
        servers.find_map(|node| node.setting("requirepass"))
    }
}

/// Returns the node whose directory is `path`, or `None` if this is not the directory of a node.
fn node_in(path: PathBuf, deployment: DeploymentKind) -> Option<NodeDir> {
    let port = path.file_name()?.to_str()?.parse().ok()?;
    let server = match deployment {
        DeploymentKind::Cluster => LocalNodeRole::ClusterNode,
        DeploymentKind::Sentinel => LocalNodeRole::Server,
    };
    let role =
        [server, LocalNodeRole::Sentinel].into_iter().find(|role| path.join(role.conf_name()).is_file())?;
    let node = NodeDir { role, port, path };
    let is_member = node.setting("group-members").is_some();
    Some(if is_member { NodeDir { role: LocalNodeRole::Member, ..node } } else { node })
}

/// Creates a file that only the user can read, because it can contain a password.
fn write_private(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    let file = fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path);
    file.and_then(|mut file| file.write_all(bytes)).map_err(|error| Error::file("write", path, error))
}

/// Removes a file or a directory, if it exists.
pub fn remove(path: &Path) -> Result<(), Error> {
    match if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::file("remove", path, error)),
        _ => Ok(()),
    }
}
