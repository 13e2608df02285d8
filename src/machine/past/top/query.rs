//! What to count: the keys, the span, and the form of the tables.

use etcd_base::util::point_in_time::PointInTime;
use etcd_base::util::scope::Scope;
use etcd_log::KeyRange;
use etcd_projections::client_ranges;

use super::counter::Measure;
use super::prefixes::Prefixes;

/// A request for the top writers and the largest data.
#[derive(Clone, Debug)]
pub struct TopQuery {
    pub scope: Scope,
    /// The state after which changes count; by default five minutes before the end, or the oldest.
    pub from: Option<PointInTime>,
    /// The state up to which they count; by default the newest.
    pub to: Option<PointInTime>,
    /// The number of rows of each table.
    pub limit: usize,
    /// The order of the writers.
    pub sort: Measure,
    /// The number of parts of a prefix after the selected key, at least one; by default it is chosen.
    pub depth: Option<usize>,
}

impl TopQuery {
    /// The maximum of `limit`.
    pub const MAX_LIMIT: usize = 1000;

    /// The maximum of `depth`. Each level has a counter.
    pub const MAX_DEPTH: usize = 8;

    /// Returns an empty counter of prefixes.
    pub(super) fn prefixes(&self, measure: Measure) -> Prefixes {
        Prefixes::new(self.scope.key().as_bytes().len(), self.depth, measure)
    }

    /// Returns the selected parts of some ranges, sorted and without overlaps; `None` if there are none. The
    /// keys of the system are then left out.
    pub fn within(&self, ranges: &[KeyRange]) -> Option<Vec<KeyRange>> {
        let selected = self.scope.ranges();
        let pairs = itertools::iproduct!(&selected, ranges);
        let shared = KeyRange::union(pairs.filter_map(|(one, other)| shared(one, other)).collect());
        (!shared.is_empty()).then(|| shared.iter().flat_map(client_ranges).collect())
    }
}

/// Returns the intersection of two ranges.
fn shared(one: &KeyRange, other: &KeyRange) -> Option<KeyRange> {
    let end = one.end().into_iter().chain(other.end()).min();
    KeyRange::new(one.start().max(other.start()), end).ok()
}

#[cfg(test)]
mod tests {
    use etcd_log::KeyPath;

    use super::*;

    fn within(scope: &Scope, ranges: &[&str]) -> Option<String> {
        let ranges: Vec<KeyRange> = ranges.iter().map(|range| range.parse().unwrap()).collect();
        let (scope, sort) = (scope.clone(), Measure::Count);
        let query = TopQuery { scope, from: None, to: None, limit: 1, sort, depth: None };
        query.within(&ranges).map(|found| itertools::join(found, " "))
    }

    #[test]
    fn selection_is_cut_to_the_ranges_and_lacks_the_system() {
        let key = |text| KeyPath::exact(text).unwrap();
        let (all, app) = (Scope::Subtree(KeyPath::top()), Scope::Subtree(key("/app")));
        assert_eq!(within(&all, &[","]).unwrap(), ",/_etcd/ /_etcd0,");
        assert_eq!(within(&all, &["c,e", "a,d"]).unwrap(), "a,e");
        assert_eq!(within(&app, &[","]).unwrap(), "/app,/app%00 /app/,/app0");
        assert_eq!(within(&app, &["/app/,/app0", "/b,/c"]).unwrap(), "/app/,/app0");
        assert_eq!(within(&app, &["/b,/c"]), None);
        assert_eq!(within(&Scope::Prefix(key("s:")), &["s:5,"]).unwrap(), "s:5,s;");
        assert_eq!(within(&Scope::Prefix(key("/_etcd/")), &[","]).unwrap(), "");
    }
}
