//! The secrets that nodes prove to each other, and the handshake keys that are derived from them.

use acl::PasswordHash;
use ring::pbkdf2;
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::io;
use std::num::NonZeroU32;
use std::sync::Arc;
use tokio::sync::Mutex;

/// OWASP's recommendation for PBKDF2 with HMAC-SHA256. Whoever sees a handshake can test guesses against it.
const ROUNDS: NonZeroU32 = NonZeroU32::new(600_000).expect("not zero");
/// The salt is fixed, because nodes that have never met must derive the same key.
const SALT: &[u8] = b"balas cluster bus password";

/// The Noise pre-shared key.
pub(crate) type PresharedKey = [u8; 32];

/// What both ends of an authenticated link know.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum BusSecret {
    /// The hash of `cluster-secret`.
    Configured([u8; 32]),
    /// The hash of an administrator's password, as an ACL file stores it.
    Password([u8; 32]),
    /// The accepting node's public key. Both nodes must have each other's key on record from an earlier handshake.
    KnownKey([u8; 32]),
}

impl BusSecret {
    pub(crate) fn configured(text: &str) -> BusSecret {
        BusSecret::Configured(
            Sha256::new().chain_update("balas cluster-secret ").chain_update(text).finalize().into(),
        )
    }

    pub(crate) fn password(hash: &PasswordHash) -> BusSecret {
        BusSecret::Password(hash.bytes())
    }

    fn derive_key(self) -> PresharedKey {
        match self {
            BusSecret::Configured(key) => key,
            BusSecret::KnownKey(key) => {
                Sha256::new().chain_update("balas known key ").chain_update(key).finalize().into()
            }
            BusSecret::Password(hash) => {
                let mut key = PresharedKey::default();
                pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ROUNDS, SALT, &hash, &mut key);
                key
            }
        }
    }
}

/// Derives each password's key once, outside the bus thread.
#[derive(Clone, Default)]
pub(crate) struct KeyCache(Arc<Mutex<HashMap<BusSecret, PresharedKey>>>);

impl KeyCache {
    /// The limit on cached keys. It is far more than are in use at one time.
    const KEYS_MAX: usize = 64;

    /// Derives keys on this thread, which must not be the bus thread.
    pub(crate) fn prepare(&self, secrets: &[BusSecret]) {
        self.0.blocking_lock().extend(secrets.iter().map(|&secret| (secret, secret.derive_key())));
    }

    pub(crate) async fn key_of(&self, secret: BusSecret) -> io::Result<PresharedKey> {
        if !matches!(secret, BusSecret::Password(_)) {
            return Ok(secret.derive_key());
        }
        let mut keys = self.0.clone().lock_owned().await;
        if let Some(key) = keys.get(&secret) {
            return Ok(*key);
        }
        // The thread stores the key, so that the work is not lost if the link closes meanwhile.
        let derive = move || {
            if keys.len() >= Self::KEYS_MAX {
                keys.clear();
            }
            *keys.entry(secret).or_insert(secret.derive_key())
        };
        Ok(tokio::task::spawn_blocking(derive).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The key is part of the bus protocol. The expected value is from Python's `hashlib.pbkdf2_hmac`.
    #[test]
    fn a_password_has_the_same_key_in_every_version() {
        let key = BusSecret::password(&PasswordHash::of(b"secret")).derive_key();
        assert_eq!(
            base16ct::lower::encode_string(&key),
            "18ae3eb770b7732321de22d5830056f9493acf518efc8fea44be2a3ad898af06"
        );
    }
}
