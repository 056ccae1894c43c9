//! Code shared by the tools: errors, connection options, plan approval, prompts and output.
//!
//! Start at [`approval::ChangePlan`], which a command uses to declare and confirm its changes. [`connection`] defines the
//! command-line options for reaching nodes.

#![forbid(unsafe_code)]

/// Prints a line to stdout, or to stderr if stdout is [reserved for JSON](output::reserve_for_json). Unlike `println!`,
/// does not panic if stdout is closed, so that the command can still stop the nodes it started.
#[macro_export]
macro_rules! print_line {
    ($($words:tt)*) => {
        $crate::output::print_text(format_args!($($words)*))
    };
}

/// Prints a line to stderr, redacting passwords from URLs on the command line. Does not panic if stderr is closed.
#[macro_export]
macro_rules! print_error {
    ($($words:tt)*) => {{
        use std::io::Write;
        let message = client::secrets::hide(format_args!($($words)*));
        let _ = writeln!(std::io::stderr(), "{}", $crate::invocation::in_hints(message));
    }};
}

pub mod table;
mod error;
pub mod prompt;
pub mod interrupt_message;
mod interrupt;
pub mod clock;
mod logins;
pub mod invocation;
pub mod approval;
pub mod connection;
pub mod output;
pub mod parallel;
pub mod problems;
pub mod progress;

pub use error::Error;
pub use interrupt::InterruptCounter;
pub use logins::DeploymentCredentials;
