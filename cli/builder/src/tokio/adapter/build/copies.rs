//! The runtime and the edited copies of crates, in a cache that concurrent builds share.

use std::fs;
use std::path::{Path, PathBuf};

use crate::crates::{SUPPORTED, Series};
use crate::error::{Error, Result};
use crate::system::{self, read_text, write};
use crate::version::Package;
use crate::{edit, plan};

macro_rules! runtime {
    ($($name:literal)*) => { &[$(($name, include_str!(concat!("../runtime/", $name)))),*] };
}

const RUNTIME: &[(&str, &str)] = runtime! {
    "host.rs" "lib.rs" "libc.rs" "lookup.rs" "process.rs" "selector.rs" "signals.rs"
    "socket_calls.rs" "socket_io.rs" "sockets.rs" "watch.rs" "world.wit"
};
const RUNTIME_MANIFEST: &str = r#"package = { name = "euston-runtime", edition = "2024" }
lib = { path = "lib.rs" }
"#;

#[derive(Hash)]
pub struct Copies {
    /// Named after the runtime and the edits, so a directory in it never changes.
    root: PathBuf,
}

impl Copies {
    pub fn new(cache: &Path) -> Result<Self> {
        let edited = Vec::from_iter(SUPPORTED.iter().filter(|series| !series.edits.is_empty()));
        let inputs = (RUNTIME, RUNTIME_MANIFEST, edited, include_str!("edit.rs"));
        let root = cache.join("tokio").join(system::fingerprint(inputs));
        create(&root.join("runtime"), |directory| {
            let mut files = RUNTIME.iter().chain(&[("Cargo.toml", RUNTIME_MANIFEST)]);
            files.try_for_each(|(name, text)| write(&directory.join(name), text))
        })?;
        // Cargo prints normalised paths.
        let root = root.canonicalize().map_err(Error::at(&root))?;
        Ok(Self { root })
    }

    pub fn contains(&self, package: &Package) -> bool {
        package
            .source
            .as_ref()
            .is_some_and(|path| Path::new(path).starts_with(&self.root))
    }

    pub fn path(&self, package: &Package) -> PathBuf {
        self.root
            .join(format!("{}-{}", package.name, package.version))
    }

    /// Copies and edits the crate in the directory `original`.
    pub fn add(&self, package: &Package, series: &Series, original: &Path) -> Result<()> {
        create(&self.path(package), |copy| {
            for file in system::files(original)? {
                write(&copy.join(&file), system::read(&original.join(&file))?)?;
            }
            for (path, edit) in series.edits {
                if !apply(copy, path, edit)? {
                    return Err(plan::unsupported_version(package, series.tested));
                }
            }
            let root = copy.join("src/lib.rs");
            write(&root, edit::without_lints(&read_text(&root)?))
        })
    }

    /// The arguments of rustc that connect the runtime to libc and the host.
    pub fn link_arguments(&self) -> impl Iterator<Item = String> {
        let definitions = RUNTIME
            .iter()
            .flat_map(|(_, text)| text.split("fn __wrap_").skip(1));
        let wraps =
            definitions.filter_map(|rest| Some(format!("--wrap={}", rest.split_once('(')?.0)));
        let world = format!("--component-type={}/runtime/world.wit", self.root.display());
        wraps
            .chain([world])
            .map(|argument| format!("-Clink-arg={argument}"))
    }
}

/// Whether the edit fits the file, or any file of the directory.
fn apply(root: &Path, path: &str, edit: &edit::Edit) -> Result<bool> {
    let path = root.join(path);
    let mut files = vec![path.clone()];
    if path.is_dir() {
        files = system::files(&path)?
            .iter()
            .map(|file| path.join(file))
            .collect();
        files.retain(|file| file.extension().is_some_and(|end| end == "rs"));
    }
    let mut fits = false;
    for file in files {
        if let Some(text) = edit.apply(&read_text(&file)?) {
            write(&file, text)?;
            fits = true;
        }
    }
    Ok(fits)
}

/// Creates a directory atomically, unless it exists.
fn create(directory: &Path, fill: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    if directory.is_dir() {
        return Ok(());
    }
    let unique = system::fingerprint((std::process::id(), std::time::SystemTime::now()));
    let partial = directory.with_file_name(format!(".{unique}"));
    let result = fill(&partial).and_then(|()| match fs::rename(&partial, directory) {
        // Another build has created it.
        Err(_) if directory.is_dir() => Ok(()),
        result => result.map_err(Error::at(directory)),
    });
    let _ = fs::remove_dir_all(partial);
    result
}
