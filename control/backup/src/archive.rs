//! The archive: an uncompressed tar file, written and read in one pass.
//!
//! ```text
//! backup.json               the format and the origin; first
//! pki/ca.*                  the CA
//! tokens/{server,agent}     the initial join tokens, if the server has them
//! store/000000, ...         a snapshot of the store in pieces, since tar needs each size in advance
//! data/000000, ...          a snapshot of the data log in pieces, if the cluster has one. Since format 2
//! data/damaged              the data in it that could not be repaired, if any: `NAMESPACE/NAME` or `events` on each line
//! images/blobs/sha256/HEX   the registry's content
//! images/blobs/sha512/A/B   the same, with the digest in halves, since a name has at most 100 bytes. Since format 2
//! images/lost.json          the blobs that could not be read and their images, if any. Since format 3
//! volumes/N/...             each claim's files; see `volume_entries`. Since format 2
//! checksum                  the SHA-256 of all bytes before its content; last
//! ```

use std::cell::RefCell;
use std::io::{self, Read, Write};
use std::path::Path;

use anyhow::{Context, bail, ensure};
use euston_images::{Algorithm, Digest, Hasher};
use euston_tls::Authority;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::encryption;
use crate::files::create;
use crate::volume_entries;
use crate::volume_entries::{Destination, Volume};

/// The newest format. An archive is written in the oldest one that can hold it, so that older versions read it.
pub(crate) const FORMAT: u32 = 3;
pub(crate) const TOKENS: [&str; 2] = ["server", "agent"];
const BLOBS: &str = "images/blobs";
/// The file in which the pieces of the snapshot are joined.
pub(crate) const SNAPSHOT: &str = "snapshot.db";
/// The same for the data log.
pub const DATA_SNAPSHOT: &str = "data-log.db";
pub(crate) const DAMAGED: &str = "data/damaged";
pub(crate) const LOST: &str = "images/lost.json";
const DAMAGED_BYTES_MAX: u64 = 16 << 20;
const MANIFEST: &str = "backup.json";
const MANIFEST_BYTES_MAX: u64 = 64 << 10;
const CHECKSUM: &str = "checksum";
const CHECKSUM_BYTES: usize = 64;
const BLOCK: usize = 512;
/// After the checksum: the rest of its block, and tar's two closing blocks.
const TRAILER: [u8; 3 * BLOCK - CHECKSUM_BYTES] = [0; 3 * BLOCK - CHECKSUM_BYTES];

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Manifest {
    pub format: u32,
    pub created: Timestamp,
    /// The version of the server that wrote it.
    pub version: String,
    pub cluster_id: String,
    pub image_blobs: usize,
    /// Whether it has the data log: replicated databases and blobs.
    #[serde(default)]
    pub databases: bool,
}

/// What a verified archive holds.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Contents {
    #[serde(flatten)]
    pub manifest: Manifest,
    pub bytes: u64,
    pub volumes: Vec<Volume>,
    /// The databases that are restored as damaged, as `NAMESPACE/NAME`; `events` for backlogs of Triggers.
    pub damaged_databases: Vec<String>,
    #[serde(flatten)]
    pub lost: Lost,
    pub encrypted: bool,
}

/// The part of the registry of which no running server had an intact copy.
#[derive(Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Lost {
    #[serde(rename = "lostBlobs")]
    pub blobs: Vec<Digest>,
    #[serde(rename = "lostImages")]
    pub images: Vec<String>,
}

impl Lost {
    /// A clause that names the first few images; `None` if nothing is lost.
    pub(crate) fn describe(&self) -> Option<String> {
        const NAMED_MAX: usize = 10;
        let names = match self.images.split_at(self.images.len().min(NAMED_MAX)) {
            ([], _) => return None,
            (named, []) => named.join(", "),
            (named, rest) => format!("{} and {} more", named.join(", "), rest.len()),
        };
        Some(format!(
            "no running server had an intact copy of these images: {names} (push them again, or delete them)"
        ))
    }
}

impl Contents {
    /// Fails if the backup lacks an intact copy of some replicated data or of an image.
    pub fn check_intact(&self) -> anyhow::Result<()> {
        let damaged = self.damaged_databases.join(", ");
        let damaged = (!damaged.is_empty())
            .then(|| format!("the server could not repair this damaged data: {damaged}"));
        let causes = Vec::from_iter(damaged.into_iter().chain(self.lost.describe()));
        ensure!(
            causes.is_empty(),
            "the backup is incomplete, because {}. Everything else is saved and can be restored",
            causes.join(", and ")
        );
        Ok(())
    }

    /// The volumes that the backup should have, and lacks.
    pub fn missing(&self) -> impl Iterator<Item = &Volume> {
        self.volumes.iter().filter(|volume| volume.is_missing())
    }
}

/// What is written to disk while an archive is verified. After an error the files are not to be used.
#[derive(Clone, Copy)]
pub(crate) enum Extract<'a> {
    Nothing,
    Snapshot(&'a Path),
    All(&'a Path),
    /// The data log's snapshot, into this directory.
    Data(&'a Path),
    /// The files of the claim `NAMESPACE/NAME`, into an existing file.
    Claim(&'a str, &'a Path),
}

/// Hashes and counts the bytes that pass through.
struct Hashed<T> {
    inner: T,
    hasher: Hasher,
    bytes: u64,
}

impl<T> Hashed<T> {
    fn new(inner: T, algorithm: Algorithm) -> Self {
        Self {
            inner,
            hasher: Hasher::new(algorithm),
            bytes: 0,
        }
    }

    fn update(&mut self, bytes: &[u8]) -> usize {
        self.hasher.update(bytes);
        self.bytes += bytes.len() as u64;
        bytes.len()
    }

    fn digest(&self) -> Digest {
        self.hasher.clone().finish()
    }
}

impl<W: Write> Write for Hashed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(bytes)?;
        Ok(self.update(&bytes[..written]))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// Lets the hash be read while `tar` holds the reader.
struct SharedReader<'a, R>(&'a RefCell<Hashed<R>>);

impl<R: Read> Read for SharedReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut hashed = self.0.borrow_mut();
        let read = hashed.inner.read(buffer)?;
        Ok(hashed.update(&buffer[..read]))
    }
}

pub(crate) struct Writer<W> {
    out: Hashed<W>,
    modified: u64,
}

impl<W: Write> Writer<W> {
    pub(crate) fn new(out: W, manifest: &Manifest) -> io::Result<Self> {
        let mut writer = Self {
            out: Hashed::new(out, Algorithm::Sha256),
            modified: u64::try_from(manifest.created.as_second()).unwrap_or_default(),
        };
        writer.add_bytes(MANIFEST, &serde_json::to_vec_pretty(manifest)?)?;
        Ok(writer)
    }

    pub(crate) fn add_bytes(&mut self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.add(name, bytes.len() as u64, bytes)
    }

    pub(crate) fn add(&mut self, name: &str, size: u64, data: impl Read) -> io::Result<()> {
        self.header(name, size)?;
        if io::copy(&mut data.take(size), &mut self.out)? != size {
            return Err(io::Error::other(format!("{name} shrank while it was read")));
        }
        let padding = size.next_multiple_of(BLOCK as u64) - size;
        self.out.write_all(&[0; BLOCK][..padding as usize])
    }

    pub(crate) fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }

    pub(crate) fn finish(mut self) -> io::Result<()> {
        self.header(CHECKSUM, CHECKSUM_BYTES as u64)?;
        let checksum = self.out.digest().hex();
        self.out.write_all(checksum.as_bytes())?;
        self.out.write_all(&TRAILER)?;
        self.out.flush()
    }

    fn header(&mut self, name: &str, size: u64) -> io::Result<()> {
        let mut header = tar::Header::new_ustar();
        header.set_path(name)?;
        header.set_entry_type(tar::EntryType::Regular);
        header.set_size(size);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(self.modified);
        header.set_cksum();
        self.out.write_all(header.as_bytes())
    }
}

/// The name of a piece of the snapshot.
pub(crate) fn piece(index: usize) -> String {
    format!("store/{index:06}")
}

/// The name of a piece of the data log's snapshot.
pub(crate) fn data_piece(index: usize) -> String {
    format!("data/{index:06}")
}

/// The name of an image blob.
pub(crate) fn blob(digest: &Digest) -> String {
    let mut hex = digest.hex();
    if digest.algorithm() == Algorithm::Sha512 {
        hex.insert(hex.len() / 2, '/');
    }
    format!("{}/{hex}", blob_dir(digest.algorithm()))
}

/// The directory of image blobs, in an archive and in a data directory.
pub(crate) fn blob_dir(algorithm: Algorithm) -> String {
    format!("{BLOBS}/{}", algorithm.name())
}

fn parse_blob(name: &str) -> Option<Digest> {
    let (algorithm, hex) = name.strip_prefix(BLOBS)?.get(1..)?.split_once('/')?;
    let digest = format!("{algorithm}:{}", hex.replace('/', "")).parse().ok();
    digest.filter(|digest| blob(digest) == name)
}

/// Whether a file with these first 100 bytes is a backup.
pub fn is_archive(start: &[u8]) -> bool {
    encryption::is_encrypted(start)
        || start.split(|byte| *byte == 0).next() == Some(MANIFEST.as_bytes())
}

/// The manifest in the first bytes of an archive, unverified.
pub(crate) fn peek(start: impl Read) -> Option<Manifest> {
    let mut archive = tar::Archive::new(start);
    read_manifest(archive.entries().ok()?.raw(true).next()?.ok()?).ok()
}

/// Reads a whole archive and verifies every byte.
pub(crate) fn read(input: impl Read, extract: Extract<'_>) -> anyhow::Result<Contents> {
    const TRUNCATED: &str = "the archive is truncated";
    let input = RefCell::new(Hashed::new(input, Algorithm::Sha256));
    let mut archive = tar::Archive::new(SharedReader(&input));
    // Raw, because `tar` would read long-name entries of any size into memory.
    let mut entries = archive.entries()?.raw(true);
    let manifest = match entries.next() {
        Some(Ok(first)) if *first.path_bytes() == *MANIFEST.as_bytes() => read_manifest(first)?,
        Some(Err(error)) if error.kind() != io::ErrorKind::Other => {
            bail!("the archive is damaged or truncated: {error}")
        }
        _ => bail!(
            "it is not a backup archive; a file from `euston snapshot save` is for `euston snapshot restore`"
        ),
    };
    let mut snapshot = match extract {
        Extract::Nothing | Extract::Claim(..) | Extract::Data(_) => None,
        Extract::Snapshot(dir) | Extract::All(dir) => Some(create(&dir.join(SNAPSHOT))?),
    };
    let mut volumes = volume_entries::Reader::new(match extract {
        Extract::All(dir) => Destination::Directory(dir.join(volume_entries::STAGED)),
        Extract::Claim(claim, file) => Destination::Claim(claim, file),
        Extract::Nothing | Extract::Snapshot(_) | Extract::Data(_) => Destination::Discard,
    });
    let mut data = match extract {
        Extract::All(dir) | Extract::Data(dir) if manifest.databases => {
            Some(create(&dir.join(DATA_SNAPSHOT))?)
        }
        _ => None,
    };
    let (mut pieces, mut data_pieces, mut blobs, mut ca_files) = (0, 0, 0, 0);
    let (mut damaged, mut lost) = (Vec::new(), Lost::default());
    loop {
        let entry = entries.next().context(TRUNCATED)?;
        let mut entry = entry.context("the archive is damaged or truncated")?;
        let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        if name == CHECKSUM {
            break;
        }
        if manifest.format >= 2 && volumes.read(&name, &mut entry)? {
            continue;
        }
        if manifest.format >= 3 && name == LOST {
            lost = serde_json::from_reader(io::BufReader::new(entry.take(DAMAGED_BYTES_MAX)))
                .with_context(|| format!("the archive is damaged or truncated in {LOST}"))?;
            continue;
        }
        if manifest.databases && name == DAMAGED && damaged.is_empty() {
            entry.take(DAMAGED_BYTES_MAX).read_to_end(&mut damaged)?;
            continue;
        }
        if manifest.databases && name == data_piece(data_pieces) {
            data_pieces += 1;
            if let Some(file) = &mut data {
                io::copy(&mut entry, file).with_context(|| format!("cannot extract {name}"))?;
            }
            continue;
        }
        let (mut file, digest) = (None, parse_blob(&name));
        let is_piece = name == piece(pieces);
        match name.rsplit_once('/') {
            _ if is_piece => pieces += 1,
            Some(("pki", file)) if Authority::FILES.contains(&file) => {
                ca_files += usize::from(Authority::FILES[..2].contains(&file));
            }
            Some(("tokens", file)) if TOKENS.contains(&file) => {}
            _ if digest.is_some() => blobs += 1,
            _ => bail!("the archive is damaged: it has the unexpected entry {name:?}"),
        }
        if let (Extract::All(dir), false) = (extract, is_piece) {
            file = Some(create(&match digest {
                Some(digest) => dir.join(blob_dir(digest.algorithm())).join(digest.hex()),
                None => dir.join(&name),
            })?);
        }
        let mut discard = io::sink();
        let out: &mut dyn Write = match (&mut file, &mut snapshot) {
            (Some(file), _) => file,
            (None, Some(snapshot)) if is_piece => snapshot,
            _ => &mut discard,
        };
        let algorithm = digest.map_or(Algorithm::Sha256, |digest| digest.algorithm());
        let mut out = Hashed::new(out, algorithm);
        let copied =
            io::copy(&mut entry, &mut out).with_context(|| format!("cannot extract {name}"))?;
        ensure!(copied == entry.size(), TRUNCATED);
        ensure!(
            digest.is_none_or(|digest| digest == out.digest()),
            "the archive is damaged: {name} does not match its digest"
        );
        if let Some(file) = file {
            file.sync_all()
                .with_context(|| format!("cannot extract {name}"))?;
        }
    }
    let expected = [input.borrow().digest().hex().as_bytes(), &TRAILER].concat();
    let mut rest = Vec::new();
    SharedReader(&input)
        .take(expected.len() as u64 + 1)
        .read_to_end(&mut rest)?;
    ensure!(rest.len() >= expected.len(), TRUNCATED);
    ensure!(
        rest == expected,
        "the archive is damaged: its checksum does not match"
    );
    ensure!(
        pieces > 0 && ca_files == 2 && blobs == manifest.image_blobs,
        "the archive is incomplete: it lacks the store, the CA or images"
    );
    ensure!(
        manifest.databases == (data_pieces > 0),
        "the archive is incomplete: it lacks the databases"
    );
    let bytes = input.borrow().bytes;
    Ok(Contents {
        manifest,
        bytes,
        volumes: volumes.finish()?,
        encrypted: false,
        lost,
        damaged_databases: String::from_utf8_lossy(&damaged)
            .lines()
            .map(str::to_owned)
            .collect(),
    })
}

fn read_manifest(entry: impl Read) -> anyhow::Result<Manifest> {
    #[derive(Deserialize)]
    struct Versioned {
        format: u32,
    }
    let damaged = || format!("the archive is damaged or truncated in {MANIFEST}");
    let mut text = Vec::new();
    entry.take(MANIFEST_BYTES_MAX).read_to_end(&mut text)?;
    let Versioned { format } = serde_json::from_slice(&text).with_context(damaged)?;
    ensure!(
        (1..=FORMAT).contains(&format),
        "the archive has the format {format} and this version reads up to {FORMAT}; use a newer version of Euston"
    );
    serde_json::from_slice(&text).with_context(damaged)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn manifest() -> Manifest {
        Manifest {
            format: FORMAT,
            created: Timestamp::UNIX_EPOCH,
            version: "1".to_owned(),
            cluster_id: "c".to_owned(),
            image_blobs: 1,
            databases: false,
        }
    }

    fn blob() -> String {
        format!("images/blobs/sha256/{}", Digest::of(b"wasm").hex())
    }

    fn archive(manifest: &Manifest, entries: &[(&str, &str)]) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut writer = Writer::new(&mut bytes, manifest).unwrap();
        let ca = [("pki/ca.crt", "c"), ("pki/ca.key", "k")];
        for (name, content) in ca.iter().chain(entries) {
            writer.add_bytes(name, content.as_bytes()).unwrap();
        }
        writer.finish().unwrap();
        bytes
    }

    fn whole() -> Vec<u8> {
        let entries = [
            ("store/000000", "sna"),
            ("store/000001", "pshot"),
            (&blob()[..], "wasm"),
            ("volumes/0/volume.json", &volume("a")),
            ("volumes/0/000000", "fi"),
            ("volumes/0/000001", "les"),
            ("volumes/1/volume.json", &volume("b")),
            ("volumes/1/000000", "part"),
            ("volumes/1/error", "the node is gone"),
        ];
        archive(&manifest(), &entries)
    }

    fn volume(name: &str) -> String {
        let volume =
            serde_json::json!({"namespace": "n", "claim": name, "volume": name, "state": "saved"});
        volume.to_string()
    }

    #[test]
    fn a_volume_that_failed_midway_is_missing_and_not_extracted() {
        let dir = tempfile::tempdir().unwrap();
        let contents = read(&whole()[..], Extract::All(dir.path())).unwrap();
        let missing: Vec<_> = contents.missing().map(ToString::to_string).collect();
        assert_eq!(missing, ["n/b: the node is gone"]);
        let staged = dir.path().join(volume_entries::STAGED);
        assert_eq!(fs::read(staged.join("a")).unwrap(), b"files");
        assert!(!staged.join("b").exists());

        let file = tempfile::NamedTempFile::new().unwrap();
        read(&whole()[..], Extract::Claim("n/a", file.path())).unwrap();
        assert_eq!(fs::read(file.path()).unwrap(), b"files");
    }

    #[test]
    fn an_archive_is_extracted_as_it_was_written() {
        let (dir, bytes) = (tempfile::tempdir().unwrap(), whole());
        let contents = read(&bytes[..], Extract::All(dir.path())).unwrap();
        assert_eq!(
            (contents.manifest, contents.bytes),
            (manifest(), bytes.len() as u64)
        );
        for (file, content) in [
            (SNAPSHOT, "snapshot"),
            ("pki/ca.key", "k"),
            (&blob()[..], "wasm"),
        ] {
            assert_eq!(fs::read_to_string(dir.path().join(file)).unwrap(), content);
        }
    }

    #[test]
    fn a_sha512_blob_is_verified_and_extracted_where_the_registry_reads_it() {
        let digest = Algorithm::Sha512.digest(b"wasm");
        let name = super::blob(&digest);
        let with = |content| archive(&manifest(), &[("store/000000", "s"), (&name, content)]);
        let dir = tempfile::tempdir().unwrap();
        read(&with("wasm")[..], Extract::All(dir.path())).unwrap();
        let file = dir.path().join("images/blobs/sha512").join(digest.hex());
        assert_eq!(fs::read(file).unwrap(), b"wasm");
        let error = read(&with("rot")[..], Extract::Nothing).unwrap_err();
        assert!(error.to_string().contains("does not match"), "{error}");
    }

    #[test]
    fn every_truncation_and_every_changed_byte_is_refused() {
        let bytes = whole();
        for at in 0..bytes.len() {
            assert!(read(&bytes[..at], Extract::Nothing).is_err(), "cut at {at}");
            let mut changed = bytes.clone();
            changed[at] ^= 1 << (at % 8);
            assert!(
                read(&changed[..], Extract::Nothing).is_err(),
                "changed at {at}"
            );
        }
        assert!(read(&[&bytes[..], b"\0"].concat()[..], Extract::Nothing).is_err());
    }

    #[test]
    fn an_archive_with_a_valid_checksum_is_still_checked() {
        let check = |manifest: &Manifest, entries: &[(&str, &str)], expect: &str| {
            let error = read(&archive(manifest, entries)[..], Extract::Nothing).unwrap_err();
            assert!(error.to_string().contains(expect), "{error}");
        };
        check(
            &Manifest {
                format: 4,
                ..manifest()
            },
            &[],
            "newer version",
        );
        check(&manifest(), &[("store/000000", "s")], "incomplete");
        check(&manifest(), &[("store/000001", "s")], "unexpected entry");
        check(&manifest(), &[("volumes/0/000000", "")], "unexpected entry");
        let outside = volume("../pki");
        check(&manifest(), &[("volumes/0/volume.json", &outside)], "name");
        check(
            &manifest(),
            &[("pki/other/ca.key", "k")],
            "unexpected entry",
        );
        check(
            &manifest(),
            &[(&blob(), "rot")],
            "does not match its digest",
        );
    }
}
