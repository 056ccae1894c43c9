//! SENTINEL and its subcommands. They exist only if the process is a Sentinel.

use super::config::apply;
use crate::common::help::help;
use crate::common::prelude::*;
use crate::exec::handlers::Handler;
use config::{ApplyAction, bytes_of, text_of};
use node::{ConfigSaveError, Sentinel};
use os::log;
use protocol::number::parse_i64;
use protocol::{ReplyWriter, glob};
use sentinel::{
    Address, CommandError, GlobalOptions, InstanceFields, MasterConf, PendingScript, SimulatedFailures,
    UnresolvedMasterError,
};
use std::collections::BTreeSet;

fn sentinel<'a>(cx: &Cx<'a>) -> &'a Sentinel {
    cx.server.sentinel.as_deref().expect("the command table has SENTINEL only if the process is a Sentinel")
}

fn texts(args: &mut Args<'_>) -> Vec<String> {
    args.rest().map(text_of).collect()
}

fn refused(error: CommandError) -> ReplyError {
    ReplyError::new(error.to_string())
}

/// Replies with OK if the new state was saved.
fn reply_saved(cx: &mut Cx<'_>, saved: Result<(), ConfigSaveError>) -> HandlerResult {
    saved
        .map_err(|ConfigSaveError| ReplyError::fixed("ERR Failed to save config file. Check server logs."))?;
    cx.reply.ok();
    Ok(())
}

fn reply_fields(reply: &mut ReplyWriter<'_>, fields: &InstanceFields) {
    reply.map(fields.len());
    for (name, value) in fields {
        reply.text(name);
        reply.bulk(&bytes_of(value));
    }
}

fn reply_instances(cx: &mut Cx<'_>, instances: &[InstanceFields]) -> HandlerResult {
    cx.reply.array(instances.len());
    instances.iter().for_each(|fields| reply_fields(&mut cx.reply, fields));
    Ok(())
}

fn masters(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let masters = sentinel(cx).call(|machine, cx| machine.masters_view(cx));
    reply_instances(cx, &masters)
}

fn master(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let name = text_of(args.bytes()?);
    let master = sentinel(cx).call(|machine, cx| machine.master_view(cx, &name)).map_err(refused)?;
    reply_fields(&mut cx.reply, &master);
    Ok(())
}

fn replicas(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let name = text_of(args.bytes()?);
    let replicas = sentinel(cx).call(|machine, cx| machine.replicas_view(cx, &name)).map_err(refused)?;
    reply_instances(cx, &replicas)
}

fn sentinels(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let name = text_of(args.bytes()?);
    let sentinels = sentinel(cx).call(|machine, cx| machine.sentinels_view(cx, &name)).map_err(refused)?;
    reply_instances(cx, &sentinels)
}

fn myid(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let id = sentinel(cx).call(|machine, _| machine.my_id().to_owned());
    cx.reply.text(&id);
    Ok(())
}

fn master_address(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let name = text_of(args.bytes()?);
    let address = sentinel(cx).call(|machine, cx| {
        let address = machine.named_master(cx, &name)?;
        Some((cx.hosts.shown(&address.host).to_owned(), address.port))
    });
    let Some((host, port)) = address else {
        cx.reply.null_array();
        return Ok(());
    };
    cx.reply.array(2);
    cx.reply.text(&host);
    cx.reply.bulk_integer(i64::from(port));
    Ok(())
}

fn is_master_down(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let host = text_of(args.bytes()?);
    let port = args.i64()?;
    let epoch = args.i64()?;
    let candidate = text_of(args.bytes()?);
    let address = Address::new(host, u16::try_from(port).unwrap_or_default());
    sentinel(cx).await_lookup(&address);
    let candidate = Some(candidate.as_str()).filter(|candidate| *candidate != "*");
    let opinion = sentinel(cx)
        .call(|machine, cx| machine.is_master_down_by_addr(cx, &address, epoch as u64, candidate));
    let (leader, epoch) = opinion.vote.unwrap_or_else(|| ("*".to_owned(), 0));
    cx.reply.array(3);
    cx.reply.integer(i64::from(opinion.is_down));
    cx.reply.text(&leader);
    cx.reply.integer(epoch as i64);
    Ok(())
}

fn check_quorum(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let name = text_of(args.bytes()?);
    let check = sentinel(cx).call(|machine, _| machine.check_quorum(&name)).map_err(refused)?;
    if !check.is_ok() {
        return Err(ReplyError::new(check.to_string()));
    }
    cx.reply.simple(&check.to_string());
    Ok(())
}

fn failover(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let name = text_of(args.bytes()?);
    if args.left() == 3 && args.flag("TO") {
        return appoint(cx, &name, args);
    }
    let is_coordinated = args.flag("COORDINATED");
    args.finish().map_err(|_| ReplyError::fixed("ERR Unknown failover option specified"))?;
    sentinel(cx).call(|machine, cx| machine.failover(cx, &name, is_coordinated)).map_err(refused)?;
    cx.reply.ok();
    Ok(())
}

/// `SENTINEL FAILOVER name TO ip port`: makes the given server the master, without a vote.
fn appoint(cx: &mut Cx<'_>, name: &str, args: &mut Args<'_>) -> HandlerResult {
    let host = text_of(args.bytes()?);
    let port = parse_i64(args.bytes()?).and_then(|port| u16::try_from(port).ok());
    let address = Address::new(host, port.ok_or(ReplyError::fixed("ERR Invalid port number"))?);
    let sentinel = sentinel(cx);
    if !sentinel.accepts_host(&address) {
        return Err(ReplyError::fixed("ERR Invalid IP address or hostname specified"));
    }
    let (result, saved) = sentinel.change(|machine, cx| machine.appoint(cx, name, &address));
    result.map_err(refused)?;
    reply_saved(cx, saved)
}

fn reset(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let pattern = text_of(args.bytes()?);
    let count = sentinel(cx).call(|machine, cx| machine.reset(cx, &pattern));
    cx.reply.integer(count as i64);
    Ok(())
}

fn monitor(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let number = |bytes: &[u8], error| parse_i64(bytes).ok_or(ReplyError::fixed(error));
    let name = text_of(args.bytes()?);
    let host = text_of(args.bytes()?);
    let port = args.bytes()?;
    let quorum = args.bytes()?;
    let quorum = number(quorum, "ERR Invalid quorum")?;
    let port = number(port, "ERR Invalid port")?;
    let quorum = usize::try_from(quorum).map_err(|_| refused(CommandError::InvalidQuorum))?;
    let port = u16::try_from(port).map_err(|_| ReplyError::fixed("ERR Invalid port number"))?;
    let sentinel = sentinel(cx);
    let address = Address::new(host, port);
    if !sentinel.accepts_host(&address) {
        return Err(ReplyError::fixed("ERR Invalid IP address or hostname specified"));
    }
    let (result, saved) = sentinel.change(|machine, cx| {
        let mut master = MasterConf::new(name, address, quorum);
        master.options.down_after_ms = cx.timing.default_down_after_ms;
        master.options.failover_timeout_ms = cx.timing.default_failover_timeout_ms;
        machine.monitor(cx, master)
    });
    result.map_err(refused)?;
    reply_saved(cx, saved)
}

fn remove(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let name = text_of(args.bytes()?);
    let (result, saved) = sentinel(cx).change(|machine, cx| machine.remove(cx, &name));
    result.map_err(refused)?;
    reply_saved(cx, saved)
}

fn set(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let name = text_of(args.bytes()?);
    let words = texts(args);
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let (result, saved) =
        sentinel(cx).change(|machine, cx| machine.set(cx, &name, &words, os::is_executable));
    result.map_err(|error| ReplyError::new(format!("ERR {error}")))?;
    reply_saved(cx, saved)
}

fn flush_config(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let ((), saved) = sentinel(cx).change(|machine, cx| machine.save(cx));
    reply_saved(cx, saved)
}

/// The settings of SENTINEL CONFIG, in the same order as in Redis. `loglevel` is stored in the general configuration,
/// not in the Sentinel's options.
const OPTIONS: [&str; 7] = [
    "resolve-hostnames",
    "announce-hostnames",
    "announce-ip",
    "announce-port",
    "sentinel-user",
    "sentinel-pass",
    "loglevel",
];

/// The settings that are returned only when requested by exact name, because most Redis versions lack them. `http-port`
/// is stored in the general configuration.
const HIDDEN_OPTIONS: [&str; 2] = ["tls-verify-hostnames", "http-port"];

fn config(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    if args.flag("GET") && !args.is_empty() {
        config_get(cx, args)
    } else if args.flag("SET") && args.left() >= 2 {
        config_set(cx, args)
    } else {
        Err(ReplyError::fixed(
            "ERR Only SENTINEL CONFIG GET <param> [<param> <param> ...]/ SET <param> <value> [<param> <value> ...] are \
             supported.",
        ))
    }
}

fn config_get(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let patterns = args.rest();
    let is_requested =
        |name: &&str| patterns.clone().any(|pattern| glob::matches_any_case(pattern, name.as_bytes()));
    let options = sentinel(cx).call(|machine, _| machine.options().clone());
    let is_named =
        |name: &&str| patterns.clone().any(|pattern| pattern.eq_ignore_ascii_case(name.as_bytes()));
    let requested: Vec<&str> =
        OPTIONS.into_iter().filter(is_requested).chain(HIDDEN_OPTIONS.into_iter().filter(is_named)).collect();
    cx.reply.map(requested.len());
    for name in requested {
        cx.reply.text(name);
        let value = match name {
            "loglevel" => cx.server.settings().loglevel.clone(),
            "http-port" => cx.server.settings().http_port.to_string(),
            "announce-port" => options.announce_port.unwrap_or_default().to_string(),
            name => options.get(name).unwrap_or_default(),
        };
        cx.reply.bulk(&bytes_of(&value));
    }
    Ok(())
}

/// SENTINEL CONFIG SET: applies all of the given settings, or none of them if any is invalid.
fn config_set(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let words = texts(args);
    let mut values = cx.server.config.change();
    let mut options = sentinel(cx).call(|machine, _| machine.options().clone());
    let mut seen = Vec::new();
    for pair in words.chunks(2) {
        let name = pair[0].to_ascii_lowercase();
        let fault =
            |what: &str| ReplyError::new(format!("ERR {what} argument '{}' to SENTINEL CONFIG SET", pair[0]));
        if !OPTIONS.contains(&name.as_str()) && !HIDDEN_OPTIONS.contains(&name.as_str()) {
            return Err(fault("Invalid"));
        }
        if seen.contains(&name) {
            return Err(fault("Duplicate"));
        }
        let Some(value) = pair.get(1) else {
            return Err(ReplyError::new(format!("ERR Missing argument '{}' value", pair[0])));
        };
        let is_valid = match name.as_str() {
            "loglevel" | "http-port" => {
                let row = config::row_of(&name).expect("in the table");
                values.set(row, std::slice::from_ref(value)).is_ok()
            }
            "announce-port" => value.parse::<u16>().is_ok() && set_option(&mut options, &name, value),
            name => set_option(&mut options, name, value),
        };
        if !is_valid {
            let text = format!("ERR Invalid value '{value}' to SENTINEL CONFIG SET '{}'", pair[0]);
            return Err(ReplyError::new(text));
        }
        seen.push(name);
    }
    let proof = cx.proof();
    let rows = seen.iter().filter(|name| ["loglevel", "http-port"].contains(&name.as_str()));
    let actions = BTreeSet::from_iter(rows.map(|name| match name.as_str() {
        "loglevel" => ApplyAction::ConfigureLog,
        _ => ApplyAction::ListenHttp,
    }));
    // Update the general configuration first, because `change` saves the config file.
    let undo = apply::install(cx, proof, values, actions.clone()).map_err(|error| {
        ReplyError::new(format!("ERR SENTINEL CONFIG SET '{}' failed: {}", error.name, error.reason))
    })?;
    let (result, saved) = sentinel(cx).change(|machine, cx| machine.set_options(cx, options));
    if let Err(UnresolvedMasterError) = result {
        // Ignore errors: the old HTTP port may have been taken in the meantime.
        let _ = apply::install(cx, proof, undo, actions);
        return Err(ReplyError::fixed(
            "ERR resolve-hostnames cannot be disabled while a master's hostname is unresolved",
        ));
    }
    reply_saved(cx, saved)
}

fn set_option(options: &mut GlobalOptions, name: &str, value: &str) -> bool {
    options.set(name, value).is_some_and(|result| result.is_ok())
}

fn info_cache(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let names = texts(args);
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let masters = sentinel(cx).call(|machine, cx| machine.cached_info(cx, &names));
    cx.reply.array(2 * masters.len());
    for (name, instances) in masters {
        cx.reply.bulk(&bytes_of(&name));
        cx.reply.array(instances.len());
        for instance in instances {
            cx.reply.array(2);
            cx.reply.integer(instance.age_ms);
            cx.reply.bulk_or_null(instance.text.as_ref().map(String::as_bytes));
        }
    }
    Ok(())
}

fn pending_scripts(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let scripts = sentinel(cx).pending_scripts();
    let reply = &mut cx.reply;
    reply.array(scripts.len());
    for (PendingScript { argv, is_running, time_ms, attempts, .. }, pid) in scripts {
        reply.map(5);
        reply.text("argv");
        reply.array(argv.len());
        argv.iter().for_each(|arg| reply.text(arg));
        reply.text("flags");
        reply.text(if is_running { "running" } else { "scheduled" });
        reply.text("pid");
        reply.bulk_integer(i64::from(pid.unwrap_or_default()));
        reply.text(if is_running { "run-time" } else { "run-delay" });
        reply.bulk_integer(time_ms);
        reply.text("retry-num");
        reply.bulk_integer(i64::from(attempts));
    }
    Ok(())
}

fn simulate_failure(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let mut failures = SimulatedFailures::default();
    while !args.is_empty() {
        if args.flag("crash-after-election") {
            failures.after_election = true;
            log::warning("Failure simulation: this Sentinel will crash when it wins a failover election");
        } else if args.flag("crash-after-promotion") {
            failures.after_promotion = true;
            log::warning("Failure simulation: this Sentinel will crash when it has promoted a replica");
        } else if args.flag("help") {
            cx.reply.array(2);
            cx.reply.text("crash-after-election");
            cx.reply.text("crash-after-promotion");
            return Ok(());
        } else {
            return Err(ReplyError::fixed("ERR Unknown failure simulation specified"));
        }
    }
    sentinel(cx).call(|machine, _| machine.simulate_failures(failures));
    cx.reply.ok();
    Ok(())
}

fn debug(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    if args.is_empty() {
        let rows = sentinel(cx).timing(|timing| timing.list());
        cx.reply.map(rows.len());
        for (name, ms) in rows {
            cx.reply.text(&name.to_ascii_uppercase());
            cx.reply.bulk_integer(ms);
        }
        return Ok(());
    }
    // As in Redis, values are applied one at a time, and an error does not roll back those already set.
    while let Some(name) = args.next_opt() {
        let name = text_of(name);
        let value = args.next_opt();
        let result = sentinel(cx).timing(|timing| {
            let (Some(ms), Some(value)) = (timing.find(&name), value) else {
                return Err(format!("ERR Unknown option or number of arguments for SENTINEL DEBUG '{name}'"));
            };
            let new = parse_i64(value).filter(|new| *new > 0);
            *ms = new.ok_or_else(|| {
                format!("ERR Invalid argument '{}' for SENTINEL DEBUG '{name}'", text_of(value))
            })?;
            Ok(())
        });
        result.map_err(ReplyError::new)?;
    }
    cx.reply.ok();
    Ok(())
}

/// ROLE on a Sentinel: replies with the names of the monitored masters.
pub(crate) fn role(cx: &mut Cx<'_>, sentinel: &Sentinel) -> HandlerResult {
    let names = sentinel.call(|machine, _| machine.master_names().map(str::to_owned).collect::<Vec<_>>());
    cx.reply.array(2);
    cx.reply.text("sentinel");
    cx.reply.array(names.len());
    names.iter().for_each(|name| cx.reply.bulk(&bytes_of(name)));
    Ok(())
}

fn sentinel_help(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    help(
        cx,
        &[
            "CKQUORUM <master-name>",
            "    Checks whether enough Sentinels are reachable for a failover.",
            "CONFIG SET <param> <value> [<param> <value> ...]",
            "    Changes settings that apply to all masters.",
            "CONFIG GET <param> [<param> ...]",
            "    Returns settings that apply to all masters.",
            "DEBUG [<param> <value> ...]",
            "    Returns or changes internal intervals and timeouts, in milliseconds.",
            "GET-MASTER-ADDR-BY-NAME <master-name>",
            "    Returns the current address of a master.",
            "FAILOVER <master-name> [COORDINATED]",
            "    Replaces a master without the agreement of other Sentinels. With COORDINATED, they",
            "    must agree, and the master hands over its role without losing writes.",
            "FAILOVER <master-name> TO <ip> <port>",
            "    Makes this server the master, without a vote. All other servers copy its data.",
            "FLUSHCONFIG",
            "    Writes the current state to sentinel.conf.",
            "INFO-CACHE [<master-name> ...]",
            "    Returns the latest INFO replies of masters and their replicas.",
            "IS-MASTER-DOWN-BY-ADDR <ip> <port> <current-epoch> <runid>",
            "    Reports to another Sentinel whether a master is down, and votes for a leader.",
            "MASTER <master-name>",
            "    Returns the state of a monitored master.",
            "MASTERS",
            "    Returns the state of all monitored masters.",
            "MONITOR <name> <ip> <port> <quorum>",
            "    Starts monitoring a master.",
            "MYID",
            "    Returns the ID of this Sentinel.",
            "PENDING-SCRIPTS",
            "    Returns the running and queued scripts.",
            "REMOVE <master-name>",
            "    Stops monitoring a master.",
            "REPLICAS <master-name>",
            "    Returns the replicas of a master.",
            "RESET <pattern>",
            "    Forgets the replicas and Sentinels of the masters whose names match.",
            "SENTINELS <master-name>",
            "    Returns the other Sentinels that monitor a master.",
            "SET <master-name> <option> <value> [<option> <value> ...]",
            "    Changes settings of a master on this Sentinel.",
            "SIMULATE-FAILURE [CRASH-AFTER-ELECTION] [CRASH-AFTER-PROMOTION] [HELP]",
            "    Crashes this Sentinel during its next failover, for tests.",
        ],
    )
}

/// Creates an entry for the [`SENTINEL`] table, with the flags and complexity that most subcommands share.
const fn subcommand(name: &'static str, arity: i32, handler: Handler) -> CommandSpec {
    row::sentinel(name, arity, flags!(ADMIN | SENTINEL | ONLY_SENTINEL), handler)
        .complexity("At most O(N) for N known masters, replicas and Sentinels.")
}

const SENTINEL: &[CommandSpec] = &[
    subcommand("ckquorum", 3, check_quorum)
        .since("2.8.4")
        .summary("Checks whether enough Sentinels are reachable for a failover.")
        .syntax("master-name"),
    // CONFIG needs exclusive access, because SET does a read-modify-write of all settings.
    row::sentinel("config", -4, flags!(ADMIN | SENTINEL | ONLY_SENTINEL | EXCLUSIVE), config)
        .syntax("action(SET=set{parameter value}...|GET=parameter...)")
        .since("6.2.0")
        .summary("Returns or changes the settings that apply to all masters.")
        .complexity("O(1)"),
    subcommand("debug", -2, debug)
        .since("7.0.0")
        .summary("Returns or changes internal intervals and timeouts, for tests.")
        .syntax("[data{parameter milliseconds:integer}...]"),
    subcommand("failover", -3, failover)
        .since("2.8.4")
        .summary("Replaces a master with a replica. With COORDINATED, the master hands over its role.")
        .syntax("master-name [mode(COORDINATED|TO=target{ip port:integer})]"),
    subcommand("flushconfig", 2, flush_config)
        .since("2.8.4")
        .summary("Writes the current state to sentinel.conf."),
    subcommand("get-master-addr-by-name", 3, master_address)
        .since("2.8.4")
        .summary("Returns the current address of a master.")
        .syntax("master-name"),
    subcommand("get-primary-addr-by-name", 3, master_address)
        .since("8.0.0")
        .summary("Valkey's name for SENTINEL GET-MASTER-ADDR-BY-NAME.")
        .syntax("master-name"),
    row::sentinel("help", 2, flags!(LOADING | STALE | SENTINEL | ONLY_SENTINEL), sentinel_help)
        .since("6.2.0")
        .summary("Lists the subcommands.")
        .complexity("O(1)"),
    subcommand("info-cache", -3, info_cache)
        .since("3.2.0")
        .summary("Returns the latest INFO replies of masters and their replicas.")
        .syntax("master-name..."),
    subcommand("is-master-down-by-addr", 6, is_master_down)
        .since("2.8.4")
        .summary("Reports to another Sentinel whether a master is down, and votes for a leader.")
        .syntax("ip port:integer current-epoch:integer runid"),
    subcommand("is-primary-down-by-addr", 6, is_master_down)
        .since("8.0.0")
        .summary("Valkey's name for SENTINEL IS-MASTER-DOWN-BY-ADDR.")
        .syntax("ip port:integer current-epoch:integer runid"),
    subcommand("master", 3, master)
        .since("2.8.4")
        .summary("Returns the state of a monitored master.")
        .syntax("master-name"),
    subcommand("masters", 2, masters).since("2.8.4").summary("Returns the state of all monitored masters."),
    subcommand("monitor", 6, monitor)
        .since("2.8.4")
        .summary("Starts monitoring a master.")
        .syntax("master-name host port:integer quorum:integer"),
    subcommand("myid", 2, myid).since("6.2.0").summary("Returns the ID of this Sentinel."),
    subcommand("pending-scripts", 2, pending_scripts)
        .since("2.8.4")
        .summary("Returns the running and queued scripts."),
    subcommand("primaries", 2, masters).since("8.0.0").summary("Valkey's name for SENTINEL MASTERS."),
    subcommand("primary", 3, master)
        .since("8.0.0")
        .summary("Valkey's name for SENTINEL MASTER.")
        .syntax("master-name"),
    subcommand("remove", 3, remove)
        .since("2.8.4")
        .summary("Stops monitoring a master.")
        .syntax("master-name"),
    subcommand("replicas", 3, replicas)
        .since("5.0.0")
        .summary("Returns the replicas of a master.")
        .syntax("master-name"),
    subcommand("reset", 3, reset)
        .since("2.8.4")
        .summary("Forgets the replicas and Sentinels of the masters whose names match.")
        .syntax("pattern:pattern"),
    subcommand("sentinels", 3, sentinels)
        .since("2.8.4")
        .summary("Returns the other Sentinels that monitor a master.")
        .syntax("master-name"),
    subcommand("set", -5, set)
        .since("2.8.4")
        .summary("Changes settings of a master on this Sentinel.")
        .syntax("master-name setting(RENAME-COMMAND=rename{old new}|data{option value})..."),
    subcommand("simulate-failure", -3, simulate_failure)
        .since("3.2.0")
        .summary("Crashes this Sentinel during its next failover, for tests.")
        .syntax("mode(CRASH-AFTER-ELECTION|CRASH-AFTER-PROMOTION|HELP)..."),
    subcommand("slaves", 3, replicas)
        .since("2.8.0")
        .summary("The old name of SENTINEL REPLICAS.")
        .syntax("master-name"),
];

pub(crate) const COMMANDS: &[CommandSpec] =
    &[row::container("sentinel", flags!(ADMIN | SENTINEL | ONLY_SENTINEL), SENTINEL)
        .since("2.8.4")
        .summary("Monitors masters and fails them over.")];
