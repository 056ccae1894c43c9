//! The Stats and Debug sections of INFO.

use super::MetricsContext;
use super::values::Decimal;
use crate::keys::migrate;
use acl::AclLogReason;
use config::Identity;
use session::SubscriptionKind;
use stats::CommandLogKind;
use std::sync::atomic::Ordering::Relaxed;

metrics! {
    pub struct Stats(source: &MetricsContext<'_>) with {
        let server = source.server;
        let stats = &server.stats;
        let data = &server.data;
        let denials = &server.acl.log;
        let [commands, bytes_in, bytes_out, repl_in_rate, repl_out_rate, cycles, cycle_nanos] = stats.rates();
        let repl_in = stats.sum(|t| &t.repl_in_bytes);
        let repl_out = stats.sum(|t| &t.repl_out_bytes);
        let kilobytes = |bytes: u64| Decimal(bytes as f64 / 1024.0);
        let expiry = stats.expiry.totals();
        let tracking = data.tracking().summary();
        let (exceeded_total_micros, exceeded_micros) = data.eviction().exceeded_micros();
        let defrag = data.defrag().metrics();
        let actively_expired = stats.expiry.actively_expired_keys();
        let fields = stats.expiry.expired_fields();
        let is_valkey = server.settings().identity == Identity::Valkey;
        let slow = stats.commandlog.totals(CommandLogKind::Slow);
    } {
        /// Connections accepted.
        total_connections_received: u64 = stats.sum(|t| &t.connections) => counter("redis_connections_received_total");
        /// Commands processed.
        total_commands_processed: u64 = stats.sum(|t| &t.processed) => counter("redis_commands_processed_total");
        instantaneous_ops_per_sec: u64 = commands;
        /// Bytes received, including replication.
        total_net_input_bytes: u64 = stats.sum(|t| &t.net_in_bytes) + repl_in => counter("redis_net_input_bytes_total");
        /// Bytes sent, including replication.
        total_net_output_bytes: u64 = stats.sum(|t| &t.net_out_bytes) + repl_out => counter("redis_net_output_bytes_total");
        /// Bytes received from the master.
        total_net_repl_input_bytes: u64 = repl_in => counter("redis_net_repl_input_bytes_total");
        /// Bytes sent to replicas.
        total_net_repl_output_bytes: u64 = repl_out => counter("redis_net_repl_output_bytes_total");
        instantaneous_input_kbps: Decimal<2> = kilobytes(bytes_in + repl_in_rate);
        instantaneous_output_kbps: Decimal<2> = kilobytes(bytes_out + repl_out_rate);
        instantaneous_input_repl_kbps: Decimal<2> = kilobytes(repl_in_rate);
        instantaneous_output_repl_kbps: Decimal<2> = kilobytes(repl_out_rate);
        /// Connections rejected, for example because of maxclients.
        rejected_connections: u64 = stats.rejected_connections.load(Relaxed) => counter("redis_rejected_connections_total");
        /// Full syncs requested by replicas.
        sync_full: u64 = stats.sync_full.load(Relaxed) => gauge("redis_replica_resyncs_full");
        /// Partial resyncs accepted.
        sync_partial_ok: u64 = stats.sync_partial_ok.load(Relaxed) => gauge("redis_replica_partial_resync_accepted");
        /// Partial resyncs rejected.
        sync_partial_err: u64 = stats.sync_partial_err.load(Relaxed) => gauge("redis_replica_partial_resync_denied");
        /// Hash fields that have expired, under the name that Redis uses.
        expired_subkeys: Option<u64> = (!is_valkey).then_some(fields) => counter("redis_expired_subkeys_total");
        /// Hash fields that expired without being accessed.
        expired_subkeys_active: u64 = stats.expiry.actively_expired_fields() => counter("balas_expired_subkeys_active_total");
        /// Keys that have expired.
        expired_keys: u64 = stats.sum(|t| &t.expired_lazily) + actively_expired => counter("redis_expired_keys_total");
        /// Keys that expired without being accessed.
        expired_keys_active: u64 = actively_expired => counter("balas_expired_keys_active_total");
        /// Hash fields that have expired, under the name that Valkey uses.
        expired_fields: Option<u64> = is_valkey.then_some(fields) => counter("redis_expired_fields_total");
        /// The estimated percentage of keys that have expired but still use memory.
        expired_stale_perc: Decimal<2> = Decimal(expiry.stale_share * 100.0) => gauge("redis_expired_stale_percentage");
        /// Expiry cycles that reached their time limit.
        expired_time_cap_reached_count: u64 = expiry.time_cap_reached => counter("redis_expired_time_cap_reached_total");
        /// Total time spent in expiry cycles.
        expire_cycle_cpu_milliseconds: u64 = expiry.time.as_millis() as u64 => counter("redis_expire_cycle_cpu_time_ms_total");
        /// Keys that were evicted because of maxmemory.
        evicted_keys: u64 = data.eviction().evicted_keys() => counter("redis_evicted_keys_total");
        /// Keys that BLESS protects from eviction.
        blessed_keys: usize = data.keyspace().blessed_keys() => gauge("redis_blessed_keys");
        /// Clients that were disconnected because of maxmemory-clients.
        evicted_clients: u64 = server.client_memory.evicted() => counter("redis_evicted_clients_total");
        /// Total time spent above maxmemory.
        total_eviction_exceeded_time: u64 = exceeded_total_micros / 1000 => counter("redis_eviction_exceeded_time_ms_total");
        /// How long memory usage has been above maxmemory, or 0 if it is below.
        current_eviction_exceeded_time: u64 = exceeded_micros / 1000 => gauge("redis_current_eviction_exceeded_time_ms");
        /// Lookups of keys that existed.
        keyspace_hits: u64 = stats.sum(|t| &t.hits) => counter("redis_keyspace_hits_total");
        /// Lookups of keys that did not exist.
        keyspace_misses: u64 = stats.sum(|t| &t.misses) => counter("redis_keyspace_misses_total");
        /// Channels with subscribers.
        pubsub_channels: usize = data.pubsub().count(SubscriptionKind::Channels) => gauge("redis_pubsub_channels");
        /// Patterns with subscribers.
        pubsub_patterns: usize = data.pubsub().count(SubscriptionKind::Patterns) => gauge("redis_pubsub_patterns");
        /// Shard channels with subscribers.
        pubsubshard_channels: usize = data.pubsub().count(SubscriptionKind::Shard) => gauge("redis_pubsubshard_channels");
        /// How long commands were paused to start the last snapshot. This corresponds to the fork time in Redis.
        latest_fork_usec: u64 = stats.snapshot_pause_micros.load(Relaxed) => gauge("redis_latest_fork_seconds").divided_by(1e6);
        /// Snapshots started.
        total_forks: u64 = stats.snapshots.load(Relaxed) => counter("balas_snapshots_total");
        /// Connections that MIGRATE keeps open.
        migrate_cached_sockets: usize = migrate::cached_connections()
            => gauge("redis_migrate_cached_sockets_total");
        /// Keys with an expiry that clients have written to this replica.
        slave_expires_tracked_keys: usize = data.own_expiries().count() => gauge("redis_slave_expires_tracked_keys");
        /// Allocations moved by defragmentation.
        active_defrag_hits: u64 = defrag.tally.hits => gauge("redis_defrag_hits");
        /// Allocations that defragmentation left in place.
        active_defrag_misses: u64 = defrag.tally.misses => gauge("redis_defrag_misses");
        /// Keys with at least one allocation moved by defragmentation.
        active_defrag_key_hits: u64 = defrag.tally.key_hits => gauge("redis_defrag_key_hits");
        /// Keys that defragmentation examined but left in place.
        active_defrag_key_misses: u64 = defrag.tally.key_misses => gauge("redis_defrag_key_misses");
        total_active_defrag_time: u64 = defrag.total.as_millis() as u64;
        current_active_defrag_time: u64 = defrag.current.as_millis() as u64;
        /// Keys tracked for client-side caching.
        tracking_total_keys: usize = tracking.keys => gauge("redis_tracking_total_keys");
        /// Key-client pairs tracked for client-side caching.
        tracking_total_items: usize = tracking.items => gauge("redis_tracking_total_items");
        /// Prefixes for which clients get invalidations.
        tracking_total_prefixes: usize = tracking.prefixes => gauge("redis_tracking_total_prefixes");
        /// Errors in commands from the master.
        unexpected_error_replies: u64 = stats.unexpected_errors.load(Relaxed) => counter("redis_unexpected_error_replies");
        /// Error replies.
        total_error_replies: u64 = stats.sum(|t| &t.error_replies) => counter("redis_total_error_replies");
        /// RESTORE payloads validated.
        dump_payload_sanitizations: u64 = stats.checked_payloads.load(Relaxed) => counter("redis_dump_payload_sanitizations");
        /// Reads from client sockets.
        total_reads_processed: u64 = stats.sum(|t| &t.reads) => counter("redis_total_reads_processed");
        /// Writes to client sockets.
        total_writes_processed: u64 = stats.sum(|t| &t.writes) => counter("redis_total_writes_processed");
        /// Reads from client sockets while several IO threads were in use.
        io_threaded_reads_processed: u64 = stats.sum(|t| &t.threaded_reads)
            => counter("redis_io_threaded_reads_processed");
        /// Writes to client sockets while several IO threads were in use.
        io_threaded_writes_processed: u64 = stats.sum(|t| &t.threaded_writes)
            => counter("redis_io_threaded_writes_processed");
        /// Groups of pipelined commands whose keys were prefetched.
        io_threaded_total_prefetch_batches: u64 = stats.sum(|t| &t.prefetch_batches) => counter("balas_prefetch_batches_total");
        /// Keys that were prefetched for pipelined commands.
        io_threaded_total_prefetch_entries: u64 = stats.sum(|t| &t.prefetched_keys) => counter("balas_prefetched_keys_total");
        /// Always 0, because idle clients have no buffers.
        reply_buffer_shrinks: u64 = 0 => counter("redis_reply_buffer_shrinks_total");
        /// Always 0, because idle clients have no buffers.
        reply_buffer_expands: u64 = 0 => counter("redis_reply_buffer_expands_total");
        /// Event loop cycles, counting command batches and periodic tasks.
        eventloop_cycles: u64 = stats.sum(|t| &t.cycles.count) => counter("redis_eventloop_cycles_total");
        /// Total time spent in event loop cycles.
        eventloop_duration_sum: u64 = stats.sum(|t| &t.cycles.nanos) / 1000 => counter("redis_eventloop_duration_sum_usec_total");
        /// Total time spent executing commands.
        eventloop_duration_cmd_sum: u64 = stats.sum(|t| &t.command_nanos) / 1000
            => counter("redis_eventloop_duration_cmd_sum_usec_total");
        /// Event loop cycles per second over the last few seconds.
        instantaneous_eventloop_cycles_per_sec: u64 = cycles => gauge("redis_instantaneous_eventloop_cycles_per_sec");
        /// The average duration of an event loop cycle over the last few seconds.
        instantaneous_eventloop_duration_usec: u64 = cycle_nanos / 1000 / cycles.max(1)
            => gauge("redis_instantaneous_eventloop_duration_usec");
        /// Event loop cycles that ran a command.
        eventloop_cycles_with_clients_processing: u64 = stats.sum(|t| &t.cycles.with_commands)
            => counter("balas_eventloop_cycles_with_commands_total");
        total_client_processing_events: u64 = stats.sum(|t| &t.pipelines);
        /// Requests that arrived from clients. Divide by the number of pipelines for their average length.
        avg_pipeline_length_sum: u64 = stats.sum(|t| &t.pipelined_requests) => counter("balas_pipelined_requests_total");
        /// Times that a client's input was processed.
        avg_pipeline_length_cnt: u64 = total_client_processing_events => counter("balas_pipelines_total");
        avg_pipeline_length: Decimal<2> = Decimal(avg_pipeline_length_sum as f64 / avg_pipeline_length_cnt.max(1) as f64);
        /// Commands that were added to the slow log.
        slowlog_commands_count: u64 = slow.count => counter("balas_slow_commands_total");
        /// The longest execution time of a command that was added to the slow log.
        slowlog_commands_time_ms_max: Decimal<2> = Decimal(slow.max as f64 / 1e3)
            => gauge("balas_slow_commands_max_seconds").divided_by(1e3);
        /// The total execution time of the commands that were added to the slow log.
        slowlog_commands_time_ms_sum: Decimal<2> = Decimal(slow.sum as f64 / 1e3)
            => counter("balas_slow_commands_seconds_total").divided_by(1e3);
        /// Failed authentication attempts.
        acl_access_denied_auth: u64 = denials.count(AclLogReason::Auth) => counter("redis_acl_access_denied_auth_total");
        /// Commands denied by ACL command permissions.
        acl_access_denied_cmd: u64 = denials.count(AclLogReason::Command) => counter("redis_acl_access_denied_cmd_total");
        /// Commands denied by ACL key permissions.
        acl_access_denied_key: u64 = denials.count(AclLogReason::Key) => counter("redis_acl_access_denied_key_total");
        /// Commands denied by ACL channel permissions.
        acl_access_denied_channel: u64 = denials.count(AclLogReason::Channel) => counter("redis_acl_access_denied_channel_total");
        /// Client certificates that named no enabled user, with tls-auth-clients-user.
        acl_access_denied_tls_cert: u64 = stats.unknown_certificates.load(Relaxed)
            => counter("balas_acl_access_denied_tls_cert_total");
        /// Commands denied by ACL database permissions.
        acl_access_denied_db: u64 = denials.count(AclLogReason::Database) => counter("balas_acl_access_denied_db_total");
        /// Clients that were disconnected because their query buffer was too large.
        client_query_buffer_limit_disconnections: u64 = stats.sum(|t| &t.query_limit_disconnections)
            => counter("redis_client_query_buffer_limit_disconnections_total");
        /// Clients that were disconnected because their output buffer was too large.
        client_output_buffer_limit_disconnections: u64 = stats.sum(|t| &t.output_limit_disconnections)
            => counter("redis_client_output_buffer_limit_disconnections_total");
        /// EVAL scripts evicted from the cache.
        evicted_scripts: u64 = server.scripts.cache.evicted.load(Relaxed) => counter("redis_evicted_scripts_total");
    }

    /// The Debug section: event loop timings.
    pub struct EventLoop(source: &MetricsContext<'_>) with {
        let stats = &source.server.stats;
    } {
        eventloop_duration_aof_sum: u64 = stats.sum(|t| &t.aof_nanos) / 1000;
        eventloop_duration_cron_sum: u64 = stats.sum(|t| &t.cron_nanos) / 1000;
        eventloop_duration_max: u64 = stats.max(|t| &t.cycles.nanos_max) / 1000;
        eventloop_cmd_per_cycle_max: u64 = stats.max(|t| &t.cycles.commands_max);
    }
}
