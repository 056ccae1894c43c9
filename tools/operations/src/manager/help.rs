//! `--cluster help`.

use super::SUBCOMMANDS;
use super::session::{SubcommandContext, SubcommandError, SubcommandResult};
use common::print_line;

/// Prints the subcommands. As with `redis-cli`, the exit code is 1.
pub(super) fn run(_: &SubcommandContext) -> SubcommandResult {
    print_line!("Cluster Manager Commands:");
    for subcommand in SUBCOMMANDS {
        print_line!("  {:<15}{}", subcommand.name, subcommand.usage[0]);
        subcommand.usage[1..].iter().for_each(|option| print_line!("{:17}--cluster-{option}", ""));
    }
    print_line!("\nThe address of an existing cluster is that of any node that answers.\n");
    print_line!(
        "Cluster Manager Options:\n  --cluster-yes  Answer yes to all questions, except those of fix\n"
    );
    Err(SubcommandError::Printed)
}
