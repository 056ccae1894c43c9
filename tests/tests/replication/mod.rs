//! Masters and their replicas.

mod acknowledgements;
mod change_of_master;
mod foreign_keys;
mod full_sync;
mod hung_loads;
mod messages;
mod new_replicas;
mod newest_data;
mod operators;
mod power;
mod preserved_files;
mod protection;
mod recoveries;
mod safety;
mod shard;
mod slow_replicas;
mod stalls;
mod sync_failover;
mod sync_replies;
mod waiting;
mod with_stock;
