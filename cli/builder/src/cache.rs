//! The user's directory for downloads and toolchains.

use std::path::PathBuf;

/// `EUSTON_CACHE`, or `euston` in the user's cache. It need not exist.
pub fn directory() -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).map(PathBuf::from);
    let absolute = |name| variable(name).filter(|path| path.is_absolute());
    if let Some(own) = variable("EUSTON_CACHE").and_then(|own| std::path::absolute(own).ok()) {
        return Some(own);
    }
    let cache = absolute("XDG_CACHE_HOME").or_else(|| Some(absolute("HOME")?.join(".cache")))?;
    Some(cache.join("euston"))
}
