//! Records the commit of a release build, and passes the linker the arguments that order its code and make it smaller.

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
    let script = format!(
        "-T{}/hot.ld",
        env::var("CARGO_MANIFEST_DIR").unwrap_or_default()
    );
    if pass_to_linker(&script).is_none() {
        println!("cargo::warning=the linker refuses hot.ld, so requests will be slower");
    }
    // Identical functions then share their code. GNU ld lacks this option.
    pass_to_linker("-Wl,--icf=all");
}

/// Adds an argument to the link of the binary, if a small program links with it. gold, for one, refuses a script.
fn pass_to_linker(argument: &str) -> Option<()> {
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
    let links = output.ok()?.status.success();
    links.then(|| println!("cargo::rustc-link-arg-bins={argument}"))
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
