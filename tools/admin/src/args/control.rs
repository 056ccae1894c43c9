//! The arguments of `balas cluster control`.

use super::local::NewTemporary;
use clap::Args;

#[derive(Args)]
#[command(
    after_help = "Prints the addresses as one line of JSON, then replies to each line of input, such as
  {\"command\": \"kill\", \"port\": 12345}
The commands are roles, entry, process, master_of, kill, pause, resume, restart, failover, move_slot, wait_ready, advance_time, reset and logs.
The nodes and their files are removed when standard input closes or the parent process exits."
)]
pub(crate) struct Control {
    #[command(flatten)]
    pub nodes: NewTemporary,
}
