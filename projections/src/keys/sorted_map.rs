//! A map, sorted by the bytes of its keys, whose copies share their nodes: a B+ tree with copy on write.
//!
//! ```text
//! branch          (a, ·)           (k, ·)        a child has the keys from its own to the next one
//!                    │                │
//! leaves     (a, 1) (c, 2)    (k, 3) (m, 4) (z, 5)
//! ```
//!
//! A copy takes constant time. A change then copies the nodes on its path, once. Each branch knows how
//! many entries are below it, so that counting a range takes as long as a lookup.
//!
//! This map holds the keys, and so most of the memory of a machine. Unlike those of imbl, its leaves
//! take only as much memory as their entries, and it is built from sorted entries without a search.
//!
//! Not here: the search within a node (`items`).

mod items;

use std::borrow::Borrow;
use std::sync::Arc;
use std::{fmt, mem, slice};

use items::Items;

/// The maximum number of entries of a leaf. Copying a shared leaf touches each of its values.
const LEAF: usize = 16;

/// The maximum number of children of a branch.
const BRANCH: usize = 32;

/// A node with fewer entries or children is joined with its neighbour.
const MIN_ENTRIES: usize = 4;

/// A sorted map that is copied in constant time.
#[derive(Clone)]
pub(crate) struct SortedMap<K, V> {
    root: Node<K, V>,
}

/// All leaves have the same depth.
#[derive(Clone)]
enum Node<K, V> {
    Leaf(Arc<Leaf<K, V>>),
    /// The key of the first child is not searched. It is the key of the branch in its parent, unless
    /// the branch is the first of its level. The number is that of all entries below.
    Branch(Arc<Branch<K, V>>, usize),
}

/// A node is larger than its maximum between a join and the next split.
type Leaf<K, V> = Items<K, V, { LEAF + MIN_ENTRIES }, 0>;
type Branch<K, V> = Items<K, Node<K, V>, { BRANCH + MIN_ENTRIES }, 1>;

/// A node, with a key that is after all keys of earlier nodes, and after none of its own.
type Child<K, V> = (K, Node<K, V>);

impl<K: Borrow<[u8]> + Clone, V: Clone> SortedMap<K, V> {
    /// Returns the number of entries.
    pub(crate) fn len(&self) -> usize {
        self.root.entries()
    }

    /// Returns the number of entries before a key.
    pub(crate) fn rank(&self, key: &[u8]) -> usize {
        let (mut node, mut before) = (&self.root, 0);
        loop {
            match node {
                Node::Branch(children, _) => {
                    let at = child_with(children, key);
                    before += entries_of(&children[..at]);
                    node = &children[at].1;
                }
                Node::Leaf(entries) => {
                    let (Ok(at) | Err(at)) = entries.search(key);
                    return before + at;
                }
            }
        }
    }

    /// Returns the value of a key.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&V> {
        self.get_key_value(key).map(|(_, value)| value)
    }

    /// Returns the entry of a key.
    pub(crate) fn get_key_value(&self, key: &[u8]) -> Option<(&K, &V)> {
        let mut node = &self.root;
        loop {
            match node {
                Node::Branch(children, _) => node = &children[child_with(children, key)].1,
                Node::Leaf(entries) => {
                    let (key, value) = &entries[entries.search(key).ok()?];
                    return Some((key, value));
                }
            }
        }
    }

    /// Returns the value of a key, for modification.
    pub(crate) fn get_mut(&mut self, key: &[u8]) -> Option<&mut V> {
        let mut node = &mut self.root;
        loop {
            match node {
                Node::Branch(children, _) => {
                    let at = child_with(children, key);
                    node = Arc::make_mut(children).value_mut(at);
                }
                Node::Leaf(entries) => {
                    let at = entries.search(key).ok()?;
                    return Some(Arc::make_mut(entries).value_mut(at));
                }
            }
        }
    }

    /// Sets a key, and returns its previous value.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let previous = self.root.insert(key, value);
        if let Some(second) = self.root.split_if_large() {
            let first = (self.root.first_key().clone(), mem::take(&mut self.root));
            self.root = Node::branch(vec![first, second]);
        }
        previous
    }

    /// Removes a key, and returns its value.
    pub(crate) fn remove(&mut self, key: &[u8]) -> Option<V> {
        let value = self.root.remove(key)?;
        while let Node::Branch(children, _) = &self.root
            && let [(_, only)] = &children[..]
        {
            self.root = only.clone();
        }
        Some(value)
    }

    /// Returns all entries in order, and drops each node when it gets there.
    pub(crate) fn into_entries(self) -> impl Iterator<Item = (K, V)> {
        let mut nodes = vec![self.root];
        let leaves = std::iter::from_fn(move || {
            loop {
                match nodes.pop()? {
                    Node::Leaf(entries) => return Some(Arc::unwrap_or_clone(entries).into_vec()),
                    Node::Branch(children, _) => {
                        nodes.extend(children.iter().rev().map(|(_, child)| child.clone()));
                    }
                }
            }
        });
        leaves.flatten()
    }

    /// Returns the entries in order, from a key on.
    pub(crate) fn iter_from<'a>(&'a self, first: &[u8]) -> Entries<'a, K, V> {
        let (mut node, mut branches) = (&self.root, Vec::new());
        loop {
            match node {
                Node::Branch(children, _) => {
                    let at = child_with(children, first);
                    branches.push(children[at + 1..].iter());
                    node = &children[at].1;
                }
                Node::Leaf(entries) => {
                    let (Ok(at) | Err(at)) = entries.search(first);
                    return Entries { branches, leaf: entries[at..].iter() };
                }
            }
        }
    }
}

impl<K, V> SortedMap<K, V> {
    /// Returns all entries in order.
    pub(crate) fn iter(&self) -> Entries<'_, K, V> {
        let mut entries = Entries { branches: Vec::new(), leaf: [].iter() };
        entries.enter(&self.root);
        entries
    }

    /// Drops the map, and calls `step` after each branch that no copy shares.
    pub(crate) fn drop_in_steps(self, step: &mut impl FnMut()) {
        let mut nodes = vec![self.root];
        while let Some(node) = nodes.pop() {
            if let Node::Branch(children, _) = node
                && let Some(children) = Arc::into_inner(children)
            {
                nodes.extend(children.into_vec().into_iter().map(|(_, child)| child));
                step();
            }
        }
    }
}

impl<K: Borrow<[u8]> + Clone, V: Clone> Node<K, V> {
    fn leaf(entries: Vec<(K, V)>) -> Self {
        Self::Leaf(Arc::new(Items::new(entries)))
    }

    fn branch(children: Vec<Child<K, V>>) -> Self {
        let entries = entries_of(&children);
        Self::Branch(Arc::new(Items::new(children)), entries)
    }

    /// Returns the number of all entries in or below the node.
    fn entries(&self) -> usize {
        match self {
            Self::Leaf(entries) => entries.len(),
            Self::Branch(_, entries) => *entries,
        }
    }

    /// Returns the number of entries or children.
    fn len(&self) -> usize {
        match self {
            Self::Leaf(entries) => entries.len(),
            Self::Branch(children, _) => children.len(),
        }
    }

    /// Returns the first key of a node that is not empty.
    fn first_key(&self) -> &K {
        match self {
            Self::Leaf(entries) => &entries[0].0,
            Self::Branch(children, _) => &children[0].0,
        }
    }

    fn into_child(self) -> Child<K, V> {
        (self.first_key().clone(), self)
    }

    /// Sets a key. The node may become too large.
    fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self {
            Self::Leaf(entries) => {
                let entries = Arc::make_mut(entries);
                match entries.search(key.borrow()) {
                    Ok(at) => return Some(mem::replace(entries.value_mut(at), value)),
                    Err(at) => entries.insert(at, (key, value)),
                }
                None
            }
            Self::Branch(children, entries) => {
                let children = Arc::make_mut(children);
                let at = child_with(children, key.borrow());
                let previous = children.value_mut(at).insert(key, value);
                *entries += usize::from(previous.is_none());
                split_child(children, at);
                previous
            }
        }
    }

    /// Removes a key. The node may become too small.
    fn remove(&mut self, key: &[u8]) -> Option<V> {
        match self {
            Self::Leaf(entries) => {
                let at = entries.search(key).ok()?;
                Some(Arc::make_mut(entries).remove(at).1)
            }
            Self::Branch(children, entries) => {
                let children = Arc::make_mut(children);
                let at = child_with(children, key);
                let value = children.value_mut(at).remove(key)?;
                *entries -= 1;
                if children[at].1.len() < MIN_ENTRIES && children.len() > 1 {
                    let first = at.saturating_sub(1);
                    let (_, second) = children.remove(first + 1);
                    children.value_mut(first).append(second);
                    split_child(children, first);
                }
                Some(value)
            }
        }
    }

    /// Takes the second half of a node that is too large.
    fn split_if_large(&mut self) -> Option<Child<K, V>> {
        let second = match self {
            Self::Leaf(entries) if entries.len() > LEAF => {
                Self::leaf(Arc::make_mut(entries).second_half())
            }
            Self::Branch(children, entries) if children.len() > BRANCH => {
                let second = Self::branch(Arc::make_mut(children).second_half());
                *entries -= second.entries();
                second
            }
            Self::Leaf(_) | Self::Branch(..) => return None,
        };
        Some(second.into_child())
    }

    /// Appends the next node of the same level.
    fn append(&mut self, next: Self) {
        match (self, next) {
            (Self::Leaf(entries), Self::Leaf(next)) => {
                Arc::make_mut(entries).append(Arc::unwrap_or_clone(next));
            }
            (Self::Branch(children, entries), Self::Branch(next, more)) => {
                *entries += more;
                Arc::make_mut(children).append(Arc::unwrap_or_clone(next));
            }
            _ => unreachable!("all leaves have the same depth"),
        }
    }
}

/// Returns the position of the child to which a key belongs.
fn child_with<K: Borrow<[u8]>, V>(children: &Branch<K, V>, key: &[u8]) -> usize {
    children.search(key).unwrap_or_else(|next| next - 1)
}

fn entries_of<K: Borrow<[u8]> + Clone, V: Clone>(children: &[Child<K, V>]) -> usize {
    children.iter().map(|(_, child)| child.entries()).sum()
}

/// Splits a child if it is too large.
fn split_child<K: Borrow<[u8]> + Clone, V: Clone>(children: &mut Branch<K, V>, at: usize) {
    if let Some(second) = children.value_mut(at).split_if_large() {
        children.insert(at + 1, second);
    }
}

/// Builds a map from entries in any order. This is fastest if they are sorted. Of equal keys, the last
/// one counts.
impl<K: Borrow<[u8]> + Clone, V: Clone> FromIterator<(K, V)> for SortedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let (mut level, mut unsorted) = (Vec::new(), Vec::new());
        let mut leaf: Vec<(K, V)> = Vec::with_capacity(LEAF);
        for entry in entries {
            if leaf.last().is_some_and(|(last, _)| last.borrow() >= entry.0.borrow()) {
                unsorted.push(entry);
                continue;
            }
            if leaf.len() == LEAF {
                let full = mem::replace(&mut leaf, Vec::with_capacity(LEAF));
                level.push(Node::leaf(full));
            }
            leaf.push(entry);
        }
        level.push(Node::leaf(leaf));
        while level.len() > 1 {
            let count = level.len().div_ceil(BRANCH);
            let mut children = level.into_iter().map(Node::into_child);
            let branch = |_| Node::branch(children.by_ref().take(BRANCH).collect());
            level = (0..count).map(branch).collect();
        }
        let mut map = Self { root: level.pop().unwrap_or_default() };
        for (key, value) in unsorted {
            map.insert(key, value);
        }
        map
    }
}

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        Self { root: Node::default() }
    }
}

impl<K, V> Default for Node<K, V> {
    fn default() -> Self {
        Self::Leaf(Arc::default())
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SortedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

/// The entries of a map, in order.
pub(crate) struct Entries<'a, K, V> {
    /// The remaining children of each branch above the leaf.
    branches: Vec<slice::Iter<'a, Child<K, V>>>,
    leaf: slice::Iter<'a, (K, V)>,
}

impl<'a, K, V> Entries<'a, K, V> {
    fn enter(&mut self, node: &'a Node<K, V>) {
        match node {
            Node::Leaf(entries) => self.leaf = entries.iter(),
            Node::Branch(children, _) => self.branches.push(children.iter()),
        }
    }
}

impl<'a, K, V> Iterator for Entries<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((key, value)) = self.leaf.next() {
                return Some((key, value));
            }
            match self.branches.last_mut()?.next() {
                Some((_, child)) => self.enter(child),
                None => drop(self.branches.pop()),
            }
        }
    }
}

#[cfg(test)]
mod tests;
