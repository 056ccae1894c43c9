//! Problems of a cluster or of Sentinels, as texts for the user.

use crate::error::Error;

/// Returns `a`, `a and b`, `a, b and c`, or `a, b and 2 more nodes`.
pub fn listed(addresses: &[String]) -> String {
    match addresses {
        [] => String::new(),
        [only] => only.clone(),
        [first, second] => format!("{first} and {second}"),
        [first, second, third] => format!("{first}, {second} and {third}"),
        [first, second, others @ ..] => format!("{first}, {second} and {} more nodes", others.len()),
    }
}

/// Prints the problems. Returns an error if there are any. `subject` is what has them, such as "the cluster".
pub fn report(subject: &str, problems: &[String]) -> Result<(), Error> {
    for problem in problems {
        print_line!("  PROBLEM: {}", client::printable(problem));
    }
    verdict(subject, problems)
}

/// Like [`report`], but prints nothing.
pub fn verdict(subject: &str, problems: &[String]) -> Result<(), Error> {
    match problems.len() {
        0 => Ok(()),
        1 => Err(Error::Unhealthy(format!("{subject} has a problem"))),
        n => Err(Error::Unhealthy(format!("{subject} has {n} problems"))),
    }
}
