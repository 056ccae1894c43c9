//! How to log in to the nodes of a deployment.

use client::ConnectConfig;

/// The usernames, passwords and certificates for servers and for Sentinels.
#[derive(Clone)]
pub struct DeploymentCredentials {
    pub servers: ConnectConfig,
    pub sentinels: ConnectConfig,
}

impl DeploymentCredentials {
    pub fn same(auth: &ConnectConfig) -> DeploymentCredentials {
        DeploymentCredentials { servers: auth.clone(), sentinels: auth.clone() }
    }
}
