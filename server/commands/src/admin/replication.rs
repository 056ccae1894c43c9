//! The replication commands: REPLICAOF, SYNC, PSYNC, REPLCONF, FAILOVER, ROLE, WAIT and WAITAOF.

use crate::common::deadline;
use crate::common::prelude::*;
use os::log;
use persistence::{Dialect, ServerFamily};
use protocol::number::{parse_i64, parse_u64};
use recovery::Address;
use replication::{FailoverOptions, MasterEndpoint, Replication};
use session::{
    AofRequirement, ClientView, DeferredConnAction, ReceivedReport, ReplicaAck, ReplicaHandshake,
    WaitCondition,
};
use std::sync::atomic::Ordering;
use threads::LoadingMode;

fn replicaof(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    if cx.settings.cluster_enabled {
        return Err(ReplyError::fixed("ERR REPLICAOF not allowed in cluster mode."));
    }
    let (host, port) = (args.bytes()?, args.bytes()?);
    let server = cx.server.clone();
    if server.replication.failover().is_under_way() {
        return Err(ReplyError::fixed("ERR REPLICAOF not allowed while failing over."));
    }
    let is_promotion = host.eq_ignore_ascii_case(b"no") && port.eq_ignore_ascii_case(b"one");
    let follows_group = || server.replication.watched().is_some_and(|watched| watched.follows_group());
    if is_promotion && !cx.session.is(SessionFlags::SENTINEL) && follows_group() {
        return Err(ReplyError::fixed(
            "ERR This member's group has a master, and would discard the writes of a second one. Use 'balas sentinel failover'",
        ));
    }
    server.replication.watched().inspect(|watched| watched.note_login(cx.session));
    if is_promotion {
        if server.data.is_replica() {
            server.replication.promote(cx.proof());
            log::notice(&format!("MASTER MODE enabled (user request from '{}')", client_line(cx)));
        }
        if cx.session.is(SessionFlags::SENTINEL) {
            // Record that the Sentinels have confirmed this server as master, even if it already had that role.
            server.replication.note(cx.proof(), recovery::Event::Elected);
        } else {
            server.replication.note(cx.proof(), recovery::Event::RoleSet);
        }
        server.replication.watched().inspect(|watched| watched.role_was_set());
        cx.keys.effects().follow_log(server.data.log());
        cx.reply.ok();
        return Ok(());
    }
    let port = parse_i64(port).and_then(|port| u16::try_from(port).ok());
    let port = port.ok_or(ReplyError::fixed("ERR Invalid master port"))?;
    let host = String::from_utf8_lossy(host).into_owned();
    // A replica can refuse a full sync from a master that appears to have lost data. An operator's REPLICAOF overrides
    // this safeguard: it counts as consent to replace the local dataset with the new master's, regardless of its
    // contents. A Sentinel's REPLICAOF does not, because it only names the old master's successor.
    let is_sentinel = cx.session.is(SessionFlags::SENTINEL);
    let accept = |cx: &Cx<'_>| {
        if !is_sentinel {
            server.replication.accept_master();
            server.replication.note(cx.proof(), recovery::Event::RoleSet);
        }
    };
    if cx.server.replication.master().is_some_and(|(h, p)| h == host && p == port) {
        accept(cx);
        cx.reply.simple("OK Already connected to specified master");
        return Ok(());
    }
    log::notice(&format!("REPLICAOF {host}:{port} enabled (user request from '{}')", client_line(cx)));
    if let Some(exclusive) = &mut cx.exclusive {
        server.replication.follow(&mut **exclusive, MasterEndpoint::at(&host, port), is_sentinel);
    }
    // If this command is part of a transaction, the remaining writes are still propagated under the old replication ID,
    // because replication from the new master does not start until the transaction ends.
    accept(cx);
    cx.reply.ok();
    Ok(())
}

/// Returns the line that CLIENT LIST shows for this client.
fn client_line(cx: &Cx<'_>) -> String {
    os::log::client_line(&ClientView::asking(cx.session, cx.argv).line(cx.real_ms()))
}

fn sync(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    check_can_sync(cx)?;
    check_readable(cx)?;
    full_sync(cx, false);
    Ok(())
}

fn psync(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let replid = args.bytes()?;
    let offset = args.i64().inspect_err(|_| {
        let label = replication::replica_label(cx.session.replica(), cx.session.peer());
        log::warning(&format!("Replica {label} asks for synchronization but with a wrong offset"));
    })?;
    if args.flag("FAILOVER") {
        promote_for_failover(cx, replid)?;
    }
    check_can_sync(cx)?;
    if cx.server.replication.will_reach(cx.server.data.log(), replid, offset) {
        // This node is itself a replica, and has not reached the requested offset yet, but soon will. Ask the
        // requesting replica to retry, which is faster than a full resynchronization.
        return Err(ReplyError::fixed(
            "NOMASTERLINK Can't PSYNC yet: this replica is behind the requested offset",
        ));
    }
    let handshake = cx.session.handshake().clone();
    let label = replication::replica_label(Some(&handshake), cx.session.peer());
    log::notice(&format!("Replica {label} asks for synchronization"));
    let server = cx.server;
    if let Some(cursor) = server.replication.partial_resync(&handshake, &label, replid, offset) {
        let history = server.data.history().ids();
        if handshake.psync2 {
            cx.reply.simple(&format!("CONTINUE {}", history.replid));
        } else {
            cx.reply.simple("CONTINUE");
        }
        server.stats.sync_partial_ok.fetch_add(1, Ordering::Relaxed);
        log::notice(&format!(
            "Partial resynchronization request from {label} accepted. Sending {} bytes of backlog starting from \
             offset {offset}.",
            server.data.log().end() as i64 + 1 - offset
        ));
        cx.session.ask(DeferredConnAction::Feed(cursor));
        return Ok(());
    }
    check_role_is_known(cx, &label)?;
    if !server.replication.has_all_before(replid, offset) {
        check_has_all_writes(cx, handshake.node_id.as_deref())?;
    }
    check_readable(cx)?;
    if replid != b"?" {
        server.stats.sync_partial_err.fetch_add(1, Ordering::Relaxed);
        let history = server.data.history().ids();
        let asked = String::from_utf8_lossy(replid);
        log::notice(&if asked == history.replid || asked == history.replid2 {
            format!(
                "Unable to partial resync with replica {label} for lack of backlog (Replica request was: {offset})."
            )
        } else {
            format!(
                "Partial resynchronization not accepted: Replication ID mismatch (Replica asked for '{asked}', my \
                 replication IDs are '{}' and '{}')",
                history.replid, history.replid2
            )
        });
    }
    log::notice(&format!("Full resync requested by replica {label}"));
    full_sync(cx, true);
    Ok(())
}

/// Refuses a full sync while this master waits for the Sentinels to confirm its role, as it does after a restart. They
/// may already be failing it over, and the sync would overwrite a replica that they are about to promote.
fn check_role_is_known(cx: &Cx<'_>, replica: &str) -> HandlerResult {
    let Some(watched) = cx.server.replication.watched() else { return Ok(()) };
    watched.replica_asks(replica.to_owned());
    if watched.is_holding() {
        return Err(ReplyError::fixed("NOMASTERLINK Can't SYNC before the Sentinels have confirmed my role"));
    }
    Ok(())
}

/// With synchronous replication, refuses a full sync if this master has restarted and may have lost writes that the
/// replica still has.
fn check_has_all_writes(cx: &Cx<'_>, node_id: Option<&str>) -> HandlerResult {
    let replica = node_id.and_then(|id| cluster_bus::NodeId::parse(id.as_bytes()));
    match cx.server.cluster.as_ref().zip(replica) {
        Some((cluster, id)) if cluster.view(|machine| machine.must_refuse_full_sync(&id)) => {
            Err(ReplyError::fixed(
                "NOMASTERLINK Can't SYNC: this master may lack acknowledged writes that the replica has",
            ))
        }
        _ => Ok(()),
    }
}

/// Refuses a full sync if the replica would be unable to load the snapshot. The error code is NOMASTERLINK, because it
/// makes the replica keep its data, log the message and retry.
fn check_readable(cx: &Cx<'_>) -> HandlerResult {
    let Some(handshake) = cx.session.replica() else { return Ok(()) };
    let admitted = cx.server.replication.admit_full_sync(handshake, cx.session.peer());
    admitted.map_err(|why| ReplyError::new(format!("NOMASTERLINK Can't SYNC: {why}")))
}

fn full_sync(cx: &mut Cx<'_>, expects_fullresync: bool) {
    cx.server.stats.sync_full.fetch_add(1, Ordering::Relaxed);
    let needs_length = !cx.session.replica().is_some_and(|handshake| handshake.eof);
    cx.session.ask(DeferredConnAction::FullSync { needs_length, expects_fullresync });
}

/// PSYNC with FAILOVER: promotes this replica at its master's request.
fn promote_for_failover(cx: &mut Cx<'_>, replid: &[u8]) -> HandlerResult {
    let server = cx.server.clone();
    log::notice(&format!("Failover request received for replid {}.", String::from_utf8_lossy(replid)));
    if !server.data.is_replica() {
        return Err(ReplyError::fixed("ERR PSYNC FAILOVER can't be sent to a master."));
    }
    if !replid.eq_ignore_ascii_case(server.data.history().ids().replid.as_bytes()) {
        return Err(ReplyError::fixed("ERR PSYNC FAILOVER replid must match my replid."));
    }
    server.replication.promote(cx.proof());
    log::notice(&format!("MASTER MODE enabled (failover request from '{}')", client_line(cx)));
    Ok(())
}

/// FAILOVER: hands the master role over to a replica. ABORT cancels a failover in progress, and RECOVER makes this
/// server the master.
fn failover(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    if cx.settings.cluster_enabled {
        return Err(ReplyError::fixed(
            "ERR FAILOVER not allowed in cluster mode. Use CLUSTER FAILOVER command instead.",
        ));
    }
    let server = cx.server.clone();
    if args.left() == 1 && args.flag("ABORT") {
        if !server.replication.abort_failover(cx.proof(), "Failover manually aborted") {
            return Err(ReplyError::fixed("ERR No failover in progress."));
        }
        cx.reply.ok();
        return Ok(());
    }
    if args.left() == 1 && args.flag("RECOVER") {
        server.replication.abort_failover(cx.proof(), "This server's dataset was chosen");
        server.replication.promote(cx.proof());
        server.replication.choose_dataset(cx.proof());
        server.replication.watched().inspect(|watched| watched.role_was_set());
        cx.keys.effects().follow_log(server.data.log());
        cx.reply.ok();
        return Ok(());
    }
    let plan = failover_plan(args, cx.real_ms())?;
    check_failover(&server.replication, &plan)?;
    server.replication.begin_failover(plan);
    server.replication.watched().inspect(|watched| watched.note_login(cx.session));
    cx.reply.ok();
    Ok(())
}

fn failover_plan(args: &mut Args<'_>, now_ms: i64) -> Result<FailoverOptions, ReplyError> {
    let mut plan = FailoverOptions::default();
    while !args.is_empty() {
        if args.left() > 1 && plan.deadline_ms.is_none() && args.flag("TIMEOUT") {
            let too_small = || ReplyError::fixed("ERR FAILOVER timeout must be greater than 0");
            let timeout_ms = Some(args.i64()?).filter(|&ms| ms > 0).ok_or_else(too_small)?;
            plan.deadline_ms = deadline(timeout_ms, now_ms)?;
        } else if args.left() > 2 && plan.target.is_none() && args.flag("TO") {
            let host = String::from_utf8_lossy(args.bytes()?).into_owned();
            // Map an out-of-range port to 0, so that `check_failover` finds no matching replica.
            plan.target = Some((host, u16::try_from(args.i64()?).unwrap_or(0)));
        } else if !plan.force && args.flag("FORCE") {
            plan.force = true;
        } else {
            return Err(ReplyError::SYNTAX);
        }
    }
    Ok(plan)
}

fn check_failover(replication: &Replication, plan: &FailoverOptions) -> HandlerResult {
    let refused = |text: &'static str| Err(ReplyError::fixed(text));
    if replication.failover().is_under_way() {
        return refused("ERR FAILOVER already in progress.");
    }
    if replication.is_replica() {
        return refused("ERR FAILOVER is not valid when server is a replica.");
    }
    let replicas = replication.replicas();
    if replicas.is_empty() {
        return refused("ERR FAILOVER requires connected replicas.");
    }
    if plan.force && (plan.deadline_ms.is_none() || plan.target.is_none()) {
        return refused("ERR FAILOVER with force option requires both a timeout and target HOST and IP.");
    }
    let is_target =
        |ip: &str, port| plan.target.as_ref().is_none_or(|target| (&*target.0, target.1) == (ip, port));
    let mut candidates = replicas.iter().filter(|replica| is_target(&replica.ip, replica.port)).peekable();
    if !plan.force && candidates.peek().is_some() && candidates.all(|replica| replica.doubted_from.is_some())
    {
        return refused(
            "ERR FAILOVER target replica may lack a type or feature. CLIENT KILL TYPE replica makes it sync again.",
        );
    }
    let Some((host, port)) = &plan.target else { return Ok(()) };
    match replicas.iter().find(|replica| replica.ip == *host && replica.port == *port) {
        None => refused("ERR FAILOVER target HOST and PORT is not a replica."),
        Some(replica) if !replica.is_online() => refused("ERR FAILOVER target replica is not online."),
        Some(_) => Ok(()),
    }
}

fn check_can_sync(cx: &Cx<'_>) -> HandlerResult {
    if cx.session.is(SessionFlags::REPLICA) {
        return Err(ReplyError::fixed("ERR Already a replica"));
    }
    if cx.server.replication.failover().is_under_way() {
        return Err(ReplyError::fixed("NOMASTERLINK Can't SYNC while failing over"));
    }
    // A replica normally refuses to serve a sync while its master link is down. The exception is a client that wants
    // only a snapshot and accepts stale data (`rdb-only` and `capa stale-snapshot`), unless a full sync is about to
    // replace this node's data.
    let may_be_stale = cx.server.replication.link_state() != replication::LinkState::Sync
        && cx.session.replica().is_some_and(ReplicaHandshake::wants_stale_snapshot);
    if cx.server.replication.is_link_down() && !may_be_stale {
        return Err(ReplyError::fixed("NOMASTERLINK Can't SYNC while not connected with my master"));
    }
    let is_backup = |handshake: &ReplicaHandshake| handshake.snapshot_only && !handshake.functions_only;
    if cx.session.replica().is_some_and(is_backup) && cx.server.data.restore().note().is_some() {
        return Err(ReplyError::fixed(
            "RESTORING A restore is unfinished, so a backup would be missing keys. Finish it, or run 'balas restore --abandon'",
        ));
    }
    let is_filtered = |handshake: &ReplicaHandshake| handshake.functions_only && !handshake.eof;
    if cx.session.replica().is_some_and(is_filtered) {
        return Err(ReplyError::fixed("ERR Filtered replica requires EOF capability"));
    }
    Ok(())
}

/// REPLCONF options that are accepted but ignored.
const IGNORED_OPTIONS: [&str; 2] = ["rdb-no-compress", "rdb-no-checksum"];

fn replconf(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let mut reply = "OK";
    while let Some(option) = args.next_opt() {
        let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
        let value = args.bytes()?;
        if is("ack") {
            let [on_disk, safe, promotable, persists, writable] =
                ["FACK", "SAFE", "PROMOTABLE", "PERSISTS", "WRITABLE"]
                    .map(|name| args.flag(name).then(|| args.next_opt().and_then(parse_u64)).flatten());
            if cx.session.is(SessionFlags::REPLICA)
                && let Some(offset) = parse_u64(value)
            {
                let [is_promotable, persists, is_writable] =
                    [promotable, persists, writable].map(|flag| flag != Some(0));
                let safe = safe.unwrap_or(offset);
                let ack = ReplicaAck { offset, on_disk, safe, is_promotable, persists, is_writable };
                cx.session.ask(DeferredConnAction::Ack(ack));
            }
            return Ok(());
        }
        if is("received") {
            let is_applying = args.flag("APPLYING") && args.next_opt().and_then(parse_u64) == Some(1);
            if cx.session.is(SessionFlags::REPLICA)
                && let Some(offset) = parse_u64(value)
            {
                cx.session.ask(DeferredConnAction::Received(ReceivedReport { offset, is_applying }));
            }
            return Ok(());
        }
        if is("getack") {
            if cx.session.is(SessionFlags::MASTER) {
                cx.session.ask(DeferredConnAction::AckMaster);
            }
            return Ok(());
        }
        if is("history") {
            return report_history(cx, value);
        }
        if is("call") {
            if !cx.session.user().is_some_and(|user| user.may_replicate()) {
                return Err(ReplyError::fixed("NOPERM This user may not run PSYNC"));
            }
            cx.reply.simple(&cx.server.replication.answer_call(&String::from_utf8_lossy(value))?);
            return Ok(());
        }
        if is("present") {
            if let Some(address) = other_server(cx) {
                cx.server.replication.note_present(&address, &String::from_utf8_lossy(value));
            }
            continue;
        }
        if is("backup-pause") {
            return backup_pause(cx, value);
        }
        if is("backup-time") {
            return backup_time(cx, value);
        }
        let handshake = cx.session.handshake();
        if is("listening-port") {
            let port = parse_i64(value).and_then(|port| u16::try_from(port).ok());
            handshake.listening_port = port.ok_or(ReplyError::NOT_INTEGER)?;
        } else if is("ip-address") {
            handshake.ip_address = String::from_utf8_lossy(value).into_owned();
        } else if is("set-cluster-node-id") {
            handshake.node_id = cluster_bus::NodeId::parse(value).map(|id| id.to_string());
        } else if is("capa") && value == replication::CAPABILITY.as_bytes() {
            // Assume the Redis 7.4 formats for a Balas replica. They can carry the extra
            // state that Balas saves for streams.
            handshake.is_balas = true;
            handshake.dialect = Some(Dialect::Redis74);
            reply = replication::CAPABLE_REPLY;
        } else if is("capa") && value == replication::REPORTS_RECEIVED.as_bytes() {
            reply = replication::REPORTS_REPLY;
        } else if is("version") {
            let unknown = || ReplyError::new([b"ERR Unrecognized version format: ", value].concat());
            handshake.dialect = Some(Dialect::of_server(ServerFamily::Valkey, value).ok_or_else(unknown)?);
        } else if is("capa") {
            capability(handshake, value);
        } else if is("rdb-only") {
            handshake.snapshot_only = value == b"1";
        } else if is("rdb-filter-only") {
            handshake.functions_only = rdb_filter(value)?;
        } else if !IGNORED_OPTIONS.into_iter().any(is) {
            let text = [b"ERR Unrecognized REPLCONF option: ", option].concat();
            return Err(ReplyError::new(text));
        }
    }
    if cx.may_wait() && cx.server.replication.begin_inquiry(cx.session) {
        cx.wait = Some(WaitCondition::Inquiry { client: cx.session.id() });
    } else {
        cx.reply.simple(reply);
    }
    Ok(())
}

/// Returns the address of the server on this connection, or `None` if it is this server. Some operators start each
/// server as its own replica, and Sentinels must not discover it as one.
fn other_server(cx: &Cx<'_>) -> Option<String> {
    let address = replication::replica_label(cx.session.replica(), cx.session.peer());
    (Address::parse(&address) != Address::parse(cx.session.local())).then_some(address)
}

/// REPLCONF HISTORY: replies to a replica with this node's identity and its dataset's lineage (the sequence of
/// replication IDs that the dataset has had).
fn report_history(cx: &mut Cx<'_>, replid: &[u8]) -> HandlerResult {
    if let (Some(watched), Some(address)) = (cx.server.replication.watched(), other_server(cx)) {
        watched.server_waits(&address);
    }
    if cx.batch.loading != LoadingMode::No {
        return Err(ReplyError::LOADING);
    }
    check_can_sync(cx)?;
    let node_id = cx.batch.routing.as_ref().map(|routing| routing.myself().id.as_str());
    cx.reply.simple(&cx.server.replication.report_lineage(replid, node_id));
    Ok(())
}

/// REPLCONF BACKUP-PAUSE: pauses writes for at most `value` milliseconds, and replies with the replication ID and
/// offset. A value of 0 ends this connection's pause, and replies whether it was still in effect.
fn backup_pause(cx: &mut Cx<'_>, value: &[u8]) -> HandlerResult {
    let timeout_ms = parse_i64(value).filter(|ms| (0..=replication::BACKUP_PAUSE_MAX_MS).contains(ms));
    let timeout_ms = timeout_ms.ok_or(ReplyError::TIMEOUT_NOT_INTEGER)?;
    let server = cx.server;
    let client = cx.session.id();
    if timeout_ms == 0 {
        cx.reply.integer(server.replication.end_backup_pause(client).into());
        return Ok(());
    }
    if !cx.may_wait() {
        return Err(ReplyError::fixed("ERR Command not allowed inside a transaction"));
    }
    if cx.exclusive.is_none() {
        return Err(ReplyError::NEEDS_EXCLUSIVE);
    }
    if cx.batch.loading != LoadingMode::No {
        return Err(ReplyError::LOADING);
    }
    if server.data.is_replica() {
        return Err(ReplyError::fixed("READONLY A replica has no writes to pause"));
    }
    if !server.replication.begin_backup_pause(cx.proof(), client, timeout_ms) {
        return Err(ReplyError::fixed("TRYAGAIN Writes are already paused for a backup"));
    }
    cx.reply.array(2);
    cx.reply.text(&server.data.history().ids().replid);
    cx.reply.integer(server.data.log().end() as i64);
    Ok(())
}

/// REPLCONF BACKUP-TIME: records the Unix time of a completed backup, in milliseconds, so that monitoring can detect
/// overdue backups. A value of 0 declares that backups are expected, without recording one.
fn backup_time(cx: &mut Cx<'_>, value: &[u8]) -> HandlerResult {
    let unix_ms = parse_i64(value).filter(|ms| *ms >= 0).ok_or(ReplyError::NOT_INTEGER)?;
    // Cap the time at now, because a future time would silence the alert for overdue backups.
    cx.server.replication.note_backup(unix_ms.min(cx.real_ms()));
    cx.reply.ok();
    Ok(())
}

/// Parses the value of `rdb-filter-only`. Returns true if the replica wants functions only, false if it wants
/// everything.
fn rdb_filter(names: &[u8]) -> Result<bool, ReplyError> {
    let mut names = names.split(|b| *b == b' ').filter(|name| !name.is_empty()).peekable();
    let any = names.peek().is_some();
    match names.find(|name| !name.eq_ignore_ascii_case(b"functions")) {
        None => Ok(any),
        Some(unknown) => {
            Err(ReplyError::new([b"ERR Unsupported rdb-filter-only option: ", unknown].concat()))
        }
    }
}

fn capability(handshake: &mut ReplicaHandshake, name: &[u8]) {
    match name {
        b"eof" => handshake.eof = true,
        b"stale-snapshot" => handshake.accepts_stale = true,
        b"psync2" => handshake.psync2 = true,
        // The replica's version determines which data formats it can read, but Redis replicas do not send it. Infer it
        // from this capability, which implies 8.0 or later. The capability itself, receiving the RDB over a second
        // connection, is only an offer that a master may ignore.
        b"rdb-channel-repl" => handshake.dialect = Some(Dialect::Redis88),
        _ if name == replication::RESTORES_PARTS.as_bytes() => handshake.restores_parts = true,
        _ if name == replication::PERSISTS_NOTHING.as_bytes() => handshake.persists_nothing = true,
        _ if name == replication::READS_RDB_17.as_bytes() => handshake.dialect = Some(Dialect::Redis812),
        _ if let Some(id) = name.strip_prefix(replication::RUN_ID_PREFIX.as_bytes()) => {
            handshake.run_id = Some(id.into());
        }
        _ => {
            handshake.types.note_capability(name);
            handshake.capabilities.note(name);
        }
    }
}

fn role(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    if let Some(sentinel) = &cx.server.sentinel {
        return super::sentinel::role(cx, sentinel);
    }
    let server = cx.server;
    let reply = &mut cx.reply;
    let replication = &server.replication;
    if let Some((host, port)) = replication.master() {
        reply.array(5);
        reply.text("slave");
        reply.text(&host);
        reply.integer(i64::from(port));
        reply.text(replication.link_state().into_str());
        reply.integer(if replication.is_link_up() { server.data.log().end() as i64 } else { -1 });
        return Ok(());
    }
    let replicas: Vec<_> = replication.replicas().into_iter().filter(|replica| replica.is_online()).collect();
    reply.array(3);
    reply.text("master");
    reply.integer(server.data.log().end() as i64);
    reply.array(replicas.len());
    for replica in replicas {
        reply.array(3);
        reply.text(&replica.ip);
        reply.text(&replica.port.to_string());
        reply.text(&replica.acked_offset.to_string());
    }
    Ok(())
}

fn wait(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    if cx.batch.role_is_replica {
        return Err(ReplyError::fixed(
            "ERR WAIT cannot be used with replica instances. Send it to the master, on the connection that \
             made the writes.",
        ));
    }
    let replicas = args.i64()?;
    let deadline_ms = wait_deadline_ms(cx, args)?;
    let offset = cx.session.last_write_offset();
    let acked = cx.server.replication.acked_by(offset);
    if acked as i64 >= replicas || cx.in_transaction {
        cx.reply.integer(acked as i64);
        return Ok(());
    }
    wait_for_replicas(cx, replicas, deadline_ms, None);
    Ok(())
}

fn wait_deadline_ms(cx: &Cx<'_>, args: &mut Args<'_>) -> Result<Option<i64>, ReplyError> {
    let timeout_ms = args.i64().map_err(|_| ReplyError::TIMEOUT_NOT_INTEGER)?;
    deadline(timeout_ms, cx.real_ms())
}

fn wait_for_replicas(
    cx: &mut Cx<'_>,
    replicas: i64,
    deadline_ms: Option<i64>,
    disks: Option<AofRequirement>,
) {
    // Do not request acks while writes are paused. The request advances the replication offset, and a failover may be
    // waiting for a replica to catch up with that offset.
    if !cx.batch.writes_paused {
        cx.server.replication.request_acks();
    }
    let offset = cx.session.last_write_offset();
    cx.wait = Some(WaitCondition::Replicas {
        replicas: replicas.max(0) as usize,
        offset,
        deadline_ms,
        disks,
        is_required: false,
    });
}

/// WAITAOF: like WAIT, but waits until the client's writes have been fsynced to the AOF on this node (if `numlocal` is
/// 1) and on the given number of replicas.
fn waitaof(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let own = args.i64()?;
    if !(0..=1).contains(&own) {
        return Err(ReplyError::fixed("ERR value is out of range, value must between 0 and 1"));
    }
    let replicas = args.i64_in(0..=i64::MAX, ReplyError::MUST_BE_POSITIVE)?;
    let deadline_ms = wait_deadline_ms(cx, args)?;
    if cx.batch.role_is_replica {
        return Err(ReplyError::fixed(
            "ERR WAITAOF cannot be used with replica instances. Send it to the master, on the connection \
             that made the writes.",
        ));
    }
    if own > 0 && !cx.settings.appendonly {
        return Err(replication::no_aof());
    }
    let offset = cx.session.last_write_offset();
    let (own_synced, replicas_synced) = cx.server.replication.on_disks(offset);
    if own_synced as i64 >= own && replicas_synced as i64 >= replicas || cx.in_transaction {
        replication::reply_on_disks(&mut cx.reply, own_synced, replicas_synced);
        return Ok(());
    }
    wait_for_replicas(cx, replicas, deadline_ms, Some(AofRequirement { own: own > 0 }));
    Ok(())
}

pub(crate) const COMMANDS: &[CommandSpec] = &[
    row::server(
        "replicaof",
        3,
        flags!(NO_ASYNC_LOADING | ADMIN | NOSCRIPT | STALE | EXCLUSIVE | CHANGES_ROLE),
        replicaof,
    )
    .since("5.0.0")
    .summary("Starts replicating from a master, or stops with NO ONE.")
    .complexity("O(1)")
    .syntax("args(host-port{host port:integer}|no-one{NO ONE})"),
    row::server("failover", -1, flags!(ADMIN | NOSCRIPT | STALE | EXCLUSIVE | CHANGES_ROLE), failover)
        .since("6.2.0")
        .summary("Hands the master role over to a replica.")
        .complexity("O(1)")
        .syntax("[TO=target{host port:integer [FORCE]}] [ABORT] [TIMEOUT=milliseconds:integer] [RECOVER]"),
    row::server(
        "psync",
        -3,
        flags!(NO_ASYNC_LOADING | ADMIN | NO_MULTI | NOSCRIPT | EXCLUSIVE | CHANGES_ROLE),
        psync,
    )
    .since("2.8.0")
    .summary("Starts or resumes replication.")
    .without_complexity()
    .syntax("replicationid offset:integer"),
    row::server("sync", 1, flags!(NO_ASYNC_LOADING | ADMIN | NO_MULTI | NOSCRIPT | EXCLUSIVE), sync)
        .since("1.0.0")
        .summary("Starts replication with the legacy protocol.")
        .without_complexity(),
    row::server(
        "replconf",
        -1,
        flags!(ADMIN | NOSCRIPT | LOADING | STALE | ALLOW_BUSY | CHANGES_NOTHING | LOGGED_WITHOUT_DATA),
        replconf,
    )
    .since("3.0.0")
    .internal()
    .summary("Exchanges options and offsets between a replica and its master.")
    .syntax("[data{option value}...]")
    .complexity("O(1)"),
    row::server("role", 1, flags!(NOSCRIPT | LOADING | STALE | FAST | SENTINEL | CHANGES_NOTHING), role)
        .acl(acl!(ADMIN | DANGEROUS))
        .since("2.8.12")
        .summary("Returns the replication role and state.")
        .complexity("O(N) for N replicas."),
    row::generic("wait", 3, flags!(BLOCKING | ALLOWED_WITHOUT_BLOCKING), wait)
        .acl(acl!(CONNECTION))
        .since("3.0.0")
        .summary("Blocks until replicas have acknowledged this connection's writes.")
        .complexity("O(1)")
        .syntax("numreplicas:integer timeout:integer")
        .tips(&[CommandTip::ToAllShards, CommandTip::MinOfReplies]),
    row::generic("waitaof", 4, flags!(BLOCKING), waitaof)
        .acl(acl!(CONNECTION))
        .since("7.2.0")
        .summary("Blocks until this connection's writes are synced to the AOF.")
        .complexity("O(1)")
        .syntax("numlocal:integer numreplicas:integer timeout:integer")
        .tips(&[CommandTip::ToAllShards, CommandTip::MinOfReplies]),
    row::server(
        "slaveof",
        3,
        flags!(NO_ASYNC_LOADING | ADMIN | NOSCRIPT | STALE | EXCLUSIVE | CHANGES_ROLE),
        replicaof,
    )
    .since("1.0.0")
    .deprecated("5.0.0", "`REPLICAOF`")
    .summary("Starts replicating from a master, or stops with NO ONE.")
    .complexity("O(1)")
    .syntax("args(host-port{host port:integer}|no-one{NO ONE})"),
];
