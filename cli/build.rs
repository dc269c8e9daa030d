//! Lists the files of the adapters. For release builds, also records the commit, and adds the linker options that make the binary smaller where they work.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, io};

/// Merges identical functions, as instances of generic functions often are. Understood by lld, gold and mold, but not by GNU ld
/// or Apple's linker.
const FOLD: &str = "-Wl,--icf=all";

/// Stores relative relocations as a bitmap (`DT_RELR`), which needs glibc 2.36 at run time.
const PACK_RELOCATIONS: &str = "-Wl,-z,pack-relative-relocs";

/// Directories of an adapter that projects do not get.
const NOT_EMBEDDED: [&str; 3] = ["tests", "__pycache__", "node_modules"];

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    list_adapters()?;
    configure_release();
    Ok(())
}

/// Writes the table that src/adapter.rs includes.
fn list_adapters() -> io::Result<()> {
    println!("cargo::rerun-if-changed=adapters");
    let (mut rows, mut pending) = (Vec::new(), vec![PathBuf::new()]);
    while let Some(dir) = pending.pop() {
        for entry in std::fs::read_dir(Path::new("adapters").join(&dir))? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with('.') || NOT_EMBEDDED.contains(&&*name) {
                continue;
            }
            let path = dir.join(name);
            if entry.file_type()?.is_dir() {
                pending.push(path);
            } else if dir != Path::new("") {
                let source =
                    format!(r#"concat!(env!("CARGO_MANIFEST_DIR"), "/adapters/", {path:?})"#);
                rows.push(format!("({path:?}, include_bytes!({source})),\n"));
            }
        }
    }
    rows.sort();
    let out = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default());
    std::fs::write(out.join("adapters.rs"), format!("&[\n{}]", rows.concat()))
}

fn configure_release() {
    if !env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        return;
    }
    if let Some(commit) = commit() {
        println!("cargo::rustc-env=EUSTON_COMMIT={commit}");
    }
    if link_probe(FOLD).is_some() {
        println!("cargo::rustc-link-arg-bins={FOLD}");
    }
    // lld accepts the option whatever the C library supports, so the probe must also run.
    if uses_host_libc() && link_probe(PACK_RELOCATIONS).is_some_and(|probe| runs(&probe)) {
        println!("cargo::rustc-link-arg-bins={PACK_RELOCATIONS}");
    }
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

/// False if another target or a configured linker may select an older C library than this machine's.
fn uses_host_libc() -> bool {
    env::var_os("HOST") == env::var_os("TARGET") && env::var_os("RUSTC_LINKER").is_none()
}

fn runs(program: &Path) -> bool {
    let output = Command::new(program).output();
    output.is_ok_and(|output| output.status.success())
}

/// Links an empty program with this argument, and returns its path.
fn link_probe(argument: &str) -> Option<PathBuf> {
    let probe = Path::new(&env::var_os("OUT_DIR")?).join("probe");
    let source = probe.with_extension("rs");
    std::fs::write(&source, "fn main() {}").ok()?;
    let flags = env::var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    let linker = env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}"));
    let output = Command::new(env::var_os("RUSTC")?)
        .arg(source)
        .args(["--target", &env::var("TARGET").ok()?, "-o"])
        .arg(&probe)
        .args(flags.split('\x1f').filter(|flag| !flag.is_empty()))
        .args(linker)
        .arg(format!("-Clink-arg={argument}"))
        .output();
    output.ok()?.status.success().then_some(probe)
}
