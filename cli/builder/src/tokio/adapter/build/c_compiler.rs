//! Finds a C compiler and headers for WebAssembly, and passes them to the crate `cc`.

use std::collections::BTreeSet;
use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::error::{Error, Result};
use crate::version::Package;

/// Common crates with C code. Others also get the compiler, but report its absence themselves.
const NEEDED_BY: [&str; 3] = ["aws-lc-sys", "ring", "zstd-sys"];
/// With one of these, the user has chosen the compiler.
const CHOICES: [&str; 3] = ["CC_wasm32_wasip2", "CC_wasm32-wasip2", "TARGET_CC"];
/// Apple's clang has no backend for WebAssembly, and Homebrew's is not in PATH.
const COMPILERS: [&str; 4] = [
    "/opt/wasi-sdk/bin/clang",
    "clang",
    "/opt/homebrew/opt/llvm/bin/clang",
    "/usr/local/opt/llvm/bin/clang",
];
/// The compiler's own, and those of Debian, Fedora, Arch Linux and Homebrew.
const SYSROOTS: [&str; 6] = [
    "",
    "--sysroot=/usr",
    "--sysroot=/usr/wasm32-wasi",
    "--sysroot=/usr/share/wasi-sysroot",
    "--sysroot=/opt/homebrew/share/wasi-sysroot",
    "--sysroot=/usr/local/share/wasi-sysroot",
];
/// Older distributions have headers only for the later ones, whose objects are compatible.
const TARGETS: [&str; 3] = ["wasm32-wasip2", "wasm32-wasip1", "wasm32-wasi"];

pub fn configure(cargo: &mut Command, packages: &BTreeSet<Package>) -> Result<()> {
    if CHOICES.iter().any(|name| env::var_os(name).is_some()) {
        return Ok(());
    }
    let compilers = match env::var_os("WASI_SDK_PATH") {
        Some(sdk) => vec![Path::new(&sdk).join("bin/clang")],
        None => COMPILERS.map(PathBuf::from).into(),
    };
    let Some((compiler, flags)) = compilers.iter().find_map(|one| Some((one, flags(one)?))) else {
        let user = packages.iter().find(|one| NEEDED_BY.contains(&&*one.name));
        return user.map_or(Ok(()), |user| Err(Error::NoCCompiler(user.name.clone())));
    };
    let own = env::var("CFLAGS_wasm32_wasip2").unwrap_or_default();
    cargo.env("CC_wasm32_wasip2", compiler);
    // aws-lc passes -pthread, with which clang 14 crashes.
    cargo.env("CFLAGS_wasm32_wasip2", format!("{flags} -no-pthread {own}"));
    let archiver = compiler.with_file_name("llvm-ar");
    if archiver.is_absolute() && archiver.exists() && env::var_os("AR_wasm32_wasip2").is_none() {
        cargo.env("AR_wasm32_wasip2", archiver);
    }
    Ok(())
}

/// The flags with which `compiler` compiles a header of wasi-libc.
fn flags(compiler: &Path) -> Option<String> {
    let with_sysroot = |sysroot| TARGETS.map(|target| format!("--target={target} {sysroot}"));
    SYSROOTS.into_iter().flat_map(with_sysroot).find(|flags| {
        let mut probe = Command::new(compiler);
        probe.args(flags.split_whitespace());
        probe.args(["-include", "wasi/api.h", "-xc", "-S", "-o-", "-"]);
        probe.output().is_ok_and(|output| output.status.success())
    })
}
