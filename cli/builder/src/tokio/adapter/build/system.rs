//! Files and programs, with errors that name them.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::error::{Error, Result};

pub fn read(path: &Path) -> Result<Vec<u8>> {
    fs::read(path).map_err(Error::at(path))
}

/// Empty if the file does not exist.
pub fn read_text(path: &Path) -> Result<String> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        result => result.map_err(Error::at(path)),
    }
}

/// Creates the directory. An unchanged file keeps its modification time.
pub fn write(path: &Path, content: impl AsRef<[u8]>) -> Result<()> {
    if fs::read(path).is_ok_and(|old| old == content.as_ref()) {
        return Ok(());
    }
    let created = path.parent().map_or(Ok(()), fs::create_dir_all);
    created
        .and_then(|()| fs::write(path, content))
        .map_err(Error::at(path))
}

/// The relative paths below `root`, without hidden entries and Cargo's output.
pub fn files(root: &Path) -> Result<Vec<PathBuf>> {
    let (mut files, mut pending) = (Vec::new(), vec![PathBuf::new()]);
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(root.join(&directory)).map_err(Error::at(root))? {
            let entry = entry.map_err(Error::at(root))?;
            let path = directory.join(entry.file_name());
            if entry.file_name().to_string_lossy().starts_with('.') || path == Path::new("target") {
                continue;
            }
            match entry.file_type().map_err(Error::at(root))?.is_dir() {
                true => pending.push(path),
                false => files.push(path),
            }
        }
    }
    Ok(files)
}

/// Returns the standard output, and shows the standard error.
pub fn output(command: &mut Command) -> Result<String> {
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.map_err(Error::at(Path::new(command.get_program())))?;
    if !output.status.success() {
        let words = [command.get_program()]
            .into_iter()
            .chain(command.get_args().take(1));
        let words = Vec::from_iter(words.map(|word| word.to_string_lossy()));
        return Err(Error::Failed(words.join(" ")));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// A cache key.
pub fn fingerprint(value: impl Hash) -> String {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}
