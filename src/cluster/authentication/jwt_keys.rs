//! The key files of JSON Web Tokens, in the formats that etcd reads.
//!
//! | key | formats, in PEM |
//! |---|---|
//! | private | PKCS #8; for RSA also PKCS #1, and for ECDSA also SEC 1 |
//! | public | a key, or a certificate; for RSA also PKCS #1 |

use jsonwebtoken::Algorithm::{self, ES256, ES384, EdDSA};
use jsonwebtoken::{DecodingKey, EncodingKey};
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair,
    KeyPair as _, RsaKeyPair,
};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{PrivateKeyDer, alg_id};

/// The tags of DER (X.690, section 8).
const INTEGER: u8 = 0x02;
const OCTET_STRING: u8 = 0x04;
const SEQUENCE: u8 = 0x30;

/// Reads a public key; `None` if the file has none for the algorithm.
pub(super) fn public_key(algorithm: Algorithm, pem: &[u8]) -> Option<DecodingKey> {
    match algorithm {
        ES256 | ES384 => DecodingKey::from_ec_pem(pem).ok(),
        EdDSA => DecodingKey::from_ed_pem(pem).ok(),
        _ => DecodingKey::from_rsa_pem(pem).ok(),
    }
}

/// Reads a private key, and derives its public key; `None` if the file has none for the algorithm.
pub(super) fn key_pair(algorithm: Algorithm, pem: &[u8]) -> Option<(EncodingKey, DecodingKey)> {
    let key = PrivateKeyDer::from_pem_slice(pem).ok()?;
    let der = key.secret_der();
    match algorithm {
        ES256 | ES384 => ecdsa_pair(algorithm, &key),
        EdDSA => {
            let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(der).ok()?;
            let public = DecodingKey::from_ed_der(pair.public_key().as_ref());
            Some((EncodingKey::from_ed_der(der), public))
        }
        _ => {
            let pair = RsaKeyPair::from_der(der).or_else(|_| RsaKeyPair::from_pkcs8(der)).ok()?;
            let public = DecodingKey::from_rsa_der(pair.public_key().as_ref());
            Some((EncodingKey::from_rsa_pem(pem).ok()?, public))
        }
    }
}

fn ecdsa_pair(algorithm: Algorithm, key: &PrivateKeyDer<'_>) -> Option<(EncodingKey, DecodingKey)> {
    let (signing, curve) = match algorithm {
        ES256 => (&ECDSA_P256_SHA256_FIXED_SIGNING, alg_id::ECDSA_P256),
        _ => (&ECDSA_P384_SHA384_FIXED_SIGNING, alg_id::ECDSA_P384),
    };
    let pkcs8 = match key {
        PrivateKeyDer::Sec1(key) => to_pkcs8(&curve, key.secret_sec1_der())?,
        key => key.secret_der().to_vec(),
    };
    let pair = EcdsaKeyPair::from_pkcs8(signing, &pkcs8, &SystemRandom::new()).ok()?;
    Some((EncodingKey::from_ec_der(&pkcs8), DecodingKey::from_ec_der(pair.public_key().as_ref())))
}

/// Wraps a key of SEC 1 in PKCS #8 (RFC 5958, section 2), which is all that ring reads.
fn to_pkcs8(curve: &[u8], sec1: &[u8]) -> Option<Vec<u8>> {
    let fields = [tagged(INTEGER, &[0])?, tagged(SEQUENCE, curve)?, tagged(OCTET_STRING, sec1)?];
    tagged(SEQUENCE, &fields.concat())
}

/// Encodes a value in DER; `None` if it is longer than any part of a supported key.
fn tagged(tag: u8, content: &[u8]) -> Option<Vec<u8>> {
    let length = u8::try_from(content.len()).ok()?;
    let header: &[u8] = if length < 0x80 { &[tag, length] } else { &[tag, 0x81, length] };
    Some([header, content].concat())
}
