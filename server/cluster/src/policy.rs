//! Decides how bus links are secured, and who may join the cluster, from the settings and the users' passwords.

use crate::secrets::BusSecret;
use acl::ClusterAdminLogin;
use cluster_bus::PasswordProof;
use config::{ClusterAuth, Settings};
use std::sync::LazyLock;

/// The authentication and encryption that a link was opened with.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub struct LinkSecurity {
    /// The secret that both nodes know. `None` without authentication.
    pub secret: Option<BusSecret>,
    pub has_tls: bool,
}

impl LinkSecurity {
    /// Whether the peer has proved a password or `cluster-secret`, even one that has been replaced since.
    fn has_proved_secret(self) -> bool {
        static EMPTY: LazyLock<BusSecret> = LazyLock::new(|| BusSecret::configured(""));
        self.secret.is_some_and(|secret| secret != *EMPTY && !matches!(secret, BusSecret::KnownKey(_)))
    }
}

/// The authentication and encryption that the settings allow for links.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct SecurityPolicy {
    /// The accepted secrets, in the order in which to try them.
    pub secrets: Vec<BusSecret>,
    /// How many of the first secrets are preferred. Passwords are equally good, because two nodes may list them in
    /// different orders.
    preferred: usize,
    pub has_tls: bool,
    pub is_auth_required: bool,
    /// Whether a node must keep the key pair that it first used. A password alone does not require that, so that a node
    /// can still be restored from its nodes.conf, as in Redis.
    pub pins_keys: bool,
    /// Whether nodes without a common password may authenticate with [`BusSecret::KnownKey`]. With TLS, the empty secret
    /// has that purpose.
    pub accepts_known_keys: bool,
    auth: ClusterAuth,
    has_password: bool,
}

impl SecurityPolicy {
    pub(crate) fn new(settings: &Settings, login: &ClusterAdminLogin) -> SecurityPolicy {
        let secret = &settings.cluster_secret;
        let old = &settings.cluster_old_secret;
        let has_tls = settings.tls.cluster;
        let mut secrets = match login {
            ClusterAdminLogin::Passwords(hashes) if secret.is_empty() => {
                hashes.iter().map(BusSecret::password).collect()
            }
            _ => Vec::new(),
        };
        let passwords = secrets.len();
        // The empty secret needs TLS certificates. Without them, anyone could authenticate under any number of node
        // IDs.
        if has_tls || !secret.is_empty() {
            secrets.push(BusSecret::configured(secret));
        }
        if !old.is_empty() {
            secrets.push(BusSecret::configured(old));
        }
        let pins_keys = secrets.len() > passwords;
        // While a secret is being added or removed, the other nodes have only the passwords.
        if let ClusterAdminLogin::Passwords(hashes) = login
            && !secret.is_empty()
            && settings.cluster_auth == ClusterAuth::Optional
        {
            secrets.extend(hashes.iter().map(BusSecret::password));
        }
        let is_auth_required = match settings.cluster_auth {
            ClusterAuth::Auto => !secret.is_empty(),
            ClusterAuth::Optional => false,
            ClusterAuth::Required => true,
        };
        SecurityPolicy {
            preferred: passwords.max(1).min(secrets.len()),
            pins_keys,
            accepts_known_keys: passwords > 0 && !has_tls,
            secrets,
            has_tls,
            is_auth_required,
            auth: settings.cluster_auth,
            // Certificates are all that a node can ask for if no administrator has a password.
            has_password: matches!(login, ClusterAdminLogin::Passwords(all) if !all.is_empty() || !has_tls),
        }
    }

    /// Returns the accepted secrets, ending with `known_key` if that is allowed.
    pub(crate) fn secrets_with(&self, known_key: Option<BusSecret>) -> impl Iterator<Item = BusSecret> {
        self.secrets.iter().copied().chain(known_key.filter(|_| self.accepts_known_keys))
    }

    /// Returns the secrets to try, followed by `None` if unauthenticated links are allowed.
    pub(crate) fn auth_methods(
        &self,
        known_key: Option<BusSecret>,
    ) -> impl Iterator<Item = Option<BusSecret>> {
        self.secrets_with(known_key).map(Some).chain((!self.is_auth_required).then_some(None))
    }

    pub(crate) fn without_fallback(mut self) -> SecurityPolicy {
        self.secrets.truncate(self.preferred);
        SecurityPolicy { is_auth_required: true, ..self }
    }

    pub(crate) fn preferred_secrets(&self) -> &[BusSecret] {
        &self.secrets[..self.preferred]
    }

    /// Whether a link could not be secured any better.
    pub(crate) fn prefers(&self, proof: LinkSecurity) -> bool {
        let preferred = self.preferred_secrets();
        proof.has_tls == self.has_tls
            && proof.secret.map_or(preferred.is_empty(), |secret| preferred.contains(&secret))
    }

    pub(crate) fn knows_secret_of(&self, proof: LinkSecurity) -> bool {
        proof.secret.is_some_and(|secret| match secret {
            BusSecret::KnownKey(_) => self.accepts_known_keys,
            _ => self.secrets.contains(&secret),
        })
    }

    /// Whether an unknown node may use a link that it has opened. A certificate does not replace the password, because
    /// clients have certificates too. `is_from_outside` is true if protected mode refuses the node's address.
    pub(crate) fn admits_strangers_on(&self, proof: LinkSecurity, is_from_outside: bool) -> bool {
        self.knows_secret_of(proof) && proof.has_proved_secret()
            || !self.has_password && (proof.has_tls || !is_from_outside)
    }

    /// Returns whether a link's peer has proved this node's password. A secret counts as well.
    pub(crate) fn password_proof(&self, proof: LinkSecurity) -> PasswordProof {
        match (self.has_password, proof.has_proved_secret()) {
            (false, _) => PasswordProof::NotNeeded,
            (true, true) => PasswordProof::Proved,
            (true, false) => PasswordProof::Missing,
        }
    }
}
