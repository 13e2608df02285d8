//! Leadership: when this machine campaigns, leads, steps down and hands over.

#[allow(dead_code, unused_imports, reason = "no task runs it yet")]
mod phase;
