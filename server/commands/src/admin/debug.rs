//! DEBUG: tools for testing the server. All subcommands run with exclusive access, so no other command runs
//! concurrently.

use crate::admin::digest;
use crate::common::digest::Digest;
use crate::common::help::help;
use crate::common::prelude::*;
use crate::common::type_commands::TypeCommands;
use keyspace::table::TableItem;
use keyspace::{access, with_value};
use protocol::RespVersion;
use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

type DebugHandler = fn(&mut Cx<'_>, &mut Args<'_>) -> HandlerResult;

/// A subcommand: its name, the minimum and maximum number of arguments, and its handler.
struct DebugSubcommand {
    name: &'static str,
    args: (usize, usize),
    run: DebugHandler,
}

const fn subcommand(name: &'static str, least: usize, most: usize, run: DebugHandler) -> DebugSubcommand {
    DebugSubcommand { name, args: (least, most), run }
}

const ANY: usize = usize::MAX;

/// The subcommands. They are not in the command table, because COMMAND does not list them in Redis either.
const SUBCOMMANDS: &[DebugSubcommand] = &[
    subcommand("AOF-FLUSH-SLEEP", 1, 1, aof_flush_sleep),
    subcommand("ASSERT", 0, 0, |_, _| panic!("DEBUG ASSERT: 1 == 2")),
    subcommand("CHANGE-REPL-ID", 0, 0, change_repl_id),
    subcommand("CLOSE-CLUSTER-LINK-ON-PACKET-DROP", 1, 1, close_cluster_link_on_packet_drop),
    subcommand("CLUSTERLINK", 3, 3, cluster_link),
    subcommand("CONFIG-REWRITE-FORCE-ALL", 0, 0, config_rewrite_force_all),
    subcommand("DICT-RESIZING", 1, 1, without_effect),
    subcommand("DIGEST", 0, 0, dataset_digest),
    subcommand("DIGEST-VALUE", 0, ANY, digest_value),
    subcommand("DROP-CLUSTER-PACKET-FILTER", 1, 1, drop_cluster_packet_filter),
    subcommand("ERROR", 1, 1, error),
    subcommand("HELP", 0, 0, debug_help),
    subcommand("HTSTATS", 1, 2, htstats),
    subcommand("HTSTATS-KEY", 1, 2, htstats_key),
    subcommand("JMAP", 0, 0, without_effect),
    subcommand("LISTPACK", 1, 1, listpack),
    subcommand("LOADAOF", 0, 0, loadaof),
    subcommand("LOG", 1, 1, log),
    subcommand("OBJECT", 1, 1, object),
    subcommand("PANIC", 0, 0, |_, _| panic!("DEBUG PANIC")),
    subcommand("PAUSE-CRON", 1, 1, pause_cron),
    subcommand("POPULATE", 1, 3, populate),
    subcommand("PROTOCOL", 1, 1, protocol),
    subcommand("QUICKLIST", 1, 2, quicklist),
    subcommand("QUICKLIST-PACKED-THRESHOLD", 1, 1, quicklist_packed_threshold),
    subcommand("RELOAD", 0, ANY, reload),
    subcommand("REPLICATE", 1, ANY, replicate),
    subcommand("REPLYBUFFER", 2, 2, without_effect),
    subcommand("SDSLEN", 1, 1, sdslen),
    subcommand("SEGFAULT", 0, 0, |_, _| os::crash::by_signal(nix::sys::signal::Signal::SIGSEGV)),
    subcommand("SET-ACTIVE-EXPIRE", 1, 1, set_active_expire),
    subcommand("SET-DISABLE-DENY-SCRIPTS", 1, 1, set_disable_deny_scripts),
    subcommand("SET-SKIP-CHECKSUM-VALIDATION", 1, 1, set_skip_checksum_validation),
    subcommand("SLEEP", 1, 1, sleep),
    subcommand("STRINGMATCH-LEN", 2, 2, stringmatch),
    subcommand("STRUCTSIZE", 0, 0, structsize),
];

fn debug(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let name = args.bytes()?;
    let found = SUBCOMMANDS.iter().find(|subcommand| {
        subcommand.name.as_bytes().eq_ignore_ascii_case(name)
            && (subcommand.args.0..=subcommand.args.1).contains(&args.left())
    });
    match found {
        Some(subcommand) => (subcommand.run)(cx, args),
        None => Err(ReplyError::subcommand_syntax(b"DEBUG", name)),
    }
}

/// Replies OK without doing anything. Used for subcommands that tune Redis internals with no equivalent in Balas.
fn without_effect(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    cx.reply.ok();
    Ok(())
}

/// Parses an integer like C's `atoi`: stops at the first non-digit after an optional minus sign, and returns 0 if there
/// are no digits.
fn parse_like_atoi(text: &[u8]) -> i64 {
    let text = String::from_utf8_lossy(text);
    let end = text.char_indices().find(|&(i, c)| !(c.is_ascii_digit() || i == 0 && c == '-'));
    text[..end.map_or(text.len(), |(i, _)| i)].parse().unwrap_or(0)
}

fn set_active_expire(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    cx.server.config.switches.expiry_paused.store(parse_like_atoi(args.bytes()?) == 0, Relaxed);
    cx.reply.ok();
    Ok(())
}

fn set_skip_checksum_validation(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    cx.server.config.switches.skip_checksums.store(parse_like_atoi(args.bytes()?) != 0, Relaxed);
    cx.reply.ok();
    Ok(())
}

fn set_disable_deny_scripts(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    cx.server.config.switches.scripts_not_denied.store(parse_like_atoi(args.bytes()?) != 0, Relaxed);
    cx.reply.ok();
    Ok(())
}

fn pause_cron(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    cx.server.config.switches.cron_paused.store(parse_like_atoi(args.bytes()?) != 0, Relaxed);
    cx.reply.ok();
    Ok(())
}

fn aof_flush_sleep(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let micros = parse_like_atoi(args.bytes()?).max(0) as u64;
    cx.server.config.switches.aof_flush_sleep_micros.store(micros, Relaxed);
    cx.reply.ok();
    Ok(())
}

fn drop_cluster_packet_filter(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let kind = i32::try_from(args.i64()?).map_err(|_| ReplyError::NOT_INTEGER)?;
    *cx.server.config.switches.dropped_bus_messages.lock() = Some(kind);
    cx.reply.ok();
    Ok(())
}

fn close_cluster_link_on_packet_drop(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    cx.server.config.switches.closes_link_on_drop.store(args.i64()? != 0, Relaxed);
    cx.reply.ok();
    Ok(())
}

/// `DEBUG CLUSTERLINK KILL to|from|all node-id`
fn cluster_link(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    if !args.flag("KILL") {
        return Err(ReplyError::SYNTAX);
    }
    let cluster = cx
        .server
        .cluster
        .as_ref()
        .ok_or(ReplyError::fixed("ERR Debug option only available for cluster mode enabled setup!"))?;
    let (to, from) = if args.flag("TO") {
        (true, false)
    } else if args.flag("FROM") {
        (false, true)
    } else if args.flag("ALL") {
        (true, true)
    } else {
        return Err(ReplyError::new([b"ERR Unknown direction ", args.bytes()?].concat()));
    };
    let id = args.bytes()?;
    if !cluster.with(|machine, bus| machine.kill_links(bus, id, to, from)) {
        return Err(ReplyError::new([b"ERR Unknown node ", id].concat()));
    }
    cx.reply.ok();
    Ok(())
}

fn change_repl_id(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    os::log::notice("Changing replication IDs after receiving DEBUG change-repl-id");
    cx.server.replication.note(cx.proof(), recovery::Event::HistoryReset);
    cx.reply.ok();
    Ok(())
}

fn config_rewrite_force_all(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let config = &cx.server.config;
    let failed = |text: &str| ReplyError::new(format!("ERR CONFIG-REWRITE-FORCE-ALL failed: {text}"));
    let file = config.file.as_deref().ok_or_else(|| failed("No such file or directory"))?;
    super::config::rewrite_file(cx.server, file).map_err(|error| failed(&config::strerror(&error)))?;
    cx.reply.ok();
    Ok(())
}

fn dataset_digest(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    // Computing the digest locks each slot, so first release the slot locks that are already held.
    cx.keys.unlock();
    cx.reply.simple(&digest::of_dataset(cx.server.data.keyspace()).to_string());
    Ok(())
}

fn digest_value(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    cx.reply.array(args.left());
    while let Some(key) = args.next_opt() {
        let mut digest = Digest::default();
        if let Some(entry) = cx.keys.peek(key) {
            digest.mix_value(entry);
        }
        cx.reply.simple(&digest.to_string());
    }
    Ok(())
}

/// Replies with the argument as an error. The argument includes the error code.
fn error(_: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    Err(ReplyError::new(args.bytes()?))
}

fn log(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    os::log::warning(&format!("DEBUG LOG: {}", String::from_utf8_lossy(args.bytes()?)));
    cx.reply.ok();
    Ok(())
}

fn entry<'k>(cx: &'k mut Cx<'_>, key: &[u8]) -> Result<&'k Entry, ReplyError> {
    // Ignore expiry, so that DEBUG can inspect keys that have expired but have not been deleted yet.
    cx.keys.replace_rules(store::LookupRules { ignores_expiry: true, ..*cx.keys.rules() });
    cx.keys.peek(key).ok_or(ReplyError::NO_SUCH_KEY)
}

fn encoding_name(entry: &Entry, identity: Identity) -> &'static str {
    match entry.string_encoding() {
        Some(encoding) => encoding.name(),
        None => match entry.value() {
            ValueRef::Object(object) => with_value!(&*object, value => value.encoding_for(identity)),
            _ => "raw",
        },
    }
}

const DUMP_TYPE_BYTES: usize = 1;
/// The size of a DUMP payload's footer, which holds the RDB version and a checksum.
const DUMP_FOOTER_BYTES: usize = 10;

fn object(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let now_ms = cx.now_ms;
    let (limits, identity) = (cx.settings.limits, cx.settings.identity);
    let compress = cx.settings.rdb_compression;
    let entry = entry(cx, args.bytes()?)?;
    // Report the value's size in an RDB file: the DUMP payload minus its type byte and footer.
    let length = persistence::rdb::dump(entry.value(), compress)
        .len()
        .saturating_sub(DUMP_TYPE_BYTES + DUMP_FOOTER_BYTES);
    let extra = match entry.value().object() {
        Some(object) => with_value!(object, value => value.debug_details(&limits)),
        None => String::new(),
    };
    let text = format!(
        "Value at:{:p} refcount:1 encoding:{} serializedlength:{length} lru:{} lru_seconds_idle:{}{extra}",
        entry.key().as_ptr(),
        encoding_name(entry, identity),
        access::as_in_redis(entry.access()),
        access::lru_idle_ms(entry.access(), now_ms) / 1000,
    );
    cx.reply.simple(&text);
    Ok(())
}

fn sdslen(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let entry = entry(cx, args.bytes()?)?;
    let key_len = entry.key().len();
    let value_len = match entry.value() {
        ValueRef::String(string) => string.len(),
        _ => return Err(ReplyError::fixed("ERR Not an sds encoded string.")),
    };
    let text = format!(
        "key_sds_len:{key_len}, key_sds_avail:0, key_zmalloc: {key_len}, val_sds_len:{value_len}, \
         val_sds_avail:0, val_zmalloc: {value_len}"
    );
    cx.reply.simple(&text);
    Ok(())
}

fn listpack(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let identity = cx.settings.identity;
    let entry = entry(cx, args.bytes()?)?;
    if encoding_name(entry, identity) != "listpack" {
        return Err(ReplyError::fixed("ERR Not a listpack encoded object."));
    }
    os::say!("{:?}", entry.value());
    cx.reply.simple("Listpack structure printed on stdout");
    Ok(())
}

fn quicklist(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let identity = cx.settings.identity;
    let entry = entry(cx, args.bytes()?)?;
    if encoding_name(entry, identity) != "quicklist" {
        return Err(ReplyError::fixed("ERR Not a quicklist encoded object."));
    }
    os::say!("{:?}", entry.value());
    cx.reply.simple("Quicklist structure printed on stdout");
    Ok(())
}

/// Validates the threshold and ignores it: Balas' lists have no equivalent of plain quicklist nodes.
fn quicklist_packed_threshold(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let text = String::from_utf8_lossy(args.bytes()?).into_owned();
    match config::memory_bytes(&text) {
        Some(bytes) if bytes < 1 << 32 => cx.reply.ok(),
        _ => {
            return Err(ReplyError::fixed(
                "ERR argument must be a memory value bigger than 1 and smaller than 4gb",
            ));
        }
    }
    Ok(())
}

fn populate(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let positive = |n: i64| usize::try_from(n).map_err(|_| ReplyError::MUST_BE_POSITIVE);
    let count = positive(args.i64()?)?;
    let prefix = args.next_opt().unwrap_or(b"key");
    let size = if args.is_empty() { 0 } else { positive(args.i64()?)? };
    for i in 0..count {
        let key = [prefix, format!(":{i}").as_bytes()].concat();
        if cx.keys.exists(&key) {
            continue;
        }
        let mut value = format!("value:{i}").into_bytes();
        if size > 0 {
            value.resize(size, 0);
        }
        cx.keys.insert(&key, NewValue::Str(&value), None);
        // Slots are locked on demand. Unlock after each key to avoid accumulating all slot locks.
        cx.keys.unlock();
    }
    note_unlogged_write(cx);
    cx.reply.ok();
    Ok(())
}

/// Tells the journal that it lacks a change, so that it does not hide the next save. An AOF does, as in Redis.
fn note_unlogged_write(cx: &Cx<'_>) {
    if cx.settings.has_journal() {
        cx.server.disk.aof().note_unlogged_write();
    }
}

fn protocol(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let reply = &mut cx.reply;
    let kind = args.bytes()?.to_ascii_lowercase();
    match &kind[..] {
        b"string" => reply.text("Hello World"),
        b"integer" => reply.integer(12345),
        b"double" => reply.double_text(b"3.141"),
        b"bignum" => reply.big_number(b"1234567999999999999999999999999999999"),
        b"null" => reply.null(),
        b"array" => {
            reply.array(3);
            (0..3).for_each(|n| reply.integer(n));
        }
        b"set" => {
            reply.set(3);
            (0..3).for_each(|n| reply.integer(n));
        }
        b"map" => {
            reply.map(3);
            for n in 0..3 {
                reply.integer(n);
                reply.boolean(n == 1);
            }
        }
        b"attrib" => {
            if reply.resp == RespVersion::V3 {
                reply.attribute(1);
                reply.text("key-popularity");
                reply.array(2);
                reply.text("key:123");
                reply.integer(90);
            }
            reply.text("Some real reply following the attribute");
        }
        b"push" => {
            if reply.resp == RespVersion::V2 {
                return Err(ReplyError::fixed("ERR RESP2 is not supported by this command"));
            }
            // As in Redis, the push message comes after the reply.
            reply.text("Some real reply following the push reply");
            reply.push(2);
            reply.text("server-cpu-usage");
            reply.integer(42);
        }
        b"true" => reply.boolean(true),
        b"false" => reply.boolean(false),
        b"verbatim" => reply.verbatim("txt", b"This is a verbatim\nstring"),
        _ => {
            return Err(ReplyError::fixed(
                "ERR Wrong protocol type name. Valid names: string, integer, double, bignum, null, array, \
                 set, map, attrib, push, verbatim, true, false",
            ));
        }
    }
    Ok(())
}

/// DEBUG SLEEP: stops the whole server for a number of seconds.
fn sleep(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let seconds: f64 =
        std::str::from_utf8(args.bytes()?).ok().and_then(|text| text.parse().ok()).unwrap_or(0.0);
    let sleep = || std::thread::sleep(Duration::try_from_secs_f64(seconds).unwrap_or_default());
    match &cx.server.cluster {
        Some(cluster) => cluster.suspend_bus_during(sleep),
        None => sleep(),
    }
    cx.reply.ok();
    Ok(())
}

/// DEBUG REPLICATE: sends a command to replicas without running it here.
fn replicate(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let words: Vec<&[u8]> = args.argv().tail(args.position()).iter().collect();
    cx.keys.effects().rewrite(cx.session.db(), &words);
    cx.reply.ok();
    Ok(())
}

fn reload(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let mut save = true;
    let mut flush = true;
    let mut merge = false;
    while !args.is_empty() {
        if args.flag("MERGE") {
            merge = true;
        } else if args.flag("NOFLUSH") {
            flush = false;
        } else if args.flag("NOSAVE") {
            save = false;
        } else {
            return Err(ReplyError::fixed(
                "ERR DEBUG RELOAD only supports the MERGE, NOFLUSH and NOSAVE options.",
            ));
        }
    }
    let server = cx.server.clone();
    if save {
        // Release any slot locks before saving: in a transaction, the slots used by earlier commands are still locked.
        cx.keys.unlock();
        server.disk.save(cx.proof()).map_err(|_| ReplyError::fixed("ERR"))?;
    }
    if !save {
        note_unlogged_write(cx);
    }
    if flush {
        empty(cx);
    }
    let path = PathBuf::from(&cx.settings.dbfilename);
    cx.keys.unlock();
    server.disk.read_into_dataset(&cx.proof().into(), &path, merge).map_err(|text| {
        os::log::warning(&format!("DEBUG RELOAD: {text}"));
        ReplyError::fixed("ERR Error trying to load the RDB dump, check server logs.")
    })?;
    cx.keys.effects().wake_only(server.data.waiters().keys());
    os::log::notice("DB reloaded by DEBUG RELOAD");
    cx.reply.ok();
    Ok(())
}

fn loadaof(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let server = cx.server.clone();
    empty(cx);
    let Some(exclusive) = &mut cx.exclusive else { return Ok(()) };
    crate::exec::replay::read_again(&server, &mut **exclusive).map_err(|text| {
        os::log::warning(&format!("DEBUG LOADAOF: {text}"));
        ReplyError::fixed("ERR Error trying to load the AOF files, check server logs.")
    })?;
    cx.keys.effects().wake_only(server.data.waiters().keys());
    os::log::notice("Append Only File loaded by DEBUG LOADAOF");
    cx.reply.ok();
    Ok(())
}

/// Removes all keys, search indexes and functions. Nothing is propagated to the AOF or replicas, because the same data
/// is reloaded afterward.
fn empty(cx: &mut Cx<'_>) {
    cx.server.data.indexes().clear();
    for db in 0..cx.settings.databases {
        store::lazyfree::drop_tables(cx.keys.take_all(cx.proof(), db));
    }
    cx.server.data.keyspace().forget_dictionary_if_empty();
    cx.server.scripts.libraries.replace(&cx.proof().into(), Default::default());
}

fn structsize(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let text = format!("bits:64 entry:{} object:{} ", size_of::<Entry>(), size_of::<Object>());
    cx.reply.text(&text);
    Ok(())
}

fn stringmatch(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (pattern, text) = (args.bytes()?, args.bytes()?);
    cx.reply.integer(i64::from(protocol::glob::matches(pattern, text)));
    Ok(())
}

/// Returns the number of buckets that a Redis hash table would have for `elements` elements.
fn redis_table_size(elements: usize) -> usize {
    elements.next_power_of_two().max(4)
}

fn table_stats(elements: usize) -> String {
    if elements == 0 {
        return "No stats available for empty dictionaries\n".into();
    }
    let size = redis_table_size(elements);
    format!("Hash table 0 stats (main hash table):\n table size: {size}\n number of elements: {elements}\n")
}

fn htstats(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let db = usize::try_from(args.i64()?).ok().and_then(|index| cx.server.data.keyspace().db(index));
    let db = db.ok_or(ReplyError::fixed("ERR Out of range database"))?;
    let text =
        format!("[Dictionary HT]\n{}[Expires HT]\n{}", table_stats(db.len()), table_stats(db.expires()));
    cx.reply.verbatim("txt", text.as_bytes());
    Ok(())
}

fn htstats_key(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let entry = entry(cx, args.bytes()?)?;
    let elements = match entry.value() {
        ValueRef::Object(object) if matches!(object.encoding_name(), "hashtable" | "skiplist") => {
            object.len()
        }
        _ => {
            return Err(ReplyError::fixed(
                "ERR The value stored at the specified key is not represented using an hash table",
            ));
        }
    };
    cx.reply.verbatim("txt", table_stats(elements).as_bytes());
    Ok(())
}

fn debug_help(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    help(
        cx,
        &[
            "AOF-FLUSH-SLEEP <microseconds>",
            "    Sleeps before each write of the append-only file.",
            "ASSERT, PANIC, SEGFAULT",
            "    Crashes the server.",
            "CHANGE-REPL-ID",
            "    Generates a new replication ID.",
            "CONFIG-REWRITE-FORCE-ALL",
            "    Rewrites the configuration file.",
            "DIGEST",
            "    Returns a digest of the whole dataset.",
            "DIGEST-VALUE <key> [<key> ...]",
            "    Returns the digests of values.",
            "CLOSE-CLUSTER-LINK-ON-PACKET-DROP <0|1>",
            "    Also closes the link of each bus message that is dropped.",
            "DROP-CLUSTER-PACKET-FILTER <type>",
            "    Drops bus messages of a type on arrival; -1 for none.",
            "ERROR <string>",
            "    Replies with an error.",
            "HTSTATS <dbid> [full], HTSTATS-KEY <key> [full]",
            "    Returns the sizes of hash tables.",
            "LOADAOF",
            "    Reloads the append-only file.",
            "LOG <message>",
            "    Writes to the log.",
            "OBJECT <key>",
            "    Returns details of how a value is stored.",
            "PAUSE-CRON <0|1>",
            "    Pauses or resumes periodic tasks.",
            "POPULATE <count> [<prefix>] [<size>]",
            "    Creates string keys.",
            "PROTOCOL <type>",
            "    Returns a sample value of a RESP type.",
            "RELOAD [MERGE] [NOFLUSH] [NOSAVE]",
            "    Saves the dataset and loads it again.",
            "REPLICATE <command>",
            "    Sends a command to replicas only.",
            "SET-ACTIVE-EXPIRE <0|1>",
            "    Disables or enables the removal of expired keys in the background.",
            "SET-SKIP-CHECKSUM-VALIDATION <0|1>",
            "    With 1, skips the validation of checksums.",
            "SLEEP <seconds>",
            "    Blocks the server for that time.",
            "STRINGMATCH-LEN <pattern> <string>",
            "    Checks whether a glob pattern matches.",
        ],
    )
}

pub(crate) const COMMANDS: &[CommandSpec] =
    &[row::server("debug", -2, flags!(ADMIN | NOSCRIPT | LOADING | STALE | PROTECTED | EXCLUSIVE), debug)
        .since("1.0.0")
        .internal()
        .summary("Runs testing tools, which DEBUG HELP lists.")
        .syntax("subcommand [arg...]")
        .complexity("Varies by subcommand.")];
