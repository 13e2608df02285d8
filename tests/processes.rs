//! All tests with real processes. They are one program, so it is linked once, and their waits overlap.

mod api;
mod clients;
mod cluster;
mod durability;
mod page;
mod program;
mod support;
