//! `balas record`: saves a backup, and then the MONITOR output of each node.

use crate::args::RecordArgs;
use crate::recording::{self, DATA, FORMAT, Manifest, RecordedNode};
use crate::source::{self, Guard, Monitor, Node};
use backup::SourceDeployment;
use common::clock::{self, POLL_MS, Stopwatch};
use common::parallel::in_parallel;
use common::progress::{self, counted};
use common::table::plural;
use common::{Error, InterruptCounter, interrupt_message, print_error, print_line, prompt};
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
const HIDDEN_SCRIPTS: &str = "The source does not show the code of its scripts, so a replay may not cover their calls. \
    SCRIPT FLUSH makes clients send the code again, but a client that does not handle NOSCRIPT then fails.";

/// The state that the threads of a recording share.
struct Recorder<'a> {
    args: &'a RecordArgs,
    may_flush_scripts: bool,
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
    let (mut manifest, hides_scripts) = try_nodes(&mut deployment, args)?;
    let may_flush_scripts = args.flush_scripts
        || hides_scripts
            && prompt::is_interactive()
            && prompt::confirm(&format!("{HIDDEN_SCRIPTS}\nRun SCRIPT FLUSH?"));
    let data = directory.join(DATA);
    let created = DirBuilder::new().recursive(true).mode(0o700).create(&data);
    created.map_err(|error| Error::file("create", &data, error))?;
    deployment.save(&data).inspect_err(|_| drop(fs::remove_dir(&data)))?;

    interrupt_message::set(
        "No commands were recorded. Remove the directory, and run the same command again.",
    );

    // The backup can take long enough for a failover, so find the nodes again.
    let mut nodes;
    (nodes, manifest.notes) = source::connect_all(&mut deployment, args)?;
    if !may_flush_scripts && nodes.iter().any(|node| node.hides_scripts) {
        print_error!("Warning: {HIDDEN_SCRIPTS} To allow it, pass --flush-scripts.");
    }
    manifest.notes.iter().for_each(|note| print_error!("Warning: {note}"));
    let mut files = Vec::new();
    for (number, Node { guard, .. }) in nodes.iter_mut().enumerate() {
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

    let recorder = Recorder {
        args,
        may_flush_scripts,
        end: OnceLock::new(),
        started_nodes: 0.into(),
        commands: 0.into(),
    };
    let (watch, node_count) = (Stopwatch::start(), nodes.len());
    std::thread::scope(|scope| {
        let recorder = &recorder;
        let threads =
            Vec::from_iter(nodes.iter_mut().zip(files).zip(&mut manifest.nodes).map(
                |((node, file), recorded)| scope.spawn(move || recorder.record_node(node, file, recorded)),
            ));
        recorder.stop(recorder.supervise(node_count));
        manifest
            .notes
            .extend(threads.into_iter().flat_map(|thread| thread.join().expect("a thread has panicked")));
    });
    let (end, seconds) = (recorder.end.into_inner().unwrap_or(Ok(())), watch.elapsed_ms() as f64 / 1000.0);
    manifest.problem = end.as_ref().err().map(Error::to_string);
    for node in &nodes {
        if let Err(error) = node.finish(&mut manifest) {
            manifest.notes.push(format!("The scripts and error counts of a node are missing: {error}"));
        }
    }
    manifest.write(directory)?;
    for Node { guard, .. } in nodes.iter().filter(|node| node.guard.evicted_keys > 0) {
        let (address, keys) = (guard.client.address(), plural(guard.evicted_keys, "key"));
        print_error!(
            "Warning: {address} evicted {keys} during the recording, which may have caused some of that."
        );
    }
    let commands = counted(recorder.commands.into_inner(), "command", "commands");
    print_line!("Recorded {commands} to {} in {seconds:.1} s.", directory.display());
    end.map_err(|error| Error::Unhealthy(format!("the recording ended early, but can be replayed: {error}")))
}

/// Checks that the nodes can be recorded, before the backup puts load on them. Returns a manifest without nodes, and
/// whether any node hides its scripts.
fn try_nodes(deployment: &mut SourceDeployment, args: &RecordArgs) -> Result<(Manifest, bool), Error> {
    let (mut nodes, _) = source::connect_all(deployment, args)?;
    in_parallel(nodes.iter_mut().filter(|node| !node.is_replica || args.replicas), |node| {
        node.guard.check(args)?;
        node.monitor.start(false).map(|()| node.guard.disconnect_monitor())
    })?;
    let masters = nodes.iter().filter(|node| !node.is_replica);
    let dataset_bytes = masters.map(|node| node.guard.first_info.number("used_memory_dataset")).sum();
    let Guard { first_info, client, .. } = &mut nodes[0].guard;
    let manifest = Manifest {
        format: FORMAT,
        source: args.node.to_string(),
        started_unix_ms: first_info.number("server_time_usec").map_or_else(clock::unix_ms, |us| us / 1000),
        databases: client.config_get("databases")?.ok().flatten().and_then(|count| count.parse().ok()),
        program: first_info.program(),
        dataset_bytes,
        ..Manifest::default()
    };
    Ok((manifest, nodes.iter().any(|node| node.hides_scripts)))
}

impl Recorder<'_> {
    fn stop(&self, reason: Result<(), Error>) {
        // A signal cancels reads, which is no failure of the node.
        let _ = self.end.set(if InterruptCounter::has_happened() { Ok(()) } else { reason });
    }

    /// Records a node until the recording ends or the node fails. Returns a note if the others continue without it.
    fn record_node(
        &self,
        node: &mut Node,
        file: FrameEncoder<File>,
        recorded: &mut RecordedNode,
    ) -> Option<String> {
        let Node { monitor, guard, .. } = node;
        let flushes_scripts = node.hides_scripts && self.may_flush_scripts;
        let mut result = guard.check(self.args).and_then(|()| monitor.start(flushes_scripts));
        self.started_nodes.fetch_add(usize::from(result.is_ok() || node.is_replica), Relaxed);
        let saved = std::thread::scope(|scope| {
            let reader = scope.spawn(|| self.save(monitor, file));
            if result.is_ok() {
                result = self.guard(guard, || !reader.is_finished());
            }
            guard.disconnect_monitor();
            reader.join().expect("a thread has panicked")
        });
        match saved {
            Ok((bytes, read)) => (recorded.bytes, result) = (Some(bytes), result.and(read)),
            Err(error) => self.stop(Err(Error::file("write to", &self.args.directory, error))),
        }
        match result {
            Err(error) if node.is_replica && self.end.get().is_none() => {
                source::replica_note(error, self.args)
                    .inspect(|note| print_error!("Warning: {note}"))
                    .map_err(|error| self.stop(Err(error)))
                    .ok()
            }
            _ => {
                self.stop(result);
                None
            }
        }
    }

    /// Writes a node's commands to its file. Returns the length of the file, and how reading ended.
    fn save(
        &self,
        monitor: &mut Monitor,
        mut file: FrameEncoder<File>,
    ) -> io::Result<(u64, Result<(), Error>)> {
        let mut result = Ok(());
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
        let file = file.finish()?;
        file.sync_all()?;
        Ok((file.metadata()?.len(), result))
    }

    /// Watches a node while its commands are read. Has a thread of its own, because the reader may wait for the disk.
    fn guard(&self, guard: &mut Guard, is_reading: impl Fn() -> bool) -> Result<(), Error> {
        let mut shards_checked = Stopwatch::start();
        while is_reading() {
            let mut result = guard.check(self.args);
            if shards_checked.elapsed_ms() >= SHARDS_CHECK_MS {
                result = result.and_then(|()| guard.check_shards());
                shards_checked = Stopwatch::start();
            }
            if result.is_err() && !InterruptCounter::has_happened() {
                return result;
            }
            std::thread::sleep(Duration::from_millis(POLL_MS));
        }
        Ok(())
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
