//! A real browser, controlled through `WebDriver` (W3C Recommendation of 2018): JSON over HTTP.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::port::kept_port;
use crate::support::{WAIT_TIMEOUT, agent, eventually};

/// The key of an element's id in responses.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";

/// A browser with one window. It is closed on drop.
pub(crate) struct Browser {
    driver: Child,
    session: String,
    _profile: TempDir,
}

/// Whether Chromium and its driver are installed.
pub(crate) fn is_installed() -> bool {
    let finds = |program: &str| Command::new(program).arg("--version").output().is_ok();
    let is_installed = finds("chromium") && finds("chromedriver");
    if !is_installed {
        let written =
            writeln!(io::stderr(), "skipped: chromium and chromium-driver are not installed");
        written.unwrap();
    }
    is_installed
}

/// Starts a driver, and returns it with its port once it listens.
fn start_driver() -> (Child, u16) {
    // With port 0, it takes one that is free for IPv6, and exits if that is in use for IPv4.
    let port = kept_port();
    let mut driver = Command::new("chromedriver")
        .arg(format!("--port={port}"))
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut output = BufReader::new(driver.stdout.as_mut().unwrap());
    let mut printed = String::new();
    while !printed.contains("started successfully") {
        assert!(output.read_line(&mut printed).unwrap() > 0, "the driver has ended: {printed}");
    }
    (driver, port)
}

impl Browser {
    /// Opens a page in a window of this size.
    pub(crate) fn open(url: &str, (width, height): (u32, u32)) -> Self {
        let (driver, port) = start_driver();
        let profile = TempDir::new().unwrap();
        let mut args = vec![
            "--headless".to_owned(),
            "--disable-quic".to_owned(),
            "--disable-background-networking".to_owned(),
            "--disable-component-update".to_owned(),
            "--no-first-run".to_owned(),
            format!("--user-data-dir={}", profile.path().display()),
            format!("--window-size={width},{height}"),
        ];
        // Chromium refuses to start as root with its sandbox.
        if std::fs::metadata("/proc/self").unwrap().uid() == 0 {
            args.push("--no-sandbox".to_owned());
        }
        let expected = json!({ "capabilities": { "alwaysMatch": {
            "goog:chromeOptions": { "args": args },
            "goog:loggingPrefs": { "browser": "ALL" },
        } } });
        let address = format!("http://127.0.0.1:{port}/session");
        let made = post(&address, &expected);
        let session = format!("{address}/{}", made["sessionId"].as_str().expect("a session"));
        let browser = Self { driver, session, _profile: profile };
        browser.go(url);
        browser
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

    /// Sends a `WebDriver` command.
    pub(crate) fn ask(&self, what: &str, with: &Value) -> Value {
        post(&format!("{}/{what}", self.session), with)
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

    /// Performs an action on an element. Retries if the page has redrawn the element meanwhile.
    fn act(&self, what: &str, action: &str, with: &Value) {
        eventually(what, || {
            let element = self.find(what);
            let done = try_post(&format!("{}/element/{element}/{action}", self.session), with);
            let is_stale = done["error"] == "stale element reference";
            assert!(is_stale || done["error"].is_null(), "{what}: {}", done["message"]);
            !is_stale
        });
    }

    /// A screenshot of the window as PNG.
    pub(crate) fn picture(&self) -> Vec<u8> {
        let mut response =
            agent(WAIT_TIMEOUT).get(format!("{}/screenshot", self.session)).call().unwrap();
        let body = response.body_mut().with_config().limit(64 << 20).read_to_string().unwrap();
        let response: Value = serde_json::from_str(&body).unwrap();
        STANDARD.decode(response["value"].as_str().unwrap()).unwrap()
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
    let response =
        agent(WAIT_TIMEOUT).post(url).content_type("application/json").send(with.to_string());
    let text = response.unwrap().body_mut().read_to_string().unwrap();
    let response: Value = serde_json::from_str(&text).unwrap();
    response["value"].clone()
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Deleting the session closes the browser.
        let _ended = agent(Duration::from_secs(5)).delete(&self.session).call();
        let _killed = self.driver.kill();
        let _status = self.driver.wait();
    }
}
