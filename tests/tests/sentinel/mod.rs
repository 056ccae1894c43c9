//! Sentinels and the servers that they watch.

mod empty_servers;
mod evidence;
mod handover;
mod hellos;
mod one_address;
mod planned;
mod replaced;
mod restarts;
mod whole_group;
mod with_stock;
