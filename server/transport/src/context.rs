//! TLS as configured: certificates, keys, and what is accepted from others.

use crate::error::TlsError;
use crate::files;
use crate::names;
use crate::peers::{self, CertificateSummary, PeerVerifier};
use crate::resumption::Tickets;
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::kx_group;
use rustls::pki_types::CertificateDer;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion};
use std::sync::Arc;
use std::time::SystemTime;

/// The protocols that two Balas nodes speak on the cluster bus inside TLS. Redis offers none. A node that offers the first
/// one connects again in another way if its secret is refused.
pub const BUS_PROTOCOLS: [&[u8]; 2] = [b"balas-bus/2", b"balas-bus/1"];

/// `tls-auth-clients`: whether clients must have a certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ClientAuth {
    No,
    Optional,
    #[default]
    Required,
}

/// The `tls-*` directives. Empty texts are values that are not set.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TlsOptions {
    pub cert_file: String,
    pub key_file: String,
    pub key_password: String,
    pub client_cert_file: String,
    pub client_key_file: String,
    pub client_key_password: String,
    pub ca_file: String,
    pub ca_folder: String,
    pub client_auth: ClientAuth,
    pub protocols: String,
    pub ciphers: String,
    pub ciphersuites: String,
    pub prefers_own_ciphers: bool,
    pub resumes_sessions: bool,
    pub session_timeout_seconds: u64,
}

/// The configurations of TLS connections.
pub struct TlsContext {
    /// For connections of clients and replicas.
    pub server: Arc<ServerConfig>,
    /// For connections to other servers.
    pub client: Arc<ClientConfig>,
    /// For incoming and outgoing connections of the cluster bus. Both sides must have a certificate.
    pub bus_server: Arc<ServerConfig>,
    pub bus_client: Arc<ClientConfig>,
    /// The certificate for clients, the one for other servers, and the trusted one that expires first.
    pub server_certificate: Option<CertificateSummary>,
    pub client_certificate: Option<CertificateSummary>,
    pub trusted_certificate: Option<CertificateSummary>,
}

impl TlsContext {
    /// Loads the certificates and keys. `needs_trusted` is set if this server also connects to others.
    pub fn load(options: &TlsOptions, needs_trusted: bool) -> Result<TlsContext, TlsError> {
        if options.cert_file.is_empty() {
            return Err(TlsError::Missing("tls-cert-file"));
        }
        if options.key_file.is_empty() {
            return Err(TlsError::Missing("tls-key-file"));
        }
        let trusted = trusted_certificates(options)?;
        if trusted.is_empty() && (needs_trusted || options.client_auth != ClientAuth::No) {
            return Err(TlsError::NoTrusted);
        }
        let base = Base::new(options)?;
        let identity =
            base.identity(&SERVER_FILES, &options.cert_file, &options.key_file, &options.key_password)?;
        let outgoing = match options.client_cert_file.is_empty() || options.client_key_file.is_empty() {
            true => identity.clone(),
            false => base.identity(
                &CLIENT_FILES,
                &options.client_cert_file,
                &options.client_key_file,
                &options.client_key_password,
            )?,
        };
        let trusted_certificate =
            trusted.iter().filter_map(CertificateSummary::of).min_by_key(|certificate| certificate.expires);
        let summary = |identity: &CertifiedKey| identity.cert.first().and_then(CertificateSummary::of);
        let server = base.server(options, &identity, trusted.clone(), options.client_auth)?;
        let client = base.client(&outgoing, trusted.clone())?;
        let (mut bus_server, mut bus_client) = (server.clone(), client.clone());
        if !trusted.is_empty() {
            bus_server = base.server(options, &identity, trusted, ClientAuth::Required)?;
        }
        bus_server.alpn_protocols = BUS_PROTOCOLS.map(<[u8]>::to_vec).to_vec();
        bus_client.alpn_protocols = bus_server.alpn_protocols.clone();
        Ok(TlsContext {
            server: Arc::new(server),
            client: Arc::new(client),
            bus_server: Arc::new(bus_server),
            bus_client: Arc::new(bus_client),
            server_certificate: summary(&identity),
            client_certificate: summary(&outgoing),
            trusted_certificate,
        })
    }

    /// Creates the configuration of a program that only connects to others. A certificate of its own is optional.
    /// Without `ca_file` and `ca_folder`, the program trusts the certificates of the system. If `is_insecure` is set, it
    /// accepts every certificate.
    pub fn for_client(options: &TlsOptions, is_insecure: bool) -> Result<Arc<ClientConfig>, TlsError> {
        let base = Base::new(options)?;
        let verifier = if is_insecure {
            Arc::new(PeerVerifier::accepting_all(base.provider.signature_verification_algorithms))
        } else {
            let trusted = match options.ca_file.is_empty() && options.ca_folder.is_empty() {
                true => files::system_certificates(),
                false => trusted_certificates(options)?,
            };
            if trusted.is_empty() {
                return Err(TlsError::Missing("tls-ca-cert-file"));
            }
            base.verifier(trusted, true)?
        };
        let identity = match options.cert_file.is_empty() {
            true => None,
            false => Some(base.identity(
                &SERVER_FILES,
                &options.cert_file,
                &options.key_file,
                &options.key_password,
            )?),
        };
        let builder = base.client_builder(verifier)?;
        let mut config = match identity {
            Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
            None => builder.with_no_client_auth(),
        };
        config.enable_sni = false;
        Ok(Arc::new(config))
    }
}

/// The last changes of all files that the options name. If one differs later, the files must be loaded again.
pub fn file_times(options: &TlsOptions) -> Vec<Option<SystemTime>> {
    let TlsOptions { cert_file, key_file, client_cert_file, client_key_file, ca_file, ca_folder, .. } =
        options;
    let paths = [cert_file, key_file, client_cert_file, client_key_file, ca_file, ca_folder];
    paths.into_iter().map(|path| files::changed(path)).collect()
}

fn trusted_certificates(options: &TlsOptions) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let mut trusted = Vec::new();
    if !options.ca_file.is_empty() {
        trusted.extend(files::certificates("tls-ca-cert-file", &options.ca_file)?);
    }
    if !options.ca_folder.is_empty() {
        trusted.extend(files::certificates_in("tls-ca-cert-dir", &options.ca_folder)?);
    }
    Ok(trusted)
}

/// The directives that name a certificate and its key.
struct FileNames {
    certificate: &'static str,
    key: &'static str,
}

const SERVER_FILES: FileNames = FileNames { certificate: "tls-cert-file", key: "tls-key-file" };
const CLIENT_FILES: FileNames = FileNames { certificate: "tls-client-cert-file", key: "tls-client-key-file" };

/// The algorithms of `ring`. It builds in less than half the time of `aws-lc-rs`, which also has post-quantum ones.
#[expect(deprecated, reason = "rustls prefers providers with post-quantum algorithms")]
fn algorithms() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// The algorithms, which are the same for all connections.
struct Base {
    provider: Arc<CryptoProvider>,
    versions: Vec<&'static SupportedProtocolVersion>,
}

impl Base {
    fn new(options: &TlsOptions) -> Result<Base, TlsError> {
        let versions = names::protocols(&options.protocols)
            .map_err(|reason| TlsError::value("tls-protocols", &options.protocols, reason))?;
        let mut suites = names::ciphersuites(&options.ciphersuites).map_err(|name| {
            TlsError::value("tls-ciphersuites", &options.ciphersuites, format!("'{name}' is not supported"))
        })?;
        suites.extend(names::ciphers(&options.ciphers).ok_or_else(|| {
            const REASON: &str =
                "it selects none of the supported suites, which use ECDHE with AES-GCM or ChaCha20";
            TlsError::value("tls-ciphers", &options.ciphers, REASON)
        })?);
        // With P-384, rustls would insist on it, which takes another round trip and three times as long.
        let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1];
        let provider = CryptoProvider { cipher_suites: suites, kx_groups, ..algorithms() };
        Ok(Base { provider: Arc::new(provider), versions })
    }

    /// Loads a certificate and its key.
    fn identity(
        &self,
        names: &FileNames,
        cert_file: &str,
        key_file: &str,
        password: &str,
    ) -> Result<Arc<CertifiedKey>, TlsError> {
        let chain = files::certificates(names.certificate, cert_file)?;
        let key = files::private_key(names.key, key_file, password)?;
        let key = self.provider.key_provider.load_private_key(key);
        let key = key.map_err(|error| TlsError::file(names.key, key_file, error.to_string()))?;
        let of_certificate = chain.first().and_then(peers::public_key);
        if key.public_key().is_some_and(|key| Some(key) != of_certificate) {
            let reason = format!("it does not belong to the certificate in '{cert_file}'");
            return Err(TlsError::file(names.key, key_file, reason));
        }
        Ok(Arc::new(CertifiedKey::new(chain, key)))
    }

    fn verifier(
        &self,
        trusted: Vec<CertificateDer<'static>>,
        is_mandatory: bool,
    ) -> Result<Arc<PeerVerifier>, TlsError> {
        let algorithms = self.provider.signature_verification_algorithms;
        Ok(Arc::new(PeerVerifier::new(trusted, algorithms, is_mandatory)?))
    }

    fn server(
        &self,
        options: &TlsOptions,
        identity: &Arc<CertifiedKey>,
        trusted: Vec<CertificateDer<'static>>,
        client_auth: ClientAuth,
    ) -> Result<ServerConfig, TlsError> {
        let builder = ServerConfig::builder_with_provider(self.provider.clone());
        let builder = builder.with_protocol_versions(&self.versions)?;
        let builder = builder.with_client_cert_verifier(match client_auth {
            ClientAuth::No => WebPkiClientVerifier::no_client_auth(),
            other => self.verifier(trusted, other == ClientAuth::Required)?,
        });
        let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(identity.clone())));
        config.ignore_client_order = options.prefers_own_ciphers;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = usize::from(options.resumes_sessions);
        if options.resumes_sessions {
            config.ticketer = Arc::new(Tickets::new(options.session_timeout_seconds)?);
        }
        Ok(config)
    }

    fn client(
        &self,
        identity: &Arc<CertifiedKey>,
        trusted: Vec<CertificateDer<'static>>,
    ) -> Result<ClientConfig, TlsError> {
        let resolver = Arc::new(SingleCertAndKey::from(identity.clone()));
        let mut config =
            self.client_builder(self.verifier(trusted, true)?)?.with_client_cert_resolver(resolver);
        config.enable_sni = false;
        Ok(config)
    }

    fn client_builder(
        &self,
        verifier: Arc<PeerVerifier>,
    ) -> Result<rustls::ConfigBuilder<ClientConfig, rustls::client::WantsClientCert>, TlsError> {
        let builder = ClientConfig::builder_with_provider(self.provider.clone());
        let builder = builder.with_protocol_versions(&self.versions)?;
        Ok(builder.dangerous().with_custom_certificate_verifier(verifier))
    }
}
