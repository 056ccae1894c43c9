//! The Server, Threads and CPU sections of INFO.

use super::MetricsContext;
use super::values::Decimal;
use config::{Identity, Settings};
use os::{clock, identity, limits, supervised};
use stats::ThreadStats;
use std::path::Path;
use std::sync::LazyLock;

pub(super) static OS: LazyLock<String> = LazyLock::new(limits::operating_system);
static EXECUTABLE: LazyLock<String> = LazyLock::new(|| text_of(std::env::current_exe().ok().as_deref()));
pub(super) const BUILD_ID: &str = "0000000000000000";

metrics! {
    /// The Server section.
    pub struct Process(source: &MetricsContext<'_>) with {
        let MetricsContext { server, settings, now_ms, .. } = source;
        let is_valkey = settings.identity == Identity::Valkey;
    } {
        redis_version: &'static str = identity::version_of(Identity::Redis);
        server_name: Option<&'static str> = is_valkey.then(|| settings.identity.name());
        valkey_version: Option<&'static str> = is_valkey.then_some(os::VALKEY_VERSION);
        valkey_release_stage: Option<&'static str> = is_valkey.then_some("ga");
        redis_git_sha1: &'static str = "00000000";
        redis_git_dirty: bool = false;
        redis_build_id: &'static str = BUILD_ID;
        redis_mode: &'static str = server.config.mode_name();
        server_mode: Option<&'static str> = (identity::in_replies() == Identity::Valkey).then_some(redis_mode);
        os: &'static str = &OS;
        arch_bits: u32 = usize::BITS;
        monotonic_clock: &'static str = "POSIX clock_gettime";
        multiplexing_api: &'static str = os::MULTIPLEXING_API;
        atomicvar_api: &'static str = "c11-builtin";
        gcc_version: &'static str = "0.0.0";
        /// The process ID.
        process_id: u32 = std::process::id() => gauge("redis_process_id");
        process_supervised: &'static str = supervised::manager().into_str();
        run_id: String = server.run_id.clone();
        tcp_port: u16 = client_port(settings);
        server_time_usec: i64 = clock::now_micros();
        /// The time since startup.
        uptime_in_seconds: i64 = (now_ms - server.started_ms) / 1000 => gauge("redis_uptime_in_seconds");
        uptime_in_days: i64 = uptime_in_seconds / 86_400;
        /// The Unix time at which the process started.
        start_time: i64 = server.started_ms / 1000 => gauge("redis_start_time_seconds").not_in_info();
        shutdown_in_milliseconds: Option<i64> = server.shutdown.left_ms();
        /// How many times per second periodic tasks run.
        hz: u64 = settings.hz => gauge("redis_hz");
        /// The hz setting.
        configured_hz: u64 = settings.hz => gauge("redis_configured_hz");
        lru_clock: i64 = ((now_ms + os::data_clock::offset_ms()) / 1000) & 0xff_ffff;
        test_clock_offset_ms: Option<i64> = config::test_clock::directory().map(|_| os::data_clock::offset_ms());
        executable: &'static str = &EXECUTABLE;
        config_file: String = text_of(server.config.file.as_deref());
        /// Whether several threads run commands.
        io_threads_active: bool = server.gate.threads() > 1 => gauge("redis_io_threads_active");
        /// Active IO threads. With `io-threads auto`, the number varies with the load.
        io_threads_in_use: usize = server.gate.threads() => gauge("balas_io_threads_in_use");
        /// Whether `io-threads` is `auto`. CONFIG GET shows a number for it.
        io_threads_auto: bool = settings.io_threads.is_auto => gauge("balas_io_threads_auto");
        availability_zone: String = settings.availability_zone.clone();
        listeners: Vec<Listener> = Listener::all(settings);
        balas_version: &'static str = os::BALAS_VERSION;
    }

    pub struct Listener(index: usize, kind: &'static str, addresses: &[String], tcp_port: Option<u16>) {
        #[serde(skip)]
        number: usize = index => plain().names_line("listener");
        name: &'static str = kind;
        bind: Vec<String> = addresses.to_vec();
        port: Option<u16> = tcp_port;
    }

    pub struct IoThread(index: usize, stats: &ThreadStats) {
        thread: usize = index => label("thread").names_line("io_thread_");
        /// The connections that an IO thread serves.
        clients: u64 = stats.clients.get() => gauge("balas_io_thread_clients");
        /// An IO thread's reads from client sockets.
        reads: u64 = stats.reads.get() => counter("balas_io_thread_reads_total");
        /// An IO thread's writes to client sockets.
        writes: u64 = stats.writes.get() => counter("balas_io_thread_writes_total");
    }

    pub struct Cpu() with {
        let own = limits::cpu_of_process();
        let children = limits::cpu_of_children();
        let thread = limits::cpu_of_main_thread();
    } {
        /// System CPU time used by the process.
        used_cpu_sys: Decimal<6> = Decimal(own.system) => counter("redis_cpu_sys_seconds_total");
        /// User CPU time used by the process.
        used_cpu_user: Decimal<6> = Decimal(own.user) => counter("redis_cpu_user_seconds_total");
        /// System CPU time used by child processes.
        used_cpu_sys_children: Decimal<6> = Decimal(children.system) => counter("redis_cpu_sys_children_seconds_total");
        /// User CPU time used by child processes.
        used_cpu_user_children: Decimal<6> = Decimal(children.user) => counter("redis_cpu_user_children_seconds_total");
        /// System CPU time used by the first IO thread.
        used_cpu_sys_main_thread: Decimal<6> = Decimal(thread.system) => counter("redis_cpu_sys_main_thread_seconds_total");
        /// User CPU time used by the first IO thread.
        used_cpu_user_main_thread: Decimal<6> = Decimal(thread.user) => counter("redis_cpu_user_main_thread_seconds_total");
    }
}

impl IoThread {
    /// Returns the IO threads that are in use.
    pub fn all(source: &MetricsContext<'_>) -> Vec<IoThread> {
        let threads = source.server.stats.io_threads().into_iter().take(source.server.gate.threads());
        threads.enumerate().map(|(index, stats)| IoThread::read(index, &stats)).collect()
    }
}

impl Listener {
    fn all(settings: &Settings) -> Vec<Listener> {
        let mut all = Vec::new();
        for (kind, port) in [("tcp", settings.port), ("tls", settings.tls.port)] {
            if port != 0 {
                all.push(Listener::read(all.len(), kind, &settings.bind, Some(port)));
            }
        }
        if !settings.unixsocket.is_empty() {
            all.push(Listener::read(all.len(), "unix", std::slice::from_ref(&settings.unixsocket), None));
        }
        all
    }
}

pub(super) fn client_port(settings: &Settings) -> u16 {
    if settings.port != 0 { settings.port } else { settings.tls.port }
}

fn text_of(path: Option<&Path>) -> String {
    path.map(|path| path.to_string_lossy().into_owned()).unwrap_or_default()
}
