//! Data on disk.

mod aof;
mod background;
mod copied_dump;
mod data_dirs;
mod old_releases;
mod replay;
mod restart;
