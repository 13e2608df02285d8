//! The style of text output: plain, or in colour.

use std::fmt::{self, Write as _};
use std::io;

use anstyle::AnsiColor;
use etcd_base::decode::Secrets;
use etcd_log::{Index, LogTime};

/// The style of text output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct OutputStyle {
    /// Whether to use colours.
    pub(crate) colour: bool,
    /// Whether decoded values show Secrets.
    pub(crate) secrets: Secrets,
}

impl OutputStyle {
    /// Returns a style that masks Secrets.
    pub(crate) fn new(colour: bool) -> Self {
        Self { colour, secrets: Secrets::Masked }
    }

    fn style(self, style: anstyle::Style) -> anstyle::Style {
        if self.colour { style } else { anstyle::Style::new() }
    }

    fn in_colour(self, colour: AnsiColor) -> anstyle::Style {
        self.style(anstyle::Style::new().fg_color(Some(colour.into())))
    }

    /// The style of secondary details.
    pub(super) fn dimmed(self) -> anstyle::Style {
        self.style(anstyle::Style::new().dimmed())
    }

    /// The style of titles.
    pub(super) fn title(self) -> anstyle::Style {
        self.style(anstyle::Style::new().bold())
    }

    /// The style of added keys.
    pub(super) fn added(self) -> anstyle::Style {
        self.in_colour(AnsiColor::Green)
    }

    /// The style of removed keys and of rejections.
    pub(super) fn removed(self) -> anstyle::Style {
        self.in_colour(AnsiColor::Red)
    }

    /// The style of changed keys.
    pub(super) fn changed(self) -> anstyle::Style {
        self.in_colour(AnsiColor::Yellow)
    }

    /// Writes a line of a history: the command's index, if there is one, the time, and the text.
    /// The first word of the text selects its colour.
    pub(super) fn line(
        self,
        out: &mut dyn io::Write,
        index: Option<Index>,
        time: LogTime,
        text: &impl fmt::Display,
    ) -> io::Result<()> {
        let index = index.map_or_default(|index| index.0.to_string());
        if !self.colour {
            return writeln!(out, "{index:>8}  {time}  {text}");
        }
        let mut whole = String::new();
        write!(whole, "{text}").map_err(io::Error::other)?;
        let (verb, rest) = whole.split_once(' ').unwrap_or((&whole, ""));
        let (dimmed, verb_style) = (self.dimmed(), self.of_verb(verb));
        write!(out, "{index:>8}  {dimmed}{time}{dimmed:#}  {verb_style}{verb}{verb_style:#} ")?;
        match rest.rsplit_once(", refused: ") {
            Some((command, why)) => {
                let removed = self.removed();
                writeln!(out, "{command}, {removed}refused: {why}{removed:#}")
            }
            None => writeln!(out, "{rest}"),
        }
    }

    fn of_verb(self, verb: &str) -> anstyle::Style {
        match verb {
            "set" | "testAndSet" => self.added(),
            "delete" => self.removed(),
            "expire" | "restore" => self.changed(),
            _ => self.title(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(style: OutputStyle, text: &str) -> String {
        let mut out = Vec::new();
        style.line(&mut out, Some(Index(7)), LogTime(0), &text).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn colour_changes_no_text() {
        let text = "delete /a, refused: key not found";
        let plain = line(OutputStyle::new(false), text);
        assert_eq!(plain, format!("       7  1970-01-01T00:00:00.000000000Z  {text}\n"));
        let coloured = line(OutputStyle::new(true), text);
        assert!(coloured.contains("\u{1b}[31mdelete\u{1b}[0m "), "{coloured:?}");
        assert_eq!(anstream::adapter::strip_str(&coloured).to_string(), plain);
    }
}
