//! Has the linker merge identical functions in release builds, if it can. Instances of generic functions are often identical.

use std::env;
use std::path::Path;
use std::process::Command;

/// Understood by lld, gold and mold, but not by GNU ld or Apple's linker.
const FOLD: &str = "-Wl,--icf=all";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if env::var("PROFILE").is_ok_and(|profile| profile == "release")
        && links_with(FOLD) == Some(true)
    {
        println!("cargo::rustc-link-arg-bins={FOLD}");
    }
}

/// Whether an empty program links with this argument.
fn links_with(argument: &str) -> Option<bool> {
    let out_dir = env::var_os("OUT_DIR")?;
    let source = Path::new(&out_dir).join("probe.rs");
    std::fs::write(&source, "fn main() {}").ok()?;
    let flags = env::var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    let linker = env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}"));
    let output = Command::new(env::var_os("RUSTC")?)
        .arg(source)
        .args(["--target", &env::var("TARGET").ok()?, "--out-dir"])
        .arg(out_dir)
        .args(flags.split('\x1f').filter(|flag| !flag.is_empty()))
        .args(linker)
        .arg(format!("-Clink-arg={argument}"))
        .output();
    Some(output.ok()?.status.success())
}
