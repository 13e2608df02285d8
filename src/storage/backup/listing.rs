//! What a series has, by the names of its files. No I/O.

use std::cmp::Reverse;

use etcd_log::{Index, RaftIndex};

use super::layout::commands_of;
use super::store::StoredFile;
use crate::checkpoint::parse_name;

/// A sealed file of a series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    pub file: StoredFile,
    /// The last command before it. An erasure may have cut off more.
    pub before: Index,
    pub last: Index,
}

/// A checkpoint of a series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Base {
    pub file: StoredFile,
    /// Its last command.
    pub index: Index,
    /// The first entry after it.
    pub next: RaftIndex,
}

/// The files of a series, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    pub parts: Vec<Part>,
    pub bases: Vec<Base>,
    /// The last command of the base at which retention has let it begin; 0 if it was never shortened.
    pub(super) start: Index,
    /// Files whose deletion was interrupted or refused: they precede the start, or a longer part replaces them.
    pub(super) leftovers: Vec<StoredFile>,
}

/// Parts without a gap, and the bases among them. A base that touches no part is a run of its own.
#[derive(Clone, Debug)]
pub struct Run {
    pub parts: Vec<Part>,
    pub bases: Vec<Base>,
    /// The last command before it.
    pub before: Index,
    pub last: Index,
}

impl Listing {
    /// Sorts files. Those with other names are ignored.
    pub(super) fn of(files: Vec<StoredFile>, start: Index) -> Self {
        let mut parts = Vec::new();
        let mut bases = Vec::new();
        for file in files {
            if let Some((first, last)) = commands_of(&file.name) {
                parts.push(Part { file, before: Index(first.0.saturating_sub(1)), last });
            } else if let Some(named) = parse_name(file.name.as_ref()) {
                bases.push(Base { file, index: named.index, next: named.raft_index.next() });
            }
        }
        parts.sort_by_key(|part| (part.before, Reverse(part.last)));
        bases.sort_by_key(|base| base.next);

        // A damaged number must not make all files needless.
        let start = if bases.iter().any(|base| base.index == start) { start } else { Index(0) };
        let mut listing = Self { start, ..Self::default() };
        for part in parts {
            let is_replaced = listing.parts.last().is_some_and(|longer| part.last <= longer.last);
            // One that ends with the last command of the base may have entries without commands after that.
            if is_replaced || part.last < start {
                listing.leftovers.push(part.file);
            } else {
                listing.parts.push(part);
            }
        }
        listing.leftovers.extend(bases.extract_if(.., |it| it.index < start).map(|it| it.file));
        Self { bases, ..listing }
    }

    /// Returns all parts and bases.
    pub fn files(&self) -> impl Iterator<Item = &StoredFile> {
        self.parts.iter().map(|part| &part.file).chain(self.bases.iter().map(|base| &base.file))
    }

    pub fn is_empty(&self) -> bool {
        self.files().next().is_none()
    }

    pub fn bytes(&self) -> u64 {
        self.files().map(|file| file.bytes).sum()
    }

    /// Returns the last command in any file.
    pub fn last(&self) -> Index {
        let of_base = self.bases.last().map(|base| base.index);
        self.parts.last().map(|part| part.last).max(of_base).unwrap_or_default()
    }

    /// Returns whether the newest parts are missing. Only the first base is stored before a later command.
    pub fn lacks_end(&self, expected_reach: Option<Index>) -> bool {
        let first_base = expected_reach.or(self.reach());
        self.parts.last().map(|part| part.last).or(first_base).is_some_and(|it| it < self.last())
    }

    /// Returns the command after which it has its oldest state.
    pub fn reach(&self) -> Option<Index> {
        self.runs().iter().find_map(Run::reach)
    }

    /// Returns the part with a command.
    pub fn part_of(&self, command: Index) -> Option<&Part> {
        let at = self.parts.partition_point(|part| part.last < command);
        self.parts.get(at).filter(|part| part.before < command)
    }

    /// Returns what is left without some files.
    pub(super) fn without(&self, is_lost: impl Fn(&StoredFile) -> bool) -> Self {
        let mut rest = self.clone();
        rest.parts.retain(|part| !is_lost(&part.file));
        rest.bases.retain(|base| !is_lost(&base.file));
        rest
    }

    /// Returns the runs, oldest first. An intact series has one.
    pub fn runs(&self) -> Vec<Run> {
        let mut runs = Vec::new();
        for parts in self.parts.chunk_by(|part, next| next.before <= part.last) {
            let before = parts[0].before;
            let last = parts[parts.len() - 1].last;
            runs.push(Run { parts: parts.to_vec(), bases: Vec::new(), before, last });
        }
        for base in self.bases.iter().cloned() {
            let index = base.index;
            if let Some(run) = runs.iter_mut().rfind(|run| run.touches(index)) {
                run.bases.push(base);
            } else {
                runs.push(Run { parts: Vec::new(), bases: vec![base], before: index, last: index });
            }
        }
        runs.sort_by_key(|run| run.last);
        runs
    }
}

impl Run {
    /// Returns whether the state after a command is within the run, or at one of its ends.
    pub(crate) fn touches(&self, command: Index) -> bool {
        (self.before..=self.last).contains(&command)
    }

    /// Returns where a replay can start, oldest first. `None` is the empty state.
    pub fn starts(&self) -> impl DoubleEndedIterator<Item = Option<&Base>> {
        let beginning = (self.before == Index(0)).then_some(None);
        beginning.into_iter().chain(self.bases.iter().map(Some))
    }

    /// Returns the command after which it has every state; `None` if no replay can start.
    pub fn reach(&self) -> Option<Index> {
        let oldest = self.starts().next()?;
        Some(oldest.map_or(Index(0), |base| base.index))
    }

    /// Returns the parts with commands after one.
    pub fn parts_after(&self, command: Index) -> &[Part] {
        &self.parts[self.parts.partition_point(|part| part.last <= command)..]
    }

    /// Returns about how many bytes the log between two commands has.
    pub fn log_bytes(&self, after: Index, upto: Index) -> u64 {
        let share = |part: &Part| {
            let commands = part.last.min(upto).0.saturating_sub(part.before.max(after).0);
            let all = part.last.0.saturating_sub(part.before.0).max(1);
            // A skip takes so many indexes that the product needs more than 64 bits.
            let bytes = u128::from(part.file.bytes) * u128::from(commands) / u128::from(all);
            u64::try_from(bytes).unwrap_or(part.file.bytes)
        };
        self.parts_after(after).iter().take_while(|part| part.before < upto).map(share).sum()
    }

    /// Returns the files that its last state needs: the newest base, and the parts after it.
    pub(super) fn newest_chain(&self) -> impl Iterator<Item = &StoredFile> {
        self.chain(self.bases.last(), self.last)
    }

    /// Returns the files that lead from a start to a command.
    pub(super) fn chain<'r>(
        &'r self,
        start: Option<&'r Base>,
        upto: Index,
    ) -> impl Iterator<Item = &'r StoredFile> {
        let parts = self.parts_after(start.map_or(Index(0), |base| base.index));
        let parts = parts.iter().take_while(move |part| part.before < upto).map(|part| &part.file);
        start.map(|base| &base.file).into_iter().chain(parts)
    }
}

#[cfg(any(test, feature = "test-kits"))]
impl Listing {
    /// Parses parts like `1-5`, with 10 bytes for each command, and bases like `@5`, with 100 bytes.
    pub fn parse(text: &str, start: u64) -> Self {
        let file = |word: &str| {
            let written = std::time::UNIX_EPOCH;
            if let Some(index) = word.strip_prefix('@') {
                let name = format!("{index}-{index}-0.checkpoint");
                return StoredFile { name, bytes: 100, written };
            }
            let name = format!("{word}.sealed");
            let (first, last) = commands_of(&name).expect("a part is like 1-5");
            StoredFile { name, bytes: 10 * (last.0 + 1 - first.0), written }
        };
        Self::of(text.split(' ').map(file).collect(), Index(start))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names<'f>(files: impl IntoIterator<Item = &'f StoredFile>) -> Vec<&'f str> {
        files.into_iter().map(|file| file.name.split('.').next().unwrap()).collect()
    }

    #[test]
    fn joined_part_replaces_its_pieces() {
        let listing = Listing::parse("1-4 5-5 6-7 5-9 8-9 10-10", 0);
        assert_eq!(names(listing.files()), ["1-4", "5-9", "10-10"]);
        assert_eq!(names(&listing.leftovers), ["5-5", "6-7", "8-9"]);
    }

    #[test]
    fn start_counts_only_with_its_base() {
        let files = "1-4 5-8 9-12 @2 @8";
        assert_eq!(names(&Listing::parse(files, 8).leftovers), ["1-4", "2-2-0"]);
        assert!(Listing::parse(files, 9).leftovers.is_empty());
    }

    #[test]
    fn gap_costs_the_states_up_to_the_next_base() {
        let runs = Listing::parse("1-4 @6 9-12 20-24 25-30 31-31 @22 @30", 0).runs();
        let reaches: Vec<_> = runs.iter().map(|run| run.reach().map(|index| index.0)).collect();
        assert_eq!(reaches, [Some(0), Some(6), None, Some(22)]);
        assert_eq!(names(runs[3].newest_chain()), ["30-30-0", "31-31"]);
        assert_eq!(runs[3].log_bytes(Index(22), Index(26)), 40);
    }
}
