//! TLS between machines: which certificates are accepted, the errors for the others, and the
//! migration of a cluster to TLS under load.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use etcd_base::tls::{PeerCheck, Purpose, ReloadableTls, TlsFiles};
use etcd_cluster::peers::{Peers, Request, Sockets};
use etcd_log::{LogFormat, Machine, NodeId, Term, Vote};
use tokio::io::AsyncReadExt as _;

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use tempfile::TempDir;

use crate::cluster::cluster_faults::{
    FAULTS, Fault, SMALL, Target, assert_linearizable_while, inject_all,
};
use crate::support::certs::{Ca, CertSpec, Signed};
use crate::support::cluster::Cluster;
use crate::support::timeout;
use crate::support::{Server, WAIT_TIMEOUT, agent, etcd, eventually};

/// The certificates of the machines, starting with `node1`.
fn machines(ca: &Ca, count: u64) -> Vec<Signed> {
    let sign = |number: u64| {
        let name = format!("node{number}");
        let uri = format!("etcd:{name}");
        let spec = CertSpec { name: &name, uri: Some(&uri), serial: number, ..CertSpec::default() };
        ca.sign(&name, &spec)
    };
    (1..=count).map(sign).collect()
}

fn args(own: &Signed, ca: &Path) -> Vec<String> {
    let file = |path: &Path| path.to_str().unwrap().to_owned();
    let (cert, key) = (file(&own.cert), file(&own.key));
    ["-serverCert", &cert, "-serverKey", &key, "-serverCAFile", &file(ca)]
        .map(str::to_owned)
        .to_vec()
}

/// The same, and clients must present certificates of the same CA.
fn with_clients(own: &Signed, ca: &Path) -> Vec<String> {
    let path = |path: &Path| path.to_str().unwrap().to_owned();
    let mut all = args(own, ca);
    all.extend(["--client-cert".to_owned(), path(&own.cert)]);
    all.extend(["--client-key".to_owned(), path(&own.key)]);
    all.extend(["--client-ca-file".to_owned(), path(ca)]);
    all
}

/// Starts three machines with certificates of their names.
fn start_named(ca: &Path, certs: &[Signed]) -> Cluster {
    let (certs, ca) = (certs.to_vec(), ca.to_owned());
    Cluster::start_each(3, move |at| args(&certs[at], &ca), None)
}

/// The same, and clients must present certificates of the same CA.
fn start_with_clients(ca: &Ca, certs: &[Signed]) -> Cluster {
    let alice = alice(ca);
    let (certs, file) = (certs.to_vec(), ca.file());
    let own = move |at: usize| with_clients(&certs[at], &file);
    Cluster::start_each(3, own, Some(ca.trust(Some(&alice))))
}

/// The certificate of a client.
fn alice(ca: &Ca) -> Signed {
    ca.sign("alice", &CertSpec { name: "alice", ..CertSpec::default() })
}

/// Tries to join with these arguments. Returns the exit status, if it ended, and the log.
fn join(cluster: &Cluster, name: &str, args: &[String]) -> (Option<i32>, String) {
    let through = cluster.server(0).peer_url.split_once("://").unwrap().1.to_owned();
    let dir = TempDir::new().unwrap();
    let mut command = etcd(&["-c", "0", "-s", "0", "-n", name, "-C", &through]);
    let mut server = Server::launch(command.arg("-d").arg(dir.path()).args(args));
    let mut logged = Vec::new();
    eventually("the machine joins or logs the reason", || {
        logged.extend(server.new_log_lines());
        let all = logged.join("\n");
        server.has_ended()
            || all.contains(" ready in ")
            || all.contains("cannot join the cluster yet")
    });
    let status = if server.has_ended() {
        logged.extend(server.remaining_log());
        server.wait().code()
    } else {
        None
    };
    (status, logged.join("\n"))
}

/// New machines recognize themselves and each other over TLS, too.
#[test]
fn machines_with_certificates_and_the_same_line_form_one_cluster() {
    let ca = Ca::new();
    let (certs, file) = (machines(&ca, 3), ca.file());
    let mut cluster = Cluster::listed(3);
    cluster.change_own_args(move |at| args(&certs[at], &file));
    (0..3).for_each(|at| cluster.launch(at, &[]));
    (0..3).for_each(|at| cluster.wait(at));
    let list = cluster.list();
    assert_eq!(list.matches("\"peerUrl\":\"https://").count(), 3, "{list}");
}

#[test]
fn machine_needs_a_valid_certificate_with_its_name() {
    let (ca, foreign) = (Ca::new(), Ca::new());
    let (certs, file) = (machines(&ca, 4), ca.file());
    let crl = ca.revoke(&[66]);
    let own = {
        let (certs, file, crl) = (certs.clone(), file.clone(), crl.clone());
        move |at: usize| {
            let mut own = args(&certs[at], &file);
            own.extend(["--server-crl".to_owned(), crl.to_str().unwrap().to_owned()]);
            own
        }
    };
    let cluster = Cluster::start_each(3, own, None);
    let peers = cluster.server(0).get("/v1/leader").body;
    assert!(peers.starts_with("https://"), "{peers}");
    for at in 0..3 {
        cluster.server(at).post("/v1/keys/a", &[("value", &at.to_string())]);
        assert!(cluster.server((at + 1) % 3).get("/v1/keys/a").body.contains(&at.to_string()));
    }
    let node4 = CertSpec { name: "node4", uri: Some("etcd:node4"), ..CertSpec::default() };
    let foreigner = foreign.sign("foreign", &node4);
    let expired = ca.sign("expired", &CertSpec { valid_days: (-9, -1), ..node4.clone() });
    let revoked = ca.sign("revoked", &CertSpec { serial: 66, ..node4.clone() });
    let for_servers = ca.sign("server", &CertSpec { usages: &[ServerAuth], ..node4.clone() });
    let (plain, tls) = (Vec::new(), |own: &Signed| args(own, &file));
    for (what, args, status, why) in [
        ("none", plain, Some(3), "it requires TLS: set --server-cert, --server-key and"),
        ("another's", tls(&certs[1]), Some(3), "its certificate is of node2"),
        ("foreign", tls(&foreigner), None, "UnknownCA"),
        ("expired", tls(&expired), Some(2), "certificate expired at"),
        ("revoked", tls(&revoked), None, "Revoked"),
        ("for servers", tls(&for_servers), None, "UnsupportedCertificate"),
        ("which does not trust", args(&certs[3], &foreign.file()), None, "UnknownIssuer"),
    ] {
        let (ended, printed) = join(&cluster, "node4", &args);
        assert_eq!(ended, status, "{what}: {printed}");
        assert!(printed.contains(why) && !printed.contains(" ready in "), "{what}: {printed}");
    }
    assert_eq!(cluster.server(2).post("/v1/keys/a", &[("value", "still")]).status, 200);
}

/// The tools use TLS, and continue on another machine when one fails.
#[test]
fn tools_use_tls() {
    let ca = Ca::new();
    let (file, alice) = (ca.file(), alice(&ca));
    let mut cluster = start_with_clients(&ca, &machines(&ca, 3));
    let urls: Vec<_> = cluster.running().map(|server| server.url.clone()).collect();
    let path = |path: &Path| path.to_str().unwrap().to_owned();
    let (ca_file, cert, key) = (path(&file), path(&alice.cert), path(&alice.key));
    let trust = ["--ca-file", &ca_file, "--cert-file", &cert, "--key-file", &key];
    let run = |args: &[&str], trust: &[&str]| {
        let output = etcd(args).args(trust).output().unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code(), printed)
    };
    cluster.server(0).post("/v1/keys/a", &[("value", "1")]);
    let list = ["machine", "list", "-u", &urls[1]];
    let (status, printed) = run(&list, &trust);
    assert!(status == Some(0) && printed.matches("https://").count() == 6, "{printed}");
    let (status, printed) = run(&["log", "history", "/a", "-u", &urls[2]], &trust);
    assert!(status == Some(0) && printed.contains("/a"), "{printed}");
    let (status, printed) = run(&list, &[]);
    assert!(printed.contains("name its certificate authority with --ca-file"), "{printed}");
    assert_eq!(status, Some(1));
    for plainly in [&["machine", "list", "-u"][..], &["log", "history", "/a", "-u"]] {
        let plain = urls[1].replace("https://", "http://");
        let (status, printed) = run(plainly, &[&*plain]);
        assert!(status == Some(1) && printed.contains("requires TLS: use https://"), "{printed}");
    }
    let (status, printed) = run(&list, &trust[..2]);
    assert!(status == Some(1) && printed.contains("cannot reach a machine"), "{printed}");
    let (status, printed) = run(&list, &["--ca-file", "nowhere"]);
    assert!(status == Some(2) && printed.contains("nowhere: No such file"), "{printed}");

    let mut tail = etcd(&["log", "tail", "-u", &urls[0], "--json"]);
    let mut tail = tail.args(trust).spawn().unwrap();
    let mut lines = BufReader::new(tail.stdout.take().unwrap()).lines().map(Result::unwrap);
    let has_started = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let server = cluster.server(1);
        let writing = scope.spawn(|| {
            // Writes until the tail has started.
            while !has_started.load(Ordering::Relaxed) {
                server.post("/v1/keys/begun", &[("value", "x")]);
            }
        });
        assert!(lines.next().unwrap().contains("/begun"));
        has_started.store(true, Ordering::Relaxed);
        writing.join().unwrap();
    });
    cluster.kill(0);
    eventually("the other machines accept writes", || {
        cluster.server(1).post("/v1/keys/behind", &[("value", "x")]).status == 200
    });
    assert!(lines.any(|line| line.contains("/behind")));
    tail.kill().unwrap();
    tail.wait().unwrap();
}

/// With the same CA for both ports, any client could otherwise act as a machine.
#[test]
fn client_certificate_does_not_admit_a_machine() {
    let ca = Ca::new();
    let cluster = start_with_clients(&ca, &machines(&ca, 3));
    assert_eq!(cluster.server(1).post("/v1/keys/a", &[("value", "1")]).status, 200);
    let (status, printed) = join(&cluster, "alice", &args(&alice(&ca), &ca.file()));
    assert_eq!(status, Some(3), "{printed}");
    assert!(
        printed.contains("its certificate names no machine, expected the URI etcd:NAME"),
        "{printed}"
    );
}

/// A machine whose certificate has a machine URI rejects certificates without one, unless
/// `--peer-identity=any` is set.
#[test]
fn certificate_without_a_machine_name_needs_peer_identity_any() {
    let ca = Ca::new();
    let file = ca.file();
    let node4 = ca.sign("nameless", &CertSpec { name: "node4", ..CertSpec::default() });
    for (identity, is_accepted) in [(None, false), (Some("strict"), false), (Some("any"), true)] {
        let mut founder = args(&machines(&ca, 1)[0], &file);
        founder.extend(identity.map(|identity| format!("--peer-identity={identity}")));
        let cluster = Cluster::start_each(1, move |_| founder.clone(), None);
        let (status, printed) = join(&cluster, "node4", &args(&node4, &file));
        if is_accepted {
            assert!(status.is_none() && printed.contains(" ready in "), "{identity:?}: {printed}");
            continue;
        }
        assert_eq!(status, Some(3), "{identity:?}: {printed}");
        let why = "its certificate names no machine, expected the URI etcd:NAME";
        assert!(printed.contains(why), "{identity:?}: {printed}");
    }
}

/// Creates a peer client with a certificate and an arbitrary node id.
fn peer_client(ca: &Path, own: &Signed, me: NodeId, cluster: &Cluster) -> Peers {
    let files = TlsFiles {
        cert: own.cert.clone(),
        key: own.key.clone(),
        ca: Some(ca.to_owned()),
        ..TlsFiles::default()
    };
    let tls = ReloadableTls::open(
        files,
        Purpose::Peers { check: PeerCheck::AnyOfAuthority, allow_joining: false },
    )
    .unwrap();
    let of = cluster.server(0).cluster().parse().unwrap();
    let peers = Peers::new(me, of, Arc::new(Sockets::Tls(tls)));
    for at in 0..3 {
        let address = cluster.server(at).peer_url.trim_start_matches("https://");
        peers.learn(NodeId(cluster.id(at)), address);
    }
    peers
}

/// A certificate is only valid for its own machine: not for an unknown node, and not to join with
/// the id of another one.
#[tokio::test]
async fn certificate_is_valid_for_one_machine_only() {
    timeout::begin();
    let ca = Ca::new();
    let (certs, file) = (machines(&ca, 3), ca.file());
    let cluster = start_named(&file, &certs);
    let alice = alice(&ca);
    let aaa =
        ca.sign("aaa", &CertSpec { name: "aaa", uri: Some("etcd:aaa"), ..CertSpec::default() });
    let odd =
        ca.sign("odd", &CertSpec { name: "odd", uri: Some("ETCD:%FF"), ..CertSpec::default() });
    let victim = NodeId(cluster.id(2));
    let peer_url = cluster.server(2).peer_url.clone();
    let timeout = WAIT_TIMEOUT;
    let (unknown, to) = (NodeId(1234), NodeId(cluster.id(1)));
    for (own, me, why) in [
        (&alice, unknown, "its certificate names no machine"),
        (&odd, unknown, "its certificate is of"),
        (&certs[0], unknown, "its certificate is of node1"),
        (&certs[0], victim, "its certificate is of node1"),
        (&aaa, victim, "its certificate is of aaa"),
    ] {
        let peers = peer_client(&file, own, me, &cluster);
        for request in [
            Request::Vote { vote: Vote { term: Term(99), node: me, committed: false }, last: None },
            Request::Propose { commands: Vec::new() },
            Request::Leave { name: "node3".into(), by: None },
            Request::Status,
        ] {
            let refused = peers.ask(to, &request, &[], timeout).await.unwrap_err().to_string();
            assert!(refused.contains(why), "{request:?}: {refused}");
        }
    }
    let machine = Machine {
        name: "aaa".into(),
        node: victim,
        peer_url: peer_url.as_str().into(),
        client_url: "http://h:1".into(),
    };
    let join = Request::Join { machine, log_format: LogFormat::NEWEST };
    let peers = peer_client(&file, &aaa, victim, &cluster);
    for at in 0..2 {
        let to = NodeId(cluster.id(at));
        let refused = peers.ask(to, &join, &[], timeout).await.unwrap_err().to_string();
        assert!(refused.contains("its certificate is of aaa"), "{refused}");
    }
    assert_eq!(cluster.server(2).post("/v1/keys/a", &[("value", "1")]).status, 200);
}

/// A server with a valid certificate of another machine listens at the address of a member. It
/// receives no messages.
#[tokio::test]
async fn impostor_at_the_address_of_a_member_receives_no_messages() {
    timeout::begin();
    let ca = Ca::new();
    let file = ca.file();
    let mut cluster = start_named(&file, &machines(&ca, 3));
    let follower = (cluster.leader() + 1) % 3;
    let address = cluster.server(follower).peer_url.trim_start_matches("https://").to_owned();
    cluster.kill(follower);
    let aaa =
        ca.sign("aaa", &CertSpec { name: "aaa", uri: Some("etcd:aaa"), ..CertSpec::default() });
    let files = TlsFiles { cert: aaa.cert, key: aaa.key, ca: Some(file), ..TlsFiles::default() };
    let tls = ReloadableTls::open(
        files,
        Purpose::Peers { check: PeerCheck::AnyOfAuthority, allow_joining: false },
    )
    .unwrap();
    let listener = tokio::net::TcpListener::bind(&address).await.unwrap();
    for _ in 0..5 {
        let (stream, _) = listener.accept().await.unwrap();
        let Ok((mut stream, _)) = tls.accept(stream).await else { continue };
        let mut received = Vec::new();
        let _ended = stream.read_to_end(&mut received).await;
        assert_eq!(received, b"", "the impostor received nothing");
    }
    let others = cluster.servers.iter().flatten();
    assert!(
        others.clone().all(|server| server.post("/v1/keys/a", &[("value", "1")]).status == 200)
    );
}

/// Machines are killed and paused, with TLS between them. The proxies cannot read the sender of
/// encrypted messages, so no link is cut.
#[test]
#[ignore = "slow_cluster"]
fn operations_during_faults_over_tls_are_linearizable() {
    let ca = Ca::new();
    let (certs, file) = (machines(&ca, 3), ca.file());
    let own = move |at: usize| {
        let mut own = args(&certs[at], &file);
        own.extend(SMALL.map(str::to_owned));
        own
    };
    let mut cluster = Cluster::start_each(3, own, None);
    assert_linearizable_while(&mut cluster, |cluster, shared| {
        let of_machines =
            |(fault, _): &(Fault, Target)| matches!(fault, Fault::Kill | Fault::Pause);
        inject_all(cluster, shared, FAULTS.into_iter().filter(of_machines));
    });
}

/// The first rolling restart enables TLS on each machine beside plain connections, the second
/// requires it.
#[test]
#[ignore = "slow_cluster"]
fn cluster_migrates_to_tls_while_clients_write() {
    let ca = Ca::new();
    let (certs, file) = (Arc::new(machines(&ca, 3)), ca.file());
    let mut cluster = Cluster::start(3, &[]);
    assert_linearizable_while(&mut cluster, |cluster, _| {
        for more in [&["--peer-plain-too"][..], &[]] {
            let (certs, file) = (Arc::clone(&certs), file.clone());
            cluster.change_own_args(move |at| {
                let mut own = args(&certs[at], &file);
                own.extend(more.iter().map(|&flag| flag.to_owned()));
                own
            });
            for at in 0..3 {
                cluster.kill(at);
                cluster.launch(at, &[]);
                cluster.wait(at);
                eventually("all machines have a vote again", || {
                    cluster.list().matches("\"role\":\"follower\"").count() == 2
                });
            }
        }
    });
    eventually("all machines have registered an https URL", || {
        cluster.list().matches("\"peerUrl\":\"https://").count() == 3
    });
}

/// A revoked machine is cut off at once, and the others continue.
#[test]
fn revoked_machine_is_cut_off() {
    let ca = Ca::new();
    let (certs, file, crl) = (machines(&ca, 3), ca.file(), ca.revoke(&[66]));
    let own = {
        let crl = crl.to_str().unwrap().to_owned();
        move |at: usize| {
            let mut own = args(&certs[at], &file);
            own.extend(["--server-crl".to_owned(), crl.clone()]);
            own
        }
    };
    let cluster = Cluster::start_each(3, own, None);
    let leader = cluster.leader();
    let revoked = (leader + 1) % 3;
    ca.revoke(&[66, revoked as u64 + 1]);
    for at in (0..3).filter(|at| *at != revoked) {
        cluster.server(at).signal("-HUP");
    }
    eventually("the revoked machine cannot write", || {
        let value = [("value", "x"), ("timeout", "1")];
        let written = cluster.server(revoked).post("/v1/keys/outcast", &value);
        written.status == 503
    });
    // The others also close their existing connections to it.
    let others = || (0..3).filter(|at| *at != revoked).map(|at| cluster.server(at));
    eventually("the others report it as unreachable", || {
        others().all(|server| {
            let list = server.get("/v1/machines?detail=true").body;
            list.matches("\"role\":\"unreachable\"").count() == 1
        })
    });
    assert!(others().all(|server| server.post("/v1/keys/a", &[("value", "x")]).status == 200));
    // An HTTP client at the peer port gets an explanation.
    let peers = cluster.server(leader).peer_url.replace("https://", "http://");
    let mut reply = agent(WAIT_TIMEOUT).get(format!("{peers}/version")).call().unwrap();
    let body = reply.body_mut().read_to_string().unwrap();
    assert_eq!(body, "this port is for machines of the cluster\n");
}

#[test]
fn renewed_certificate_that_other_machines_would_refuse_is_not_loaded() {
    let ca = Ca::new();
    let certs = machines(&ca, 2);
    let own = certs[0].clone();
    let file = ca.file();
    let mut cluster = Cluster::start_each(2, move |at| args(&certs[at], &file), None);
    let valid = CertSpec { uri: Some("etcd:node1"), serial: 9, ..CertSpec::default() };

    for (spec, why) in [
        (CertSpec { usages: &[ClientAuth], ..valid.clone() }, "for server authentication"),
        (CertSpec { address: "127.0.0.2", ..valid.clone() }, "not valid for name"),
        (CertSpec { usages: &[ServerAuth], ..valid.clone() }, "for client authentication"),
    ] {
        own.replace(&ca.sign("renewed", &spec));
        cluster.server(0).signal("-HUP");
        cluster.wait_for_log(0, why);
    }
    cluster.wait_for_log(0, "keeping the old ones");

    // The other machine needs new connections.
    cluster.restart(1);
    for server in cluster.running() {
        eventually("a write", || server.post("/v1/keys/a", &[("value", "1")]).status == 200);
    }

    own.replace(&ca.sign("renewed", &valid));
    cluster.server(0).signal("-HUP");
    cluster.wait_for_log(0, "TLS for peers: loaded new certificates");
}
