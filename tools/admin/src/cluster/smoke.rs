//! `test`: runs smoke tests against a cluster.

use super::check;
use crate::args::SmokeTestArgs;
use client::{Client, ClusterRouter, ConnectConfig, Value};
use common::approval::{AllowedDataLoss, ChangePlan};
use common::clock::Stopwatch;
use common::table::plural;
use common::{Error, print_line};
use protocol::SLOT_COUNT;
use serde_json::json;
use survey::DeploymentSurvey;

const PINGS: usize = 100;
const PING_AVERAGE_US_MAX: u64 = 5000;
const WRITES: usize = 1000;
const READS: usize = 500;
const HITS_PERCENT_MIN: usize = 95;

/// Collects the results of the checks, printing each one unless `--json` was passed.
struct CheckResults {
    is_json: bool,
    checks: Vec<serde_json::Value>,
    failed: usize,
}

impl CheckResults {
    fn say(&self, line: &str) {
        if !self.is_json {
            print_line!("{line}");
        }
    }

    /// Records a check that has passed (`Ok`) or failed (`Err`), with a description of the result.
    fn check(&mut self, name: &str, outcome: Result<String, String>) {
        let (passed, Ok(text) | Err(text)) = (outcome.is_ok(), outcome);
        self.say(&format!("  {:<8}{name}: {text}", if passed { "ok" } else { "FAILED" }));
        self.failed += usize::from(!passed);
        self.checks.push(json!({"name": name, "passed": passed, "text": text}));
    }
}

pub(super) fn run(args: &SmokeTestArgs) -> Result<(), Error> {
    let seed = &args.seed.node;
    let auth = &args.seed.login.auth()?;
    let survey = check::survey(seed, auth)?;
    let mut router = ClusterRouter::new(seed, auth);
    router.set_owners(survey.view());
    // The PID gives each run its own keys. The keys have a TTL in case the run is killed before deleting them.
    let prefix = format!("balas:test:{}", std::process::id());
    let plan = ChangePlan::of_steps([format!("Write, read and delete temporary keys named {prefix}:*.")]);
    let Some(_) = plan.approve_briefly(&AllowedDataLoss::default(), args.consent)? else { return Ok(()) };
    let mut score = CheckResults { is_json: args.json, checks: Vec::new(), failed: 0 };

    score.say("Connectivity");
    ping_all(&survey, auth, &mut score);
    score.say("State and slots");
    state(&survey, &mut score);
    score.say("Commands");
    commands(&mut router, &prefix, &mut score);
    score.say("Latency");
    score.check("average of 100 PINGs", latency(&survey, auth));
    score.say("Hits");
    score.check("500 random reads of 1000 keys", hits(&mut router, &prefix));

    if args.json {
        print_line!("{}", json!({"healthy": score.failed == 0, "checks": score.checks}));
    } else {
        print_line!("\n{} passed, {} failed", score.checks.len() - score.failed, score.failed);
    }
    if score.failed == 0 {
        Ok(())
    } else {
        Err(Error::Unhealthy(format!("{} failed", plural(score.failed, "test"))))
    }
}

fn ping_all(survey: &DeploymentSurvey, auth: &ConnectConfig, score: &mut CheckResults) {
    for address in survey.view().members().map(|node| &node.address) {
        let pong = Client::connect(address, auth).and_then(|mut client| client.call(&["PING"]));
        let outcome = match pong {
            Ok(Value::Status(text)) if text == b"PONG" => Ok("PONG".to_owned()),
            Ok(other) => Err(format!("{other:?}")),
            Err(error) => Err(error.to_string()),
        };
        score.check(&format!("PING {address}"), outcome);
    }
}

fn state(survey: &DeploymentSurvey, score: &mut CheckResults) {
    let states = survey.view().members().filter_map(|node| survey.sample(node).ok()?.cluster.as_ref());
    let ok_count = states.filter(|state| state.is_cluster_ok()).count();
    let all = survey.view().members().count();
    let text = format!("ok on {ok_count} of {}", plural(all, "node"));
    score.check("state", if ok_count == all { Ok(text) } else { Err(text) });
    let covered = survey.view().covered();
    let text = format!("{covered} of {SLOT_COUNT} covered");
    score.check("slots", if covered == SLOT_COUNT { Ok(text) } else { Err(text) });
}

fn commands(router: &mut ClusterRouter, prefix: &str, score: &mut CheckResults) {
    let (key, counter) = (&format!("{prefix}:key"), &format!("{prefix}:counter"));
    // Create the counter up front to give it a TTL. Ignore errors here, because the checks below will report them.
    let _ = router.call(counter, &["SET", counter, "0", "EX", "60"]);
    let mut expect = |name: &str, key: &str, args: &[&str], expected: Value| {
        let outcome = match router.call(key, args) {
            Ok(value) if value == expected => Ok("as expected".to_owned()),
            Ok(value) => Err(format!("{value:?} instead of {expected:?}")),
            Err(error) => Err(error.to_string()),
        };
        score.check(name, outcome);
    };
    expect("SET", key, &["SET", key, "value", "EX", "60"], Value::Status("OK".into()));
    expect("GET", key, &["GET", key], Value::Bulk(b"value".to_vec()));
    expect("DEL", key, &["DEL", key], Value::Integer(1));
    expect("GET of a deleted key", key, &["GET", key], Value::Null);
    expect("INCR", counter, &["INCR", counter], Value::Integer(1));
    expect("INCR again", counter, &["INCR", counter], Value::Integer(2));
    expect("DEL of the counter", counter, &["DEL", counter], Value::Integer(1));
}

/// Measures the average PING latency, visiting the nodes round-robin.
fn latency(survey: &DeploymentSurvey, auth: &ConnectConfig) -> Result<String, String> {
    let clients: Result<Vec<Client>, _> =
        survey.view().members().map(|node| Client::open(&node.address, auth)).collect();
    let mut clients = clients.map_err(|error| error.to_string())?;
    let mut sum_us = 0;
    for i in 0..PINGS {
        let node = i % clients.len();
        let watch = Stopwatch::start();
        clients[node].request(&["PING"]).map_err(|error| error.to_string())?;
        sum_us += watch.elapsed_us();
    }
    let average_us = sum_us / PINGS as u64;
    let text = format!("{:.3} ms", average_us as f64 / 1000.0);
    if average_us < PING_AVERAGE_US_MAX { Ok(text) } else { Err(format!("{text}, 5 ms or more")) }
}

/// Writes keys, reads back a random sample, and checks that nearly all reads are hits.
fn hits(router: &mut ClusterRouter, prefix: &str) -> Result<String, String> {
    let key = |i: usize| format!("{prefix}:{i}");
    let hits = count_hits(router, &key);
    for i in 0..WRITES {
        let key = key(i);
        // Errors are ignored, because the keys expire.
        let _ = router.call(&key, &["DEL", &key]);
    }
    let hits = hits.map_err(|error| error.to_string())?;
    let percent = hits as f64 * 100.0 / READS as f64;
    let text = format!("{hits} hits, {percent:.1} %");
    if hits * 100 > READS * HITS_PERCENT_MIN { Ok(text) } else { Err(text) }
}

fn count_hits(router: &mut ClusterRouter, key: &impl Fn(usize) -> String) -> Result<usize, Error> {
    for i in 0..WRITES {
        router.call(&key(i), &["SET", &key(i), &i.to_string(), "EX", "60"])?;
    }
    let mut rng = fastrand::Rng::with_seed(u64::from(std::process::id()));
    let mut hits = 0;
    for _ in 0..READS {
        let i = rng.usize(..WRITES);
        let value = router.call(&key(i), &["GET", &key(i)])?;
        hits += usize::from(value == Value::Bulk(i.to_string().into_bytes()));
    }
    Ok(hits)
}
