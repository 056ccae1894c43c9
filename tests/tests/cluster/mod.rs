//! Clusters of several processes.

mod commands;
mod end_to_end;
mod failback;
mod full_cache;
mod leases;
mod links;
pub(crate) mod migration;
mod queues;
mod restarts;
mod slots;
mod stops;
mod with_stock;
