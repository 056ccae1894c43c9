//! PRESERVED-DATA, which lists and deletes the data files that this node has set aside.

use crate::common::help::help;
use crate::common::prelude::*;
use disk::FileRetention;

fn list(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let sets = cx.server.disk.preserved_sets();
    cx.reply.array(sets.len());
    for found in sets {
        let state = match found.set.retention {
            _ if found.set.is_marked => "marked",
            FileRetention::Superseded => "superseded",
            FileRetention::Unique => "unique",
        };
        cx.reply.map(5);
        ["id", &found.id, "state", state, "path"].into_iter().for_each(|word| cx.reply.text(word));
        cx.reply.bulk(found.path.as_os_str().as_encoded_bytes());
        cx.reply.text("bytes");
        cx.reply.integer(found.bytes as i64);
        cx.reply.text("age");
        cx.reply.integer((os::clock::now_ms() / 1000 - found.created_s).max(0));
    }
    Ok(())
}

fn delete(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let id = args.bytes()?;
    let found = cx.server.disk.preserved_sets().into_iter().find(|found| found.id.as_bytes() == id);
    match found.ok_or(ReplyError::fixed("ERR No preserved data has this ID"))? {
        found if found.set.is_marked => {
            return Err(ReplyError::fixed("ERR This data is marked for restoring"));
        }
        found => cx.server.disk.delete_preserved_set(found.id),
    }
    cx.reply.ok();
    Ok(())
}

fn preserved_data_help(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    help(
        cx,
        &[
            "LIST",
            "    Lists the directories in which this node has preserved data files.",
            "DELETE <id>",
            "    Deletes one of them in the background.",
        ],
    )
}

const SUBCOMMANDS: &[CommandSpec] = &[
    row::server("list", 2, flags!(ADMIN | NOSCRIPT | STALE | CHANGES_NOTHING), list)
        .since("8.2.0")
        .summary("Lists the directories of preserved data files.")
        .complexity("O(N) for N files."),
    row::server("delete", 3, flags!(ADMIN | NOSCRIPT | STALE), delete)
        .all_keys(key!(DELETE))
        .since("8.2.0")
        .summary("Deletes a directory of preserved data files in the background.")
        .complexity("O(N) for N files.")
        .syntax("id"),
    row::server("help", 2, flags!(LOADING | STALE), preserved_data_help)
        .since("8.2.0")
        .summary("Lists the subcommands.")
        .complexity("O(1)"),
];

pub(crate) const COMMANDS: &[CommandSpec] = &[row::container("preserved-data", flags!(), SUBCOMMANDS)
    .since("8.2.0")
    .summary("Manages the data files that a node has set aside.")];
