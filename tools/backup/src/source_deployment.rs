//! The deployment that `balas record` reads: its masters, and a copy of its data.

use crate::args::{BackupAccessArgs, BackupArgs, StorageArgs};
use crate::deployment::Deployment;
use crate::save;
use client::{Address, ConnectConfig};
use common::Error;
use common::connection::SentinelLoginArgs;
use std::path::Path;

pub struct SourceDeployment {
    args: BackupArgs,
    deployment: Deployment,
}

impl SourceDeployment {
    /// Connects to `node`. The other arguments have the meaning of the options of `balas backup`.
    pub fn new(
        node: &Address,
        login: &SentinelLoginArgs,
        master: Option<String>,
        wait: u32,
        scan: bool,
    ) -> Result<SourceDeployment, Error> {
        let (node, login, storage) = (node.clone(), login.clone(), StorageArgs::default());
        let access = BackupAccessArgs { node, master, series: None, wait, storage, login };
        Ok(SourceDeployment {
            deployment: Deployment::find(&access)?,
            args: BackupArgs::of_copy(access, scan),
        })
    }

    pub fn auth(&self) -> &ConnectConfig {
        self.deployment.auth()
    }

    pub fn masters(&mut self) -> Result<Vec<Address>, Error> {
        Ok(self.deployment.layout()?.shards.into_iter().map(|shard| shard.master).collect())
    }

    /// Saves the data in the format of a backup.
    pub fn save(&self, directory: &Path) -> Result<(), Error> {
        save::run(&self.args, &self.args.access.location(directory)?)
    }
}
