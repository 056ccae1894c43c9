//! Command execution.
//!
//! ```text
//!  Executor::execute ─▶ admission ─┬─▶ dispatch: lock ─▶ call ─▶ handler ─▶ write log ─▶ serve
//!               checks, route, ◀──╯├─▶ queue, inside MULTI
//!          permissions, writes     ╰─▶ refusal
//! ```

pub(crate) mod route;
mod admission;
mod audited;
mod batch;
pub(crate) mod call;
pub(crate) mod checks;
pub(crate) mod cx;
mod commit;
mod dispatch;
mod foreign_indexes;
mod indexes;
pub(crate) mod handlers;
pub(crate) mod import;
mod json_replay;
mod monitor;
mod queue;
mod refusal;
pub(crate) mod replay;
pub(crate) mod reply_limit;
pub(crate) mod permissions;
mod serve;
pub(crate) mod timer;
pub(crate) mod usage;
mod voter;
pub(crate) mod wait;
pub(crate) mod writes;

pub(crate) use batch::BatchContextArena;
pub use batch::{BatchContext, ServerConditions};
pub(crate) use call::call;
pub(crate) use call::needs_exclusive;
pub(crate) use commit::shows_data;
pub(crate) use cx::Cx;
pub use dispatch::{ClientReplyBuffer, ExecutionOutcome, Executor, Invocation, ThreadCapabilities};
pub(crate) use refusal::discarded_because;
