//! The web page that browsers get at `/`, and the short help text for other clients.
//!
//! The page consists of the files in `src/server/page` and uses the public API. Since keys and values may
//! hold any text, the content security policy allows only these scripts, and no text is inserted as
//! markup.

use std::io::Read as _;
use std::sync::OnceLock;

use etcd_base::util::printable::Printable;
use flate2::Compression;
use flate2::bufread::GzEncoder;
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::{Method, Request};

use super::transport::response::Response;

/// The content security policy: load these files, and send requests to this port.
const POLICY: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
     base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
     require-trusted-types-for 'script'; trusted-types 'none'",
);

const HTML: &str = "text/html; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

macro_rules! files {
    ($($name:literal: $kind:expr,)*) => {
        [$((concat!("/page/", $name), $kind, include_str!(concat!("../page/", $name)))),*]
    };
}

/// The files of the page: path, content type and content.
static FILES: [(&str, &str, &str); 54] = files! {
    "index.html": HTML,
    "style.css": STYLE,
    "icon.svg": "image/svg+xml",
    "main.js": SCRIPT,
    "api.js": SCRIPT,
    "account.js": SCRIPT,
    "when.js": SCRIPT,
    "dom.js": SCRIPT,
    "events.js": SCRIPT,
    "keys.js": SCRIPT,
    "tree.js": SCRIPT,
    "key.js": SCRIPT,
    "directory.js": SCRIPT,
    "latest.js": SCRIPT,
    "history.js": SCRIPT,
    "compare.js": SCRIPT,
    "text.js": SCRIPT,
    "json.js": SCRIPT,
    "numbers.js": SCRIPT,
    "search.js": SCRIPT,
    "gateway.js": SCRIPT,
    "unsaved.js": SCRIPT,
    "edit.js": SCRIPT,
    "writes.js": SCRIPT,
    "plan.js": SCRIPT,
    "revert.js": SCRIPT,
    "first.js": SCRIPT,
    "cluster.js": SCRIPT,
    "machine.js": SCRIPT,
    "banner.js": SCRIPT,
    "stale.js": SCRIPT,
    "activity.js": SCRIPT,
    "live.js": SCRIPT,
    "time.js": SCRIPT,
    "chart.js": SCRIPT,
    "views.js": SCRIPT,
    "log.js": SCRIPT,
    "excerpt.js": SCRIPT,
    "filter.js": SCRIPT,
    "commands.js": SCRIPT,
    "command.js": SCRIPT,
    "projections.js": SCRIPT,
    "replay.js": SCRIPT,
    "clock.js": SCRIPT,
    "top.js": SCRIPT,
    "system.js": SCRIPT,
    "leases.js": SCRIPT,
    "users.js": SCRIPT,
    "mirror.js": SCRIPT,
    "entries.js": SCRIPT,
    "entry.js": SCRIPT,
    "focus.js": SCRIPT,
    "lists.js": SCRIPT,
    "shortcuts.js": SCRIPT,
};

/// The contents of [`FILES`] in gzip. Each is compressed at its first request.
static COMPRESSED: [OnceLock<Vec<u8>>; FILES.len()] = [const { OnceLock::new() }; FILES.len()];

/// Responds to requests for the files of the page; at `/`, other clients than browsers get the help
/// text.
pub(super) fn respond<B>(request: &Request<B>) -> Option<Response> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return None;
    }
    let path = match request.uri().path() {
        "/" if wants_page(request) => "/page/index.html",
        "/" => return Some(Response::lines(help(request))),
        path if path.starts_with("/page/") => path,
        _ => return None,
    };
    let at = FILES.iter().position(|(name, ..)| *name == path)?;
    let (_, kind, text) = FILES[at];

    let response = if accepts_gzip(request.headers()) {
        let compressed = COMPRESSED[at].get_or_init(|| gzip(text));
        Response::whole(kind, compressed.as_slice())
            .with(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"))
    } else {
        Response::whole(kind, text)
    };
    Some(
        response
            .with(header::CONTENT_SECURITY_POLICY, POLICY)
            .with(header::VARY, HeaderValue::from_static("accept, accept-encoding")),
    )
}

/// Returns whether `Accept-Encoding` allows gzip (RFC 9110, section 12.5.3).
fn accepts_gzip(headers: &HeaderMap) -> bool {
    let lines = headers.get_all(header::ACCEPT_ENCODING).iter();
    let items = lines.filter_map(|line| line.to_str().ok()).flat_map(|line| line.split(','));

    let mut accepts_any = false;
    for item in items {
        let item = item.to_ascii_lowercase().replace([' ', '\t'], "");
        let (coding, weight) = item.split_once(";q=").unwrap_or((&item, "1"));
        let is_accepted = weight.parse::<f32>().is_ok_and(|weight| weight > 0.0);
        match coding {
            "gzip" | "x-gzip" => return is_accepted,
            "*" => accepts_any = is_accepted,
            _ => {}
        }
    }
    accepts_any
}

fn gzip(text: &str) -> Vec<u8> {
    let mut compressed = Vec::new();
    GzEncoder::new(text.as_bytes(), Compression::default())
        .read_to_end(&mut compressed)
        .expect("reading from memory succeeds");
    compressed
}

fn wants_page<B>(request: &Request<B>) -> bool {
    let accept = request.headers().get(header::ACCEPT).map_or(&b""[..], HeaderValue::as_bytes);
    accept.windows(9).any(|kind| kind == b"text/html")
}

/// Returns the first commands to try, with the address that the client has used.
fn help<B>(request: &Request<B>) -> String {
    let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
    let at = Printable(host.unwrap_or("127.0.0.1:4001"));
    format!(
        "etcd {version}: a replicated key-value store that keeps every change. Browsers get a web page here.\n\
         set a key        curl {at}/v1/keys/message -d value=hello\n\
         get its value    curl {at}/v1/keys/message\n\
         list all keys    curl '{at}/v1/keys/?exact=&recursive=true'\n\
         watch events     curl '{at}/v1/watch/?exact=&stream=true'\n\
         read the past    curl '{at}/v1/keys/message?at=-10m'\n\
         show changes     curl {at}/v1/history/message\n\
         plan an undo     curl {at}/v1/undo/message -d at=-10m -d dry_run=true\n\
         list machines    curl '{at}/v1/machines?detail=true'\n",
        version = env!("CARGO_PKG_VERSION"),
    )
}
