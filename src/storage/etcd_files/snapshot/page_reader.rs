//! Reads the buckets of a bbolt database. No number in the file is trusted.

use std::collections::HashSet;
use std::io::{self, Read, Seek, SeekFrom};

use super::page::{BRANCH, BUCKET, ELEMENT, HEADER, LEAF, checksum, is_database};

/// The length of the fields of a meta page before its checksum.
const META_FIELDS: usize = 56;

/// Receives a key and its value.
pub(super) type EachPair<'e> = &'e mut dyn FnMut(&[u8], &[u8]) -> io::Result<()>;

/// An open database.
pub(super) struct PageReader<R> {
    file: R,
    bytes: usize,
    meta: MetaPage,
}

/// Ordered by age.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct MetaPage {
    transaction: usize,
    page_size: usize,
    root: usize,
}

/// Returns the error for a file that is not what it should be.
pub(super) fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the snapshot is damaged: {what}"))
}

impl<R: Read + Seek> PageReader<R> {
    /// Opens the database in the first `bytes` of a file.
    pub(super) fn open(file: R, bytes: u64) -> io::Result<Self> {
        let bytes = usize::try_from(bytes).map_err(io::Error::other)?;
        let mut reader = Self { file, bytes, meta: MetaPage::default() };
        let first = reader.meta_at(0)?;
        reader.meta = reader.meta_at(first.page_size).map_or(first, |second| first.max(second));
        Ok(reader)
    }

    /// Passes the pairs of a bucket to a function, in the order of their keys.
    pub(super) fn bucket(&mut self, name: &str, each: EachPair<'_>) -> io::Result<()> {
        let found = self.find_bucket(name)?;
        let bucket = found.ok_or_else(|| damaged(&format!("it has no bucket {name}")))?;
        match number(part(&bucket, 0, BUCKET)?, 0, 8)? {
            0 => leaf(&bucket[BUCKET..], each),
            root => self.tree(root, each),
        }
    }

    /// Returns the header of a bucket, and its page if that is inline; `None` if it does not exist.
    pub(super) fn find_bucket(&mut self, name: &str) -> io::Result<Option<Vec<u8>>> {
        let mut found = None;
        self.tree(self.meta.root, &mut |key, value| {
            if key == name.as_bytes() {
                found = Some(value.to_vec());
            }
            Ok(())
        })?;
        Ok(found)
    }

    fn tree(&mut self, root: usize, each: EachPair<'_>) -> io::Result<()> {
        let (mut open, mut seen) = (vec![root], HashSet::from([root]));
        while let Some(id) = open.pop() {
            let page = self.page(id)?;
            if kind(&page)? == usize::from(BRANCH) {
                for element in elements(&page)?.rev() {
                    // Checked here, so that overlapping branches cannot fill the list.
                    let child = number(&page, element + 8, 8)?;
                    if !seen.insert(child) {
                        return Err(damaged(&format!("page {child} is used twice")));
                    }
                    open.push(child);
                }
            } else {
                leaf(&page, each)?;
            }
        }
        Ok(())
    }

    fn meta_at(&mut self, offset: usize) -> io::Result<MetaPage> {
        let page = self.read(offset, HEADER + META_FIELDS + 8)?;
        let (fields, sum) = page[HEADER..].split_at(META_FIELDS);
        if !is_database(&page) || sum != checksum(fields).to_le_bytes() {
            return Err(damaged("a meta page has a wrong checksum"));
        }
        let (page_size, root) = (number(fields, 8, 4)?, number(fields, 16, 8)?);
        Ok(MetaPage { transaction: number(fields, 48, 8)?, page_size, root })
    }

    fn page(&mut self, id: usize) -> io::Result<Vec<u8>> {
        let size = self.meta.page_size;
        let offset = id.saturating_mul(size);
        let overflow = number(&self.read(offset, HEADER)?, 12, 4)?;
        self.read(offset, overflow.saturating_add(1).saturating_mul(size))
    }

    fn read(&mut self, offset: usize, length: usize) -> io::Result<Vec<u8>> {
        if offset.saturating_add(length) > self.bytes {
            return Err(damaged("a page is after the end of the file"));
        }
        let mut bytes = vec![0; length];
        self.file.seek(SeekFrom::Start(offset as u64))?;
        self.file.read_exact(&mut bytes)?;
        Ok(bytes)
    }
}

fn leaf(page: &[u8], each: EachPair<'_>) -> io::Result<()> {
    if kind(page)? != usize::from(LEAF) {
        return Err(damaged("a page of a tree is neither a branch nor a leaf"));
    }
    for element in elements(page)? {
        let field = |at| number(page, element + at, 4);
        let offset = element.saturating_add(field(4)?);
        let key = part(page, offset, field(8)?)?;
        each(key, part(page, offset + key.len(), field(12)?)?)?;
    }
    Ok(())
}

fn kind(page: &[u8]) -> io::Result<usize> {
    number(page, 8, 2)
}

/// Returns the offsets of the elements of a page.
fn elements(page: &[u8]) -> io::Result<impl DoubleEndedIterator<Item = usize>> {
    Ok((0..number(page, 10, 2)?).map(|at| HEADER + at * ELEMENT))
}

fn number(bytes: &[u8], at: usize, length: usize) -> io::Result<usize> {
    Ok(part(bytes, at, length)?.iter().rfold(0, |number, byte| number << 8 | usize::from(*byte)))
}

fn part(bytes: &[u8], at: usize, length: usize) -> io::Result<&[u8]> {
    bytes.get(at..at.saturating_add(length)).ok_or_else(|| damaged("an element exceeds its page"))
}
