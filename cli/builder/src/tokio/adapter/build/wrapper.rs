//! Wraps rustc for the workspace's own crates, to keep shutdown code under `#[cfg(unix)]`.
//!
//! A crate that mentions `SignalKind` is compiled with `--cfg unix`. If its Unix code needs more
//! than signals, that fails, and the crate is compiled again without the flag.

use std::env;
use std::ffi::{OsStr, OsString};
use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, ExitCode};

use crate::cargo::TARGET;
use crate::error::{Error, Result};
use crate::system;

/// Set when this program runs as the wrapper: to the user's own wrapper, or empty.
pub const VARIABLE: &str = "EUSTON_INNER_WRAPPER";
const AS_UNIX: [&str; 3] = [
    "--cfg=unix",
    r#"--cfg=target_family="unix""#,
    "-Aexplicit_builtin_cfgs_in_flags",
];

pub fn configure(cargo: &mut Command) -> Result<()> {
    let program = env::current_exe().map_err(Error::at(Path::new("the build program")))?;
    cargo.env(
        VARIABLE,
        env::var_os("RUSTC_WORKSPACE_WRAPPER").unwrap_or_default(),
    );
    cargo.env("RUSTC_WORKSPACE_WRAPPER", program);
    Ok(())
}

pub fn run(inner: &OsStr) -> Result<ExitCode> {
    let inner = (!inner.is_empty()).then(|| inner.to_owned());
    let words = Vec::from_iter(inner.into_iter().chain(env::args_os().skip(1)));
    let (program, arguments) = words.split_first().ok_or(Error::Usage)?;
    let failed = Error::at(Path::new(program));
    let has_signals = arguments.iter().any(|word| word == TARGET) && mentions_signals(arguments)?;
    if has_signals {
        let output = Command::new(program)
            .args(arguments)
            .args(AS_UNIX)
            .output()
            .map_err(&failed)?;
        if output.status.success() {
            io::stdout().write_all(&output.stdout).map_err(&failed)?;
            io::stderr().write_all(&output.stderr).map_err(&failed)?;
            return Ok(ExitCode::SUCCESS);
        }
    }
    if !Command::new(program)
        .args(arguments)
        .status()
        .map_err(failed)?
        .success()
    {
        return Ok(ExitCode::FAILURE);
    }
    if has_signals {
        let name = env::var("CARGO_CRATE_NAME").unwrap_or_default();
        eprintln!(
            "warning: the `#[cfg(unix)]` code of {name} needs more than signals, so all of it is left out. \
             Without a listener for SIGTERM, `ctrl_c()` completes when the pod stops"
        );
    }
    Ok(ExitCode::SUCCESS)
}

/// Searches the directory of the crate's root.
fn mentions_signals(arguments: &[OsString]) -> Result<bool> {
    let is_rust = |path: &Path| path.extension().is_some_and(|end| end == "rs");
    let Some(root) = arguments.iter().map(Path::new).find(|path| is_rust(path)) else {
        return Ok(false);
    };
    let directory = Path::new(".").join(root).with_file_name("");
    let files = system::files(&directory)?
        .into_iter()
        .filter(|file| is_rust(file));
    let mut texts = files.filter_map(|file| system::read_text(&directory.join(file)).ok());
    Ok(texts.any(|text| text.contains("SignalKind")))
}
