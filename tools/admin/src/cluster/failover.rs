//! `failover-test`: kills, pauses or isolates a master (the victim), measures how long its slots are unwritable and how
//! many acknowledged writes are lost, and then brings the node back.
//!
//! 1. Write 100 keys, and wait until the replicas have them.
//! 2. Make the master fail while a [client](super::counter) writes to it, and wait until a replica is promoted.
//! 3. Check the state of the cluster and the keys.
//! 4. Bring the victim back, even after an error. Check that it rejoins as a replica, and recheck the cluster and keys.
//! 5. Count the client's lost writes. A victim that was not killed can acknowledge writes until it has rejoined.
//!
//! A lost write fails the test, unless the victim reported beforehand that it is not protected against this failure.

use super::{check, counter};
use crate::args::FailoverTestArgs;
use crate::args::local::FailureKind;
use crate::local_nodes::{dashboard, protection};
use client::topology::{ClusterNode, TopologyView};
use client::{Address, Client, ClusterRouter, ConnectConfig, InfoReply, Value};
use common::approval::{
    AffectedData, AllowedDataLoss, ChangePlan, ConfirmArgs, DataLoss, KeySelection, PlanApproval,
};
use common::clock::{Stopwatch, wait_for};
use common::table::plural;
use common::{Error, InterruptCounter, output, print_line, prompt};
use local::dir::{DeploymentDir, DeploymentKind, LocalNodeRole, NodeDir};
use local::faults;
use local::process::{self, NodeLauncher};
use operations::{cluster::view_of, replicas};
use serde_json::json;
use std::time::Duration;
use survey::machines::MASTERS_MIN;
use survey::{
    DeploymentSurvey, FailoverProtection, InSyncStatus, ProtectionLevel, SyncReplicationInfo, rules,
};

const KEYS: usize = 100;

/// The timeout for each step.
const STEP_TIMEOUT_MS: u64 = 30_000;

const DEFAULT_NODE_TIMEOUT_MS: u64 = 15_000;

/// How long the new master may reply NOREPLICAS before we conclude that writes will resume only once the old master
/// rejoins as a replica.
const OTHER_REPLICAS_MS: u64 = 3000;

struct FailoverTest<'a> {
    dir: &'a DeploymentDir,
    auth: &'a ConnectConfig,
    interrupt: &'a InterruptCounter,
    failure: FailureKind,
    launcher: NodeLauncher,
    /// The timeout for the promotion of a replica.
    failover_timeout_ms: u64,
    /// The master that fails.
    victim: &'a NodeDir,
    /// The victim's CLUSTER NODES entry from before the test.
    node: ClusterNode,
    /// The replicas of the victim.
    replicas: Vec<Address>,
    /// The prefix of all keys that the test writes.
    prefix: String,
    /// Why the failure may lose acknowledged writes. Without such a reason, a lost write fails the test.
    unprotected_reason: Option<String>,
}

/// The effects of the master's failure.
struct FailoverTimeline {
    /// The time since the failure.
    age: Stopwatch,
    /// The time until a replica marked the master as failed. `None` if the master was replaced before the node timeout.
    detected_ms: Option<u64>,
    promoted: Address,
    /// The time until the promoted replica replied as a master.
    promoted_ms: u64,
    /// The time until the victim's slots were writable again. `None` if the new master has too few replicas to accept
    /// writes.
    writable_ms: Option<u64>,
}

/// The phrases that describe a kind of failure.
struct FailureWording {
    verb: &'static str,
    done: &'static str,
    /// The verb that ends the failure.
    repair: &'static str,
    repaired: &'static str,
}

impl FailureKind {
    fn words(self) -> FailureWording {
        let (verb, done, repair, repaired) = match self {
            FailureKind::Kill => ("Kill", "Killed", "restart", "Restarted"),
            FailureKind::Pause => ("Pause", "Paused", "resume", "Resumed"),
            FailureKind::Isolate => ("Isolate", "Isolated", "reconnect", "Reconnected"),
        };
        FailureWording { verb, done, repair, repaired }
    }

    /// Returns why this failure may lose writes that a master with this INFO acknowledges.
    fn unprotected_reason(self, master: &InfoReply) -> Option<String> {
        let Some(protection) = FailoverProtection::of(master) else {
            let in_sync = SyncReplicationInfo::of(master);
            let is_safe = in_sync.status == InSyncStatus::Replicated && in_sync.warning.is_none();
            return (!is_safe).then(|| in_sync.warning.unwrap_or_else(|| "it waits for no replica".into()));
        };
        let needed = if self == FailureKind::Kill { ProtectionLevel::Crash } else { ProtectionLevel::Full };
        (protection.level < needed).then(|| protection.reason().to_owned())
    }
}

pub(super) fn run(args: &FailoverTestArgs, interrupt: &InterruptCounter) -> Result<(), Error> {
    output::reserve_for_json(args.json);
    let dir = args.place.open(DeploymentKind::Cluster)?;
    faults::require_none(&dir)?;
    if args.failure == FailureKind::Isolate {
        faults::require_partitions(&dir)?;
    }
    let mut auth = dir.auth()?;
    auth.password = args.password.or(auth.password);
    let healthy_survey = || {
        let survey = check::survey(&dir.nodes[0].address(), &auth)?;
        check::report(&rules::cluster::problems(&survey)).map(|()| survey)
    };
    healthy_survey()?;
    protection::wait(&dir, &auth, protection::TIMEOUT_MS, interrupt)?;
    let survey = healthy_survey()?;
    check::print_warnings(&survey);

    let test = FailoverTest::plan(&dir, args, &survey, &auth, interrupt)?;
    let Some(approval) = test.approve(args.consent)? else { return Ok(()) };
    test.write(survey.view())?;
    print_line!("Wrote {KEYS} keys; the replicas have them.");
    approval.require(test.loss().as_slice())?;
    let reconnect = || (args.failure != FailureKind::Kill).then(|| test.patient_client().ok()).flatten();
    let (outage, last_write) =
        counter::increment_during(test.patient_client()?, reconnect, &test.counter_key(), interrupt, || {
            test.fail_and_repair()
        })?;
    let acknowledged = last_write.value;
    let last_write_ms = outage.age.elapsed_ms().saturating_sub(last_write.age.elapsed_ms());
    let lost = test.report_losses(acknowledged, last_write_ms)?;
    test.clean_up();
    let words = args.failure.words();
    print_line!(
        "{} {} as a replica of {}: state ok{}.",
        words.repaired,
        test.node.address,
        outage.promoted,
        if lost == 0 { ", data intact" } else { "" }
    );
    let has_passed = lost == 0 || test.unprotected_reason.is_some();
    if args.json {
        output::print_json(json!({
            "passed": has_passed,
            "protected": test.unprotected_reason.is_none(),
            "failure": words.verb.to_lowercase(),
            "old_master": test.node.address.to_string(),
            "new_master": outage.promoted.to_string(),
            "detected_ms": outage.detected_ms,
            "promoted_ms": outage.promoted_ms,
            "writable_ms": outage.writable_ms,
            "old_master_last_write_ms": last_write_ms,
            "acknowledged_writes": acknowledged,
            "lost_writes": lost,
        }));
    }
    if !has_passed {
        return Err(Error::Unhealthy(format!(
            "the failover test failed: {} was protected, but lost {}. Its log shows whether it dropped a replica first",
            test.node.address,
            plural(lost, "acknowledged write")
        )));
    }
    let duration = match outage.writable_ms {
        Some(ms) => format!("for {ms} ms"),
        None => format!(
            "until the {}, because the new master had too few replicas (NOREPLICAS)",
            if args.failure == FailureKind::Kill { "restart" } else { "old master returned" }
        ),
    };
    let verdict = match lost {
        0 => "The failover test passed".to_owned(),
        _ => format!(
            "The failover completed, but the unprotected shard lost {}",
            plural(lost, "acknowledged write")
        ),
    };
    print_line!("\n{verdict}. Writes to slots {} were unavailable {duration}.", test.node.slots_text());
    Ok(())
}

impl<'a> FailoverTest<'a> {
    /// Selects the first master that has slots and a replica, or the master of the chosen key.
    fn plan(
        dir: &'a DeploymentDir,
        args: &FailoverTestArgs,
        survey: &DeploymentSurvey,
        auth: &'a ConnectConfig,
        interrupt: &'a InterruptCounter,
    ) -> Result<FailoverTest<'a>, Error> {
        let key = args.master_of.as_deref();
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
        let unprotected_reason = args.failure.unprotected_reason(&survey.sample(&node)?.info);
        let node_timeout_ms = victim.setting("cluster-node-timeout").and_then(|ms| ms.parse().ok());
        Ok(FailoverTest {
            dir,
            auth,
            interrupt,
            failure: args.failure,
            launcher: NodeLauncher::new(LocalNodeRole::ClusterNode, args.program.server.as_deref())?,
            failover_timeout_ms: STEP_TIMEOUT_MS + 2 * node_timeout_ms.unwrap_or(DEFAULT_NODE_TIMEOUT_MS),
            victim,
            replicas: replicas(&node),
            node,
            prefix,
            unprotected_reason,
        })
    }

    fn approve(&self, consent: ConfirmArgs) -> Result<Option<PlanApproval>, Error> {
        let FailureWording { verb, repair, .. } = self.failure.words();
        let mut plan = ChangePlan::of_steps([
            format!("Write temporary keys named {}:*.", self.prefix),
            format!("{verb} the master {} and {repair} it as a replica.", self.node.address),
        ]);
        if let Some(reason) = &self.unprotected_reason {
            print_line!("{} is not protected against this failure: {reason}.", self.node.address);
        }
        plan.losses.extend(self.loss());
        let permit = AllowedDataLoss::of(self.loss().as_slice());
        // Ask even if no write is at risk, because the test causes an outage.
        if prompt::is_interactive() && !consent.yes {
            return plan.approve_asking(Some("Continue?"), &permit, consent);
        }
        plan.approve_briefly(&permit, consent)
    }

    fn loss(&self) -> Option<DataLoss> {
        let writes = AffectedData::LastWrites(KeySelection::of_slots(self.node.each_slot()));
        self.unprotected_reason.is_some().then(|| DataLoss::deletion(&self.node.address, writes, None))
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

    /// Connects to the victim with a timeout that outlasts the failure.
    fn patient_client(&self) -> Result<Client, Error> {
        let mut auth = self.auth.clone();
        auth.socket.timeouts.io = Some(Duration::from_millis(self.failover_timeout_ms + 2 * STEP_TIMEOUT_MS));
        Ok(Client::open(&self.node.address, &auth)?)
    }

    fn fail_and_repair(&self) -> Result<FailoverTimeline, Error> {
        let replicas = self.replicas.iter().map(|address| Client::open(address, self.auth));
        let replicas = replicas.collect::<Result<_, _>>()?;
        let age = Stopwatch::start();
        match self.failure {
            FailureKind::Kill => process::kill(self.victim)?,
            FailureKind::Pause => process::pause(self.victim)?,
            FailureKind::Isolate => faults::isolate(self.dir, self.victim)?,
        }
        let outage = self.wait_for_promotion(replicas, age).and_then(|outage| self.verify_failover(outage));
        // Bring the node back even if the test has failed.
        let repaired = self.repair();
        let outage = outage?;
        repaired?;
        self.verify_return().map(|()| outage)
    }

    fn repair(&self) -> Result<(), Error> {
        match self.failure {
            FailureKind::Pause => process::resume(self.victim),
            FailureKind::Isolate => faults::heal(self.dir, |node| node.port == self.victim.port),
            FailureKind::Kill => {
                self.launcher.start(self.victim)?.wait_ready(self.auth, &InterruptCounter::default())?;
                // Ignore errors: the test does not depend on the dashboard.
                let _ = dashboard::open(self.victim, self.auth);
                Ok(())
            }
        }
    }

    fn verify_failover(&self, outage: FailoverTimeline) -> Result<FailoverTimeline, Error> {
        let detected =
            outage.detected_ms.map(|ms| format!("marked failed after {ms} ms, ")).unwrap_or_default();
        print_line!(
            "{} {}: {detected}{} took over its slots after {} ms.",
            self.failure.words().done,
            self.node.address,
            outage.promoted,
            outage.promoted_ms
        );
        let survivors: Vec<Address> =
            self.dir.addresses().into_iter().filter(|address| address.port != self.victim.port).collect();
        wait_for("state ok on all other nodes", STEP_TIMEOUT_MS, self.interrupt, || {
            for address in &survivors {
                if !Client::open(address, self.auth)?.cluster_info()?.is_cluster_ok() {
                    return Ok(None);
                }
            }
            Ok(Some(()))
        })?;
        self.verify_keys()?;
        print_line!("State ok, all {KEYS} keys are present.");
        Ok(outage)
    }

    /// Counts and prints the lost writes by comparing the counter with the highest value that the victim acknowledged.
    fn report_losses(&self, acknowledged: u64, last_write_ms: u64) -> Result<u64, Error> {
        let key = self.counter_key();
        let kept = self.router().call(&key, &["GET", &key])?.text().parse().unwrap_or(0);
        let lost = acknowledged.saturating_sub(kept);
        let end = match self.failure {
            FailureKind::Kill => "until the master was killed".to_owned(),
            _ => format!("to the old master, which acknowledged its last write after {last_write_ms} ms"),
        };
        print_line!("A client kept writing {end}: {lost} of {acknowledged} acknowledged writes were lost.");
        Ok(lost)
    }

    /// Retries a write on the victim's replicas until one of them has been promoted. `watch` started at the failure.
    fn wait_for_promotion(
        &self,
        mut replicas: Vec<Client>,
        watch: Stopwatch,
    ) -> Result<FailoverTimeline, Error> {
        let probe = ["SET", &self.probe_key(), "probe", "EX", "60"];
        let mut detected_ms = None;
        let mut promotion = None;
        let mut writable_ms = None;
        wait_for("a replica to be promoted", self.failover_timeout_ms, self.interrupt, || {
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
            age: watch,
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

    /// Waits until the victim is a replica and the cluster is healthy, then checks the keys. With synchronous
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
