//! The arguments of `balas change …`.

use super::SeedAddressArgs;
use clap::{Args, Subcommand};
use common::approval::ConfirmArgs;
use common::connection::SentinelLoginArgs;
use std::path::PathBuf;

#[derive(Subcommand)]
pub(crate) enum ChangeCommand {
    /// Sets a directive on all servers
    Set {
        /// The directive name, as in redis.conf
        directive: String,
        /// The value, as a single argument. Pass - to read it from standard input
        #[arg(allow_negative_numbers = true)]
        value: String,
        #[command(flatten)]
        target: ChangeTargetArgs,
    },
    /// Restores the default of a directive on all servers, and removes it from their config files
    #[command(mut_arg("sentinels", |arg| arg.hide(true)))]
    Unset {
        /// The directive name, as in redis.conf
        directive: String,
        #[command(flatten)]
        target: ChangeTargetArgs,
    },
    /// Creates a user on all nodes, or replaces its rules
    SetUser {
        /// The username
        name: String,
        /// The complete ACL rules as a single argument, such as 'on ~shop:* +@all -@dangerous'
        #[arg(allow_hyphen_values = true)]
        rules: String,
        /// Replace the user's passwords with the one in this file. Pass - to read it from standard input
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
        #[command(flatten)]
        target: ChangeTargetArgs,
    },
    /// Deletes a user on all nodes and disconnects its clients
    DeleteUser {
        /// The username
        name: String,
        #[command(flatten)]
        target: ChangeTargetArgs,
    },
    /// Creates a role on all nodes, or replaces its rules
    SetRole {
        /// The role name
        name: String,
        /// The complete ACL rules as a single argument, such as '~shop:* +@read'
        #[arg(allow_hyphen_values = true)]
        rules: String,
        #[command(flatten)]
        target: ChangeTargetArgs,
    },
    /// Deletes a role on all nodes, unless it is assigned to a user
    DeleteRole {
        /// The role name
        name: String,
        #[command(flatten)]
        target: ChangeTargetArgs,
    },
    /// Adds a new password to a user and switches connections between nodes to it
    AddPassword(PasswordRotationArgs),
    /// Keeps a user's new password and removes the old ones
    KeepPassword(PasswordRotationArgs),
    /// Loads or replaces a function library on all servers
    LoadLibrary {
        /// The library's source file
        file: PathBuf,
        #[command(flatten)]
        target: ChangeTargetArgs,
    },
    /// Saves the current users and directives to each node's config files
    #[command(mut_arg("no_save", |arg| arg.hide(true)))]
    Save(ChangeTargetArgs),
    /// Lists the data files that the servers have preserved in replaced-data-*, and deletes them after confirmation
    #[command(mut_arg("no_save", |arg| arg.hide(true)), mut_arg("sentinels", |arg| arg.hide(true)))]
    DeletePreservedData(ChangeTargetArgs),
}

impl ChangeCommand {
    pub(crate) fn target(&mut self) -> &mut ChangeTargetArgs {
        match self {
            Self::Set { target, .. }
            | Self::Unset { target, .. }
            | Self::SetUser { target, .. }
            | Self::DeleteUser { target, .. }
            | Self::SetRole { target, .. }
            | Self::DeleteRole { target, .. }
            | Self::AddPassword(PasswordRotationArgs { target, .. })
            | Self::KeepPassword(PasswordRotationArgs { target, .. })
            | Self::LoadLibrary { target, .. }
            | Self::DeletePreservedData(target)
            | Self::Save(target) => target,
        }
    }
}

#[derive(Args)]
pub(crate) struct PasswordRotationArgs {
    /// The username. For requirepass, use 'default'
    pub name: String,
    /// A file containing the new password. Pass - to read it from standard input
    #[arg(long, value_name = "FILE", default_value = "-")]
    pub password_file: PathBuf,
    #[command(flatten)]
    pub target: ChangeTargetArgs,
}

#[derive(Args)]
pub(crate) struct ChangeTargetArgs {
    /// Set from `place` when the arguments are parsed.
    #[arg(skip)]
    pub node: client::Address,
    /// The master name, if HOST:PORT is a Sentinel [default: the only one]
    #[arg(long, value_name = "NAME")]
    pub master: Option<String>,
    /// Change users on the Sentinels instead of the servers
    #[arg(long, conflicts_with = "master")]
    pub sentinels: bool,
    /// Do not update the config files. The change lasts until the nodes restart
    #[arg(long)]
    pub no_save: bool,
    #[command(flatten)]
    pub consent: ConfirmArgs,
    #[command(flatten)]
    pub place: SeedAddressArgs,
    #[command(flatten)]
    pub login: SentinelLoginArgs,
}
