//! Packs the assets of a site's earlier releases into a layer of the next image.
//!
//! The image then needs no other, so every node serves them, also after pruning or a restore. Unless further assets are replaced,
//! the layer is that of the previous image again, which keeps the digest of an unchanged site.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use euston_images::internal::{FileLayer, SITE_DIRECTORY};
use euston_site::assets;
use euston_site::names::{PREVIOUS_DIRECTORY, RULES_DIRECTORY, uncompressed};

use super::rules::Rules;
use euston_builder::files::{Lister, file_names, is_hidden};

const KEEP_TIME: Duration = Duration::from_secs(7 * 24 * 60 * 60);
const RELEASES_MAX: usize = 5;
const BYTES_MAX: u64 = 64 << 20;
const FILES_MAX: usize = 10_000;

/// The layers of the previous image that the next one does not have, unpacked.
pub(crate) struct Previous {
    /// Canonical.
    root: PathBuf,
}

/// The assets that stay.
#[derive(Default)]
pub(crate) struct Kept {
    /// Their paths in the next image and on this machine.
    files: Vec<(PathBuf, PathBuf)>,
    /// The previous release's assets that exceed the limits.
    omitted: usize,
}

/// A directory, and names of files in it.
type Release = (PathBuf, BTreeSet<String>);

fn beside_site(name: &str) -> PathBuf {
    Path::new(SITE_DIRECTORY).with_file_name(name)
}

fn list(dir: &Path) -> anyhow::Result<BTreeSet<String>> {
    Ok(file_names(&Lister::default().list(dir, is_hidden)?))
}

impl Previous {
    pub(crate) fn at(root: &Path) -> std::io::Result<Self> {
        root.canonicalize().map(|root| Self { root })
    }

    /// Whether its site differs from the next.
    pub(crate) fn has_changed(&self) -> bool {
        self.directory(SITE_DIRECTORY).is_some()
    }

    /// A link could lead to the guest's files.
    fn directory(&self, inner: impl AsRef<Path>) -> Option<PathBuf> {
        let path = self.root.join(inner);
        path.canonicalize()
            .ok()
            .filter(|real| *real == path && real.is_dir())
    }

    /// `next` has the names of the next release's files, and `now` is Unix time. Blocks.
    pub(crate) fn keep(&self, next: &BTreeSet<String>, now: Duration) -> anyhow::Result<Kept> {
        let (mut releases, mut newest) = (self.earlier()?, None);
        let is_removed = |name: &str| !next.contains(uncompressed(name));
        if let Some(dir) = self.directory(SITE_DIRECTORY) {
            let rules = self.directory(beside_site(RULES_DIRECTORY));
            let redirects = Rules::read(rules.as_ref().unwrap_or(&dir))?.redirects;
            let stays = |name: &str| is_removed(name) && !redirects.hides(name);
            for (_, names) in releases.values_mut() {
                names.retain(|name| stays(name));
            }
            let read = |name: &str| {
                fs::read(dir.join(name)).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
            };
            let names = list(&dir)?;
            // Every version that writes the rules also refuses server code.
            let assets = assets::of_release(&names, rules.is_some(), read)?;
            let replaced = BTreeSet::from_iter(
                assets
                    .into_iter()
                    .filter(|name| stays(name))
                    .map(str::to_owned),
            );
            releases.retain(|expires, (_, names)| *expires > now.as_secs() && !names.is_empty());
            if !replaced.is_empty() {
                let after = releases
                    .keys()
                    .last()
                    .map_or(0, |last| last.saturating_add(1));
                let expires = *newest.insert(after.max((now + KEEP_TIME).as_secs()));
                releases.insert(expires, (dir, replaced));
            }
        }
        let (mut kept, mut bytes) = (Kept::default(), 0);
        for (expires, (dir, names)) in releases.into_iter().rev().take(RELEASES_MAX) {
            let inner = beside_site(PREVIOUS_DIRECTORY).join(expires.to_string());
            for name in names {
                let len = dir.join(&name).metadata()?.len();
                if bytes + len <= BYTES_MAX && kept.files.len() < FILES_MAX {
                    bytes += len;
                    kept.files.push((inner.join(&name), dir.join(name)));
                } else if newest == Some(expires) {
                    kept.omitted += 1;
                }
            }
        }
        Ok(kept)
    }

    /// The releases whose assets it kept itself, by their time of expiry.
    fn earlier(&self) -> anyhow::Result<BTreeMap<u64, Release>> {
        let mut releases = BTreeMap::new();
        let parent = self.directory(beside_site(PREVIOUS_DIRECTORY));
        for entry in parent.map(fs::read_dir).transpose()?.into_iter().flatten() {
            let entry = entry?;
            if let Ok(expires) = entry.file_name().to_string_lossy().parse()
                && entry.file_type()?.is_dir()
            {
                releases.insert(expires, (entry.path(), list(&entry.path())?));
            }
        }
        Ok(releases)
    }
}

impl Kept {
    /// `None` if no asset stays. Blocks.
    pub(crate) fn layer(&self) -> std::io::Result<Option<FileLayer>> {
        let mut layer = FileLayer::new(false);
        for (inner, path) in &self.files {
            layer.add_file(inner, path)?;
        }
        Ok((!self.files.is_empty()).then_some(layer))
    }

    pub(crate) fn warning(&self) -> Option<String> {
        let (omitted, mebibytes) = (self.omitted, BYTES_MAX >> 20);
        (omitted > 0).then(|| format!("open tabs lose {omitted} of the previous release's assets: a site keeps {FILES_MAX} and {mebibytes} MiB"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// At the time 10, for a next release with `js/same-B7xq2LkD.js`. `#` stands for a hash and an extension.
    fn kept(files: &str) -> (String, usize) {
        let (dir, hash) = (tempfile::tempdir().unwrap(), "-B7xq2LkD.js");
        for name in files.split(' ') {
            let path = dir.path().join(".euston").join(name.replace('#', hash));
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            match name.contains("large") {
                true => fs::File::create(path)
                    .unwrap()
                    .set_len(BYTES_MAX + 1)
                    .unwrap(),
                false => fs::write(path, "/js/hidden* /none 404!").unwrap(),
            }
        }
        let next = BTreeSet::from([format!("js/same{hash}")]);
        let kept = Previous::at(dir.path())
            .unwrap()
            .keep(&next, Duration::from_secs(10))
            .unwrap();
        let names = Vec::from_iter(kept.files.iter().map(|(inner, _)| inner.to_str().unwrap()));
        (
            names
                .join(" ")
                .replace(".euston/previous/", "")
                .replace(hash, "#"),
            kept.omitted,
        )
    }

    #[test]
    fn replaced_assets_stay_within_the_limits() {
        for (files, expected, omitted) in [
            (
                "rules/_redirects static/js/a# static/js/same# static/js/same#.gz static/js/hidden# static/a.html",
                "604810/js/a#",
                0,
            ),
            ("static/js/a#", "", 0),
            (
                "rules/_redirects static/js/a# previous/9/b previous/604810/c previous/11/js/hidden#",
                "604811/js/a# 604810/c",
                0,
            ),
            (
                "rules/_redirects static/js/large-B7xq2LkD.png static/js/z#",
                "604810/js/z#",
                1,
            ),
            // An unchanged site keeps its layer, whatever the time.
            (
                "previous/1/a previous/2/b previous/3/c previous/4/d previous/5/e previous/6/f",
                "6/f 5/e 4/d 3/c 2/b",
                0,
            ),
        ] {
            assert_eq!(kept(files), (expected.to_owned(), omitted), "{files}");
        }
    }
}
