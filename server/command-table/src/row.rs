//! Command declarations. Each command is declared by one `CommandRow` in a table next to its handler. COMMAND output, ACL
//! categories, routing, pre-execution checks and password redaction are all derived from that row.

use crate::docs::{CommandDocs, CommandTip, Deprecation};
use crate::secrets::SecretArgs;
use crate::spec::{
    Acl, ChannelSpec, CommandDefinition, CommandGroup, DatabaseSpec, Flags, KeyFinder, KeyFlags, KeyFlagsFn,
    KeySpec,
};

/// A command's declaration. Every row must set [`CommandRow::since`], [`CommandRow::summary`] and [`CommandRow::complexity`].
pub struct CommandRow<H: Copy + 'static> {
    pub spec: CommandDefinition,
    pub docs: CommandDocs,
    pub handler: H,
    pub subcommands: &'static [CommandRow<H>],
}

impl<H: Copy + 'static> CommandRow<H> {
    pub const fn new(
        group: CommandGroup,
        name: &'static str,
        arity: i32,
        flags: Flags,
        handler: H,
    ) -> CommandRow<H> {
        let spec = CommandDefinition {
            name,
            arity,
            extra_option: None,
            flags,
            keys: &[],
            finder: None,
            finds_all: false,
            variable_flags: None,
            all_keys: None,
            channels: None,
            databases: DatabaseSpec::Selected,
            acl: Acl::empty(),
            group,
            secrets: SecretArgs::None,
        };
        CommandRow { spec, docs: CommandDocs::BLANK, handler, subcommands: &[] }
    }

    pub const fn extra_option(mut self, word: &'static str) -> CommandRow<H> {
        self.spec.extra_option = Some(word);
        self
    }

    pub const fn keys(mut self, keys: &'static [KeySpec]) -> CommandRow<H> {
        self.spec.keys = keys;
        self
    }

    /// Sets the function that computes the actual flags of keys marked `VARIABLE_FLAGS`.
    pub const fn variable_flags(mut self, of_call: KeyFlagsFn) -> CommandRow<H> {
        self.spec.variable_flags = Some(of_call);
        self
    }

    /// Sets a function to find any keys that the key specs cannot describe.
    pub const fn finder(mut self, finder: KeyFinder) -> CommandRow<H> {
        self.spec.finder = Some(finder);
        self
    }

    /// Like [`CommandRow::finder`], but `finder` reports all of the command's keys. The key specs are then used only in
    /// COMMAND output.
    pub const fn finder_of_all(mut self, finder: KeyFinder) -> CommandRow<H> {
        self.spec.finds_all = true;
        self.finder(finder)
    }

    /// Declares that the command can access arbitrary keys without naming them, as node-to-node commands do. `flags`
    /// describes the kind of access.
    pub const fn all_keys(mut self, flags: KeyFlags) -> CommandRow<H> {
        self.spec.all_keys = Some(flags);
        self
    }

    pub const fn channels(mut self, channels: ChannelSpec) -> CommandRow<H> {
        self.spec.channels = Some(channels);
        self
    }

    pub const fn databases(mut self, databases: DatabaseSpec) -> CommandRow<H> {
        self.spec.databases = databases;
        self
    }

    /// Replaces the ACL categories. Categories implied by the flags are added automatically, unless `acl` contains
    /// `SEARCH`.
    pub const fn acl(mut self, acl: Acl) -> CommandRow<H> {
        self.spec.acl = acl;
        self
    }

    pub const fn secrets(mut self, secrets: SecretArgs) -> CommandRow<H> {
        self.spec.secrets = secrets;
        self
    }

    pub const fn subcommands(mut self, subcommands: &'static [CommandRow<H>]) -> CommandRow<H> {
        self.subcommands = subcommands;
        self
    }

    /// Sets the Redis version that introduced the command.
    pub const fn since(mut self, version: &'static str) -> CommandRow<H> {
        self.docs.since = version;
        self
    }

    pub const fn deprecated(mut self, since: &'static str, replaced_by: &'static str) -> CommandRow<H> {
        self.docs.deprecated = Some(Deprecation { since, replaced_by });
        self
    }

    /// Marks a command for the server's own use.
    pub const fn internal(mut self) -> CommandRow<H> {
        self.docs.is_internal = true;
        self
    }

    pub const fn summary(mut self, summary: &'static str) -> CommandRow<H> {
        self.docs.summary = summary;
        self
    }

    /// Sets the time complexity of Balas' implementation, assuming the encoding used for large values.
    pub const fn complexity(mut self, complexity: &'static str) -> CommandRow<H> {
        self.docs.complexity = Some(complexity);
        self
    }

    /// Declares that the command has no meaningful time complexity, like MONITOR. Use it instead of
    /// [`CommandRow::complexity`].
    pub const fn without_complexity(mut self) -> CommandRow<H> {
        self.docs.complexity = None;
        self
    }

    /// Sets the argument syntax, in the notation of `server/commands/src/admin/introspection/syntax.rs`.
    pub const fn syntax(mut self, syntax: &'static str) -> CommandRow<H> {
        self.docs.syntax = syntax;
        self
    }

    pub const fn tips(mut self, tips: &'static [CommandTip]) -> CommandRow<H> {
        self.docs.tips = tips;
        self
    }

    /// Panics with the name of the first command or subcommand that lacks a required part. In a const context, this is
    /// a compile error.
    pub const fn assert_complete(mut rows: &[CommandRow<H>]) {
        while let [CommandRow { spec, docs, subcommands, .. }, rest @ ..] = rows {
            assert!(!docs.since.is_empty(), "{}", spec.name); // The row needs `since`.
            assert!(!docs.summary.is_empty(), "{}", spec.name); // The row needs `summary`.
            let has_complexity = !matches!(docs.complexity, Some(text) if text.is_empty());
            assert!(has_complexity, "{}", spec.name); // The row needs `complexity`.
            let mut keys = spec.keys;
            while let [KeySpec { flags, .. }, others @ ..] = keys {
                let needs_right = flags.intersects(KeyFlags::WRITING.union(KeyFlags::ACCESS));
                // A key spec that modifies its keys must also have an operation flag, such as `UPDATE`, for ACL checks.
                assert!(needs_right || !flags.intersects(KeyFlags::CHANGING), "{}", spec.name);
                keys = others;
            }
            CommandRow::assert_complete(subcommands);
            rows = rest;
        }
    }
}
