//! The `tls-*` directives.

use crate::field::choices;
use transport::{CertificateUserField, ClientAuth, TlsOptions};

/// Where TLS is used, and with which certificates.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TlsSettings {
    /// The port for clients that use TLS; 0 for none.
    pub port: u16,
    pub cluster: bool,
    pub replication: bool,
    /// `http-tls`: whether the HTTP port uses TLS. With `None` (`auto`), it uses TLS if `tls-port` is set.
    pub http: Option<bool>,
    pub options: TlsOptions,
    /// `tls-auth-clients-user`: the client certificate field that holds the ACL username.
    pub user_name: Option<CertificateUserField>,
    /// `tls-auto-reload-interval`: how often the certificate and key files are checked for changes; 0 for never.
    pub reload_seconds: u64,
}

choices!(ClientAuth { "no" => Self::No, "yes" => Self::Required, "optional" => Self::Optional });
choices!(Option<ClientAuth> { "auto" => None, "no" => Some(ClientAuth::No), "yes" => Some(ClientAuth::Required) });
choices!(Option<bool> { "auto" => None, "no" => Some(false), "yes" => Some(true) });
choices!(Option<CertificateUserField> {
    "off" => None,
    "CN" => Some(CertificateUserField::CommonName),
    "URI" => Some(CertificateUserField::Uri),
});

impl TlsSettings {
    /// Whether TLS is enabled for any kind of connection. If not, the certificate and key files are never read.
    pub fn is_used(&self) -> bool {
        self.port != 0 || self.covers_http() || self.connects_to_others()
    }

    /// Whether the HTTP port uses TLS.
    pub fn covers_http(&self) -> bool {
        self.http.unwrap_or(self.port != 0)
    }

    /// Whether this server uses TLS for outgoing connections.
    pub fn connects_to_others(&self) -> bool {
        self.cluster || self.replication
    }
}
