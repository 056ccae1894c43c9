//! Applies a change as a sequence of stages, each with one step per affected node. A stage begins only after all nodes
//! have applied and saved the previous stage.

use super::nodes::{TargetNode, TargetNodes};
use crate::args::change::ChangeTargetArgs;
use client::Client;
use common::approval::{AffectedData, AllowedDataLoss, ChangePlan, DataLoss};
use common::clock::wait_for;
use common::table::plural;
use common::{DeploymentCredentials, Error, InterruptCounter, print_line, prompt};
use std::collections::BTreeSet;
use survey::setup::differences::grouped;
use survey::setup::{CommandArgv, NodeSetup, SetupCategory, command, include_warning, without_arguments};

/// How long to wait for a change to take effect, for example for a library to reach a replica.
pub(super) const TIMEOUT_MS: u64 = 30_000;

type CompletionCheck = Box<dyn Fn(&mut TargetNode) -> Result<bool, Error>>;

/// What one node does in a stage.
pub(super) struct NodeChangeStep {
    node: usize,
    /// A description of the change, shown in the plan. It contains no secrets.
    text: String,
    commands: Vec<CommandArgv>,
    is_done: CompletionCheck,
    /// The rollback command, sent if the node refuses new connections after the change.
    pub undo: Option<CommandArgv>,
}

impl NodeChangeStep {
    pub(super) fn new(node: usize, text: String, commands: Vec<CommandArgv>) -> NodeChangeStep {
        NodeChangeStep { node, text, commands, is_done: Box::new(|_| Ok(true)), undo: None }
    }

    /// Sets the check that confirms the change on the node. The check is polled until it returns true.
    pub(super) fn until(
        self,
        is_done: impl Fn(&mut TargetNode) -> Result<bool, Error> + 'static,
    ) -> NodeChangeStep {
        NodeChangeStep { is_done: Box::new(is_done), ..self }
    }

    pub(super) fn until_setup(self, is_done: impl Fn(&NodeSetup) -> bool + 'static) -> NodeChangeStep {
        self.until(move |node| Ok(is_done(&NodeSetup::of(&mut node.client)?)))
    }
}

pub(super) struct ChangeStage {
    title: String,
    pub saves: &'static [SetupCategory],
    /// The user or directive to check for unsaved changes after saving, or `None` to check all of them.
    name: Option<String>,
    pub steps: Vec<NodeChangeStep>,
    pub losses: Vec<DataLoss>,
    /// Whether an unreachable Sentinel makes this stage incomplete.
    pub needs_sentinels: bool,
}

impl ChangeStage {
    pub(super) fn new(
        title: String,
        saves: &'static [SetupCategory],
        name: Option<&str>,
        steps: impl IntoIterator<Item = NodeChangeStep>,
    ) -> ChangeStage {
        let name = name.map(str::to_owned);
        let steps = steps.into_iter().collect();
        ChangeStage { title, saves, name, steps, losses: Vec::new(), needs_sentinels: false }
    }

    /// Whether the stage changes a user, a role, or the login of connections between nodes.
    fn affects_logins(&self) -> bool {
        self.name.as_deref().is_some_and(|name| {
            self.saves.contains(&SetupCategory::User) || ["masterauth", "masteruser"].contains(&name)
        })
    }

    fn absent<'a>(&self, nodes: &'a TargetNodes) -> Vec<&'a Error> {
        let needs_sentinels = self.needs_sentinels || nodes.is_for_sentinels;
        nodes
            .absent
            .iter()
            .filter(|(_, is_sentinel)| !is_sentinel || needs_sentinels)
            .map(|(error, _)| error)
            .collect()
    }
}

/// The state in which a failed step left a node.
enum StepFailure {
    Refused(Error),
    Undone(Error),
    Unknown(Error),
    Unsaved(Error),
}

pub(super) fn run(
    nodes: &mut TargetNodes,
    stages: &[ChangeStage],
    target: &ChangeTargetArgs,
    logins: &DeploymentCredentials,
) -> Result<(), Error> {
    let mut plan = ChangePlan::default();
    for stage in stages {
        plan.steps.push(format!("{}:", stage.title));
        let texts = grouped(stage.steps.iter().map(|step| (&step.text, &nodes.all[step.node].address)));
        plan.steps.extend(
            texts.iter().map(|(text, addresses)| format!("  on {}\n    {text}", addresses.join(" "))),
        );
        plan.steps.extend(stage.absent(nodes).iter().map(|error| format!("  not on {error}")));
        plan.losses.extend(stage.losses.clone());
    }
    let saved =
        stages.iter().flat_map(|stage| stage.steps.iter().map(|step| (&nodes.all[step.node], stage.saves)));
    let at_risk = saved.filter(|(node, topics)| !node.is_sentinel() && node.setup.may_repeat_users(topics));
    let at_risk = BTreeSet::from_iter(at_risk.map(|(node, _)| node.address.to_string()));
    if !at_risk.is_empty() && !target.no_save {
        plan.steps.push(include_warning(&Vec::from_iter(at_risk).join(" ")));
    }
    if let Some(witness) = nodes.witness.as_ref().filter(|_| stages.iter().any(ChangeStage::affects_logins)) {
        plan.steps.push(format!(
            "Warning: the witness {witness} reads users and passwords only from its files. Make this change there \
             too, and restart it."
        ));
    }
    let permit = AllowedDataLoss::of(&plan.losses);
    // The command that deletes preserved files also lists them, so even a script must confirm.
    let is_listing = plan.losses.iter().any(|loss| matches!(loss.data, AffectedData::PreservedFiles(_)));
    let question = (is_listing || prompt::is_interactive()).then_some("Continue?");
    if plan.approve_asking(question, &permit, target.consent)?.is_none() {
        return Ok(());
    }
    let interrupt = InterruptCounter::catch_signals()?;
    for (at, stage) in stages.iter().enumerate() {
        run_stage(nodes, stage, !target.no_save, &interrupt).inspect_err(|_| {
            stages[at + 1..].iter().for_each(|stage| print_line!("{}: not started.", stage.title));
        })?;
    }
    nodes.require_no_newcomer(target, logins)?;
    if target.no_save {
        print_line!("The change is not saved, so it lasts until a node restarts.");
    }
    Ok(())
}

/// Returns the text of a node's error without its address.
fn reason_of(error: &Error) -> String {
    match error {
        Error::Node(error) => without_arguments(&error.cause),
        error => without_arguments(error),
    }
}

fn run_stage(
    nodes: &mut TargetNodes,
    stage: &ChangeStage,
    saves: bool,
    interrupt: &InterruptCounter,
) -> Result<(), Error> {
    let mut failures =
        Vec::from_iter(stage.absent(nodes).iter().map(|error| format!("not reached: {error}")));
    let mut done = Vec::new();
    let mut is_harmful = false;
    let mut advice = "";
    // The nodes that are known to be unchanged, each with its reason for refusing.
    let mut refusals = Vec::new();
    for step in &stage.steps {
        let node = &mut nodes.all[step.node];
        if is_harmful || interrupt.check().is_err() {
            failures.push(format!("not tried: {}", node.address));
            continue;
        }
        let outcome = apply(node, step, interrupt)
            .and_then(|()| if saves { save(node, stage).map_err(StepFailure::Unsaved) } else { Ok(()) });
        let (state, error) = match outcome {
            Ok(()) => {
                done.push(node.address.to_string());
                continue;
            }
            Err(StepFailure::Refused(error)) => {
                if step.commands.len() == 1 {
                    refusals.push((reason_of(&error), node.address.clone()));
                }
                ("refused", error)
            }
            Err(StepFailure::Unknown(error)) => ("not confirmed", error),
            Err(StepFailure::Undone(error)) => {
                is_harmful = true;
                ("rolled back because it would lock this command out", error)
            }
            Err(StepFailure::Unsaved(error)) => {
                advice = ". If you manage the configuration elsewhere, change it there and pass --no-save";
                ("changed, but not saved", error)
            }
        };
        failures.push(format!("{state}: {}", without_arguments(&error)));
    }
    print_line!(
        "{}: done on {} of {}.",
        stage.title,
        done.len(),
        plural(done.len() + failures.len(), "node")
    );
    if failures.is_empty() {
        return Ok(());
    }
    if done.is_empty() && refusals.len() == failures.len() {
        for (reason, addresses) in grouped(refusals.iter().map(|(reason, address)| (reason, address))) {
            print_line!("  refused: {}: {reason}", addresses.join(", "));
        }
        return Err(Error::Unhealthy("every node refused this step, so it changed nothing".into()));
    }
    done.iter().for_each(|address| print_line!("  done: {address}"));
    failures.iter().for_each(|failure| print_line!("  {failure}"));
    Err(Error::Unhealthy(format!(
        "the change is incomplete. Fix the cause and run the same command again{advice}"
    )))
}

fn apply(
    node: &mut TargetNode,
    step: &NodeChangeStep,
    interrupt: &InterruptCounter,
) -> Result<(), StepFailure> {
    for command in &step.commands {
        match node.client.request(command).map_err(Error::from) {
            Ok(_) => {}
            Err(error) if error.is_reply() => return Err(StepFailure::Refused(error)),
            Err(error) => return Err(StepFailure::Unknown(error)),
        }
    }
    if let Some(undo) = &step.undo
        && let Err(error) = Client::open(&node.address, &node.auth).and_then(|mut client| client.info())
    {
        node.client.request(undo).map_err(|error| StepFailure::Unknown(error.into()))?;
        return Err(StepFailure::Undone(error.into()));
    }
    let address = node.address.clone();
    let waited = wait_for("the change", TIMEOUT_MS, interrupt, || Ok((step.is_done)(node)?.then_some(())));
    waited.map_err(|error| match error {
        Error::Node(_) => StepFailure::Unknown(error),
        _ => StepFailure::Unknown(Error::Unhealthy(format!("{address}: {error}"))),
    })
}

fn save(node: &mut TargetNode, stage: &ChangeStage) -> Result<(), Error> {
    let mut commands = node.setup.save_commands(stage.saves);
    if commands.is_empty() {
        return Ok(());
    }
    if node.is_sentinel() {
        // Trying ACL SAVE is the only way to find out whether a Sentinel has an ACL file.
        if stage.saves.contains(&SetupCategory::User)
            && let Err(error) = node.client.request(&["ACL", "SAVE"])
            && !error.to_string().contains("not configured to use an ACL file")
        {
            return Err(error.into());
        }
        commands = vec![command(&[&"SENTINEL", &"FLUSHCONFIG"])];
    }
    commands.iter().try_for_each(|command| node.client.request(command).map(drop))?;
    match NodeSetup::of(&mut node.client)?.unsaved(stage.name.as_deref()) {
        Some(names) => Err(Error::refused(&node.address, format!("gets {names} from its command line"))),
        None => Ok(()),
    }
}
