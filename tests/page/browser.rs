//! A real browser, controlled through `WebDriver` (W3C Recommendation of 2018): JSON over HTTP.
//!
//! Its start takes longer than most tests, so they take turns with one, each in new windows.

use std::cell::RefCell;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::support::port::kept_port;
use crate::support::require::{Tool, probe, require};
use crate::support::{WAIT_TIMEOUT, agent, eventually};

/// The key of an element's id in responses.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";

/// The characters that stand for keys in [`Window::press`].
pub(crate) mod key {
    pub(crate) const TAB: &str = "\u{e004}";
    pub(crate) const ENTER: &str = "\u{e007}";
    pub(crate) const ESCAPE: &str = "\u{e00c}";
    pub(crate) const PAGE_DOWN: &str = "\u{e00f}";
    pub(crate) const END: &str = "\u{e010}";
    pub(crate) const HOME: &str = "\u{e011}";
    pub(crate) const LEFT: &str = "\u{e012}";
    pub(crate) const UP: &str = "\u{e013}";
    pub(crate) const RIGHT: &str = "\u{e014}";
    pub(crate) const DOWN: &str = "\u{e015}";
}

/// Runs the driver until the tests end and thereby close its input. Then it ends its process group, and
/// removes the files of the browser.
const DRIVER: &str = r#"dir=$(mktemp -d); TMPDIR=$dir chromedriver --port="$0" &
    read -r _; trap '' TERM; kill 0; sleep 1; rm -rf "$dir""#;

static BROWSER: Tool<Mutex<Browser>> = Tool::new("chromium and chromium-driver", || {
    probe("chromium --version && chromedriver --version").map(|()| Mutex::new(Browser::start()))
});

/// Chromium and its driver.
pub(crate) struct Browser {
    _driver: Child,
    session: String,
    /// The window that keeps the browser open between tests.
    first: Value,
    /// The window that gets the commands.
    current: RefCell<Value>,
}

/// A window with a storage of its own. It is closed on drop.
pub(crate) struct Window<'b> {
    browser: &'b Browser,
    handle: Value,
}

impl Browser {
    /// Requires the browser, and waits until no other test uses it.
    pub(crate) fn take() -> MutexGuard<'static, Self> {
        require(&BROWSER).lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn start() -> Self {
        // With port 0, it takes one that is free for IPv6, and exits if that is in use for IPv4.
        let port = kept_port().to_string();
        let mut shell = Command::new("sh");
        shell.args(["-c", DRIVER, &port]).process_group(0).stdin(Stdio::piped());
        let driver = shell.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        let url = format!("http://127.0.0.1:{port}");
        eventually("the driver listens", || {
            agent(WAIT_TIMEOUT).get(format!("{url}/status")).call().is_ok()
        });
        let mut args = vec![
            "--headless",
            "--disable-gpu",
            "--disable-quic",
            "--disable-background-networking",
            "--disable-component-update",
            "--no-first-run",
        ];
        // Chromium refuses to start as root with its sandbox.
        if std::fs::metadata("/proc/self").unwrap().uid() == 0 {
            args.push("--no-sandbox");
        }
        let expected = json!({ "capabilities": { "alwaysMatch": {
            "goog:chromeOptions": { "args": args },
            "goog:loggingPrefs": { "browser": "ALL" },
        } } });
        let made = post(&format!("{url}/session"), &expected);
        let session = format!("{url}/session/{}", made["sessionId"].as_str().expect("a session"));
        let first = get(&format!("{session}/window"));
        Self { _driver: driver, session, current: RefCell::new(first.clone()), first }
    }

    /// Opens a page in a new window of this size.
    pub(crate) fn open(&self, url: &str, size: (u32, u32)) -> Window<'_> {
        let made = post(&self.url_in(&self.first, "window/new"), &json!({ "type": "tab" }));
        let window = Window { browser: self, handle: made["handle"].clone() };
        let _of_earlier_tests = window.errors();
        window.resize(size);
        window.go(url);
        window
    }

    /// Switches to a window, and returns the URL of a command.
    fn url_in(&self, handle: &Value, command: &str) -> String {
        if self.current.replace(handle.clone()) != *handle {
            post(&format!("{}/window", self.session), &json!({ "handle": handle }));
        }
        format!("{}/{command}", self.session)
    }
}

impl Window<'_> {
    fn url(&self, command: &str) -> String {
        self.browser.url_in(&self.handle, command)
    }

    /// Opens another page.
    pub(crate) fn go(&self, url: &str) {
        self.ask("url", &json!({ "url": url }));
    }

    /// Sets the size of the page, which may be smaller than the smallest window.
    pub(crate) fn resize(&self, (width, height): (u32, u32)) {
        let params =
            json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
        let command = json!({ "cmd": "Emulation.setDeviceMetricsOverride", "params": params });
        self.ask("goog/cdp/execute", &command);
    }

    /// Emulates a preference for `light` or `dark` colours.
    pub(crate) fn prefer(&self, colours: &str) {
        let features = json!([{ "name": "prefers-color-scheme", "value": colours }]);
        let command =
            json!({ "cmd": "Emulation.setEmulatedMedia", "params": { "features": features } });
        self.ask("goog/cdp/execute", &command);
    }

    /// Emulates a time zone, such as `Europe/Berlin`.
    pub(crate) fn set_time_zone(&self, zone: &str) {
        let params = json!({ "timezoneId": zone });
        let command = json!({ "cmd": "Emulation.setTimezoneOverride", "params": params });
        self.ask("goog/cdp/execute", &command);
    }

    /// Runs a script in each page that is opened later, before the scripts of the page.
    pub(crate) fn run_first(&self, script: &str) {
        let params = json!({ "source": script });
        let command = json!({ "cmd": "Page.addScriptToEvaluateOnNewDocument", "params": params });
        self.ask("goog/cdp/execute", &command);
    }

    /// Sends a `WebDriver` command.
    pub(crate) fn ask(&self, what: &str, with: &Value) -> Value {
        post(&self.url(what), with)
    }

    /// Runs a script in the page and returns its result.
    pub(crate) fn run(&self, script: &str) -> Value {
        self.ask("execute/sync", &json!({ "script": script, "args": [] }))
    }

    /// Waits until an expression is true in the page. It may use elements that do not exist yet.
    pub(crate) fn until(&self, condition: &str) {
        let script = format!("try {{ return !!({condition}) }} catch {{ return false }}");
        eventually(condition, || self.run(&script) == json!(true));
    }

    /// Waits for an element with exactly this text, or that matches a selector, and clicks it.
    pub(crate) fn click(&self, what: &str) {
        self.act(what, "click", &json!({}));
    }

    /// Types into an element.
    pub(crate) fn write(&self, what: &str, text: &str) {
        self.act(what, "value", &json!({ "text": text }));
    }

    /// Presses keys one after the other, wherever the focus is.
    pub(crate) fn press(&self, keys: &[&str]) {
        let mut actions = Vec::new();
        for key in keys.concat().chars() {
            actions.push(json!({ "type": "keyDown", "value": key }));
            actions.push(json!({ "type": "keyUp", "value": key }));
        }
        let keyboard = json!({ "type": "key", "id": "keyboard", "actions": actions });
        self.ask("actions", &json!({ "actions": [keyboard] }));
    }

    /// Performs an action on an element. Retries if the page has redrawn the element meanwhile.
    fn act(&self, what: &str, action: &str, with: &Value) {
        eventually(what, || {
            let element = self.find(what);
            let done = try_post(&self.url(&format!("element/{element}/{action}")), with);
            // The second error is that for an element which is replaced while it is about to get the focus.
            let is_stale = done["error"] == "stale element reference"
                || (done["error"] == "element not interactable" && self.find(what) != element);
            assert!(is_stale || done["error"].is_null(), "{what}: {}", done["message"]);
            !is_stale
        });
    }

    /// A screenshot of the window as PNG.
    pub(crate) fn picture(&self) -> Vec<u8> {
        STANDARD.decode(get(&self.url("screenshot")).as_str().unwrap()).unwrap()
    }

    fn find(&self, what: &str) -> String {
        let quoted = json!(what);
        let script = format!(
            "const what = {quoted}; \
             let found = null; try {{ found = document.querySelector(what); }} catch {{}} \
             return found ?? [...document.querySelectorAll('button, [role=treeitem]')] \
               .find((one) => one.textContent.trim() === what || one.querySelector('.name')?.textContent === what) ?? null"
        );
        let mut found = None;
        eventually(what, || {
            found = self.run(&script)[ELEMENT].as_str().map(str::to_owned);
            found.is_some()
        });
        found.unwrap()
    }

    /// The errors of the page and violations of its content security policy. A missing key is no
    /// error.
    pub(crate) fn errors(&self) -> Vec<String> {
        let logged = self.ask("se/log", &json!({ "type": "browser" }));
        let severe = |entry: &&Value| entry["level"] == "SEVERE" || entry["level"] == "WARNING";
        let text = |entry: &Value| entry["message"].as_str().unwrap_or_default().to_owned();
        let messages = logged.as_array().unwrap().iter().filter(severe).map(text);
        messages.filter(|message| !message.ends_with("404 (Not Found)")).collect()
    }
}

fn post(url: &str, with: &Value) -> Value {
    let response = try_post(url, with);
    assert!(response["error"].is_null(), "{url}: {}", response["message"]);
    response
}

fn try_post(url: &str, with: &Value) -> Value {
    value_of(
        agent(WAIT_TIMEOUT)
            .post(url)
            .content_type("application/json")
            .send(with.to_string())
            .unwrap(),
    )
}

fn get(url: &str) -> Value {
    value_of(agent(WAIT_TIMEOUT).get(url).call().unwrap())
}

fn value_of(response: ureq::http::Response<ureq::Body>) -> Value {
    serde_json::from_slice::<Value>(&response.into_body().read_to_vec().unwrap()).unwrap()["value"]
        .take()
}

impl Drop for Window<'_> {
    fn drop(&mut self) {
        let _closed = agent(WAIT_TIMEOUT).delete(self.url("window")).call();
    }
}
