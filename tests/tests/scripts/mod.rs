//! Scripts and functions.

mod atomic;
mod debugger;
mod generated;
mod refused_writes;
mod replies;
mod running;
mod sandbox;
