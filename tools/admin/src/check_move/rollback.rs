//! `--to`: asks a node what keeps Redis or Valkey from replacing it.

use super::inspect::{MoveCheckReport, Severity};
use crate::args::CheckMoveArgs;
use client::{Client, ClientError, InfoReply, Value, printable};
use common::table::plural;
use std::collections::BTreeMap;
use survey::NodeRole;

pub(super) const NEXT_STEP: &str = "\
Not checked: newer options of older commands, what scripts and functions call, and modules. 'balas record' and \
'balas replay' check those.
Next: take a backup, and follow \"Rollback to Redis or Valkey\" in docs/tasks/migrating.md.";

/// The most keys that are shown for one problem, except in JSON.
const SHOWN_KEYS: usize = 100;

pub(super) fn inspect(
    client: &mut Client,
    role: NodeRole,
    args: &CheckMoveArgs,
    report: &mut MoveCheckReport,
) -> Result<(), ClientError> {
    let info = InfoReply::parse(&client.call(&["INFO"])?.text());
    if !info.is_balas() {
        let (program, to) = (info.program().unwrap_or_default(), args.to.as_deref().unwrap_or_default());
        if !program.to_ascii_lowercase().replace(' ', "-").starts_with(&format!("{to}.")) {
            report.add(Severity::Unknown, format!("it runs {program}, which is neither Balas nor {to}"));
        }
        return Ok(());
    }
    let target = Vec::from_iter(args.to.iter().chain(&args.with_module).map(String::as_str));
    let findings = client.call(&[&["MOVE-CHECK", "NODE"], &target[..]].concat())?;
    findings.items().iter().map(finding_of).for_each(|(severity, text)| report.add(severity, text));
    for (db, _) in info.databases().filter(|_| role == NodeRole::Master) {
        client.call(&["SELECT", &db.to_string()])?;
        let shown_max = if args.json { usize::MAX } else { SHOWN_KEYS };
        for ((severity, text), (count, mut names)) in scan(client, &target, shown_max)? {
            names.sort_unstable();
            names.extend((count > names.len()).then(|| "and more, which --json lists".to_owned()));
            let (keys, names) = (plural(count, "key"), names.join(", "));
            report.add(severity, format!("keys that {text}. Database {db} has {keys}: {names}"));
        }
    }
    Ok(())
}

/// The number of keys with each finding, and some of their names.
type KeysByFinding = BTreeMap<(Severity, String), (usize, Vec<String>)>;

fn scan(client: &mut Client, target: &[&str], shown_max: usize) -> Result<KeysByFinding, ClientError> {
    let (mut keys, mut cursor) = (KeysByFinding::new(), "0".to_owned());
    loop {
        let page = client.call(&[&["MOVE-CHECK", "KEYS", &cursor], target].concat())?;
        let [next, found] = page.items() else {
            return Err(ClientError::Reply("invalid reply to MOVE-CHECK".into()));
        };
        for item in found.items() {
            let (count, names) = keys.entry(finding_of(item)).or_default();
            *count += 1;
            let key = item.items().get(2).and_then(Value::bytes).filter(|_| names.len() < shown_max);
            names.extend(key.map(|key| format!("'{}'", printable(key))));
        }
        cursor = next.text();
        if cursor == "0" {
            return Ok(keys);
        }
    }
}

fn finding_of(item: &Value) -> (Severity, String) {
    let text = |at: usize| item.items().get(at).map(Value::text).unwrap_or_default();
    let severity = match text(0).as_str() {
        "blocker" => Severity::Blocker,
        "note" => Severity::Note,
        _ => Severity::Unknown,
    };
    (severity, text(1))
}
