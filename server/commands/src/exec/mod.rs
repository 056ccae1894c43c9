//! Running commands.
//!
//! ```text
//!  Executor::execute ─▶ admission ─┬─▶ dispatch: lock ─▶ call ─▶ handler ─▶ write log ─▶ serve ─▶ ending
//!               checks, route, ◀──╯├─▶ queue, inside MULTI
//!               rights, writes     ╰─▶ refusal
//! ```

pub mod route;
mod admission;
mod audited;
mod batch;
mod call;
pub mod checks;
pub mod cx;
mod commit;
mod dispatch;
mod indexes;
mod ending;
pub mod handlers;
pub mod import;
mod monitor;
mod queue;
mod refusal;
pub mod replay;
pub mod reply_limit;
pub mod rights;
mod serve;
pub mod timer;
pub mod usage;
pub mod wait;
pub mod writes;

pub use batch::{Batch, Conditions};
pub use call::call;
pub(crate) use call::needs_exclusive;
pub(crate) use commit::shows_data;
pub use cx::Cx;
pub use dispatch::{Executor, Invocation, Outcome, Replies, SpecialAccess};
pub use ending::end_command;
