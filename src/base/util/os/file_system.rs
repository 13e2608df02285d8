//! The kinds of file system that need care.

/// A kind of file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileSystemKind {
    /// It frees the space of deleted and overwritten data only at its next commit.
    Btrfs,
    /// Its files take memory.
    InMemory,
    /// It accepts `fallocate`, but allocates nothing.
    Zfs,
    Other,
}
