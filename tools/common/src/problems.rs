//! Reports the problems found in a cluster or Sentinel group.

use crate::Error;

/// Prints the problems, and returns an error if there are any. `subject` names the deployment, such as "the cluster".
pub fn report(subject: &str, problems: &[String]) -> Result<(), Error> {
    for problem in problems {
        print_line!("  PROBLEM: {}", client::printable(problem));
    }
    verdict(subject, problems)
}

/// Returns an error if there are any problems, without printing them.
pub fn verdict(subject: &str, problems: &[String]) -> Result<(), Error> {
    match problems.len() {
        0 => Ok(()),
        1 => Err(Error::Unhealthy(format!("{subject} has a problem"))),
        n => Err(Error::Unhealthy(format!("{subject} has {n} problems"))),
    }
}
