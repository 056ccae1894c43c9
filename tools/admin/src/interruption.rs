//! The advice that each command prints if a signal interrupts it after its plan was approved.

use crate::args::faults::FaultCommand;
use crate::args::resize::ResizeCommand;
use crate::args::{AdminCommand, ClusterCommand, SentinelCommand};

const UP: &str =
    "The nodes that this command started have been stopped. Run the same command again to start them.";
const DOWN: &str = "Some nodes may still be running. Run the same command again to stop them.";
const CHOSEN_DATA: &str = "The chosen node may be the master, and the others may be syncing from it. Run the same command again to finish.";

/// Returns the advice for `command`, or `None` if it is read-only or is normally stopped by a signal.
pub(crate) fn advice(command: &AdminCommand) -> Option<&'static str> {
    Some(match command {
        AdminCommand::Cluster(command) => return of_cluster(command),
        AdminCommand::Sentinel(command) => return of_sentinel(command),
        AdminCommand::Change(_) => {
            "The change may have reached only some nodes. Run the same command again to finish it, or set the old \
             value in the same way."
        }
        AdminCommand::Backup(args) if args.list || args.verify => return None,
        AdminCommand::Backup(_) => "Run the same command again.",
        AdminCommand::Restore(args) if args.abandon => {
            "The restore may still be unfinished. Run the same command again."
        }
        AdminCommand::Restore(_) => {
            "The restore is unfinished, so the target may be missing keys, and Balas refuses to back it up. Run \
             the same command again to finish it, or abandon it with 'balas restore --abandon'."
        }
        AdminCommand::CopyIndexes(_) => {
            "Some definitions may not have been copied. Run the same command again to copy the rest."
        }
        AdminCommand::Top(_)
        | AdminCommand::Memory(_)
        | AdminCommand::Diff(_)
        | AdminCommand::Record(_)
        | AdminCommand::Replay(_)
        | AdminCommand::CheckMove(_)
        | AdminCommand::Completions { .. }
        | AdminCommand::Man { .. } => {
            return None;
        }
    })
}

fn of_cluster(command: &ClusterCommand) -> Option<&'static str> {
    use ClusterCommand::{Check, CleanUp, Control, Run, Status, TiedNode};
    Some(match command {
        ClusterCommand::Up(_) => UP,
        ClusterCommand::Down(_) => DOWN,
        ClusterCommand::Announce(_) => {
            "Some nodes may still announce their old addresses. Run the same command again to finish."
        }
        ClusterCommand::Create(_) => {
            "The nodes are empty again, except those that could not be reset. Run the same command again to create the cluster."
        }
        ClusterCommand::Resize(ResizeCommand::AddNode(_)) => {
            "The node may have the cluster's settings, be a member, and have some slots. Run the same command again to finish, \
             or undo it with 'balas cluster remove-node'."
        }
        ClusterCommand::Resize(ResizeCommand::RemoveNode(_)) => {
            "The node may have handed over some slots and may still be a member. Run the same command again to \
             finish, or undo it with 'balas cluster add-node'."
        }
        ClusterCommand::Resize(ResizeCommand::Rebalance(_) | ResizeCommand::Fix(_)) => {
            "Some slots or roles may have moved, and a slot may be open. Run the same command again to finish, or close open \
             slots with 'balas cluster fix'."
        }
        ClusterCommand::Failover(_) => {
            "The nodes complete or abort the failover on their own, without losing writes. 'balas cluster status' shows the master."
        }
        ClusterCommand::Recover(args) if args.data_from.is_some() => CHOSEN_DATA,
        ClusterCommand::Recover(_) => {
            "Some replicas may not have been promoted. Run the same command again to finish."
        }
        ClusterCommand::Restart(_) => {
            "Only some nodes were restarted, and a replica may have replaced its master. Your command keeps \
             running. When 'balas cluster check' passes, run the same command again with the --only option shown \
             above."
        }
        ClusterCommand::Test(_) => {
            "Temporary keys named balas:test:* may remain. They expire within a minute. Run the same command \
             again to repeat the tests."
        }
        ClusterCommand::FailoverTest(_) => {
            "A replica may have replaced the master, and keys named balas:failover:* may remain. 'balas cluster status' shows \
             the roles, and 'balas cluster up' brings back a node that is down, paused or isolated."
        }
        ClusterCommand::Fault(command) => return of_fault(command),
        Run(_) | Control(_) | CleanUp { .. } | TiedNode { .. } | Check(_) | Status(_) => return None,
    })
}

fn of_sentinel(command: &SentinelCommand) -> Option<&'static str> {
    Some(match command {
        SentinelCommand::Up(_) => UP,
        SentinelCommand::Down(_) => DOWN,
        SentinelCommand::Failover(_) | SentinelCommand::FailoverTest(_) => {
            "The Sentinels complete or abort the failover on their own. 'balas sentinel status' shows the master."
        }
        SentinelCommand::Restart(_) => {
            "Only some nodes were restarted, and a replica may have replaced the master. Your command keeps \
             running. When 'balas sentinel check' passes, run the same command again with the --only option shown \
             above."
        }
        SentinelCommand::Recover(_) => CHOSEN_DATA,
        SentinelCommand::Fault(command) => return of_fault(command),
        SentinelCommand::Status(_) | SentinelCommand::Check(_) => return None,
    })
}

fn of_fault(command: &FaultCommand) -> Option<&'static str> {
    match command {
        FaultCommand::Logs(_) => None,
        FaultCommand::Reset(_) => {
            Some("Some nodes may still have keys or faults. Run the same command again to finish.")
        }
        _ => Some(
            "The change has been made, but the nodes may not be ready. The command 'status' shows their state.",
        ),
    }
}
