//! The one place that decides whether a command may change a deployment.
//!
//! ```text
//!  Plan             what the command does, and what it deletes or overwrites  ─┐
//!  LossPermit       the losses that its input and options allow                ├─▶ approve ─▶ Approval
//!  ConfirmOptions   --dry-run and --yes                                       ─┘
//! ```
//!
//! Every function that destroys data takes a [`PlanApproval`]. An approval that allows data loss can come only from a
//! [`ChangePlan`].

use crate::{Error, interrupt_message, prompt};
use clap::Args;
use client::topology::SlotRange;
use client::{Address, printable};
use protocol::SLOT_COUNT;
use std::collections::BTreeSet;
use std::fmt;

/// A set of keys.
#[derive(Clone, Debug)]
pub struct KeySelection {
    /// The database index, or `None` for all databases.
    pub db: Option<u64>,
    pub slots: BTreeSet<u16>,
    /// A glob-style pattern. `None` means all names.
    pub pattern: Option<Vec<u8>>,
}

impl KeySelection {
    pub fn all() -> KeySelection {
        KeySelection::of_slots(0..SLOT_COUNT as u16)
    }

    pub fn of_slots(slots: impl IntoIterator<Item = u16>) -> KeySelection {
        KeySelection { db: None, slots: slots.into_iter().collect(), pattern: None }
    }

    fn includes(&self, other: &KeySelection) -> bool {
        (self.db.is_none() || self.db == other.db)
            && (self.pattern.is_none() || self.pattern == other.pattern)
            && self.slots.is_superset(&other.slots)
    }
}

/// What a command can destroy.
#[derive(Clone, Debug)]
pub enum AffectedData {
    Keys(KeySelection),
    /// A master's most recent writes, which the node replacing it has not received.
    LastWrites(KeySelection),
    /// A replica's dataset, whose keys also exist on a master.
    Copy,
    /// Extra copies of keys that also exist on the slot's owner. Clients see only the owner's copy.
    Duplicates,
    /// The keys that a node evicts to get below its `maxmemory`.
    Evicted,
    /// The function library with this name.
    Library(Vec<u8>),
    /// The search index alias with this name.
    Alias(Vec<u8>),
    Index {
        db: u64,
        name: Vec<u8>,
    },
    /// The description of data files that a node has set aside.
    PreservedFiles(String),
}

impl AffectedData {
    /// Whether this is only an extra copy. Losing one needs neither a permit nor confirmation.
    fn is_redundant(&self) -> bool {
        matches!(self, AffectedData::Copy | AffectedData::Duplicates)
    }

    fn includes(&self, other: &AffectedData) -> bool {
        match (self, other) {
            (AffectedData::Keys(all), AffectedData::Keys(part) | AffectedData::LastWrites(part))
            | (AffectedData::LastWrites(all), AffectedData::LastWrites(part)) => all.includes(part),
            (AffectedData::Library(name), AffectedData::Library(other))
            | (AffectedData::Alias(name), AffectedData::Alias(other)) => name == other,
            (AffectedData::Index { db, name }, AffectedData::Index { db: other_db, name: other }) => {
                db == other_db && name == other
            }
            (AffectedData::PreservedFiles(files), AffectedData::PreservedFiles(other)) => files == other,
            (AffectedData::Evicted, AffectedData::Evicted) => true,
            _ => false,
        }
    }
}

/// How data is destroyed. Permission to delete implies permission to overwrite.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum LossKind {
    Overwrite,
    Delete,
}

/// Data that one node loses.
#[derive(Clone, Debug)]
pub struct DataLoss {
    pub node: Address,
    pub effect: LossKind,
    pub data: AffectedData,
    /// An upper bound on the number of affected keys, if known.
    pub keys: Option<u64>,
}

impl DataLoss {
    pub fn deletion(node: &Address, data: AffectedData, keys: Option<u64>) -> DataLoss {
        DataLoss { node: node.clone(), effect: LossKind::Delete, data, keys }
    }
}

/// Writes a line such as `Deletes on 10.0.0.1:6379: keys in database 0, in slots 0-99 200 (up to 7)`.
impl fmt::Display for DataLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match (&self.data, self.effect) {
            (AffectedData::LastWrites(_), _) => "May lose unreplicated writes",
            (_, LossKind::Delete) => "Deletes",
            (_, LossKind::Overwrite) => "Overwrites",
        };
        write!(f, "{verb} on {}: ", self.node)?;
        match &self.data {
            AffectedData::Keys(keys) | AffectedData::LastWrites(keys) => write!(f, "{keys}"),
            AffectedData::Copy => write!(f, "its copy of a master's keys"),
            AffectedData::Duplicates => write!(f, "duplicates of keys that also exist on the slot's owner"),
            AffectedData::Evicted => write!(f, "the keys that do not fit within maxmemory"),
            AffectedData::PreservedFiles(files) => write!(f, "{files}"),
            AffectedData::Library(name) => write!(f, "the function library '{}'", printable(name)),
            AffectedData::Alias(name) => write!(f, "the alias '{}'", printable(name)),
            AffectedData::Index { db, name } => {
                write!(f, "the index '{}' in database {db}, with all its aliases", printable(name))
            }
        }?;
        self.keys.filter(|keys| *keys > 0).map_or(Ok(()), |keys| write!(f, " (up to {keys})"))
    }
}

impl fmt::Display for KeySelection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.db {
            Some(db) => write!(f, "keys in database {db}")?,
            None => write!(f, "keys in all databases")?,
        }
        if self.slots.len() < SLOT_COUNT {
            write!(f, ", in slots")?;
            SlotRange::join(self.slots.iter().copied()).iter().try_for_each(|range| write!(f, " {range}"))?;
        }
        self.pattern.as_ref().map_or(Ok(()), |pattern| write!(f, ", matching '{}'", printable(pattern)))
    }
}

/// The data losses that a command may cause, given its source data and options. The default allows none.
#[derive(Default)]
pub struct AllowedDataLoss {
    pub allowed: Vec<(LossKind, AffectedData)>,
    /// The hint to show when a plan exceeds this permit, such as a suggestion to pass `--replace`.
    pub advice: &'static str,
}

impl AllowedDataLoss {
    pub fn to_delete(data: impl IntoIterator<Item = AffectedData>) -> AllowedDataLoss {
        AllowedDataLoss {
            allowed: data.into_iter().map(|data| (LossKind::Delete, data)).collect(),
            advice: "",
        }
    }

    /// Allows exactly these losses.
    pub fn of(losses: &[DataLoss]) -> AllowedDataLoss {
        AllowedDataLoss {
            allowed: losses.iter().map(|loss| (loss.effect, loss.data.clone())).collect(),
            advice: "",
        }
    }

    fn check(&self, losses: &[DataLoss]) -> Result<(), Error> {
        let allows = |loss: &DataLoss| {
            loss.data.is_redundant()
                || self
                    .allowed
                    .iter()
                    .any(|(effect, data)| *effect >= loss.effect && data.includes(&loss.data))
        };
        let excess: Vec<String> =
            losses.iter().filter(|loss| !allows(loss)).map(DataLoss::to_string).collect();
        if excess.is_empty() {
            return Ok(());
        }
        let text =
            format!("this would destroy more than is allowed:\n  {}\n{}", excess.join("\n  "), self.advice);
        Err(Error::NotApproved(text.trim_end().to_owned()))
    }
}

// The options shared by commands that change a deployment. This is not a doc comment, because clap would use it in
// place of each command's help text.
#[derive(Args, Clone, Copy, Default)]
pub struct ConfirmArgs {
    /// Show the plan, including everything it would delete or overwrite, without making changes
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    pub yes: bool,
}

#[derive(Default)]
pub struct ChangePlan {
    /// One sentence for each step.
    pub steps: Vec<String>,
    pub losses: Vec<DataLoss>,
}

impl ChangePlan {
    pub fn of_steps(steps: impl IntoIterator<Item = String>) -> ChangePlan {
        ChangePlan { steps: steps.into_iter().collect(), losses: Vec::new() }
    }

    /// Rejects the plan if it exceeds `permit`, and otherwise prints it. If data would be lost, asks an interactive
    /// user to confirm.
    /// Returns `None` for a dry run.
    pub fn approve(
        self,
        permit: &AllowedDataLoss,
        consent: ConfirmArgs,
    ) -> Result<Option<PlanApproval>, Error> {
        let question = self.question();
        self.approve_asking(question, permit, consent)
    }

    fn question(&self) -> Option<&'static str> {
        let asks = self.losses.iter().any(|loss| !loss.data.is_redundant()) && prompt::is_interactive();
        asks.then_some("Continue?")
    }

    /// Like [`ChangePlan::approve`], but prints only `summary` instead of the steps and losses. A dry run still prints the
    /// full plan.
    pub fn approve_with_summary(
        self,
        summary: &str,
        permit: &AllowedDataLoss,
        consent: ConfirmArgs,
    ) -> Result<Option<PlanApproval>, Error> {
        if consent.dry_run {
            return self.approve(permit, consent);
        }
        permit.check(&self.losses)?;
        print_line!("{summary}");
        let question = self.question();
        self.confirm(question, consent).map(Some)
    }

    /// Like [`ChangePlan::approve`], for a command that reports its own progress. Only a dry run prints the steps.
    pub fn approve_briefly(
        mut self,
        permit: &AllowedDataLoss,
        consent: ConfirmArgs,
    ) -> Result<Option<PlanApproval>, Error> {
        if !consent.dry_run {
            self.steps.clear();
        }
        self.approve(permit, consent)
    }

    /// Checks the plan against `permit` without printing or prompting, for commands that must match `redis-cli`'s
    /// output.
    pub fn approve_silently(self, permit: &AllowedDataLoss) -> Result<PlanApproval, Error> {
        permit.check(&self.losses)?;
        Ok(PlanApproval { losses: self.losses })
    }

    /// Like [`ChangePlan::approve`], but asks `question`, if any. Unless `--yes` was passed, an answer is required even when
    /// there is no terminal.
    pub fn approve_asking(
        self,
        question: Option<&str>,
        permit: &AllowedDataLoss,
        consent: ConfirmArgs,
    ) -> Result<Option<PlanApproval>, Error> {
        permit.check(&self.losses)?;
        self.steps.iter().for_each(|step| print_line!("{step}"));
        self.losses.iter().for_each(|loss| print_line!("{loss}"));
        if consent.dry_run {
            if self.losses.is_empty() {
                print_line!("Nothing is deleted or overwritten.");
            }
            print_line!("This was a dry run: nothing has changed.");
            return Ok(None);
        }
        self.confirm(question, consent).map(Some)
    }

    fn confirm(self, question: Option<&str>, consent: ConfirmArgs) -> Result<PlanApproval, Error> {
        if !consent.yes && question.is_some_and(|question| !prompt::confirm(question)) {
            return Err(Error::Declined);
        }
        interrupt_message::begin();
        Ok(PlanApproval { losses: self.losses })
    }
}

/// The proof that a plan may be carried out.
pub struct PlanApproval {
    losses: Vec<DataLoss>,
}

impl PlanApproval {
    /// Approves non-destructive steps, for a command that has no dry run or implements the dry run itself.
    pub fn without_losses() -> PlanApproval {
        PlanApproval { losses: Vec::new() }
    }

    /// Fails unless the approved plan declared these losses. Each step calls this before destroying data, because the
    /// deployment may have changed since planning. Node addresses are ignored, because a failover may have moved the
    /// data to another node.
    pub fn require(&self, losses: &[DataLoss]) -> Result<(), Error> {
        AllowedDataLoss {
            advice: "This was not in the plan. Run the command again",
            ..AllowedDataLoss::of(&self.losses)
        }
        .check(losses)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn loss(effect: LossKind, keys: KeySelection) -> DataLoss {
        DataLoss { node: Address::new("a", 1), effect, data: AffectedData::Keys(keys), keys: Some(7) }
    }

    fn some_keys() -> KeySelection {
        KeySelection { db: Some(1), pattern: Some(b"a*".to_vec()), ..KeySelection::of_slots([1, 2, 9]) }
    }

    #[test]
    fn a_loss_must_stay_within_the_permit() {
        let permit = AllowedDataLoss {
            allowed: vec![(LossKind::Overwrite, AffectedData::Keys(some_keys()))],
            advice: "",
        };
        let allows = |effect, keys| permit.check(&[loss(effect, keys)]).is_ok();
        assert!(allows(LossKind::Overwrite, KeySelection { slots: [2].into(), ..some_keys() }));
        assert!(!allows(LossKind::Delete, some_keys()));
        assert!(!allows(LossKind::Overwrite, KeySelection { slots: [2, 3].into(), ..some_keys() }));
        assert!(!allows(LossKind::Overwrite, KeySelection { db: None, ..some_keys() }));
        assert!(!allows(LossKind::Overwrite, KeySelection { pattern: None, ..some_keys() }));
    }

    #[test]
    fn a_loss_names_its_keys() {
        assert_eq!(
            loss(LossKind::Delete, some_keys()).to_string(),
            "Deletes on a:1: keys in database 1, in slots 1-2 9, matching 'a*' (up to 7)"
        );
    }
}
