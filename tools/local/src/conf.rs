//! The configuration files of the nodes that `up` creates.

use crate::certificates;
use protocol::request::split_quoted;
use std::path::Path;
use survey::Error;

/// The name under which Sentinels monitor the master.
pub const MASTER_NAME: &str = "mymaster";

/// The default settings of a cluster. They are those of `configs/developers`, without the settings that differ between
/// nodes, and without `shutdown-on-sigterm failover`, which Redis does not accept.
const DEVELOPERS: &str = "\
bind 127.0.0.1
protected-mode yes

cluster-enabled yes
cluster-node-timeout 5000
cluster-require-full-coverage yes

maxmemory 256mb
maxmemory-policy allkeys-lru

appendonly yes
appendfsync everysec
save 900 1
save 300 10
save 60 10000
";

/// The default settings of a master and its replicas. They are those of `configs/sentinel/master.conf` without the
/// port.
const MONITORED: &str = "\
bind 127.0.0.1
protected-mode yes
tcp-keepalive 300
maxclients 10000
maxmemory 512mb
maxmemory-policy noeviction
appendonly yes
appendfsync everysec
save 900 1
save 300 10
save 60 10000
min-replicas-to-write 1
min-replicas-max-lag 10
repl-diskless-sync-delay 0
repl-backlog-size 64mb
replica-priority 100
";

/// The settings of a Sentinel for its master. They are those of `configs/sentinel/sentinel.conf`.
const SENTINEL_OPTIONS: [(&str, &str); 3] =
    [("down-after-milliseconds", "5000"), ("failover-timeout", "30000"), ("parallel-syncs", "1")];

/// What the user can choose for all nodes of a deployment.
#[derive(Default)]
pub struct Options<'a> {
    /// The redis.conf of the user, instead of the default settings.
    pub settings: Option<String>,
    /// Further lines for sentinel.conf.
    pub sentinel_settings: String,
    pub password: Option<&'a str>,
    /// The nodes accept no connections without TLS. Clients need no certificate, unless the user's settings require
    /// one. Other nodes always need one.
    pub has_tls: bool,
    /// The nodes of a cluster get `replication-mode sync`.
    pub is_sync: bool,
    pub min_sync_replicas: Option<u16>,
}

impl<'a> Options<'a> {
    /// Reads the file of `--config`.
    pub fn read(config: Option<&Path>, password: Option<&'a str>, has_tls: bool) -> Result<Self, Error> {
        let read =
            |path: &Path| std::fs::read_to_string(path).map_err(|error| Error::file("read", path, error));
        Ok(Options { settings: config.map(read).transpose()?, password, has_tls, ..Options::default() })
    }
}

/// Returns the redis.conf of a cluster node.
pub fn cluster_node(options: &Options<'_>, port: u16) -> String {
    let mut conf = Conf::new(options.settings.as_deref().unwrap_or(DEVELOPERS));
    conf.listen(port, options.has_tls);
    if options.has_tls {
        conf.set("tls-cluster", &["yes"]);
    }
    conf.set("cluster-enabled", &["yes"]);
    conf.set("cluster-config-file", &["nodes.conf"]);
    if options.is_sync {
        conf.set("replication-mode", &["sync"]);
    }
    if let Some(count) = options.min_sync_replicas {
        conf.set("min-sync-replicas", &[&count.to_string()]);
    }
    // The default waits five seconds for more replicas.
    if value(&conf.text, "repl-diskless-sync-delay").is_none() {
        conf.set("repl-diskless-sync-delay", &["0"]);
    }
    conf.server_password(options.password);
    conf.text
}

/// Returns the redis.conf of a replica of the server on port `master`, or of a master if this is `None`. `replicas`
/// is the number of replicas.
pub fn monitored_server(options: &Options<'_>, port: u16, master: Option<u16>, replicas: u16) -> String {
    let mut conf = Conf::new(options.settings.as_deref().unwrap_or(MONITORED));
    if options.settings.is_none() && replicas == 1 {
        // After a failover, the only replica is a master without one, and must accept writes.
        conf.set("min-replicas-to-write", &["0"]);
    }
    conf.listen(port, options.has_tls);
    if let Some(master) = master {
        conf.set("replicaof", &["127.0.0.1", &master.to_string()]);
    }
    conf.server_password(options.password);
    conf.text
}

/// Returns the sentinel.conf of a Sentinel that monitors the server on port `master`.
pub fn sentinel(options: &Options<'_>, port: u16, master: u16, quorum: u16) -> String {
    let mut conf = Conf::new("");
    conf.listen(port, options.has_tls);
    conf.set("sentinel", &["monitor", MASTER_NAME, "127.0.0.1", &master.to_string(), &quorum.to_string()]);
    for (name, value) in SENTINEL_OPTIONS {
        conf.set("sentinel", &[name, MASTER_NAME, value]);
    }
    if let Some(password) = options.password {
        conf.set("sentinel", &["auth-pass", MASTER_NAME, password]);
        // Clients need it, and Sentinels also use it for connections to each other.
        conf.set("requirepass", &[password]);
    }
    conf.text + &options.sentinel_settings
}

/// The text of a configuration file.
///
/// The settings of the user come first, so that line numbers in error messages are those of the user's file. Those of
/// the node follow and override them.
///
/// The text does not contain the path of the node's folder, so the folder can be renamed and copied. The path is an
/// argument of the server.
struct Conf {
    text: String,
}

impl Conf {
    fn new(settings: &str) -> Conf {
        let mut text = settings.to_owned();
        if !text.is_empty() && !text.ends_with('\n') {
            text.push('\n');
        }
        Conf { text }
    }

    /// Appends a directive.
    fn set(&mut self, name: &str, values: &[&str]) {
        self.text.push_str(name);
        for value in values {
            self.text.push(' ');
            self.text.push_str(&quoted(value));
        }
        self.text.push('\n');
    }

    /// Appends the port and the files, and an address if the user has set none.
    fn listen(&mut self, port: u16, has_tls: bool) {
        let port = port.to_string();
        if has_tls {
            self.set("port", &["0"]);
            self.set("tls-port", &[&port]);
            certificates::DIRECTIVES.iter().for_each(|(name, value)| self.set(name, &[value]));
            if value(&self.text, "tls-auth-clients").is_none() {
                self.set("tls-auth-clients", &["optional"]);
            }
        } else {
            self.set("port", &[&port]);
        }
        self.set("daemonize", &["no"]);
        self.set("logfile", &["node.log"]);
        if value(&self.text, "bind").is_none() {
            self.set("bind", &["127.0.0.1"]);
        }
    }

    /// Appends the password for clients and replicas.
    fn server_password(&mut self, password: Option<&str>) {
        if let Some(password) = password {
            self.set("requirepass", &[password]);
            self.set("masterauth", &[password]);
        }
    }
}

/// Returns the first argument of a directive, from the last line that contains it. Returns `None` if the argument is
/// empty.
pub fn value(text: &str, name: &str) -> Option<String> {
    let mut lines = text.lines().filter_map(|line| {
        let words = split_quoted(line.trim().as_bytes())?;
        let words = words.as_argv();
        (words.len() >= 2 && words.get(0).eq_ignore_ascii_case(name.as_bytes()))
            .then(|| String::from_utf8_lossy(words.get(1)).into_owned())
    });
    lines.next_back().filter(|value| !value.is_empty())
}

/// Returns `word`, in quotes if it contains special characters.
fn quoted(word: &str) -> String {
    let plain = |b: u8| b.is_ascii_alphanumeric() || b"-_./:".contains(&b);
    if !word.is_empty() && word.bytes().all(plain) {
        return word.to_owned();
    }
    let mut text = String::from("\"");
    for c in word.chars() {
        match c {
            '"' | '\\' => text.extend(['\\', c]),
            '\n' => text.push_str("\\n"),
            '\r' => text.push_str("\\r"),
            _ => text.push(c),
        }
    }
    text.push('"');
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text_of(settings: Option<&str>, password: Option<&str>) -> String {
        cluster_node(&Options { settings: settings.map(str::to_owned), password, ..Options::default() }, 7003)
    }

    #[test]
    fn settings_of_the_node_follow_those_of_the_user() {
        let user_settings = "# comment\nport 1\nmaxmemory 1gb";
        let text = text_of(Some(user_settings), None);
        assert!(text.starts_with("# comment\nport 1\nmaxmemory 1gb\nport 7003\n"));
        assert_eq!(value(&text, "port").as_deref(), Some("7003"));
        assert_eq!(value(&text, "maxmemory").as_deref(), Some("1gb"));
        assert_eq!(value(&text, "bind").as_deref(), Some("127.0.0.1"));
        assert_eq!(value(&text, "requirepass"), None);
    }

    #[test]
    fn default_settings_are_those_of_the_developers_files() {
        let directives = |text: &str| -> Vec<String> {
            let differing = ["port", "cluster-config-file"];
            let is_common =
                |line: &&str| line.split(' ').next().is_some_and(|name| !differing.contains(&name));
            let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
            lines.filter(is_common).map(str::to_owned).collect()
        };
        for port in 7000..7006 {
            let path = format!("{}/../../configs/developers/redis-{port}.conf", env!("CARGO_MANIFEST_DIR"));
            let file = std::fs::read_to_string(path).unwrap();
            assert_eq!(
                directives(&file.replace("shutdown-on-sigterm failover\n", "")),
                directives(DEVELOPERS)
            );
            assert_eq!(value(&file, "port"), Some(port.to_string()));
        }
    }

    #[test]
    fn settings_with_sentinels_are_those_of_the_example_files() {
        let read = |name: &str| {
            let path = format!("{}/../../configs/sentinel/{name}.conf", env!("CARGO_MANIFEST_DIR"));
            std::fs::read_to_string(path).unwrap()
        };
        let directives = |text: &str| -> Vec<String> {
            let is_common = |line: &&str| {
                !line.is_empty() && !["#", "port", "replicaof"].iter().any(|start| line.starts_with(start))
            };
            text.lines().filter(is_common).map(str::to_owned).collect()
        };
        for name in ["master", "replica"] {
            assert_eq!(directives(&read(name)), directives(MONITORED), "{name}");
        }
        let ours = sentinel(&Options::default(), 26379, 6379, 2);
        let lines = |text: &str| -> Vec<String> {
            text.lines().filter(|line| line.starts_with("sentinel ")).map(str::to_owned).collect()
        };
        assert_eq!(lines(&ours), lines(&read("sentinel")));
    }

    #[test]
    fn bind_of_the_user_is_not_changed() {
        assert_eq!(value(&text_of(Some("bind 10.0.0.1 ::1"), None), "bind").as_deref(), Some("10.0.0.1"));
    }

    #[test]
    fn with_tls_there_is_no_other_port() {
        let text = |settings: &str| {
            cluster_node(
                &Options { settings: Some(settings.into()), has_tls: true, ..Options::default() },
                7003,
            )
        };
        let of = |settings, name| value(&text(settings), name);
        assert_eq!(of("port 1", "port").as_deref(), Some("0"));
        assert_eq!(of("port 1", "tls-port").as_deref(), Some("7003"));
        assert_eq!(of("port 1", "tls-auth-clients").as_deref(), Some("optional"));
        assert_eq!(of("tls-auth-clients yes", "tls-auth-clients").as_deref(), Some("yes"));
    }

    #[test]
    fn passwords_can_contain_special_characters() {
        for password in ["simple", "with space", r#"quo"te\ "#, "#hash", "é'"] {
            let text = text_of(None, Some(password));
            assert_eq!(value(&text, "requirepass").as_deref(), Some(password));
            assert_eq!(value(&text, "masterauth").as_deref(), Some(password));
        }
    }

    #[test]
    fn the_last_line_counts_and_an_empty_value_is_none() {
        assert_eq!(value("requirepass a\nRequirePass b\n", "requirepass").as_deref(), Some("b"));
        assert_eq!(value("requirepass a\nrequirepass \"\"\n", "requirepass"), None);
        assert_eq!(value("# requirepass a\n", "requirepass"), None);
    }
}
