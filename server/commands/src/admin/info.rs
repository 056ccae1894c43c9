//! INFO: the node's [metrics](crate::metrics) as text, in sections.

mod text;

use crate::exec::Cx;
use crate::metrics::{
    MetricsContext, RequesterKind, clients, cluster, commands, keyspace, memory, migration, persistence,
};
use crate::metrics::{history, key_sizes, replication, search, sentinel, server, setup, stats, tls, users};
use config::Identity;
use protocol::ReplyError;
use session::SessionFlags;
use text::InfoWriter;

/// Determines which INFO requests include a section. The levels are cumulative: a request that includes all sections of
/// one level also includes those of later levels. Any section can be requested by name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SectionInclusion {
    ByName,
    /// Included by `INFO everything`.
    WithEverything,
    /// Included by `INFO all` and `INFO everything`.
    WithAll,
    ByDefault,
}

/// An INFO section: its names, the level at which it is included without being named, and the function that writes it.
struct InfoSection {
    names: &'static [&'static str],
    shown: SectionInclusion,
    title: &'static str,
    write: SectionWriter,
}

type SectionWriter = fn(&mut InfoWriter, &MetricsContext<'_>);

const fn section(
    names: &'static [&'static str],
    shown: SectionInclusion,
    title: &'static str,
    write: SectionWriter,
) -> InfoSection {
    InfoSection { names, shown, title, write }
}

#[rustfmt::skip]
const SECTIONS: &[InfoSection] = &[
    section(&["server"], SectionInclusion::ByDefault, "Server", |text, source| text.show([server::Process::read(source)])),
    section(&["clients"], SectionInclusion::ByDefault, "Clients", |text, source| text.show([clients::Clients::read(source)])),
    section(&["memory"], SectionInclusion::ByDefault, "Memory", |text, source| text.show([memory::Memory::read(source)])),
    section(&["persistence"], SectionInclusion::ByDefault, "Persistence", |text, source| text.show([persistence::Persistence::read(source)])),
    section(&["threads"], SectionInclusion::ByDefault, "Threads", |text, source| text.show(server::IoThread::all(source))),
    section(&["stats"], SectionInclusion::ByDefault, "Stats", |text, source| text.show([stats::Stats::read(source)])),
    section(&["replication"], SectionInclusion::ByDefault, "Replication", |text, source| text.show([replication::Replication::read(source)])),
    section(&["cpu"], SectionInclusion::ByDefault, "CPU", |text, _| text.show([server::Cpu::read()])),
    section(&["hotkeys"], SectionInclusion::WithAll, "Hotkeys", |text, source| text.show(clients::Hotkeys::of(source))),
    section(&["modules", "module_list"], SectionInclusion::ByDefault, "Modules", |text, _| text.modules()),
    section(&["search", "modules"], SectionInclusion::ByDefault, "Search", |text, source| text.show([search::Search::read(source)])),
    section(&["commandstats"], SectionInclusion::WithAll, "Commandstats", |text, source| text.show(commands::CommandCalls::all(source))),
    section(&["errorstats"], SectionInclusion::ByDefault, "Errorstats", |text, source| text.show(commands::Errors::all(source))),
    section(&["latencystats"], SectionInclusion::WithAll, "Latencystats", |text, source| text.show(commands::Latency::all(source))),
    section(&["cluster"], SectionInclusion::ByDefault, "Cluster", |text, source| text.show([cluster::Cluster::read(source)])),
    section(&["migration"], SectionInclusion::ByDefault, "Migration", |text, source| text.show(migration::Migration::of(source))),
    section(&["bus"], SectionInclusion::WithAll, "Bus", |text, source| text.show([cluster::Bus::read(source)])),
    section(&["tls"], SectionInclusion::WithAll, "TLS", |text, source| text.show([tls::Tls::read(source)])),
    section(&["keyspace"], SectionInclusion::ByDefault, "Keyspace", |text, source| text.show([keyspace::Keyspace::read(source)])),
    section(&["keysizes"], SectionInclusion::ByDefault, "Keysizes", |text, source| text.show(key_sizes::Distribution::all(source))),
    section(&["sentinel"], SectionInclusion::ByDefault, "Sentinel", |text, source| text.show(sentinel::Sentinel::of(source))),
    section(&["debug"], SectionInclusion::ByName, "Debug", |text, source| text.show([stats::EventLoop::read(source)])),
    section(&["history"], SectionInclusion::ByName, "History", |text, source| text.show(history::Sample::all(source))),
    section(&["dashboard"], SectionInclusion::ByName, "Dashboard", |text, source| text.show([history::Dashboard::read(source)])),
    section(&["setup"], SectionInclusion::ByName, "Setup", |text, source| text.show([setup::Setup::read(source)])),
    section(&["users"], SectionInclusion::WithEverything, "Users", |text, source| text.show(users::User::all(source))),
];

/// The sections available in Sentinel mode.
const SENTINEL_SECTIONS: [&str; 7] = ["server", "clients", "cpu", "stats", "sentinel", "dashboard", "setup"];

/// Renders the requested sections, or the default sections if none are requested.
pub(super) fn info<'a>(
    cx: &mut Cx<'_>,
    requested: impl Iterator<Item = &'a [u8]>,
) -> Result<String, ReplyError> {
    let requested = Vec::from_iter(requested);
    let is_requested = |name: &str| requested.iter().any(|word| word.eq_ignore_ascii_case(name.as_bytes()));
    let least = match () {
        () if is_requested("everything") => Some(SectionInclusion::WithEverything),
        () if is_requested("all") => Some(SectionInclusion::WithAll),
        () if requested.is_empty() || is_requested("default") => Some(SectionInclusion::ByDefault),
        () => None,
    };
    let has_indexes = cx.server.data.indexes().is_any();
    let is_valkey = cx.settings.identity == Identity::Valkey;
    let inclusion = |section: &InfoSection| match section.names[0] {
        "search" if !has_indexes => SectionInclusion::WithEverything,
        // Programs that are written for Valkey do not expect these sections.
        "threads" | "keysizes" if is_valkey => SectionInclusion::ByName,
        _ => section.shown,
    };
    let is_shown = |section: &&InfoSection| {
        section.names.iter().any(|name| is_requested(name))
            || least.is_some_and(|least| inclusion(section) >= least)
    };
    let shown = Vec::from_iter(SECTIONS.iter().filter(is_shown));
    if shown.iter().any(|section| matches!(section.names[0], "keyspace" | "keysizes")) {
        cx.stop_other_threads()?;
    }
    let reader =
        if cx.session.is(SessionFlags::SENTINEL) { RequesterKind::Sentinel } else { RequesterKind::Client };
    let source = MetricsContext {
        server: cx.server,
        settings: cx.settings,
        now_ms: cx.real_ms(),
        loading: cx.batch.loading,
        reader,
        used_bytes: os::memory::used_bytes(),
    };
    let mut text = InfoWriter::new();
    let exists = |section: &&InfoSection| match cx.server.sentinel {
        Some(_) => SENTINEL_SECTIONS.contains(&section.names[0]),
        None => {
            section.names[0] != "sentinel"
                && (section.names[0] != "migration" || cx.server.migrations.is_some())
        }
    };
    for section in shown.into_iter().filter(exists) {
        text.title(section.title);
        (section.write)(&mut text, &source);
    }
    Ok(text.finish())
}
