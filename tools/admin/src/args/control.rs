//! The arguments of `balas cluster control`.

use super::local::NewTemporary;
use clap::Args;

#[derive(Args)]
#[command(after_help = "\
It prints the addresses as one line of JSON. Then it answers each line of its input, such as
  {\"command\": \"kill\", \"port\": 12345}
The commands are roles, entry, process, master_of, kill, pause, resume, restart, failover, move_slot, wait_ready, advance_time, reset and logs.
The nodes and their files are removed when the input or the parent process ends.")]
pub(crate) struct Control {
    #[command(flatten)]
    pub nodes: NewTemporary,
}
