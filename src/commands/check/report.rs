//! What a check has found, as text for people and as JSON for scripts.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Write as _};
use std::io::{self, Write};
use std::sync::{Arc, Mutex};

use bytesize::ByteSize;
use etcd_base::util::lock::lock;
use etcd_base::util::printable::Printable;
use etcd_log::json_line;
use serde::Serialize;
use serde_json::{Map, Value, json};
use tracing::field::Field;
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};

/// So many findings of one level and subject are listed. The rest is counted.
const MAX_LISTED: usize = 100;

/// A longer message loses its middle, since a key may have megabytes.
const MAX_MESSAGE_BYTES: usize = 2000;

/// What a finding means for the move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Level {
    /// The restore or the start would fail, or clients would.
    Obstacle,
    /// The cluster has something else than the snapshot.
    Difference,
    /// Something cannot be read, and may hide either.
    Unchecked,
    /// The move works nevertheless.
    Warning,
}

/// What a finding is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Subject {
    Settings,
    Certificates,
    Directory,
    Endpoint,
    Members,
    Revision,
    Accounts,
    Keys,
    Leases,
    Sizes,
}

/// The findings of one level and subject.
#[derive(Debug, Default)]
struct Findings {
    listed: Vec<String>,
    omitted: usize,
}

/// A value that was found out.
#[derive(Debug)]
pub(super) enum Fact {
    Text(String),
    Count(u64),
    Bytes(u64),
}

/// The result of a check.
#[derive(Debug, Default)]
pub(crate) struct Report {
    facts: Vec<(&'static str, Fact)>,
    findings: BTreeMap<(Level, Subject), Findings>,
}

impl Report {
    /// Adds a finding, unless it is there already. Its message ends with the remedy.
    pub(crate) fn add(&mut self, level: Level, subject: Subject, message: impl Display) {
        let message = shortened(match subject {
            // Names and keys may look like credentials.
            Subject::Accounts | Subject::Keys => message.to_string(),
            _ => without_credentials(&message.to_string()),
        });
        let findings = self.findings.entry((level, subject)).or_default();
        if findings.listed.len() == MAX_LISTED {
            findings.omitted += 1;
        } else if !findings.listed.contains(&message) {
            findings.listed.push(message);
        }
    }

    pub(super) fn state(&mut self, name: &'static str, fact: Fact) {
        let fact = match fact {
            Fact::Text(text) => Fact::Text(without_credentials(&text)),
            number => number,
        };
        self.facts.push((name, fact));
    }

    /// Runs code of the start or the restore, and adds the warnings that it logs.
    pub(crate) fn with_warnings<T>(&mut self, subject: Subject, run: impl FnOnce() -> T) -> T {
        let logged = LoggedWarnings::default();
        let subscriber = tracing_subscriber::registry().with(logged.clone());
        let result = tracing::subscriber::with_default(subscriber, run);
        for warning in lock(&logged.0).drain(..) {
            self.add(Level::Warning, subject, warning);
        }
        result
    }

    fn count(&self, level: Level) -> usize {
        let all = self.findings.iter().filter(|((its, _), _)| *its == level);
        all.map(|(_, findings)| findings.listed.len() + findings.omitted).sum()
    }

    /// Returns the exit status: as that of `etcd status` for a problem, and for an unreachable cluster.
    pub(crate) fn status(&self) -> u8 {
        if self.count(Level::Obstacle) + self.count(Level::Difference) > 0 {
            9
        } else if self.count(Level::Unchecked) > 0 {
            6
        } else {
            0
        }
    }

    /// Returns all findings, the gravest first.
    fn lines(&self) -> impl Iterator<Item = (Level, Subject, String)> {
        self.findings.iter().flat_map(|(&(level, subject), Findings { listed, omitted })| {
            let rest = (*omitted > 0).then(|| format!("and {omitted} more"));
            listed.iter().cloned().chain(rest).map(move |message| (level, subject, message))
        })
    }

    pub(crate) fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        let width = self.facts.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
        for (name, fact) in &self.facts {
            match fact {
                Fact::Text(text) => writeln!(out, "{name:<width$}  {}", Printable(text)),
                Fact::Count(count) => writeln!(out, "{name:<width$}  {count}"),
                Fact::Bytes(bytes) => writeln!(out, "{name:<width$}  {}", ByteSize(*bytes)),
            }?;
        }
        if !self.facts.is_empty() {
            writeln!(out)?;
        }
        for (level, subject, message) in self.lines() {
            let label = format!("{level:?}: {subject:?}").to_lowercase();
            writeln!(out, "{label}: {}", Printable(message))?;
        }
        write!(out, "{}", self.result())?;
        let nouns = [
            (Level::Obstacle, "obstacle"),
            (Level::Difference, "difference"),
            (Level::Warning, "warning"),
        ];
        for (level, noun) in nouns {
            match self.count(level) {
                0 => {}
                1 => write!(out, ", 1 {noun}")?,
                count => write!(out, ", {count} {noun}s")?,
            }
        }
        writeln!(out)
    }

    pub(crate) fn write_json(&self, out: &mut dyn Write) -> io::Result<()> {
        let facts = self.facts.iter().map(|(name, fact)| match fact {
            Fact::Text(text) => (camel_case(name), json!(text)),
            Fact::Count(count) => (camel_case(name), json!(count)),
            Fact::Bytes(bytes) => (camel_case(name) + "Bytes", json!(bytes)),
        });
        let findings = self.lines().map(
            |(level, subject, message)| json!({"level": level, "subject": subject, "message": message}),
        );
        let (facts, findings) = (facts.collect::<Map<_, _>>(), findings.collect::<Value>());
        let report = json!({"result": self.result(), "facts": facts, "findings": findings});
        json_line::write(out, &report)
    }

    fn result(&self) -> &'static str {
        match self.status() {
            0 => "passed",
            6 => "incomplete",
            _ => "failed",
        }
    }
}

/// Formats a key or a name: as text, or with escapes if it is not UTF-8.
pub(super) fn shown(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) => format!("{text:?}"),
        Err(_) => format!("\"{}\"", bytes.escape_ascii()),
    }
}

fn camel_case(name: &str) -> String {
    let mut words = name.split(' ');
    let first = words.next().unwrap_or_default().to_owned();
    words.fold(first, |all, word| all + &word[..1].to_uppercase() + &word[1..])
}

/// Removes `USER:PASSWORD@` from URLs, and from the parts of them that errors quote.
fn without_credentials(text: &str) -> String {
    let words = text.split_inclusive(['/', ' ', '"']);
    let words = words.map(|word| match word.rsplit_once('@') {
        Some((credentials, host)) if credentials.contains(':') => host,
        _ => word,
    });
    words.collect()
}

fn shortened(mut message: String) -> String {
    if message.len() > MAX_MESSAGE_BYTES {
        let start = message.floor_char_boundary(MAX_MESSAGE_BYTES / 4);
        let end = message.floor_char_boundary(message.len() - MAX_MESSAGE_BYTES / 4);
        message.replace_range(start..end, "…");
    }
    message
}

/// Collects the messages of warnings. Clones share them.
#[derive(Clone, Default)]
struct LoggedWarnings(Arc<Mutex<Vec<String>>>);

impl<S: Subscriber> Layer<S> for LoggedWarnings {
    fn on_event(&self, event: &Event<'_>, _context: Context<'_, S>) {
        if *event.metadata().level() <= tracing::Level::WARN {
            let mut message = String::new();
            event.record(&mut |_: &Field, value: &dyn fmt::Debug| {
                let _infallible = write!(message, "{value:?}");
            });
            lock(&self.0).push(message);
        }
    }
}
