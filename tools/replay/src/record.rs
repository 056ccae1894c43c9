//! `balas record`: saves a backup, and then the MONITOR output of each node.

use crate::args::RecordArgs;
use crate::recording::{self, DATA, FORMAT, Manifest, RecordedNode};
use crate::source::{self, Guard, Monitor};
use backup::SourceDeployment;
use common::clock::{self, POLL_MS, Stopwatch};
use common::parallel::in_parallel;
use common::progress::{self, counted};
use common::table::plural;
use common::{Error, InterruptCounter, interrupt_message, print_error, print_line};
use lz4_flex::frame::FrameEncoder;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// How often commands are written to the file, and so how much is lost if the recorder is killed.
const FLUSH_MS: u64 = 100;
/// How long to read the lines that are on their way when the recording ends.
const DRAIN_MS: u64 = 2000;
const SHARDS_CHECK_MS: u64 = 1000;
/// The disk space that stays free, unless a twentieth of the disk is less. The source may use the same disk.
const DISK_RESERVE_BYTES: u64 = 1 << 30;

/// The state that the threads of a recording share.
struct Recorder<'a> {
    args: &'a RecordArgs,
    /// The first reason to stop.
    end: OnceLock<Result<(), Error>>,
    started_nodes: AtomicUsize,
    commands: AtomicU64,
}

pub fn record(args: &RecordArgs) -> Result<(), Error> {
    interrupt_message::set("Nothing was recorded. Run the same command again.");
    let directory = &args.directory;
    if fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(Error::Usage(format!(
            "{} is not empty. Each recording needs its own directory",
            directory.display()
        )));
    }
    let mut deployment =
        SourceDeployment::new(&args.node, &args.login, args.master.clone(), args.timeout, args.scan)?;
    let mut manifest = try_nodes(&mut deployment, args)?;
    let data = directory.join(DATA);
    let created = DirBuilder::new().recursive(true).mode(0o700).create(&data);
    created.map_err(|error| Error::file("create", &data, error))?;
    deployment.save(&data).inspect_err(|_| drop(fs::remove_dir(&data)))?;

    interrupt_message::set(
        "No commands were recorded. Remove the directory, and run the same command again.",
    );

    // The backup can take long enough for a failover, so find the nodes again.
    let mut nodes = connect(&mut deployment, args)?;
    let mut files = Vec::new();
    for (number, (_, guard)) in nodes.iter_mut().enumerate() {
        let path = recording::commands_path(directory, number);
        files.push(recording::create_commands(&path).map_err(|error| Error::file("create", &path, error))?);
        let resp3_clients = std::mem::take(&mut guard.resp3_clients);
        manifest.nodes.push(RecordedNode {
            address: guard.client.address().to_string(),
            resp3_clients,
            bytes: None,
        });
    }
    manifest.write(directory)?;
    interrupt_message::set("The commands that were recorded can be replayed.");

    let recorder = Recorder { args, end: OnceLock::new(), started_nodes: 0.into(), commands: 0.into() };
    let (watch, node_count) = (Stopwatch::start(), nodes.len());
    std::thread::scope(|scope| {
        let recorder = &recorder;
        for (((monitor, guard), file), node) in nodes.iter_mut().zip(files).zip(&mut manifest.nodes) {
            let reader = scope.spawn(move || match recorder.save(monitor, file) {
                Ok(bytes) => node.bytes = Some(bytes),
                Err(error) => recorder.stop(Err(Error::file("write to", directory, error))),
            });
            scope.spawn(move || recorder.guard(guard, || !reader.is_finished()));
        }
        recorder.stop(recorder.supervise(node_count));
    });
    let end = recorder.end.into_inner().unwrap_or(Ok(()));
    manifest.problem = end.as_ref().err().map(Error::to_string);
    manifest.write(directory)?;
    for (_, guard) in nodes.iter().filter(|(_, guard)| guard.evicted_keys > 0) {
        let (address, keys) = (guard.client.address(), plural(guard.evicted_keys, "key"));
        print_error!(
            "Warning: {address} evicted {keys} during the recording, which may have caused some of that."
        );
    }
    print_line!(
        "Recorded {} to {} in {:.1} s.",
        counted(recorder.commands.into_inner(), "command", "commands"),
        directory.display(),
        watch.elapsed_ms() as f64 / 1000.0
    );
    end.map_err(|error| Error::Unhealthy(format!("the recording ended early, but can be replayed: {error}")))
}

fn connect(deployment: &mut SourceDeployment, args: &RecordArgs) -> Result<Vec<(Monitor, Guard)>, Error> {
    let masters = deployment.masters()?;
    let auth = deployment.auth().with_timeout(Duration::from_secs(args.timeout.into()));
    let mut nodes = in_parallel(&masters, |master| source::connect(master, &auth, false))?;
    if args.replicas {
        let replicas = nodes.iter().flat_map(|(_, guard)| guard.first_info.replicas());
        let online = replicas.filter(|replica| replica.is_online);
        nodes.extend(in_parallel(online, |replica| source::connect(&replica.address, &auth, true))?);
    }
    Ok(nodes)
}

/// Checks that each node can be recorded, before the backup puts load on it. Returns a manifest without nodes.
fn try_nodes(deployment: &mut SourceDeployment, args: &RecordArgs) -> Result<Manifest, Error> {
    let mut guards = in_parallel(connect(deployment, args)?, |(mut monitor, mut guard)| {
        guard.check(args)?;
        monitor.start()?;
        guard.disconnect_monitor();
        Ok(guard)
    })?;
    let first = &mut guards[0];
    Ok(Manifest {
        format: FORMAT,
        source: args.node.to_string(),
        started_unix_ms: first
            .first_info
            .number("server_time_usec")
            .map_or_else(clock::unix_ms, |us| us / 1000),
        databases: first.client.config_get("databases")?.ok().flatten().and_then(|count| count.parse().ok()),
        nodes: Vec::new(),
        problem: None,
    })
}

impl Recorder<'_> {
    fn stop(&self, reason: Result<(), Error>) {
        // A signal cancels reads, which is no failure of the node.
        let _ = self.end.set(if InterruptCounter::has_happened() { Ok(()) } else { reason });
    }

    /// Writes a node's commands to its file until the recording ends. Returns the length of the file.
    fn save(&self, monitor: &mut Monitor, mut file: FrameEncoder<File>) -> io::Result<u64> {
        let mut result = monitor.start();
        self.started_nodes.fetch_add(usize::from(result.is_ok()), Relaxed);
        let (mut lines, mut flushed, mut draining) = (Vec::new(), Stopwatch::start(), None::<Stopwatch>);
        while result.is_ok()
            && !monitor.has_ended
            && draining.is_none_or(|since| since.elapsed_ms() < DRAIN_MS)
        {
            if draining.is_none() && self.end.get().is_some() {
                monitor.quit();
                draining = Some(Stopwatch::start());
            }
            lines.clear();
            result = monitor.read(&mut lines).map(|count| _ = self.commands.fetch_add(count, Relaxed));
            file.write_all(&lines)?;
            if flushed.elapsed_ms() >= FLUSH_MS {
                file.flush()?;
                flushed = Stopwatch::start();
            }
        }
        self.stop(result);
        let file = file.finish()?;
        file.sync_all()?;
        Ok(file.metadata()?.len())
    }

    /// Watches a node while its commands are read. Has a thread of its own, because the reader may wait for the disk.
    fn guard(&self, guard: &mut Guard, is_reading: impl Fn() -> bool) {
        let mut shards_checked = Stopwatch::start();
        while is_reading() {
            let mut result = guard.check(self.args);
            if shards_checked.elapsed_ms() >= SHARDS_CHECK_MS {
                result = result.and_then(|()| guard.check_shards());
                shards_checked = Stopwatch::start();
            }
            if result.is_err() && !InterruptCounter::has_happened() {
                self.stop(result);
                break;
            }
            std::thread::sleep(Duration::from_millis(POLL_MS));
        }
        guard.disconnect_monitor();
    }

    /// Shows the progress until the time is up, a signal arrives or another thread stops the recording.
    fn supervise(&self, nodes: usize) -> Result<(), Error> {
        let interrupt = InterruptCounter::catch_signals()?;
        // A suspended recorder would let the nodes' buffers grow without limit, so Ctrl-Z ends the recording too.
        let is_suspended = Arc::new(AtomicBool::new(false));
        signal_hook::flag::register(signal_hook::consts::SIGTSTP, is_suspended.clone())
            .map_err(|error| Error::file("take over", "the signals", error))?;
        let goes_on = || {
            self.end.get().is_none()
                && !is_suspended.load(Relaxed)
                && clock::pause(POLL_MS, &interrupt).is_ok()
        };
        while self.started_nodes.load(Relaxed) < nodes {
            if !goes_on() {
                return Ok(());
            }
        }
        let duration = self.args.duration;
        print_line!(
            "Recording {} for {}. Ctrl-C stops earlier.",
            plural(nodes, "node"),
            humantime::format_duration(duration)
        );
        let (bar, watch) = (progress::of_seconds("recording", duration.as_secs()), Stopwatch::start());
        while u128::from(watch.elapsed_ms()) < duration.as_millis() && goes_on() {
            check_disk(&self.args.directory)?;
            bar.set_position(watch.elapsed_ms() / 1000);
            bar.set_message(counted(self.commands.load(Relaxed), "command", "commands"));
        }
        Ok(())
    }
}

#[allow(clippy::useless_conversion, reason = "the counts have 32 bits on macOS")]
fn check_disk(directory: &Path) -> Result<(), Error> {
    let disk = nix::sys::statvfs::statvfs(directory)
        .map_err(|error| Error::file("measure", directory, error.into()))?;
    let [free, size] =
        [disk.blocks_available(), disk.blocks()].map(|blocks| u64::from(blocks) * disk.fragment_size());
    if free < DISK_RESERVE_BYTES.min(size / 20) {
        return Err(Error::Usage(format!("the disk of {} is nearly full", directory.display())));
    }
    Ok(())
}
