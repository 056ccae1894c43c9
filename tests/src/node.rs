//! Connections to servers under test, and replies without their RESP types.

use crate::process::Process;
use crate::resp::{self, Client};
use crate::server::{Kind, Server};
use std::io::{ErrorKind, Write};
use std::process::{Command, Output};

/// A reply.
#[derive(Clone, PartialEq, Debug)]
pub enum Reply {
    /// A string, a number or an error.
    Text(String),
    List(Vec<Reply>),
    Null,
}

impl Reply {
    pub fn text(&self) -> String {
        match self {
            Reply::Text(text) => text.clone(),
            other => panic!("{other:?} is not a text"),
        }
    }

    pub fn list(&self) -> &[Reply] {
        match self {
            Reply::List(list) => list,
            other => panic!("{other:?} is not a list"),
        }
    }
}

impl From<&resp::Value> for Reply {
    fn from(value: &resp::Value) -> Reply {
        match value {
            resp::Value::List(_, items) => Reply::List(items.iter().map(Reply::from).collect()),
            resp::Value::Line(b'$' | b'*' | b'_', _) => Reply::Null,
            resp::Value::Line(_, text) | resp::Value::Blob(_, text) => {
                Reply::Text(String::from_utf8_lossy(text).into_owned())
            }
        }
    }
}

/// A connection, with the server if this is its first connection.
pub struct Node {
    pub port: u16,
    client: Client,
    server: Option<Server>,
}

impl Node {
    /// Starts Balas with these lines in redis.conf.
    pub fn ours(directives: &[&str]) -> Node {
        Node::connect(Server::start(Kind::Balas, directives))
    }

    /// Starts stock Redis. Returns `None` where that is not installed.
    pub fn stock(directives: &[&str]) -> Option<Node> {
        Kind::Stock.is_installed().then(|| Node::connect(Server::start(Kind::Stock, directives)))
    }

    fn connect(server: Server) -> Node {
        Node { port: server.port, client: server.client(), server: Some(server) }
    }

    /// Another connection to the same server.
    pub fn another(&self) -> Node {
        let client = Client::connect(self.port).expect("the server listens");
        Node { port: self.port, client, server: None }
    }

    fn server(&self) -> &Server {
        self.server.as_ref().expect("this connection has the server")
    }

    pub fn pid(&self) -> u32 {
        self.server().pid()
    }

    pub fn signal(&self, name: &str) {
        self.server().signal(name);
    }

    pub fn log(&self) -> String {
        self.server().log()
    }

    /// Waits until the process has ended.
    pub fn exit_code(&mut self) -> Option<i32> {
        self.server.as_mut().expect("this connection has the server").wait_for_exit()
    }

    pub fn send(&mut self, args: &[&str]) {
        self.client.send(args);
    }

    /// Sends several commands at once.
    pub fn send_all(&mut self, commands: &[&[&str]]) {
        self.client.send_all(commands);
    }

    /// Sends bytes that may not be a command. Ignores that the server has closed the connection.
    pub fn send_raw(&mut self, bytes: &[u8]) {
        let _ = self.client.socket().write_all(bytes);
    }

    /// Sends a command and waits for the reply.
    #[track_caller]
    pub fn ask(&mut self, args: &[&str]) -> Reply {
        Reply::from(&self.client.call(args))
    }

    /// Returns a number in INFO. Unlike [`Server::info_number`], it opens no connection, which would use memory.
    #[track_caller]
    pub fn info_number(&mut self, field: &str) -> u64 {
        let info = self.ask(&["INFO", "everything"]).text();
        let value = info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
        value.and_then(|value| value.parse().ok()).unwrap_or_else(|| panic!("no number {field} in {info}"))
    }

    /// As [`Node::ask`]. Returns `None` if the server closes the connection instead.
    pub fn try_ask(&mut self, args: &[&str]) -> Option<Reply> {
        self.client.try_call(args).ok().as_ref().map(Reply::from)
    }

    #[track_caller]
    pub fn read(&mut self) -> Reply {
        Reply::from(&self.client.receive())
    }

    /// Waits until the server closes the connection. Returns false if it sends something instead.
    pub fn is_closed(&mut self) -> bool {
        let reply = self.client.try_receive();
        reply.is_err_and(|error| {
            [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset].contains(&error.kind())
        })
    }
}

/// Runs Balas until it ends by itself.
pub fn run_ours(args: &[&str]) -> Output {
    let mut command = Command::new(Kind::Balas.program());
    Process::run(command.args(args), "")
}
