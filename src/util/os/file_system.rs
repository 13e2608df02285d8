//! The kinds of file system that need care.

/// A kind of file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "only Linux has these kinds"))]
pub(crate) enum FileSystemKind {
    /// It frees the space of deleted and overwritten data only at its next commit.
    Btrfs,
    /// Its files take memory.
    InMemory,
    Other,
}
