//! Command-line arguments for locating a node and connecting to it.

use crate::{DeploymentCredentials, Error};
use clap::Args;
use client::{Address, ConnectConfig, ConnectionSettings, TlsClientConfig, TlsFlags, Uri};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};

const HEADING: &str = "Connection";

/// The first node of a command for a cluster.
#[derive(Args)]
pub struct SeedArgs {
    /// Set from `place` when the arguments are parsed.
    #[arg(skip)]
    pub node: Address,
    #[command(flatten)]
    pub place: SeedAddressArgs,
    #[command(flatten)]
    pub login: LoginArgs,
}

#[derive(Args)]
pub struct SeedAddressArgs {
    /// Any node: HOST:PORT, a local port, an IP address, redis://USER:PASSWORD@HOST:PORT, or rediss:// for TLS
    #[arg(value_name = "HOST:PORT", value_parser = address_or_uri, conflicts_with_all = ["host", "port", "uri", "nodes_dir"])]
    seed_address: Option<ConnectionSettings>,
    #[command(flatten)]
    pub options: SeedFlagArgs,
}

/// The ways to name a node with options.
#[derive(Args, Clone, Default)]
pub struct SeedFlagArgs {
    /// The node's host. Short form: -h HOST [default: BALASCLI_HOST, or 127.0.0.1]
    #[arg(long, help_heading = HEADING)]
    host: Option<String>,
    /// The node's port [default: BALASCLI_PORT, or 6379]
    #[arg(short, long, help_heading = HEADING)]
    port: Option<u16>,
    /// The node's URI
    #[arg(short, long, help_heading = HEADING)]
    uri: Option<Uri>,
    /// Use the nodes that 'up' created in DIR, with their password and certificates
    #[arg(long = "dir", value_name = "DIR", conflicts_with_all = ["host", "port", "uri"], help_heading = HEADING)]
    pub nodes_dir: Option<PathBuf>,
}

impl SeedAddressArgs {
    pub fn new(address: Option<ConnectionSettings>, options: SeedFlagArgs) -> Result<SeedAddressArgs, Error> {
        let place = SeedAddressArgs { seed_address: None, options };
        if address.is_some() && place.is_given() {
            return Err(Error::Usage("the address was specified twice".into()));
        }
        Ok(SeedAddressArgs { seed_address: address, ..place })
    }

    /// Builds the seed location for a list of paths that may end with an address, and removes that address from the
    /// list.
    pub fn after(paths: &mut Vec<PathBuf>, options: SeedFlagArgs) -> Result<SeedAddressArgs, Error> {
        let address =
            paths.last().filter(|_| paths.len() > 1).and_then(|last| SeedAddressArgs::address_in(last));
        if address.is_some() {
            paths.pop();
        }
        SeedAddressArgs::new(address, options)
    }

    /// Builds the seed location for a command that takes either paths or an address. Returns `None` if the arguments
    /// are paths.
    pub fn instead_of(paths: &[PathBuf], options: SeedFlagArgs) -> Result<Option<SeedAddressArgs>, Error> {
        let place = SeedAddressArgs { seed_address: None, options };
        match paths {
            [] => Ok(Some(place)),
            _ if place.is_given() => Err(Error::Usage("specify either one address or files".into())),
            [only] => Ok(SeedAddressArgs::address_in(only)
                .map(|address| SeedAddressArgs { seed_address: Some(address), ..place })),
            _ => Ok(None),
        }
    }

    /// Parses a path argument as an address, unless a file with that name exists.
    pub fn address_in(path: &Path) -> Option<ConnectionSettings> {
        let text = path.to_str().filter(|text| text.contains("://") || !text.contains('/'))?;
        address_or_uri(text).ok().filter(|_| !path.exists())
    }

    /// Returns the connection settings given in the address, URI and options.
    pub fn access(&self) -> ConnectionSettings {
        let mut access = self.seed_address.clone().unwrap_or_default();
        let SeedFlagArgs { host, port, uri, .. } = &self.options;
        if let Some(uri) = uri {
            access.add_uri(uri.clone());
        }
        ConnectionSettings { host: host.clone().or(access.host), port: port.or(access.port), ..access }
    }

    pub fn is_given(&self) -> bool {
        let SeedFlagArgs { host, port, uri, nodes_dir } = &self.options;
        self.seed_address.is_some()
            || host.is_some()
            || port.is_some()
            || uri.is_some()
            || nodes_dir.is_some()
    }
}

/// Whether `BALASCLI_HOST` or `BALASCLI_PORT` is set. Also true if a connection variable is invalid, so that callers
/// report the error instead of falling back to a default.
pub fn environment_has_address() -> bool {
    let mut access = ConnectionSettings::default();
    access.add_environment().is_err() || access.host.is_some() || access.port.is_some()
}

/// Parses a command-line address: `HOST:PORT`, a bare port on 127.0.0.1, `localhost`, an IP address or a URI.
///
/// Other hostnames need a port, because they cannot be distinguished from a file, a command or a misplaced password.
pub fn address_or_uri(text: &str) -> Result<ConnectionSettings, String> {
    let mut access = ConnectionSettings::default();
    let in_brackets = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    if text.contains("://") {
        access.add_uri(text.parse::<Uri>().map_err(|error| error.to_string())?);
    } else if text == "localhost" || text.parse::<Ipv4Addr>().is_ok() {
        access.host = Some(text.to_owned());
    } else if let Some(ip) = in_brackets.filter(|ip| ip.parse::<Ipv6Addr>().is_ok()) {
        access.host = Some(ip.to_owned());
    } else {
        let Address { host, port } = match text.parse::<u16>() {
            Ok(port @ 1..) => Address::local(port),
            _ => text.parse().map_err(|error| format!("{error}, a port, an IP address or a URI"))?,
        };
        access.host = Some(host);
        access.port = Some(port);
    }
    Ok(access)
}

/// Like [`address_or_uri`], but rejects URIs. Used when all nodes on the command line share the same credentials.
pub fn member_address(text: &str) -> Result<Address, String> {
    if text.contains("://") {
        return Err("expected HOST:PORT, not a URI. Pass credentials and TLS settings as options".into());
    }
    address_or_uri(text).map(|access| access.address())
}

#[derive(Args, Clone, Default)]
pub struct PasswordArgs {
    /// The nodes' password [default: REDISCLI_AUTH]
    #[arg(short = 'a', long = "pass", value_name = "PASSWORD", help_heading = HEADING)]
    given: Option<String>,
}

impl PasswordArgs {
    pub fn given(&self) -> Option<&str> {
        self.given.as_deref()
    }

    /// Returns the password from `--pass`, falling back to `from_config` and then to the environment.
    pub fn or(&self, from_config: Option<Vec<u8>>) -> Option<Vec<u8>> {
        self.given
            .clone()
            .map(String::into_bytes)
            .or(from_config)
            .or_else(ConnectionSettings::password_of_environment)
    }
}

#[derive(Args, Clone, Default)]
pub struct LoginArgs {
    #[command(flatten)]
    password: PasswordArgs,
    /// The ACL user for the nodes [default: BALASCLI_USER, or default]
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    user: Option<String>,
    /// What a URI or the folder of the nodes says. Options replace it, and it replaces the environment.
    #[arg(skip)]
    pub defaults: ConnectionSettings,
    /// The certificates of the folder, for use without `--tls`.
    #[arg(skip)]
    pub dir_tls: Option<TlsClientConfig>,
    /// Set for a folder whose nodes announce mapped ports.
    #[arg(skip)]
    pub wants_internal_addresses: bool,
    #[command(flatten)]
    tls: TlsArgs,
}

impl LoginArgs {
    pub fn auth(&self) -> Result<ConnectConfig, Error> {
        let defaults = self.defaults.clone();
        self.auth_of(ConnectionSettings {
            user: self.user.clone().map(String::into_bytes).or(defaults.user),
            password: self.password.given().map(Vec::from).or(defaults.password),
            has_tls: self.tls.tls.then_some(true).or(defaults.has_tls),
            tls: self.tls.flags(),
            ..defaults
        })
    }

    /// Returns the credentials for one deployment in a command that connects to two. The deployment's `own` settings
    /// override the shared options.
    pub fn auth_for(&self, own: ConnectionSettings, other_has_tls: bool) -> Result<ConnectConfig, Error> {
        let has_tls = self.tls.tls.then_some(true).or(own.has_tls);
        // Ignore the shared TLS options if only the other deployment uses TLS.
        let mut tls =
            if other_has_tls && has_tls != Some(true) { TlsFlags::default() } else { self.tls.flags() };
        if !own.tls.cacert.is_empty() {
            (tls.cacert, tls.cacertdir) = (own.tls.cacert, String::new());
        }
        if !own.tls.cert.is_empty() {
            (tls.cert, tls.key) = (own.tls.cert, own.tls.key);
        }
        tls.sni = own.tls.sni.or(tls.sni);
        let mut auth = self.auth_of(ConnectionSettings {
            user: own.user.clone().or_else(|| self.user.clone().map(String::into_bytes)),
            password: own.password.or_else(|| self.password.given().map(Vec::from)),
            has_tls,
            tls,
            ..ConnectionSettings::default()
        })?;
        // If this URI has credentials and a shared password is also set, the shared username must be meant for the
        // other deployment.
        if own.has_uri_login && self.password.or(None).is_some() {
            auth.user = own.user;
        }
        Ok(auth)
    }

    fn auth_of(&self, mut access: ConnectionSettings) -> Result<ConnectConfig, Error> {
        let has_tls_options = access.tls != TlsFlags::default();
        access.add_environment().map_err(|error| Error::Usage(error.to_string()))?;
        let tls = if self.dir_tls.is_some() && !has_tls_options {
            self.dir_tls.clone()
        } else if access.uses_tls() {
            Some(access.tls.load().map_err(|error| Error::Usage(error.to_string()))?)
        } else if has_tls_options {
            return Err(Error::Usage("the TLS options require --tls".into()));
        } else {
            None
        };
        Ok(ConnectConfig {
            user: access.user,
            password: access.password,
            wants_internal_addresses: self.wants_internal_addresses,
            ..ConnectConfig::new(None, tls).verifying()
        })
    }
}

/// How to connect to Sentinels, and to the servers that they monitor.
#[derive(Args, Clone, Default)]
pub struct SentinelLoginArgs {
    /// The Sentinels' password [default: BALASCLI_SENTINEL_AUTH, or the nodes' password]
    #[arg(long, value_name = "PASSWORD", help_heading = "Connection")]
    sentinel_pass: Option<String>,
    /// The ACL user for the Sentinels [default: default]
    #[arg(long, value_name = "NAME", help_heading = "Connection")]
    sentinel_user: Option<String>,
    // This field must come last, or later options would be listed under its TLS help heading.
    #[command(flatten)]
    pub servers: LoginArgs,
}

impl SentinelLoginArgs {
    pub fn load(&self) -> Result<DeploymentCredentials, Error> {
        Ok(self.with_servers(self.servers.auth()?))
    }

    /// Like [`SentinelLoginArgs::load`], but for one deployment in a command that connects to two. The deployment's `own`
    /// settings override the shared options.
    pub fn load_for(
        &self,
        own: ConnectionSettings,
        other_has_tls: bool,
    ) -> Result<DeploymentCredentials, Error> {
        Ok(self.with_servers(self.servers.auth_for(own, other_has_tls)?))
    }

    fn with_servers(&self, servers: ConnectConfig) -> DeploymentCredentials {
        let variable = std::env::var("BALASCLI_SENTINEL_AUTH").ok().filter(|text| !text.is_empty());
        let password =
            self.sentinel_pass.clone().or(variable).map(String::into_bytes).or(servers.password.clone());
        let sentinels = ConnectConfig { password, ..servers.clone() }.with_user(self.sentinel_user.clone());
        DeploymentCredentials { servers, sentinels }
    }
}

/// The options have the names and the meaning of those of `redis-cli`.
#[derive(Args, Clone, Default)]
#[command(next_help_heading = "TLS")]
struct TlsArgs {
    /// Connect with TLS [default: BALASCLI_TLS]
    #[arg(long)]
    tls: bool,
    /// The CA certificates to trust [default: BALASCLI_CACERT, or the system trust store]
    #[arg(long, value_name = "FILE")]
    cacert: Option<String>,
    /// A directory of trusted CA certificates, prepared with 'openssl rehash' [default: BALASCLI_CACERTDIR]
    #[arg(long, value_name = "DIR")]
    cacertdir: Option<String>,
    /// Skip certificate verification
    #[arg(long)]
    insecure: bool,
    /// Require each certificate to match its node's host, or the --sni name, even with --cacert [default: BALASCLI_VERIFY_HOSTNAME]
    #[arg(long, conflicts_with = "insecure")]
    verify_hostname: bool,
    /// The client certificate, for nodes that require one [default: BALASCLI_CERT]
    #[arg(long, value_name = "FILE", requires = "key")]
    cert: Option<String>,
    /// The private key for --cert [default: BALASCLI_KEY]
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<String>,
    /// The cipher suites for TLS 1.2, in OpenSSL list format
    #[arg(long, value_name = "LIST")]
    tls_ciphers: Option<String>,
    /// The cipher suites for TLS 1.3
    #[arg(long, value_name = "LIST")]
    tls_ciphersuites: Option<String>,
    /// The server name to send (SNI), for nodes behind a proxy
    #[arg(long, value_name = "HOST")]
    sni: Option<String>,
}

impl TlsArgs {
    fn flags(&self) -> TlsFlags {
        let text = |option: &Option<String>| option.clone().unwrap_or_default();
        TlsFlags {
            cacert: text(&self.cacert),
            cacertdir: text(&self.cacertdir),
            cert: text(&self.cert),
            key: text(&self.key),
            ciphers: text(&self.tls_ciphers),
            ciphersuites: text(&self.tls_ciphersuites),
            sni: self.sni.clone(),
            insecure: self.insecure,
            verify_hostname: self.verify_hostname,
        }
    }
}
