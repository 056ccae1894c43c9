//! Decrypts password-protected private keys.

use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, KeyInit, KeyIvInit};
use md5::Md5;
use pkcs8::der::asn1::{AnyRef, OctetStringRef};
use pkcs8::der::{self, Decode};
use pkcs8::{AlgorithmIdentifierRef, EncryptedPrivateKeyInfoRef, ObjectIdentifier};
use sha1::{Digest, Sha1};
use thiserror::Error;

/// The OID of the PKCS #12 encryption scheme `PBE-SHA1-3DES`.
const SHA1_3DES: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.1.3");
const PBES2: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.5.13");

#[derive(Debug, Error)]
pub(crate) enum DecryptError {
    #[error("the password is wrong or missing")]
    Password,
    #[error("it is encrypted with a cipher that is not supported. Convert it with 'openssl pkcs8 -topk8'")]
    Cipher,
    #[error("the encrypted key is damaged")]
    Damaged,
}

impl From<der::Error> for DecryptError {
    fn from(_: der::Error) -> DecryptError {
        DecryptError::Damaged
    }
}

/// Decrypts a PKCS #8 key from an `ENCRYPTED PRIVATE KEY` PEM section.
pub(crate) fn pkcs8(der: &[u8], password: &str) -> Result<Vec<u8>, DecryptError> {
    let (algorithm, data) = AnyRef::from_der(der)?.sequence(|fields| {
        der::Result::Ok((AlgorithmIdentifierRef::decode(fields)?, <&OctetStringRef>::decode(fields)?))
    })?;
    match algorithm.oid {
        PBES2 => {
            let encrypted = EncryptedPrivateKeyInfoRef::try_from(der).map_err(|_| DecryptError::Cipher)?;
            Ok(encrypted.decrypt(password).map_err(|_| DecryptError::Password)?.as_bytes().to_vec())
        }
        SHA1_3DES => {
            let (salt, rounds) = algorithm.parameters.ok_or(DecryptError::Damaged)?.sequence(|fields| {
                der::Result::Ok((<&OctetStringRef>::decode(fields)?.as_bytes(), u32::decode(fields)?))
            })?;
            let key = pkcs12_bytes(password, salt, rounds, 1);
            let iv = pkcs12_bytes(password, salt, rounds, 2);
            decrypt::<des::TdesEde3>(&key, &iv[..8], data.as_bytes())
        }
        _ => Err(DecryptError::Cipher),
    }
}

/// Decrypts a key in the traditional, pre-PKCS #8 format. `info` is its `DEK-Info` header, such as `AES-256-CBC,6A0F…`.
pub(crate) fn traditional(data: &[u8], info: &str, password: &str) -> Result<Vec<u8>, DecryptError> {
    let (cipher, iv) = info.split_once(',').ok_or(DecryptError::Cipher)?;
    let byte = |at| u8::from_str_radix(iv.get(at..at + 2)?, 16).ok();
    let iv: Vec<u8> =
        (0..iv.len()).step_by(2).map(byte).collect::<Option<_>>().ok_or(DecryptError::Damaged)?;
    let salt = iv.get(..8).ok_or(DecryptError::Damaged)?;
    // Derive the key like OpenSSL's `EVP_BytesToKey`, with MD5 and one iteration.
    let next =
        |last: &[u8]| Md5::new().chain_update(last).chain_update(password).chain_update(salt).finalize();
    let key = [next(&[]), next(&next(&[]))].concat();
    match cipher {
        "AES-128-CBC" => decrypt::<aes::Aes128>(&key, &iv, data),
        "AES-192-CBC" => decrypt::<aes::Aes192>(&key, &iv, data),
        "AES-256-CBC" => decrypt::<aes::Aes256>(&key, &iv, data),
        "DES-EDE3-CBC" => decrypt::<des::TdesEde3>(&key, &iv, data),
        _ => Err(DecryptError::Cipher),
    }
}

/// Decrypts `data` in CBC mode, truncating `key` to the cipher's key size.
fn decrypt<C: BlockCipherDecrypt + KeyInit>(
    key: &[u8],
    iv: &[u8],
    data: &[u8],
) -> Result<Vec<u8>, DecryptError> {
    let cipher = cbc::Decryptor::<C>::new_from_slices(&key[..C::key_size()], iv);
    let mut data = data.to_vec();
    let plain = cipher.map_err(|_| DecryptError::Damaged)?.decrypt_padded::<Pkcs7>(&mut data);
    // About one in 256 wrong passwords yields valid padding, so also check that the result is DER.
    plain
        .ok()
        .filter(|plain| AnyRef::from_der(plain).is_ok())
        .map(<[u8]>::to_vec)
        .ok_or(DecryptError::Password)
}

/// Derives 40 bytes from a password (RFC 7292, B.2). `purpose` is 1 for a key, and 2 for an initialization vector.
fn pkcs12_bytes(password: &str, salt: &[u8], rounds: u32, purpose: u8) -> Vec<u8> {
    const BLOCK_BYTES: usize = 64;
    let blocks = |bytes: &[u8]| -> Vec<u8> {
        bytes.iter().copied().cycle().take(bytes.len().next_multiple_of(BLOCK_BYTES)).collect()
    };
    let hash = |input: &[u8]| {
        let first = Sha1::new().chain_update([purpose; BLOCK_BYTES]).chain_update(input).finalize();
        (1..rounds).fold(first, |last, _| Sha1::digest(last))
    };
    let password: Vec<u8> = password.encode_utf16().chain([0]).flat_map(u16::to_be_bytes).collect();
    let mut input = [blocks(salt), blocks(&password)].concat();
    let first = hash(&input);
    // Add B + 1 to each block as big-endian integers, where B is the first hash repeated to fill a block.
    for block in input.chunks_mut(BLOCK_BYTES) {
        let mut carry = 1;
        for (byte, addend) in block.iter_mut().zip(blocks(&first)).rev() {
            [carry, *byte] = (u16::from(*byte) + u16::from(addend) + u16::from(carry)).to_be_bytes();
        }
    }
    [first, hash(&input)].concat()
}
