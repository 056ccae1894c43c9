//! The arguments of `balas cluster control`.

use super::local::TempDeploymentArgs;
use clap::Args;
use common::clock::unix_ms;
use config::test_clock::OFFSET_MAX_MS;

#[derive(Args)]
#[command(
    after_help = "Prints the addresses as one line of JSON, then replies to each line of input, such as
  {\"command\": \"kill\", \"port\": 12345}
The commands are roles, entry, process, master_of, kill, pause, resume, restart, isolate, pause_replication, heal, failover, move_slot, wait_ready, advance_time, reset and logs.
The nodes and their files are removed when standard input closes or the parent process exits."
)]
pub(crate) struct ControlArgs {
    /// Set the servers' data clock to this Unix time at startup and after each full reset [default: real time]
    #[arg(long = "start-time", value_name = "SECONDS", value_parser = start_time_ms)]
    pub start_time_ms: Option<i64>,
    #[command(flatten)]
    pub nodes: TempDeploymentArgs,
}

fn start_time_ms(text: &str) -> Result<i64, &'static str> {
    let latest_ms = unix_ms() as f64 + OFFSET_MAX_MS as f64;
    match text.parse::<f64>().map(|seconds| seconds * 1000.0) {
        Ok(ms) if (0.0..=latest_ms).contains(&ms) => Ok(ms.round() as i64),
        _ => Err("expected a Unix time in seconds, between 1970 and 100 years from now"),
    }
}
