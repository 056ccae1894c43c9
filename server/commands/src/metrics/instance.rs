//! Metrics that describe the node and its configuration. INFO does not show them.

use super::MetricsContext;
use super::server::{BUILD_ID, OS, client_port};
use config::{BufferLimit, Identity};
use os::identity;

metrics! {
    pub struct Instance(source: &MetricsContext<'_>) {
        /// Always 1. If the node is down, this metric is absent, and the Prometheus `up` metric is 0.
        #[serde(skip)]
        up: u8 = 1 => gauge("redis_up");
        /// Whether a script has been running for longer than busy-reply-threshold.
        script_busy: bool = source.server.data.busy().is_any() => gauge("balas_script_busy");
        #[serde(skip)]
        description: Description = Description::read(source);
        #[serde(skip)]
        version: &'static str = os::BALAS_VERSION => label("version");
        /// Always 1. The label is the Balas version.
        #[serde(skip)]
        build: u8 = 1 => gauge("balas_build_info");
    }

    /// Text fields from other sections, exported as Prometheus labels.
    pub struct Description(source: &MetricsContext<'_>) with {
        let MetricsContext { server, settings, .. } = source;
        let has_data = server.sentinel.is_none();
        let is_valkey = settings.identity == Identity::Valkey;
    } {
        role: Option<&'static str> = has_data.then(|| if server.data.is_replica() { "slave" } else { "master" })
            => label("role");
        redis_version: &'static str = identity::version_of(Identity::Redis) => label("redis_version");
        redis_build_id: &'static str = BUILD_ID => label("redis_build_id");
        redis_mode: &'static str = server.config.mode_name() => label("redis_mode");
        os: &'static str = &OS => label("os");
        maxmemory_policy: Option<&'static str> = has_data.then(|| settings.maxmemory_policy.name())
            => label("maxmemory_policy");
        tcp_port: u16 = client_port(settings) => label("tcp_port");
        run_id: String = server.run_id.clone() => label("run_id");
        process_id: u32 = std::process::id() => label("process_id");
        master_replid: Option<String> = has_data.then(|| server.data.history().ids().replid) => label("master_replid");
        valkey_version: Option<&'static str> = is_valkey.then_some(os::VALKEY_VERSION) => label("valkey_version");
        valkey_release_stage: Option<&'static str> = is_valkey.then_some("ga") => label("valkey_release_stage");
        /// Always 1. The labels describe the node.
        info: u8 = 1 => gauge("redis_instance_info");
    }

    pub struct Config(source: &MetricsContext<'_>) with {
        let settings = source.settings;
        let limits = &settings.buffer_limits;
        let classes = [("normal", limits.normal), ("slave", limits.replica), ("pubsub", limits.pubsub)];
    } {
        /// The io-threads setting, as CONFIG GET shows it.
        io_threads: usize = settings.io_threads.max => gauge("redis_config_io_threads");
        /// The maxclients setting.
        maxclients: usize = settings.maxclients => gauge("redis_config_maxclients");
        /// The maxmemory setting.
        maxmemory: u64 = settings.maxmemory_bytes => gauge("redis_config_maxmemory");
        /// The repl-backlog-size setting.
        repl_backlog_size: u64 = settings.repl_backlog_bytes => gauge("redis_config_repl_backlog_size");
        client_output_buffer_limits: Vec<OutputLimit> =
            classes.into_iter().flat_map(|(class, limit)| OutputLimit::both(class, limit)).collect();
    }

    pub struct OutputLimit(clients: &'static str, kind: &'static str, size: u64, duration: Option<u64>) {
        class: &'static str = clients => label("class");
        limit: &'static str = kind => label("limit");
        /// The output buffer limit for a client class, or 0 if there is none.
        bytes: u64 = size => gauge("redis_config_client_output_buffer_limit_bytes");
        /// How long a client may exceed the soft limit.
        seconds: Option<u64> = duration => gauge("redis_config_client_output_buffer_limit_overcome_seconds");
    }
}

impl OutputLimit {
    fn both(class: &'static str, limit: BufferLimit) -> [OutputLimit; 2] {
        let soft = OutputLimit::read(class, "soft", limit.soft_bytes, Some(limit.soft_seconds));
        [OutputLimit::read(class, "hard", limit.hard_bytes, None), soft]
    }
}
