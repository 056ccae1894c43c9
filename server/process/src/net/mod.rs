//! Client networking: the acceptor, the IO threads and their connections.
//!
//! ```text
//!  IoPool                                          starts threads. Its IoThreadBalancer decides how many are in use
//!  IoThread ─┬─ WaitingClients                     the clients that wait, and when to look at them again
//!            ╰─ RequestProcessor ─┬─ InputReader   reads from sockets
//!               ▲                 ├─ Executor      runs commands
//!  BusyResponder╯                 ├─ Outbox        decides what may be sent, and writes to sockets
//!  has one of its own             ├─ UsageMeter    counts what users consume
//!  during a slow script           ╰─ ClientEvictor disconnects the largest clients
//! ```

mod handshake_pool;
mod handshakes;
mod acceptor;
mod admission;
mod balance;
mod busy_server;
mod delayed;
mod input;
mod io_thread;
mod limits;
mod lookahead;
mod mail;
mod master_link;
mod memory;
mod meter;
mod outbox;
mod pipeline;
mod pool;
mod reassign;
mod replication;
mod guard;
mod uncommitted;
mod waits;
mod processor;

pub use acceptor::accept_forever;
use io_thread::IoThread;
pub use pool::IoPool;

/// An error indicating that the connection must be closed.
struct ConnectionClosed;
