//! Why a build stops, and what the user can do.

use std::path::{Path, PathBuf};
use std::{fmt, io};

use crate::version::{Package, Version};

pub type Result<T> = std::result::Result<T, Error>;

const MANUAL: &str = "see \"Rust services on tokio\" in the manual";

#[derive(Debug)]
pub enum Error {
    Usage,
    Io(PathBuf, io::Error),
    /// The program has printed the cause.
    Failed(String),
    Output(&'static str),
    OldRust {
        found: Version,
        oldest: Version,
    },
    NoBinary {
        name: String,
        known: Vec<String>,
    },
    AmbiguousBinary(String),
    NoTokio(String),
    Version {
        package: Package,
        supported: Version,
    },
    /// In the private lock file.
    Update(Package, Version),
    Source(Package),
    Unsupported {
        name: String,
        remedy: &'static str,
    },
    Unsettled,
    NoCCompiler(String),
    Compile,
}

impl Error {
    pub fn at(path: &Path) -> impl Fn(io::Error) -> Self + '_ {
        move |error| Self::Io(path.to_owned(), error)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Usage => write!(f, "set EUSTON_CACHE, and pass [DIRECTORY/]BINARY"),
            Self::Io(path, error) => write!(f, "{}: {error}", path.display()),
            Self::Failed(program) => write!(f, "`{program}` failed"),
            Self::Output(program) => write!(f, "cannot read the output of `{program}`"),
            Self::OldRust { found, oldest } => write!(
                f,
                "Rust {found} is older than {oldest}; run `rustup update`, and set RUSTUP_TOOLCHAIN=stable if the project pins a version"
            ),
            Self::NoBinary { name, known } => write!(
                f,
                "there is no binary {name:?}; set `entry` in euston.toml to one of {known:?}"
            ),
            Self::AmbiguousBinary(name) => {
                write!(f, "several packages have a binary {name:?}; rename one")
            }
            Self::NoTokio(name) => write!(
                f,
                "{name} does not use tokio's runtime; build it with `command` and `source` in euston.toml, without `adapter`"
            ),
            Self::Version { package, supported } => {
                let Package { name, version, .. } = package;
                write!(f, "{name} {version} is not supported, but {supported} is. ")?;
                match version.is_compatible(*supported) {
                    true => write!(
                        f,
                        "Run:\n\n    cargo update {name}@{version} --precise {supported}"
                    ),
                    false => write!(
                        f,
                        "Change the requirement; `cargo tree -i {name}@{version}` shows where it is"
                    ),
                }
            }
            Self::Update(Package { name, version, .. }, to) => write!(
                f,
                "{name} {version} is not supported, and `cargo update {name}@{version} --precise {to}` failed; remove the cause above"
            ),
            Self::Source(Package { name, .. }) => write!(
                f,
                "the build edits a copy of {name}, which must come from crates.io; remove its [patch], path or git source"
            ),
            Self::Unsupported { name, remedy } => write!(
                f,
                "{name} does not work in WebAssembly: {remedy}. `cargo tree -i {name}` shows what needs it"
            ),
            Self::Unsettled => write!(
                f,
                "the project's requirements conflict with the supported versions; {MANUAL}"
            ),
            Self::NoCCompiler(name) => write!(
                f,
                "{name} needs a C compiler for WebAssembly. Set WASI_SDK_PATH to a copy of wasi-sdk, or run one of:\n\n    \
                 sudo apt-get install clang llvm wasi-libc\n    \
                 sudo dnf install clang llvm wasi-libc-devel\n    \
                 brew install llvm wasi-libc"
            ),
            Self::Compile => write!(
                f,
                "the build failed. If the native build works: WebAssembly has no threads, child processes, Unix sockets or `std::os::unix`, \
                 and an old dependency may need `cargo update NAME`; {MANUAL}"
            ),
        }
    }
}
