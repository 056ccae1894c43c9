//! Mutual authentication and encryption of bus links.
//!
//! Each node has a key pair. When two nodes connect, each proves that it has the private key that belongs to its node
//! ID, and that it knows the cluster's [secret](crate::secrets). The messages that follow are encrypted and numbered, so
//! they can be neither forged nor replayed. This is the Noise protocol, pattern XX with a pre-shared key.
//!
//! ```text
//!  connecting node                     accepting node
//!   "BALASBUS", key exchange ─────────▶  wrong secret: closes the connection
//!   ◀── key exchange, public key, node ID
//!   public key, node ID ──────────────▶  both know each other's ID now
//!   ◀══════════ messages ═════════════▶  only with this ID as the sender
//! ```
//!
//! A node that is created together with its key takes the hash of the public key as its ID. Any other node has a random
//! ID, and peers trust its key on first use. The keys are stored in `<cluster-config-file>.keys`.
//!
//! Two nodes that have no password in common any more can still authenticate with [`BusSecret::KnownKey`]. The first
//! message then names the connecting node and its key, so that a node without that record refuses in time for the
//! connecting node to try its next method.

use crate::secrets::{BusSecret, PresharedKey};
use base16ct::lower::encode_string as hex;
use cluster_bus::NodeId;
use config::text_file;
use parking_lot::Mutex;
use persistence::storage::replace_data_file;
use sha2::{Digest, Sha256};
use snow::{Builder, HandshakeState, StatelessTransportState};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The magic bytes sent before the handshake. Redis bus connections start with `RCmb` instead.
pub(crate) const GREETING: &[u8; 8] = b"BALASBUS";

const PATTERN: &str = "Noise_XXpsk0_25519_ChaChaPoly_SHA256";
const KEY_BYTES: usize = 32;
/// The size limit for a handshake message. The longest valid one is 136 bytes.
const HANDSHAKE_BYTES_MAX: usize = 256;
/// The maximum length of an encrypted chunk, including its authentication tag.
const PIECE_BYTES_MAX: usize = 65_535;
const TAG_BYTES: usize = 16;

type NoiseKey = [u8; KEY_BYTES];

/// What this node needs for a handshake, besides a secret.
#[derive(Clone, Copy)]
pub(crate) struct OwnIdentity<'a> {
    pub identities: &'a IdentityStore,
    pub id: NodeId,
    /// Whether to refuse a peer whose public key differs from the one on record. Otherwise, the record is replaced.
    pub pins_keys: bool,
}

/// The reason why a handshake failed.
#[derive(Debug, Error)]
pub(crate) enum HandshakeError {
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The secrets differ, or a message was tampered with.
    #[error("it does not know the cluster's secret or password, or its messages were changed ({0})")]
    Noise(#[from] snow::Error),
    #[error("it sent a message of {0} bytes")]
    Length(usize),
    #[error("it sent no valid node ID")]
    NodeId,
    #[error("it claims to be node {0}, but its key differs from the one on record")]
    OtherKey(NodeId),
    #[error("it has another password, and this node has no record of its key")]
    UnknownKey,
}

/// This node's key pair, and the public keys of the peers that it has seen.
pub(crate) struct IdentityStore {
    path: PathBuf,
    keys: Mutex<IdentityKeys>,
    /// Serializes saves of the key file.
    saving: Mutex<()>,
}

struct IdentityKeys {
    private: NoiseKey,
    public: NoiseKey,
    others: BTreeMap<NodeId, NoiseKey>,
    is_changed: bool,
    has_file: bool,
}

impl IdentityStore {
    /// Loads the keys. If there is no file, generates a key pair, which is saved before the first handshake.
    pub(crate) fn open(conf: &Path) -> io::Result<IdentityStore> {
        let path = PathBuf::from(format!("{}.keys", conf.display()));
        let keys = match text_file::read(&path) {
            Ok(text) => parse(&String::from_utf8_lossy(&text)).ok_or_else(|| {
                let text = format!(
                    "Unrecoverable error: corrupted file {} with the cluster's authentication keys",
                    path.display()
                );
                io::Error::new(io::ErrorKind::InvalidData, text)
            })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => new_keys()?,
            Err(error) => return Err(error),
        };
        Ok(IdentityStore { path, keys: Mutex::new(keys), saving: Mutex::default() })
    }

    /// Returns the ID for a node without nodes.conf, if the key pair is new. A saved key has been used by another node,
    /// whose ID must not return.
    pub(crate) fn unused_id(&self) -> Option<NodeId> {
        let keys = self.keys.lock();
        (!keys.has_file).then(|| id_of(&keys.public))
    }

    /// Whether the key file needs to be saved.
    pub(crate) fn is_changed(&self) -> bool {
        self.keys.lock().is_changed
    }

    /// Saves this node's key pair if it is not on disk yet. Call this before a handshake: peers remember the public
    /// key, and would reject a new one generated after a crash.
    pub(crate) async fn save_own_key(self: &Arc<Self>) {
        if !self.keys.lock().has_file {
            self.keys.lock().is_changed = true;
            let identities = self.clone();
            // Ignore errors, because a full disk must not isolate the node. The next tick retries.
            let _ = tokio::task::spawn_blocking(move || identities.save_changes()).await;
        }
    }

    /// Writes the key file if the keys have changed. Only the owner and the group can read it.
    pub(crate) fn save_changes(&self) -> io::Result<()> {
        let _saving = self.saving.lock();
        let text = {
            let mut keys = self.keys.lock();
            if !std::mem::take(&mut keys.is_changed) {
                return Ok(());
            }
            let others = keys.others.iter().map(|(id, key)| format!("{id} {}\n", hex(key)));
            let own = format!("private {}\npublic {}\n", hex(&keys.private), hex(&keys.public));
            own + &others.collect::<String>()
        };
        replace_data_file(&self.path, text.as_bytes())
            .inspect(|_| self.keys.lock().has_file = true)
            .inspect_err(|_| self.keys.lock().is_changed = true)
    }

    /// Forgets a node's key, so that the node can authenticate with a different one.
    pub(crate) fn forget(&self, id: &NodeId) {
        let mut keys = self.keys.lock();
        keys.is_changed |= keys.others.remove(id).is_some();
    }

    /// Returns the secret with which nodes that know this node's key connect to it.
    pub(crate) fn own_known_key(&self) -> BusSecret {
        BusSecret::KnownKey(self.keys.lock().public)
    }

    /// Returns the secret for connecting to a node, if its key is on record.
    pub(crate) fn known_key_of(&self, id: &NodeId) -> Option<BusSecret> {
        self.keys.lock().others.get(id).copied().map(BusSecret::KnownKey)
    }

    fn require_known(&self, id: &[u8], key: &[u8]) -> Result<(), HandshakeError> {
        let known = NodeId::parse(id).and_then(|id| self.keys.lock().others.get(&id).copied());
        if known.is_some_and(|known| known == key) { Ok(()) } else { Err(HandshakeError::UnknownKey) }
    }

    /// Records a peer's public key. With `pins_keys`, it replaces another key only if `id` is derived from it.
    fn record(&self, id: NodeId, key: &NoiseKey, pins_keys: bool) -> Result<(), HandshakeError> {
        let mut keys = self.keys.lock();
        match keys.others.get(&id) {
            Some(known) if known == key => return Ok(()),
            Some(_) if pins_keys && id_of(key) != id => return Err(HandshakeError::OtherKey(id)),
            _ => {}
        }
        keys.others.insert(id, *key);
        keys.is_changed = true;
        Ok(())
    }
}

fn new_keys() -> io::Result<IdentityKeys> {
    let pair = builder(&[0; KEY_BYTES]).generate_keypair().map_err(io::Error::other)?;
    let key =
        |bytes: Vec<u8>| NoiseKey::try_from(bytes).map_err(|_| io::Error::other("a key of another length"));
    let (private, public) = (key(pair.private)?, key(pair.public)?);
    Ok(IdentityKeys { private, public, others: BTreeMap::new(), is_changed: false, has_file: false })
}

fn builder(secret: &NoiseKey) -> Builder<'_> {
    let builder = Builder::new(PATTERN.parse().expect("a supported pattern"));
    builder.psk(0, secret).expect("it is set once")
}

fn id_of(key: &NoiseKey) -> NodeId {
    NodeId::parse(hex(&Sha256::digest(key)[..20]).as_bytes()).expect("40 hexadecimal digits")
}

fn parse_key(text: &str) -> Option<NoiseKey> {
    base16ct::mixed::decode_vec(text).ok()?.try_into().ok()
}

fn parse(text: &str) -> Option<IdentityKeys> {
    let mut lines = text.lines();
    let private = parse_key(lines.next()?.strip_prefix("private ")?)?;
    let public = parse_key(lines.next()?.strip_prefix("public ")?)?;
    let others = lines.map(|line| {
        let (id, key) = line.split_once(' ')?;
        Some((NodeId::parse(id.as_bytes())?, parse_key(key)?))
    });
    Some(IdentityKeys {
        private,
        public,
        others: others.collect::<Option<_>>()?,
        is_changed: false,
        has_file: true,
    })
}

/// The result of a successful handshake: the peer's verified node ID and the session keys.
pub(crate) struct AuthenticatedPeer {
    pub node: NodeId,
    /// The secret that both nodes know.
    pub secret: BusSecret,
    pub cipher: StatelessTransportState,
}

/// Performs the connecting side of the handshake, after [`GREETING`] has been sent.
pub(crate) async fn connect(
    own: OwnIdentity<'_>,
    (secret, key): (BusSecret, PresharedKey),
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
) -> Result<AuthenticatedPeer, HandshakeError> {
    let IdentityKeys { private, public, .. } = *own.identities.keys.lock();
    let mut noise = builder(&key).prologue(GREETING)?.local_private_key(&private)?.build_initiator()?;
    let claim = match secret {
        BusSecret::KnownKey(_) => [&public[..], own.id.as_bytes()].concat(),
        _ => Vec::new(),
    };
    send(stream, &mut noise, &claim).await?;
    let node = decrypt(&mut noise, &receive(stream).await?)?;
    let node = checked(own, secret, &noise, &node)?;
    send(stream, &mut noise, own.id.as_bytes()).await?;
    Ok(AuthenticatedPeer { node, secret, cipher: noise.into_stateless_transport_mode()? })
}

/// Performs the accepting side of the handshake, after [`GREETING`] has been read. The peer must know one of `secrets`.
pub(crate) async fn accept(
    own: OwnIdentity<'_>,
    secrets: &[(BusSecret, PresharedKey)],
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
) -> Result<AuthenticatedPeer, HandshakeError> {
    let private = own.identities.keys.lock().private;
    let first = receive(stream).await?;
    for &(secret, key) in secrets {
        let mut noise = builder(&key).prologue(GREETING)?.local_private_key(&private)?.build_responder()?;
        let Ok(claim) = decrypt(&mut noise, &first) else { continue };
        if let BusSecret::KnownKey(_) = secret {
            let (key, id) = claim.split_at_checked(KEY_BYTES).ok_or(HandshakeError::UnknownKey)?;
            own.identities.require_known(id, key)?;
        }
        send(stream, &mut noise, own.id.as_bytes()).await?;
        let node = decrypt(&mut noise, &receive(stream).await?)?;
        let node = checked(own, secret, &noise, &node)?;
        return Ok(AuthenticatedPeer { node, secret, cipher: noise.into_stateless_transport_mode()? });
    }
    Err(snow::Error::Decrypt.into())
}

fn checked(
    own: OwnIdentity<'_>,
    secret: BusSecret,
    noise: &HandshakeState,
    id: &[u8],
) -> Result<NodeId, HandshakeError> {
    let id = NodeId::parse(id).ok_or(HandshakeError::NodeId)?;
    let key = noise
        .get_remote_static()
        .and_then(|key| NoiseKey::try_from(key).ok())
        .ok_or(HandshakeError::NodeId)?;
    match secret {
        BusSecret::KnownKey(_) => own.identities.require_known(id.as_bytes(), &key)?,
        _ => own.identities.record(id, &key, own.pins_keys)?,
    }
    Ok(id)
}

async fn send(
    stream: &mut (impl AsyncWrite + Unpin),
    noise: &mut HandshakeState,
    payload: &[u8],
) -> Result<(), HandshakeError> {
    let mut message = [0; 2 + HANDSHAKE_BYTES_MAX];
    let len = noise.write_message(payload, &mut message[2..])?;
    message[..2].copy_from_slice(&(len as u16).to_be_bytes());
    stream.write_all(&message[..2 + len]).await?;
    Ok(stream.flush().await?)
}

async fn receive(stream: &mut (impl AsyncRead + Unpin)) -> Result<Vec<u8>, HandshakeError> {
    let len = usize::from(stream.read_u16().await?);
    if len > HANDSHAKE_BYTES_MAX {
        return Err(HandshakeError::Length(len));
    }
    let mut message = vec![0; len];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

fn decrypt(noise: &mut HandshakeState, message: &[u8]) -> Result<Vec<u8>, HandshakeError> {
    let mut payload = [0; HANDSHAKE_BYTES_MAX];
    let len = noise.read_message(message, &mut payload)?;
    Ok(payload[..len].to_vec())
}

/// Encrypts data as length-prefixed chunks. `sent` counts the connection's chunks, and serves as the nonce.
pub(crate) fn seal(cipher: &StatelessTransportState, sent: &mut u64, data: &[u8]) -> io::Result<Vec<u8>> {
    let mut sealed = Vec::with_capacity(data.len() + (data.len() / PIECE_BYTES_MAX + 1) * (2 + TAG_BYTES));
    for piece in data.chunks(PIECE_BYTES_MAX - TAG_BYTES) {
        let at = sealed.len();
        sealed.extend_from_slice(&((piece.len() + TAG_BYTES) as u16).to_be_bytes());
        sealed.resize(at + 2 + piece.len() + TAG_BYTES, 0);
        cipher.write_message(*sent, piece, &mut sealed[at + 2..]).map_err(io::Error::other)?;
        *sent += 1;
    }
    Ok(sealed)
}

/// Reads and decrypts the next chunk. `received` counts the connection's chunks and serves as the nonce, so a replayed
/// chunk is rejected.
pub(crate) async fn open<'b>(
    cipher: &StatelessTransportState,
    received: &mut u64,
    stream: &mut (impl AsyncRead + Unpin),
    buf: &'b mut Vec<u8>,
) -> io::Result<&'b [u8]> {
    let len = usize::from(stream.read_u16().await?);
    buf.resize(2 * len, 0);
    let (sealed, opened) = buf.split_at_mut(len);
    stream.read_exact(sealed).await?;
    let len = cipher.read_message(*received, sealed, opened).map_err(io::Error::other)?;
    *received += 1;
    Ok(&opened[..len])
}

#[cfg(test)]
mod tests {
    use super::*;
    use tempfile::TempDir;

    fn node_in(dir: &TempDir, name: &str) -> IdentityStore {
        IdentityStore::open(&dir.path().join(name)).expect("the folder exists")
    }

    impl IdentityStore {
        fn own_id(&self) -> NodeId {
            id_of(&self.keys.lock().public)
        }
    }

    type Outcome = Result<AuthenticatedPeer, HandshakeError>;

    /// Stands for [`BusSecret::KnownKey`] in [`shake`].
    const KNOWN_KEY: &str = "known key";

    /// Connects node `a` to node `b`. Each has an ID and a secret.
    fn shake(a: (&IdentityStore, NodeId, &str), b: (&IdentityStore, NodeId, &str)) -> (Outcome, Outcome) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        let own = |identities, id| OwnIdentity { identities, id, pins_keys: true };
        let known_key = b.0.own_known_key();
        let secret = |text: &str| {
            (
                if text == KNOWN_KEY { known_key } else { BusSecret::configured(text) },
                Sha256::digest(text).into(),
            )
        };
        let (mut to_b, mut to_a) = tokio::io::duplex(1 << 16);
        runtime.block_on(async {
            let connecting = async move {
                let result = connect(own(a.0, a.1), secret(a.2), &mut to_b).await;
                drop(to_b);
                result
            };
            let accepting = async move {
                let result = accept(own(b.0, b.1), &[secret(b.2)], &mut to_a).await;
                drop(to_a);
                result
            };
            tokio::join!(connecting, accepting)
        })
    }

    #[test]
    fn both_nodes_learn_the_id_of_the_other_one() {
        let dir = TempDir::new().expect("a new folder");
        let (a, b) = (node_in(&dir, "a"), node_in(&dir, "b"));
        let (at_a, at_b) = shake((&a, a.own_id(), "s"), (&b, b.own_id(), "s"));
        let (at_a, at_b) = (at_a.expect("the same secret"), at_b.expect("the same secret"));
        assert_eq!((at_a.node, at_b.node), (b.own_id(), a.own_id()));
        let sealed = seal(&at_a.cipher, &mut 0, b"hello").expect("a short text");
        let mut twice: &[u8] = &[&sealed[..], &sealed[..]].concat();
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        runtime.block_on(async {
            let (mut received, mut buf) = (0, Vec::new());
            let opened = open(&at_b.cipher, &mut received, &mut twice, &mut buf).await;
            assert_eq!(opened.expect("the first time"), b"hello");
            let replayed = open(&at_b.cipher, &mut received, &mut twice, &mut buf).await;
            assert!(replayed.is_err(), "a replayed message was accepted");
        });
    }

    #[test]
    fn a_node_with_another_secret_is_refused() {
        let dir = TempDir::new().expect("a new folder");
        let (a, b) = (node_in(&dir, "a"), node_in(&dir, "b"));
        let (at_a, at_b) = shake((&a, a.own_id(), "right"), (&b, b.own_id(), "wrong"));
        assert!(matches!(at_b, Err(HandshakeError::Noise(_))));
        assert!(at_a.is_err());
    }

    /// One compromised node knows the secret, but cannot speak for others.
    #[test]
    fn a_member_cannot_claim_the_id_of_another_one() {
        let dir = TempDir::new().expect("a new folder");
        let (a, b, attacker) = (node_in(&dir, "a"), node_in(&dir, "b"), node_in(&dir, "attacker"));
        let old_id = NodeId::random(&mut fastrand::Rng::with_seed(1));
        // `b` has met a node with a key, and one whose ID is older than its key.
        for id in [a.own_id(), old_id] {
            assert!(shake((&a, id, "s"), (&b, b.own_id(), "s")).1.is_ok());
        }
        for id in [a.own_id(), old_id] {
            let (_, at_b) = shake((&attacker, id, "s"), (&b, b.own_id(), "s"));
            assert!(matches!(at_b, Err(HandshakeError::OtherKey(other)) if other == id));
        }
        // `b` still knows the keys after a restart.
        b.save_changes().expect("the folder exists");
        let b = node_in(&dir, "b");
        assert!(shake((&attacker, old_id, "s"), (&b, b.own_id(), "s")).1.is_err());
        b.forget(&old_id);
        assert!(shake((&attacker, old_id, "s"), (&b, b.own_id(), "s")).1.is_ok());
    }

    #[test]
    fn a_key_replaces_the_secret_only_if_both_nodes_have_it_on_record() {
        let dir = TempDir::new().expect("a new folder");
        let (a, b, copy) = (node_in(&dir, "a"), node_in(&dir, "b"), node_in(&dir, "copy"));
        let succeeds = |node, secret| {
            let (at_node, at_b) = shake((node, a.own_id(), secret), (&b, b.own_id(), secret));
            assert_eq!(at_node.is_ok(), at_b.is_ok(), "both must notice a refusal");
            at_b.is_ok()
        };
        assert!(!succeeds(&a, KNOWN_KEY));
        assert!(succeeds(&a, "s") && succeeds(&a, KNOWN_KEY));
        assert!(!succeeds(&copy, KNOWN_KEY));
        b.forget(&a.own_id());
        assert!(!succeeds(&a, KNOWN_KEY));
    }

    #[test]
    fn damaged_files_are_refused() {
        let dir = TempDir::new().expect("a new folder");
        let node = node_in(&dir, "a");
        let key = node.keys.lock().public;
        node.record(node.own_id(), &key, true).expect("its own key");
        node.save_changes().expect("the folder exists");
        let path = dir.path().join("a.keys");
        let text = std::fs::read_to_string(&path).expect("it was saved");
        assert!(parse(&text).is_some());
        for end in [0, 10, text.len() - 2] {
            std::fs::write(&path, &text[..end]).expect("the folder exists");
            assert!(IdentityStore::open(&dir.path().join("a")).is_err(), "cut off at {end}");
        }
    }
}
