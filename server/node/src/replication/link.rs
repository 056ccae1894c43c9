//! The replica's side of replication: the thread that connects to the master.

use super::transfer::{FileFault, MasterConn, MasterReader};
use super::{LinkState, Replication};
use crate::client::conn::MasterLink;
use crate::client::large_arguments::LargeArguments;
use crate::client::{Conn, Exclusive, Mail, Socket};
use crate::client::{Session, SessionFlags};
use crate::config::bytes::bytes_of;
use crate::config::strerror;
use crate::os::clock;
use crate::os::log;
use crate::os::supervised;
use crate::threads::write_log::WriteLog;
use protocol::reply::write_command;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use transport::Stream;

/// The delay between attempts.
const RETRY: Duration = Duration::from_millis(500);
/// The delay after the snapshot could not be saved. It is longer because each attempt makes the master create
/// a snapshot.
const RETRY_DISK: Duration = Duration::from_secs(5);
/// The maximum length of a line in the handshake.
const LINE_MAX: usize = 1024;
/// The length of the marker after a snapshot of unknown length.
pub(super) const MARK_LEN: usize = 40;

impl Replication {
    /// Records that data has arrived from the master, and how much of it is not applied yet.
    pub fn received(&self, unapplied_bytes: usize) {
        self.master_io_ms.store(clock::steady_ms(), Ordering::Relaxed);
        self.unapplied_bytes.store(unapplied_bytes as u64, Ordering::Relaxed);
    }

    /// Appends bytes of the master's stream to the log, with their large arguments, now that they are applied; after them the
    /// stream is in database `db`.
    pub fn applied(
        &self,
        write_log: &WriteLog,
        master: &mut MasterLink,
        bytes: &[u8],
        large: &LargeArguments,
        db: usize,
        in_transaction: bool,
    ) {
        if in_transaction {
            // A transaction is appended as a whole, because no replica may resume inside it.
            large.append_command(bytes, &mut master.held);
            return;
        }
        self.data.history.stream_db.store(db, Ordering::Relaxed);
        if master.held.is_empty() {
            write_log.append_stream_parts(bytes, large.parts());
        } else {
            large.append_command(bytes, &mut master.held);
            write_log.append_stream(&master.held);
            master.held.clear();
        }
    }
}

/// Runs the `replication` thread: connects to the master whenever there is one without a connection.
pub fn run(replication: &Arc<Replication>) {
    let replication = &replication;
    loop {
        let (generation, host, port) = replication.wait_for_work();
        replication.set_link_state(LinkState::Connecting);
        let result = (LinkAttempt { replication, generation }).sync(&host, port);
        match result {
            Ok(()) => {}
            Err(error) => {
                let in_snapshot = replication.link_state() == LinkState::Sync;
                replication.set_link_state(LinkState::Down);
                match error.kind() {
                    io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut if in_snapshot => {
                        log::warning(
                            "Timeout receiving bulk data from MASTER... If the problem persists try to set the \
                             'repl-timeout' parameter in redis.conf to a larger value.",
                        );
                    }
                    io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => {
                        log::warning("Timeout connecting to the MASTER...");
                    }
                    // This error is not from the socket. Its text says what failed.
                    io::ErrorKind::Other if error.get_ref().is_some() => log::warning(&error.to_string()),
                    _ => log::warning(&format!("Error condition on socket for SYNC: {}", strerror(&error))),
                }
                let is_file_error = error.get_ref().is_some_and(|error| error.is::<FileFault>());
                replication.pause(generation, if is_file_error { RETRY_DISK } else { RETRY });
            }
        }
    }
}

impl Replication {
    /// Waits until there is a master without a connection.
    fn wait_for_work(&self) -> (u64, String, u16) {
        let mut target = self.target.lock();
        loop {
            if let Some((host, port)) = target.master.as_ref().filter(|_| self.is_link(0)) {
                return (target.generation, host.clone(), *port);
            }
            self.target_changed.wait(&mut target);
        }
    }

    /// Fails if the master has changed since `generation`.
    pub(super) fn still_follows(&self, generation: u64) -> io::Result<()> {
        if self.target.lock().generation == generation {
            Ok(())
        } else {
            Err(fault("the master to follow has changed"))
        }
    }

    /// Waits for `at_most`, or until the master changes.
    fn pause(&self, generation: u64, at_most: Duration) {
        let mut target = self.target.lock();
        if target.generation == generation {
            self.target_changed.wait_for(&mut target, at_most);
        }
    }
}

/// One attempt to connect to the master.
pub(super) struct LinkAttempt<'s> {
    pub(super) replication: &'s Arc<Replication>,
    pub(super) generation: u64,
}

/// The master's reply to PSYNC.
enum Psync {
    Continue { replid: Option<String> },
    Full { replid: String, offset: u64 },
}

pub(super) fn fault(text: impl Into<String>) -> io::Error {
    io::Error::other(text.into())
}

impl LinkAttempt<'_> {
    /// Takes exclusive access. Fails if the master has changed, because then this attempt must not change anything.
    pub(super) fn enter_exclusive(&self) -> io::Result<Exclusive<'_>> {
        let exclusive = self.replication.data.gate.enter_exclusive();
        self.replication.still_follows(self.generation).map(|()| exclusive)
    }

    fn sync(&self, host: &str, port: u16) -> io::Result<()> {
        let was_linked = self.replication.ever_synced.load(Ordering::Relaxed);
        let doing = if was_linked { "Reconnecting" } else { "Connecting" };
        log::notice(&format!("{doing} to MASTER {host}:{port}"));
        let settings = self.replication.data.settings();
        let timeout = Duration::from_secs(settings.repl_timeout_seconds.max(1));
        log::notice("MASTER <-> REPLICA sync started");
        let address = (host, port).to_socket_addrs()?.next().ok_or_else(|| fault("no address"))?;
        let stream = connect(address, &settings.bind_source_addr, timeout.min(Duration::from_secs(5)))?;
        self.replication.set_link_state(LinkState::Handshake);
        stream.set_nodelay(true)?;
        stream.set_write_timeout(Some(timeout))?;
        stream.set_read_timeout(Some(timeout))?;
        log::notice("Non blocking connect for SYNC fired the event.");
        let encryption = self.replication.tls.client(settings.tls.replication)?;
        let stream = Stream::connect(stream, encryption.as_ref(), host)?;
        let mut wire = MasterReader::wire(stream, self.replication, self.generation)?;
        self.handshake(&mut wire)?;
        let mut leftover = Vec::new();
        match self.psync(&mut wire)? {
            Psync::Continue { replid } => {
                log::notice("Successful partial resynchronization with master.");
                supervised::notify(
                    "STATUS=MASTER <-> REPLICA sync: Partial Resynchronization accepted. Ready to accept connections in \
                     read-write mode.\n",
                );
                if let Some(replid) = replid {
                    self.rename_history(replid)?;
                }
                log::notice("MASTER <-> REPLICA sync: Master accepted a Partial Resynchronization.");
            }
            Psync::Full { replid, offset } => {
                log::notice(&format!("Full resync from master: {replid}:{offset}"));
                self.replication.set_link_state(LinkState::Sync);
                leftover = self.transfer(&mut wire, replid, offset)?;
            }
        }
        self.hand_over(wire, leftover, host, port)
    }

    fn handshake(&self, wire: &mut MasterConn<'_>) -> io::Result<()> {
        let settings = self.replication.data.settings();
        let pong = self.ask(wire, &[b"PING"])?;
        // A master that requires a password replies with an error here. AUTH follows.
        if !pong.starts_with('+') && !pong.starts_with("-NOAUTH") && !pong.starts_with("-NOPERM") {
            return Err(fault(format!("Error reply to PING from master: '{pong}'")));
        }
        log::notice("Master replied to PING, replication can continue...");
        if !settings.masterauth.is_empty() {
            let password = &*bytes_of(&settings.masterauth);
            let answer = if settings.masteruser.is_empty() {
                self.ask(wire, &[b"AUTH", password])?
            } else {
                self.ask(wire, &[b"AUTH", &bytes_of(&settings.masteruser), password])?
            };
            if answer.starts_with('-') {
                // A master that does not know AUTH repeats its arguments.
                let answer = answer.split(", with args").next().unwrap_or_default();
                return Err(fault(format!("Unable to AUTH to MASTER: {answer}")));
            }
        }
        let port = match settings.replica_announce_port {
            0 if settings.tls.replication && settings.tls.port != 0 => settings.tls.port,
            0 => settings.port,
            port => port,
        };
        let port = port.to_string();
        let answer = self.ask(wire, &[b"REPLCONF", b"listening-port", port.as_bytes()])?;
        if answer.starts_with('-') {
            log::notice(&format!(
                "(Non critical) Master does not understand REPLCONF listening-port: {answer}"
            ));
        }
        if !settings.replica_announce_ip.is_empty() {
            self.ask(wire, &[b"REPLCONF", b"ip-address", settings.replica_announce_ip.as_bytes()])?;
        }
        self.ask(wire, &[b"REPLCONF", b"capa", b"eof", b"capa", b"psync2"])?;
        Ok(())
    }

    fn psync(&self, wire: &mut MasterConn<'_>) -> io::Result<Psync> {
        let (replid, offset) = match self.replication.data.history.is_unknown.load(Ordering::Relaxed) {
            true => ("?".to_owned(), "-1".to_owned()),
            false => (
                self.replication.data.history.ids().replid,
                (self.replication.data.log.end() + 1).to_string(),
            ),
        };
        if replid == "?" {
            self.check_disk()?;
        }
        log::notice(&match &*replid {
            "?" => "Partial resynchronization not possible (no cached master)".to_owned(),
            _ => format!("Trying a partial resynchronization (request {replid}:{offset})."),
        });
        let failover = self.replication.failover.asks_target();
        let mut words: Vec<&[u8]> = vec![b"PSYNC", replid.as_bytes(), offset.as_bytes()];
        words.extend(failover.then_some(&b"FAILOVER"[..]));
        let answer = self.ask(wire, &words)?;
        if failover {
            self.failover_answered(&answer)?;
        }
        let mut words = answer.split(' ');
        match (words.next(), words.next(), words.next()) {
            (Some("+CONTINUE"), replid, _) => Ok(Psync::Continue { replid: replid.map(str::to_owned) }),
            (Some("+FULLRESYNC"), Some(replid), Some(offset)) if replid.len() == MARK_LEN => {
                let offset = offset.parse().map_err(|_| fault(format!("bad offset in '{answer}'")))?;
                Ok(Psync::Full { replid: replid.to_owned(), offset })
            }
            (Some("-NOMASTERLINK" | "-LOADING"), ..) => Err(fault(format!(
                "Master is currently unable to PSYNC but should be in the future: {answer}"
            ))),
            _ => Err(fault(format!("Unexpected reply to PSYNC from master: {answer}"))),
        }
    }

    /// Ends a failover after the target's reply to PSYNC FAILOVER.
    fn failover_answered(&self, answer: &str) -> io::Result<()> {
        let failover = &self.replication.failover;
        if answer.starts_with("+CONTINUE") || answer.starts_with("+FULLRESYNC") {
            failover.done(self.replication);
            return Ok(());
        }
        let _exclusive = self.replication.data.gate.enter_exclusive();
        failover.abort_exclusive(self.replication, "Failover target rejected psync request");
        Err(fault(format!("the target of the failover answered '{answer}'")))
    }

    fn ask(&self, wire: &mut MasterConn<'_>, args: &[&[u8]]) -> io::Result<String> {
        let mut command = Vec::new();
        write_command(&mut command, args.iter().copied());
        let stream = &mut wire.get_mut().stream;
        stream.write_all(&command)?;
        stream.flush()?;
        self.line(wire)
    }

    /// Reads the next line. Skips empty lines, which a busy master sends to show that it is alive.
    pub(super) fn line(&self, wire: &mut MasterConn<'_>) -> io::Result<String> {
        let mut line = Vec::new();
        loop {
            let mut byte = [0];
            wire.read_exact(&mut byte)?;
            match byte[0] {
                b'\n' if line.is_empty() => {}
                b'\n' => break,
                b'\r' => {}
                _ if line.len() == LINE_MAX => return Err(fault("line too long from master")),
                b => line.push(b),
            }
        }
        Ok(String::from_utf8_lossy(&line).into_owned())
    }

    /// Uses the master's new replication ID. The replicas of this node are disconnected, so that they learn
    /// it before they receive new data.
    fn rename_history(&self, replid: String) -> io::Result<()> {
        let replication = &self.replication;
        let _exclusive = self.enter_exclusive()?;
        let data = &replication.data;
        if data.history.ids().replid != replid {
            log::notice(&format!("Master replication ID changed to {replid}"));
            data.history.rename(replid, &data.log);
            replication.close_feeds();
        }
        Ok(())
    }

    /// Gives the connection to IO thread 0, which applies the stream.
    fn hand_over(
        &self,
        wire: MasterConn<'_>,
        mut leftover: Vec<u8>,
        host: &str,
        port: u16,
    ) -> io::Result<()> {
        let replication = self.replication;
        leftover.extend_from_slice(wire.buffer());
        let (stream, session) = wire.into_inner().stream.into_parts();
        stream.set_read_timeout(None)?;
        stream.set_write_timeout(None)?;
        let local = stream.local_addr()?.to_string();
        stream.set_nonblocking(true)?;
        let stream = mio::net::TcpStream::from_std(stream);
        let socket = match session {
            None => Socket::Tcp(stream),
            Some(session) => Socket::tls(stream, *session),
        };
        let mut session = Session::new(
            replication.data.mailboxes.next_client_id(),
            format!("{host}:{port}"),
            local,
            clock::now_ms(),
        );
        session.flags = SessionFlags::MASTER | SessionFlags::AUTHENTICATED;
        session.db = replication.data.history.stream_db.load(Ordering::Relaxed);
        let id = session.id;
        let mut conn = Box::new(Conn::new(socket, session));
        conn.input = leftover;
        conn.master = Some(Box::default());
        let ack = super::acknowledgement(replication);
        write_command(conn.output.for_appending(), ack.iter().map(String::as_bytes));
        let target = replication.target.lock();
        if target.generation != self.generation {
            return Err(fault("the master to follow has changed"));
        }
        replication.link.store(id, Ordering::Relaxed);
        replication.set_link_state(LinkState::Up);
        replication.ever_synced.store(true, Ordering::Relaxed);
        replication.data.stats.connected.fetch_add(1, Ordering::Relaxed);
        replication.data.mailboxes.post(0, Mail::Connection(conn));
        Ok(())
    }
}

/// Connects from the address `source`, or from any if it is empty.
fn connect(address: SocketAddr, source: &str, timeout: Duration) -> io::Result<TcpStream> {
    let Some(ip) = (!source.is_empty()).then(|| crate::os::listen::bind_address(source)).transpose()? else {
        return TcpStream::connect_timeout(&address, timeout);
    };
    let socket = socket2::Socket::new(socket2::Domain::for_address(address), socket2::Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&SocketAddr::new(ip, 0).into())?;
    socket.connect_timeout(&address.into(), timeout)?;
    Ok(socket.into())
}
