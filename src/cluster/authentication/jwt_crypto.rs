//! The signatures of JSON Web Tokens (RFC 7518, section 3), made and verified by ring.
//!
//! jsonwebtoken takes its cryptography from a provider. Each of its own would add a second library of cryptography.

use jsonwebtoken::Algorithm::{self, ES256, ES384, EdDSA, HS256, HS384, HS512};
use jsonwebtoken::Algorithm::{PS256, PS384, PS512, RS256, RS384, RS512};
use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{self, ErrorKind};
use jsonwebtoken::signature::{Error, Signer, Verifier};
use jsonwebtoken::{DecodingKey, EncodingKey};
use ring::error::Unspecified;
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{
    self, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, RsaEncoding, RsaKeyPair,
    UnparsedPublicKey, VerificationAlgorithm,
};

static RING: CryptoProvider = CryptoProvider {
    signer_factory: |algorithm, key| signer(*algorithm, key),
    verifier_factory: |algorithm, key| verifier(*algorithm, key),
    // Only JSON Web Keys need these, and keys are read from PEM.
    key_utils: KeyUtils::new_unimplemented(),
};

/// Lets jsonwebtoken sign and verify in this process. Later calls change nothing.
pub(super) fn install() {
    let _installed_before = RING.install_default();
}

fn signer(algorithm: Algorithm, key: &EncodingKey) -> errors::Result<Box<dyn JwtSigner>> {
    if key.family() != algorithm.family() {
        return Err(ErrorKind::InvalidKeyFormat.into());
    }
    Ok(Box::new(Signing { algorithm, key: key.clone() }))
}

fn verifier(algorithm: Algorithm, key: &DecodingKey) -> errors::Result<Box<dyn JwtVerifier>> {
    // Otherwise a public key could pass as the secret of an HMAC.
    if key.family() != algorithm.family() {
        return Err(ErrorKind::InvalidKeyFormat.into());
    }
    Ok(Box::new(Verifying { algorithm, key: key.clone() }))
}

/// A private key or a secret, with an algorithm of its family.
struct Signing {
    algorithm: Algorithm,
    key: EncodingKey,
}

impl JwtSigner for Signing {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

impl Signer<Vec<u8>> for Signing {
    fn try_sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let key = self.key.as_bytes();
        let with_hmac = |hash| hmac::sign(&hmac::Key::new(hash, key), message).as_ref().to_vec();
        let signed = match self.algorithm {
            HS256 => Ok(with_hmac(hmac::HMAC_SHA256)),
            HS384 => Ok(with_hmac(hmac::HMAC_SHA384)),
            HS512 => Ok(with_hmac(hmac::HMAC_SHA512)),
            RS256 => sign_with_rsa(&signature::RSA_PKCS1_SHA256, key, message),
            RS384 => sign_with_rsa(&signature::RSA_PKCS1_SHA384, key, message),
            RS512 => sign_with_rsa(&signature::RSA_PKCS1_SHA512, key, message),
            PS256 => sign_with_rsa(&signature::RSA_PSS_SHA256, key, message),
            PS384 => sign_with_rsa(&signature::RSA_PSS_SHA384, key, message),
            PS512 => sign_with_rsa(&signature::RSA_PSS_SHA512, key, message),
            ES256 => sign_with_ecdsa(&signature::ECDSA_P256_SHA256_FIXED_SIGNING, key, message),
            ES384 => sign_with_ecdsa(&signature::ECDSA_P384_SHA384_FIXED_SIGNING, key, message),
            EdDSA => sign_with_ed25519(key, message),
            _ => Err(Unspecified),
        };
        signed.map_err(|Unspecified| Error::new())
    }
}

fn sign_with_rsa(
    padding: &'static dyn RsaEncoding,
    pkcs1: &[u8],
    message: &[u8],
) -> Result<Vec<u8>, Unspecified> {
    let pair = RsaKeyPair::from_der(pkcs1)?;
    let mut signed = vec![0; pair.public().modulus_len()];
    pair.sign(padding, &SystemRandom::new(), message, &mut signed)?;
    Ok(signed)
}

fn sign_with_ecdsa(
    curve: &'static EcdsaSigningAlgorithm,
    pkcs8: &[u8],
    message: &[u8],
) -> Result<Vec<u8>, Unspecified> {
    let random = SystemRandom::new();
    let pair = EcdsaKeyPair::from_pkcs8(curve, pkcs8, &random)?;
    Ok(pair.sign(&random, message)?.as_ref().to_vec())
}

fn sign_with_ed25519(pkcs8: &[u8], message: &[u8]) -> Result<Vec<u8>, Unspecified> {
    let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(pkcs8)?;
    Ok(pair.sign(message).as_ref().to_vec())
}

/// A public key or a secret, with an algorithm of its family.
struct Verifying {
    algorithm: Algorithm,
    key: DecodingKey,
}

impl JwtVerifier for Verifying {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

impl Verifier<Vec<u8>> for Verifying {
    fn verify(&self, message: &[u8], signed: &Vec<u8>) -> Result<(), Error> {
        let key = self.key.try_get_as_bytes().map_err(Error::from_source)?;
        let with_hmac = |hash| hmac::verify(&hmac::Key::new(hash, key), message, signed);
        let with_public_key = |method: &'static dyn VerificationAlgorithm| {
            UnparsedPublicKey::new(method, key).verify(message, signed)
        };
        let verified = match self.algorithm {
            HS256 => with_hmac(hmac::HMAC_SHA256),
            HS384 => with_hmac(hmac::HMAC_SHA384),
            HS512 => with_hmac(hmac::HMAC_SHA512),
            RS256 => with_public_key(&signature::RSA_PKCS1_2048_8192_SHA256),
            RS384 => with_public_key(&signature::RSA_PKCS1_2048_8192_SHA384),
            RS512 => with_public_key(&signature::RSA_PKCS1_2048_8192_SHA512),
            PS256 => with_public_key(&signature::RSA_PSS_2048_8192_SHA256),
            PS384 => with_public_key(&signature::RSA_PSS_2048_8192_SHA384),
            PS512 => with_public_key(&signature::RSA_PSS_2048_8192_SHA512),
            ES256 => with_public_key(&signature::ECDSA_P256_SHA256_FIXED),
            ES384 => with_public_key(&signature::ECDSA_P384_SHA384_FIXED),
            EdDSA => with_public_key(&signature::ED25519),
            _ => Err(Unspecified),
        };
        verified.map_err(|Unspecified| Error::new())
    }
}
