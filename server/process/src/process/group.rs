//! The start of a group's member: finds it in `group-members`, reads its voter's file, and runs the voter.
//!
//! These steps are not inlined, because every server must start with a small stack.

use super::{failed, spawn, start_sentinel};
use crate::net::{IoPool, accept_forever};
use config::{ParamValues, Settings, text_of};
use node::{GroupMember, Server};
use os::{ClientListeners, bind_address, check_writable, log};
use sentinel::{Address, Group, Membership, VOTER_PORT_OFFSET};
use session::IoThreadMessage;
use std::io;
use std::net::{IpAddr, ToSocketAddrs, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// How often the voter looks for changed settings of its server.
const TICK: Duration = Duration::from_millis(100);
/// The number of ticks from one sweep of the voter's connections to the next.
const TICKS_PER_SWEEP: usize = 10;

/// Returns the group that the settings describe and this server's place in it, or what is wrong with them.
pub(super) fn membership(settings: &Settings) -> Result<Option<Membership>, String> {
    let Settings { group_name: name, group_members: members, group_witness: witness, .. } = settings;
    if [name, members, witness].iter().all(|text| text.is_empty()) {
        return Ok(None);
    }
    let group =
        Group::parse(name, members, witness, settings.group_timeout_ms).map_err(|error| error.to_string())?;
    if settings.cluster_enabled {
        return Err("A member of a group cannot have cluster-enabled yes".to_owned());
    }
    if settings.port.max(settings.tls.port).checked_add(VOTER_PORT_OFFSET).is_none() {
        return Err(format!("A member's port and tls-port must be at most {}", u16::MAX - VOTER_PORT_OFFSET));
    }
    let port = settings.announced_port();
    let own =
        group.members().iter().filter(|member| member.port == port && is_own_host(settings, &member.host));
    match Vec::from_iter(own)[..] {
        [address] => Ok(Some(Membership { address: address.clone(), group })),
        [] if settings.port != port && group.members().iter().any(|member| member.port == settings.port) => {
            Err(format!(
                "group-members must list this server with port {port}, on which its replicas connect"
            ))
        }
        [] if settings.tls.port != 0 && !settings.tls.replication && settings.port == 0 => {
            Err("A member that has only a tls-port needs tls-replication yes".to_owned())
        }
        [] => Err(format!(
            "This server is not in group-members: none has port {port} and {}",
            match settings.replica_announce_ip.as_str() {
                "" => "an address of this machine that 'bind' allows. Behind NAT, set replica-announce-ip"
                    .to_owned(),
                host => format!("the host {host} of replica-announce-ip"),
            }
        )),
        ref several => Err(format!(
            "Several of group-members are this server: {}. Correct the list, or choose one with replica-announce-ip",
            Address::list(several.iter().copied()).unwrap_or_default()
        )),
    }
}

/// Returns whether a host is the one that this server announces, or else one at which it listens.
fn is_own_host(settings: &Settings, host: &str) -> bool {
    let ips_of =
        |host: &str| Vec::from_iter((host, 0).to_socket_addrs().into_iter().flatten().map(|at| at.ip()));
    let announced = settings.replica_announce_ip.to_ascii_lowercase();
    if settings
        .group_members
        .to_ascii_lowercase()
        .split(' ')
        .filter_map(Address::parse)
        .any(|at| at.host == announced)
    {
        return host == announced;
    }
    let is_own = |ip: &IpAddr| {
        if !announced.is_empty() {
            return ips_of(&announced).contains(ip);
        }
        let mut bound =
            settings.bind.iter().filter_map(|name| bind_address(name.trim_start_matches('-')).ok());
        bound.any(|own| own == *ip || own.is_unspecified() && UdpSocket::bind((*ip, 0)).is_ok())
    };
    ips_of(host).iter().any(is_own)
}

/// Reads the voter's file, and sets the role in `values` accordingly. Requires: the working directory is `dir`.
#[inline(never)]
pub(super) fn prepare(membership: Membership, values: &mut ParamValues) -> io::Result<Box<GroupMember>> {
    let name = membership.file_name();
    check_writable(Path::new(&name))
        .map_err(failed(&format!("Can't write the voter's file {name} in dir")))?;
    let text = match std::fs::read(&name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        result => Some(text_of(&result.map_err(failed(&format!("Can't read {name}")))?)),
    };
    let state = text.as_ref().and_then(|text| membership.read_file(text));
    if text.is_some() && state.is_none() {
        log::warning(&format!(
            "{name} is ignored, because it is damaged, or does not fit this member and group-members. This member \
             learns its role from the others"
        ));
    }
    let configured = Settings::from_values(values).replicaof.map(|(host, port)| Address::new(host, port));
    let master = membership.first_master(state.as_ref(), configured);
    values.set_master(master.as_ref().map(|master| (master.host.as_str(), master.port)));
    values.member_address = Some((membership.address.host.clone(), membership.address.port));
    if membership.is_witness() {
        *values = node::voter_values(values.clone());
    }
    Ok(Box::new(GroupMember { membership, state }))
}

/// Binds the ports of the server's voter, if it has one, and starts its threads.
#[inline(never)]
pub(super) fn start_voter(server: &Arc<Server>) -> io::Result<()> {
    let Some(voter) = server.voter.clone() else { return Ok(()) };
    let (listeners, poll) = ClientListeners::bind(&voter.settings())?;
    assert!(voter.listeners.set(listeners).is_ok(), "they are bound once");
    open_audit_log(&voter);
    voter.data.loading().end(voter.gate.enter_exclusive().proof());
    IoPool::start(&voter)?;
    voter.sentinel.clone().map_or(Ok(()), start_sentinel)?;
    let (server, acceptor) = (server.clone(), voter.clone());
    spawn("voter-cron", move || run_cron(&server, &voter))?;
    spawn("voter-acceptor", move || {
        if let Err(error) = accept_forever(&acceptor, poll) {
            panic!("the voter's acceptor cannot go on: {error}");
        }
    })
}

fn open_audit_log(voter: &Server) {
    // Ignore errors: the server has opened the same file, and reports them.
    let _ = voter.audit.open(voter.gate.enter_exclusive().proof(), &voter.settings().audit_log_file);
}

/// Does the voter's periodic work. The server's own `cron` thread may be waiting for the dataset.
fn run_cron(server: &Server, voter: &Server) {
    let mut known = server.settings();
    for tick in (0..TICKS_PER_SWEEP).cycle() {
        std::thread::sleep(TICK);
        let settings = server.settings();
        if !Arc::ptr_eq(&known, &settings) {
            server.update_voter();
            if known.audit_log_file != settings.audit_log_file {
                open_audit_log(voter);
            }
            known = settings;
        }
        if tick == 0 {
            voter.stats.sample(os::clock::now_ms());
            voter.mailboxes.post_all(|| IoThreadMessage::Sweep);
        }
    }
}
