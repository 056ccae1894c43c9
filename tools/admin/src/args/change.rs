//! The arguments of `balas change …`.

use super::Place;
use clap::{Args, Subcommand};
use common::approval::Consent;
use common::connection::SentinelLogin;
use std::path::PathBuf;

#[derive(Subcommand)]
pub(crate) enum ChangeCommand {
    /// Sets a directive on all servers
    Set {
        /// Its name, as in redis.conf
        directive: String,
        /// One argument. With -, a line of the standard input
        #[arg(allow_negative_numbers = true)]
        value: String,
        #[command(flatten)]
        target: Target,
    },
    /// Creates a user on all nodes, or replaces its rules
    SetUser {
        /// The name of the user
        name: String,
        /// All of its ACL rules as one argument, such as 'on ~shop:* +@all -@dangerous'
        #[arg(allow_hyphen_values = true)]
        rules: String,
        /// Replace its passwords by the one in this file, or with -, by a line of the standard input
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
        #[command(flatten)]
        target: Target,
    },
    /// Deletes a user on all nodes, which disconnects its clients
    DeleteUser {
        /// The name of the user
        name: String,
        #[command(flatten)]
        target: Target,
    },
    /// Creates a role on all nodes, or replaces its rules
    SetRole {
        /// The name of the role
        name: String,
        /// All of its ACL rules as one argument, such as '~shop:* +@read'
        #[arg(allow_hyphen_values = true)]
        rules: String,
        #[command(flatten)]
        target: Target,
    },
    /// Deletes a role on all nodes, unless a user has it
    DeleteRole {
        /// The name of the role
        name: String,
        #[command(flatten)]
        target: Target,
    },
    /// Adds a new password to a user, and lets the links between nodes use it
    AddPassword(Rotation),
    /// Keeps only the new password of a user, and removes the old ones
    KeepPassword(Rotation),
    /// Loads or replaces a function library on all servers
    LoadLibrary {
        /// The code of the library
        file: PathBuf,
        #[command(flatten)]
        target: Target,
    },
    /// Writes the present users and directives of all nodes to their files
    #[command(mut_arg("no_save", |arg| arg.hide(true)))]
    Save(Target),
}

impl ChangeCommand {
    pub(crate) fn target(&mut self) -> &mut Target {
        match self {
            Self::Set { target, .. }
            | Self::SetUser { target, .. }
            | Self::DeleteUser { target, .. }
            | Self::SetRole { target, .. }
            | Self::DeleteRole { target, .. }
            | Self::AddPassword(Rotation { target, .. })
            | Self::KeepPassword(Rotation { target, .. })
            | Self::LoadLibrary { target, .. }
            | Self::Save(target) => target,
        }
    }
}

#[derive(Args)]
pub(crate) struct Rotation {
    /// The user. That of requirepass is 'default'
    pub name: String,
    /// The file with the new password. With -, a line of the standard input
    #[arg(long, value_name = "FILE", default_value = "-")]
    pub password_file: PathBuf,
    #[command(flatten)]
    pub target: Target,
}

#[derive(Args)]
pub(crate) struct Target {
    /// Set from `place` when the arguments are parsed.
    #[arg(skip)]
    pub node: client::Address,
    /// The name of the master, if HOST:PORT is a Sentinel [default: the only one]
    #[arg(long, value_name = "NAME")]
    pub master: Option<String>,
    /// Change the users of the Sentinels instead of those of the servers
    #[arg(long, conflicts_with = "master")]
    pub sentinels: bool,
    /// Do not write the files of the nodes. The change lasts until they restart
    #[arg(long)]
    pub no_save: bool,
    #[command(flatten)]
    pub consent: Consent,
    #[command(flatten)]
    pub place: Place,
    #[command(flatten)]
    pub login: SentinelLogin,
}
