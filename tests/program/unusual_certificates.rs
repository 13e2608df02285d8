//! Certificates that only the flags of etcd accept, and those that they still refuse.

mod as_in_etcd;

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

use etcd_cluster::peers::{CallError, Connect, Connecting, PeerRefusal, Peers, Request};
use etcd_log::{ClusterId, NodeId};
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CertificateRevocationList,
    CertificateRevocationListParams, CustomExtension, DnType, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, NameConstraints,
    PKCS_ECDSA_P256_SHA256, RevokedCertParams, SigningKey as _, date_time_ymd,
};
#[cfg(feature = "aws-lc-rs")]
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
#[cfg(not(feature = "aws-lc-rs"))]
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection, StreamOwned,
    SupportedProtocolVersion,
};
use tempfile::TempDir;
use tokio_rustls::TlsConnector;
use x509_parser::asn1_rs::{Any, BitString, FromDer as _, Sequence, ToDer as _};

use crate::program::etcd_settings::{command, start_all};
use crate::support::port::kept_port;
use crate::support::{Server, WAIT_TIMEOUT, eventually};

pub(super) const OF_ETCD: &str =
    "--cert-file port.crt --key-file port.key --trusted-ca-file trusted";
pub(super) const OWN: &str =
    "--client-cert port.crt --client-key port.key --client-ca-file trusted";
pub(super) const FOR_PEERS: &str =
    "--peer-cert-file port.crt --peer-key-file port.key --peer-trusted-ca-file trusted";

/// The serial number in revocation lists.
const REVOKED: u64 = 0x80;

/// How a certificate differs from a valid one.
pub(super) type Change = fn(&mut CertificateParams);

pub(super) const VALID: Change = |_| {};
const EXPIRED: Change = |it| it.not_after = date_time_ymd(2001, 1, 1);
const EARLY: Change = |it| it.not_before = date_time_ymd(3001, 1, 1);
const LISTED: Change = |it| it.serial_number = Some(REVOKED.into());
const FOR_SERVERS: Change = |it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];

const NO_CA: Change = |it| it.is_ca = IsCa::ExplicitNoCa;
const LAST_CA: Change = |it| it.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));

/// A certificate for 127.0.0.1, and its key.
pub(super) struct Party {
    params: CertificateParams,
    certificate: Certificate,
    key: KeyPair,
}

impl Party {
    /// Returns a self-signed CA. All have the same name.
    pub(super) fn authority(change: Change) -> Self {
        let (mut params, key) =
            (params("authority"), KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);
        Self { certificate: params.self_signed(&key).unwrap(), params, key }
    }

    fn issuer(&self) -> Issuer<'_, &KeyPair> {
        Issuer::from_params(&self.params, &self.key)
    }

    pub(super) fn issue(&self, change: Change) -> Self {
        let (mut params, key) =
            (params("alice"), KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap());
        change(&mut params);
        Self { certificate: params.signed_by(&key, &self.issuer()).unwrap(), params, key }
    }

    fn intermediate(&self, change: Change) -> Self {
        let (mut params, key) =
            (params("intermediate"), KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);
        Self { certificate: params.signed_by(&key, &self.issuer()).unwrap(), params, key }
    }

    fn issue_v1(&self, change: Change) -> Shown {
        self.sign_as_v1(&self.issue(change))
    }

    /// Signs a certificate again as X.509 v1. It lacks the first field, the version, and the last one, the extensions.
    fn sign_as_v1(&self, issued: &Self) -> Shown {
        let outer = fields(issued.certificate.der());
        let signed = sequence(&fields(outer[0])[1..7]);
        let signature = BitString::new(0, &self.key.sign(&signed).unwrap()).to_der_vec().unwrap();
        Shown { chain: vec![sequence(&[&signed, outer[1], &signature]).into()], ..issued.shown() }
    }

    fn revocation_list(&self) -> CertificateRevocationList {
        let time = date_time_ymd(2001, 1, 1);
        let revoked = RevokedCertParams {
            serial_number: REVOKED.into(),
            revocation_time: time,
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: time,
            next_update: date_time_ymd(3001, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![revoked],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer()).unwrap()
    }

    fn shown(&self) -> Shown {
        Shown { chain: vec![self.certificate.der().clone()], key: self.key.serialize_der() }
    }

    /// Returns a directory in which this is the certificate of a port.
    pub(super) fn files(&self, trusted: &[&Self]) -> TempDir {
        let dir = TempDir::new().unwrap();
        let trusted = trusted.iter().map(|it| it.certificate.pem()).collect();
        for (name, text) in [
            ("port.crt", self.certificate.pem()),
            ("port.key", self.key.serialize_pem()),
            ("trusted", trusted),
        ] {
            fs::write(dir.path().join(name), text).unwrap();
        }
        dir
    }
}

fn params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

/// Splits a sequence in DER.
fn fields(sequence: &[u8]) -> Vec<&[u8]> {
    let mut rest = Any::from_der(sequence).unwrap().1.data;
    let next = || {
        let length = rest.len() - Any::from_der(rest).ok()?.0.len();
        rest.split_off(..length)
    };
    std::iter::from_fn(next).collect()
}

fn sequence(fields: &[&[u8]]) -> Vec<u8> {
    Sequence::new(fields.concat().into()).to_der_vec().unwrap()
}

/// A certificate with its intermediates, and the key with which it signs, in DER.
pub(super) struct Shown {
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: Vec<u8>,
}

impl Shown {
    fn with_other_key(self) -> Self {
        Self {
            key: KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap().serialize_der(),
            ..self
        }
    }

    fn through(mut self, intermediates: &[&Party]) -> Self {
        self.chain.extend(intermediates.iter().map(|it| it.certificate.der().clone()));
        self
    }

    fn resolver(&self) -> Arc<SingleCertAndKey> {
        let key = any_supported_type(&self.key.clone().try_into().unwrap()).unwrap();
        Arc::new(CertifiedKey::new(self.chain.clone(), key).into())
    }

    /// Returns whether a machine with these files sends its request to join to a server that shows this.
    fn is_joined(&self, dir: &TempDir) -> bool {
        let config = ServerConfig::builder_with_provider(etcd_base::tls::provider());
        let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let tls = ServerConnection::new(config.with_cert_resolver(self.resolver()).into());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let flags = format!("-c 0 -s 0 {FOR_PEERS} --join {}", listener.local_addr().unwrap());
        let _joining = Server::launch(&mut command(dir, &flags));
        let (socket, _) = listener.accept().unwrap();
        socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        StreamOwned::new(tls.unwrap(), socket).read_exact(&mut [0]).is_ok()
    }

    fn config(&self, version: &'static SupportedProtocolVersion, ca: &Party) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(ca.certificate.der().clone()).unwrap();
        let config = ClientConfig::builder_with_provider(etcd_base::tls::provider())
            .with_protocol_versions(&[version])
            .unwrap()
            .with_root_certificates(roots)
            .with_client_cert_resolver(self.resolver());
        config.into()
    }

    /// Returns whether a machine with a certificate of `ca` serves this client. Both versions of TLS must agree.
    pub(super) fn is_served(&self, server: &Server, ca: &Party) -> bool {
        let [older, newer] = [&TLS12, &TLS13].map(|version| {
            let tls =
                ClientConnection::new(self.config(version, ca), "127.0.0.1".try_into().unwrap());
            let socket = TcpStream::connect(server.url.trim_start_matches("https://")).unwrap();
            socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
            let mut stream = StreamOwned::new(tls.unwrap(), socket);
            let sent = stream.write_all(b"GET /version HTTP/1.0\r\n\r\n");
            sent.and_then(|()| stream.read_exact(&mut [0])).is_ok()
        });
        assert_eq!(older, newer);
        newer
    }
}

/// Connects to a peer port with a certificate that no machine would start with.
#[derive(Debug)]
struct Dialer(Arc<ClientConfig>);

impl Connect for Dialer {
    fn connect<'a>(&'a self, address: &'a str, _name: Option<&'a str>) -> Connecting<'a> {
        Box::pin(async move {
            let socket = tokio::net::TcpStream::connect(address).await?;
            let tls = TlsConnector::from(Arc::clone(&self.0));
            Ok(Box::new(tls.connect("127.0.0.1".try_into().unwrap(), socket).await?) as _)
        })
    }
}

pub(super) fn start(dir: &TempDir, flags: &str) -> Server {
    Server::start_command(&mut command(dir, &format!("-c 0 -s 0 {flags}")))
}

#[test]
fn version_1_needs_a_valid_issuer_key_and_date() {
    let [ca, expired, unknown] = [VALID, EXPIRED, VALID].map(Party::authority);
    let no_ca = ca.issue(VALID);
    let dir = ca.issue(VALID).files(&[&expired, &no_ca, &ca]);
    assert!(!ca.issue_v1(VALID).is_served(&start(&dir, OWN), &ca));
    let mut server = start(&dir, OF_ETCD);
    assert!(server.startup_log.iter().any(|line| line.contains("X.509 v1 are accepted")));
    assert!(ca.issue_v1(VALID).is_served(&server, &ca));
    assert!(!ca.issue_v1(VALID).with_other_key().is_served(&server, &ca));
    for issuer in [&expired, &unknown, &no_ca] {
        assert!(!issuer.issue_v1(VALID).is_served(&server, &ca));
    }
    for dates in [EXPIRED, EARLY] {
        assert!(!ca.issue_v1(dates).is_served(&server, &ca));
    }
    let advice = server.wait_for_log("has expired");
    assert!(advice.ends_with("of a CA in --trusted-ca-file"), "{advice}");
}

#[test]
fn version_1_may_have_intermediates() {
    let [ca, last, unknown] = [VALID, LAST_CA, VALID].map(Party::authority);
    let dir = ca.issue(VALID).files(&[&ca, &last]);
    fs::write(dir.path().join("list"), ca.revocation_list().pem().unwrap()).unwrap();
    let server = start(&dir, &format!("{OF_ETCD} --client-crl-file list"));
    let is_served = |issuer: &Party, between: &[&Party]| {
        issuer.issue_v1(VALID).through(between).is_served(&server, &ca)
    };
    let (upper, final_one) = (ca.intermediate(VALID), ca.intermediate(LAST_CA));
    let (lower, too_low) = (upper.intermediate(VALID), final_one.intermediate(VALID));
    assert!(is_served(&final_one, &[&final_one]));
    assert!(is_served(&lower, &[&lower, &upper]) && is_served(&lower, &[&ca, &upper, &lower]));
    assert!(!is_served(&lower, &[&lower]) && !is_served(&lower, &[&upper]));
    assert!(!is_served(&too_low, &[&too_low, &final_one]));
    assert!(!is_served(&unknown, &[&unknown; 9]));
    assert!(!upper.issue_v1(EXPIRED).through(&[&upper]).is_served(&server, &ca));

    let signs_no_certificates: Change = |it| it.key_usages = vec![KeyUsagePurpose::CrlSign];
    let for_some_names: Change = |it| {
        let permitted_subtrees = vec![GeneralSubtree::DnsName("example".to_owned())];
        it.name_constraints =
            Some(NameConstraints { permitted_subtrees, excluded_subtrees: vec![] });
    };
    let with_unknown_rule: Change = |it| {
        it.custom_extensions = vec![CustomExtension::from_oid_content(&[2, 999], vec![5, 0])];
        it.custom_extensions[0].set_criticality(true);
    };
    let changes = [
        EXPIRED,
        EARLY,
        LISTED,
        FOR_SERVERS,
        NO_CA,
        signs_no_certificates,
        for_some_names,
        with_unknown_rule,
    ];
    let unfit = changes.map(|change| ca.intermediate(change));
    let of_others = [&unknown, &last].map(|issuer| issuer.intermediate(VALID));
    for (at, issuer) in unfit.iter().chain(&of_others).enumerate() {
        assert!(!is_served(issuer, &[issuer]), "intermediate {at}");
    }

    // Only in the file of CAs does version 1 count as a CA.
    let client = ca.issue(VALID);
    let mut of_client = client.issue_v1(VALID);
    of_client.chain.extend(ca.sign_as_v1(&client).chain);
    assert!(!of_client.is_served(&server, &ca));
}

#[test]
fn version_1_is_no_machine() {
    let ca = Party::authority(VALID);
    let dir = ca.issue(VALID).files(&[&ca]);
    let server = start(&dir, FOR_PEERS);
    let cluster = ClusterId(u64::from_str_radix(server.cluster(), 16).unwrap());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let ask = |own: Shown| {
        let dialer = Arc::new(Dialer(own.config(&TLS13, &ca)));
        let peers = Peers::new(NodeId::random(), cluster, dialer);
        let address = server.peer_url.trim_start_matches("https://");
        runtime.block_on(peers.ask_at(address, &Request::Process, WAIT_TIMEOUT))
    };
    ask(ca.issue(VALID).shown()).unwrap();
    let refused = ask(ca.issue_v1(VALID));
    let Err(CallError::Refused { refusal: PeerRefusal::Impossible(why), .. }) = refused else {
        panic!("{refused:?}");
    };
    assert_eq!(why, "its certificate is for clients only");
}

#[test]
fn certificate_of_a_ca_is_a_client_only_if_it_is_in_the_file() {
    let [ca, expired, for_servers, unknown] =
        [VALID, EXPIRED, FOR_SERVERS, VALID].map(Party::authority);
    let dir = ca.issue(VALID).files(&[&ca, &expired, &for_servers]);
    assert!(!ca.shown().is_served(&start(&dir, OWN), &ca));
    let server = start(&dir, OF_ETCD);
    assert!(ca.shown().is_served(&server, &ca));
    assert!(!ca.shown().with_other_key().is_served(&server, &ca));
    for refused in [expired, for_servers, unknown] {
        assert!(!refused.shown().is_served(&server, &ca));
    }
}

#[test]
fn revocation_list_in_der_or_pem_applies_to_both_versions() {
    let ca = Party::authority(VALID);
    let (dir, list) = (ca.issue(VALID).files(&[&ca]), ca.revocation_list());
    for bytes in [list.pem().unwrap().into_bytes(), list.der().to_vec()] {
        fs::write(dir.path().join("list"), bytes).unwrap();
        let server = start(&dir, &format!("{OF_ETCD} --client-crl-file list"));
        for (change, is_served) in [(VALID, true), (LISTED, false), (EXPIRED, false)] {
            assert_eq!(ca.issue(change).shown().is_served(&server, &ca), is_served);
            assert_eq!(ca.issue_v1(change).is_served(&server, &ca), is_served);
        }
    }
    // As in etcd, only the serial numbers of a list in DER count: it can lock out, but let no one in.
    let unknown = Party::authority(VALID);
    fs::write(dir.path().join("list"), unknown.revocation_list().der()).unwrap();
    let server = start(&dir, &format!("{OF_ETCD} --client-crl-file list"));
    let clients = [ca.issue(VALID), ca.issue(LISTED), unknown.issue(VALID)];
    assert_eq!(clients.map(|it| it.shown().is_served(&server, &ca)), [true, false, false]);
    drop(server);
    let mut own = command(&dir, &format!("-c 0 -s 0 {OWN} --client-crl list"));
    Server::launch(&mut own).wait_for_log("no revocation list in the file");
    // A second list must not be overlooked.
    fs::write(dir.path().join("list"), list.der().repeat(2)).unwrap();
    let mut both = command(&dir, &format!("-c 0 -s 0 {OF_ETCD} --client-crl-file list"));
    Server::launch(&mut both).wait_for_log("invalid revocation list");
}

#[test]
fn trusted_certificate_that_is_no_ca_issues_none() {
    let [ca, self_signed] = [VALID, NO_CA].map(Party::authority);
    let leaf = ca.issue(VALID);
    let dir = ca.issue(VALID).files(&[&leaf, &self_signed]);
    for flags in [OWN, OF_ETCD] {
        let mut server = start(&dir, flags);
        assert!(self_signed.shown().is_served(&server, &ca));
        assert_eq!(leaf.shown().is_served(&server, &ca), flags == OF_ETCD);
        for issuer in [&leaf, &self_signed] {
            assert!(!issuer.issue(VALID).shown().is_served(&server, &ca));
            let between = issuer.intermediate(VALID);
            assert!(!between.issue(VALID).shown().through(&[&between]).is_served(&server, &ca));
        }
        assert!(server.startup_log.iter().any(|line| line.contains(r#""CN=alice" is no CA"#)));
        server.wait_for_log("EndEntityUsedAsCa");
    }
}

/// Release 0.9.0 accepts it, so a cluster may depend on it.
#[test]
fn ca_without_its_mark_still_issues() {
    let ca = Party::authority(NO_CA);
    let dir = ca.issue(VALID).files(&[&ca]);
    let server = start(&dir, OWN);
    assert!(ca.issue(VALID).shown().is_served(&server, &ca));
    assert!(server.startup_log.iter().any(|line| line.contains("is no CA, but counts as one")));

    let root = Party::authority(|it| (it.is_ca, it.subject_alt_names) = (IsCa::NoCa, Vec::new()));
    let of_client = Party::authority(|it| {
        (it.is_ca, it.subject_alt_names) = (IsCa::NoCa, Vec::new());
        it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    });
    let dir = ca.files(&[&ca, &root, &of_client]);
    let server = start(&dir, OWN);
    assert!(root.issue(VALID).shown().is_served(&server, &ca));
    assert!(!of_client.issue(VALID).shown().is_served(&server, &ca));
    assert!(ca.shown().is_served(&server, &ca));
    assert!(!ca.issue(VALID).shown().is_served(&server, &ca));
}

#[test]
fn expired_ca_stays_trusted_with_a_warning() {
    let ca = Party::authority(EXPIRED);
    let dir = ca.issue(VALID).files(&[&ca]);
    let server = start(&dir, OWN);
    assert!(ca.issue(VALID).shown().is_served(&server, &ca));
    let mut log = server.startup_log.clone();
    eventually("the machine warns", || {
        log.extend(server.new_log_lines());
        log.iter()
            .any(|it| it.contains("WARN TLS for clients: a CA in trusted expired at 2001-01-01"))
    });
}

#[test]
fn certificate_of_a_ca_is_a_server_only_if_it_is_in_the_file() {
    let [ca, expired, unknown] = [VALID, EXPIRED, VALID].map(Party::authority);
    let is_joined = |shown: Shown| shown.is_joined(&ca.files(&[&ca, &expired]));
    assert!(is_joined(ca.shown()));
    for refused in [ca.shown().with_other_key(), expired.shown(), unknown.shown()] {
        assert!(!is_joined(refused));
    }
}

#[test]
fn members_share_one_self_signed_certificate() {
    let (only, ports) = (Party::authority(VALID), [(); 2].map(|()| kept_port()));
    let dir = only.files(&[&only]);
    let list = format!("a=https://127.0.0.1:{},b=https://127.0.0.1:{}", ports[0], ports[1]);
    let [a, b] = start_all([("a", ports[0]), ("b", ports[1])].map(|(name, port)| {
        command(&dir, &format!("--name {name} -c 0 -s {port} {FOR_PEERS} --initial-cluster {list}"))
    }));
    assert_eq!(b.put("/v1/keys/a", &[("value", "one")]).status, 200);
    assert!(a.get("/v1/keys/a").body.contains("one"));
    assert!(a.startup_log.iter().all(|line| !line.contains("would refuse")));
}

#[test]
fn machine_warns_if_others_would_refuse_its_certificate() {
    let [ca, unknown] = [VALID; 2].map(Party::authority);
    let own_flags = "--server-cert port.crt --server-key port.key --server-ca-file trusted";
    for (own, flags, cause) in [
        (&unknown.issue(VALID), FOR_PEERS.to_owned(), "--peer-cert-file: invalid"),
        (&unknown, FOR_PEERS.to_owned(), "--peer-cert-file: invalid"),
        (&ca.issue(FOR_SERVERS), FOR_PEERS.to_owned(), "client authentication"),
        (
            &ca,
            format!("{FOR_PEERS} --advertise-peer localhost:{}", kept_port()),
            "not valid for name",
        ),
        (&ca, format!("{FOR_PEERS} --peer-cert-allowed-cn other"), "--peer-cert-allowed-cn"),
        (&ca, own_flags.to_owned(), "--server-cert: invalid"),
    ] {
        let dir = own.files(&[&ca]);
        let mut server = Server::launch(&mut command(&dir, &format!("-c 0 -s 0 {flags}")));
        let warning = server.wait_for_log("would refuse");
        assert!(warning.contains(cause), "{warning}");
    }
}
