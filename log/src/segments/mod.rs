//! The segments: the encoding of records, the index of the entries, and the list of full segments.
//!
//! Every segment begins with a *base frame*: the vote, the purge point, the last entry, and the state of the checksum
//! chain. So the vote never depends on older segments. A full segment is released only after the next one has a
//! durable base frame. A truncation records what remains: the last entry, and the number of commands.

pub(crate) mod frame;
pub(crate) mod full_segments;
pub(crate) mod segment;
pub(crate) mod tail;
