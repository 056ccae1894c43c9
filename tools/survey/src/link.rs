//! The connection used to poll one node.

use client::{Address, Client, ClientError, ConnectConfig, InfoReply, ReplyLimit, Value, field, printable};
use common::clock::Stopwatch;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The name of the connection in CLIENT LIST. Balas counts such connections as `monitoring_clients` in INFO.
pub(crate) const CLIENT_NAME: &str = "balas-survey";

/// The reply limits, large enough for the longest CLIENT LIST that is ever requested.
pub const REPLY_LIMIT: ReplyLimit = ReplyLimit { bytes: 16 << 20, time: Duration::from_secs(15) };

/// The delay before retrying after NOPERM or WRONGPASS. It is long because the node records each denial in its error
/// statistics and ACL LOG.
pub(crate) const DENIED_PAUSE_MS: u64 = 30_000;

/// The delay before retrying after ERR, for example for an unknown command.
const ERROR_PAUSE_MS: u64 = 5_000;

/// The time at which a link began waiting for its node, readable from other threads.
#[derive(Clone)]
pub struct WaitTimer(Arc<AtomicU64>);

impl WaitTimer {
    const NOT: u64 = u64::MAX;

    pub fn for_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.0.load(Ordering::Relaxed))
    }

    fn set(&self, since_ms: u64) {
        self.0.store(since_ms, Ordering::Relaxed);
    }
}

/// An error reply to an optional command.
#[derive(Clone, Debug)]
pub struct CommandRefusal {
    pub is_denied: bool,
    /// A user-facing explanation that includes the command name.
    pub reason: String,
}

/// The result of an optional command. The outer error is fatal to the connection; a `CommandRefusal` leaves it usable.
pub(crate) type OptionalReply<T> = Result<Result<T, CommandRefusal>, ClientError>;

pub struct NodeConnection {
    pub address: Address,
    /// The credentials to try, in order.
    logins: Vec<ConnectConfig>,
    clock: Stopwatch,
    pub waiting: WaitTimer,
    pub client: Option<Client>,
    /// The commands that were refused, with the time of the next attempt.
    refusals: HashMap<String, (CommandRefusal, u64)>,
    /// The last login error, with the time of the next attempt.
    wrong_password: Option<(String, u64)>,
    /// The authenticated username, used to check permissions with ACL DRYRUN. Cleared to disable that check if the node
    /// rejects ACL DRYRUN itself.
    user: Option<String>,
    /// The ID of the connection in CLIENT LIST.
    pub client_id: Option<u64>,
    /// The number of commands that the node has run for this link.
    pub commands: u64,
    /// The number of error replies received on this link, by error code.
    pub errors: BTreeMap<String, u64>,
}

impl NodeConnection {
    pub fn new(address: Address, logins: Vec<ConnectConfig>, clock: Stopwatch) -> NodeConnection {
        let waiting = WaitTimer(Arc::new(AtomicU64::new(WaitTimer::NOT)));
        NodeConnection {
            address,
            logins,
            clock,
            waiting,
            client: None,
            refusals: HashMap::new(),
            wrong_password: None,
            user: None,
            client_id: None,
            commands: 0,
            errors: BTreeMap::new(),
        }
    }

    pub fn now_ms(&self) -> u64 {
        self.clock.elapsed_ms()
    }

    pub fn is_connected(&self) -> bool {
        self.client.is_some()
    }

    pub fn close(&mut self) {
        self.client = None;
        self.refusals.clear();
    }

    /// Connects if necessary, and calls `talk`.
    fn with_client<T>(&mut self, talk: impl FnOnce(&mut Client) -> T) -> Result<T, ClientError> {
        self.waiting.set(self.now_ms());
        let client = self.client.take().map_or_else(|| self.connect(), Ok);
        let result = client.map(|client| {
            self.waiting.set(self.now_ms());
            talk(self.client.insert(client))
        });
        self.waiting.set(WaitTimer::NOT);
        result
    }

    fn connect(&mut self) -> Result<Client, ClientError> {
        if let Some((reply, _)) =
            self.wrong_password.as_ref().filter(|(_, until_ms)| self.now_ms() < *until_ms)
        {
            return Err(ClientError::Reply(reply.clone()));
        }
        let mut log_in = |auth: &ConnectConfig| {
            self.user = auth.command().and(auth.user.clone()).and_then(|user| String::from_utf8(user).ok());
            Client::discover(&self.address, auth)
        };
        let mut result = log_in(&self.logins[0]);
        for auth in &self.logins[1..] {
            if matches!(result, Err(ClientError::Reply(_))) {
                result = log_in(auth);
            }
        }
        if let Err(error @ ClientError::Reply(reply)) = &result
            && error.code() == "WRONGPASS"
        {
            self.wrong_password = Some((reply.clone(), self.now_ms() + DENIED_PAUSE_MS));
        }
        result
    }

    /// Connects and sets the client name.
    pub fn greet(&mut self) -> Result<(), ClientError> {
        // Use HELLO because, unlike CLIENT SETNAME, every user may run it.
        self.client_id =
            match self.with_client(|client| client.call(&["HELLO", "2", "SETNAME", CLIENT_NAME]))? {
                Ok(hello) => field(&hello, "id").and_then(count),
                Err(error @ ClientError::Reply(_))
                    if !error.is_too_many_clients() && error.code() != "DENIED" =>
                {
                    None
                }
                Err(error) => return Err(error),
            };
        Ok(())
    }

    pub fn call(&mut self, args: &[&str]) -> Result<Value, ClientError> {
        let reply = self.with_client(|client| client.call(args))?;
        match &reply {
            Ok(_) => self.commands += 1,
            Err(error @ ClientError::Reply(_)) => {
                *self.errors.entry(printable(error.code())).or_default() += 1
            }
            Err(_) => {}
        }
        reply
    }

    /// Like [`NodeConnection::call`], but sends CONFIG only if the user [may run it](NodeConnection::privileged).
    pub fn call_guarded(&mut self, args: &[&str]) -> Result<Value, ClientError> {
        match args[0] {
            "CONFIG" => self.privileged(args)?.map_err(|refusal| ClientError::Reply(refusal.reason)),
            _ => self.call(args),
        }
    }

    /// Runs a command and parses its reply as INFO-style `name:value` lines.
    pub fn info(&mut self, args: &[&str]) -> Result<InfoReply, ClientError> {
        Ok(InfoReply::parse(&self.call(args)?.text()))
    }

    /// Runs a command that the node may not support or allow. A refusal is cached for a while, so that the command is
    /// not resent on every poll.
    ///
    /// Requires: the link is connected. Otherwise, an authentication error would be cached as a rejection of this
    /// command.
    pub fn optional(&mut self, args: &[&str]) -> OptionalReply<Value> {
        let line = args.join(" ");
        let now_ms = self.now_ms();
        if let Some((refusal, _)) = self.refusals.get(&line).filter(|(_, until_ms)| now_ms < *until_ms) {
            return Ok(Err(refusal.clone()));
        }
        let error = match self.call(args) {
            Ok(reply) => return Ok(Ok(reply)),
            Err(error) => error,
        };
        let pause_ms = match error.code() {
            "NOPERM" => DENIED_PAUSE_MS,
            "ERR" if !error.is_too_many_clients() => ERROR_PAUSE_MS,
            "LOADING" | "MASTERDOWN" => 0,
            _ => return Err(error),
        };
        let refusal = CommandRefusal::of(args, &error);
        self.refusals.insert(line, (refusal.clone(), now_ms + pause_ms));
        Ok(Err(refusal))
    }

    /// Runs an admin command, caching refusals as [`NodeConnection::optional`] does. If possible, first checks with ACL DRYRUN
    /// that the user may run the command, to avoid leaving a denial in ACL LOG.
    pub fn privileged(&mut self, args: &[&str]) -> OptionalReply<Value> {
        if let Some(user) = self.user.clone() {
            match self.optional(&[&["ACL", "DRYRUN", &user], args].concat())? {
                Ok(verdict) if verdict.text() != "OK" => {
                    return Ok(Err(CommandRefusal::of(
                        args,
                        &ClientError::Reply(format!("NOPERM {}", verdict.text())),
                    )));
                }
                Ok(_) => {}
                Err(_) => self.user = None,
            }
        }
        self.optional(args)
    }
}

impl CommandRefusal {
    pub fn of(args: &[&str], error: &ClientError) -> CommandRefusal {
        let is_name = |word: &&str| word.starts_with(|c: char| c.is_ascii_uppercase());
        let name = args.iter().copied().take(2).take_while(is_name).collect::<Vec<_>>().join(" ");
        let is_denied = error.code() == "NOPERM";
        let text = printable(error.to_string());
        let reason = if is_denied {
            format!("the user may not run {name} (NOPERM)")
        } else if text.starts_with("ERR unknown") {
            format!("the node does not support {name}")
        } else {
            format!("{name} failed: {text}")
        };
        CommandRefusal { is_denied, reason }
    }
}

/// Converts a reply to a non-negative integer.
pub(crate) fn count(reply: &Value) -> Option<u64> {
    reply.integer().and_then(|number| u64::try_from(number).ok())
}
