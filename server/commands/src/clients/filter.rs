//! The filters of CLIENT LIST and CLIENT KILL.

use crate::common::prelude::*;
use acl::User;
use config::Identity;
use protocol::number::parse_i64;
use session::{ClientType, ClientView, Session};
use std::sync::Arc;

/// All client flag letters in Redis and Valkey.
const FLAGS: &[u8] = b"AbBcdeEiIMNOPrRStTuUx";

/// One filter condition. All except MAXAGE and IDLE can be negated with a `NOT-` prefix.
enum ClientCondition<'a> {
    Ids(Vec<u64>),
    Type(ClientType),
    Addr(&'a [u8]),
    LocalAddr(&'a [u8]),
    Ip(&'a [u8]),
    User(Arc<User>),
    Name(&'a [u8]),
    LibName(&'a [u8]),
    LibVersion(&'a [u8]),
    Db(usize),
    /// Matches clients that have all of the given flag letters.
    Flags(&'a [u8]),
    Capabilities(&'a [u8]),
    MinAgeSeconds(i64),
    MinIdleSeconds(i64),
}

impl<'a> ClientCondition<'a> {
    /// Reads the value of the filter `name`, which is in upper case.
    fn parse(cx: &Cx<'_>, name: &str, args: &mut Args<'a>) -> Result<ClientCondition<'a>, ReplyError> {
        Ok(match name.strip_prefix("NOT-").unwrap_or(name) {
            "ID" => ClientCondition::Ids(parse_ids(args, cx.settings.identity)?),
            "TYPE" => ClientCondition::Type(client_type(args.bytes()?)?),
            "ADDR" => ClientCondition::Addr(args.bytes()?),
            "LADDR" => ClientCondition::LocalAddr(args.bytes()?),
            "IP" => ClientCondition::Ip(args.bytes()?),
            "USER" => {
                let user = args.bytes()?;
                let unknown = || ReplyError::new([b"ERR No such user '", user, b"'"].concat());
                ClientCondition::User(cx.server.acl.user(user).ok_or_else(unknown)?)
            }
            "NAME" => ClientCondition::Name(args.bytes()?),
            "LIB-NAME" => ClientCondition::LibName(args.bytes()?),
            "LIB-VER" => ClientCondition::LibVersion(args.bytes()?),
            "DB" => ClientCondition::Db(parse_db(args, name, cx.settings.databases)?),
            "FLAGS" => ClientCondition::Flags(parse_letters(args, name, "flags", FLAGS)?),
            "CAPA" => ClientCondition::Capabilities(parse_letters(args, name, "capa", b"r")?),
            "MAXAGE" if name == "MAXAGE" => ClientCondition::MinAgeSeconds(parse_seconds(args, "maxage")?),
            "IDLE" if name == "IDLE" => ClientCondition::MinIdleSeconds(parse_seconds(args, "idle")?),
            _ => return Err(ReplyError::SYNTAX),
        })
    }

    fn holds(&self, view: &ClientView<'_>, now_ms: i64) -> bool {
        let session = view.session;
        let is_set_to = |own: &str, wanted: &[u8]| !own.is_empty() && own.as_bytes() == wanted;
        let has_all = |own: &str, wanted: &[u8]| wanted.iter().all(|letter| own.as_bytes().contains(letter));
        match self {
            ClientCondition::Ids(ids) => ids.binary_search(&session.id()).is_ok(),
            ClientCondition::Type(wanted) => view.client_type() == *wanted,
            ClientCondition::Addr(addr) => session.peer().as_bytes() == *addr,
            ClientCondition::LocalAddr(addr) => session.local().as_bytes() == *addr,
            ClientCondition::Ip(ip) => ip_of(session).as_bytes() == *ip,
            ClientCondition::User(user) => session.is_user(user),
            ClientCondition::Name(name) => is_set_to(session.name(), name),
            ClientCondition::LibName(name) => is_set_to(session.lib_name(), name),
            ClientCondition::LibVersion(version) => is_set_to(session.lib_version(), version),
            ClientCondition::Db(db) => session.db() == *db,
            ClientCondition::Flags(letters) => has_all(&view.flags(), letters),
            ClientCondition::Capabilities(letters) => has_all(view.capabilities(), letters),
            ClientCondition::MinAgeSeconds(seconds) => view.age_seconds(now_ms) >= *seconds,
            ClientCondition::MinIdleSeconds(seconds) => view.idle_seconds(now_ms) >= *seconds,
        }
    }
}

fn ip_of(session: &Session) -> &str {
    let ip = session.peer().rsplit_once(':').map_or("", |(ip, _)| ip);
    ip.trim_start_matches('[').trim_end_matches(']')
}

/// Consumes client IDs up to the first non-numeric argument, and returns them sorted.
fn parse_ids(args: &mut Args<'_>, identity: Identity) -> Result<Vec<u64>, ReplyError> {
    const INVALID: ReplyError = ReplyError::fixed("ERR client-id should be greater than 0");
    let mut ids = Vec::new();
    while let Some(id) = args.peek().and_then(parse_i64) {
        args.next_opt();
        ids.push(u64::try_from(id).ok().filter(|id| *id > 0).ok_or(INVALID)?);
    }
    if ids.is_empty() && identity == Identity::Redis {
        return Err(INVALID);
    }
    ids.sort_unstable();
    Ok(ids)
}

fn client_type(name: &[u8]) -> Result<ClientType, ReplyError> {
    ClientType::named(name)
        .ok_or_else(|| ReplyError::new([b"ERR Unknown client type '", name, b"'"].concat()))
}

fn parse_number(args: &mut Args<'_>, name: &str) -> Result<i64, ReplyError> {
    args.i64().map_err(|_| ReplyError::new(format!("ERR {name} is not an integer or out of range")))
}

fn parse_db(args: &mut Args<'_>, name: &str, databases: usize) -> Result<usize, ReplyError> {
    let db = usize::try_from(parse_number(args, name)?).ok().filter(|db| *db < databases);
    db.ok_or_else(|| ReplyError::new(format!("ERR {name} number should be between 0 and {}", databases - 1)))
}

fn parse_seconds(args: &mut Args<'_>, name: &str) -> Result<i64, ReplyError> {
    match parse_number(args, name)? {
        ..=0 => Err(ReplyError::new(format!("ERR {name} should be greater than 0"))),
        seconds => Ok(seconds),
    }
}

fn parse_letters<'a>(
    args: &mut Args<'a>,
    name: &str,
    what: &str,
    known: &[u8],
) -> Result<&'a [u8], ReplyError> {
    let letters = args.bytes()?;
    if letters.iter().all(|letter| known.contains(letter)) {
        return Ok(letters);
    }
    let filter = if name.starts_with("NOT-") { name } else { "provided" };
    Err(ReplyError::new(
        [format!("ERR Unknown {what} found in the {filter} filter: ").as_bytes(), letters].concat(),
    ))
}

/// A filter that matches the clients that meet all of its conditions.
pub(super) struct ClientFilter<'a> {
    /// The conditions, each with its option name, including any `NOT-` prefix.
    conditions: Vec<(String, ClientCondition<'a>)>,
    /// The calling client's ID, if SKIPME excludes it.
    skipped: Option<u64>,
    now_ms: i64,
}

impl<'a> ClientFilter<'a> {
    /// Parses all remaining arguments as filter options. `skips_self` is the default for SKIPME.
    pub(super) fn parse(
        cx: &Cx<'_>,
        args: &mut Args<'a>,
        mut skips_self: bool,
    ) -> Result<ClientFilter<'a>, ReplyError> {
        let mut conditions: Vec<(String, ClientCondition<'a>)> = Vec::new();
        while args.left() >= 2 {
            if args.flag("SKIPME") {
                skips_self = args.flag("YES");
                if !skips_self && !args.flag("NO") {
                    return Err(ReplyError::SYNTAX);
                }
                continue;
            }
            let name = String::from_utf8_lossy(args.bytes()?).to_ascii_uppercase();
            let mut condition = ClientCondition::parse(cx, &name, args)?;
            // A repeated filter replaces the earlier one. When identifying as Valkey, repeated ID lists are merged
            // instead.
            let earlier =
                conditions.iter().position(|(other, _)| *other == name).map(|at| conditions.remove(at).1);
            if let (Some(ClientCondition::Ids(earlier)), ClientCondition::Ids(ids), Identity::Valkey) =
                (earlier, &mut condition, cx.settings.identity)
            {
                ids.extend(earlier);
                ids.sort();
            }
            conditions.push((name, condition));
        }
        args.finish()?;
        Ok(ClientFilter { conditions, skipped: skips_self.then_some(cx.session.id()), now_ms: cx.real_ms() })
    }

    /// Returns a filter that matches clients connected from `addr`.
    pub(super) fn of_address(cx: &Cx<'_>, addr: &'a [u8]) -> ClientFilter<'a> {
        ClientFilter {
            conditions: vec![("ADDR".to_owned(), ClientCondition::Addr(addr))],
            skipped: None,
            now_ms: cx.real_ms(),
        }
    }

    pub(super) fn matches(&self, view: &ClientView<'_>) -> bool {
        let is_met = |(name, condition): &(String, ClientCondition<'_>)| {
            condition.holds(view, self.now_ms) != name.starts_with("NOT-")
        };
        self.skipped != Some(view.session.id()) && self.conditions.iter().all(is_met)
    }
}
