//! A master's name, address and settings, with helpers for emitting Sentinel events about that master.

use super::event::{Cx, LogLevel, SentinelAction};
use crate::settings::MasterOptions;
use recovery::Address;

/// The subject of an event.
#[derive(Clone, Copy)]
pub(super) enum EventSubject<'a> {
    Master,
    Replica(&'a Address),
    Sentinel(&'a str, &'a Address),
    /// The event text does not start with an instance description.
    Unnamed,
}

#[derive(Debug)]
pub(super) struct MasterProfile {
    pub name: String,
    pub address: Address,
    pub options: MasterOptions,
}

impl MasterProfile {
    /// Emits an event, whose text is the subject in Redis' format followed by `details`. A warning also runs the
    /// notification script.
    pub(super) fn emit(
        &self,
        cx: &mut Cx<'_>,
        level: LogLevel,
        channel: &'static str,
        subject: EventSubject<'_>,
        details: &str,
    ) {
        let host = cx.hosts.shown(&self.address.host);
        let port = self.address.port;
        let name = &self.name;
        let mut text = match subject {
            EventSubject::Master => format!("master {name} {host} {port}"),
            EventSubject::Replica(replica) => {
                let replica = Address::new(cx.hosts.shown(&replica.host), replica.port);
                format!("slave {replica} {} {} @ {name} {host} {port}", replica.host, replica.port)
            }
            EventSubject::Sentinel(id, address) => {
                let sentinel = cx.hosts.shown(&address.host);
                format!("sentinel {id} {sentinel} {} @ {name} {host} {port}", address.port)
            }
            EventSubject::Unnamed => String::new(),
        };
        if !text.is_empty() && !details.is_empty() {
            text.push(' ');
        }
        text.push_str(details);
        if let Some(path) = self.options.notification_script.clone().filter(|_| level == LogLevel::Warning) {
            cx.out.push(SentinelAction::Emit { level, channel, text: text.clone() });
            cx.out.push(SentinelAction::RunScript { path, args: vec![channel.to_owned(), text] });
        } else {
            cx.out.push(SentinelAction::Emit { level, channel, text });
        }
    }

    pub(super) fn warn(&self, cx: &mut Cx<'_>, channel: &'static str, subject: EventSubject<'_>) {
        self.emit(cx, LogLevel::Warning, channel, subject, "");
    }

    pub(super) fn notice(&self, cx: &mut Cx<'_>, channel: &'static str, subject: EventSubject<'_>) {
        self.emit(cx, LogLevel::Notice, channel, subject, "");
    }

    /// Emits `+switch-master`, which notifies clients of a new master.
    pub(super) fn announce_switch(&self, cx: &mut Cx<'_>, old: &Address, new: &Address) {
        let (from, to) = (cx.hosts.shown(&old.host), cx.hosts.shown(&new.host));
        let details = format!("{} {from} {} {to} {}", self.name, old.port, new.port);
        self.emit(cx, LogLevel::Warning, "+switch-master", EventSubject::Unnamed, &details);
    }

    /// Runs `client-reconfig-script`, if one is configured. `role` is `leader` or `observer`.
    pub(super) fn run_reconfig_script(&self, cx: &mut Cx<'_>, role: &str, from: &Address, to: &Address) {
        let Some(path) = self.options.client_reconfig_script.clone() else { return };
        let ports = (from.port.to_string(), to.port.to_string());
        let (old, new) = (cx.hosts.shown(&from.host), cx.hosts.shown(&to.host));
        let args = [self.name.as_str(), role, "start", old, &ports.0, new, &ports.1];
        cx.out.push(SentinelAction::RunScript { path, args: args.map(str::to_owned).to_vec() });
    }
}
