//! The arguments of `balas cluster control`.

use super::local::NewCluster;
use clap::Args;

#[derive(Args)]
#[command(
    mut_arg("replicas", |arg| arg.help("Replicas of each master [default: 1, or 2 with --sentinels]")),
    after_help = "\
It prints the addresses as one line of JSON. Then it answers each line of its input, such as
  {\"command\": \"kill\", \"port\": 12345}
The commands are roles, process, master_of, kill, pause, resume, restart, failover, move_slot, wait_ready, reset and logs.
The nodes and their files are removed when the input or the parent process ends."
)]
pub struct Control {
    /// Start one server instead of a cluster
    #[arg(long, conflicts_with_all = ["nodes", "replicas", "sync", "sentinels"])]
    pub standalone: bool,
    /// Start a master with replicas and this many Sentinels instead of a cluster
    #[arg(long, value_name = "N", conflicts_with_all = ["nodes", "sync"])]
    pub sentinels: Option<u16>,
    /// A directive for all servers, or for the Sentinels if it begins with 'sentinel '. Can be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = directive)]
    pub set: Vec<String>,
    #[command(flatten)]
    pub cluster: NewCluster,
}

/// Converts `NAME=VALUE` to a line of a configuration file.
fn directive(text: &str) -> Result<String, &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok(format!("{name} {}\n", if value.is_empty() { "\"\"" } else { value }))
}
