//! An authenticated connection to one node, for tools that expect their commands to succeed.

use crate::address::{Address, Endpoint};
use crate::connection::Connection;
use crate::error::{ClientError, NodeError};
use crate::info::Info;
use crate::socket::SocketOptions;
use crate::tls::Tls;
use protocol::Value;
use std::time::Duration;

/// How to connect and log in to the nodes of a deployment.
#[derive(Clone, Default, Debug)]
pub struct Auth {
    /// The ACL user. `None` stands for the default user.
    pub user: Option<Vec<u8>>,
    pub password: Option<Vec<u8>>,
    pub socket: SocketOptions,
}

impl Auth {
    pub fn new(password: Option<String>, tls: Option<Tls>) -> Auth {
        Auth { socket: SocketOptions { tls, ..SocketOptions::default() }, ..Auth::default() }
            .with_password(password)
    }

    pub fn with_user(self, user: Option<String>) -> Auth {
        Auth { user: user.map(String::into_bytes), ..self }
    }

    pub fn with_password(self, password: Option<String>) -> Auth {
        Auth { password: password.map(String::into_bytes), ..self }
    }

    /// Returns the command with which a connection begins, if one is necessary.
    pub fn command(&self) -> Option<Vec<&[u8]>> {
        match (&self.user, &self.password) {
            (Some(user), password) => Some(vec![b"AUTH", user, password.as_deref().unwrap_or_default()]),
            (None, Some(password)) => Some(vec![b"AUTH", password]),
            (None, None) => None,
        }
    }
}

pub struct Client {
    address: Address,
    connection: Connection,
}

impl Client {
    /// Connects and authenticates. If the node has no password, ignores the one in `auth`, so that `REDISCLI_AUTH` can
    /// stay set. If a named user cannot log in, fails, so that no command runs as another user.
    pub fn connect(address: &Address, auth: &Auth) -> Result<Client, ClientError> {
        let connection = Connection::open(&Endpoint::Tcp(address.clone()), &auth.socket)?;
        let mut client = Client { address: address.clone(), connection };
        if let Some(command) = auth.command() {
            match client.call(&command) {
                Err(error)
                    if auth.user.is_none() && error.code() == "ERR" && !error.is_too_many_clients() => {}
                other => drop(other?),
            }
        }
        Ok(client)
    }

    /// Like [`Client::connect`], but errors contain the address of the node.
    pub fn open(address: &Address, auth: &Auth) -> Result<Client, NodeError> {
        Client::connect(address, auth).map_err(|error| error.at(address))
    }

    pub fn address(&self) -> &Address {
        &self.address
    }

    pub fn connection(&mut self) -> &mut Connection {
        &mut self.connection
    }

    /// Sets the time to wait for each reply. `None` means no limit.
    pub fn set_timeout(&mut self, timeout: Option<Duration>) -> Result<(), NodeError> {
        let set = self.connection.socket().set_timeout(timeout);
        set.map_err(|error| ClientError::Lost(error).at(&self.address))
    }

    /// Sends a command and returns its reply. An error reply is an `Err`.
    pub fn call<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Result<Value, ClientError> {
        let reply = self.connection.call(args)?;
        reply.error().map_or(Ok(reply), |text| Err(ClientError::Reply(text)))
    }

    /// Sends `count` commands in RESP at once and returns their replies. Error replies are [`Value::Error`].
    ///
    /// Requires: the replies are short. They are read only after all commands are sent.
    pub fn pipeline(&mut self, commands: &[u8], count: usize) -> Result<Vec<Value>, ClientError> {
        self.connection.queue_encoded(commands);
        self.connection.flush()?;
        (0..count).map(|_| self.connection.reply()).collect()
    }

    /// Like [`Client::call`], but errors contain the address of the node.
    pub fn request<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Result<Value, NodeError> {
        self.call(args).map_err(|error| error.at(&self.address))
    }

    /// Returns the default sections of INFO.
    pub fn info(&mut self) -> Result<Info, NodeError> {
        Ok(Info::parse(&self.request(&["INFO"])?.text()))
    }

    /// Returns CLUSTER INFO, which has the same format as INFO.
    pub fn cluster_info(&mut self) -> Result<Info, NodeError> {
        Ok(Info::parse(&self.request(&["CLUSTER", "INFO"])?.text()))
    }
}
