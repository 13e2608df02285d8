//! The files of the page, as they are served. These tests need no browser.

use std::path::Path;
use std::{fs, io};

use flate2::read::GzDecoder;
use tempfile::TempDir;

use crate::support::{Server, WAIT_TIMEOUT};

/// Returns the text of a file, and whether it was sent in gzip.
fn fetch(server: &Server, name: &str, accepted: &str) -> (String, bool) {
    let request = server.agent(WAIT_TIMEOUT).get(format!("{}/page/{name}", server.url));
    let mut response = request.header("accept-encoding", accepted).call().unwrap();
    let body = response.body_mut().read_to_vec().unwrap();
    let Some(coding) = response.headers().get("content-encoding") else {
        return (String::from_utf8(body).unwrap(), false);
    };
    assert_eq!(coding, "gzip");
    (io::read_to_string(GzDecoder::new(&*body)).unwrap(), true)
}

#[test]
fn every_file_is_served_as_it_is_written() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    for file in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("src/server/page")).unwrap()
    {
        let file = file.unwrap();
        let name = file.file_name().into_string().unwrap();
        if name == "jsconfig.json" {
            continue;
        }
        let source = fs::read_to_string(file.path()).unwrap();
        assert_eq!(fetch(&server, &name, "identity"), (source.clone(), false), "{name}");
        assert_eq!(fetch(&server, &name, "gzip"), (source, true), "{name}");
    }
}

#[test]
fn gzip_is_used_only_where_the_client_accepts_it() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    for accepted in ["gzip, deflate, br, zstd", "br;q=1.0, GZIP ; Q=0.5", "*", "*;q=0, gzip"] {
        assert!(fetch(&server, "main.js", accepted).1, "{accepted}");
    }
    for refused in ["", "br", "gzip;q=0", "*, gzip; q=0.000", "*;q=0", "gzipped"] {
        assert!(!fetch(&server, "main.js", refused).1, "{refused}");
    }
}

#[test]
fn response_names_all_headers_on_which_it_depends() {
    let dir = TempDir::new().unwrap();
    let origin = "http://app.example";
    let server = Server::start_with(dir.path(), &["-c", "0", "-s", "0", "--cors", origin]);
    let request = server.agent(WAIT_TIMEOUT).get(format!("{}/page/main.js", server.url));
    let response = request.header("origin", origin).call().unwrap();
    let names: Vec<_> = response.headers().get_all("vary").iter().collect();
    assert_eq!(names, ["accept, accept-encoding", "origin"]);
}
