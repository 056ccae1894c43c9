//! `failover-test`: kills a master (the victim), measures how long its slots are unwritable and how many acknowledged
//! writes are lost, and then restarts the node.
//!
//! 1. Write 100 keys, and wait until the replicas have them.
//! 2. Kill the master while a [client](super::counter) writes, and wait until a replica is promoted.
//! 3. Check the state of the cluster and the keys, and count the client's lost writes.
//! 4. Restart the victim, even after an error. Check that it rejoins as a replica, and recheck the cluster and keys.

use super::{check, counter};
use crate::args::FailoverTestArgs;
use client::topology::{ClusterNode, TopologyView};
use client::{Address, Client, ClusterRouter, ConnectConfig, Value};
use common::approval::{
    AffectedData, AllowedDataLoss, ChangePlan, ConfirmArgs, DataLoss, KeySelection, PlanApproval,
};
use common::{output, print_line};
use local::dir::{DeploymentDir, DeploymentKind, LocalNodeRole, NodeDir};
use local::process::{self, NodeLauncher};
use operations::{cluster::view_of, replicas};
use serde_json::json;
use std::sync::atomic::{AtomicBool, Ordering};
use survey::clock::{Stopwatch, wait_for};
use survey::machines::MASTERS_MIN;
use survey::table::plural;
use survey::{DeploymentSurvey, Error, InSyncStatus, InterruptCounter, SyncReplicationInfo, rules};

const KEYS: usize = 100;

/// The timeout for each step.
const STEP_TIMEOUT_MS: u64 = 30_000;

/// How long the new master may reply NOREPLICAS before we conclude that writes will resume only once the old master
/// rejoins as a replica.
const OTHER_REPLICAS_MS: u64 = 3000;

struct FailoverTest<'a> {
    dir: &'a DeploymentDir,
    auth: &'a ConnectConfig,
    interrupt: &'a InterruptCounter,
    /// The master to kill.
    victim: &'a NodeDir,
    /// The victim's CLUSTER NODES entry from before the test.
    node: ClusterNode,
    /// The replicas of the victim.
    replicas: Vec<Address>,
    /// The prefix of all keys that the test writes.
    prefix: String,
    /// Whether the victim replicates synchronously and reports no replication warning. If so, a lost write fails the
    /// test.
    promises_no_loss: bool,
    has_killed: AtomicBool,
}

/// The effects of killing the master.
struct FailoverTimeline {
    /// The time until a replica marked the master as failed. `None` if the master was replaced before the node timeout.
    detected_ms: Option<u64>,
    promoted: Address,
    /// The time until the promoted replica replied as a master.
    promoted_ms: u64,
    /// The time until the victim's slots were writable again. `None` if the new master has too few replicas to accept
    /// writes.
    writable_ms: Option<u64>,
}

/// The writes that the client made before the master was killed.
struct WriteCounts {
    acknowledged: u64,
    lost: u64,
}

pub(super) fn run(args: &FailoverTestArgs, interrupt: &InterruptCounter) -> Result<(), Error> {
    output::reserve_for_json(args.json);
    let dir = DeploymentDir::open(&args.dir, DeploymentKind::Cluster)?;
    let launcher = NodeLauncher::new(LocalNodeRole::ClusterNode, args.program.server.as_deref())?;
    let mut auth = dir.auth()?;
    auth.password = args.password.or(auth.password);
    let survey = check::survey(&dir.nodes[0].address(), &auth)?;
    check::report(&rules::cluster::problems(&survey))?;
    check::print_warnings(&survey);

    let test = FailoverTest::plan(&dir, args.master_of.as_deref(), &survey, &auth, interrupt)?;
    let Some(approval) = test.approve(args.consent)? else { return Ok(()) };
    test.write(survey.view())?;
    print_line!("Wrote {KEYS} keys; the replicas have them.");
    let outage = test.kill_and_verify(&approval);
    // Do not restart a node that is still running: a second process would overwrite its PID file.
    if !test.has_killed.load(Ordering::Relaxed) {
        return outage.map(drop);
    }
    // Restart the node even if the test has failed.
    let restarted = launcher
        .start(test.victim)
        .and_then(|mut started| started.wait_ready(&auth, &InterruptCounter::default()).map(|()| started));
    // Ignore errors: the test does not depend on the dashboard.
    let _ = super::dashboard::open(test.victim, &auth);
    let (outage, WriteCounts { acknowledged, lost }) = outage?;
    restarted?;
    test.verify_return()?;
    test.clean_up();
    print_line!(
        "Restarted {} as a replica of {}: state ok, data intact.",
        test.node.address,
        outage.promoted
    );
    let has_passed = lost == 0 || !test.promises_no_loss;
    if args.json {
        output::print_json(json!({
            "passed": has_passed,
            "old_master": test.node.address.to_string(),
            "new_master": outage.promoted.to_string(),
            "detected_ms": outage.detected_ms,
            "promoted_ms": outage.promoted_ms,
            "writable_ms": outage.writable_ms,
            "acknowledged_writes": acknowledged,
            "lost_writes": lost,
        }));
    }
    if !has_passed {
        return Err(Error::Unhealthy(format!("synchronous replication lost {}", plural(lost, "write"))));
    }
    let duration = match outage.writable_ms {
        Some(ms) => format!("for {ms} ms"),
        None => "until the restart, because the new master had too few replicas (NOREPLICAS)".to_owned(),
    };
    print_line!(
        "\nThe failover test passed. Writes to slots {} were unavailable {duration}.",
        test.node.slots_text()
    );
    Ok(())
}

impl<'a> FailoverTest<'a> {
    /// Selects the first master that has slots and a replica, or the master of `key`.
    fn plan(
        dir: &'a DeploymentDir,
        key: Option<&str>,
        survey: &DeploymentSurvey,
        auth: &'a ConnectConfig,
        interrupt: &'a InterruptCounter,
    ) -> Result<FailoverTest<'a>, Error> {
        let replicas = |node: &ClusterNode| -> Vec<Address> {
            survey.view().replicas_of(&node.id).map(|replica| replica.address.clone()).collect()
        };
        if survey.view().members().filter(|node| node.slot_count() > 0).count() < MASTERS_MIN {
            return Err(Error::Usage(format!("automatic failover requires at least {MASTERS_MIN} masters")));
        }
        let found = dir.nodes.iter().find_map(|victim| {
            let node = survey.view().nodes.iter().find(|node| node.address.port == victim.port)?;
            let has_key = key.is_none_or(|key| node.owns(protocol::slot_of(key.as_bytes()).get()));
            (has_key && node.slot_count() > 0 && !replicas(node).is_empty()).then_some((victim, node.clone()))
        });
        let problem = if key.is_some() {
            "the master of this key has no replica"
        } else {
            "no master here has a replica"
        };
        let (victim, node) = found.ok_or_else(|| Error::Usage(problem.into()))?;
        let prefix = format!("balas:failover:{}", std::process::id());
        let in_sync = survey.info(&node).map(SyncReplicationInfo::of).unwrap_or_default();
        let promises_no_loss = in_sync.status == InSyncStatus::Replicated && in_sync.warning.is_none();
        Ok(FailoverTest {
            dir,
            auth,
            interrupt,
            victim,
            replicas: replicas(&node),
            node,
            prefix,
            promises_no_loss,
            has_killed: AtomicBool::new(false),
        })
    }

    fn approve(&self, consent: ConfirmArgs) -> Result<Option<PlanApproval>, Error> {
        let mut plan = ChangePlan::of_steps([
            format!("Write temporary keys named {}:*.", self.prefix),
            format!("Kill the master {} and restart it as a replica.", self.node.address),
        ]);
        plan.losses.extend(self.loss());
        plan.approve_briefly(&AllowedDataLoss::of(self.loss().as_slice()), consent)
    }

    fn loss(&self) -> Option<DataLoss> {
        let writes = AffectedData::LastWrites(KeySelection::of_slots(self.node.each_slot()));
        (!self.promises_no_loss).then(|| DataLoss::deletion(&self.node.address, writes, None))
    }

    fn key(&self, i: usize) -> String {
        format!("{}:{i}", self.prefix)
    }

    /// Returns a key that hashes to one of the victim's slots and differs from the [`KEYS`] test keys.
    fn probe_key(&self) -> String {
        let keys = (KEYS..).map(|i| self.key(i));
        let mut owned = keys.filter(|key| self.node.owns(protocol::slot_of(key.as_bytes()).get()));
        owned.next().expect("the victim has slots, and there is a key for every slot")
    }

    /// Returns the key that the writing client increments. A hash tag puts it in the same slot as `probe_key`.
    fn counter_key(&self) -> String {
        format!("{}:counter:{{{}}}", self.prefix, self.probe_key())
    }

    fn router(&self) -> ClusterRouter {
        ClusterRouter::new(&self.replicas[0], self.auth)
    }

    /// Writes the keys and waits until the victim's replicas have them.
    fn write(&self, view: &TopologyView) -> Result<(), Error> {
        let mut router = self.router();
        router.set_owners(view);
        for i in 0..KEYS {
            router.call(&self.key(i), &["SET", &self.key(i), &i.to_string()])?;
        }
        let master = &mut Client::open(&self.node.address, self.auth)?;
        master.request(&["SET", &self.counter_key(), "0", "EX", "3600"])?;
        replicas::wait_caught_up(master, &self.replicas, self.auth, STEP_TIMEOUT_MS, self.interrupt)
    }

    fn kill_and_verify(&self, approval: &PlanApproval) -> Result<(FailoverTimeline, WriteCounts), Error> {
        approval.require(self.loss().as_slice())?;
        let master = Client::open(&self.node.address, self.auth)?;
        let (outage, acknowledged) =
            counter::increment_during(master, &self.counter_key(), self.interrupt, || self.kill_and_wait())?;
        let detected =
            outage.detected_ms.map(|ms| format!("marked failed after {ms} ms, ")).unwrap_or_default();
        print_line!(
            "Killed {}: {detected}{} took over its slots after {} ms.",
            self.node.address,
            outage.promoted,
            outage.promoted_ms
        );
        let survivors: Vec<Address> =
            self.dir.addresses().into_iter().filter(|address| address.port != self.victim.port).collect();
        wait_for("state ok on all other nodes", STEP_TIMEOUT_MS, self.interrupt, || {
            for address in &survivors {
                if Client::open(address, self.auth)?.cluster_info()?.text("cluster_state") != "ok" {
                    return Ok(None);
                }
            }
            Ok(Some(()))
        })?;
        self.verify_keys()?;
        print_line!("State ok, all {KEYS} keys are present.");
        Ok((outage, self.report_losses(acknowledged)?))
    }

    /// Counts and prints the lost writes by comparing the counter with the highest value that the victim acknowledged.
    fn report_losses(&self, acknowledged: u64) -> Result<WriteCounts, Error> {
        let key = self.counter_key();
        let kept = self.router().call(&key, &["GET", &key])?.text().parse().unwrap_or(0);
        let lost = acknowledged.saturating_sub(kept);
        print_line!(
            "A client kept writing until the master was killed: {lost} of {acknowledged} acknowledged writes were lost."
        );
        Ok(WriteCounts { acknowledged, lost })
    }

    /// Kills the victim, then retries a write on its replicas until one of them has been promoted.
    fn kill_and_wait(&self) -> Result<FailoverTimeline, Error> {
        let probe = ["SET", &self.probe_key(), "probe", "EX", "60"];
        let replicas = self.replicas.iter().map(|address| Client::open(address, self.auth));
        let mut replicas: Vec<Client> = replicas.collect::<Result<_, _>>()?;
        let watch = Stopwatch::start();
        process::kill(self.victim)?;
        self.has_killed.store(true, Ordering::Relaxed);
        let mut detected_ms = None;
        let mut promotion = None;
        let mut writable_ms = None;
        wait_for("a replica to be promoted", STEP_TIMEOUT_MS, self.interrupt, || {
            for client in &mut replicas {
                let reply = client.call(&probe);
                let ms = watch.elapsed_ms();
                if reply.as_ref().err().is_none_or(|error| error.code() == "NOREPLICAS") {
                    promotion.get_or_insert_with(|| (ms, client.address().clone()));
                }
                if reply.is_ok() {
                    writable_ms = Some(ms);
                    break;
                }
            }
            if detected_ms.is_none() && self.is_marked_failed(&mut replicas[0])? {
                detected_ms = Some(watch.elapsed_ms());
            }
            let is_over = |ms: u64| writable_ms.is_some() || watch.elapsed_ms() >= ms + OTHER_REPLICAS_MS;
            Ok(promotion.clone().filter(|(ms, _)| is_over(*ms)))
        })
        .map(|(promoted_ms, promoted)| FailoverTimeline {
            detected_ms,
            promoted,
            promoted_ms,
            writable_ms,
        })
    }

    fn is_marked_failed(&self, client: &mut Client) -> Result<bool, Error> {
        let view = view_of(client)?;
        Ok(view.by_id(&self.node.id).is_some_and(|node| node.is("fail")))
    }

    fn verify_keys(&self) -> Result<(), Error> {
        let mut router = self.router();
        let mut missing = 0;
        for i in 0..KEYS {
            let value = router.call(&self.key(i), &["GET", &self.key(i)])?;
            missing += usize::from(value != Value::Bulk(i.to_string().into_bytes()));
        }
        if missing == 0 {
            Ok(())
        } else {
            Err(Error::Unhealthy(format!("{missing} of {KEYS} keys were lost")))
        }
    }

    /// Waits until the restarted node is a replica and the cluster is healthy, then checks the keys. With synchronous
    /// replication, the node must also have rejoined the in-sync set.
    fn verify_return(&self) -> Result<(), Error> {
        let address = &self.node.address;
        wait_for(&format!("{address} to be a replica"), STEP_TIMEOUT_MS, self.interrupt, || {
            let mut client = Client::open(address, self.auth)?;
            let is_replica = view_of(&mut client)?.myself().is_some_and(|node| !node.is_master());
            Ok(is_replica.then_some(()))
        })?;
        check::wait_healthy(&self.dir.addresses(), self.auth, STEP_TIMEOUT_MS, self.interrupt)?;
        self.verify_keys()
    }

    fn clean_up(&self) {
        let mut router = self.router();
        for key in (0..KEYS).map(|i| self.key(i)).chain([self.probe_key(), self.counter_key()]) {
            // Ignore errors: a leftover test key is harmless.
            let _ = router.call(&key, &["DEL", &key]);
        }
    }
}
