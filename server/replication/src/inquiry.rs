//! Asks a Redis or Valkey replica for its version and modules, which its handshake omits.
//!
//! The question is HELLO, which every ACL user may run. It goes to the replica's port, at the IP address that the replica
//! connects from. The reply to the replica's REPLCONF waits for the answer, so PSYNC and all later writes can rely on it.

use crate::Replication;
use crate::dialects::{dialect_lacks, is_stock};
use crate::replica::announced_ip;
use config::{Settings, bytes_of, text_of};
use os::log;
use peers::{ConnectOptions, PeerConnection};
use persistence::{Dialect, ServerFamily};
use protocol::{DataType, Module, TypeSet, Value};
use session::{IoThreadMessage, ReplicaProfile, Session};
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// A firewall that drops the connection delays each of the replica's handshakes by this time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// Valkey's Bloom module has the name of RedisBloom, but other formats, and versions below this one.
const REDISBLOOM_VERSION_MIN: i64 = 20_000;

impl Replication {
    /// Starts to ask a client that has just introduced itself as a Redis or Valkey replica. Returns whether it has started.
    pub fn begin_inquiry(self: &Arc<Self>, session: &mut Session) -> bool {
        let Some(said) = session.replica().filter(|said| is_stock(said) && said.psync2) else { return false };
        if said.inquiry.is_some() {
            return false;
        }
        let (ip, port) = (announced_ip(None, session.peer()).to_owned(), said.listening_port);
        let settings = self.settings();
        let login = known_login(session, &settings);
        let (replication, client, answer) = (self.clone(), session.id(), Arc::new(OnceLock::new()));
        session.handshake().inquiry = Some(answer.clone());
        self.inquiries.lock().insert(client);
        let ask = move || {
            match replication.ask_profile(&ip, port, &settings, login) {
                Ok(profile) => _ = answer.set(profile),
                Err(error) => log::notice(&format!(
                    "Cannot ask replica {ip}:{port} for its version and modules: {error}"
                )),
            }
            replication.inquiries.lock().remove(&client);
            replication.mailboxes.post_all(|| IoThreadMessage::LogMoved);
        };
        let has_started = std::thread::Builder::new().name("inquiry".into()).spawn(ask).is_ok();
        if !has_started {
            self.inquiries.lock().remove(&client);
        }
        has_started
    }

    pub fn is_inquiring(&self, client: u64) -> bool {
        self.inquiries.lock().contains(&client)
    }

    fn ask_profile(
        &self,
        ip: &str,
        port: u16,
        settings: &Settings,
        login: Option<[String; 2]>,
    ) -> io::Result<ReplicaProfile> {
        let route =
            ConnectOptions { timeout: CONNECT_TIMEOUT, ..ConnectOptions::to_node(ip, port, settings) };
        let mut peer =
            PeerConnection::new(route.connect(settings, &self.tls, &REPLY_TIMEOUT)?, &REPLY_TIMEOUT);
        let mut reply = hello(&mut peer)?;
        if let Some([user, password]) = login
            && reply.error().is_some_and(|error| error.starts_with("NOAUTH"))
        {
            peer.log_in_as(&user, &password)?.map_or(Ok(()), |refusal| Err(io::Error::other(refusal)))?;
            reply = hello(&mut peer)?;
        }
        let reason =
            || reply.error().unwrap_or_else(|| "the server at that address is not a replica".to_owned());
        profile_of(&reply).ok_or_else(|| io::Error::other(log::error_reply(reason().as_bytes()).to_string()))
    }
}

/// Returns the user and password with which a client has logged in, if the configuration has that password in plain text.
/// Sending them back reveals nothing.
fn known_login(session: &Session, settings: &Settings) -> Option<[String; 2]> {
    let user = session.user()?;
    let password = [&settings.masterauth, &settings.requirepass]
        .into_iter()
        .find(|password| user.rules().has_only_password(&bytes_of(password)))?;
    Some([text_of(&user.name), password.to_string()])
}

pub(crate) fn hello(peer: &mut PeerConnection<'_>) -> io::Result<Value> {
    peer.send(&peers::command(&[b"HELLO", b"2"]))?;
    peer.value()
}

fn field<'v>(pairs: &'v Value, name: &str) -> Option<&'v Value> {
    let mut pairs = pairs.items().as_chunks().0.iter();
    pairs.find(|[key, _]| key.bytes() == Some(name.as_bytes())).map(|[_, value]| value)
}

/// Returns the dialect of the server that sent this reply to HELLO.
pub(crate) fn dialect_of(hello: &Value) -> Option<Dialect> {
    let is_valkey = field(hello, "server")?.bytes()? == b"valkey";
    let fork = if is_valkey { ServerFamily::Valkey } else { ServerFamily::Redis };
    Dialect::of_server(fork, field(hello, "version")?.bytes()?)
}

/// Interprets a reply to HELLO. Returns `None` unless it is from a replica: with NAT, the address can lead to another server.
fn profile_of(hello: &Value) -> Option<ReplicaProfile> {
    field(hello, "role").filter(|role| role.bytes() == Some(b"replica"))?;
    let dialect = dialect_of(hello)?;
    let modules = Vec::from_iter(field(hello, "modules")?.items().iter().filter_map(module_of));
    let mut types = TypeSet::NONE;
    for &of in DataType::ALL.iter().filter(|of| of.is_supported()) {
        if of.info().module.map_or_else(|| !dialect_lacks(dialect, of), |module| modules.contains(&module)) {
            types.insert(of);
        }
    }
    Some(ReplicaProfile { dialect, types })
}

fn module_of(listed: &Value) -> Option<Module> {
    match field(listed, "name")?.bytes()? {
        b"json" => Some(Module::Json),
        b"bf" if field(listed, "ver")?.integer()? < REDISBLOOM_VERSION_MIN => None,
        name => Module::named(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{DecodeLimits, Decoder};

    fn profile(
        server: &str,
        version: &str,
        role: &str,
        modules: &[(&str, i64)],
    ) -> Option<(Dialect, String)> {
        let mut reply =
            format!("*8\r\n+server\r\n+{server}\r\n+version\r\n+{version}\r\n+role\r\n+{role}\r\n");
        reply += &format!("+modules\r\n*{}\r\n", modules.len());
        reply.extend(
            modules.iter().map(|(name, version)| format!("*4\r\n+name\r\n+{name}\r\n+ver\r\n:{version}\r\n")),
        );
        let reply = Decoder::new(DecodeLimits::CLIENT).decode(&mut reply.as_bytes()).unwrap().unwrap();
        profile_of(&reply).map(|it| (it.dialect, Vec::from_iter(it.types.capabilities()).join(" ")))
    }

    #[test]
    fn types_follow_from_the_version_and_the_modules() {
        let expect = |dialect, types: &str| Some((dialect, types.to_owned()));
        assert_eq!(
            profile("redis", "7.2.4", "replica", &[("ReJSON", 20609)]),
            expect(Dialect::Redis72, "ReJSON")
        );
        assert_eq!(profile("redis", "8.8.0", "replica", &[]), expect(Dialect::Redis88, "balas-array"));
        assert_eq!(
            profile("redis", "8.2.1", "replica", &[("vectorset", 1), ("bf", 80200)]),
            expect(Dialect::Redis74, "bf balas-cuckoo balas-cms balas-topk balas-tdigest balas-vectorset")
        );
        assert_eq!(
            profile("valkey", "9.1.0", "replica", &[("json", 10002), ("bf", 10000)]),
            expect(Dialect::Valkey9, "ReJSON")
        );
        assert_eq!(profile("redis", "7.2.4", "master", &[]), None);
    }
}
