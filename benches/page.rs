//! The web page in a real browser, with a million keys in a directory and thousands of events per
//! second.
//!
//! ```text
//! cargo bench --bench page                  1,000,000 keys, events for 60 s
//! cargo bench --bench page -- 10000 5       10,000 keys, events for 5 s
//! ```
//!
//! Needs `chromium` and `chromedriver`, which share the computer with the machine and the clients.
#![expect(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]
#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]

#[path = "../tests/page/browser.rs"]
mod browser;
#[path = "past/generated_log.rs"]
mod generated_log;
#[path = "../tests/support/mod.rs"]
mod support;

use std::thread;
use std::time::{Duration, Instant};

use browser::Browser;
use generated_log::GeneratedLog;
use serde_json::{Value, json};
use support::{Server, WAIT_TIMEOUT, agent, eventually};
use tempfile::TempDir;

/// The number of events per second.
const EVENTS: u32 = 10_000;

/// The number of connections that write.
const WRITERS: u32 = 32;

/// Opens a directory, and returns the time until its children are shown.
const OPEN_DIRECTORY: &str = "
    const started = performance.now();
    [...document.querySelectorAll('[role=treeitem]')].find((row) => row.textContent.includes('tree')).click();
    return new Promise((done) => {
      const check = () => document.querySelector('[aria-level=\"2\"]') ? done(performance.now() - started) : requestAnimationFrame(check);
      check();
    });";

/// Scrolls the tree for three seconds. Returns the 95th percentile of the time between two frames.
const SCROLL_TREE: &str = "
    const [tree, times] = [document.querySelector('#tree'), []];
    return new Promise((done) => {
      let before = performance.now();
      const started = before;
      const frame = (now) => {
        times.push(now - before);
        before = now;
        tree.scrollTop += 300;
        if (now - started < 3000) requestAnimationFrame(frame);
        else done(times.sort((one, other) => one - other)[Math.floor(times.length * 0.95)]);
      };
      requestAnimationFrame(frame);
    });";

/// Moves the slider to another point in time, and returns the time until the tree shows it.
const MOVE_SLIDER: &str = "
    const rows = () => [...document.querySelectorAll('[role=treeitem]')];
    const [before, slider] = [new Set(rows()), document.querySelector('#time input')];
    const started = performance.now();
    slider.value = Number(slider.max) * (0.5 + Math.random() / 4);
    slider.dispatchEvent(new Event('input', { bubbles: true }));
    return new Promise((done) => {
      const isRedrawn = () => rows().length > 2 && !rows().some((row) => before.has(row));
      const check = () => isRedrawn() ? done(performance.now() - started) : requestAnimationFrame(check);
      check();
    });";

fn main() {
    let numbers: Vec<u64> = std::env::args().filter_map(|arg| arg.parse().ok()).collect();
    let keys = numbers.first().copied().unwrap_or(1_000_000);
    let duration = Duration::from_secs(numbers.get(1).copied().unwrap_or(60));
    let dir = TempDir::new().unwrap();
    let data = dir.path().join("node1");
    GeneratedLog { commands: keys, keys }.create(&data);
    let server = Server::start(&data);
    eventually("the history can be read", || server.get("/v1/keys/first?at=-1s").status != 503);
    let browser = Browser::open(&server.url, (1440, 900));
    browser.until("document.querySelectorAll('[role=treeitem]').length > 1");
    println!(
        "| a directory with {keys} children: first rows | {} |",
        millis(&browser.run(OPEN_DIRECTORY))
    );
    println!(
        "| scrolling through it: 95th percentile of a frame | {} |",
        millis(&browser.run(SCROLL_TREE))
    );
    let rows = browser.run("return document.querySelectorAll('[role=treeitem]').length");
    println!("| rows in the document | {rows} |");
    let mut times: Vec<_> = (0..9).map(|_| browser.run(MOVE_SLIDER).as_f64().unwrap()).collect();
    times.sort_by(f64::total_cmp);
    println!("| the tree at another point in time, median of 9 | {} |", millis(&json!(times[4])));
    browser.go(&server.url);
    let cpu_share = run_during_events(&server, duration, || cpu_share(&browser, duration));
    println!(
        "| {EVENTS} events a second for {duration:?}: CPU of the page | {:.0} % of a core |",
        cpu_share * 100.0
    );
    let heap = metric(&browser, "JSHeapUsedSize") / f64::from(1 << 20);
    println!("| memory of the page afterwards | {heap:.0} MiB |");
}

fn millis(value: &Value) -> String {
    format!("{:.0} ms", value.as_f64().unwrap())
}

/// Returns the share of a core that the page uses during this time.
fn cpu_share(browser: &Browser, duration: Duration) -> f64 {
    let (started, before) = (Instant::now(), metric(browser, "TaskDuration"));
    thread::sleep(duration);
    (metric(browser, "TaskDuration") - before) / started.elapsed().as_secs_f64()
}

fn metric(browser: &Browser, name: &str) -> f64 {
    let execute = |command: &str, params: &Value| {
        browser.ask("goog/cdp/execute", &json!({ "cmd": command, "params": params }))
    };
    // Counts the CPU time of the thread, not the time in which it waits for a core.
    execute("Performance.enable", &json!({ "timeDomain": "threadTicks" }));
    let all = execute("Performance.getMetrics", &json!({}));
    let found = all["metrics"].as_array().unwrap().iter().find(|metric| metric["name"] == name);
    found.unwrap()["value"].as_f64().unwrap()
}

/// Runs a function while clients change [`EVENTS`] keys per second.
fn run_during_events<T>(server: &Server, duration: Duration, run: impl FnOnce() -> T) -> T {
    thread::scope(|scope| {
        let started = Instant::now();
        for writer in 0..WRITERS {
            scope.spawn(move || {
                let agent = agent(WAIT_TIMEOUT);
                for number in 0.. {
                    let due = Duration::from_secs(1) * number * WRITERS / EVENTS;
                    if due > duration {
                        return;
                    }
                    thread::sleep(due.saturating_sub(started.elapsed()));
                    let url = format!("{}/v1/keys/event/{writer}/{}", server.url, number % 100);
                    agent.put(url).send_form([("value", number.to_string())]).unwrap();
                }
            });
        }
        run()
    })
}
