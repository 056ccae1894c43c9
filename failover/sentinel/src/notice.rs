//! The Balas extensions to the protocol between a Sentinel and a monitored server.
//!
//! The Sentinel sends a [`SentinelNotice`] by publishing it on the hello channel, which every Sentinel's ACL user is already
//! allowed to do. Instead of delivering the notice to subscribers, the server replies with its [`MonitoredServerStatus`]. Only
//! servers that report a watch state in INFO get notices.
//!
//! The messages are lists of `name=value` pairs. Unknown names are ignored, for forward compatibility.

use crate::hello::HelloMessage;
use crate::settings::SentinelId;
use protocol::link::EndpointsDigest;
use recovery::Run;
use std::fmt;
use std::str::FromStr;

/// A message that a Sentinel publishes on a server's hello channel.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SentinelMessage {
    /// The only kind that the server delivers to subscribers.
    Hello(HelloMessage),
    Notice(SentinelNotice),
    Capability(SentinelCapability),
}

impl SentinelMessage {
    /// Parses any message. Returns `None` if the text is not a valid one.
    pub fn parse(text: &str) -> Option<SentinelMessage> {
        (SentinelNotice::parse(text).map(SentinelMessage::Notice))
            .or_else(|| SentinelCapability::parse(text).map(SentinelMessage::Capability))
            .or_else(|| HelloMessage::parse(text).map(SentinelMessage::Hello))
    }
}

/// A Sentinel's statement of whether it [confirms drops](roster::DropConfirmation). It precedes hello messages on a
/// connection that has carried no notice, and is the last message after SENTINEL REMOVE. The reply is ignored.
///
/// Other servers deliver it to their subscribers, and Sentinels ignore it like any malformed hello message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SentinelCapability {
    pub sentinel: SentinelId,
    pub can_confirm: bool,
}

impl SentinelCapability {
    const PREFIX: &str = "balas-capability ";

    fn parse(text: &str) -> Option<SentinelCapability> {
        let fields = NameValueList(text.strip_prefix(Self::PREFIX)?);
        Some(SentinelCapability { sentinel: fields.sentinel()?, can_confirm: fields.flag("confirms") })
    }
}

impl fmt::Display for SentinelCapability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}sentinel={},confirms={}", Self::PREFIX, self.sentinel, u8::from(self.can_confirm))
    }
}

/// The role that a Sentinel assigns to a server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AssignedRole {
    /// The server is the master, and this Sentinel is not involved in any election that could replace the server.
    Master,
    /// The server is the master, but may be about to be replaced.
    Wait,
    /// Another server is the master.
    Replica,
}

const VERDICTS: [(AssignedRole, &str); 3] =
    [(AssignedRole::Master, "master"), (AssignedRole::Wait, "wait"), (AssignedRole::Replica, "replica")];

/// A Sentinel's message to a server that it monitors.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SentinelNotice {
    pub sentinel: SentinelId,
    pub verdict: AssignedRole,
    /// The total number of Sentinels that monitor this master.
    pub sentinels: usize,
    /// The number of votes that a failover needs.
    pub votes_needed: usize,
    /// Whether the server must delay writes after a restart, until Sentinels confirm its role.
    pub wants_hold: bool,
    /// Whether replicas must keep their data instead of syncing from a master that has lost data. Set if any replica
    /// can be promoted.
    pub wants_data_kept: bool,
    /// The peak number of replicas that the Sentinel has seen, or 0 if none can be promoted.
    pub replicas: usize,
    pub down_after_ms: i64,
    /// Whether a server that may have the newest data is still loading. If so, the recipient restarts its timeouts.
    pub awaits_loading: bool,
    /// Whether the Sentinel supports [drop confirmation](roster::DropConfirmation).
    pub can_confirm: bool,
    /// The last [`MonitoredServerStatus::drops`] seen on this connection, if the Sentinel confirms the master.
    pub confirmed_drops: Option<u64>,
    /// For a replica: the process of its master that answers this Sentinel.
    pub master_run: Option<Run>,
    /// The endpoints of the Sentinel's Pub/Sub connection to the master, as the Sentinel sees them.
    pub link: Option<EndpointsDigest>,
}

impl SentinelNotice {
    const PREFIX: &str = "balas-notice ";

    /// Parses a notice. Returns `None` if the text is not a valid notice.
    pub fn parse(text: &str) -> Option<SentinelNotice> {
        let fields = NameValueList(text.strip_prefix(Self::PREFIX)?);
        Some(SentinelNotice {
            sentinel: fields.sentinel()?,
            verdict: fields.one_of("verdict", &VERDICTS)?,
            sentinels: usize::from(fields.number::<u16>("sentinels")?),
            votes_needed: fields.number("votes")?,
            wants_hold: fields.flag("hold"),
            wants_data_kept: fields.flag("guard"),
            replicas: fields.number("replicas").unwrap_or_default(),
            down_after_ms: fields.duration_ms("down_after_ms"),
            awaits_loading: fields.flag("predecessor"),
            can_confirm: fields.flag("confirms"),
            confirmed_drops: fields.number("drops"),
            master_run: fields.number("run"),
            link: fields.link(),
        })
    }
}

impl fmt::Display for SentinelNotice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SentinelNotice { sentinel, sentinels, votes_needed, .. } = self;
        write!(f, "{}sentinel={sentinel},verdict={}", Self::PREFIX, name_of(self.verdict, &VERDICTS))?;
        let hold = u8::from(self.wants_hold);
        let keep = u8::from(self.wants_data_kept);
        write!(f, ",sentinels={sentinels},votes={votes_needed},hold={hold},guard={keep}")?;
        write!(f, ",replicas={},down_after_ms={}", self.replicas, self.down_after_ms)?;
        if self.awaits_loading {
            write!(f, ",predecessor=1")?;
        }
        if self.can_confirm {
            write!(f, ",confirms=1")?;
        }
        self.confirmed_drops.map_or(Ok(()), |drops| write!(f, ",drops={drops}"))?;
        self.master_run.map_or(Ok(()), |run| write!(f, ",run={run}"))?;
        write_link(f, self.link)
    }
}

/// Whether a server's master role has been confirmed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MasterConfirmation {
    /// Too few Sentinels have confirmed the role.
    Unconfirmed,
    /// A majority of the Sentinels reports a different server as the master.
    Replaced,
    /// Sentinels have confirmed the role, REPLICAOF has set it, or the wait has timed out.
    Settled,
}

const ROLE_STATES: [(MasterConfirmation, &str); 3] = [
    (MasterConfirmation::Unconfirmed, "unconfirmed"),
    (MasterConfirmation::Replaced, "replaced"),
    (MasterConfirmation::Settled, "settled"),
];

/// The status that a server reports to its Sentinels, in the INFO field [`MonitoredServerStatus::FIELD`] and in reply to a notice.
/// A master also publishes it on the hello channel to prompt an immediate INFO request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MonitoredServerStatus {
    pub role: MasterConfirmation,
    /// The server has held back all writes since startup.
    pub is_holding: bool,
    /// This master (or former master) may lack [any](recovery::MissingWrites::Any) of its writes.
    pub may_lack_data: bool,
    /// It may lack only [the latest](recovery::MissingWrites::Latest) ones.
    pub may_lack_latest: bool,
    /// The process of this replica's master that it has compared its data with, and has accepted.
    pub accepted: Option<Run>,
    /// `may_lack_data` is set, and the files contained no keys.
    pub started_empty: bool,
    /// The server was shut down cleanly, and neither it nor its replicas persist their data.
    pub is_stopped_cache: bool,
    /// The server has just started, after a clean shutdown that saved all its data.
    pub is_planned_start: bool,
    /// This replica is a former master that has not accepted another master's data.
    pub was_master: bool,
    /// The number of replicas that this master is waiting for. A Sentinel that knows of fewer replicas must not confirm
    /// the master's role, because one of the unknown replicas may have been promoted.
    pub awaited_replicas: usize,
    /// Whether the server allows a fast failover, which replaces it before `down-after-milliseconds`. This requires
    /// that it will delay writes after a restart, and is able to become a replica.
    ///
    /// The flag is reported only to a Sentinel whose notice has a `link`. A Sentinel that sends none does not check how
    /// its connection closed, and would treat a mere refused connection as a crash.
    pub allows_fast_failover: bool,
    /// The server is a master that is about to shut down, and requests a coordinated failover.
    pub is_leaving: bool,
    /// The number of requests for [drop confirmation](roster::DropConfirmation), or `None` if the server does not wait
    /// for replicas.
    pub drops: Option<u64>,
    /// The replication offset.
    pub offset: u64,
    /// How long ago this replica's replication stream ended. Set only if the stream ended on a command boundary, which
    /// suggests that the replica was caught up: a lagging replica's stream ends at an arbitrary byte.
    pub stream_ended_ms: Option<i64>,
    /// In the reply to a notice: the server's view of the Sentinel's Pub/Sub connection, if closing that connection may
    /// trigger a fast failover.
    pub link: Option<EndpointsDigest>,
}

impl MonitoredServerStatus {
    pub const FIELD: &str = "sentinel_watch";

    /// Parses a watch state. Returns `None` if it is malformed. A Sentinel that could not name its connection gets the
    /// [text for other clients](Self::text_for_clients), so both forms are accepted.
    pub fn parse(text: &str) -> Option<MonitoredServerStatus> {
        let fields = NameValueList(text);
        Some(MonitoredServerStatus {
            role: ["role", "confirmation"].into_iter().find_map(|name| fields.one_of(name, &ROLE_STATES))?,
            is_holding: fields.flag("holding"),
            may_lack_data: fields.flag("may_lack_data"),
            may_lack_latest: fields.flag("may_lack_latest"),
            accepted: fields.number("accepted"),
            started_empty: fields.flag("started_empty"),
            is_stopped_cache: fields.flag("stopped_cache"),
            is_planned_start: fields.flag("planned_start"),
            was_master: fields.flag("was_master"),
            awaited_replicas: fields.number("awaited").unwrap_or_default(),
            allows_fast_failover: fields.flag("early_failover"),
            is_leaving: fields.flag("leaving"),
            drops: fields.number("drops"),
            offset: fields.number("offset")?,
            stream_ended_ms: fields.number::<u32>("stream_ended_ms").map(i64::from),
            link: fields.link(),
        })
    }

    /// Returns the state to report to one Sentinel. `link` identifies that Sentinel's direct connection to this server,
    /// if any.
    pub fn for_sentinel(self, link: Option<EndpointsDigest>) -> MonitoredServerStatus {
        let link = link.filter(|_| self.allows_fast_failover);
        MonitoredServerStatus { allows_fast_failover: link.is_some(), link, ..self }
    }

    /// Returns the text for clients that are not Sentinels. It avoids the word `role`, because scripts run
    /// `INFO | grep role` and expect one line. Sentinels of 0.7.0 require that word, and ignore a status without it.
    pub fn text_for_clients(&self) -> String {
        fmt::from_fn(|f| self.write(f, "confirmation")).to_string()
    }

    fn write(&self, f: &mut fmt::Formatter<'_>, role_field: &str) -> fmt::Result {
        let [holding, empty, early, leaving] =
            [self.is_holding, self.started_empty, self.allows_fast_failover, self.is_leaving].map(u8::from);
        write!(
            f,
            "{role_field}={},holding={holding},started_empty={empty}",
            name_of(self.role, &ROLE_STATES)
        )?;
        write!(f, ",early_failover={early},leaving={leaving},offset={}", self.offset)?;
        let optional = [
            ("may_lack_data", usize::from(self.may_lack_data)),
            ("may_lack_latest", usize::from(self.may_lack_latest)),
            ("stopped_cache", usize::from(self.is_stopped_cache)),
            ("planned_start", usize::from(self.is_planned_start)),
            ("was_master", usize::from(self.was_master)),
            ("awaited", self.awaited_replicas),
        ];
        for (name, value) in optional.into_iter().filter(|(_, value)| *value > 0) {
            write!(f, ",{name}={value}")?;
        }
        self.drops.map_or(Ok(()), |drops| write!(f, ",drops={drops}"))?;
        self.accepted.map_or(Ok(()), |run| write!(f, ",accepted={run}"))?;
        self.stream_ended_ms.map_or(Ok(()), |ms| write!(f, ",stream_ended_ms={ms}"))?;
        write_link(f, self.link)
    }
}

impl fmt::Display for MonitoredServerStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, "role")
    }
}

fn write_link(f: &mut fmt::Formatter<'_>, link: Option<EndpointsDigest>) -> fmt::Result {
    link.map_or(Ok(()), |link| write!(f, ",link={}", link.bits()))
}

fn name_of<T: PartialEq>(value: T, names: &[(T, &'static str)]) -> &'static str {
    names.iter().find(|(other, _)| *other == value).map_or("", |(_, name)| name)
}

/// A string of the form `name=value,name=value`, with lookup by name.
#[derive(Clone, Copy)]
pub(crate) struct NameValueList<'a>(pub &'a str);

impl<'a> NameValueList<'a> {
    pub(crate) fn text(self, name: &str) -> Option<&'a str> {
        self.0.split(',').find_map(|part| part.strip_prefix(name)?.strip_prefix('='))
    }

    pub(crate) fn number<T: FromStr>(self, name: &str) -> Option<T> {
        self.text(name)?.parse().ok()
    }

    pub(crate) fn flag(self, name: &str) -> bool {
        self.text(name) == Some("1")
    }

    /// Parses a duration, or returns 0 if the field is missing. It is clamped so that adding it to a timestamp cannot
    /// overflow.
    pub(crate) fn duration_ms(self, name: &str) -> i64 {
        self.number::<i64>(name).unwrap_or_default().clamp(0, i32::MAX.into())
    }

    fn sentinel(self) -> Option<SentinelId> {
        self.text("sentinel").filter(|id| id.len() <= 40).map(str::to_owned)
    }

    fn link(self) -> Option<EndpointsDigest> {
        EndpointsDigest::from_bits(self.number("link")?)
    }

    fn one_of<T: Copy>(self, name: &str, names: &[(T, &str)]) -> Option<T> {
        let text = self.text(name)?;
        names.iter().find(|(_, name)| *name == text).map(|(value, _)| *value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_and_back() {
        let text = "balas-notice sentinel=5e1f,verdict=wait,sentinels=3,votes=2,hold=1,guard=0";
        let notice = SentinelNotice::parse(&format!("{text},later=1")).expect("a notice");
        assert_eq!(
            (notice.verdict, notice.votes_needed, notice.wants_data_kept),
            (AssignedRole::Wait, 2, false)
        );
        assert_eq!((notice.replicas, notice.down_after_ms, notice.link), (0, 0, None));
        let text =
            format!("{text},replicas=2,down_after_ms=5000,confirms=1,drops=0,run=00000000000000af,link=77");
        assert_eq!(SentinelNotice::parse(&text).expect("a notice").to_string(), text);
        assert_eq!(SentinelNotice::parse("10.0.0.9,26379,0123abc,7,mymaster,10.0.0.1,6379,5"), None);

        let text = "role=replaced,holding=1,started_empty=0,early_failover=1,leaving=0,offset=7,may_lack_latest=1,drops=0,accepted=00000000000000af,stream_ended_ms=20,link=77";
        let watch_state = MonitoredServerStatus::parse(text).expect("a state");
        assert_eq!((watch_state.role, watch_state.stream_ended_ms), (MasterConfirmation::Replaced, Some(20)));
        assert_eq!(watch_state.to_string(), text);
        assert_eq!(watch_state.text_for_clients(), text.replace("role=", "confirmation="));
        assert_eq!(MonitoredServerStatus::parse(&watch_state.text_for_clients()), Some(watch_state));
    }
}
