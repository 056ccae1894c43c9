//! The databases that a selector allows: the rules `alldbs`, `resetdbs` and `db=0,1`.

use crate::error::RuleError;
use crate::selector::DenialReason;
use command_table::{Acl, CommandDefinition, DatabaseSpec, KeyFlags};
use protocol::Argv;
use protocol::number::parse_i64;
use std::collections::BTreeSet;

/// The database context for a permission check: the client's selected database and the number of databases.
#[derive(Clone, Copy, Debug)]
pub struct DatabaseContext {
    pub selected: usize,
    /// The number of databases. An out-of-range index passes the ACL check, and the handler reports the error.
    pub count: usize,
}

impl DatabaseContext {
    /// The scope for commands that use no database.
    pub const FIRST: DatabaseContext = DatabaseContext { selected: 0, count: 1 };
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AllowedDatabases {
    All,
    Only(BTreeSet<usize>),
}

impl AllowedDatabases {
    /// Parses the numbers after `db=`.
    pub fn parse(list: &[u8]) -> Result<AllowedDatabases, RuleError> {
        let number = |text: &[u8]| match String::from_utf8_lossy(text).parse::<i64>() {
            Ok(db) if (0..=i64::from(i32::MAX)).contains(&db) => Ok(db as usize),
            Ok(_) => Err(RuleError::DatabaseOutOfRange),
            Err(_) => Err(RuleError::Syntax),
        };
        list.split(|&byte| byte == b',').map(number).collect::<Result<_, _>>().map(AllowedDatabases::Only)
    }

    /// Returns the rule as ACL GETUSER shows it. It is empty if no database is allowed.
    pub fn describe(&self) -> String {
        match self {
            AllowedDatabases::All => "alldbs".to_owned(),
            AllowedDatabases::Only(allowed) if allowed.is_empty() => String::new(),
            AllowedDatabases::Only(allowed) => {
                format!("db={}", allowed.iter().map(usize::to_string).collect::<Vec<_>>().join(","))
            }
        }
    }

    /// Returns the rule to write to an ACL or configuration file. `alldbs` is omitted: it is the default, and neither
    /// Redis nor Valkey before 9.1 can parse it.
    pub(crate) fn saved_rule(&self) -> String {
        match self {
            AllowedDatabases::All => String::new(),
            AllowedDatabases::Only(allowed) if allowed.is_empty() => "resetdbs".to_owned(),
            AllowedDatabases::Only(_) => self.describe(),
        }
    }

    pub(crate) fn contains(&self, db: usize) -> bool {
        match self {
            AllowedDatabases::All => true,
            AllowedDatabases::Only(allowed) => allowed.contains(&db),
        }
    }

    /// Checks that every database used by the command is allowed.
    pub fn check(
        &self,
        spec: &CommandDefinition,
        argv: Argv<'_>,
        scope: DatabaseContext,
    ) -> Result<(), DenialReason> {
        let AllowedDatabases::Only(allowed) = self else { return Ok(()) };
        let is_denied = |&at: &usize| {
            let db = parse_i64(argv.get(at)).and_then(|db| usize::try_from(db).ok());
            db.is_some_and(|db| db < scope.count && !allowed.contains(&db))
        };
        if let Some(at) = (1..argv.len()).filter(|&at| spec.names_database(argv, at)).find(is_denied) {
            return Err(DenialReason::Database(Some(at)));
        }
        let is_allowed = match spec.databases {
            DatabaseSpec::All => (0..scope.count).all(|db| allowed.contains(&db)),
            DatabaseSpec::First => allowed.contains(&0),
            _ => !uses_selected(spec, argv) || allowed.contains(&scope.selected),
        };
        if is_allowed { Ok(()) } else { Err(DenialReason::Database(None)) }
    }
}

fn uses_selected(spec: &CommandDefinition, argv: Argv<'_>) -> bool {
    // EXEC has keys only if it has arguments.
    let has_keys = argv.len() > 1 && spec.keys.iter().any(|keys| !keys.flags.contains(KeyFlags::NOT_KEY));
    let uses_data = spec.acl_categories().intersects(Acl::KEYSPACE | Acl::READ | Acl::WRITE);
    has_keys || uses_data && spec.databases == DatabaseSpec::Selected
}
