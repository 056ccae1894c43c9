//! The pages of the commands: an index, and one page for each group.

use super::entries::{self, Entry};
use super::{code_list, notation};
use crate::project::docs::anchor;
use command_table::{Acl, Command, CommandGroup, CommandTable, Flags, ProcessMode};
use protocol::Module;
use std::collections::BTreeMap;
use std::sync::LazyLock;

const INTRODUCTION: &str = "\
# Commands

These pages describe the syntax, options, reply and ACL categories of every command. Commands that are not in Redis 7.2 also have
an example. In `balas cli`, `help NAME` shows the syntax.
[Compatibility](../compatibility.md) lists unsupported features and the differences from Redis and Valkey.

## Notation

| form | meaning |
|---|---|
| `WORD` | a keyword, in upper or lower case |
| `name` | a value that you supply |
| `[A]`, `[A \\| B]` | an optional part, or at most one of several |
| `(A \\| B)` | exactly one of several |
| `a [a ...]`, `(A b) ...` | one or more times |
| `[A b] ...` | zero or more times |

Replies are described for the default `server-identity redis`. With RESP2, a *map* is a flat array of alternating names and values,
a *set* is an array, a *double* is a string, and a *boolean* is 1 or 0. *Pairs* are two-element arrays with RESP3, and one flat array
with RESP2. Most commands treat a missing key as an empty value, but most JSON and consumer group commands require the key to exist.

The examples use RESP2 and start with an empty database. `…` marks omitted output, and `<name>` stands for a value that varies, such as an ID.
";

const ABOUT_SEARCH: &str = "\
Start with the [search guide](../../tasks/search.md). Other pages cover [index behavior](../search.md), the
[query language and scorers](../queries.md), and [aggregation steps, reducers and expressions](../queries.md#aggregations).

`nargs` is the number of arguments in the list that follows, including keywords: `PREFIX 1 item:`, `RETURN 3 $.a AS a`, or
`VECTOR HNSW 6 TYPE FLOAT32 DIM 384 DISTANCE_METRIC COSINE`.";

const ABOUT_SKETCHES: &str = "See [which sketch to use](../sketches.md). Except for Cuckoo filters, a sketch must be created before its first use.";

/// Returns the title of a command's group, the name of its file, and its introduction.
fn page_of(command: &Command) -> (&'static str, &'static str, &'static str) {
    let (group, is_in) = (command.spec.group, |category| command.spec.acl_categories().contains(category));
    let (title, about) = match group {
        CommandGroup::Array => (
            "Array",
            "An array holds strings at indexes from 0 to 2⁶⁴−2. Gaps need no memory, and removing an element does not move the others.\n\
             Each array also has a cursor for appending. An index or length above 2⁶³−1 is returned as a big number, which is a string in RESP2.\n\n\
             Arrays need Redis 8.8 or Balas 0.6.0. While a replica without them is connected, a command that would create one fails.\n\
             Redis 8.0 to 8.6 cannot be told from 8.8, so such a replica causes only a warning in the log.",
        ),
        CommandGroup::Bitmap => (
            "Bitmap",
            "A bitmap is a [string](string.md) whose bits are addressed individually. Offset 0 is the most significant bit of the first byte.",
        ),
        CommandGroup::Cluster => (
            "Cluster",
            "The [cluster](../../tasks/cluster.md) and [resharding](../../tasks/resharding.md) tools send most of these commands for you.",
        ),
        CommandGroup::Connection => {
            ("Connection", "See also [clients](../../start/clients.md) and their [limits](../limits.md).")
        }
        CommandGroup::Generic => (
            "Key",
            "These commands are not specific to one data type. SCAN also has a\n\
             [USAGE option](../../internals/memory-usage.md#scan-with-usage) for `balas memory`.",
        ),
        CommandGroup::Geo => ("Geo", "Positions are stored in a [sorted set](sorted-set.md)."),
        CommandGroup::Hash => {
            ("Hash", "A hash maps fields to values. Each field can have its own time to live.")
        }
        CommandGroup::Hyperloglog => {
            ("HyperLogLog", "A HyperLogLog estimates the number of distinct elements.")
        }
        CommandGroup::List => (
            "List",
            "A list is an ordered sequence of strings. Its head is the left end, and its tail is the right end.",
        ),
        CommandGroup::PathHash => (
            "Path hash",
            "A path hash stores a small hash at each of many *paths*, and finds paths by prefix. Use one for routing tables, or to find the\n\
             longest cached prefix of a text. A path is any string, including the empty one. Prefixes are compared by bytes, so `/a` is a prefix\n\
             of `/ab`. A path exists while it has fields, and fields cannot expire.\n\n\
             Path hashes need Valkey 9.2 or a Balas release after 0.7.0. While a replica without them is connected, a command that would create one\n\
             fails. Redis cannot load [a file that has one](../compatibility.md#file-formats).",
        ),
        CommandGroup::Pubsub => (
            "Pub/Sub",
            "In a cluster, messages on a regular channel reach all nodes, while those on a shard channel stay within one shard.",
        ),
        CommandGroup::Scripting => (
            "Scripting",
            "Scripts and functions are written in Lua. Some can [run in parallel](../configuration.md#io-threads).",
        ),
        CommandGroup::Sentinel => (
            "Sentinel",
            "These commands are available only on a [Sentinel](../../tasks/sentinel.md). For its settings, see the [Sentinel directives](../directives.md#sentinel).",
        ),
        CommandGroup::Server => (
            "Server",
            "See also [directives](../directives.md), [ACL rules](../../tasks/security.md#acl-permissions) and [monitoring](../../tasks/monitoring.md).",
        ),
        CommandGroup::Set => ("Set", "A set is an unordered collection of unique strings."),
        CommandGroup::SortedSet => ("Sorted set", "A sorted set orders its members by their scores."),
        CommandGroup::Stream => ("Stream", "A stream is a log of entries, which consumer groups can share."),
        CommandGroup::String => ("String", "A string holds arbitrary bytes or a number."),
        CommandGroup::Transactions => {
            ("Transaction", "A transaction runs several commands as one atomic step.")
        }
        CommandGroup::Module(_) if is_in(Acl::CUCKOO) => return ("Cuckoo filter", "cuckoo", ABOUT_SKETCHES),
        CommandGroup::Module(_) if is_in(Acl::CMS) => {
            return ("Count-Min sketch", "count-min", ABOUT_SKETCHES);
        }
        CommandGroup::Module(_) if is_in(Acl::TOPK) => return ("Top-K", "top-k", ABOUT_SKETCHES),
        CommandGroup::Module(_) if is_in(Acl::TDIGEST) => return ("T-digest", "t-digest", ABOUT_SKETCHES),
        CommandGroup::Module(Module::Bloom) => {
            return (
                "Bloom filter",
                "bloom",
                "See also [Bloom filters in Balas](../types.md#bloom-filters).",
            );
        }
        CommandGroup::Module(Module::Json) => {
            return (
                "JSON",
                "json",
                "A path that starts with `$` can match any number of values, and most commands then return one result per match. With a\n\
 legacy path, which has no `$`, they return a single result. An omitted path is the legacy path of the root.\n\
 See also [JSON in Balas](../types.md#json).",
            );
        }
        CommandGroup::Module(Module::TimeSeries) => {
            return (
                "Time series",
                "time-series",
                "See [time series](../time-series.md) for compaction, clusters, memory and the differences from Redis.",
            );
        }
        CommandGroup::Module(Module::VectorSet) => {
            return (
                "Vector set",
                "vector-set",
                "See [vector sets](../vector-sets.md) for filters, memory and the differences from Redis.",
            );
        }
        CommandGroup::Module(Module::Search) => return ("Search", "search", ABOUT_SEARCH),
    };
    (title, group.into_str(), about)
}

/// Returns the commands and subcommands of a server and of a Sentinel, by names such as `CONFIG GET`.
pub(super) fn all() -> BTreeMap<String, &'static Command> {
    static TABLES: LazyLock<[CommandTable; 2]> = LazyLock::new(|| {
        commands::register();
        [ProcessMode::Sentinel, ProcessMode::Server].map(|mode| CommandTable::new(mode, &[]))
    });
    TABLES.iter().flat_map(CommandTable::each).map(|command| (name_of(command), command)).collect()
}

fn name_of(command: &Command) -> String {
    command.full_name.to_uppercase().replace('|', " ")
}

/// Whether the command cannot be called without a subcommand.
pub(super) fn is_container(command: &Command) -> bool {
    !command.subcommands.is_empty() && command.spec.arity < -1
}

pub(super) fn pages() -> Vec<(String, String)> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for command in all().into_values() {
        groups.entry(page_of(command)).or_default().push(command);
    }
    let mut index = format!("{INTRODUCTION}\n## Groups\n\n| group | commands |\n|---|---|\n");
    let (mut pages, entries) = (Vec::new(), entries::load());
    for ((title, file, about), commands) in groups {
        let file = format!("{file}.md");
        let outermost = commands.iter().copied().filter(|command| !command.is_subcommand());
        index += &format!("| [{title}]({file}) | {} |\n", links(&file, outermost));
        let mut page = format!(
            "# {title} commands\n\n{about}\n\nSee the [notation](README.md#notation) for syntax, replies and examples.\n"
        );
        page.extend(commands.into_iter().map(|command| section(command, entries.get(&name_of(command)))));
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

fn section(command: &Command, entry: Option<&Entry>) -> String {
    let (name, docs) = (name_of(command), command.docs);
    let level = if command.is_subcommand() { "###" } else { "##" };
    let mut text = format!("\n{level} {name}\n\n{}\n", docs.summary);
    if !is_container(command) {
        let categories = command.spec.acl_categories().iter_names();
        let categories = code_list(categories.map(|(name, _)| format!("@{}", name.to_lowercase())));
        // A star would begin an emphasis.
        let complexity = docs.complexity.map(|text| text.trim_end_matches('.').replace('*', "\\*"));
        let complexity = complexity.map_or(String::new(), |text| format!("Time complexity: {text}.\n\n"));
        text += &format!(
            "\nSyntax:\n\n```text\n{}\n```\n\n{}\n\n{complexity}ACL categories: {categories}.",
            notation::text_of(&name, docs.syntax),
            entry.map(Entry::text).unwrap_or_default()
        );
        let notes = [
            (
                command.has(Flags::SENTINEL) && !command.has(Flags::ONLY_SENTINEL),
                " Also available on a Sentinel.",
            ),
            (docs.deprecated.is_some(), " Deprecated in Redis."),
            (docs.is_internal, " For internal use."),
            (docs.syntax.contains("nargs"), " [`nargs` counts the arguments that follow](#search-commands)."),
        ];
        text.extend(notes.into_iter().filter_map(|(applies, note)| applies.then_some(note)));
        text.push('\n');
    }
    if !command.subcommands.is_empty() {
        text += &format!("\nSubcommands: {}.\n", links("", command.subcommands.iter()));
    }
    text
}
