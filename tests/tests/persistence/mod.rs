//! Data on disk.

mod aof;
mod background;
mod copied_dump;
mod current_file;
mod journal;
mod shared_directory;
mod data_dirs;
mod old_releases;
mod replay;
mod restart;
mod walk;
