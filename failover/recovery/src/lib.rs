//! Decides which copy of a dataset a shard keeps after restarts, failovers and restores. This is a state machine without
//! IO: [`Recovery::step`] takes an [`Event`] and the current [`Facts`], and returns [`Decision`]s. Between processes, the
//! state is saved as a [`RestartRecord`].
//!
//! ```text
//!                                 record + data files
//!                                          │ Loaded
//!           ┌────────────────────────┬─────┴─────────────────────────────┐
//!           ▼ own or no files        ▼ replaced files, restore marker    ▼
//!        ┌─────────────┐          ┌──────────────────┐
//! MASTER │ provisional │          │ chosen: replaced │◀─ Recovered (from any state)
//!        └──────┬──────┘          │ or restored      │
//!               │ a write,        └────────┬─────────┘
//!               │ Flushed, Elected         │ a write, a synced replica
//!               ▼                          │
//!        ┌─────────────┐◀──────────────────┘
//!        │   settled   │◀──────────────────────────────── Promoted ──────┐
//!        └──────┬──────┘                                                 │
//!               │ Followed (from any state)                              │
//!               ▼                  MasterChecked                         │
//!        ┌─────────────┐ ─── the master has lost writes, ───▶ ┌──────────┴─┐
//! REPLICA│  undecided  │     or this node has a marker        │  refusing  │
//!        └──────┬──────┘                                      └──────┬─────┘
//!               │ otherwise                                          │ Accepted (by an operator)
//!               ▼                                                    │
//!        preserve the files ◀────────────────────────────────────────┘
//!               │ Discarding, Synced, Linked
//!               ▼
//!        a copy of the master's dataset
//! ```
//!
//! The boxes are the node's [`Standing`]. A dataset's [`Lineage`] lists its *terms*: the replication IDs that it has had.
//! A master that may have lost writes in a restart begins a *provisional* term. Until that term is *settled*, a replica
//! with newer data refuses to sync, so that it can take over. The first write after the master has waited for its replicas
//! settles the term. A dataset is *blank* if its shard has never had any data.
//!
//! **Invariants**, checked after each event in every build:
//!
//! 1. A master always knows its replication position.
//! 2. A replica's dataset counts as restored only because of a marker or command that this process has seen.
//! 3. A replica refuses its master only while it has its own dataset.
//! 4. A master that may lack data does not claim to have every acknowledged write.
//! 5. A node that has synced is no former master, and its term is settled.
//! 6. A restore marker counts only until its node is confirmed, or an operator forces a role.
//!
//! `tests/sequences.rs` checks the guarantees that need two nodes, and `docs/internals/newest-data.md` explains the rules.

mod address;
mod rules;
mod run;
mod restart_wait;
mod lineage;
mod peers;
mod files;
mod record;
mod history;
mod event;
mod state;
mod found_files;
mod start;
mod master;
mod replica;
mod preserve;
mod save;
mod calls;
mod step;
#[cfg(feature = "sim")]
pub mod sim;

pub use address::Address;
pub use event::{Decision, Event, Facts, Startup};
pub use files::{DumpAtStop, KnownDump, Provenance, StartupFiles};
pub use history::{History, ReplicationIds};
pub use lineage::{FileOrigin, Lineage, LineageRelation, LineageTerm};
pub use master::PERSISTS_NOTHING;
pub use peers::Peers;
pub use preserve::{PreservePlan, PreserveReason};
pub use record::{MissingWrites, RestartRecord};
pub use replica::DatasetOrigin;
pub use restart_wait::RestartWaitReason;
pub use rules::{PLANNED_START_MS, RestartRules};
pub use run::Run;
pub use save::FileFacts;
pub use state::{Recovery, Standing};
