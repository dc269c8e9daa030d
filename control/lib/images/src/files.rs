//! A sink for the files of an image, for callers that do not want them in a directory.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// What is at a path from now on.
pub enum Entry<'a> {
    /// A directory, with whatever is in it already.
    Directory,
    /// A file with this content.
    File(&'a mut dyn Read),
    /// A symbolic link. It may lead anywhere.
    Link(PathBuf),
    /// The same file as at another path of the image.
    Same(PathBuf),
    /// The path is removed, if it exists.
    Gone,
    /// A directory without anything in it.
    Emptied,
}

/// Takes the files of an image, in order.
pub trait Files: Send + 'static {
    /// Paths are relative and contain no `..`. An existing entry is replaced, and parent
    /// directories may be missing.
    ///
    /// # Errors
    /// An error aborts the unpacking.
    fn put(&mut self, path: &Path, entry: Entry<'_>) -> io::Result<()>;
}
