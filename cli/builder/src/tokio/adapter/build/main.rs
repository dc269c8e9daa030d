//! Builds a binary that uses tokio as `.euston/build/app.wasm`.
//!
//! ```sh
//! rustc --edition 2021 -o /tmp/build main.rs && EUSTON_CACHE=/tmp/cache /tmp/build [DIRECTORY/]BINARY
//! ```

mod c_compiler;
mod cargo;
mod copies;
mod crates;
mod edit;
mod error;
mod json;
mod plan;
mod resolve;
mod system;
mod telemetry;
#[cfg(test)]
#[path = "../tests/build.rs"]
mod tests;
mod version;
mod workspace;
mod wrapper;

use std::env;
use std::path::Path;
use std::process::ExitCode;

use cargo::Cargo;
use copies::Copies;
use error::{Error, Result};
use workspace::Binary;

/// That of tokio's worker threads. The linker's default is half of it.
const STACK_BYTES: usize = 2 << 20;

fn main() -> ExitCode {
    let result = match env::var_os(wrapper::VARIABLE) {
        Some(inner) => wrapper::run(&inner),
        None => build().map(|()| ExitCode::SUCCESS),
    };
    result.unwrap_or_else(|error| {
        eprintln!("error: {error}");
        ExitCode::FAILURE
    })
}

fn build() -> Result<()> {
    let arguments = Vec::from_iter(env::args().skip(1));
    let ([entry], Some(cache)) = (&arguments[..], env::var_os("EUSTON_CACHE")) else {
        return Err(Error::Usage);
    };
    let (directory, name) = entry.rsplit_once('/').unwrap_or((".", entry));
    let project = env::current_dir().map_err(Error::at(Path::new(".")))?;
    let cargo = Cargo::new(&project.join(directory), &project.join(".euston/cargo"))?;
    let copies = Copies::new(&project.join(cache))?;
    let binary = Binary::find(&cargo.members()?, name)?;
    let packages = resolve::run(&cargo, &copies, &binary)?;
    telemetry::warn(&packages, &binary.manifests);

    let mut command = cargo.command("rustc");
    command
        .args(binary.selection())
        .args(["--release", "--bin", name]);
    command.arg("--message-format=json-render-diagnostics");
    command.args(["--", &format!("-Clink-arg=-zstack-size={STACK_BYTES}")]);
    command.args(copies.link_arguments());
    c_compiler::configure(&mut command, &packages)?;
    wrapper::configure(&mut command)?;
    let messages = system::output(&mut command).map_err(|_| Error::Compile)?;
    let mut messages = messages.lines().rev().filter_map(json::parse);
    let built = messages.find(|message| !message["executable"].text().is_empty());
    let built = built.ok_or(Error::Output("cargo rustc"))?;
    let component = system::read(Path::new(built["executable"].text()))?;
    system::write(&project.join(".euston/build/app.wasm"), component)
}
