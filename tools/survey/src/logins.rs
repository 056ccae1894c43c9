//! How to log in to the nodes of a deployment.

use client::Auth;

/// The usernames, passwords and certificates for servers and for Sentinels.
#[derive(Clone)]
pub struct Logins {
    pub servers: Auth,
    pub sentinels: Auth,
}

impl Logins {
    pub fn same(auth: &Auth) -> Logins {
        Logins { servers: auth.clone(), sentinels: auth.clone() }
    }
}
