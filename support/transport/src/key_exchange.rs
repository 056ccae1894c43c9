//! Key exchange groups (`tls-groups`).

use p521::ecdh::EphemeralSecret;
use p521::elliptic_curve::Generate;
use p521::elliptic_curve::sec1::ToSec1Point;
use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::crypto::{ActiveKeyExchange, SharedSecret, SupportedKxGroup};
use rustls::{Error, NamedGroup, PeerMisbehaved};

/// The server's default groups. P-384 is omitted because some clients list it ahead of the group for which they send a
/// key share, and rustls would then ask them to retry with P-384. The retry costs an extra round trip, and P-384 takes
/// three times as long.
pub(crate) static SERVER_GROUPS: [&dyn SupportedKxGroup; 2] = [X25519, SECP256R1];
/// The client's default groups. All supported curves are included, because a TLS 1.2 server can use its certificate
/// only if the client offers that certificate's curve.
pub(crate) static CLIENT_GROUPS: [&dyn SupportedKxGroup; 4] = [X25519, SECP256R1, SECP384R1, &P521];

/// OpenSSL's names for the groups of [`CLIENT_GROUPS`].
const NAMES: [&[&str]; 4] =
    [&["x25519"], &["p-256", "prime256v1", "secp256r1"], &["p-384", "secp384r1"], &["p-521", "secp521r1"]];

pub(crate) type KeyExchangeGroups = Vec<&'static dyn SupportedKxGroup>;

/// Parses `tls-groups`, an OpenSSL group list. Also returns the unsupported names, except those marked optional with
/// `?`.
pub(crate) fn parse(list: &str) -> (KeyExchangeGroups, Vec<&str>) {
    let mut chosen = Vec::new();
    let mut unsupported = Vec::new();
    for item in list.split([':', '/']).map(str::trim) {
        let name = item.trim_start_matches(['?', '*', '-']).to_ascii_lowercase();
        let marks = &item[..item.len() - name.len()];
        let mut named: Vec<usize> =
            (0..NAMES.len()).filter(|&at| name == "default" || NAMES[at].contains(&&*name)).collect();
        if marks.contains('-') {
            chosen.retain(|at| !named.contains(at));
        } else if named.is_empty() && !marks.contains('?') {
            unsupported.push(item);
        } else {
            named.retain(|at| !chosen.contains(at));
            chosen.extend(named);
        }
    }
    (chosen.into_iter().map(|at| CLIENT_GROUPS[at]).collect(), unsupported)
}

/// ECDH over P-521, which `ring` does not provide.
#[derive(Debug)]
struct P521;

impl SupportedKxGroup for P521 {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let secret = EphemeralSecret::try_generate().map_err(|_| Error::FailedToGetRandomBytes)?;
        let public = secret.public_key().to_sec1_point(false).as_bytes().to_vec();
        Ok(Box::new(P521KeyExchange { secret, public }))
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

struct P521KeyExchange {
    secret: EphemeralSecret,
    public: Vec<u8>,
}

impl ActiveKeyExchange for P521KeyExchange {
    fn complete(self: Box<Self>, peer: &[u8]) -> Result<SharedSecret, Error> {
        // The length check rejects compressed points, which TLS does not allow.
        let key = p521::PublicKey::from_sec1_bytes(peer).ok().filter(|_| peer.len() == self.public.len());
        let shared = self.secret.diffie_hellman(&key.ok_or(PeerMisbehaved::InvalidKeyShare)?);
        Ok(SharedSecret::from(&shared.raw_secret_bytes()[..]))
    }

    fn pub_key(&self) -> &[u8] {
        &self.public
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}
