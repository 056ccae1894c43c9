//! Commands that replicate and persist state that not all servers support: Redis 8.8 stream state, field expiries,
//! search index definitions, and the marker of an unfinished backup restore.
//!
//! A server that does not know a command discards the enclosing transaction, and refuses to load an AOF that contains
//! it. All servers support EVAL, so these commands are *wrapped* in a one-line script that calls them and ignores
//! errors. Balas decodes these scripts into a [`WrappedCommand`], so replaying them needs no Lua and is unaffected by
//! `rename-command`.

use protocol::number::parse_u64;
use protocol::{ArgVec, Argv};

/// The maximum number of IDs or fields per wrapped command, because Lua's `unpack` handles only a few thousand values.
pub(crate) const IDS_MAX: usize = 1000;

/// A script that runs the command in ARGV and ignores errors.
const TRY: &[u8] = b"redis.pcall(unpack(ARGV))";
/// A script that runs a command, and then a fallback command if the first fails. ARGV holds the first command's
/// argument count (including its name), followed by both commands. The first command must reply with a number on
/// success.
const EITHER: &[u8] =
    b"local n=ARGV[1]+1 if type(redis.pcall(unpack(ARGV,2,n)))=='table' then redis.pcall(unpack(ARGV,n+1)) end";
/// A script that increments a stream's count of duplicate idempotent (`XADD ... IDMP`) messages by sending a message
/// again. It first records the message as already seen, so that XADD counts it as a duplicate instead of adding an
/// entry.
const REPEAT: &[u8] = b"if redis.pcall('XIDMPRECORD',KEYS[1],unpack(ARGV)).ok then \
    redis.pcall('XADD',KEYS[1],'IDMP',ARGV[1],ARGV[2],'*','','') end";

/// The commands that `TRY` and `EITHER` run. Each has one key, which is its first argument.
const WRAPPED: &[&str] = &[
    "HPEXPIREAT",
    "HPERSIST",
    "SPEXPIREAT",
    "SPERSIST",
    "XCFGSET",
    "XIDMPRECORD",
    "XNACK",
    "XCLAIM",
    "XTRIM",
    "XDEL",
];

const MERGE_CATALOG: &[u8] = b"FT._MERGE";

/// Returns the keyless command that merges an encoded [catalog](crate::index_catalog) of search indexes into the
/// server's catalog. An empty `catalog` clears the server's catalog instead.
pub fn merge_catalog(catalog: &[u8]) -> [&[u8]; 5] {
    [b"EVAL", TRY, b"0", MERGE_CATALOG, catalog]
}

/// Returns the command that marks a backup restore as unfinished and stores its metadata, `note`. If `note` is `None`,
/// the command marks the restore as finished.
pub fn restore_note(note: Option<&[u8]>) -> Vec<&[u8]> {
    let subcommand = if note.is_some() { b"SET" } else { b"END" };
    [&b"EVAL"[..], TRY, b"0", b"RESTORE-STATE", subcommand].into_iter().chain(note).collect()
}

/// The commands that a wrapper script would run. They access only the key passed to EVAL.
pub struct WrappedCommand {
    pub first: ArgVec,
    pub on_success: Option<ArgVec>,
    pub on_failure: Option<ArgVec>,
}

impl WrappedCommand {
    /// Decodes a wrapped command. Returns `None` if `argv` is not one of the forms that this module generates.
    pub fn of(argv: Argv<'_>) -> Option<WrappedCommand> {
        if argv.len() == 5 && argv.iter().eq(merge_catalog(argv.get(4)))
            || matches!(argv.len(), 5 | 6) && argv.iter().eq(restore_note(argv.iter().nth(5)))
        {
            return Some(WrappedCommand { first: argv.tail(3).into(), on_success: None, on_failure: None });
        }
        if argv.len() < 6 || !argv.name().eq_ignore_ascii_case(b"EVAL") || argv.get(2) != b"1" {
            return None;
        }
        let (key, args) = (argv.get(3), argv.tail(4));
        let checked = |command: Argv<'_>| {
            let is_known = |name: &&str| name.as_bytes() == command.name();
            (command.len() > 1 && WRAPPED.iter().any(is_known) && command.get(1) == key)
                .then(|| ArgVec::from(command))
        };
        match argv.get(1) {
            TRY => Some(WrappedCommand { first: checked(args)?, on_success: None, on_failure: None }),
            EITHER => {
                let both = args.tail(1);
                let len = parse_u64(args.get(0)).filter(|&len| len < both.len() as u64)? as usize;
                let on_failure = Some(checked(both.tail(len))?);
                Some(WrappedCommand { first: checked(both.head(len))?, on_success: None, on_failure })
            }
            REPEAT => {
                let record: [&[u8]; 2] = [b"XIDMPRECORD", key];
                let add: [&[u8]; 8] = [b"XADD", key, b"IDMP", args.get(0), args.get(1), b"*", b"", b""];
                let first = record.into_iter().chain(args.iter()).collect();
                Some(WrappedCommand { first, on_success: Some(add.into_iter().collect()), on_failure: None })
            }
            _ => None,
        }
    }
}

/// Builds wrapped commands for one key, and passes each to `emit`.
pub struct CommandWrapper<'k, F> {
    pub key: &'k [u8],
    pub emit: F,
}

impl<F: FnMut(&[&[u8]])> CommandWrapper<'_, F> {
    /// Emits HPEXPIREAT, HPERSIST, SPEXPIREAT or SPERSIST for `fields`, in batches. `head` holds the command name and
    /// the arguments before the field count.
    pub fn for_fields(&mut self, head: &[&[u8]], fields: &[&[u8]]) {
        for fields in fields.chunks(IDS_MAX) {
            self.attempt(&[head, &[fields.len().to_string().as_bytes()], fields].concat());
        }
    }

    pub(crate) fn attempt(&mut self, command: &[&[u8]]) {
        (self.emit)(&[&[b"EVAL", TRY, b"1", self.key], command].concat());
    }

    pub(crate) fn repeat(&mut self, producer: &[u8], idempotent_id: &[u8], entry: &[u8]) {
        (self.emit)(&[b"EVAL", REPEAT, b"1", self.key, producer, idempotent_id, entry]);
    }

    pub(crate) fn either(&mut self, new: &[&[u8]], old: &[&[u8]]) {
        (self.emit)(
            &[&[b"EVAL", EITHER, b"1", self.key, new.len().to_string().as_bytes()], new, old].concat(),
        );
    }
}
