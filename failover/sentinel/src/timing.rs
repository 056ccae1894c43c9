//! The intervals and time limits that SENTINEL DEBUG shows and changes.

/// A Sentinel's intervals and timeouts, in milliseconds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TimingConfig {
    /// How often masters and replicas are asked for INFO.
    pub info_ms: i64,
    /// The maximum interval between pings to an instance.
    pub ping_ms: i64,
    /// How often other Sentinels are asked whether a master is down.
    pub ask_ms: i64,
    /// How often hello messages are published.
    pub hello_ms: i64,
    /// `down-after-milliseconds` of masters that are added with SENTINEL MONITOR.
    pub default_down_after_ms: i64,
    /// `failover-timeout` of masters that are added with SENTINEL MONITOR.
    pub default_failover_timeout_ms: i64,
    /// The gap between ticks that triggers TILT mode. A clock that moves backward also triggers it.
    pub tilt_trigger_ms: i64,
    /// How long TILT mode lasts.
    pub tilt_ms: i64,
    /// How long a failover waits for a replica to report its new master before moving on to the remaining replicas.
    pub reconfiguration_ms: i64,
    /// The minimum age of a connection before it can be closed for inactivity.
    pub min_link_age_ms: i64,
    /// How long a candidate waits to be elected. Capped at `failover-timeout`.
    pub election_ms: i64,
    /// How long a script may run before it is killed.
    pub script_runtime_ms: i64,
    /// The delay before a script's first retry. It doubles with each further attempt.
    pub script_retry_ms: i64,
}

impl Default for TimingConfig {
    fn default() -> TimingConfig {
        TimingConfig {
            info_ms: 10_000,
            ping_ms: 1000,
            ask_ms: 1000,
            hello_ms: 2000,
            default_down_after_ms: 30_000,
            default_failover_timeout_ms: 180_000,
            tilt_trigger_ms: 2000,
            tilt_ms: 30_000,
            reconfiguration_ms: 10_000,
            min_link_age_ms: 15_000,
            election_ms: 10_000,
            script_runtime_ms: 60_000,
            script_retry_ms: 30_000,
        }
    }
}

impl TimingConfig {
    /// Returns the names and values, in the same order as Redis.
    fn rows(&mut self) -> [(&'static str, &mut i64); 13] {
        [
            ("info-period", &mut self.info_ms),
            ("ping-period", &mut self.ping_ms),
            ("ask-period", &mut self.ask_ms),
            ("publish-period", &mut self.hello_ms),
            ("default-down-after", &mut self.default_down_after_ms),
            ("default-failover-timeout", &mut self.default_failover_timeout_ms),
            ("tilt-trigger", &mut self.tilt_trigger_ms),
            ("tilt-period", &mut self.tilt_ms),
            ("slave-reconf-timeout", &mut self.reconfiguration_ms),
            ("min-link-reconnect-period", &mut self.min_link_age_ms),
            ("election-timeout", &mut self.election_ms),
            ("script-max-runtime", &mut self.script_runtime_ms),
            ("script-retry-delay", &mut self.script_retry_ms),
        ]
    }

    /// Returns the names and values for SENTINEL DEBUG.
    pub fn list(&self) -> Vec<(&'static str, i64)> {
        self.clone().rows().into_iter().map(|(name, ms)| (name, *ms)).collect()
    }

    /// Looks up a value by its case-insensitive name.
    pub fn find(&mut self, name: &str) -> Option<&mut i64> {
        self.rows().into_iter().find(|(row, _)| row.eq_ignore_ascii_case(name)).map(|(_, ms)| ms)
    }
}
