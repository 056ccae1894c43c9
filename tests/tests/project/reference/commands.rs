//! The pages of the commands: an index, and one page for each group.

use super::{code_list, notation};
use crate::project::docs::anchor;
use command_table::{Command, CommandTable, Flags, Group, Mode};
use protocol::Module;
use std::collections::BTreeMap;
use std::sync::LazyLock;

const INTRODUCTION: &str = "\
# Commands

These pages have the syntax and the ACL categories of every command. In `balas cli`, `help NAME` shows the syntax too.
[Compatibility](../compatibility.md) lists what Balas lacks, and [deviations](../deviations.md) where it behaves differently.

## Notation

| form | meaning |
|---|---|
| `WORD` | a keyword, in upper or lower case |
| `name` | a value that you supply |
| `[A]`, `[A \\| B]` | an optional part, or at most one of several |
| `(A \\| B)` | exactly one of several |
| `a [a ...]`, `(A b) ...` | one or more times |
| `[A b] ...` | any number of times |
";

const ABOUT_SEARCH: &str = "\
[Search](../../tasks/search.md) has examples.
[Search indexes](../search.md) explains the options of an index, [queries](../queries.md) the query language and the scorers, and
[aggregations](../aggregations.md) the steps, reducers and expressions.

`nargs` is the number of the arguments that follow in its list, including keywords: `PREFIX 1 item:`, `RETURN 3 $.a AS a`, or
`VECTOR HNSW 6 TYPE FLOAT32 DIM 384 DISTANCE_METRIC COSINE`. In a schema, `identifier` is a field of a hash, or a JSON path.
Of the options of a vector, M and the EF options need HNSW, those from GRAPH_MAX_DEGREE to COMPRESSION need SVS-VAMANA, and EPSILON
needs one of the two. The `matcher` of PHONETIC is `dm:en`, `dm:fr`, `dm:pt` or `dm:es`.";

/// Returns the title of a group, the name of its file, and its introduction.
fn page_of(group: Group) -> (&'static str, &'static str, &'static str) {
    let (title, about) = match group {
        Group::Bitmap => ("Bitmap", "A bitmap is a [string](string.md) whose bits are addressed one by one."),
        Group::Cluster => (
            "Cluster",
            "The tools for [a cluster](../../tasks/cluster.md) and for [resharding](../../tasks/resharding.md) send most of these for you.",
        ),
        Group::Connection => {
            ("Connection", "See also [clients](../../start/clients.md) and their [limits](../limits.md).")
        }
        Group::Generic => (
            "Key",
            "These commands are not tied to one type of value. For `balas memory`, SCAN also has\n\
             [the option USAGE](../../internals/memory-usage.md#scan-with-usage).",
        ),
        Group::Geo => ("Geo", "Positions are stored in a [sorted set](sorted-set.md)."),
        Group::Hash => ("Hash", "A hash maps fields to values. Each field can expire by itself."),
        Group::Hyperloglog => ("HyperLogLog", "A HyperLogLog estimates the number of distinct elements."),
        Group::List => ("List", "A list keeps elements in the order in which you place them."),
        Group::Pubsub => {
            ("Pub/Sub", "In a cluster, a channel reaches all nodes, and a shard channel one shard.")
        }
        Group::Scripting => (
            "Scripting",
            "Scripts and functions are in Lua. Some can [run in parallel](../configuration.md#io-threads).",
        ),
        Group::Sentinel => (
            "Sentinel",
            "Only [a Sentinel](../../tasks/sentinel.md) has these commands. Its settings are among the [directives](../directives.md#sentinel).",
        ),
        Group::Server => (
            "Server",
            "See also [directives](../directives.md), [ACL rules](../acl.md) and [monitoring](../../tasks/monitoring.md).",
        ),
        Group::Set => ("Set", "A set has distinct members without an order."),
        Group::SortedSet => ("Sorted set", "A sorted set orders its members by their scores."),
        Group::Stream => ("Stream", "A stream is a log of entries, which groups of consumers can share."),
        Group::String => ("String", "A string holds any bytes, or a number."),
        Group::Transactions => ("Transaction", "A transaction runs several commands as one atomic step."),
        Group::Module(Module::Bloom) => {
            return (
                "Bloom filter",
                "bloom",
                "See also [Bloom filters in Balas](../types.md#bloom-filters).",
            );
        }
        Group::Module(Module::Json) => {
            return ("JSON", "json", "See also [JSON in Balas](../types.md#json).");
        }
        Group::Module(Module::Search) => return ("Search", "search", ABOUT_SEARCH),
    };
    (title, group.into_str(), about)
}

/// Returns the commands and subcommands of a server and of a Sentinel, by names such as `CONFIG GET`.
pub(super) fn all() -> BTreeMap<String, &'static Command> {
    static TABLES: LazyLock<[CommandTable; 2]> = LazyLock::new(|| {
        commands::register();
        [Mode::Sentinel, Mode::Server].map(|mode| CommandTable::new(mode, &[]))
    });
    TABLES.iter().flat_map(CommandTable::each).map(|command| (name_of(command), command)).collect()
}

fn name_of(command: &Command) -> String {
    command.full_name.to_uppercase().replace('|', " ")
}

/// Whether the command cannot be called without a subcommand.
fn is_container(command: &Command) -> bool {
    !command.subcommands.is_empty() && command.spec.arity < -1
}

pub(super) fn pages() -> Vec<(String, String)> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for command in all().into_values() {
        groups.entry(page_of(command.spec.group)).or_default().push(command);
    }
    let mut index = format!("{INTRODUCTION}\n## Groups\n\n| group | commands |\n|---|---|\n");
    let mut pages = Vec::new();
    for ((title, file, about), commands) in groups {
        let file = format!("{file}.md");
        let outermost = commands.iter().copied().filter(|command| !command.is_subcommand());
        index += &format!("| [{title}]({file}) | {} |\n", links(&file, outermost));
        let mut page = format!(
            "# {title} commands\n\n{about}\n\nThe index explains [the notation](README.md#notation).\n"
        );
        page.extend(commands.into_iter().map(section));
        pages.push((format!("commands/{file}"), page));
    }
    pages.push(("commands/README.md".into(), index));
    pages
}

fn links<'a>(file: &str, commands: impl Iterator<Item = &'a Command>) -> String {
    let link = |command: &Command| {
        format!("[{}]({file}#{})", command.spec.name.to_uppercase(), anchor(&name_of(command)))
    };
    let mut commands = Vec::from_iter(commands);
    commands.sort_by_key(|command| name_of(command));
    Vec::from_iter(commands.into_iter().map(link)).join(", ")
}

fn section(command: &Command) -> String {
    let (name, docs) = (name_of(command), command.docs);
    let level = if command.is_subcommand() { "###" } else { "##" };
    let mut text = format!("\n{level} {name}\n\n{}\n", docs.summary);
    if !is_container(command) {
        let categories = command.spec.acl_categories().iter_names();
        let categories = code_list(categories.map(|(name, _)| format!("@{}", name.to_lowercase())));
        text += &format!(
            "\nSyntax:\n\n```text\n{}\n```\n\nACL categories: {categories}.",
            notation::text_of(&name, docs.syntax)
        );
        let notes = [
            (command.has(Flags::SENTINEL) && !command.has(Flags::ONLY_SENTINEL), " Also on a Sentinel."),
            (docs.deprecated.is_some(), " Deprecated in Redis."),
            (docs.is_internal, " Not meant for applications."),
            (docs.syntax.contains("nargs"), " [`nargs` counts the words of its list](#search-commands)."),
        ];
        text.extend(notes.into_iter().filter_map(|(applies, note)| applies.then_some(note)));
        text.push('\n');
    }
    if !command.subcommands.is_empty() {
        text += &format!("\nSubcommands: {}.\n", links("", command.subcommands.iter()));
    }
    text
}
