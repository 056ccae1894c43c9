//! The bus thread, which connects the cluster state machine to sockets and a clock.

use crate::Cluster;
use crate::frames::{BUFFER_BYTES, transfer};
use crate::identity::HandshakeError;
use crate::link_states::UnsentBytes;
use crate::policy::LinkSecurity;
use crate::queues::{OutgoingMessage, QueuedMessage, ReceivedMessage, send_limit_bytes};
use crate::secure::{LinkError, LinkOpener, LinkResult};
use crate::socket::{BusSocket, SocketAddrs};
use cluster_bus::wire::{is_from_stock, raw_sender, raw_type};
use cluster_bus::{BusAction, BusEvent, LinkId, NodeId, NodeIp, Stranger};
use config::Settings;
use lock_order::{HeldLock, LockLevel};
use os::{clock, log};
use std::collections::HashMap;
use std::fmt::Display;
use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

/// The length of the listen backlog.
const BACKLOG: i32 = 511;
/// The interval between ticks of the state machine, the same as that of Redis' cluster cron.
const TICK: Duration = Duration::from_millis(100);
/// The interval at which the state machine is polled while it is waiting to reach a replication offset or to announce
/// slots.
const POLL: Duration = Duration::from_millis(2);
/// The maximum number of nodes.conf saves per tick. The limit does not apply while an action or a change to the set of
/// in-sync replicas is waiting for a save.
const SAVES_PER_TICK: u32 = 2;
/// The maximum number of accepted connections that have not completed their handshake.
const OPENING_MAX: usize = 256;

/// The memory overhead of a link in bytes, excluding its unsent messages.
pub(crate) const LINK_BYTES: usize = BUFFER_BYTES + size_of::<BusLink>();

/// A request from the state machine to the bus thread.
pub(crate) enum BusRequest {
    Send(LinkId, QueuedMessage),
    /// Any other action. Boxed to keep queue entries small, since most are `Send`.
    Other(Box<BusAction>),
}

/// A message from the task of a link to the bus thread.
enum LinkMessage {
    /// The link is ready for messages. `peer` is the other node's ID, if it has authenticated.
    Open {
        peer: Option<NodeId>,
        proof: LinkSecurity,
        ends: SocketAddrs,
    },
    /// A probe (a trial handshake) has shown that the peer has the same security settings as this node.
    Probed(NodeId, LinkSecurity),
    Frame(ReceivedMessage),
    /// The link has closed. The event reports the reason to the state machine.
    Ended(BusEvent<'static>),
}

/// A link that is open or being opened.
struct BusLink {
    frames: mpsc::UnboundedSender<QueuedMessage>,
    unsent: Arc<UnsentBytes>,
    task: JoinHandle<()>,
    /// The peer and local IPs of an accepted link, until its handshake completes.
    opening: Option<(NodeIp, NodeIp)>,
    /// Whether the link comes from an address that protected mode refuses as a client.
    is_from_outside: bool,
}

impl Drop for BusLink {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Binds the bus port on all addresses in `bind`.
pub fn bind(cluster: &Cluster, settings: &Settings) -> io::Result<Vec<TcpListener>> {
    // Derive the keys first. On a busy host, that can take longer than a CLUSTER MEET waits for its handshake.
    cluster.keys.prepare(&cluster.update_policy().secrets);
    os::bind_each(settings, cluster.bus_port, "cluster", BACKLOG)
}

/// Runs the bus thread.
///
/// `hold` is called on every tick. It should block while the rest of the server is stalled, so that this node goes
/// silent and its peers can detect the failure. It returns `true` if it blocked.
pub fn run(
    cluster: Arc<Cluster>,
    listeners: Vec<TcpListener>,
    hold: impl Fn() -> bool + Send + 'static,
) -> io::Result<()> {
    // The bus thread must never wait for the gate (the IO threads' locks), or a slow command would delay its
    // heartbeats. Pretend that this thread already holds the gate, so that the lock order check catches any attempt to
    // acquire it.
    let _no_gate = HeldLock::new(LockLevel::Gate);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    // Run the loop as a spawned task. If it ran directly in `block_on`, tokio would poll the sockets before every
    // wakeup.
    runtime
        .block_on(runtime.spawn(async move { BusEventLoop::new(&cluster)?.serve(listeners, hold).await }))?
}

struct BusEventLoop<'s> {
    cluster: &'s Arc<Cluster>,
    tasks: mpsc::UnboundedReceiver<BusRequest>,
    links: HashMap<LinkId, BusLink>,
    /// The authenticated links, with each peer's verified ID.
    proved_links: HashMap<LinkId, NodeId>,
    from_links: mpsc::UnboundedReceiver<(LinkId, LinkMessage)>,
    to_thread: mpsc::UnboundedSender<(LinkId, LinkMessage)>,
    accepted: u64,
    /// The DNS lookups in progress, by hostname and bus port.
    lookups: HashMap<(String, u16), JoinHandle<()>>,
    /// The most recent background save of nodes.conf, which may still be running.
    saving: Option<JoinHandle<()>>,
    /// The number of saves started since the last tick.
    saves: u32,
}

impl<'s> BusEventLoop<'s> {
    fn new(cluster: &'s Arc<Cluster>) -> io::Result<BusEventLoop<'s>> {
        let tasks = cluster.bus_end.lock().take().ok_or(io::ErrorKind::AlreadyExists)?;
        let (to_thread, from_links) = mpsc::unbounded_channel();
        Ok(BusEventLoop {
            cluster,
            tasks,
            links: HashMap::new(),
            proved_links: HashMap::new(),
            from_links,
            to_thread,
            accepted: 0,
            lookups: HashMap::new(),
            saving: None,
            saves: 0,
        })
    }

    async fn serve(mut self, listeners: Vec<TcpListener>, hold: impl Fn() -> bool) -> io::Result<()> {
        let (to_accepted, mut accepted) = mpsc::channel(64);
        for listener in listeners {
            let listener = tokio::net::TcpListener::from_std(listener)?;
            let to_accepted = to_accepted.clone();
            tokio::spawn(async move {
                loop {
                    match listener.accept().await {
                        Ok((stream, _)) => _ = to_accepted.send(stream).await,
                        // Back off: the process has probably run out of file descriptors. The peers will retry.
                        Err(_) => tokio::time::sleep(TICK).await,
                    }
                }
            });
        }
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut wants_polling = false;
        loop {
            tokio::select! {
                _ = tick.tick() => {
                    if hold() {
                        // Skip this tick, so that messages that arrived during the stall are read before timeouts are
                        // checked.
                        tick.reset();
                        continue;
                    }
                    self.saves = 0;
                    self.save_conf();
                    self.renew_links();
                    self.cluster.review_foreign_keys();
                    self.cluster.exchange_peers();
                    self.cluster.event(BusEvent::Replication(self.cluster.facts()));
                    self.cluster.event(BusEvent::Tick);
                }
                Some(task) = self.tasks.recv() => match task {
                    BusRequest::Send(link, queued) => self.send(link, queued.message),
                    BusRequest::Other(action) => self.perform(*action),
                },
                Some((link, message)) = self.from_links.recv() => self.handle_message(link, message),
                Some(stream) = accepted.recv() => self.accept(stream),
                () = async { tokio::time::sleep(POLL).await }, if wants_polling => {}
            }
            wants_polling = self.cluster.decide_polling();
            if wants_polling {
                self.cluster.event(BusEvent::Replication(self.cluster.facts()));
            }
        }
    }

    /// Starts saving nodes.conf and the file of node authentication keys on a blocking thread, if either has changed.
    /// Does nothing if a save is already running; a later save picks up the changes.
    fn save_conf(&mut self) {
        let is_saving = self.saving.as_ref().is_some_and(|save| !save.is_finished());
        if !is_saving && (self.cluster.is_save_due() || self.cluster.identities.is_changed()) {
            let cluster = self.cluster.clone();
            self.saves += 1;
            self.saving = Some(tokio::task::spawn_blocking(move || {
                // Ignore errors: the next tick retries the save.
                while cluster.save().is_ok() && cluster.is_save_awaited() {}
                let _ = cluster.identities.save_changes();
            }));
        }
    }

    fn perform(&mut self, action: BusAction) {
        match action {
            BusAction::Connect { link, ip, bus_port } => self.connect(link, ip, bus_port),
            BusAction::Resolve { host, bus_port } => self.resolve(host, bus_port),
            BusAction::Close { link } => self.remove(link),
            BusAction::SaveConfig { .. } if self.saves < SAVES_PER_TICK || self.cluster.is_save_awaited() => {
                self.save_conf()
            }
            _ => {}
        }
    }

    /// Adds a message to the queue of a link, or closes the link if the queue is full.
    fn send(&mut self, link: LinkId, message: Arc<OutgoingMessage>) {
        let Some(open) = self.links.get(&link) else {
            return self.cluster.links.forget(link);
        };
        let before = open.unsent.bytes().saturating_sub(message.queued_bytes());
        if before > 0 && before > send_limit_bytes(&self.cluster.config, &self.cluster.data) {
            self.end(link, BusEvent::LinkOverflowed { link });
        } else {
            // Ignore send errors: they mean that the link's task has exited, which the task reports itself.
            let _ = open.frames.send(QueuedMessage::new(message, size_of::<QueuedMessage>()));
        }
    }

    /// Passes a message to the state machine. Pub/Sub messages are delivered to subscribers immediately, without
    /// queuing.
    fn receive(&mut self, link: LinkId, frame: &[u8]) {
        let mut renewal = self.cluster.renewal.lock();
        if let Some(sender) = raw_sender(frame) {
            renewal.note_sender(link, sender, is_from_stock(frame));
        }
        let proof = renewal.password_proof(link);
        drop(renewal);
        let published: Vec<BusAction> = self.cluster.with(|machine, cx| {
            machine.set_password_proof(link, proof);
            machine.step(cx, BusEvent::Packet { link, frame });
            cx.out.extract_if(.., |action| matches!(action, BusAction::DeliverPublish { .. })).collect()
        });
        for action in published {
            // Drop Sentinel hello messages, because the other node may not have checked the publisher's permissions.
            if let BusAction::DeliverPublish { channel, message, sharded } = action
                && (sharded || channel != acl::SENTINEL_HELLO_CHANNEL)
            {
                self.cluster.data.publish(sharded, &channel, &message);
            }
        }
    }

    fn handle_message(&mut self, link: LinkId, message: LinkMessage) {
        let Some(open) = self.links.get_mut(&link) else { return };
        match message {
            LinkMessage::Open { peer, proof, ends } => {
                let opening = open.opening.take();
                let address = opening.is_none().then_some(ends.peer);
                self.cluster.renewal.lock().add(link, peer, proof, address, clock::steady_ms());
                if let Some(peer) = peer {
                    self.proved_links.insert(link, peer);
                    self.close_outdated(peer, proof);
                }
                self.cluster.event(match opening {
                    Some((peer_ip, local_ip)) => BusEvent::IncomingOpened {
                        link,
                        peer_ip,
                        local_ip,
                        endpoints: os::link_endpoints(ends.peer, ends.local),
                    },
                    None => BusEvent::LinkUp { link, endpoints: os::link_endpoints(ends.local, ends.peer) },
                });
            }
            LinkMessage::Probed(peer, proof) => self.close_outdated(peer, proof),
            LinkMessage::Frame(ReceivedMessage { frame, .. }) if self.is_dropped(&frame) => {
                self.drop_frame(link, &frame)
            }
            LinkMessage::Frame(ReceivedMessage { frame, .. })
                if !self.is_from_its_sender(link, &frame) || !self.admits(link, &frame) =>
            {
                self.end(link, BusEvent::LinkAborted { link })
            }
            LinkMessage::Frame(received) => self.receive(link, &received.frame),
            LinkMessage::Ended(event) => self.end(link, event),
        }
    }

    /// Whether the sender ID in a message can be trusted. On an authenticated link, it must be the peer's ID. On an
    /// unauthenticated link, any ID is accepted unless that node has an authenticated link.
    fn is_from_its_sender(&self, link: LinkId, frame: &[u8]) -> bool {
        let Some(sender) = raw_sender(frame) else { return true };
        let proved = self.proved_links.get(&link).copied();
        let is_proved = match proved {
            Some(peer) => peer == sender,
            None => !self.proved_links.values().any(|peer| *peer == sender),
        };
        if !is_proved {
            let who = proved
                .map_or_else(|| "A link without authentication".to_owned(), |peer| format!("Node {peer}"));
            log::warning(&format!("{who} sent a message claiming to be node {sender}. Closing the link."));
        }
        is_proved
    }

    /// Whether a message's sender may use this link. With a password or protected mode, an unknown node must have proved
    /// a secret. Others get no reply, which would reveal the node IDs that unauthenticated links are trusted for.
    fn admits(&self, link: LinkId, frame: &[u8]) -> bool {
        let is_from_outside = self.links.get(&link).is_some_and(|link| link.is_from_outside);
        if self.cluster.renewal.lock().admits_strangers_on(link, is_from_outside) {
            return true;
        }
        let stranger = self.cluster.view(|machine| machine.stranger(link, frame));
        if let Some(Stranger::WantsToJoin { ip, port, bus_port }) = stranger {
            static LAST_SECOND: AtomicI64 = AtomicI64::new(0);
            let reason = match is_from_outside {
                true => "this node is in protected mode. Set a password on both",
                false => {
                    "it has not proved this node's password. A Balas node needs the same password or cluster-secret"
                }
            };
            let text = format!(
                "Refusing the unknown node {ip}:{port}: {reason}. To add a node that has no password, or runs Redis \
                 or Valkey, send this node: CLUSTER MEET {ip} {port} {bus_port}"
            );
            warn_once_per_second(&LAST_SECOND, &text);
        }
        stranger.is_none()
    }

    fn remove(&mut self, link: LinkId) {
        self.links.remove(&link);
        self.proved_links.remove(&link);
        self.cluster.links.forget(link);
        self.cluster.renewal.lock().remove(link);
    }

    /// Closes a link without a request from the state machine, and reports the reason to the state machine as `event`.
    fn end(&mut self, link: LinkId, event: BusEvent<'_>) {
        self.remove(link);
        self.cluster.event(event);
    }

    /// Handles links that were opened before the security settings changed. Closes those that are now forbidden, and
    /// starts any probes (trial handshakes) that are due, to check whether peers have the new settings too.
    fn renew_links(&mut self) {
        self.cluster.update_policy();
        let due = self.cluster.renewal.lock().tick(clock::steady_ms());
        self.close_all(due.close, "the security settings no longer allow them");
        for (link, address) in due.probe {
            let security = LinkOpener::of(self.cluster).without_fallback();
            let to_thread = self.to_thread.clone();
            tokio::spawn(async move {
                if let Ok(opened) = security.connect(address.ip().into(), address.port(), None).await
                    && let Some(peer) = &opened.peer
                {
                    // Ignore send errors: they only occur when the process is exiting.
                    let _ = to_thread.send((link, LinkMessage::Probed(peer.node, opened.proof())));
                }
            });
        }
    }

    /// Called after a handshake with `peer`. If it used the current security settings, closes the links to that peer
    /// that still use older settings, so that they are reopened with the current ones.
    fn close_outdated(&mut self, peer: NodeId, proof: LinkSecurity) {
        let links = self.cluster.renewal.lock().replaced_by(peer, proof);
        self.close_all(links, format_args!("node {peer} has the current security settings too"));
    }

    fn close_all(&mut self, links: Vec<LinkId>, reason: impl Display) {
        if !links.is_empty() {
            log::notice(&format!("Closing {} outdated cluster links: {reason}.", links.len()));
        }
        for link in links {
            self.end(link, BusEvent::LinkAborted { link });
        }
    }

    /// Whether DEBUG DROP-CLUSTER-PACKET-FILTER discards this message. The filter is a message type, or -2 for all
    /// types.
    fn is_dropped(&self, frame: &[u8]) -> bool {
        let dropped = *self.cluster.config.switches.dropped_bus_messages.lock();
        dropped.is_some_and(|kind| kind == -2 || raw_type(frame).map(i32::from) == Some(kind))
    }

    fn drop_frame(&mut self, link: LinkId, frame: &[u8]) {
        self.cluster.with(|machine, _| machine.count_dropped(frame));
        if self.cluster.config.switches.closes_link_on_drop.load(Ordering::Relaxed) {
            self.end(link, BusEvent::LinkAborted { link });
        }
    }

    fn connect(&mut self, link: LinkId, host: NodeIp, port: u16) {
        let peer = self.cluster.view(|machine| machine.expected_on_link(link));
        let open = LinkOpener::of(self.cluster).connect(host, port, peer);
        self.start(link, None, async move {
            open.await.inspect_err(|error| {
                if !matches!(error, LinkError::Connect(_)) {
                    log_failure("to", format_args!("{host}:{port}"), error);
                }
            })
        });
    }

    /// Resolves a hostname in the background, unless a lookup for the same name and port is still running.
    fn resolve(&mut self, host: String, bus_port: u16) {
        self.lookups.retain(|_, lookup| !lookup.is_finished());
        let cluster = self.cluster.clone();
        self.lookups.entry((host, bus_port)).or_insert_with_key(|(host, _)| {
            let host = host.clone();
            tokio::spawn(async move {
                match lookup_host((host.as_str(), bus_port)).await {
                    Ok(found) => found.for_each(|address| {
                        cluster.event(BusEvent::Resolved { ip: address.ip().into(), bus_port })
                    }),
                    Err(error) => {
                        log::verbose(&format!("Can't resolve {host} to find missing nodes: {error}"))
                    }
                }
            })
        });
    }

    fn accept(&mut self, stream: TcpStream) {
        let Ok(socket) = BusSocket::new(stream) else { return };
        let SocketAddrs { local, peer } = socket.ends;
        if self.links.values().filter(|link| link.opening.is_some()).count() >= OPENING_MAX {
            return log::verbose(&format!("Too many new cluster links. Closing the one from {peer}."));
        }
        self.accepted += 1;
        let link = LinkId::incoming(self.accepted);
        let ips = (NodeIp::from(peer.ip().to_canonical()), NodeIp::from(local.ip().to_canonical()));
        let security = LinkOpener::of(self.cluster);
        self.start(link, Some(ips), async move {
            security.accept(socket).await.inspect_err(|error| log_failure("from", peer, error))
        });
        let is_from_outside = self.cluster.config.settings().is_protected_from(peer.ip())
            && self.cluster.acl.default.rules().needs_no_password;
        self.links.entry(link).and_modify(|link| link.is_from_outside = is_from_outside);
    }

    /// Spawns a link's task, which awaits `open` and then sends and receives messages.
    fn start<F>(&mut self, link: LinkId, opening: Option<(NodeIp, NodeIp)>, open: F)
    where
        F: Future<Output = LinkResult> + Send + 'static,
    {
        let (frames, to_send) = mpsc::unbounded_channel();
        let unsent = self.cluster.links.unsent(link);
        let to_thread = self.to_thread.clone();
        let counter = unsent.clone();
        // The handshake future is large. Boxing it frees that memory after the handshake, instead of when the link
        // closes.
        let open = Box::pin(open);
        let task = tokio::spawn(async move {
            // Ignore send errors: they only occur when the process is exiting.
            let send = |message| drop(to_thread.send((link, message)));
            let end = |event| send(LinkMessage::Ended(event));
            let Ok(opened) = open.await else { return end(BusEvent::LinkDown { link }) };
            let peer = opened.peer.as_ref().map(|peer| peer.node);
            send(LinkMessage::Open { peer, proof: opened.proof(), ends: opened.ends });
            let receive = |received| send(LinkMessage::Frame(received));
            let Err(error) = transfer(opened, to_send, &counter, receive).await else {
                return end(BusEvent::LinkDown { link });
            };
            log::debug(&format!("I/O error on a cluster link: {error}"));
            end(match error.kind() {
                io::ErrorKind::UnexpectedEof => BusEvent::LinkClosed { link },
                _ if error.raw_os_error().is_some() => BusEvent::LinkDown { link },
                _ => BusEvent::LinkAborted { link },
            });
        });
        self.links.insert(link, BusLink { frames, unsent, task, opening, is_from_outside: false });
    }
}

/// Logs a warning that unauthenticated peers can trigger. `last_second` is when the last one of its kind was logged.
fn warn_once_per_second(last_second: &AtomicI64, text: &str) {
    let second = clock::now_ms() / 1000;
    if last_second.swap(second, Ordering::Relaxed) == second {
        log::debug(text);
    } else {
        log::warning(text);
    }
}

/// Logs why a link could not be opened.
fn log_failure(direction: &str, address: impl Display, error: &LinkError) {
    static LAST_SECOND: AtomicI64 = AtomicI64::new(0);
    let text = format!("Rejecting the cluster link {direction} {address}: {error}");
    let has_disconnected = match error {
        LinkError::Io(error) | LinkError::Handshake(HandshakeError::Io(error)) => {
            error.kind() != io::ErrorKind::InvalidData
        }
        _ => false,
    };
    if has_disconnected {
        log::debug(&text);
    } else {
        warn_once_per_second(&LAST_SECOND, &text);
    }
}
