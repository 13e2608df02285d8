//! Finds the fields in urlencoded text.

use std::ops::Range;

use etcd_machine::operations::KeySelection;
use hyper::Request;

use super::selection::{PATTERNS, SELECTING};
use super::unused::MAX_REPORTED;
use super::{Fields, NAMES};
use crate::api::v1::form::{decode, decode_in_place};

/// How much of an unknown name is stored: more than is ever shown.
const NOTED_BYTES: usize = 512;

impl Fields {
    fn may_repeat(&self, name: &str) -> bool {
        PATTERNS.contains(&name) || (self.selects && SELECTING.contains(&name))
    }

    /// Parses the query, if there is one.
    pub(super) fn add_query<B>(&mut self, request: &Request<B>) {
        if let Some(query) = request.uri().query() {
            self.add(query.as_bytes());
        }
    }

    /// Parses urlencoded text.
    pub(super) fn add(&mut self, text: &[u8]) {
        let start = self.text.len();
        // The body may be large.
        self.text.reserve_exact(text.len());
        self.text.extend_from_slice(text);
        self.parse(start);
    }

    /// Parses the text from this byte on.
    pub(super) fn parse(&mut self, mut start: usize) {
        let mut text = std::mem::take(&mut self.text);
        let mut seen = [false; NAMES.len()];
        while start < text.len() {
            let end = memchr::memchr(b'&', &text[start..]).map_or(text.len(), |at| start + at);
            // Empty fields are ignored, as after a trailing `&`.
            if start < end {
                self.add_field(&mut text, start..end, &mut seen);
            }
            start = end + 1;
        }
        self.text = text;
    }

    fn add_field(&mut self, text: &mut [u8], field: Range<usize>, seen: &mut [bool; NAMES.len()]) {
        let separator = text[field.clone()].iter().position(|byte| *byte == b'=');
        let name_end = separator.map_or(field.end, |at| field.start + at);
        let name = decode(&text[field.start..name_end]);
        let value = field.end.min(name_end + 1)..field.end;
        match NAMES.iter().position(|known| known.as_bytes() == &*name) {
            Some(at) if self.may_repeat(NAMES[at]) => {
                // So many are enough to refuse the request.
                let has_room = self.known.len() <= KeySelection::MAX + NAMES.len();
                if has_room && (seen[at] || self.known.iter().all(|(it, _)| *it != NAMES[at])) {
                    seen[at] = true;
                    self.add_known(NAMES[at], text, value);
                }
            }
            Some(at) if self.repeated.contains(&NAMES[at]) => {}
            // Health checks read each occurrence.
            Some(at) if seen[at] && NAMES[at] == "exclude" => {}
            Some(at) if seen[at] => self.repeated.push(NAMES[at]),
            Some(at) => {
                seen[at] = true;
                if self.known.iter().all(|(found, _)| *found != NAMES[at]) {
                    self.add_known(NAMES[at], text, value);
                }
            }
            None => self.add_unknown(&name),
        }
    }

    fn add_known(&mut self, name: &'static str, text: &mut [u8], value: Range<usize>) {
        let length = decode_in_place(&mut text[value.clone()]);
        self.known.push((name, value.start..value.start + length));
    }

    /// Stores one name more than are reported, which shows that there are more.
    #[cold]
    fn add_unknown(&mut self, name: &[u8]) {
        if self.unknown.len() > MAX_REPORTED {
            return;
        }
        let name = String::from_utf8_lossy(&name[..name.len().min(NOTED_BYTES)]);
        if !self.unknown.iter().any(|known| *known == name) {
            self.unknown.push(name.into_owned());
        }
    }
}
