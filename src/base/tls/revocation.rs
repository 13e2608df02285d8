//! Applies each revocation list only to certificates of the authority that has signed it.
//!
//! webpki finds the revocation list of a certificate by the name of the issuer, uses the first
//! match, and refuses the certificate if the signature of that list is wrong. But two certificate
//! authorities can have the same name, and the list of one would then invalidate all certificates
//! of the other. So each list has a verifier of its own:
//!
//! ```text
//!                     ┌─▶ without lists: must accept the certificate
//! certificate and its ┼─▶ list of the same issuer, by name and key identifier: must accept it
//! intermediates       └─▶ list of the same name with another key: refuses it only if it is revoked
//! ```
//!
//! A damaged list invalidates all certificates of its authority.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::etcd_rules::WithEtcdRules;
use super::files::{TlsFault, TrustedAuthorities};
use super::identity::Issuer;
use super::provider;
use super::trusted::TrustedCertificates;

/// Verifies certificates with revocation lists.
#[derive(Debug)]
struct Verifier<V: ?Sized> {
    trusted: Arc<TrustedCertificates>,
    /// Verifies the chain without revocation lists.
    plain: Arc<V>,
    /// A verifier for each revocation list, with the issuer of the list.
    lists: Vec<(Issuer, Arc<V>)>,
}

/// Returns the verifier for clients. With `allow_joining`, clients without a certificate are
/// accepted.
pub(super) fn client_verifier(
    authorities: &TrustedAuthorities,
    allow_joining: bool,
) -> Result<Arc<dyn ClientCertVerifier>, TlsFault> {
    let roots = &authorities.roots;
    let strict = Verifier::new(authorities, |list| {
        let built = WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), provider())
            .with_crls(list)
            .allow_unknown_revocation_status();
        let built = if allow_joining { built.allow_unauthenticated() } else { built };
        Ok(built.build()?)
    })?;
    Ok(match authorities.of_etcd.clone() {
        Some(rules) => Arc::new(WithEtcdRules { strict, rules }),
        None => Arc::new(strict),
    })
}

/// Returns the verifier for servers.
pub(super) fn server_verifier(
    authorities: &TrustedAuthorities,
) -> Result<Arc<dyn ServerCertVerifier>, TlsFault> {
    let roots = &authorities.roots;
    let strict = Verifier::<WebPkiServerVerifier>::new(authorities, |list| {
        let built = WebPkiServerVerifier::builder_with_provider(Arc::clone(roots), provider())
            .with_crls(list)
            .allow_unknown_revocation_status();
        Ok(built.build()?)
    })?;
    Ok(match authorities.of_etcd.clone() {
        Some(rules) => Arc::new(WithEtcdRules { strict, rules }),
        None => Arc::new(strict),
    })
}

impl<V: ?Sized> Verifier<V> {
    fn new(
        authorities: &TrustedAuthorities,
        build: impl Fn(Option<CertificateRevocationListDer<'static>>) -> Result<Arc<V>, TlsFault>,
    ) -> Result<Self, TlsFault> {
        let with_list = |list: &CertificateRevocationListDer<'static>| {
            let verifier = build(Some(list.clone()))?;
            let issuer = Issuer::of_list(list).ok_or(TlsFault::RevocationList)?;
            Ok((issuer, verifier))
        };
        let lists = authorities.revoked.iter().map(with_list).collect::<Result<_, TlsFault>>()?;
        Ok(Self { trusted: Arc::clone(&authorities.certificates), plain: build(None)?, lists })
    }

    /// Verifies a certificate with its intermediates.
    fn verify<T>(
        &self,
        own: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        verify: impl Fn(&V) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let verified = verify(&self.plain)?;
        self.trusted.check_issuers(own, between)?;
        if self.lists.is_empty() {
            return Ok(verified);
        }
        let issuers = [own].into_iter().chain(between).map(|certificate| Issuer::of(certificate));
        // All lists apply to a certificate whose issuer cannot be parsed.
        let issuers: Option<Vec<_>> = issuers.collect();
        let any = |is_so: &dyn Fn(&Issuer) -> bool| {
            issuers.as_ref().is_none_or(|issuers| issuers.iter().any(is_so))
        };
        for (issuer, verifier) in &self.lists {
            if !any(&|other| other.name == issuer.name) {
                continue;
            }
            match verify(verifier) {
                Err(error) if is_revoked(&error) || any(&|other| other.may_be(issuer)) => {
                    return Err(error);
                }
                _ => {}
            }
        }
        Ok(verified)
    }
}

pub(super) fn is_revoked(error: &Error) -> bool {
    matches!(error, Error::InvalidCertificate(CertificateError::Revoked))
}

/// The methods that both traits have. They are passed on to the verifier in a field.
macro_rules! signature_methods {
    ($inner:ident) => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.$inner.verify_tls12_signature(message, certificate, signature)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.$inner.verify_tls13_signature(message, certificate, signature)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.$inner.supported_verify_schemes()
        }
    };
}

pub(super) use signature_methods;

impl ClientCertVerifier for Verifier<dyn ClientCertVerifier> {
    fn client_auth_mandatory(&self) -> bool {
        self.plain.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.plain.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(own, between, |one| one.verify_client_cert(own, between, now))
    }

    signature_methods!(plain);
}

impl ServerCertVerifier for Verifier<WebPkiServerVerifier> {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(own, between, |one| one.verify_server_cert(own, between, host, ocsp, now))
    }

    signature_methods!(plain);
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustls::pki_types::pem::PemObject as _;

    use super::*;
    use crate::tls::files::roots;
    use crate::tls::issuing::{CertificateAuthority, IssuedCertificate};

    /// A certificate authority with its revocation list, and one revoked and one valid certificate.
    struct Signed {
        authority: IssuedCertificate,
        list: String,
        revoked: IssuedCertificate,
        good: IssuedCertificate,
    }

    impl Signed {
        fn new(authority: IssuedCertificate) -> Self {
            let signer = CertificateAuthority::read(&authority).unwrap();
            let client = |name| signer.client(name, Duration::from_hours(1)).unwrap();
            let (revoked, good) = (client("revoked"), client("good"));
            let serial =
                crate::tls::identity::CertificateIdentity::of(&der(&revoked)).unwrap().serial;
            let list = signer.revoke(&[serial]).unwrap();
            Self { authority, list, revoked, good }
        }
    }

    fn der(pair: &IssuedCertificate) -> CertificateDer<'static> {
        CertificateDer::from_pem_slice(pair.certificate.as_bytes()).unwrap()
    }

    /// Returns a verifier with these certificate authorities and revocation lists.
    fn verifier(all: &[&Signed], lists: &[&str]) -> Arc<dyn ClientCertVerifier> {
        let pem: String = all.iter().map(|one| &*one.authority.certificate).collect();
        let list = |pem: &&str| CertificateRevocationListDer::from_pem_slice(pem.as_bytes());
        let revoked = lists.iter().map(|pem| list(pem).unwrap()).collect();
        let authorities = TrustedAuthorities {
            roots: roots(pem.as_bytes()).unwrap(),
            certificates: Arc::default(),
            revoked,
            of_etcd: None,
        };
        client_verifier(&authorities, false).unwrap()
    }

    fn verified(
        verifier: &dyn ClientCertVerifier,
        client: &IssuedCertificate,
    ) -> Result<(), Error> {
        verifier.verify_client_cert(&der(client), &[], UnixTime::now()).map(drop)
    }

    /// The certificate authorities that earlier releases have stored all have the same name.
    #[test]
    fn list_applies_only_to_its_own_authority() {
        let named = |name| Signed::new(CertificateAuthority::generate_as(name).unwrap());
        let (first, second) = (named("etcd authority"), named("etcd authority"));
        let revoked = Err(Error::InvalidCertificate(CertificateError::Revoked));
        let only_first = verifier(&[&second], &[&first.list]);
        assert_eq!(verified(&*only_first, &second.good), Ok(()));
        assert_eq!(verified(&*only_first, &second.revoked), Ok(()), "its own list is missing");
        for lists in [[&*first.list, &second.list], [&second.list, &first.list]] {
            let both = verifier(&[&first, &second], &lists);
            for signed in [&first, &second] {
                assert_eq!(verified(&*both, &signed.good), Ok(()));
                assert_eq!(verified(&*both, &signed.revoked), revoked);
            }
        }
    }

    #[test]
    fn damaged_list_invalidates_its_authority() {
        let signed = Signed::new(CertificateAuthority::generate().unwrap());
        let list = CertificateRevocationListDer::from_pem_slice(signed.list.as_bytes()).unwrap();
        let mut bytes = list.to_vec();
        *bytes.last_mut().unwrap() ^= 1;
        let roots = roots(signed.authority.certificate.as_bytes()).unwrap();
        let authorities = TrustedAuthorities {
            roots,
            certificates: Arc::default(),
            revoked: vec![bytes.into()],
            of_etcd: None,
        };
        let verifier = client_verifier(&authorities, false).unwrap();
        assert!(verified(&*verifier, &signed.good).is_err());
    }

    #[test]
    fn authorities_have_distinct_names() {
        let name = || Issuer::of(&der(&CertificateAuthority::generate().unwrap())).unwrap().name;
        assert_ne!(name(), name());
    }
}
