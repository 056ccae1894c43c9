//! The page of the directives of a server and of a Sentinel.

use super::code_list;
use config::{Directive, DirectiveSupport, Identity, Param, ParamCompatibility, ParamKind};
use std::collections::BTreeMap;

pub(super) fn page() -> String {
    let mut all = Vec::from_iter(config::directives());
    all.sort_by_key(|directive| directive.param.name);
    format!(
        "\
# Directives

This page lists the configuration directives for [servers](#server) and [Sentinels](#sentinel), and those that [have no effect](#without-effect).
[Configuration](configuration.md) explains the file format, including `include` and `user`.

A size is a number of bytes with an optional unit: `k`, `m` and `g` are powers of 1000, and `kb`, `mb` and `gb` are powers of 1024.

## Only in Balas

`CONFIG GET *` omits most of these directives, so request them by name.

{own}.

## Different from Redis

These directives differ from Redis or Valkey in their default or their effect.

{changed}.

## Server
{sections}
## Sentinel

`sentinel monitor MASTER HOST PORT QUORUM` makes [a Sentinel](../tasks/sentinel.md) monitor a master under the name `MASTER`. The quorum
is the number of Sentinels that must agree that the master is down. `sentinel rename-command MASTER OLD NEW` declares that a command is
renamed on the monitored servers. The Sentinel also stores its own state in the file.

### Settings of one master

Write `sentinel DIRECTIVE MASTER VALUE`, or use SENTINEL SET.

{per_master}
### Settings for all masters

Write `sentinel DIRECTIVE VALUE`. SENTINEL CONFIG SET can change all of them except `deny-scripts-reconfig`.

{global}
## Without effect

Balas accepts these directives but ignores them. It logs a warning if you change one from its default.

| directives | reason |
|---|---|
{with_warning}
These are harmless, so they are ignored without a warning:

| directives | reason |
|---|---|
{harmless}
These are accepted only with their defaults, because ignoring them would lose data:

| directive | instead |
|---|---|
{refused}",
        own = links(&all, ParamCompatibility::Balas),
        changed = links(&all, ParamCompatibility::Changed),
        sections = String::from_iter(all.iter().filter(|one| one.effect == DirectiveSupport::Applied).map(section)),
        per_master = sentinel_table(sentinel::MasterOptions::directives()),
        global = sentinel_table(sentinel::GlobalOptions::directives()),
        with_warning = rows_by_reason(&all, DirectiveSupport::IgnoredWithWarning),
        harmless = rows_by_reason(&all, DirectiveSupport::Ignored),
        refused = rows_by_reason(&all, DirectiveSupport::Refused),
    )
}

fn links(all: &[Directive], relation: ParamCompatibility) -> String {
    let chosen = all.iter().filter(|directive| directive.param.relation == relation);
    Vec::from_iter(chosen.map(|directive| format!("[`{0}`](#{0})", directive.param.name))).join(",\n")
}

fn section(Directive { param, description, .. }: &Directive) -> String {
    let mut text = format!("\n### {}\n\n{description}", param.name);
    if param.relation == ParamCompatibility::Balas {
        text += " Only in Balas.";
    }
    let [usual, in_valkey] = [Identity::Redis, Identity::Valkey].map(|identity| default(param, identity));
    text += &format!("\n\n- Default: `{usual}`");
    if in_valkey != usual {
        text += &format!(", or `{in_valkey}` with `server-identity valkey`");
    }
    text.extend(values(param).map(|values| format!("\n- Values: {values}")));
    text.extend(param.alias.map(|alias| format!("\n- Alias: `{alias}`")));
    let changeable = match (param.flags.immutable, param.flags.protected) {
        (true, _) => "no",
        (false, true) => "only with `enable-protected-configs`",
        (false, false) => "yes",
    };
    text + &format!("\n- CONFIG SET: {changeable}\n")
}

fn default(param: &Param, identity: Identity) -> String {
    let text = param.default_of(identity).to_text(param);
    match param.kind {
        ParamKind::Memory(..) => size(text.parse().expect("a number")),
        _ if text.is_empty() => "\"\"".into(),
        _ => text,
    }
}

/// Returns `None` for a directive with a syntax of its own, which its description explains.
fn values(param: &Param) -> Option<String> {
    let range = |min, max, show: fn(i64) -> String| match param.supported.unwrap_or((min, max)) {
        (min, i64::MAX) => format!("of at least {}", show(min)),
        (min, max) => format!("from {} to {}", show(min), show(max)),
    };
    Some(match param.kind {
        ParamKind::Bool(others) => code_list(["yes", "no"].iter().chain(others)),
        ParamKind::Choice(words) => code_list(words),
        ParamKind::Int(min, max) => format!("an integer {}", range(min, max, |n| n.to_string())),
        ParamKind::Octal(min, max) => format!("an octal number {}", range(min, max, |n| format!("{n:o}"))),
        ParamKind::Bytes | ParamKind::Memory(0, i64::MAX) => "a size".into(),
        ParamKind::Memory(min, max) => format!("a size {}", range(min, max, size)),
        ParamKind::BytesOrShare => "a size, or a percentage of the memory available to the process".into(),
        ParamKind::MemoryOrPercent(..) => "a size, or a percentage of `maxmemory`".into(),
        ParamKind::Text => "text".into(),
        ParamKind::Custom(_) => return None,
    })
}

fn size(bytes: i64) -> String {
    let units = [("gb", 1 << 30), ("mb", 1 << 20), ("kb", 1 << 10)];
    let (unit, factor) =
        units.into_iter().find(|(_, factor)| bytes > 0 && bytes % factor == 0).unwrap_or(("", 1));
    format!("{}{unit}", bytes / factor)
}

fn rows_by_reason(all: &[Directive], effect: DirectiveSupport) -> String {
    let mut names = BTreeMap::<_, Vec<_>>::new();
    for Directive { param, description, .. } in all.iter().filter(|directive| directive.effect == effect) {
        names.entry(description).or_default().extend([param.name].into_iter().chain(param.alias));
    }
    names.into_iter().map(|(reason, names)| format!("| {} | {reason} |\n", code_list(names))).collect()
}

fn sentinel_table(directives: impl Iterator<Item = sentinel::DirectiveDoc>) -> String {
    let rows = directives
        .map(|row| format!("| `{}` | {} | {} |\n", row.name, code_list(row.default), row.description));
    format!("| directive | default | meaning |\n|---|---|---|\n{}", String::from_iter(rows))
}
