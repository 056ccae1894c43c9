//! Runs the user's command for one node.

use client::Address;
use common::clock::wait_for;
use common::{Error, InterruptCounter};
use std::process::Command;

/// What the command's environment says about the node.
pub(crate) struct CommandVariables {
    pub address: Address,
    pub hostname: Option<String>,
    /// The port on which the node accepts commands.
    pub client_port: u16,
    /// The name and value of the variable that only this kind of deployment has.
    pub further: (&'static str, String),
}

impl CommandVariables {
    fn all(&self) -> [(&'static str, String); 6] {
        let Address { host, port } = &self.address;
        [
            ("BALAS_HOST", host.clone()),
            ("BALAS_PORT", port.to_string()),
            ("BALAS_HOSTNAME", self.hostname.as_ref().unwrap_or(host).clone()),
            self.further.clone(),
            // The default address for Balas tools that the command runs.
            ("BALASCLI_HOST", host.clone()),
            ("BALASCLI_PORT", self.client_port.to_string()),
        ]
    }

    /// Rejects special characters, because the values come from the nodes and may reach a shell unquoted.
    pub(super) fn require_plain(&self) -> Result<(), Error> {
        let is_plain = |name: &str| {
            !name.starts_with('-') && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:%".contains(c))
        };
        match self.all().into_iter().find(|(_, value)| !is_plain(value)) {
            Some((_, name)) => Err(Error::refused(
                &self.address,
                format!("has the name '{name}', which cannot be passed to a command safely"),
            )),
            None => Ok(()),
        }
    }
}

/// Runs the command. It is left running after a timeout or signal, because killing it could leave the node stopped.
pub(super) fn run(
    command: &str,
    variables: &CommandVariables,
    timeout_ms: u64,
    interrupt: &InterruptCounter,
) -> Result<(), Error> {
    interrupt.check()?;
    variables.require_plain()?;
    let child = Command::new("sh").args(["-c", command]).envs(variables.all()).spawn();
    let mut child = child.map_err(|error| Error::file("start", "sh", error))?;
    let status = wait_for("the command", timeout_ms, interrupt, || {
        child.try_wait().map_err(|error| Error::file("wait for", "sh", error))
    })?;
    if status.success() {
        Ok(())
    } else {
        Err(Error::Unhealthy(format!("the command for {} failed ({status})", variables.address)))
    }
}
