//! P-521, and P-256 with SHA-512, as OpenSSL makes them. The feature `aws-lc-rs` accepts them; without it, errors name it.

use std::fs;
use std::process::Command;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tempfile::TempDir;

use super::etcd_settings::command;
use super::unusual_certificates::{FOR_PEERS, OF_ETCD, OWN, Party, Shown, VALID, start};
use crate::support::Server;
use crate::support::require::{CURL, Tool, probe, require};

static OPENSSL: Tool<()> = Tool::new("openssl", || probe("openssl version"));

/// The curve of a CA, that of its clients, and the hash with which it signs.
#[derive(Clone, Copy, Debug)]
struct Kind(&'static str, &'static str, &'static str);

const ALL_P521: Kind = Kind("P-521", "P-521", "sha512");
const ISSUER_P521: Kind = Kind("P-521", "P-256", "sha256");
const LONG_HASH: Kind = Kind("P-256", "P-256", "sha512");

/// The flags of `openssl x509` for a valid certificate. Without extensions, OpenSSL 3.0 makes version 1.
const VERSION_1: &str = "-days 2";
const VERSION_3: &str = "-days 2 -extfile extensions";

/// A CA of OpenSSL, in a directory with the files of a port that trusts it. All have the same name.
struct Authority {
    dir: TempDir,
    kind: Kind,
}

impl Authority {
    /// The certificate of the port is from `of_port`.
    fn new(kind: Kind, of_port: &Party) -> Self {
        let new = Self { dir: of_port.issue(VALID).files(&[]), kind };
        fs::write(new.dir.path().join("extensions"), "subjectAltName = IP:127.0.0.1").unwrap();
        new.openssl(&format!("req -x509 {} -subj /CN=ca -keyout ca.key -out trusted", key(kind.0)));
        new
    }

    fn openssl(&self, line: &str) {
        let output = Command::new("openssl").args(line.split(' ')).current_dir(&self.dir).output();
        assert!(output.as_ref().unwrap().status.success(), "{line}: {output:?}");
    }

    /// Writes `NAME.crt` and `NAME.key`.
    fn issue(&self, name: &str, flags: &str) -> Shown {
        let Kind(_, curve, hash) = self.kind;
        self.openssl(&format!(
            "req {} -subj /CN={name} -keyout {name}.key -out request",
            key(curve)
        ));
        self.openssl(&format!(
            "x509 -req -in request -CA trusted -CAkey ca.key -set_serial 1 -{hash} -out {name}.crt {flags}"
        ));
        let file = |ending| self.dir.path().join(name).with_extension(ending);
        Shown {
            chain: vec![CertificateDer::from_pem_file(file("crt")).unwrap()],
            key: PrivateKeyDer::from_pem_file(file("key")).unwrap().secret_der().to_vec(),
        }
    }

    /// Returns whether curl is served with the files of a name.
    fn serves_curl(&self, server: &Server, name: &str) -> bool {
        let line =
            format!("-sfk --noproxy * --cert {name}.crt --key {name}.key {}/version", server.url);
        require(&CURL);
        let output = Command::new("curl").args(line.split(' ')).current_dir(&self.dir).output();
        output.unwrap().status.success()
    }
}

/// Returns the flags of `openssl req` for a new key.
fn key(curve: &str) -> String {
    format!("-newkey ec -pkeyopt ec_paramgen_curve:{curve} -nodes")
}

#[cfg(feature = "aws-lc-rs")]
mod with_the_feature {
    use std::time::{Duration, SystemTime};

    use super::*;
    use crate::program::etcd_settings::start_all;
    use crate::support::eventually;
    use crate::support::port::kept_port;

    #[test]
    #[ignore = "aws_lc: needs OpenSSL and curl"]
    fn client_needs_a_valid_issuer_key_and_date() {
        require(&OPENSSL);
        let of_port = Party::authority(VALID);
        for kind in [ALL_P521, ISSUER_P521, LONG_HASH] {
            let [ca, unknown] = [kind; 2].map(|kind| Authority::new(kind, &of_port));
            for (flags, version) in [(OWN, VERSION_3), (OF_ETCD, VERSION_3), (OF_ETCD, VERSION_1)] {
                let expired = ca.issue("expired", &version.replace("-days 2", "-days 0"));
                let expiry = SystemTime::now() + Duration::from_secs(1);
                let (valid, foreign) =
                    (ca.issue("alice", version), unknown.issue("alice", version));
                let mut server = start(&ca.dir, flags);
                assert!(valid.is_served(&server, &of_port), "{kind:?} {flags} {version}");
                assert!(ca.serves_curl(&server, "alice"));
                assert!(!foreign.is_served(&server, &of_port));
                assert!(!Shown { key: foreign.key, ..valid }.is_served(&server, &of_port));
                eventually("the certificate has expired", || SystemTime::now() > expiry);
                assert!(!expired.is_served(&server, &of_port));
                server.wait_for_log("the client's certificate has expired");
            }
        }
    }

    #[test]
    #[ignore = "aws_lc: needs OpenSSL"]
    fn members_form_a_cluster() {
        require(&OPENSSL);
        let ca = Authority::new(ALL_P521, &Party::authority(VALID));
        ca.issue("port", VERSION_3);
        let ports = [(); 2].map(|()| kept_port());
        let list = format!("a=https://127.0.0.1:{},b=https://127.0.0.1:{}", ports[0], ports[1]);
        let [a, b] = start_all([("a", ports[0]), ("b", ports[1])].map(|(name, port)| {
            let line = format!("--name {name} -c 0 -s {port} {FOR_PEERS} --initial-cluster {list}");
            command(&ca.dir, &line)
        }));
        assert_eq!(b.put("/v1/keys/a", &[("value", "one")]).status, 200);
        assert!(a.get("/v1/keys/a").body.contains("one"));
    }
}

#[cfg(not(feature = "aws-lc-rs"))]
mod without_the_feature {
    use super::*;

    const REMEDY: &str = "a build with --features aws-lc-rs";

    #[test]
    #[ignore = "slow_machine: needs OpenSSL and curl"]
    fn refusal_of_a_client_names_it() {
        require(&OPENSSL);
        let of_port = Party::authority(VALID);
        for (kind, flags, version) in [
            (ALL_P521, OWN, VERSION_3),
            (ISSUER_P521, OWN, VERSION_3),
            (ISSUER_P521, OF_ETCD, VERSION_1),
            (LONG_HASH, OF_ETCD, VERSION_3),
            (LONG_HASH, OF_ETCD, VERSION_1),
        ] {
            let ca = Authority::new(kind, &of_port);
            ca.issue("alice", version);
            let mut server = start(&ca.dir, flags);
            assert!(!ca.serves_curl(&server, "alice"));
            let refusal = server.wait_for_log("refused TLS handshake");
            assert!(refusal.ends_with(REMEDY), "{kind:?} {version}: {refusal}");
        }
    }

    #[test]
    #[ignore = "slow_machine: needs OpenSSL"]
    fn start_with_such_a_certificate_names_it() {
        require(&OPENSSL);
        for (kind, cause) in [(ALL_P521, "unsupported key"), (LONG_HASH, "would refuse")] {
            let ca = Authority::new(kind, &Party::authority(VALID));
            ca.issue("port", VERSION_3);
            let mut command = command(&ca.dir, &format!("-c 0 -s 0 {FOR_PEERS}"));
            let line = Server::launch(&mut command).wait_for_log(cause);
            assert!(line.contains(REMEDY), "{line}");
        }
    }
}
