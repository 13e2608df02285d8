//! Writes a bbolt database from its first byte to its last: the leaves of each bucket, then its branches.

use std::io::{self, Write};

use super::page::{BRANCH, ELEMENT, FREE_LIST, HEADER, LEAF, MAGIC, META, checksum};

pub(super) const PAGE: usize = 4096;

/// The page with the list of free pages, which is empty.
const FREE_LIST_PAGE: u64 = 2;

/// The maximum number of children of a branch. With etcd's keys, they fit in one page.
const CHILDREN: usize = 100;

/// The flag of an element whose value is a bucket.
const IS_BUCKET: u32 = 1;

/// A key and its value.
pub(super) type Pair = (Vec<u8>, Vec<u8>);

/// The first key of a page, and its id.
type Child = (Vec<u8>, u64);

/// What the first pages state about the later ones. So a database is written twice, first to nowhere.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Layout {
    root: u64,
    pub(super) pages: u64,
}

/// A database that is being written.
pub(super) struct PageWriter<'w> {
    out: &'w mut dyn Write,
    /// The id of the next page.
    next: u64,
    buckets: Vec<Pair>,
}

impl<'w> PageWriter<'w> {
    /// Writes the pages before the buckets.
    pub(super) fn begin(out: &'w mut dyn Write, layout: Layout) -> io::Result<Self> {
        let mut writer = Self { out, next: 0, buckets: Vec::new() };
        for transaction in 0..2 {
            let fields = [PAGE as u64, layout.root, 0, FREE_LIST_PAGE, layout.pages, transaction];
            let mut meta = [&MAGIC, fields.map(u64::to_le_bytes).as_flattened()].concat();
            meta.extend(checksum(&meta).to_le_bytes());
            writer.page(META, 0, &meta)?;
        }
        writer.page(FREE_LIST, 0, &[])?;
        Ok(writer)
    }

    /// Writes a bucket. The pairs must be sorted by their keys.
    pub(super) fn bucket(
        &mut self,
        name: &str,
        pairs: impl Iterator<Item = Pair>,
    ) -> io::Result<()> {
        let (mut level, mut leaf, mut bytes) = (Vec::new(), Vec::new(), HEADER);
        for pair in pairs {
            let more = ELEMENT + pair.0.len() + pair.1.len();
            if bytes + more > PAGE && !leaf.is_empty() {
                level.push(self.leaf(&std::mem::take(&mut leaf), 0)?);
                bytes = HEADER;
            }
            leaf.push(pair);
            bytes += more;
        }
        level.push(self.leaf(&leaf, 0)?);
        while level.len() > 1 {
            // Equal parts, since bbolt fails at a branch with one child.
            let (all, parts) = (level.len(), level.len().div_ceil(CHILDREN));
            let branch = |part| self.branch(&level[all * part / parts..all * (part + 1) / parts]);
            level = (0..parts).map(branch).collect::<io::Result<_>>()?;
        }
        self.buckets.push((name.into(), [level[0].1, 0].map(u64::to_le_bytes).concat()));
        Ok(())
    }

    /// Writes the list of the buckets.
    pub(super) fn finish(mut self) -> io::Result<Layout> {
        let mut buckets = std::mem::take(&mut self.buckets);
        buckets.sort();
        let (_, root) = self.leaf(&buckets, IS_BUCKET)?;
        Ok(Layout { root, pages: self.next })
    }

    fn leaf(&mut self, pairs: &[Pair], flags: u32) -> io::Result<Child> {
        let (mut elements, mut data) = (Vec::new(), Vec::new());
        for (at, (key, value)) in pairs.iter().enumerate() {
            elements.extend(flags.to_le_bytes());
            for length in [(pairs.len() - at) * ELEMENT + data.len(), key.len(), value.len()] {
                elements.extend(four_bytes(length)?);
            }
            data.extend_from_slice(key);
            data.extend_from_slice(value);
        }
        let first = pairs.first().map_or_default(|(key, _)| key.clone());
        Ok((first, self.page(LEAF, pairs.len(), &[elements, data].concat())?))
    }

    fn branch(&mut self, children: &[Child]) -> io::Result<Child> {
        let (mut elements, mut data) = (Vec::new(), Vec::new());
        for (at, (key, page)) in children.iter().enumerate() {
            elements.extend(four_bytes((children.len() - at) * ELEMENT + data.len())?);
            elements.extend(four_bytes(key.len())?);
            elements.extend(page.to_le_bytes());
            data.extend_from_slice(key);
        }
        Ok((children[0].0.clone(), self.page(BRANCH, children.len(), &[elements, data].concat())?))
    }

    /// Writes a page, and returns its id.
    fn page(&mut self, kind: u16, count: usize, body: &[u8]) -> io::Result<u64> {
        let (id, pages) = (self.next, (HEADER + body.len()).div_ceil(PAGE));
        let count = u16::try_from(count).map_err(io::Error::other)?.to_le_bytes();
        let overflow = four_bytes(pages - 1)?;
        let mut page =
            [&id.to_le_bytes()[..], &kind.to_le_bytes(), &count, &overflow, body].concat();
        page.resize(pages * PAGE, 0);
        self.out.write_all(&page)?;
        self.next += pages as u64;
        Ok(id)
    }
}

fn four_bytes(number: usize) -> io::Result<[u8; 4]> {
    u32::try_from(number).map(u32::to_le_bytes).map_err(io::Error::other)
}
