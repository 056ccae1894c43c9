//! `balas backup`: downloads a snapshot of each shard. Retries if a concurrent change, such as a failover or slot
//! migration, could have made the backup inconsistent.

mod directory;
mod download;
mod metric;
pub(crate) mod owners;
mod pause;
mod scan;
mod source;

use crate::args::BackupArgs;
use crate::deployment::{Deployment, Shard, ShardLayout, with_short_timeout};
use crate::manifest::{self, Manifest, ManifestFile};
use crate::storage::{PendingFile, StorageLocation};
use crate::timeout::{self, RetryDeadline};
use client::{Address, Client};
use common::clock::Stopwatch;
use common::parallel::in_parallel;
use common::progress::{self, counted};
use common::table::{self, Align, Table};
use common::{Error, interrupt_message, print_error, print_line};
use directory::BackupDirectory;
use download::{DownloadContext, SnapshotDownload};
use operations::cluster::require_one_node;
use owners::SlotOwnership;
use protocol::slot_set::SlotSet;
use protocol::{SLOT_COUNT, Slot};
use records::CHECKPOINT_KEY;
use source::{SourceSelector, SyncSource};
use std::path::Path;
use survey::DeploymentKind;

/// The maximum number of attempts that get as far as pausing writes or starting snapshots.
const ATTEMPTS_MAX: usize = 4;

enum BackupAttemptError {
    /// A node is writing another snapshot, which the backup would have to wait for.
    Busy(Address),
    /// The attempt failed before it put any load on the nodes.
    Early(Error),
    Late(Error),
}

#[derive(Default)]
struct SavedBackup {
    files: Vec<(ManifestFile, PendingFile)>,
    /// How long writes were paused, if they were.
    paused_ms: Option<u64>,
    lacks_functions: bool,
    lacks_indexes: bool,
}

struct BackupRunner<'s> {
    args: &'s BackupArgs,
    deployment: Deployment,
    directory: BackupDirectory,
    choice: SourceSelector,
    is_cluster: bool,
}

pub(crate) fn run(args: &BackupArgs, location: &StorageLocation) -> Result<(), Error> {
    interrupt_message::set("No backup was saved, and the nodes are unchanged. Run the same command again.");
    let seed = &args.access.node;
    let find = if args.only_node { Deployment::of_node } else { Deployment::find };
    let mut deployment = find(&args.access)?;
    if args.only_node && deployment.kind == DeploymentKind::Sentinel {
        return Err(Error::Usage(format!("--only-node requires a server, but {seed} is a Sentinel")));
    }
    if args.only_node {
        require_one_node(seed, deployment.auth())?;
    }
    if args.access.login.servers.defaults.database.is_some() {
        print_line!("A backup includes all databases. To restore only one, pass its URL to 'balas restore'.");
    }
    if args.dated {
        metric::report(&mut deployment, args, metric::EXPECTED);
    }
    let choice = SourceSelector::new(&deployment, args);
    let is_cluster = deployment.kind == DeploymentKind::Cluster;
    let is_of_one_shard = args.only_node || deployment.kind == DeploymentKind::Sentinel;
    let had_checkpoint =
        (is_of_one_shard || args.one_by_one) && has_checkpoint(&mut deployment) == Some(true);
    timeout::catch_signals()?;
    let mut saver =
        BackupRunner { args, deployment, directory: BackupDirectory::claim(location)?, choice, is_cluster };
    let mut timeout = RetryDeadline::new(args.access.wait);
    let mut attempts = 0;
    let watch = Stopwatch::start();
    let (created_unix_ms, saved) = loop {
        timeout::check_signal()?;
        let now_ms = timeout::unix_ms();
        match saver.attempt() {
            Ok(saved) => break (now_ms, saved),
            Err(_) if timeout::has_signal() => return Err(Error::Interrupted),
            Err(BackupAttemptError::Busy(node)) => {
                timeout.wait_without_limit(&Error::not_ready(&node, "is writing another snapshot"));
            }
            Err(BackupAttemptError::Early(error)) => timeout.wait(error).inspect_err(|error| {
                if saver.deployment.kind == DeploymentKind::Cluster && !args.only_node && error.is_temporary()
                {
                    print_error!("With --only-node, each reachable node can be saved on its own.");
                }
                advise_on_refusal(error, args);
            })?,
            Err(BackupAttemptError::Late(error)) if location.adapt_to(&error) => {}
            Err(BackupAttemptError::Late(error)) => {
                attempts += 1;
                if attempts == ATTEMPTS_MAX || !error.is_temporary() || args.access.wait == 0 {
                    advise_on_lost_master(&error, args);
                    advise_on_refusal(&error, args);
                    return Err(error);
                }
                timeout.wait_without_limit(&error);
            }
        }
    };
    let (listed, files): (Vec<ManifestFile>, Vec<PendingFile>) = saved.files.into_iter().unzip();
    let mut manifest = Manifest {
        format: manifest::FORMAT,
        created_unix_ms,
        source: seed.to_string(),
        machine: manifest::machine_of(seed),
        master: args.access.master.clone(),
        series: args.access.series.clone(),
        one_moment: !args.scan && (saved.paused_ms.is_some() || listed.len() == 1),
        cluster: Some(saver.is_cluster),
        lacks_functions: saved.lacks_functions,
        lacks_indexes: saved.lacks_indexes,
        slot_count: listed.iter().map(slot_count).sum(),
        files: listed,
    };
    let may_lack_checkpoint = !manifest.one_moment || !manifest.slots().contains(Slot::of(CHECKPOINT_KEY));
    if had_checkpoint || may_lack_checkpoint && has_checkpoint(&mut saver.deployment) == Some(true) {
        manifest.files.iter_mut().for_each(|file| file.during_restore = true);
    }
    if let Some(file) = manifest.files.iter().find(|file| manifest.original_of(file).is_some()) {
        return Err(Error::Unhealthy(format!(
            "{} sent the snapshot of another shard, so nothing was saved",
            file.node
        )));
    }
    saver.directory.commit(&manifest, files)?;
    interrupt_message::set("The backup is saved.");
    report(&manifest, &location.path, saved.paused_ms, watch.elapsed_ms());
    if !is_of_one_shard && manifest.slot_count < SLOT_COUNT {
        return Err(Error::Unhealthy(
            "the backup was saved but is incomplete because some slots have no owner. Run 'balas cluster fix'"
                .into(),
        ));
    }
    if manifest.is_during_restore() {
        print_error!(
            "Warning: a restore into {seed} is unfinished, so this backup may be missing keys. Finish the \
             restore, or run 'balas restore --abandon'."
        );
    } else if !args.is_copy {
        metric::report(&mut saver.deployment, args, created_unix_ms);
    }
    Ok(())
}

/// Checks a cluster for an unfinished restore by looking for `CHECKPOINT_KEY`, in which `balas restore` can record its
/// progress. Returns `None` if the deployment is not a cluster, that key's master is down, or access is denied.
fn has_checkpoint(deployment: &mut Deployment) -> Option<bool> {
    let view = deployment.layout().ok()?.view?;
    let slot = Slot::of(CHECKPOINT_KEY);
    let owner = view.nodes.iter().find(|node| SlotSet::of(node.slots.iter().copied()).contains(slot))?;
    let mut client = Client::open(&owner.address, &with_short_timeout(deployment.auth())).ok()?;
    Some(client.request(&[&b"EXISTS"[..], CHECKPOINT_KEY]).ok()?.integer()? > 0)
}

fn advise_on_refusal(error: &Error, args: &BackupArgs) {
    if !args.scan && matches!(error, Error::Node(error) if error.cause.is_unavailable()) {
        print_error!(
            "If the server forbids PSYNC or REPLCONF, as managed services do, pass --scan to back it up key by key."
        );
    }
}

fn advise_on_lost_master(error: &Error, args: &BackupArgs) {
    match error {
        Error::Node(error) if error.cause.code() == "MASTERDOWN" => {
            print_error!(
                "Backing up a replica without its master requires 'replica-serve-stale-data yes' and --only-node."
            );
        }
        Error::Node(error) if error.cause.code() == "NOMASTERLINK" && args.only_node => {
            print_error!("Run SAVE on this node and copy its dump.rdb, which 'balas restore' can also read.");
        }
        Error::Node(error) if error.cause.code() == "NOMASTERLINK" => {
            print_error!("Pass --only-node to back up a replica without its master.");
        }
        _ => {}
    }
}

impl BackupRunner<'_> {
    fn attempt(&mut self) -> Result<SavedBackup, BackupAttemptError> {
        if self.args.scan {
            let (saved, is_cluster) = scan::attempt(&mut self.deployment, &self.directory, self.args)?;
            self.is_cluster = is_cluster;
            return Ok(saved);
        }
        let (layout, owners) = self.survey().map_err(BackupAttemptError::Early)?;
        let shards = &layout.shards;
        let transfers = DownloadContext::new(&self.directory, progress::of_keys("saving", 0));
        if self.args.one_by_one {
            let save = |(number, shard)| {
                let source = self.choice.source(shard, false)?;
                transfers.expect(&source);
                self.save(&transfers, number, shard, source)
            };
            let files = shards
                .iter()
                .enumerate()
                .map(save)
                .collect::<Result<_, _>>()
                .map_err(BackupAttemptError::Late)?;
            owners.check_again().map_err(BackupAttemptError::Late)?;
            return Ok(SavedBackup { files, ..SavedBackup::default() });
        }
        let is_paused = shards.len() > 1 && owners.can_pause;
        let sources = in_parallel(shards, |shard| self.choice.source(shard, is_paused))
            .map_err(BackupAttemptError::Early)?;
        sources.iter().for_each(|source| transfers.expect(source));
        if !is_paused {
            let all = shards.iter().zip(sources).enumerate();
            let files =
                in_parallel(all, |(number, (shard, source))| self.save(&transfers, number, shard, source));
            let files = files
                .and_then(|files| owners.check_again().map(|()| files))
                .map_err(BackupAttemptError::Late)?;
            return Ok(SavedBackup { files, ..SavedBackup::default() });
        }
        match sources.iter().find(|source| source.is_busy()) {
            Some(source) => Err(BackupAttemptError::Busy(source.address().clone())),
            None => {
                self.save_one_moment(&transfers, shards, sources, &owners).map_err(BackupAttemptError::Late)
            }
        }
    }

    fn survey(&mut self) -> Result<(ShardLayout, SlotOwnership), Error> {
        if self.args.only_node {
            return Ok((owners::of_one_node(&self.deployment)?, SlotOwnership::default()));
        }
        let layout = self.deployment.layout()?;
        self.is_cluster = layout.view.is_some();
        let owners = SlotOwnership::check(&self.deployment, &layout, true)?;
        Ok((layout, owners))
    }

    fn save(
        &self,
        transfers: &DownloadContext<'_>,
        number: usize,
        shard: &Shard,
        source: SyncSource,
    ) -> Result<(ManifestFile, PendingFile), Error> {
        self.choice.avoid_on_failure(source.address().clone(), || {
            transfers.run(|| SnapshotDownload::begin(source, transfers, None)?.save(number, &shard.slots))
        })
    }

    fn save_one_moment(
        &self,
        transfers: &DownloadContext<'_>,
        shards: &[Shard],
        sources: Vec<SyncSource>,
        owners: &SlotOwnership,
    ) -> Result<SavedBackup, Error> {
        let pause = pause::WritePause::begin(shards, self.deployment.auth(), self.args.max_pause)?;
        let deadline = Some(pause.deadline);
        let downloads = in_parallel(sources.into_iter().zip(&pause.positions), |(mut source, position)| {
            self.choice.avoid_on_failure(source.address().clone(), || {
                source.catch_up(position.clone(), pause.deadline)?;
                transfers.run(|| SnapshotDownload::begin(source, transfers, deadline))
            })
        })?;
        let paused_ms = pause.end()?;
        owners.check_again()?;
        let files = in_parallel(shards.iter().zip(downloads).enumerate(), |(number, (shard, download))| {
            let address = download.address().clone();
            self.choice.avoid_on_failure(address, || transfers.run(|| download.save(number, &shard.slots)))
        })?;
        Ok(SavedBackup { files, paused_ms: Some(paused_ms), ..SavedBackup::default() })
    }
}

fn slot_count(file: &ManifestFile) -> usize {
    file.ranges().map(|range| range.len()).sum()
}

fn report(manifest: &Manifest, path: &Path, paused_ms: Option<u64>, elapsed_ms: u64) {
    use Align::{Left, Right};
    let mut rows =
        Table::new(&[("file", Left), ("from", Left), ("slots", Right), ("keys", Right), ("size", Right)]);
    for file in &manifest.files {
        let keys = file.keys.map_or("?".to_owned(), |keys| keys.to_string());
        rows.row([
            file.name.clone(),
            file.node.clone(),
            slot_count(file).to_string(),
            keys,
            table::bytes(file.bytes),
        ]);
    }
    print_line!("{}", rows.to_string().trim_end());
    match (paused_ms, manifest.scan_remark()) {
        (_, Some(remark)) => print_line!("The backup {remark}."),
        (Some(ms), _) => {
            print_line!("The snapshot is consistent across shards. Writes were paused for {ms} ms.")
        }
        _ if !manifest.one_moment => print_line!("Each shard was saved at a different point in time."),
        _ => {}
    }
    if manifest.slot_count < SLOT_COUNT {
        print_line!("The backup has only {} of the {SLOT_COUNT} slots.", manifest.slot_count);
    }
    let keys = manifest.keys();
    if keys.is_none() {
        print_line!(
            "This release of Balas cannot read, verify or restore the files listed without a key count."
        );
    }
    let keys = keys.map_or("the keys".to_owned(), |keys| counted(keys, "key", "keys"));
    print_line!("Saved {keys} to {} in {:.1} s.", path.display(), elapsed_ms as f64 / 1000.0);
}
