//! The arguments of `balas cluster announce`.

use super::DEFAULT_DIR;
use clap::Args;
use common::approval::ConfirmArgs;
use common::connection::PasswordArgs;
use std::num::NonZeroU16;
use std::path::PathBuf;

#[derive(Args)]
#[command(after_help = "Run this command where the nodes run, such as inside their container.")]
pub(crate) struct AnnounceArgs {
    /// The hostname or IPv4 address that clients connect to
    #[arg(value_name = "HOST", value_parser = host)]
    pub client_host: String,
    /// Each node's own port, and the port that clients use for it
    #[arg(required = true, value_name = "PORT=MAPPED", value_delimiter = ',', value_parser = mapping)]
    pub ports: Vec<PortMapping>,
    /// The directory that contains the node directories
    #[arg(long, default_value = DEFAULT_DIR)]
    pub dir: PathBuf,
    #[command(flatten)]
    pub consent: ConfirmArgs,
    #[command(flatten)]
    pub password: PasswordArgs,
}

#[derive(Clone, Copy)]
pub(crate) struct PortMapping {
    pub port: u16,
    pub mapped: u16,
}

fn host(text: &str) -> Result<String, &'static str> {
    let is_valid = (1..256).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte));
    is_valid.then(|| text.to_owned()).ok_or("expected a hostname or an IPv4 address, without a port")
}

fn mapping(text: &str) -> Result<PortMapping, &'static str> {
    let number = |word: &str| word.parse().ok().map(NonZeroU16::get);
    text.split_once('=')
        .and_then(|(port, mapped)| Some(PortMapping { port: number(port)?, mapped: number(mapped)? }))
        .ok_or("expected two ports from 1 to 65535, as in 7000=32768")
}
