//! Sets `cfg(dev_build)` in the build of `cargo run` and of the tests.
//!
//! `cfg(debug_assertions)` cannot tell that, since Cargo.toml turns them off for the program.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(dev_build)");
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "debug") {
        println!("cargo::rustc-cfg=dev_build");
    }
}
