//! Proxies, and other clients that use HTTP/2 for all requests.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::{Method, Request};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::api::large::large;
use crate::clients::etcdctl::Etcdctl;
use crate::clients::http2::{KEY, RANGE, connect, framed, request, status};
use crate::support::port::kept_port;
use crate::support::require::{CURL, ETCD_3_4, Tool, provide, require};
use crate::support::{KillOnDrop, Reply, Server, WAIT_TIMEOUT, agent, etcd, eventually, timeout};

fn http(method: Method, url: &str, body: &str) -> Request<Full<Bytes>> {
    Request::builder().method(method).uri(url).body(Full::from(body.to_owned())).unwrap()
}

/// nginx names its `upstream` as the host.
static NGINX: Tool =
    Tool::new("nginx from Debian's packages", || provide("tests/clients/nginx.sh"));

/// Starts nginx in front of a machine, which its `location` knows as `store`. Returns it with its port.
fn nginx(dir: &Path, server: &Server, protocol: &str, location: &str) -> (KillOnDrop, u16) {
    let (program, port) = (require(&NGINX), kept_port());
    let address = server.url.trim_start_matches("http://");
    let folders = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let folders = folders.map(|name| format!("{name}_temp_path {name};")).concat();
    let config = format!(
        "daemon off; master_process off; pid pid; events {{}}
         http {{
           access_log off; {folders}
           upstream store {{ server {address}; }}
           server {{ listen 127.0.0.1:{port} {protocol}; location / {{ {location}; }} }}
         }}"
    );
    fs::write(dir.join("nginx.conf"), config).unwrap();
    let mut nginx = Command::new(program);
    nginx.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(dir);
    let nginx = KillOnDrop(nginx.spawn().unwrap());
    eventually("nginx listens", || std::net::TcpStream::connect(("127.0.0.1", port)).is_ok());
    (nginx, port)
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4 and nginx"]
fn etcdctl_works_through_nginx_and_without_a_host() {
    require(&ETCD_3_4);
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("data"));
    let (_nginx, port) = nginx(dir.path(), &server, "http2", "grpc_pass grpc://store");
    let output = Etcdctl(format!("127.0.0.1:{port}")).run("put /a 1");
    assert!(output.starts_with("OK\n"), "{output}");
    assert_eq!(Etcdctl(format!(":{}", server.ports().0)).run("get /a"), "/a\n1\n");
}

/// By default, nginx holds a response back until its buffer is full.
#[test]
#[ignore = "slow_clients: needs nginx"]
fn stream_passes_nginx_without_further_settings() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("data"));
    let location = format!("proxy_pass {}", server.url);
    let (_nginx, port) = nginx(dir.path(), &server, "", &location);
    server.post("/v1/keys/a", &[("value", "passed")]);
    let url = format!("http://127.0.0.1:{port}");
    let mut watch = etcd(&["watch", "/a", "--from", "1", "--json", "-u", &url]);
    let mut watch = KillOnDrop(watch.stdout(Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(watch.0.stdout.take().unwrap()).lines();
    assert!(lines.next().unwrap().unwrap().contains("passed"));
    server.post("/v1/keys/a", &[("value", "later")]);
    assert!(lines.next().unwrap().unwrap().contains("later"));
}

/// nginx forwards a request in HTTP/1.0, and ends its response regularly if the machine's connection does.
#[test]
#[ignore = "slow_clients: needs nginx"]
fn listing_behind_nginx_is_complete_or_an_error() {
    let (_data, server) = large();
    let dir = TempDir::new().unwrap();
    // Otherwise nginx would read the whole listing at once.
    let location =
        format!("proxy_pass {}; proxy_http_version 1.0; proxy_max_temp_file_size 0", server.url);
    let (_nginx, port) = nginx(dir.path(), &server, "", &location);
    let path = "/v1/keys/d?recursive=true";
    let get = || agent(WAIT_TIMEOUT).get(format!("http://127.0.0.1:{port}{path}")).call();
    let whole = server.get(path).body;
    assert!(Reply::read(get()).unwrap().body == whole, "the proxy has changed the listing");

    let begun = get();
    server.kill();
    let cut = Reply::read(begun).ok().filter(|reply| reply.body != whole);
    assert_eq!(cut.map(|reply| reply.body.len()), None, "of {} bytes", whole.len());
}

/// Traefik offers both versions, as curl does, and can forward gRPC only over HTTP/2.
#[test]
#[ignore = "slow_clients: needs curl"]
fn client_that_offers_both_versions_gets_http2() {
    let dir = TempDir::new().unwrap();
    let server = Server::start_with(dir.path(), &["-c", "0", "-s", "0", "--auto-tls"]);
    for (flag, version) in [("--http2", "2"), ("--http1.1", "1.1")] {
        require(&CURL);
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--noproxy", "*", "--write-out", "%{http_version}", flag]);
        curl.arg("--cacert").arg(dir.path().join("tls/ca.crt"));
        let output = curl.arg(format!("{}/livez", server.url)).output().unwrap();
        assert_eq!(String::from_utf8(output.stdout).unwrap(), format!("ok\n{version}"));
    }
}

/// A program may give etcd-follow the TLS configuration of another client.
#[tokio::test]
async fn client_that_offers_http2_may_speak_http1() {
    timeout::begin();
    let dir = TempDir::new().unwrap();
    let server = Server::start_with(dir.path(), &["-c", "0", "-s", "0", "--auto-tls"]);
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(dir.path().join("tls/ca.crt")).unwrap()).unwrap();
    let config = ClientConfig::builder_with_provider(etcd_base::tls::provider());
    let config =
        config.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
    let mut config = config.with_no_client_auth();
    config.alpn_protocols = vec![b"h2".into(), b"http/1.1".into()];
    let tcp = TcpStream::connect(server.url.trim_start_matches("https://")).await.unwrap();
    let tls = TlsConnector::from(Arc::new(config)).connect("127.0.0.1".try_into().unwrap(), tcp);
    let (mut tls, mut response) = (tls.await.unwrap(), [0; 12]);
    tls.write_all(b"GET /livez HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
    tls.read_exact(&mut response).await.unwrap();
    assert_eq!(&response, b"HTTP/1.1 200");
}

#[tokio::test]
async fn http2_serves_all_routes() {
    timeout::begin();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let mut client = connect(&server).await;
    let mut send = |method, path: &str, body| {
        client.send_request(http(method, &format!("{}{path}", server.url), body))
    };
    let watch = send(Method::GET, "/v1/watch/a?index=1", "");
    for (method, path, body, status, expected) in [
        (Method::PUT, "/v1/keys/a", "value=1", 200, r#""value":"1""#),
        (Method::GET, "/v1/keys/b", "", 404, "404 page not found"),
        (Method::POST, "/v3/kv/range", r#"{"key":"L2E="}"#, 200, r#""value":"MQ==""#),
        (Method::GET, "/health", "", 200, r#"{"health":"true"}"#),
        (Method::GET, "/", "", 200, "set a key"),
    ] {
        let (parts, body) = send(method, path, body).await.unwrap().into_parts();
        let body = String::from_utf8(body.collect().await.unwrap().to_bytes().into()).unwrap();
        assert!(parts.status == status && body.contains(expected), "{path}: {parts:?} {body}");
        assert_eq!(parts.headers["content-length"], body.len().to_string(), "{path}");
        assert!(parts.headers.contains_key("date"), "{path}");
    }
    let event = watch.await.unwrap().collect().await.unwrap().to_bytes();
    assert!(String::from_utf8_lossy(&event).contains(r#""key":"/a""#), "{event:?}");
    let head = send(Method::HEAD, "/livez", "").await.unwrap();
    assert_eq!(head.headers()["content-length"], "3");
    assert_eq!(head.collect().await.unwrap().to_bytes(), "");
}

/// A page whose own name resolves to this machine must reach nothing, however it asks.
#[tokio::test]
async fn only_calls_without_an_origin_may_name_any_host() {
    timeout::begin();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let mut client = connect(&server).await;
    let call = |headers| {
        let mut call = request(&server, RANGE, headers, framed(KEY));
        *call.uri_mut() = format!("http://page.example{RANGE}").parse().unwrap();
        call
    };
    assert_eq!(status(client.send_request(call(&[])).await.unwrap()).await, "0");
    let of_page = call(&[("origin", "http://page.example")]);
    assert_eq!(status(client.send_request(of_page).await.unwrap()).await, "7");
    // A browser sends no origin with a GET.
    let mut get = call(&[]);
    *get.method_mut() = Method::GET;
    for request in [get, http(Method::GET, "http://page.example/v1/keys/", "")] {
        assert_eq!(client.send_request(request).await.unwrap().status(), 403);
    }
}

/// Each may hold as much memory as a connection.
#[tokio::test]
async fn requests_other_than_calls_are_limited_like_connections() {
    timeout::begin();
    let dir = TempDir::new().unwrap();
    let limit = ["-c", "0", "-s", "0", "--connections-per-ip", "2"];
    let server = Server::start_with(dir.path(), &limit);
    let (mut client, mut streams) = (connect(&server).await, Vec::new());
    let get = |path: &str| http(Method::GET, &format!("{}{path}", server.url), "");
    for expected in [200, 200, 503] {
        let stream = client.send_request(get("/v1/watch/a?stream=true")).await.unwrap();
        assert_eq!(stream.status(), expected);
        streams.push(stream);
    }
    assert_eq!(client.send_request(get("/health")).await.unwrap().status(), 200);
    let call = client.send_request(request(&server, RANGE, &[], framed(KEY)));
    assert_eq!(status(call.await.unwrap()).await, "0");
    drop(streams);
    while client.send_request(get("/v1/keys/a")).await.unwrap().status() != 404 {}
}
