//! Writing a directory as a tar archive.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::io::{self, Read, Seek, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use cap_std::fs::{Dir, File, Metadata, MetadataExt};
use tar::{EntryType, Header};

use crate::database::{self, Reserve, Writers};
use crate::modes::visible_mode;
use crate::{DEPTH_MAX, Error, Summary, if_present};

const BLOCK: u64 = 512;
/// The name and link fields of a header. Longer values get an entry of their own, as in GNU tar.
const FIELD_BYTES: usize = 100;
/// A file up to this size is read whole before it is written, and again if it changed meanwhile.
const SMALL_BYTES_MAX: u64 = 8 << 20;
const SMALL_ATTEMPTS: usize = 3;
/// The memory for the paths of files with several hard links. Then the export fails.
const LINKS_BYTES_MAX: usize = 32 << 20;
/// Holes are written as zeros, and cost a guest nothing. An export fails if its size exceeds the disk usage by this factor,
/// which allows for compressing file systems, plus [`HOLES_BYTES_MAX`].
const HOLES_FACTOR: u64 = 100;
const HOLES_BYTES_MAX: u64 = 4 << 30;

/// Writes the contents of `dir`. `writers` is `None` if no guest uses it. After an error the output has no end marker.
///
/// SQLite databases are consistent. Other files are read one after the other, and those that vanish are left out.
///
/// # Errors
/// If a file cannot be read, the output fails, or the directory exceeds a limit.
pub fn export(
    dir: &Path,
    writers: Option<Writers<'_>>,
    out: &mut dyn Write,
) -> Result<Summary, Error> {
    export_within(dir, writers, &|_| Ok(Box::new(())), out)
}

/// As [`export`], and reserves the space for copies of databases.
///
/// # Errors
/// As there, and those of `reserve`.
pub fn export_within(
    dir: &Path,
    writers: Option<Writers<'_>>,
    reserve: Reserve<'_>,
    out: &mut dyn Write,
) -> Result<Summary, Error> {
    let top = Path::new(".");
    let root = Dir::open_ambient_dir(dir, cap_std::ambient_authority()).map_err(Error::io(top))?;
    let mut exporter = Exporter {
        out,
        writers,
        reserve,
        summary: Summary::default(),
        allocated: 0,
        links: HashMap::new(),
        links_bytes: 0,
    };
    exporter.directory(&root, top, 0)?;
    let end = exporter.out.write_all(&[0; 2 * BLOCK as usize]);
    end.and_then(|()| exporter.out.flush())
        .map_err(Error::io(top))?;
    Ok(exporter.summary)
}

struct Exporter<'a, 'w> {
    out: &'a mut dyn Write,
    writers: Option<Writers<'w>>,
    reserve: Reserve<'a>,
    summary: Summary,
    /// The disk usage of the files so far.
    allocated: u64,
    /// The first path of each file with several hard links, by inode.
    links: HashMap<u64, PathBuf>,
    links_bytes: usize,
}

impl Exporter<'_, '_> {
    fn directory(&mut self, dir: &Dir, path: &Path, depth: usize) -> Result<(), Error> {
        if depth > DEPTH_MAX {
            return Err(Error::refused(path, "is nested too deeply"));
        }
        let own = dir.dir_metadata().map_err(Error::io(path))?;
        let written = self.header(
            EntryType::Directory,
            &path.join(""),
            (&own, visible_mode(dir, ".", &own)),
            0,
            None,
        );
        written.map_err(Error::io(path))?;
        for entry in dir.entries().map_err(Error::io(path))? {
            let name = entry.map_err(Error::io(path))?.file_name();
            let path = path.join(&name);
            let found = if_present(dir.symlink_metadata(&name)).map_err(Error::io(&path))?;
            let Some(metadata) = found else { continue };
            if !metadata.is_dir() {
                let written = self.leaf(dir, &name, &path, &metadata);
                written.map_err(Error::io(&path))?;
            } else if !database::is_lock(dir, &name)
                && let Some(inner) = if_present(dir.open_dir(&name)).map_err(Error::io(&path))?
            {
                self.directory(&inner, &path, depth + 1)?;
            }
        }
        Ok(())
    }

    fn leaf(&mut self, dir: &Dir, name: &OsStr, path: &Path, found: &Metadata) -> io::Result<()> {
        if found.is_symlink() {
            return match if_present(dir.read_link_contents(name))? {
                Some(target) => self.header(
                    EntryType::Symlink,
                    path,
                    (found, found.mode()),
                    0,
                    Some(&target),
                ),
                None => Ok(()),
            };
        }
        // Sockets, pipes and devices hold no data.
        if !found.is_file() {
            return Ok(());
        }
        if self.writers.is_some() && database::is_journal(dir, name) {
            return Ok(());
        }
        let is_database = self.writers.is_some() && database::is_database(dir, name);
        // Each name of a database has its own journals.
        if found.nlink() > 1
            && !is_database
            && let Some(first) = self.links.get(&found.ino()).cloned()
        {
            return self.header(
                EntryType::Link,
                path,
                (found, visible_mode(dir, name, found)),
                0,
                Some(&first),
            );
        }
        self.account(found)?;
        if let Some(writers) = self.writers.as_ref().filter(|_| is_database) {
            for mut copy in database::snapshot(dir, name, writers, self.reserve)? {
                let (path, size) = (path.with_file_name(&copy.name), copy.original.len());
                if copy.name != name {
                    self.account(&copy.original)?;
                }
                let mode = visible_mode(dir, &copy.name, &copy.original);
                self.file(&path, (&copy.original, mode), size, &mut copy.content)?;
            }
            return Ok(());
        }
        let Some(file) = if_present(dir.open(name))? else {
            return Ok(());
        };
        self.plain_file(path, file, visible_mode(dir, name, found))?;
        if found.nlink() > 1 {
            self.links_bytes += path.as_os_str().len() + size_of::<(u64, PathBuf)>();
            if self.links_bytes > LINKS_BYTES_MAX {
                return Err(io::Error::other("the volume has too many hard links"));
            }
            self.links.insert(found.ino(), path.to_owned());
        }
        Ok(())
    }

    fn account(&mut self, file: &Metadata) -> io::Result<()> {
        // A hard link uses no further space.
        self.allocated += file.blocks() * 512 / file.nlink().max(1);
        let allowed = self.allocated.saturating_mul(HOLES_FACTOR);
        match self.summary.bytes.saturating_add(file.len())
            > allowed.saturating_add(HOLES_BYTES_MAX)
        {
            true => Err(io::Error::other("the volume's sparse files are too large")),
            false => Ok(()),
        }
    }

    fn plain_file(&mut self, path: &Path, mut file: File, mode: u32) -> io::Result<()> {
        let (mut metadata, mut content) = (file.metadata()?, Vec::new());
        for attempt in 1.. {
            if metadata.len() > SMALL_BYTES_MAX {
                break;
            }
            (&file).take(metadata.len()).read_to_end(&mut content)?;
            let after = file.metadata()?;
            if attempt == SMALL_ATTEMPTS || database::stamp(&after) == database::stamp(&metadata) {
                return self.file(
                    path,
                    (&after, mode),
                    content.len() as u64,
                    &mut &content[..],
                );
            }
            metadata = after;
            content.clear();
            file.rewind()?;
        }
        self.file(path, (&metadata, mode), metadata.len(), &mut file)
    }

    fn file(
        &mut self,
        path: &Path,
        metadata: (&Metadata, u32),
        size: u64,
        content: &mut dyn Read,
    ) -> io::Result<()> {
        self.header(EntryType::Regular, path, metadata, size, None)?;
        self.summary.bytes += size;
        self.content(size, content)
    }

    fn content(&mut self, size: u64, content: &mut dyn Read) -> io::Result<()> {
        if io::copy(&mut content.take(size), self.out)? != size {
            return Err(io::Error::other("it shrank while it was read"));
        }
        let padding = size.next_multiple_of(BLOCK) - size;
        self.out.write_all(&[0; BLOCK as usize][..padding as usize])
    }

    /// `tar::Builder` is not used: it normalizes link targets, and writes the end marker when it is dropped after an error.
    fn header(
        &mut self,
        kind: EntryType,
        path: &Path,
        (metadata, mode): (&Metadata, u32),
        size: u64,
        target: Option<&Path>,
    ) -> io::Result<()> {
        let name = path.as_os_str().as_bytes();
        let target = target.map_or(&[][..], |target| target.as_os_str().as_bytes());
        for (kind, value) in [
            (EntryType::GNULongName, name),
            (EntryType::GNULongLink, target),
        ] {
            if value.len() >= FIELD_BYTES {
                let size = value.len() as u64 + 1;
                let mut header = new_header(kind, b"././@LongLink", b"", size);
                header.set_cksum();
                self.out.write_all(header.as_bytes())?;
                self.content(size, &mut value.chain(&[0][..]))?;
            }
        }
        let mut header = new_header(kind, name, target, size);
        header.set_mode(mode & 0o777);
        header.set_mtime(u64::try_from(metadata.mtime()).unwrap_or_default());
        header.set_cksum();
        self.summary.files += u64::from(kind != EntryType::Directory);
        self.out.write_all(header.as_bytes())
    }
}

fn new_header(kind: EntryType, name: &[u8], target: &[u8], size: u64) -> Header {
    let mut header = Header::new_gnu();
    let fields = header.as_old_mut();
    for (field, value) in [(&mut fields.name, name), (&mut fields.linkname, target)] {
        let length = value.len().min(FIELD_BYTES);
        field[..length].copy_from_slice(&value[..length]);
    }
    header.set_entry_type(kind);
    header.set_size(size);
    header.set_mode(0);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header
}
