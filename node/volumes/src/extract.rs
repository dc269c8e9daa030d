//! Reading a tar archive into a directory.

use std::cell::Cell;
use std::io::{self, BufWriter, Read, Write};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use cap_std::fs::{Dir, OpenOptions};
use tar::EntryType;

use crate::{DEPTH_MAX, Error, Summary, if_present};

/// The headers of one entry, with its long names and PAX records, which `tar` holds in memory. Also the padding at the end.
const HEADERS_BYTES_MAX: u64 = 1 << 20;
const BUFFER_BYTES: usize = 256 << 10;

/// Checks that [`extract`] accepts the archive's format and paths. Writes nothing.
///
/// # Errors
/// As [`extract`], apart from conflicts between entries.
pub fn check(input: &mut dyn Read) -> Result<Summary, Error> {
    read(input, &mut |_, _| Ok(()))
}

/// Extracts an archive into the empty directory `dir`, and syncs it. After an error `dir` is to be deleted.
///
/// Owners, special mode bits and the times of directories are not restored. Symbolic links may have any target; they are
/// never followed out of `dir`.
///
/// # Errors
/// If the archive is damaged or truncated, has a device or a path outside the volume, or cannot be written.
pub fn extract(input: &mut dyn Read, dir: &Path) -> Result<Summary, Error> {
    let top = Path::new(".");
    let root = Dir::open_ambient_dir(dir, cap_std::ambient_authority()).map_err(Error::io(top))?;
    let summary = read(input, &mut |path, item| create(&root, path, item))?;
    sync_tree(&root, 0).map_err(Error::io(top))?;
    Ok(summary)
}

enum Item<'a> {
    Directory {
        mode: u32,
    },
    File {
        mode: u32,
        modified: u64,
        content: &'a mut dyn Read,
    },
    Symlink(PathBuf),
    HardLink(PathBuf),
}

/// Limits what `tar` reads, and notes the end of the input, which `tar` does not distinguish from the end marker.
struct Input<'a> {
    inner: &'a mut dyn Read,
    allowance: &'a Cell<u64>,
    has_ended: &'a Cell<bool>,
}

impl Read for Input<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if buffer.is_empty() {
            return Ok(0);
        }
        let read = self.inner.read(buffer)?;
        self.has_ended.set(read == 0);
        let left = self.allowance.get().checked_sub(read as u64);
        let left = left.ok_or_else(|| io::Error::other("a header is too large"))?;
        self.allowance.set(left);
        Ok(read)
    }
}

fn read(
    input: &mut dyn Read,
    visit: &mut dyn FnMut(&Path, Item<'_>) -> io::Result<()>,
) -> Result<Summary, Error> {
    // The messages of `tar` quote the input.
    let malformed = |error: io::Error| {
        let text: String = error.to_string().chars().take(200).collect();
        Error::Malformed(text.escape_debug().to_string())
    };
    let truncated = || Error::Malformed("it is truncated".to_owned());
    let (allowance, has_ended) = (Cell::new(HEADERS_BYTES_MAX), Cell::new(false));
    let mut archive = tar::Archive::new(Input {
        inner: input,
        allowance: &allowance,
        has_ended: &has_ended,
    });
    let mut summary = Summary::default();
    for entry in archive.entries().map_err(malformed)? {
        let mut entry = entry.map_err(malformed)?;
        let (kind, size) = (entry.header().entry_type(), entry.size());
        allowance.set(size.saturating_add(HEADERS_BYTES_MAX));
        let given = entry.path().map_err(malformed)?.into_owned();
        let target = entry.link_name().map_err(malformed)?.map(PathBuf::from);
        let mode = entry.header().mode().unwrap_or(0o644) & 0o777;
        let modified = entry.header().mtime().unwrap_or_default();
        if kind != EntryType::XGlobalHeader {
            let path = inside(&given)?;
            let item = match (kind, target) {
                (EntryType::Directory, _) => Item::Directory { mode },
                _ if path.as_os_str().is_empty() => {
                    return Err(Error::refused(&given, "must be a directory"));
                }
                (EntryType::Regular | EntryType::Continuous, _) => {
                    summary.bytes = summary.bytes.saturating_add(size);
                    let content = &mut entry;
                    Item::File {
                        mode,
                        modified,
                        content,
                    }
                }
                (EntryType::Symlink, Some(target)) => Item::Symlink(target),
                (EntryType::Link, Some(target)) => Item::HardLink(inside(&target)?),
                _ => {
                    let reason = "is not a regular file, a directory or a link";
                    return Err(Error::refused(&given, reason));
                }
            };
            summary.files += u64::from(kind != EntryType::Directory);
            if !path.as_os_str().is_empty() {
                visit(&path, item).map_err(Error::io(&path))?;
            }
        }
        io::copy(&mut entry, &mut io::sink()).map_err(malformed)?;
        if has_ended.get() {
            return Err(truncated());
        }
        allowance.set(HEADERS_BYTES_MAX);
    }
    if has_ended.get() {
        return Err(truncated());
    }
    // `tar` stops at the first zero block, which may also be a damaged header.
    let mut rest = Vec::new();
    let read = archive.into_inner().read_to_end(&mut rest);
    read.map_err(malformed)?;
    match rest.iter().all(|byte| *byte == 0) {
        true => Ok(summary),
        false => Err(Error::Malformed("data follows its end marker".to_owned())),
    }
}

/// The path without `.` components.
fn inside(path: &Path) -> Result<PathBuf, Error> {
    let parts = path.components().filter(|part| *part != Component::CurDir);
    if parts.clone().count() > DEPTH_MAX + 1 {
        return Err(Error::refused(path, "is nested too deeply"));
    }
    let name = |part| match part {
        Component::Normal(name) => Ok(name),
        _ => Err(Error::refused(path, "is outside the volume")),
    };
    parts.map(name).collect()
}

/// A later entry replaces an earlier one with its path.
fn create(root: &Dir, path: &Path, item: Item<'_>) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        root.create_dir_all(parent)?;
    }
    match &item {
        Item::Directory { .. } => {}
        // GNU tar writes this for a file that is named twice.
        Item::HardLink(target) if target == path => return Ok(()),
        _ => drop(if_present(root.remove_file(path))?),
    }
    match item {
        Item::Directory { mode } => {
            root.create_dir_all(path)?;
            crate::modes::restore(&root.open(path)?.into_std(), mode, true)
        }
        Item::File {
            mode,
            modified,
            content,
        } => {
            let file = root.open_with(path, OpenOptions::new().write(true).create_new(true))?;
            let file = file.into_std();
            let mut out = BufWriter::with_capacity(BUFFER_BYTES, &file);
            io::copy(content, &mut out)?;
            out.flush()?;
            crate::modes::restore(&file, mode, false)?;
            if let Some(time) = UNIX_EPOCH.checked_add(Duration::from_secs(modified)) {
                file.set_modified(time)?;
            }
            file.sync_all()
        }
        Item::Symlink(target) => root.symlink_contents(target, path),
        Item::HardLink(target) => root.hard_link(target, root, path),
    }
}

/// Links inside the volume can make the tree deeper than any path of the archive.
fn sync_tree(dir: &Dir, depth: usize) -> io::Result<()> {
    if depth > DEPTH_MAX {
        return Err(io::Error::other("its directories are nested too deeply"));
    }
    for entry in dir.entries()? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            sync_tree(&entry.open_dir()?, depth + 1)?;
        }
    }
    // The descriptor of a `Dir` cannot be synced on Linux.
    dir.open(".")?.sync_all()
}
