//! Reads all keys in pages of a bounded size.
//!
//! The size of a page is only estimated from the one before. With 128 values of 1.5 MiB, it can reach 192 MiB.

use etcd_base::v3_messages::{RangeRequest, RangeResponse};
use etcd_storage::etcd_files::snapshot::KeyRecord;
use prost::Message;

use super::channel::{CallError, code};
use super::endpoint::{Endpoint, ZERO};

/// The keys of the first page, and of any. Large values may follow small ones, and etcd holds a page in memory.
const FIRST_PAGE_KEYS: u64 = 8;
const MAX_PAGE_KEYS: u64 = 128;

/// The size that a page should have.
const PAGE_BYTES: u64 = 4 << 20;

/// A range with more keys than this is narrowed.
const MAX_COUNTED_KEYS: u64 = 16 * MAX_PAGE_KEYS;

impl Endpoint {
    /// Returns all keys at a revision, or with 0, each page as it is then.
    pub fn pages(&self, revision: u64) -> Pages<'_> {
        let (start, prefix) = (Some(ZERO.into()), Vec::new());
        Pages { endpoint: self, revision, start, prefix, limit: FIRST_PAGE_KEYS }
    }

    /// Returns the first keys of a range at a revision, without values; `None` if that is compacted.
    pub async fn first_keys(
        &self,
        (start, end): (&[u8], &[u8]),
        revision: u64,
    ) -> Result<Option<Vec<KeyRecord>>, CallError> {
        let page = page_request(start.into(), end.into(), MAX_PAGE_KEYS, revision);
        match self.range(&RangeRequest { keys_only: true, ..page }).await {
            Err(CallError::Refused(code::OUT_OF_RANGE, _)) => Ok(None),
            response => Ok(Some(response?.kvs.into_iter().map(KeyRecord::from).collect())),
        }
    }
}

/// The keys of an endpoint, in their order.
///
/// For each page, etcd counts all keys up to the end of the range, so with an open end the time would be quadratic.
/// Larger pages would have no bound in bytes. So a range ends with a prefix of its first key. The prefix grows by a
/// byte while it has many keys, and shrinks when they have been read. That at most doubles the number of calls.
pub struct Pages<'e> {
    endpoint: &'e Endpoint,
    revision: u64,
    /// Where the next page begins; `None` after the last one.
    start: Option<Vec<u8>>,
    prefix: Vec<u8>,
    limit: u64,
}

impl Pages<'_> {
    /// Returns where the next page begins; `None` after the last one.
    pub fn next_key(&self) -> Option<&[u8]> {
        self.start.as_deref()
    }

    /// Reads the remaining pages at another revision.
    pub fn at(&mut self, revision: u64) -> &mut Self {
        self.revision = revision;
        self
    }

    /// Returns the next page, which may be empty. After an error, it can be asked for again.
    pub async fn next(&mut self) -> Result<Option<Vec<KeyRecord>>, CallError> {
        let Some(key) = self.start.clone() else { return Ok(None) };
        let after = key_after(&self.prefix);
        let end = after.clone().unwrap_or_else(|| ZERO.into());
        let request = page_request(key, end, self.limit, self.revision);
        let RangeResponse { kvs, more, count, .. } = self.endpoint.range(&request).await?;
        self.start = None;
        if let Some(last) = kvs.last().filter(|_| more) {
            self.start = Some([&last.key, ZERO].concat());
            if count.cast_unsigned() > MAX_COUNTED_KEYS {
                self.prefix.extend(last.key.get(self.prefix.len()));
            }
        } else if let Some(after) = after {
            self.prefix.truncate(after.len() - 1);
            self.start = Some(after);
        }
        // The sizes of values are not known beforehand, so the next page goes by those of this one.
        let bytes: usize = kvs.iter().map(Message::encoded_len).sum();
        if let Some(fitting) = (kvs.len() as u64 * PAGE_BYTES).checked_div(bytes as u64) {
            self.limit = fitting.clamp(1, MAX_PAGE_KEYS.min(2 * self.limit));
        }
        Ok(Some(kvs.into_iter().map(KeyRecord::from).collect()))
    }
}

fn page_request(key: Vec<u8>, range_end: Vec<u8>, limit: u64, revision: u64) -> RangeRequest {
    RangeRequest {
        key,
        range_end,
        limit: limit.cast_signed(),
        revision: revision.cast_signed(),
        ..RangeRequest::default()
    }
}

/// Returns the first key after all that have a prefix, if there is one.
fn key_after(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    Some([&prefix[..last], &[prefix[last] + 1]].concat())
}
