//! TLS for connections to nodes.

use std::io;
use std::net::TcpStream;
use std::sync::Arc;
use transport::rustls::{AlertDescription, CertificateError, ClientConfig, Error as Fault};
use transport::{Failure, Stream, TlsContext, TlsError, TlsOptions};

/// How to encrypt the connections to the nodes of a cluster, and which nodes to trust.
#[derive(Clone, Debug)]
pub struct Tls {
    config: Arc<ClientConfig>,
    /// The host name that is sent to every node at the beginning of a connection (SNI).
    server_name: Option<String>,
}

impl Tls {
    /// Loads the files. Errors name the directives of redis.conf that correspond to `options`.
    pub fn load(options: &TlsOptions) -> Result<Tls, TlsError> {
        Ok(Tls { config: TlsContext::for_client(options, false)?, server_name: None })
    }

    /// Like [`Tls::load`], but accepts every certificate.
    pub fn load_insecure(options: &TlsOptions) -> Result<Tls, TlsError> {
        Ok(Tls { config: TlsContext::for_client(options, true)?, server_name: None })
    }

    pub fn with_server_name(mut self, name: Option<String>) -> Tls {
        Arc::make_mut(&mut self.config).enable_sni = name.is_some();
        self.server_name = name;
        self
    }
}

/// Encrypts a new connection to `host` if `tls` is set.
pub fn open(socket: TcpStream, tls: Option<&Tls>, host: &str) -> io::Result<Stream> {
    let name = tls.and_then(|tls| tls.server_name.as_deref()).unwrap_or(host);
    Stream::connect(socket, tls.map(|tls| &tls.config), name)
}

/// Describes an error of a connection. If an option can correct it, the text names the option.
pub fn describe(error: &io::Error) -> String {
    let Some(Failure(fault)) = error.get_ref().and_then(|inner| inner.downcast_ref()) else {
        return error.to_string();
    };
    let text = match fault {
        Fault::InvalidCertificate(CertificateError::UnknownIssuer) => {
            "the node's certificate is not signed by a trusted one: give the right one with --cacert"
        }
        Fault::InvalidCertificate(CertificateError::Expired) => "the node's certificate has expired",
        Fault::InvalidCertificate(CertificateError::NotValidYet) => "the node's certificate is not valid yet",
        Fault::InvalidMessage(_) => "the node does not use TLS on this port",
        Fault::AlertReceived(AlertDescription::CertificateRequired) => {
            "the node wants a certificate: give --cert and --key"
        }
        Fault::AlertReceived(AlertDescription::UnknownCA | AlertDescription::BadCertificate) => {
            "the node does not accept the certificate in --cert"
        }
        _ => return error.to_string(),
    };
    text.to_owned()
}
