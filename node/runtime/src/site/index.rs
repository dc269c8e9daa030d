//! The files of a site, and which of them a request's path names.

use super::content::Cache;
use super::rules::Rules;
use ahash::AHashMap;
use euston_site::names::{self, PREVIOUS_DIRECTORY, RULES_DIRECTORY};
use percent_encoding::percent_decode_str;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

/// The only name with a leading dot that is published (RFC 8615).
const WELL_KNOWN: &str = ".well-known";
const INDEX: &str = "index.html";
const NOT_FOUND: &str = "404.html";
/// Content codings, and the suffixes of their precompressed files.
pub(super) const ENCODINGS: [(&str, &str); 3] = [("br", ".br"), ("gzip", ".gz"), ("zstd", ".zst")];

/// A published file.
pub(super) struct Entry {
    pub(super) dir: Arc<Path>,
    /// Relative to `dir`.
    pub(super) name: Arc<str>,
    pub(super) len: u64,
    /// Of the content, so that all nodes and releases agree on its entity tag.
    pub(super) hash: u64,
    pub(super) is_precompressed: bool,
    pub(super) cache: Cache,
    /// Set for an asset of an earlier release, as Unix time.
    expires: Option<Duration>,
}

/// What a path names.
#[derive(Clone, Copy)]
pub(super) enum Target<'a> {
    File(&'a Arc<Entry>),
    /// A directory with an index page, without the final slash that its relative links need.
    Directory(&'a Arc<Entry>),
}

impl<'a> Target<'a> {
    pub(super) fn file(self) -> &'a Arc<Entry> {
        let (Self::File(file) | Self::Directory(file)) = self;
        file
    }
}

/// The files of an image's static site. All containers of the image share it.
pub struct SiteIndex {
    pub(super) rules: Rules,
    files: AHashMap<Arc<str>, Arc<Entry>>,
    pub(super) fallback: Option<Arc<Entry>>,
}

impl SiteIndex {
    /// Reads every file of a directory that no longer changes, and the rules and earlier assets beside it.
    /// Links and hidden files are left out. Blocks.
    ///
    /// # Errors
    /// If a file cannot be read, `fallback` names none, or the rules ask for a protection.
    pub fn read(dir: PathBuf, fallback: Option<&str>) -> io::Result<Self> {
        let beside = |name| {
            Some(dir.with_file_name(name))
                .filter(|dir| dir.symlink_metadata().is_ok_and(|found| found.is_dir()))
        };
        let rules = beside(RULES_DIRECTORY).map(|dir| Rules::read(&dir));
        let mut files = AHashMap::new();
        for release in beside(PREVIOUS_DIRECTORY)
            .map(fs::read_dir)
            .transpose()?
            .into_iter()
            .flatten()
        {
            let release = release?;
            if let Ok(seconds) = release.file_name().to_string_lossy().parse()
                && release.file_type()?.is_dir()
            {
                add(
                    &mut files,
                    &release.path().into(),
                    Some(Duration::from_secs(seconds)),
                )?;
            }
        }
        add(&mut files, &dir.into(), None)?;
        let fallback = fallback.map(|name| {
            let missing = || io::Error::other(format!("its fallback {name:?} does not exist"));
            files.get(name).cloned().ok_or_else(missing)
        });
        Ok(Self {
            fallback: fallback.transpose()?,
            rules: rules.transpose()?.unwrap_or_default(),
            files,
        })
    }

    pub(super) fn get(&self, name: &str) -> Option<&Arc<Entry>> {
        let is_ahead = |time| UNIX_EPOCH.elapsed().is_ok_and(|now| now < time);
        self.files
            .get(name)
            .filter(|file| file.expires.is_none_or(is_ahead))
    }

    pub(super) fn not_found_page(&self) -> Option<&Arc<Entry>> {
        self.get(NOT_FOUND)
    }

    /// Only names of the index match, so no path can leave the site.
    pub(super) fn resolve(&self, path: &str) -> Option<Target<'_>> {
        let name = percent_decode_str(path.strip_prefix('/')?);
        let name = name.decode_utf8().ok()?;
        if name.is_empty() || name.ends_with('/') {
            return self.get(&format!("{name}{INDEX}")).map(Target::File);
        }
        let file = self.get(&name);
        match file.or_else(|| self.get(&format!("{name}.html"))) {
            Some(file) => Some(Target::File(file)),
            None => (self.get(&format!("{name}/{INDEX}"))).map(Target::Directory),
        }
    }
}

fn add(
    files: &mut AHashMap<Arc<str>, Arc<Entry>>,
    dir: &Arc<Path>,
    expires: Option<Duration>,
) -> io::Result<()> {
    let found = walk(dir)?;
    // An image of 0.3.0 has the rules among its files.
    for (name, &(len, hash)) in found.iter().filter(|(name, _)| !names::is_rules(name)) {
        let has = |(_, suffix): &(&str, &str)| found.contains_key(&*format!("{name}{suffix}"));
        let entry = Entry {
            dir: dir.clone(),
            name: name.clone(),
            len,
            hash,
            is_precompressed: ENCODINGS.iter().any(has),
            cache: Cache::default(),
            expires,
        };
        files.insert(name.clone(), Arc::new(entry));
    }
    Ok(())
}

/// The length and hash of each file.
fn walk(dir: &Path) -> io::Result<AHashMap<Arc<str>, (u64, u64)>> {
    let (mut found, mut pending) = (AHashMap::new(), vec![String::new()]);
    while let Some(prefix) = pending.pop() {
        for entry in fs::read_dir(dir.join(&prefix))? {
            let entry = entry?;
            let (name, kind) = (entry.file_name(), entry.file_type()?);
            let is_published = |name: &&str| !name.starts_with('.') || *name == WELL_KNOWN;
            let Some(name) = name.to_str().filter(is_published) else {
                continue;
            };
            if kind.is_dir() {
                pending.push(format!("{prefix}{name}/"));
            } else if kind.is_file() {
                let (mut hasher, mut hash) = (blake3::Hasher::new(), [0; 8]);
                hasher.update_reader(File::open(entry.path())?)?;
                hasher.finalize_xof().fill(&mut hash);
                let facts = (hasher.count(), u64::from_le_bytes(hash));
                found.insert(format!("{prefix}{name}").into(), facts);
            }
        }
    }
    Ok(found)
}
