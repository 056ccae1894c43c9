//! Builds the rustls configurations from the `tls-*` directives.

use crate::certificate::{Certificate, CertificatePurpose};
use crate::chain::TrustStore;
use crate::error::TlsError;
use crate::files::{self, FileStamp};
use crate::host_verification::{ExpectedHostName, ServerVerifyMode};
use crate::peers::{CertificateSummary, PeerVerifier};
use crate::resumption::SessionTicketer;
use crate::signatures::{PublicKey, SCHEMES, SignatureSchemeSpec};
use crate::{key_exchange, names, signers};
use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, SupportedKxGroup};
use rustls::pki_types::UnixTime;
use rustls::server::{ClientHello, NoClientAuth, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SigningKey, SingleCertAndKey};
use rustls::version::TLS12;
use rustls::{ClientConfig, ServerConfig, SupportedCipherSuite, SupportedProtocolVersion};
use std::sync::Arc;

/// The ALPN protocol that Balas nodes offer on the cluster bus. Redis offers none.
const BUS_PROTOCOL: &[u8] = b"balas-bus/2";

/// `tls-auth-clients`: whether clients must have a certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ClientAuth {
    No,
    Optional,
    #[default]
    Required,
}

/// The `tls-*` directives. An empty string means that the directive is not set.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TlsOptions {
    pub cert_file: String,
    pub key_file: String,
    pub key_password: String,
    pub alt_cert_file: String,
    pub alt_key_file: String,
    pub alt_key_password: String,
    pub client_cert_file: String,
    pub client_key_file: String,
    pub client_key_password: String,
    pub ca_file: String,
    pub ca_dir: String,
    pub client_auth: ClientAuth,
    /// `http-tls-auth-clients`: whether HTTP clients need a certificate. `None` defers to `client_auth`.
    pub http_client_auth: Option<ClientAuth>,
    pub protocols: String,
    pub ciphers: String,
    pub ciphersuites: String,
    pub groups: String,
    /// `tls-expected-peer-name`.
    pub peer_names: Vec<String>,
    pub prefers_own_ciphers: bool,
    pub resumes_sessions: bool,
    pub session_timeout_seconds: u64,
}

/// The rustls configuration for each kind of connection.
pub struct TlsContext {
    /// For incoming connections from clients and replicas.
    pub server: Arc<ServerConfig>,
    /// For the HTTP port. The handshake succeeds without a certificate, because health probes have none.
    pub http_server: Arc<ServerConfig>,
    /// For connections to other servers.
    pub client: Arc<ClientConfig>,
    /// Like `client`, but if `peer_names` is empty, the certificate must match the host being connected to.
    pub host_verifying_client: Arc<ClientConfig>,
    /// For incoming and outgoing connections of the cluster bus. Both sides must have a certificate.
    pub bus_server: Arc<ServerConfig>,
    pub bus_client: Arc<ClientConfig>,
    /// The certificate presented to clients. The next two fields describe the one presented to other servers, and the
    /// CA certificate that expires first.
    pub server_certificate: Option<CertificateSummary>,
    pub client_certificate: Option<CertificateSummary>,
    pub trusted_certificate: Option<CertificateSummary>,
    /// Problems that do not prevent startup.
    pub warnings: Vec<TlsError>,
}

impl TlsContext {
    /// Loads the certificates and keys. `needs_trusted` means that this server also connects to other servers, and
    /// therefore needs CA certificates to verify them.
    pub fn load(options: &TlsOptions, needs_trusted: bool) -> Result<TlsContext, TlsError> {
        if options.cert_file.is_empty() {
            return Err(TlsError::Missing("tls-cert-file"));
        }
        if options.key_file.is_empty() {
            return Err(TlsError::Missing("tls-key-file"));
        }
        let http_auth = if options.http_needs_certificate() { ClientAuth::Optional } else { ClientAuth::No };
        let verifies_clients = options.client_auth != ClientAuth::No || http_auth != ClientAuth::No;
        if !options.names_trusted() && (needs_trusted || verifies_clients) {
            return Err(TlsError::NoTrusted);
        }
        let mut warnings = Vec::new();
        let base = CommonConfig::new(options, trusted_certificates(options, &mut warnings)?, &mut warnings)?;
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
        let trusted =
            base.trusted.certificates.iter().filter_map(|trusted| CertificateSummary::of(&trusted.der));
        let summary = |identity: &CertifiedKey| identity.cert.first().and_then(CertificateSummary::of);
        let identities =
            Arc::new(ServerCertificates { usual: identity.clone(), alternative: base.alternative(options)? });
        let expected =
            (!options.peer_names.is_empty()).then(|| ExpectedHostName::OneOf(options.peer_names.clone()));
        let client_expecting = |expected| base.client(Some(outgoing.clone()), true, expected);
        let client = client_expecting(expected.clone())?;
        let mut bus_client = client.clone();
        let mut bus_server = base.server(options, &identities, ClientAuth::Required, expected.clone())?;
        bus_server.alpn_protocols = vec![BUS_PROTOCOL.to_vec()];
        bus_client.alpn_protocols = bus_server.alpn_protocols.clone();
        Ok(TlsContext {
            server: Arc::new(base.server(options, &identities, options.client_auth, None)?),
            http_server: Arc::new(base.server(options, &identities, http_auth, None)?),
            client: Arc::new(client),
            host_verifying_client: Arc::new(client_expecting(expected.or(Some(ExpectedHostName::Dialed)))?),
            bus_server: Arc::new(bus_server),
            bus_client: Arc::new(bus_client),
            server_certificate: summary(&identity),
            client_certificate: summary(&outgoing),
            trusted_certificate: trusted.min_by_key(|certificate| certificate.expires),
            warnings,
        })
    }

    /// Creates the configuration for a client-only program. A client certificate is optional. Without `ca_file` and
    /// `ca_dir`, the system's trust store is used.
    pub fn for_client(options: &TlsOptions, check: ServerVerifyMode) -> Result<Arc<ClientConfig>, TlsError> {
        let is_insecure = check == ServerVerifyMode::Nothing;
        let mut warnings = Vec::new();
        let trusted = if is_insecure {
            Vec::new()
        } else if options.names_trusted() {
            trusted_certificates(options, &mut warnings)?
        } else {
            files::system_certificates()
        };
        if trusted.is_empty() && !is_insecure {
            return Err(warnings.pop().unwrap_or(TlsError::Missing("tls-ca-cert-file")));
        }
        let base = CommonConfig::new(options, trusted, &mut warnings)?;
        let load =
            || base.identity(&SERVER_FILES, &options.cert_file, &options.key_file, &options.key_password);
        let identity = (!options.cert_file.is_empty()).then(load).transpose()?;
        let expected = (check == ServerVerifyMode::IssuerAndHost).then_some(ExpectedHostName::Dialed);
        Ok(Arc::new(base.client(identity, !is_insecure, expected)?))
    }
}

impl TlsOptions {
    /// Whether HTTP clients need a certificate. Health probes are always exempt.
    pub fn http_needs_certificate(&self) -> bool {
        self.http_client_auth.unwrap_or(self.client_auth) == ClientAuth::Required
    }

    /// Checks the protocols, ciphers and groups, without reading a file. Returns the warnings.
    pub fn check_algorithms(&self) -> Result<Vec<TlsError>, TlsError> {
        let mut warnings = Vec::new();
        CommonConfig::new(self, Vec::new(), &mut warnings).map(|_| warnings)
    }

    fn names_trusted(&self) -> bool {
        !self.ca_file.is_empty() || !self.ca_dir.is_empty()
    }

    /// Returns change-detection metadata for all configured files. If it changes, the files must be reloaded.
    pub fn file_stamps(&self) -> Vec<Option<FileStamp>> {
        let TlsOptions { cert_file, key_file, client_cert_file, client_key_file, ca_file, ca_dir, .. } = self;
        let files = [
            cert_file,
            key_file,
            client_cert_file,
            client_key_file,
            ca_file,
            &self.alt_cert_file,
            &self.alt_key_file,
        ];
        files.into_iter().map(FileStamp::of).chain(FileStamp::of_dir(ca_dir)).collect()
    }
}

fn trusted_certificates(
    options: &TlsOptions,
    warnings: &mut Vec<TlsError>,
) -> Result<Vec<Certificate>, TlsError> {
    let mut trusted = Vec::new();
    if !options.ca_file.is_empty() {
        trusted.extend(files::certificates("tls-ca-cert-file", &options.ca_file)?);
    }
    if !options.ca_dir.is_empty() {
        trusted.extend(files::certificates_in("tls-ca-cert-dir", &options.ca_dir, warnings));
    }
    let is_root = |certificate: &Certificate| {
        let is_trusted_for = |purpose| certificate.stored_trust(purpose) == Some(true);
        certificate.is_self_signed()
            || is_trusted_for(CertificatePurpose::Client)
            || is_trusted_for(CertificatePurpose::Server)
    };
    if !trusted.is_empty() && !trusted.iter().any(is_root) {
        warnings.push(TlsError::NoRoot);
    }
    Ok(trusted)
}

fn chosen_groups(
    list: &str,
    warnings: &mut Vec<TlsError>,
) -> Result<key_exchange::KeyExchangeGroups, TlsError> {
    let (groups, unsupported) = key_exchange::parse(list);
    let fault = |reason: &str| TlsError::value("tls-groups", list, reason);
    if groups.is_empty() {
        return Err(fault("it selects none of the supported groups: X25519, P-256, P-384 and P-521"));
    }
    warnings.extend(unsupported.iter().map(|name| fault(&format!("'{name}' is not supported"))));
    Ok(groups)
}

/// The directives that name a certificate and its key.
struct CertDirectiveNames {
    certificate: &'static str,
    key: &'static str,
}

const SERVER_FILES: CertDirectiveNames =
    CertDirectiveNames { certificate: "tls-cert-file", key: "tls-key-file" };
const ALT_FILES: CertDirectiveNames =
    CertDirectiveNames { certificate: "tls-alt-cert-file", key: "tls-alt-key-file" };
const CLIENT_FILES: CertDirectiveNames =
    CertDirectiveNames { certificate: "tls-client-cert-file", key: "tls-client-key-file" };

/// A server's certificates. The alternative is for clients that do not support the primary certificate's key type.
#[derive(Debug)]
struct ServerCertificates {
    usual: Arc<CertifiedKey>,
    alternative: Option<Arc<CertifiedKey>>,
}

impl ResolvesServerCert for ServerCertificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let is_needed = |_: &_| self.usual.key.choose_scheme(hello.signature_schemes()).is_none();
        Some(self.alternative.as_ref().filter(is_needed).unwrap_or(&self.usual).clone())
    }
}

/// Returns the `ring` provider. `aws-lc-rs` would add post-quantum algorithms, but takes more than twice as long to
/// build.
#[expect(deprecated, reason = "rustls prefers providers with post-quantum algorithms")]
fn algorithms() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// The TLS settings that all connections share.
struct CommonConfig {
    suites: Vec<SupportedCipherSuite>,
    versions: Vec<&'static SupportedProtocolVersion>,
    /// The key exchange groups, or `None` if `tls-groups` is not set.
    groups: Option<key_exchange::KeyExchangeGroups>,
    trusted: Arc<TrustStore>,
}

impl CommonConfig {
    fn new(
        options: &TlsOptions,
        certificates: Vec<Certificate>,
        warnings: &mut Vec<TlsError>,
    ) -> Result<CommonConfig, TlsError> {
        let versions = names::protocols(&options.protocols)
            .map_err(|reason| TlsError::value("tls-protocols", &options.protocols, reason))?;
        let mut suites = names::ciphersuites(&options.ciphersuites).map_err(|name| {
            TlsError::value("tls-ciphersuites", &options.ciphersuites, format!("'{name}' is not supported"))
        })?;
        let ciphers = names::ciphers(&options.ciphers);
        if ciphers.is_empty() && versions.contains(&&TLS12) {
            const REASON: &str =
                "it selects none of the supported suites, which use ECDHE with AES-GCM or ChaCha20";
            return Err(TlsError::value("tls-ciphers", &options.ciphers, REASON));
        }
        suites.extend(ciphers);
        let trusted =
            Arc::new(TrustStore { certificates, strength: names::least_strength(&options.ciphers) });
        let groups =
            (!options.groups.is_empty()).then(|| chosen_groups(&options.groups, warnings)).transpose()?;
        Ok(CommonConfig { suites, versions, groups, trusted })
    }

    fn alternative(&self, options: &TlsOptions) -> Result<Option<Arc<CertifiedKey>>, TlsError> {
        match (&*options.alt_cert_file, &*options.alt_key_file) {
            ("", "") => Ok(None),
            ("", _) => Err(TlsError::Missing(ALT_FILES.certificate)),
            (_, "") => Err(TlsError::Missing(ALT_FILES.key)),
            (certificate, key) => {
                self.identity(&ALT_FILES, certificate, key, &options.alt_key_password).map(Some)
            }
        }
    }

    fn provider(&self, default_groups: &[&'static dyn SupportedKxGroup]) -> Arc<CryptoProvider> {
        Arc::new(CryptoProvider {
            cipher_suites: self.suites.clone(),
            kx_groups: self.groups.as_deref().unwrap_or(default_groups).to_vec(),
            ..algorithms()
        })
    }

    /// Loads a certificate and its key. If the file holds only the leaf certificate, the chain is completed from the
    /// trusted CAs, as in OpenSSL.
    fn identity(
        &self,
        names: &CertDirectiveNames,
        cert_file: &str,
        key_file: &str,
        password: &str,
    ) -> Result<Arc<CertifiedKey>, TlsError> {
        let in_file = files::certificates(names.certificate, cert_file)?;
        let own = &in_file[0];
        let public_key = own.key.as_ref();
        let public_key =
            public_key.map_err(|key| TlsError::file(names.certificate, cert_file, key.to_string()))?;
        let unusable = |reason: String| TlsError::file(names.key, key_file, reason);
        let key = signers::signing_key(&files::private_key(names.key, key_file, password)?);
        let key =
            key.ok_or_else(|| unusable("the key is damaged, or of a type that is not supported".into()))?;
        if !are_a_pair(&*key, public_key) {
            return Err(unusable(format!("it does not belong to the certificate in '{cert_file}'")));
        }
        let mut chain: Vec<&Certificate> = in_file.iter().collect();
        if in_file.len() == 1 {
            chain.extend(self.trusted.intermediates(own, UnixTime::now().as_secs().cast_signed()));
        }
        Ok(Arc::new(CertifiedKey::new(
            chain.iter().map(|certificate| certificate.der.clone()).collect(),
            key,
        )))
    }

    fn server(
        &self,
        options: &TlsOptions,
        identities: &Arc<ServerCertificates>,
        client_auth: ClientAuth,
        expected: Option<ExpectedHostName>,
    ) -> Result<ServerConfig, TlsError> {
        let builder = ServerConfig::builder_with_provider(self.provider(&key_exchange::SERVER_GROUPS));
        let builder = builder.with_protocol_versions(&self.versions)?;
        let trusted = Some(self.trusted.clone());
        let is_mandatory = client_auth == ClientAuth::Required;
        let builder = builder.with_client_cert_verifier(match client_auth {
            ClientAuth::No => Arc::new(NoClientAuth),
            _ => Arc::new(PeerVerifier { trusted, is_mandatory, expected }),
        });
        let mut config = builder.with_cert_resolver(identities.clone());
        config.ignore_client_order = options.prefers_own_ciphers;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = usize::from(options.resumes_sessions);
        if options.resumes_sessions {
            config.ticketer = Arc::new(SessionTicketer::new(options.session_timeout_seconds)?);
        }
        Ok(config)
    }

    fn client(
        &self,
        identity: Option<Arc<CertifiedKey>>,
        verifies: bool,
        expected: Option<ExpectedHostName>,
    ) -> Result<ClientConfig, TlsError> {
        let verifier =
            PeerVerifier { trusted: verifies.then(|| self.trusted.clone()), is_mandatory: true, expected };
        let builder = ClientConfig::builder_with_provider(self.provider(&key_exchange::CLIENT_GROUPS));
        let builder = builder.with_protocol_versions(&self.versions)?;
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match identity {
            Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
            None => builder.with_no_client_auth(),
        };
        config.enable_sni = false;
        // Like Redis, never resume outgoing sessions. Resuming could fail: a Redis server with `tls-session-caching no`
        // issues tickets, but aborts handshakes that use them.
        config.resumption = Resumption::disabled();
        Ok(config)
    }
}

/// Checks that the keys form a pair by signing and verifying a test message.
fn are_a_pair(private: &dyn SigningKey, public: &PublicKey) -> bool {
    const MESSAGE: &[u8] = b"balas key check";
    let Some(signer) = private.choose_scheme(&SCHEMES.map(|scheme| scheme.name)) else { return false };
    let signed = SignatureSchemeSpec::named(signer.scheme()).zip(signer.sign(MESSAGE).ok());
    signed.is_some_and(|(scheme, signature)| scheme.verifies(public, MESSAGE, &signature))
}
