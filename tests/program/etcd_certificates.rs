//! The certificates of an etcd cluster, with etcd's flags.

use std::process::Command;

use rcgen::ExtendedKeyUsagePurpose::ClientAuth;
use tempfile::TempDir;

use crate::program::etcd_settings::{READY, client_addresses, command, start_all};
use crate::support::certs::{Ca, CertSpec, Signed};
use crate::support::port::kept_port;
use crate::support::{Server, WAIT_TIMEOUT, etcd, eventually};

/// One CA for members and clients, whose certificates name no machine: as kubeadm makes them.
struct Deployment {
    dir: TempDir,
    ca: Ca,
    peers: [String; 3],
    client: Signed,
}

impl Deployment {
    fn new() -> Self {
        let (dir, ca) = (TempDir::new().unwrap(), Ca::new());
        let spec = CertSpec { name: "root", usages: &[ClientAuth], ..CertSpec::default() };
        let peers = [(); 3].map(|()| format!("https://127.0.0.1:{}", kept_port()));
        Self { client: ca.sign("client", &spec), dir, ca, peers }
    }

    fn certificate(&self, name: &str) -> Signed {
        self.ca.sign(name, &CertSpec { name, ..CertSpec::default() })
    }

    /// Returns the command of kubeadm's manifest for a member. Each joins the ones before it.
    fn member(&self, me: usize, own: &Signed, more: &str) -> Command {
        let list: Vec<_> = (0..=me).map(|at| format!("cp{at}={}", self.peers[at])).collect();
        let (list, state) = (list.join(","), if me == 0 { "new" } else { "existing" });
        let (ca, peer, client) = (self.ca.file(), &self.peers[me], kept_port());
        let (ca, cert, key) = (ca.display(), own.cert.display(), own.key.display());
        let line = format!(
            "--advertise-client-urls=https://127.0.0.1:{client} --cert-file={cert} \
             --client-cert-auth=true --data-dir=cp{me} --feature-gates=InitialCorruptCheck=true \
             --initial-advertise-peer-urls={peer} --initial-cluster={list} \
             --initial-cluster-state={state} --key-file={key} \
             --listen-client-urls=https://127.0.0.1:0,https://127.0.0.1:{client} \
             --listen-metrics-urls=http://127.0.0.1:0 --listen-peer-urls={peer} --name=cp{me} \
             --peer-cert-file={cert} --peer-client-cert-auth=true --peer-key-file={key} \
             --peer-trusted-ca-file={ca} --snapshot-count=10000 --trusted-ca-file={ca} \
             --watch-progress-notify-interval=5s {more}"
        );
        command(&self.dir, &line)
    }

    fn start(&self, me: usize, more: &str) -> Server {
        let own = self.certificate(&format!("cp{me}"));
        let [mut server] = start_all([self.member(me, &own, more)]);
        server.trust = Some(self.ca.trust(Some(&self.client)));
        server
    }

    /// Returns why the first member refuses a second one with a certificate.
    fn refusal(&self, own: &Signed) -> String {
        Server::launch(&mut self.member(1, own, "")).wait_for_log("etcd: cannot join")
    }

    fn enable_authentication(&self) {
        let password = self.dir.path().join("password");
        std::fs::write(&password, "secret").unwrap();
        for args in [&["user", "add", "root"][..], &["auth", "enable"]] {
            let mut command = etcd(args);
            command.arg("-d").arg(self.dir.path().join("cp0"));
            let output = command.stdin(std::fs::File::open(&password).unwrap()).output().unwrap();
            assert!(output.status.success(), "{output:?}");
        }
    }
}

fn has_logged(server: &Server, text: &str) -> bool {
    server.startup_log.iter().any(|line| line.contains(text))
}

#[test]
fn members_of_kubeadm_form_a_cluster() {
    let deployment = Deployment::new();
    let mut servers = [0, 1, 2].map(|me| deployment.start(me, ""));
    assert!(has_logged(&servers[0], "WARN any server certificate of --peer-trusted-ca-file"));
    deployment.enable_authentication();
    assert_eq!(servers[1].put("/v1/keys/a", &[("value", "one")]).status, 200);
    assert!(servers[2].get("/v1/history/a").body.contains(r#""by":"root""#));
    servers[2].trust = Some(deployment.ca.trust(None));
    assert!(servers[2].try_get("/version").is_none());
}

#[test]
fn client_cannot_pose_as_a_member() {
    let deployment = Deployment::new();
    let _first = deployment.start(0, "");
    let error = deployment.refusal(&deployment.client);
    assert!(error.contains("its certificate is for clients only"), "{error}");
}

#[test]
fn only_allowed_names_are_members() {
    let allowed = "--peer-cert-allowed-cn=cp0,cp1 --peer-cert-allowed-hostname=127.0.0.1";
    let deployment = Deployment::new();
    let first = deployment.start(0, allowed);
    assert!(!has_logged(&first, "WARN any server certificate"));
    let error = deployment.refusal(&deployment.certificate("web"));
    assert!(error.contains("--peer-cert-allowed-cn"), "{error}");
    let spec = CertSpec { name: "cp1", address: "127.0.0.2", ..CertSpec::default() };
    let error = deployment.refusal(&deployment.ca.sign("elsewhere", &spec));
    assert!(error.contains("--peer-cert-allowed-hostname"), "{error}");
    deployment.start(1, allowed);
}

#[test]
fn last_of_several_common_names_counts() {
    let deployment = Deployment::new();
    let named = |name, second| {
        let spec = CertSpec { name, second_name: Some(second), ..CertSpec::default() };
        deployment.ca.sign(&format!("{name}-{second}"), &spec)
    };
    let mut server = deployment.start(0, "--peer-cert-allowed-cn=cp0,cp1");
    let error = deployment.refusal(&named("cp1", "web"));
    assert!(error.contains("--peer-cert-allowed-cn"), "{error}");
    let _second = start_all([deployment.member(1, &named("web", "cp1"), "")]);

    deployment.enable_authentication();
    assert_eq!(server.post("/v1/auth/users/alice", &[]).status, 200);
    server.trust = Some(deployment.ca.trust(Some(&named("root", "alice"))));
    let account = server.get("/v1/auth/whoami").body;
    assert!(account.contains(r#""user":"alice""#), "{account}");
}

#[test]
fn certificate_is_no_user_without_client_cert_auth_and_http_is_plain() {
    let deployment = Deployment::new();
    let more = "--client-cert-auth=false --listen-client-http-urls=http://127.0.0.1:0";
    let mut server = deployment.start(0, more);
    deployment.enable_authentication();
    assert_eq!(server.get("/v1/keys/a").status, 401);
    assert!(has_logged(&server, "use neither TLS nor certificates"));
    server.url = format!("http://{}", client_addresses(&server)[2]);
    assert_eq!(server.get("/v1/keys/a").status, 401);
}

#[test]
fn automatic_peer_certificates_need_no_secret_only_beside_initial_cluster() {
    let (dir, ports) = (TempDir::new().unwrap(), [(); 2].map(|()| kept_port()));
    let list = format!("a=https://127.0.0.1:{},b=https://127.0.0.1:{}", ports[0], ports[1]);
    let servers = start_all([("a", ports[0]), ("b", ports[1])].map(|(name, port)| {
        let line = format!("--name {name} -c 0 -s {port} --peer-auto-tls --initial-cluster {list}");
        command(&dir, &line)
    }));
    assert!(has_logged(&servers[0], "does not authenticate") && has_logged(&servers[1], READY));
    assert_eq!(servers[1].put("/v1/keys/a", &[("value", "one")]).status, 200);

    let line = format!("-c 0 -s 0 --peer-auto-tls -C 127.0.0.1:{}", ports[0]);
    let error = Server::launch(&mut command(&dir, &line)).wait_for_log("etcd: ");
    assert!(error.contains("requires --cluster-secret"), "{error}");
}

#[test]
fn member_of_etcd_at_the_peer_port_is_logged() {
    let deployment = Deployment::new();
    let mut with_tls = deployment.start(0, "");
    with_tls.trust = Some(deployment.ca.trust(Some(&deployment.certificate("cp1"))));
    let [a, b, c] = [(); 3].map(|()| format!("http://127.0.0.1:{}", kept_port()));
    let [running, waiting] = [
        format!("-c 0 --name a --listen-peer-urls {a}"),
        format!("-c 0 --name b --listen-peer-urls {b} --initial-cluster b={b},c={c}"),
    ]
    .map(|line| Server::launch(&mut command(&deployment.dir, &line)));
    for (mut server, url) in [(with_tls, &deployment.peers[0]), (running, &a), (waiting, &b)] {
        server.url.clone_from(url);
        eventually("the warning", || {
            assert!(server.try_get("/raft/stream/message/1").is_none_or(|it| it.status == 404));
            server.new_log_lines().iter().any(|line| line.contains("cannot be one cluster"))
        });
    }
}

/// Kubespray sets only variables, and uses one certificate for both ports.
#[test]
fn members_of_kubespray_form_a_cluster() {
    let deployment = Deployment::new();
    let list = [0, 1, 2].map(|at| format!("etcd{at}={}", deployment.peers[at])).join(",");
    let mut servers = start_all([0, 1, 2].map(|me| {
        let (own, peer) = (deployment.certificate(&format!("member{me}")), &deployment.peers[me]);
        let client = format!("https://127.0.0.1:{}", kept_port());
        let settings = format!(
            "NAME=etcd{me} DATA_DIR=data{me} INITIAL_CLUSTER={list} INITIAL_CLUSTER_STATE=new \
             INITIAL_CLUSTER_TOKEN=token LISTEN_PEER_URLS={peer} INITIAL_ADVERTISE_PEER_URLS={peer} \
             LISTEN_CLIENT_URLS={client},https://127.0.0.1:0 ADVERTISE_CLIENT_URLS={client} \
             CLIENT_CERT_AUTH=true PEER_CLIENT_CERT_AUTH=True ELECTION_TIMEOUT=5000 \
             HEARTBEAT_INTERVAL=250 AUTO_COMPACTION_RETENTION=8 SNAPSHOT_COUNT=10000 METRICS=basic \
             PROXY=off"
        );
        let mut command = command(&deployment.dir, "");
        for (name, value) in settings.split(' ').map(|it| it.split_once('=').unwrap()) {
            command.env(format!("ETCD_{name}"), value);
        }
        for (name, file) in [("TRUSTED_CA", deployment.ca.file()), ("CERT", own.cert), ("KEY", own.key)] {
            command.env(format!("ETCD_{name}_FILE"), &file).env(format!("ETCD_PEER_{name}_FILE"), &file);
        }
        command
    }));
    for server in &mut servers {
        server.trust = Some(deployment.ca.trust(Some(&deployment.client)));
    }
    assert_eq!(servers[1].put("/v1/keys/a", &[("value", "one")]).status, 200);
    assert!(servers[2].get("/v1/keys/a").body.contains("one"));
}

#[test]
fn root_without_a_password_authenticates_with_its_certificate() {
    let deployment = Deployment::new();
    let mut server = deployment.start(0, "");
    for (method, request) in [
        ("user/add", r#"{"name":"root","options":{"no_password":true}}"#),
        ("user/grant", r#"{"user":"root","role":"root"}"#),
        ("enable", "{}"),
        ("user/list", "{}"),
    ] {
        let call = server.agent(WAIT_TIMEOUT).post(format!("{}/v3/auth/{method}", server.url));
        assert_eq!(call.send(request).unwrap().status(), 200, "{method}");
    }
    assert_eq!(server.put("/v1/keys/a", &[("value", "one")]).status, 200);
    server.trust = Some(deployment.ca.trust(Some(&deployment.certificate("web"))));
    assert!(matches!(server.get("/v1/keys/a").status, 401 | 403));
}
