//! The table of all commands.

use crate::docs::CommandDocs;
use crate::row::CommandRow;
use crate::spec::{CommandDefinition, Flags};
use foldhash::HashMap;
use persistence::aof::wrapped::WrappedCommand;
use protocol::Argv;
use std::sync::OnceLock;

/// A command or subcommand, with the data derived from its `CommandRow` declaration.
pub struct Command {
    pub spec: &'static CommandDefinition,
    pub docs: &'static CommandDocs,
    /// The name that clients use, after applying `rename-command`.
    pub name: Box<str>,
    /// The original name. A subcommand includes its container, as in `config|get`.
    pub full_name: String,
    /// The index in per-command statistics.
    pub id: usize,
    pub subcommands: Vec<Command>,
    /// The only key is argument 1. This is the case for most commands.
    pub one_key_first: bool,
    /// The parent command, if this is a subcommand.
    pub container: Option<&'static CommandDefinition>,
    /// The name packed into an integer by [`fold`], if it consists of at most eight letters.
    folded: Option<u64>,
}

/// Packs a name of up to eight letters into a case-insensitive integer key.
#[inline]
fn fold(name: &[u8]) -> Option<u64> {
    const CASE: u8 = 0x20;
    let folded = |folded, byte: &u8| folded << 8 | u64::from(byte | CASE);
    (name.len() <= 8).then(|| name.iter().fold(0, folded))
}

impl Command {
    fn new(
        entry: &RowMetadata,
        container: Option<&'static CommandDefinition>,
        next_id: &mut usize,
    ) -> Command {
        use super::spec::{BeginSearch, FindKeys, KeyFlags};
        let spec = entry.spec;
        let full_name =
            container.map_or(spec.name.to_owned(), |container| format!("{}|{}", container.name, spec.name));
        let id = *next_id;
        *next_id += 1;
        let subcommands =
            entry.subcommands.iter().map(|sub| Command::new(sub, Some(spec), next_id)).collect();
        let one_key_first = spec.finder.is_none()
            && matches!(spec.keys, [key] if key.begin == BeginSearch::Index(1)
            && matches!(key.find, FindKeys::Range { last: 0, .. }) && !key.flags.contains(KeyFlags::NOT_KEY));
        let mut command = Command {
            spec,
            docs: entry.docs,
            name: Box::default(),
            full_name,
            id,
            subcommands,
            one_key_first,
            container,
            folded: None,
        };
        command.rename(spec.name);
        command
    }

    fn rename(&mut self, name: &str) {
        let has_letters_only = name.bytes().all(|byte| byte.is_ascii_alphabetic());
        self.folded = if has_letters_only { fold(name.as_bytes()) } else { None };
        self.name = name.into();
    }

    /// Whether clients call this command by `name`. False for subcommands.
    #[inline]
    pub fn is_called(&self, name: &[u8]) -> bool {
        if self.is_subcommand() {
            return false;
        }
        match self.folded {
            Some(folded) => fold(name) == Some(folded),
            None => self.name.as_bytes().eq_ignore_ascii_case(name),
        }
    }

    #[inline]
    pub fn is_subcommand(&self) -> bool {
        self.container.is_some()
    }

    #[inline]
    pub fn has(&self, flags: Flags) -> bool {
        self.spec.flags.contains(flags)
    }

    pub fn subcommand(&self, name: &[u8]) -> Option<&Command> {
        self.subcommands.iter().find(|sub| sub.spec.name.as_bytes().eq_ignore_ascii_case(name))
    }
}

pub struct CommandTable {
    by_name: HashMap<Box<[u8]>, usize>,
    /// Indexes into `commands`, keyed by the name as packed by [`fold`]. This is faster than `by_name`, and covers most
    /// commands.
    by_folded: HashMap<u64, usize>,
    commands: Vec<Command>,
    count: usize,
}

/// The maximum length of a command name that can be looked up without allocating. Only `rename-command` can create
/// longer names.
pub const SHORT_NAME_MAX: usize = 32;

/// Whether the process is a server or a Sentinel, which determines the available commands.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum ProcessMode {
    #[default]
    Server,
    Sentinel,
}

impl ProcessMode {
    fn has(self, command: &Command) -> bool {
        match self {
            ProcessMode::Server => !command.has(Flags::ONLY_SENTINEL),
            ProcessMode::Sentinel => command.has(Flags::SENTINEL),
        }
    }
}

impl CommandTable {
    pub fn new(mode: ProcessMode, renames: &[CommandRename]) -> CommandTable {
        let mut count = 0;
        let mut commands: Vec<Command> =
            registered().iter().map(|entry| Command::new(entry, None, &mut count)).collect();
        commands.retain_mut(|command| {
            command.subcommands.retain(|subcommand| mode.has(subcommand));
            mode.has(command)
        });
        for (old, new) in renames {
            if let Some(command) = commands.iter_mut().find(|command| command.spec.name == old) {
                command.rename(new);
            }
        }
        let named = commands.iter().enumerate().filter(|(_, command)| !command.name.is_empty());
        let by_folded = named.clone().filter_map(|(i, command)| Some((command.folded?, i))).collect();
        let by_name = named.map(|(i, command)| (Box::from(command.name.as_bytes()), i)).collect();
        CommandTable { by_name, by_folded, commands, count }
    }

    /// Finds a command by the name that clients use.
    #[inline]
    pub fn find(&self, name: &[u8]) -> Option<&Command> {
        if let Some(folded) = fold(name)
            && let Some(&i) = self.by_folded.get(&folded)
        {
            return Some(&self.commands[i]);
        }
        self.find_by_name(name)
    }

    /// Finds the command or subcommand for these arguments.
    pub fn resolve(&self, argv: Argv<'_>) -> Option<&Command> {
        let command = self.find(argv.name())?;
        if command.subcommands.is_empty() || argv.len() < 2 {
            Some(command)
        } else {
            command.subcommand(argv.get(1))
        }
    }

    fn find_by_name(&self, name: &[u8]) -> Option<&Command> {
        let mut lower = [0; SHORT_NAME_MAX];
        let Some(lower) = lower.get_mut(..name.len()) else {
            return self.by_name.get(&*name.to_ascii_lowercase()).map(|&i| &self.commands[i]);
        };
        lower.copy_from_slice(name);
        lower.make_ascii_lowercase();
        self.by_name.get(&*lower).map(|&i| &self.commands[i])
    }

    /// Finds a command by its original name.
    pub fn original(&self, name: &[u8]) -> Option<&Command> {
        self.commands.iter().find(|command| command.spec.name.as_bytes().eq_ignore_ascii_case(name))
    }

    /// Finds a command from the AOF or the replication stream by its original name. Servers propagate DEL, SELECT and
    /// others under their original names regardless of `rename-command`.
    ///
    /// Returns `None` for commands that run scripts or make administrative changes, because no server propagates them.
    /// The exception is an EVAL that Balas generates to wrap a command that other servers may not know.
    ///
    /// Redis propagates its search module's writes as `_FT.…`. These names resolve to `FT.…`.
    #[cold]
    pub fn find_logged(&self, argv: Argv<'_>) -> Option<&Command> {
        let name = argv.name();
        if name.get(..4).is_some_and(|start| start.eq_ignore_ascii_case(b"_ft.")) {
            return self.original(&name[1..]).filter(|command| command.has(Flags::WRITE));
        }
        let command = self.original(name)?;
        let called =
            if argv.len() > 1 { command.subcommand(argv.get(1)).unwrap_or(command) } else { command };
        let is_hidden =
            called.has(Flags::RUNS_SCRIPT) || called.has(Flags::ADMIN) && !called.has(Flags::CHANGES_NOTHING);
        (!is_hidden || WrappedCommand::of(argv).is_some()).then_some(command)
    }

    /// Finds a command by its full name, like `config|get`.
    pub fn find_full(&self, name: &[u8]) -> Option<&Command> {
        match name.iter().position(|&b| b == b'|') {
            None => self.find(name),
            Some(bar) => self.find(&name[..bar])?.subcommand(&name[bar + 1..]),
        }
    }

    /// Returns all enabled commands, without subcommands.
    pub fn iter(&self) -> impl Iterator<Item = &Command> {
        self.commands.iter().filter(|command| !command.name.is_empty())
    }

    /// Returns the number of IDs ([`Command::id`]), including commands that are unavailable in this mode.
    pub fn id_count(&self) -> usize {
        self.count
    }

    /// Returns all commands and subcommands, including those that `rename-command` has disabled.
    pub fn each(&self) -> impl Iterator<Item = &Command> {
        self.commands.iter().flat_map(|command| std::iter::once(command).chain(command.subcommands.iter()))
    }
}

/// A row of a command table without its handler.
struct RowMetadata {
    spec: &'static CommandDefinition,
    docs: &'static CommandDocs,
    subcommands: Vec<RowMetadata>,
}

impl RowMetadata {
    fn of<H: Copy>(row: &'static CommandRow<H>) -> RowMetadata {
        RowMetadata {
            spec: &row.spec,
            docs: &row.docs,
            subcommands: row.subcommands.iter().map(RowMetadata::of).collect(),
        }
    }
}

static REGISTERED: OnceLock<Vec<RowMetadata>> = OnceLock::new();

fn registered() -> &'static [RowMetadata] {
    REGISTERED.get().expect("the commands are registered when the process starts")
}

/// Registers all commands. Each gets its position as its [`Command::id`], with subcommands numbered right after their
/// container.
///
/// Requires: called before [`table`].
pub fn register<H: Copy>(families: &[&'static [CommandRow<H>]]) {
    REGISTERED
        .get_or_init(|| families.iter().flat_map(|family| family.iter()).map(RowMetadata::of).collect());
}

/// A `rename-command` directive: the old and new names, in lowercase. An empty new name disables the command.
type CommandRename = (String, String);

/// The mode and the `rename-command` entries, stored by [`prepare`] until the table is built.
static CHANGES: OnceLock<(ProcessMode, Vec<CommandRename>)> = OnceLock::new();

/// Returns the command table.
pub fn table() -> &'static CommandTable {
    static TABLE: OnceLock<CommandTable> = OnceLock::new();
    TABLE.get_or_init(|| match CHANGES.get() {
        Some((mode, renames)) => CommandTable::new(*mode, renames),
        None => CommandTable::new(ProcessMode::default(), &[]),
    })
}

/// Returns the table of a Sentinel that shares its process with a server, and so cannot use [`table`].
pub fn sentinel_table() -> &'static CommandTable {
    static TABLE: OnceLock<CommandTable> = OnceLock::new();
    TABLE.get_or_init(|| CommandTable::new(ProcessMode::Sentinel, &[]))
}

/// Sets the mode and the renames that the command table will be built with.
///
/// Requires: [`check_renames`] has accepted the names. Called once, before [`table`].
pub fn prepare(mode: ProcessMode, renames: &[CommandRename]) -> Result<(), String> {
    CHANGES.set((mode, renames.to_vec())).map_err(|_| "rename-command comes too late".to_owned())
}

/// Whether `name` is the original, lowercase name of a command.
pub fn is_command(name: &str) -> bool {
    registered().iter().any(|entry| entry.spec.name == name)
}

/// Checks that `renames` can be applied in order. All names must be lowercase.
pub fn check_renames(renames: &[CommandRename]) -> Result<(), String> {
    for (i, (old, new)) in renames.iter().enumerate() {
        if !is_command(old) || renames[..i].iter().any(|(other, _)| other == old) {
            return Err("No such command in rename-command".into());
        }
        let freed = renames[..i].iter().any(|(other, _)| other == new);
        let taken = is_command(new) && !freed || renames[..i].iter().any(|(_, other)| other == new);
        if !new.is_empty() && taken {
            return Err("Target command name already exists".into());
        }
    }
    Ok(())
}
