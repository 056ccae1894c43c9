//! Information about connections for CLIENT LIST and similar commands.

use crate::memory::ConnMemoryUsage;
use crate::subscriptions::SubscriptionKind;
use crate::{ClientType, Conn, Session, SessionFlags};
use config::Identity;
use os::one_line;
use protocol::Argv;

/// A read-only view of one connection.
pub struct ClientView<'a> {
    pub session: &'a Session,
    /// `None` for the client that runs the command.
    conn: Option<&'a Conn>,
    held: ConnMemoryUsage,
}

impl<'a> ClientView<'a> {
    pub fn own(session: &'a Session) -> ClientView<'a> {
        ClientView { session, conn: None, held: ConnMemoryUsage::asking(session, 0, 0) }
    }

    /// Returns a view of the calling client, which is running the command `argv`.
    pub fn asking(session: &'a Session, argv: Argv<'_>) -> ClientView<'a> {
        let mut query = Vec::new();
        protocol::reply::write_command(&mut query, argv.iter());
        let argv_bytes = argv.iter().map(<[u8]>::len).sum();
        ClientView { session, conn: None, held: ConnMemoryUsage::asking(session, query.len(), argv_bytes) }
    }

    pub fn of(conn: &'a Conn) -> ClientView<'a> {
        ClientView { session: &conn.session, conn: Some(conn), held: ConnMemoryUsage::of(conn) }
    }

    pub fn client_type(&self) -> ClientType {
        ClientType::of(self.session)
    }

    pub fn age_seconds(&self, now_ms: i64) -> i64 {
        (now_ms - self.session.created_ms).max(0) / 1000
    }

    pub fn idle_seconds(&self, now_ms: i64) -> i64 {
        if self.conn.is_some() { (now_ms - self.session.last_used_ms).max(0) / 1000 } else { 0 }
    }

    /// Returns the `capa` field of CLIENT LIST: one letter per capability.
    pub fn capabilities(&self) -> &'static str {
        if self.session.is(SessionFlags::FOLLOWS_REDIRECTS) { "r" } else { "" }
    }

    /// Returns the client's CLIENT LIST line, for log messages.
    pub fn line(&self, now_ms: i64) -> String {
        let mut line = String::new();
        self.append_line(now_ms, Identity::Redis, &mut line);
        line
    }

    /// Appends the client's CLIENT LIST line. Valkey's extra fields are included only if the server identifies as
    /// Valkey. Otherwise, the fields match Redis 7.2 exactly, because older clients reject unknown fields.
    pub fn append_line(&self, now_ms: i64, identity: Identity, out: &mut String) {
        let s = self.session;
        let held = &self.held;
        let is_valkey = identity == Identity::Valkey;
        let multi = s.multi.as_ref().map_or(-1, |multi| multi.queue().len() as i64);
        let subscribed =
            |space: SubscriptionKind| s.subscriptions.as_ref().map_or(0, |own| own.of(space).len());
        let events = if held.output > 0 { "rw" } else { "r" };
        let command = s.last_command.map_or("NULL", |command| &command.full_name);
        let mut line = ClientInfoWriter(out);
        line.number("id=", s.id);
        line.text(" addr=", &s.peer);
        line.text(" laddr=", &s.local);
        line.number(" fd=", s.fd);
        line.text(" name=", &s.name);
        line.number(" age=", self.age_seconds(now_ms));
        line.number(" idle=", self.idle_seconds(now_ms));
        line.text(" flags=", &self.flags());
        if is_valkey {
            line.text(" capa=", self.capabilities());
        }
        line.number(" db=", s.db);
        line.number(" sub=", subscribed(SubscriptionKind::Channels));
        line.number(" psub=", subscribed(SubscriptionKind::Patterns));
        line.number(" ssub=", subscribed(SubscriptionKind::Shard));
        line.number(" multi=", multi);
        if is_valkey {
            line.number(" watch=", s.watched.len());
        }
        line.number(" qbuf=", held.query);
        line.number(" qbuf-free=", held.query_free);
        line.number(" argv-mem=", held.argv);
        line.number(" multi-mem=", held.multi);
        line.number(" rbs=", held.output_room);
        line.number(" rbp=", held.output_room);
        line.number(" obl=", 0);
        line.number(" oll=", usize::from(held.output > 0));
        line.number(" omem=", held.output);
        line.number(" tot-mem=", held.total);
        line.text(" events=", events);
        line.text(" cmd=", command);
        line.text(" user=", &one_line(&String::from_utf8_lossy(s.user_name())));
        line.number(" redir=", redirect(s));
        line.number(" resp=", s.resp.number());
        line.text(" lib-name=", &s.lib_name);
        line.text(" lib-ver=", &s.lib_version);
        if is_valkey {
            line.number(" tot-net-in=", s.totals.in_bytes);
            line.number(" tot-net-out=", s.totals.out_bytes);
            line.number(" tot-cmds=", s.totals.commands);
        }
    }

    /// Returns the `flags` field of CLIENT LIST: one letter per flag.
    pub fn flags(&self) -> String {
        let s = self.session;
        let waits = self.conn.is_some_and(Conn::is_waiting);
        let close_asap = self.conn.is_some_and(Conn::is_closing);
        let options = s.tracking.as_deref();
        let letters = [
            ('O', s.is(SessionFlags::MONITOR)),
            ('S', self.client_type() == ClientType::Replica),
            ('M', s.is(SessionFlags::MASTER)),
            ('P', s.is(SessionFlags::SUBSCRIBED)),
            ('x', s.multi.is_some()),
            ('b', waits),
            ('t', options.is_some()),
            ('R', options.is_some_and(|options| options.is_redirect_broken)),
            ('B', options.is_some_and(|options| options.is_broadcast)),
            ('d', s.is_watch_broken()),
            ('c', s.is(SessionFlags::CLOSE_AFTER_REPLY)),
            ('A', close_asap),
            ('U', s.is(SessionFlags::UNIX_SOCKET)),
            ('r', s.is(SessionFlags::READONLY)),
            ('e', s.is(SessionFlags::NO_EVICT)),
            ('T', s.is(SessionFlags::NO_TOUCH)),
            ('I', s.is(SessionFlags::IMPORT_SOURCE)),
        ];
        let shown: String = letters.into_iter().filter(|(_, on)| *on).map(|(letter, _)| letter).collect();
        if shown.is_empty() { "N".into() } else { shown }
    }
}

/// Appends fields to a CLIENT LIST line. It avoids `format!` for speed, because CLIENT LIST blocks all other clients.
struct ClientInfoWriter<'a>(&'a mut String);

impl ClientInfoWriter<'_> {
    fn text(&mut self, label: &str, value: &str) {
        self.0.push_str(label);
        self.0.push_str(value);
    }

    fn number(&mut self, label: &str, value: impl itoa::Integer) {
        self.text(label, itoa::Buffer::new().format(value));
    }
}

/// Returns the ID of the session's CLIENT TRACKING REDIRECT target, 0 if there is none, or -1 if tracking is off.
pub fn redirect(session: &Session) -> i64 {
    session.tracking.as_ref().map_or(-1, |options| options.redirect.map_or(0, |(client, _)| client as i64))
}
