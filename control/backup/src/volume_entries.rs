//! The entries of an archive that hold volumes.
//!
//! ```text
//! volumes/N/volume.json   the claim, and whether its files follow
//! volumes/N/000000, ...   the files as a tar archive, in pieces
//! volumes/N/error         why the pieces are incomplete, if they are
//! ```

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};

use crate::files::create;

/// The directory of a restored server with the volumes that are on no node yet: one archive per PersistentVolume.
pub(crate) const STAGED: &str = "restored-volumes";
const TEXT_BYTES_MAX: u64 = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum State {
    Saved,
    /// By the claim's annotation.
    Excluded,
    /// It is not a local-path volume.
    External,
    /// It could not be read.
    Missing,
}

/// A claim in a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Volume {
    pub namespace: String,
    pub claim: String,
    /// The name of the PersistentVolume.
    pub volume: String,
    pub state: State,
    /// Why it is missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<String>,
}

impl Volume {
    /// `NAMESPACE/CLAIM`.
    pub fn key(&self) -> String {
        format!("{}/{}", self.namespace, self.claim)
    }

    pub(crate) fn is_missing(&self) -> bool {
        self.state == State::Missing
    }
}

impl fmt::Display for Volume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let detail = match self.state {
            State::Saved => "saved",
            State::Excluded => "excluded by its annotation",
            State::External => "not a local-path volume",
            State::Missing => self.reason.as_deref().unwrap_or("missing"),
        };
        write!(f, "{}: {detail}", self.key())
    }
}

pub(crate) fn description(number: usize) -> String {
    format!("volumes/{number}/volume.json")
}

pub(crate) fn piece(number: usize, index: usize) -> String {
    format!("volumes/{number}/{index:06}")
}

pub fn error(number: usize) -> String {
    format!("volumes/{number}/error")
}

/// Where the pieces are joined.
pub(crate) enum Destination<'a> {
    Discard,
    /// A file per volume.
    Directory(PathBuf),
    /// Only those of the claim `NAMESPACE/NAME`.
    Claim(&'a str, &'a Path),
}

pub(crate) struct Reader<'a> {
    destination: Destination<'a>,
    volumes: Vec<Volume>,
    /// Of the last volume.
    pieces: usize,
    file: Option<File>,
}

fn read_text(entry: &mut impl Read) -> io::Result<String> {
    io::read_to_string(entry.take(TEXT_BYTES_MAX))
}

impl<'a> Reader<'a> {
    pub fn new(destination: Destination<'a>) -> Self {
        Self {
            destination,
            volumes: Vec::new(),
            pieces: 0,
            file: None,
        }
    }

    /// Reads an entry, if `name` is one that can come next. The archive's checksum detects a truncation.
    pub fn read(&mut self, name: &str, entry: &mut impl Read) -> anyhow::Result<bool> {
        let damaged = || format!("the archive is damaged or truncated in {name}");
        if name == description(self.volumes.len()) {
            let volume = serde_json::from_str(&read_text(entry).with_context(damaged)?);
            self.begin(volume.with_context(damaged)?)?;
            return Ok(true);
        }
        let number = self.volumes.len().saturating_sub(1);
        let Some(volume) = self.volumes.last_mut().filter(|v| v.state == State::Saved) else {
            return Ok(false);
        };
        if name == piece(number, self.pieces) {
            self.pieces += 1;
            let copied = match &mut self.file {
                Some(file) => io::copy(entry, file),
                None => io::copy(entry, &mut io::sink()),
            };
            copied.with_context(|| format!("cannot extract {name}"))?;
        } else if name == error(number) {
            volume.state = State::Missing;
            volume.reason = Some(read_text(entry).with_context(damaged)?);
            if let (Some(_), Destination::Directory(dir)) = (self.file.take(), &self.destination) {
                fs::remove_file(dir.join(&volume.volume))?;
            }
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn begin(&mut self, volume: Volume) -> anyhow::Result<()> {
        let name = &volume.volume;
        ensure!(
            euston_api::names::dns1123_subdomain(name).is_empty(),
            "the archive is damaged: {name:?} is not a volume's name"
        );
        self.close()?;
        self.file = match &self.destination {
            _ if volume.state != State::Saved => None,
            Destination::Directory(dir) => Some(create(&dir.join(name))?),
            Destination::Claim(key, path) if **key == volume.key() => Some(File::create(path)?),
            _ => None,
        };
        self.pieces = 0;
        self.volumes.push(volume);
        Ok(())
    }

    fn close(&mut self) -> anyhow::Result<()> {
        let synced = self.file.take().map_or(Ok(()), |file| file.sync_all());
        synced.context("cannot extract a volume")
    }

    pub fn finish(mut self) -> anyhow::Result<Vec<Volume>> {
        self.close().map(|()| self.volumes)
    }
}
