//! The web page that browsers get at `/`, and the short help text for other clients.
//!
//! The page consists of the files in `src/page` and uses the public API. Since keys and values may
//! hold any text, the content security policy allows only these scripts, and no text is inserted as
//! markup.

use std::sync::LazyLock;

use hyper::header::{self, HeaderName, HeaderValue};
use hyper::{Method, Request};

use super::transport::response::Response;
use crate::util::printable::Printable;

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
static FILES: [(&str, &str, &str); 34] = files! {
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
    "gateway.js": SCRIPT,
    "unsaved.js": SCRIPT,
    "edit.js": SCRIPT,
    "writes.js": SCRIPT,
    "revert.js": SCRIPT,
    "first.js": SCRIPT,
    "cluster.js": SCRIPT,
    "activity.js": SCRIPT,
    "live.js": SCRIPT,
    "time.js": SCRIPT,
    "chart.js": SCRIPT,
    "views.js": SCRIPT,
    "top.js": SCRIPT,
    "system.js": SCRIPT,
    "leases.js": SCRIPT,
    "users.js": SCRIPT,
    "mirror.js": SCRIPT,
};

/// The contents of [`FILES`] as they are served.
static SERVED: LazyLock<[String; FILES.len()]> = LazyLock::new(|| {
    FILES.map(
        |(_, kind, text)| {
            if matches!(kind, SCRIPT | STYLE) { compact(text) } else { text.to_owned() }
        },
    )
});

/// Removes the indentation of a script or a style sheet, comments that fill a line, and some spaces. Line
/// numbers stay. No string may span lines.
fn compact(script: &str) -> String {
    let is_comment = |line: &str| {
        line.starts_with("//")
            || (line.starts_with("/*") && line.find("*/") == Some(line.len() - 2))
    };
    let lines = script.lines().map(str::trim_start);
    lines.map(|line| without_spaces(if is_comment(line) { "" } else { line }) + "\n").collect()
}

/// Removes the spaces around punctuation, up to the first template, comment or regular expression of a line.
fn without_spaces(line: &str) -> String {
    let (code, rest) = line.split_at(line.find(['"', '\'', '`', '/']).unwrap_or(line.len()));
    let marks = [
        "; ", " : ", ": ", " < ", " > ", " <= ", " >= ", " += ", ", ", " = ", " => ", " === ",
        " !== ", " && ", " || ", " ?? ", " ? ", "{ ", " {", " }",
    ];
    let code = marks.iter().fold(code.to_owned(), |code, mark| code.replace(mark, mark.trim()));
    match rest.strip_prefix('"').and_then(|rest| rest.split_once('"')) {
        Some((text, after)) if !text.ends_with('\\') => {
            format!("{code}\"{text}\"{}", without_spaces(after))
        }
        _ => code + rest,
    }
}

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
    let ((_, kind, _), text) = FILES.iter().zip(&*SERVED).find(|((name, ..), _)| *name == path)?;
    let policy: HeaderName = header::CONTENT_SECURITY_POLICY;
    Some(Response::whole(kind, text.as_str()).with(policy, POLICY))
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
         preview restore  curl {at}/v1/restore/message -d at=-10m -d dry_run=true\n\
         list machines    curl '{at}/v1/machines?detail=true'\n",
        version = env!("CARGO_PKG_VERSION"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The page must load quickly, and stay small enough to be read by those who audit it.
    #[test]
    fn page_is_small() {
        let bytes: usize = SERVED.iter().map(String::len).sum();
        assert!(bytes <= 125_000, "{bytes} bytes");
    }

    #[test]
    fn only_code_loses_its_spaces() {
        for (line, expected) in [
            (r#"f("a, b", { c: "d: e" }, 1)"#, r#"f("a, b",{c:"d: e"},1)"#),
            (r#"f(1, "a\", b", 2)"#, r#"f(1,"a\", b", 2)"#),
            (r#"f("", /", "/, `, `)"#, r#"f("",/", "/, `, `)"#),
        ] {
            assert_eq!(without_spaces(line), expected);
        }
    }

    /// Otherwise [`compact`] would change it.
    #[test]
    fn no_string_spans_lines() {
        for (name, _, text) in FILES {
            let is_open = |line: &&str| line.matches('`').count() % 2 == 1 || line.ends_with('\\');
            assert_eq!(text.lines().find(is_open), None, "{name}");
        }
    }
}
