//! Finds the keys, libraries, indexes and data files that a target could not load.

use super::target::Target;
use super::{Finding, Severity, lacking_commands};
use command_table::Flags;
use keyspace::{Entry, Type};
use node::Server;
use persistence::rdb::{BLESSED, DialectFeature, depends_on_reader, library};
use persistence::{Dialect, ServerFamily};
use protocol::{DataType, Module};

/// Checks everything except the keys.
pub(super) fn findings(server: &Server, target: &Target) -> Vec<Finding> {
    let settings = server.settings();
    let mut found = Vec::new();
    let libraries = server.scripts.libraries.current();
    for rejected in libraries.iter().filter(|it| !target.is_valkey() && library::uses_server_global(&it.body))
    {
        let name = rejected.name.escape_ascii();
        found.push(Finding::blocker(format!(
            "the function library '{name}' uses the global 'server', which {target} lacks: write 'redis' instead, and \
             run 'balas change load-library'"
        )));
    }
    for index in server.data.indexes().current().iter() {
        let problem =
            format!("{target} does not load the index '{}'", index.definition.name().escape_ascii());
        found.push(match target.has_module(Module::Search) {
            true => Finding(Severity::Note, format!("{problem}: create it there with FT.CREATE")),
            false => Finding::blocker(format!(
                "{problem}: {}",
                target.remedy(Some(Module::Search), "run FT.DROPINDEX")
            )),
        });
    }
    let own = server.disk.saves().dialect().get(&settings);
    if !target.dialect().reads(own) {
        found.push(Finding::blocker(format!(
            "files are written for {}: {}",
            own.server(),
            dialect_remedy(target)
        )));
    }
    if settings.aof_enabled && !is_aof_known_to_load(server, own, target) {
        found.push(Finding::blocker(format!(
            "the AOF may still have data or commands that {target} lacks: resolve the other blockers, and then run \
             CONFIG RESETSTAT and BGREWRITEAOF on each node"
        )));
    }
    if settings.has_journal() {
        let text = format!(
            "{target} has no journal, so a crash loses the writes since the last snapshot: set appendonly first"
        );
        found.push(Finding(Severity::Note, text));
    }
    if settings.maxmemory_bytes > 0 {
        let text = format!(
            "{target} can need more memory for the same keys: check a replica against maxmemory first"
        );
        found.push(Finding(Severity::Note, text));
    }
    found
}

fn dialect_remedy(target: &Target) -> String {
    let name = target.dialect().name();
    format!(
        "run 'balas change set rdb-dialect {name}', BGSAVE on each node, and 'balas change unset rdb-dialect'"
    )
}

/// Whether the target can load the base file, and the statistics cover the commands after it.
fn is_aof_known_to_load(server: &Server, own: Dialect, target: &Target) -> bool {
    let aof = server.disk.aof();
    let is_complete =
        !aof.is_rewriting() && !aof.last_rewrite_failed.load(std::sync::atomic::Ordering::Relaxed);
    server.disk.saves().dialect().aof_base().filter(|_| is_complete).is_some_and(|base| {
        let [chosen, needed] = base.dialects;
        chosen == own
            && target.dialect().reads(needed)
            && base.types.iter().all(|&of| has_type(target, of))
            && (target.is_valkey() || !base.has_valkey_library)
            && !lacking_commands(server, target).any(|command| command.has(Flags::WRITE))
    })
}

fn has_type(target: &Target, of: DataType) -> bool {
    let info = of.info();
    let has_code = match info.module {
        Some(module) => target.has_module(module),
        None => target.has("command", &info.probe.to_ascii_lowercase()),
    };
    has_code && (info.is_in_valkey || !target.is_valkey())
}

/// Checks keys. Each finding continues the words "keys that".
pub(super) struct KeyJudge<'t> {
    target: &'t Target,
    lacking_types: Vec<DataType>,
    lacks_database: bool,
    /// The dialect of this node's files, and the fork whose formats it uses where that dialect has none.
    own: Dialect,
    fork: ServerFamily,
}

impl<'t> KeyJudge<'t> {
    pub(super) fn new(server: &Server, target: &'t Target, is_further_database: bool) -> KeyJudge<'t> {
        let settings = server.settings();
        KeyJudge {
            target,
            lacking_types: DataType::ALL.iter().copied().filter(|&of| !has_type(target, of)).collect(),
            lacks_database: is_further_database
                && settings.cluster_enabled
                && !target.has("directive", "cluster-databases"),
            own: server.disk.saves().dialect().get(&settings),
            fork: server.disk.saves().dialect().fork(&settings),
        }
    }

    pub(super) fn findings(&self, entry: &Entry) -> Vec<Finding> {
        let (target, of) = (self.target, entry.type_of().data_type());
        let mut found = Vec::new();
        if self.lacks_database {
            found.push(Finding::blocker(format!(
                "are in a database that a cluster of {target} lacks: MOVE them to database 0"
            )));
        }
        if self.lacking_types.contains(&of) {
            let info = of.info();
            let remedy = target
                .remedy(info.module.filter(|_| info.is_in_valkey || !target.is_valkey()), "delete them");
            found.push(Finding::blocker(format!("are {}, which {target} lacks: {remedy}", info.title)));
            return found;
        }
        found.extend(entry.is_blessed().then(|| self.check_feature(&BLESSED, "run BLESS CLEAR")).flatten());
        if entry.type_of() == Type::String {
            return found;
        }
        let value = entry.value();
        let remedy = match entry.type_of() {
            Type::Hash => "remove the TTLs with HPERSIST",
            Type::Set => "remove the TTLs with SPERSIST",
            _ => "delete them",
        };
        found.extend(DialectFeature::of(&value).and_then(|feature| self.check_feature(feature, remedy)));
        if self.own.backlens() != target.dialect().backlens() && depends_on_reader(&value) {
            found.push(Finding::blocker(format!(
                "have values that {target} encodes differently: {}",
                dialect_remedy(target)
            )));
        }
        found
    }

    fn check_feature(&self, feature: &DialectFeature, remedy: &str) -> Option<Finding> {
        let (target, what) = (self.target, feature.what());
        match (feature.is_in(target.dialect()), feature.fits(target.dialect())) {
            (true, _) => {
                let written = self.own.or_newer([feature].into_iter().collect(), self.fork);
                (!target.dialect().reads(written) || !feature.is_in(written)).then(|| {
                    Finding::blocker(format!(
                        "have {what}, in a format that {target} lacks: {}",
                        dialect_remedy(target)
                    ))
                })
            }
            (false, true) => Some(Finding(Severity::Note, format!("have {what}, which {target} drops"))),
            (false, false) => Some(Finding::blocker(format!("have {what}, which {target} lacks: {remedy}"))),
        }
    }
}
