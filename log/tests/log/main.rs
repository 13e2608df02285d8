//! Tests of the log through the public API.

mod damage;
mod faults;
mod history;
mod later_words;
mod scripts;
#[path = "../../../tests/support/scripts_are_tests.rs"]
mod scripts_are_tests;
mod segments;
#[path = "../support/mod.rs"]
mod support;
