//! Values of any bytes: files go in and out unchanged. Bodies that are neither forms nor sent with
//! `raw=true` are refused, with the ways to send them.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use tempfile::TempDir;

use crate::support::Server;

/// The type that `curl -d` and `--data-binary` send with any body.
const FORM: &str = "application/x-www-form-urlencoded";

fn fresh() -> (TempDir, Server) {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    (dir, server)
}

/// A response whose body may be any bytes.
#[derive(Debug)]
struct RawResponse {
    headers: String,
    body: Vec<u8>,
}

impl RawResponse {
    fn status(&self) -> u16 {
        self.headers.split(' ').nth(1).unwrap().parse().unwrap()
    }

    fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }

    fn has(&self, header: &str) -> bool {
        self.headers.lines().any(|line| line == header)
    }
}

/// Sends a request; without a type if it is empty, as `curl -T` does.
fn send(server: &Server, method: &str, path: &str, content_type: &str, body: &[u8]) -> RawResponse {
    let kind = if content_type.is_empty() {
        String::new()
    } else {
        format!("Content-Type: {content_type}\r\n")
    };
    let length = body.len();
    let headers = format!(
        "{method} {path} HTTP/1.1\r\nHost: localhost\r\n{kind}Content-Length: {length}\r\nConnection: close\r\n\r\n"
    );
    let mut stream = TcpStream::connect(server.url.trim_start_matches("http://")).unwrap();
    stream.write_all(&[headers.as_bytes(), body].concat()).unwrap();
    let mut reply = Vec::new();
    stream.read_to_end(&mut reply).unwrap();
    let end = reply.windows(4).position(|end| end == b"\r\n\r\n").unwrap();
    let headers = String::from_utf8(reply[..end].to_vec()).unwrap();
    RawResponse { headers, body: reply[end + 4..].to_vec() }
}

/// Sends a request that must succeed.
fn ok(server: &Server, method: &str, path: &str, body: &[u8]) -> RawResponse {
    let response = send(server, method, path, "", body);
    assert_eq!(response.status(), 200, "{method} {path}: {:?}", response.text());
    response
}

#[test]
fn file_goes_in_and_out_unchanged() {
    let (_dir, server) = fresh();
    let every_byte: Vec<u8> = (0..=255).collect();
    let files: [&[u8]; 9] = [
        b"",
        b"hello",
        b"{\"a\": \"b&c=d%20+e\"}\n",
        "wörter\r\n\0".as_bytes(),
        b"value=x&ttl=5",
        b"data:;base64,AP8=",
        &every_byte,
        // The longest in the log: control characters in JSON, and bytes in Base64.
        &vec![1; 1 << 20],
        &vec![0xff; 1 << 20],
    ];
    for (at, file) in files.into_iter().enumerate() {
        let path = format!("/v1/keys/file{at}?raw=true&timeout=50");
        for (method, content_type) in
            [("PUT", ""), ("POST", FORM), ("PUT", "application/json"), ("POST", "text/html")]
        {
            let set = send(&server, method, &path, content_type, file);
            assert_eq!(set.status(), 200, "{at} {method} {content_type}");
            assert!(ok(&server, "GET", &path, b"").body == file, "{at} {method} {content_type}");
        }
    }
    let over = send(&server, "PUT", "/v1/keys/file?raw=true", "", &vec![0; (1 << 20) + 1]);
    assert!(over.status() == 413 && over.has("x-etcd-error: too-large"), "{}", over.headers);
    assert_eq!(server.get("/v1/keys/file").status, 404);
}

#[test]
fn other_responses_show_bytes_as_a_data_url() {
    let (_dir, server) = fresh();
    let set = ok(&server, "PUT", "/v1/keys/a?raw=true", b"\0\xff");
    let line = r#""key":"/a","value":"data:;base64,AP8=","#;
    assert!(set.text().contains(line), "{}", set.text());
    assert!(server.get("/v1/keys/a").body.contains(line));
    assert!(server.get("/v1/history/a").body.contains(line));
    // A client without `raw=true` can write bytes as well. Any other text stays what it is.
    for (text, bytes) in
        [("data:;base64,gAE=", &b"\x80\x01"[..]), ("data:;base64,?", b"data:;base64,?")]
    {
        assert_eq!(server.post("/v1/keys/a", &[("value", text)]).status, 200);
        assert_eq!(ok(&server, "GET", "/v1/keys/a?raw=true", b"").body, bytes);
    }
}

/// The type of the response prevents that a browser runs a value as a page.
#[test]
fn raw_value_is_read_like_any_other() {
    let (_dir, server) = fresh();
    let page = b"<script>alert(1)</script>";
    ok(&server, "PUT", "/v1/keys/dir/a?raw=true", page);
    ok(&server, "PUT", "/v1/keys/dir/a?raw=true", b"\xff");
    for (query, body, kind) in [
        ("at=3", &page[..], "text/plain; charset=utf-8"),
        ("stale=true", b"\xff", "application/octet-stream"),
        ("min_index=4", b"\xff", "application/octet-stream"),
    ] {
        let path = format!("/v1/keys/dir/a?raw=true&{query}");
        let (get, headers) = (ok(&server, "GET", &path, b""), ok(&server, "HEAD", &path, b""));
        assert_eq!((&*get.body, &*headers.body), (body, &b""[..]), "{query}");
        for response in [get, headers] {
            assert!(
                response.has(&format!("content-type: {kind}")),
                "{query}: {}",
                response.headers
            );
            assert!(
                response.has(&format!("content-length: {}", body.len())),
                "{}",
                response.headers
            );
            assert!(response.has("x-content-type-options: nosniff"), "{}", response.headers);
        }
    }
    for (path, status, line) in [
        ("/v1/keys/dir?raw=true", 400, "not a file: /dir\n"),
        ("/v1/keys/dir?raw=true&at=3", 400, "not a file: /dir\n"),
        ("/v1/keys/dir?raw=true&recursive=true", 400, "raw and recursive cannot be combined\n"),
        ("/v1/keys/dir/a?raw=yes", 400, "raw must be true or false\n"),
        ("/v1/keys/nothing?raw=true", 404, "404 page not found\n"),
    ] {
        let refused = server.get(path);
        assert_eq!((refused.status, &*refused.body), (status, line), "{path}");
    }
    assert!(server.get("/v1/keys/dir/a?raw=false").body.starts_with(r#"{"action":"GET""#));
}

#[test]
fn fields_of_a_raw_write_are_in_the_query() {
    let (_dir, server) = fresh();
    let put = |path: &str, body: &[u8]| {
        let response = send(&server, "PUT", path, FORM, body);
        (response.status(), response.text().to_owned())
    };
    let refused = |status, line: &str| (status, format!("{line}\n"));
    let (status, line) = put("/v1/keys/a?raw=true&ttl=100&prevExist=false", b"ttl=5");
    assert!(status == 200 && line.contains(r#""value":"ttl=5""#), "{line}");
    assert!(line.contains(r#""ttl":99"#), "{line}");
    assert_eq!(
        put("/v1/keys/a?raw=true&prevExist=false", b"x"),
        refused(400, "key already exists: /a")
    );
    assert_eq!(put("/v1/keys/a?raw=true&prevValue=x", b"y"), refused(400, "Test ttl=5==x fails"));
    assert_eq!(put("/v1/keys/a?raw=true&prevValue=ttl%3D5", b"\xff").0, 200);
    let swap = "/v1/testAndSet/a?raw=true";
    assert_eq!(put(swap, b"x"), refused(400, "TestAndSet: PrevValue Required"));
    assert_eq!(put(&format!("{swap}&prevValue=%FE"), b"x").0, 400);
    assert_eq!(put(&format!("{swap}&prevValue=%FF"), b"x").0, 200);
    assert_eq!(put("/v1/keys/a?raw=true&TTL=5", b"y"), refused(400, "unknown field: TTL"));
    assert_eq!(
        put("/v1/keys/a?raw=true&value=y", b""),
        refused(400, "raw and value cannot be combined: the body is the value")
    );
    assert_eq!(put("/v1/keys/a", b"value=y&raw=true"), refused(400, "raw must be in the query"));
    assert_eq!(put("/v1/keys/a?raw=false", b"value=z").0, 200);
    assert_eq!(put("/v1/keys/b?raw", b"value=z").0, 200);
    assert_eq!(ok(&server, "GET", "/v1/keys/a?raw=true", b"").body, b"z");
    assert_eq!(ok(&server, "GET", "/v1/keys/b?raw", b"").body, b"value=z");
}

/// `curl -F` wraps the file in an envelope, which would become part of the value.
#[test]
fn raw_value_in_a_multipart_envelope_is_refused() {
    let (_dir, server) = fresh();
    let envelope =
        b"--a1b2\r\nContent-Disposition: form-data; name=\"value\"\r\n\r\nhi\r\n--a1b2--\r\n";
    for kind in ["multipart/form-data; boundary=a1b2", "Multipart/Form-Data ;boundary=a1b2"] {
        for path in ["/v1/keys/a?raw=true", "/v1/testAndSet/a?raw=true&prevValue=x"] {
            let refused = send(&server, "POST", path, kind, envelope);
            let line = "raw value must not be multipart: use curl -T FILE instead of -F\n";
            assert_eq!((refused.status(), refused.text()), (415, line), "{kind} {path}");
            assert!(refused.has("x-etcd-error: unsupported-body"), "{}", refused.headers);
        }
    }
    assert_eq!(server.get("/v1/keys/a").status, 404);
    // Without that declaration, the same bytes are a value like any other.
    ok(&server, "PUT", "/v1/keys/a?raw=true", envelope);
    assert_eq!(ok(&server, "GET", "/v1/keys/a?raw=true", b"").body, envelope);
}

/// Data from other stores has empty values. A form cannot contain them, as in the first etcd.
#[test]
fn empty_value_is_a_value() {
    let (_dir, server) = fresh();
    let set = ok(&server, "PUT", "/v1/keys/a?raw=true", b"");
    assert_eq!(
        set.text(),
        "{\"action\":\"SET\",\"key\":\"/a\",\"value\":\"\",\"newKey\":true,\"index\":3}\n"
    );
    assert!(server.get("/v1/keys/a").body.contains(r#""value":"","#));
    let same = ok(&server, "PUT", "/v1/testAndSet/a?raw=true&prevValue=", b"");
    assert!(same.text().contains(r#""prevValue":"","value":"","#), "{}", same.text());
    let failed = send(&server, "PUT", "/v1/keys/a?raw=true&prevValue=x", "", b"y");
    assert_eq!((failed.status(), failed.text()), (400, "Test ==x fails\n"));
    let form = [("value", "x"), ("prevValue", "")];
    assert_eq!(server.post("/v1/keys/a", &form).body, "TestAndSet: PrevValue Required\n");
    let deleted = ok(&server, "DELETE", "/v1/keys/a?raw=true&prevValue=", b"");
    assert!(deleted.text().contains(r#""prevValue":"","#), "{}", deleted.text());
    assert_eq!(server.get("/v1/keys/a").status, 404);
}

/// What people type first: each curl command sends something that is not a form.
#[test]
fn body_that_is_not_a_form_gets_415_and_advice() {
    let (_dir, server) = fresh();
    server.post("/v1/keys/a", &[("value", "x")]);
    let multipart =
        "--a1b2\r\nContent-Disposition: form-data; name=\"value\"\r\n\r\ny\r\n--a1b2--\r\n";
    let line = "body is not a form: use curl --data-urlencode value@FILE, or ?raw=true to store the body as it is\n";
    for (content_type, body) in [
        ("multipart/form-data; boundary=a1b2", multipart),
        ("application/json", r#"{"value":"y"}"#),
        (FORM, r#"{"value":"y","url":"http://h/?a=1&value=y"}"#),
        (FORM, "hello"),
        ("", "port: 80\n"),
        ("", "PORT=80\nHOST=localhost\n"),
    ] {
        for (method, path) in [
            ("PUT", "/v1/keys/a"),
            ("POST", "/v1/keys/a?value=y"),
            ("POST", "/v1/testAndSet/a?prevValue=x&value=y"),
            ("POST", "/v1/watch/a"),
            ("POST", "/v1/watch/a?stream=true"),
            ("POST", "/v1/undo/a?at=2"),
            ("DELETE", "/v1/keys/a"),
        ] {
            let refused = send(&server, method, path, content_type, body.as_bytes());
            assert_eq!((refused.status(), refused.text()), (415, line), "{method} {path} {body}");
            assert!(refused.has("x-etcd-error: unsupported-body"), "{}", refused.headers);
        }
    }
    assert!(server.get("/v1/keys/a").body.contains(r#""value":"x""#));
}

/// The first etcd did not look at the type, and clients forget to encode their values.
#[test]
fn form_with_any_content_type_is_accepted() {
    let (_dir, server) = fresh();
    for content_type in
        ["", FORM, "text/plain;charset=UTF-8", "application/json", "multipart/form-data"]
    {
        for (body, value) in [
            ("value=x", "x"),
            ("ttl=&value={\"a\": [1]}\n", "{\"a\": [1]}\n"),
            ("value=a=b\nc%26d", "a=b\nc&d"),
        ] {
            let set = send(&server, "PUT", "/v1/keys/a", content_type, body.as_bytes());
            assert_eq!(set.status(), 200, "{content_type} {body}: {}", set.text());
            assert_eq!(ok(&server, "GET", "/v1/keys/a?raw=true", b"").text(), value);
        }
        let watch = send(&server, "POST", "/v1/watch/a", content_type, b"wait=true&index=3");
        assert_eq!(watch.status(), 200, "{content_type}: {}", watch.text());
    }
}
