//! The value of `--retain`, the only flag that takes a size or an age.

use std::str::FromStr;

use etcd_log::{InvalidRetain, Retain};

/// A retention policy, as the user wrote it.
#[derive(Clone, Debug)]
pub(crate) struct RetainArg {
    pub(super) policy: Retain,
    text: String,
}

impl FromStr for RetainArg {
    type Err = InvalidRetain;

    fn from_str(text: &str) -> Result<Self, InvalidRetain> {
        Ok(Self { policy: text.parse()?, text: text.to_owned() })
    }
}

impl RetainArg {
    /// Returns a warning about a size that may be meant as an age, and then deletes too much.
    pub(crate) fn warning(&self) -> Option<String> {
        let (Retain::Bytes(bytes), text) = (self.policy, &self.text) else { return None };
        let advice = if let Some(number) = text.strip_suffix(['M', 'm']).map(str::trim_end) {
            format!("is a size, not months or minutes; write {number}MB, or an age like 180d")
        } else if text.parse::<f64>().is_err() {
            return None;
        } else if bytes == 0 {
            "keeps no history; write 0B for that, or forever to keep all".to_owned()
        } else {
            format!("is a size in bytes, not seconds; write {text}B, or an age like 30d")
        };
        Some(format!("--retain {text} {advice}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_that_looks_like_an_age_has_a_warning() {
        let warning = |text: &str| text.parse::<RetainArg>().unwrap().warning();
        for (text, advice) in [("6M", "6MB"), ("2592000", "2592000B"), ("0", "forever")] {
            assert!(warning(text).unwrap().contains(advice), "{text}");
        }
        for text in ["6MB", "6MiB", "10G", "0B", "2592000B", "180d", "forever"] {
            assert_eq!(warning(text), None, "{text}");
        }
    }
}
