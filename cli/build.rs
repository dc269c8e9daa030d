//! Records the commit of a release build, and orders its code.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if !env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        return;
    }
    if let Some(commit) = commit() {
        println!("cargo::rustc-env=EUSTON_COMMIT={commit}");
    }
    println!("cargo::rerun-if-changed=hot.ld");
    match code_order() {
        Some(argument) => println!("cargo::rustc-link-arg-bins={argument}"),
        None => println!("cargo::warning=the linker refuses hot.ld, so requests will be slower"),
    }
}

/// The argument that keeps the functions of a request together, if a program links with it. gold, for one, refuses the script.
fn code_order() -> Option<String> {
    let argument = format!("-T{}/hot.ld", env::var("CARGO_MANIFEST_DIR").ok()?);
    let directory = env::var_os("OUT_DIR")?;
    let source = Path::new(&directory).join("probe.rs");
    fs::write(&source, "fn main() {}").ok()?;
    let flags = env::var("CARGO_ENCODED_RUSTFLAGS").ok()?;
    let output = Command::new(env::var_os("RUSTC")?)
        .args(flags.split_terminator('\x1f'))
        .args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")))
        .arg(format!("-Clink-arg={argument}"))
        .args(["--target", &env::var("TARGET").ok()?, "--out-dir"])
        .arg(directory)
        .arg(source)
        .output();
    output.ok()?.status.success().then_some(argument)
}

/// The checked-out commit, unless the sources are no Git checkout or the caller has set `EUSTON_COMMIT`.
fn commit() -> Option<String> {
    println!("cargo::rerun-if-env-changed=EUSTON_COMMIT");
    if env::var_os("EUSTON_COMMIT").is_some() || !Path::new("../.git").exists() {
        return None;
    }
    let git = |arguments: &[&str]| {
        let output = Command::new("git")
            .arg("rev-parse")
            .args(arguments)
            .output();
        let output = output.ok().filter(|output| output.status.success())?;
        Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
    };
    let log = git(&["--git-path", "logs/HEAD"])?;
    if Path::new(&log).exists() {
        println!("cargo::rerun-if-changed={log}");
    }
    git(&["--short=8", "HEAD"])
}
