//! A blob store as a tar archive: a directory per container, with a file per object.
//!
//! `%` and control characters in names are percent-encoded. So are `/` and `.` in a name that would otherwise not be a plain relative path.

use std::cell::Cell;
use std::io::{self, Read, Write};

use euston_data::log::OBJECT_NAME_BYTES_MAX;
use percent_encoding::percent_decode;
use tar::{EntryType, Header};

const BLOCK_BYTES: u64 = 512;
/// For the headers of one entry, which `tar` holds in memory.
const HEADERS_BYTES_MAX: u64 = 64 << 10;

/// A container, or an object.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Entry {
    pub(crate) container: String,
    pub(crate) object: Option<String>,
    pub(crate) created_at: u64,
    pub(crate) size: u64,
}

fn escape(name: &str, may_nest: bool) -> String {
    let is_plain = name.split('/').all(|part| !["", ".", ".."].contains(&part))
        && (may_nest || !name.contains('/'));
    let escape = |c: char| match c == '%' || c.is_ascii_control() || (!is_plain && "/.".contains(c))
    {
        true => format!("%{:02X}", c as u8),
        false => c.to_string(),
    };
    name.chars().map(escape).collect()
}

fn unescape(text: &[u8]) -> Option<String> {
    let name = percent_decode(text).decode_utf8().ok()?;
    (1..=OBJECT_NAME_BYTES_MAX)
        .contains(&name.len())
        .then(|| name.into_owned())
}

/// Unlike `tar::Builder`, it does not end the archive after a failure.
pub(crate) struct Writer<'a>(pub(crate) &'a mut dyn Write);

impl Writer<'_> {
    pub(crate) fn add(&mut self, entry: &Entry, content: &mut dyn Read) -> io::Result<()> {
        let (kind, mode, rest) = match &entry.object {
            Some(object) => (EntryType::Regular, 0o644, escape(object, true)),
            None => (EntryType::Directory, 0o755, String::new()),
        };
        let (mut header, mut headers) = (Header::new_gnu(), tar::Builder::new(Vec::new()));
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(entry.created_at);
        header.set_size(entry.size);
        let path = format!("{}/{rest}", escape(&entry.container, false));
        headers.append_data(&mut header, path, io::empty())?;
        self.0.write_all(headers.get_ref())?;
        if io::copy(&mut content.take(entry.size), self.0)? != entry.size {
            return Err(io::Error::other("an object's file is truncated"));
        }
        self.pad(entry.size.next_multiple_of(BLOCK_BYTES) - entry.size)
    }

    pub(crate) fn finish(mut self) -> io::Result<()> {
        self.pad(2 * BLOCK_BYTES)?;
        self.0.flush()
    }

    fn pad(&mut self, bytes: u64) -> io::Result<()> {
        self.0.write_all(&vec![0; bytes as usize])
    }
}

/// Ends when the bytes that it may read are used up.
struct Limited<'a>(&'a mut dyn Read, &'a Cell<u64>);

impl Read for Limited<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.0.take(self.1.get()).read(buffer)?;
        self.1.set(self.1.get() - read as u64);
        Ok(read)
    }
}

/// Calls `visit` with each entry and its content.
pub(crate) fn read(
    input: &mut dyn Read,
    visit: &mut dyn FnMut(Entry, &mut dyn Read) -> io::Result<()>,
) -> io::Result<()> {
    let left = Cell::new(HEADERS_BYTES_MAX);
    let mut archive = tar::Archive::new(Limited(input, &left));
    for item in archive.entries()? {
        let mut item = item?;
        left.set(item.size().saturating_add(HEADERS_BYTES_MAX));
        if let Some(entry) = parse(&item.path_bytes(), item.header(), item.size())? {
            visit(entry, &mut item)?;
        }
    }
    // `tar` also accepts an archive that ends after any entry. It has read the first of the two closing blocks.
    let mut rest = Vec::new();
    archive.into_inner().read_to_end(&mut rest)?;
    match rest.len() as u64 >= BLOCK_BYTES && rest.iter().all(|byte| *byte == 0) {
        true => Ok(()),
        false => Err(io::Error::other("the archive is truncated or damaged")),
    }
}

/// `None` for the archive's root.
fn parse(path: &[u8], header: &Header, size: u64) -> io::Result<Option<Entry>> {
    let invalid = |why: &str| {
        io::Error::other(format!(
            "the entry {:?} {why}",
            String::from_utf8_lossy(path)
        ))
    };
    let name = |text| {
        unescape(text).ok_or_else(|| {
            invalid(&format!(
                "needs names of 1 to {OBJECT_NAME_BYTES_MAX} bytes in UTF-8"
            ))
        })
    };
    let mut parts = path
        .strip_prefix(b"./")
        .unwrap_or(path)
        .splitn(2, |byte| *byte == b'/');
    let container = parts.next().unwrap_or_default();
    let (object, size) = match (header.entry_type(), parts.next()) {
        (EntryType::Directory, _) if matches!(container, b"" | b".") => return Ok(None),
        (EntryType::Directory, _) => (None, 0),
        (EntryType::Regular, Some(object)) => (Some(name(object)?), size),
        (EntryType::Regular, None) => {
            return Err(invalid("is not in the directory of a container"));
        }
        _ => return Err(invalid("is neither a file nor a directory")),
    };
    Ok(Some(Entry {
        container: name(container)?,
        object,
        created_at: header.mtime()?,
        size,
    }))
}

/// Checks that a file is a whole archive of a blob store. Blocks.
///
/// # Errors
/// If it is not.
pub fn check_blob_archive(input: &mut dyn Read) -> io::Result<()> {
    read(input, &mut |_, _| Ok(()))
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;
    use rand::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn any_name_is_read_as_it_was_written_and_a_truncated_archive_is_refused() {
        let (mut random, long) = (StdRng::seed_from_u64(1), "x".repeat(93));
        for _ in 0..2000 {
            let [container, object] = [(); 2].map(|()| {
                let parts = ["a", "/", ".", "..", "%", "%41", "\0", "é", " ", &long];
                String::from_iter(
                    (0..random.random_range(1..7)).map(|_| *parts.choose(&mut random).unwrap()),
                )
            });
            let entries = [(None, 0), (Some(object), random.random_range(0..1100))];
            let entries = entries.map(|(object, size)| Entry {
                container: container.clone(),
                object,
                created_at: 7,
                size,
            });
            let (mut bytes, mut found) = (Vec::new(), Vec::new());
            let mut writer = Writer(&mut bytes);
            entries
                .iter()
                .for_each(|entry| writer.add(entry, &mut io::repeat(0)).unwrap());
            writer.finish().unwrap();
            read(&mut &bytes[..], &mut |entry, _| {
                found.push(entry);
                Ok(())
            })
            .unwrap();
            assert_eq!(found, entries);
            let cut = random.random_range(0..bytes.len() / 256) * 256;
            assert!(check_blob_archive(&mut &bytes[..cut]).is_err(), "{cut}");
        }
    }
}
