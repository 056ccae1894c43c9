//! Ends the build with one line on a platform that Balas does not support. There, `Cargo.toml` names no dependencies,
//! so nothing else fails first.

use std::env;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let value = |name| env::var(name).unwrap_or_default();
    let is_known = ["linux", "macos"].contains(&value("CARGO_CFG_TARGET_OS").as_str());
    if !is_known || value("CARGO_CFG_TARGET_POINTER_WIDTH") != "64" {
        println!(
            "cargo::error=Balas needs 64-bit Linux or macOS, and cannot be built for {}",
            value("TARGET")
        );
    }
}
