//! A server under test, and the setup and health checks that run outside the measurement.

use crate::error::Error;
use client::{ClientError, ConnectConfig, Connection, Endpoint, Value, printable};
use std::io::ErrorKind;
use std::net::IpAddr;

pub(crate) struct TargetNode {
    pub endpoint: Endpoint,
    /// The resolved IP address that accepted a connection. `None` for a Unix socket.
    pub ip: Option<IpAddr>,
    /// The server's persistence settings, or `None` if it does not allow CONFIG.
    pub persistence: Option<PersistenceConfig>,
}

/// The `save` and `appendonly` settings. The report shows them because they often explain slow results.
pub(crate) struct PersistenceConfig {
    pub save: String,
    pub appendonly: String,
}

impl TargetNode {
    /// Checks that the server accepts connections and the password, and reads its configuration.
    pub(crate) fn visit(endpoint: &Endpoint, auth: &ConnectConfig) -> Result<TargetNode, Error> {
        let mut connection = log_in(endpoint, auth)?;
        let ip = connection.socket().peer_ip();
        let persistence = match PersistenceConfig::ask(&mut connection) {
            Ok(persistence) => persistence,
            Err(ClientError::Reply(text)) => return Err(Error::Refused(endpoint.clone(), text)),
            // Some proxies close the connection on CONFIG. Continue without the settings if the server still answers
            // PING.
            Err(ClientError::Lost(_) | ClientError::NoReply(_)) if ping(endpoint, auth).is_ok() => None,
            Err(ClientError::Lost(error)) if error.kind() == ErrorKind::UnexpectedEof => {
                return Err(Error::Closed);
            }
            Err(error) => return Err(Error::Connect(endpoint.clone(), error)),
        };
        Ok(TargetNode { endpoint: endpoint.clone(), ip, persistence })
    }

    /// Whether a PING on a new connection times out.
    pub(crate) fn is_silent(&self, auth: &ConnectConfig) -> bool {
        match ping(&self.endpoint, auth) {
            Err(ClientError::NoAnswer { .. } | ClientError::NoHandshake { .. }) => true,
            Err(ClientError::Unreachable(error)) => error.kind() == ErrorKind::TimedOut,
            _ => false,
        }
    }
}

impl PersistenceConfig {
    /// Reads the persistence settings. An error reply is an `Err` only if it would affect every other command too.
    fn ask(connection: &mut Connection) -> Result<Option<PersistenceConfig>, ClientError> {
        let mut directive = |name| {
            let reply = connection.call(&["CONFIG", "GET", name])?;
            match reply.error() {
                Some(text) if text.starts_with("NOAUTH") || text.starts_with("DENIED") => {
                    Err(ClientError::Reply(text))
                }
                _ => Ok(reply.items().get(1).and_then(Value::bytes).map(printable)),
            }
        };
        let Some(save) = directive("save")? else { return Ok(None) };
        Ok(directive("appendonly")?.map(|appendonly| PersistenceConfig { save, appendonly }))
    }
}

/// Sends PING on a new connection. Any reply, even an error, shows that the server is alive.
fn ping(endpoint: &Endpoint, auth: &ConnectConfig) -> Result<Value, ClientError> {
    Connection::open(endpoint, &auth.socket)?.call(&["PING"])
}

/// Whether the server rejects AUTH because its default user has no password.
pub(crate) fn needs_no_password(endpoint: &Endpoint, auth: &ConnectConfig) -> bool {
    auth.user.is_none()
        && auth.password.is_some()
        && matches!(log_in(endpoint, auth), Err(Error::Refused(_, text)) if text.starts_with("ERR "))
}

/// Opens and authenticates a blocking connection.
pub(crate) fn log_in(endpoint: &Endpoint, auth: &ConnectConfig) -> Result<Connection, Error> {
    let failed = |error| Error::Connect(endpoint.clone(), error);
    let mut connection = Connection::open(endpoint, &auth.socket).map_err(failed)?;
    if let Some(command) = auth.command()
        && let Some(text) = connection.call(&command).map_err(failed)?.error()
    {
        return Err(Error::Refused(endpoint.clone(), text));
    }
    Ok(connection)
}
