//! Calls of gRPC, measured with `h2load`.

use std::path::Path;

use prost::encoding::string;

use super::{command, runs_and_seconds};

/// Returns a message with the frame of gRPC.
pub fn framed(encode: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut message = Vec::new();
    encode(&mut message);
    [&[0][..], &(u32::try_from(message.len()).unwrap()).to_be_bytes(), &message].concat()
}

/// Returns the calls per second in one run, for one key with a value of 256 bytes.
pub fn rate(dir: &Path, url: &str, method: &str) -> f64 {
    let request = framed(|message| {
        string::encode(1, &"/bench/key".to_owned(), message);
        if method == "Put" {
            string::encode(2, &"v".repeat(256), message);
        }
    });
    std::fs::write(dir.join("request"), request).unwrap();
    let mut h2load = command("h2load");
    h2load
        .args(["-c", "64", "-D", &runs_and_seconds().1.to_string(), "-d"])
        .arg(dir.join("request"));
    h2load.args(["-H", "content-type: application/grpc", "-H", "te: trailers"]);
    let output = h2load.arg(format!("{url}/etcdserverpb.KV/{method}")).output().unwrap();
    let output = String::from_utf8(output.stdout).unwrap();
    let before = |label: &str| -> f64 {
        let (text, _) = output.split_once(label).unwrap();
        text.rsplit([' ', '(']).next().unwrap().parse().unwrap()
    };
    // A call that fails has the HTTP status 200 too, but no message.
    let min = if method == "Put" { 25.0 } else { 300.0 };
    assert!(before(") data") >= min * before(" succeeded"), "{output}");
    before(" req/s")
}
