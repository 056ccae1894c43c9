//! Commands for whole databases.

use crate::common::prelude::*;
use protocol::number::parse_i64;

fn dbsize(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    cx.stop_other_threads()?;
    let count = cx.keys.count();
    cx.reply.integer(count as i64);
    Ok(())
}

/// Empties databases. They are freed in the background with ASYNC, or if they are large and SYNC is not given.
fn flush(cx: &mut Cx<'_>, args: &mut Args<'_>, dbs: std::ops::Range<usize>) -> HandlerResult {
    let sync = args.flag("SYNC");
    let in_background = !sync && args.flag("ASYNC");
    args.finish()?;
    if let Some(migrations) = &cx.server.migrations {
        migrations.note_flush(None);
    }
    // Flushing database 0 also drops the search indexes, except in cluster mode, where they still cover keys on other
    // shards.
    if dbs.contains(&0) && cx.server.cluster.is_none() {
        cx.server.data.indexes().clear();
    }
    for db in dbs {
        let emptied = cx.server.data.keyspace().db(db).expect("a database in range");
        cx.keys.count_changes(emptied.len() as u64);
        let tables = cx.keys.take_all(cx.proof(), db);
        if in_background {
            store::lazyfree::drop_tables_in_background(tables);
        } else if !sync {
            store::lazyfree::drop_tables(tables);
        }
    }
    cx.server.data.keyspace().forget_dictionary_if_empty();
    cx.reply.ok();
    Ok(())
}

fn flushdb(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let db = cx.keys.db();
    flush(cx, args, db..db + 1)
}

fn flushall(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    flush(cx, args, 0..cx.settings.databases)?;
    cx.server.disk.snapshots().cancel_save();
    cx.server.replication.all_flushed(cx.keys.changes() > 0);
    let has_saved = !cx.settings.save.is_empty() && !cx.session.must_obey() && {
        // Save an empty snapshot, so that a restart does not load the flushed data.
        cx.keys.unlock();
        cx.server.disk.save(cx.proof()).is_ok()
    };
    if has_saved {
        cx.keys.effects().note_saved();
    } else {
        cx.keys.count_changes(1);
    }
    Ok(())
}

fn swapdb(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    if cx.settings.cluster_enabled {
        return Err(ReplyError::of(ErrorKind::Database, "ERR SWAPDB is not allowed in cluster mode"));
    }
    let index = |text, error| {
        let n = parse_i64(text).and_then(|n| i32::try_from(n).ok());
        n.ok_or(ReplyError::fixed(error))
    };
    let first = index(args.bytes()?, "ERR invalid first DB index")?;
    let second = index(args.bytes()?, "ERR invalid second DB index")?;
    let within = |n| usize::try_from(n).ok().filter(|&n| n < cx.settings.databases);
    let (Some(first), Some(second)) = (within(first), within(second)) else {
        return Err(ReplyError::DB_OUT_OF_RANGE);
    };
    cx.keys.swap(cx.proof(), first, second);
    cx.keys.count_changes(1);
    cx.reply.ok();
    Ok(())
}

pub(crate) const COMMANDS: &[CommandSpec] = &[
    row::server("dbsize", 1, flags!(READONLY | FAST | COUNTS_KEYS), dbsize)
        .acl(acl!(KEYSPACE))
        .since("1.0.0")
        .summary("Returns the key count of the selected database.")
        .complexity("O(1)")
        .tips(&[CommandTip::ToAllShards, CommandTip::SumOfReplies]),
    row::server("flushall", -1, flags!(WRITE | EXCLUSIVE | ALWAYS_PROPAGATED), flushall)
        .databases(DatabaseSpec::All)
        .acl(acl!(KEYSPACE | DANGEROUS))
        .since("1.0.0")
        .summary("Deletes all keys in all databases.")
        .complexity(
            "O(N) to free N keys, which a background thread does for a large dataset unless SYNC is given. \
             With save rules, it also writes an empty snapshot.",
        )
        .syntax("[flush-type(ASYNC@4.0.0|SYNC@6.2.0)]")
        .tips(&[CommandTip::ToAllShards, CommandTip::AllMustSucceed]),
    row::server("flushdb", -1, flags!(WRITE | EXCLUSIVE | ALWAYS_PROPAGATED), flushdb)
        .acl(acl!(KEYSPACE | DANGEROUS))
        .since("1.0.0")
        .summary("Deletes all keys in the selected database.")
        .complexity(
            "O(N) to free N keys, which a background thread does for a large database unless SYNC is given.",
        )
        .syntax("[flush-type(ASYNC@4.0.0|SYNC@6.2.0)]")
        .tips(&[CommandTip::ToAllShards, CommandTip::AllMustSucceed]),
    row::server("swapdb", 3, flags!(WRITE | FAST | EXCLUSIVE), swapdb)
        .databases(DatabaseSpec::Arguments(&[1, 2]))
        .acl(acl!(KEYSPACE | DANGEROUS))
        .since("4.0.0")
        .summary("Swaps two databases.")
        .complexity("Whole tables are swapped, so only watched keys and blocked clients add to the time.")
        .syntax("index1:integer index2:integer"),
];
