//! Keeps the layer of a directory until one of its files changes, so that an edit of a project does not compress its libraries.

use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use bytes::Bytes;
use euston_images::internal::PackedLayer;
use euston_images::{Algorithm, Hasher};
use tempfile::NamedTempFile;

use euston_builder::files::Entry;

/// A change time, in seconds and nanoseconds.
type Time = (i64, i64);

/// The layer of `entries`: from `file`, or else from `pack`. A cache that cannot be used only costs time. Blocks.
pub(super) fn get(
    file: &Path,
    entries: &[Entry],
    pack: impl FnOnce() -> anyhow::Result<PackedLayer>,
) -> anyhow::Result<PackedLayer> {
    let Ok((key, changed)) = key(entries) else {
        return pack();
    };
    let saved = Bytes::from(std::fs::read(file).unwrap_or_default());
    if saved.starts_with(key.as_bytes())
        && let Some(layer) = PackedLayer::restore(saved.slice(key.len()..))
    {
        return Ok(layer);
    }
    let begun = begin(file, changed);
    let layer = pack()?;
    let stored = begun.and_then(|mut next| {
        next.write_all(key.as_bytes())?;
        layer.save(&mut next)?;
        // The file is not synced: after a power cut, a damaged one fails its checksum.
        Ok(next.persist(file)?)
    });
    if let Err(error) = stored {
        tracing::debug!(%error, ?file, "a layer is not cached");
    }
    Ok(layer)
}

/// Also returns the latest change time. Unlike the modification time, no program can restore that.
fn key(entries: &[Entry]) -> io::Result<(String, Time)> {
    let (mut hasher, mut latest) = (Hasher::new(Algorithm::Sha256), (0, 0));
    hasher.update(env!("CARGO_PKG_VERSION").as_bytes());
    for entry in entries {
        hasher.update(entry.name.as_os_str().as_bytes());
        hasher.update(&[0, entry.is_dir.into()]);
        if !entry.is_dir {
            let meta = entry.path.metadata()?;
            let changed = (meta.ctime(), meta.ctime_nsec());
            write!(
                hasher,
                "{:?}",
                (meta.ino(), meta.len(), meta.mtime(), changed)
            )?;
            latest = latest.max(changed);
        }
    }
    Ok((hasher.finish().to_string(), latest))
}

/// Fails while the file system's clock still shows `changed`, because a further write would then keep the key.
fn begin(file: &Path, changed: Time) -> io::Result<NamedTempFile> {
    let directory = file.parent().unwrap_or(file);
    if directory.is_symlink() {
        return Err(io::Error::other("its directory is a link"));
    }
    std::fs::create_dir_all(directory)?;
    let next = NamedTempFile::new_in(directory)?;
    let now = next.as_file().metadata()?;
    match (now.ctime(), now.ctime_nsec()) > changed {
        true => Ok(next),
        false => Err(io::Error::other("a file has only just changed")),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use euston_images::internal::FileLayer;

    use super::*;
    use euston_builder::files::Lister;

    #[test]
    fn a_layer_is_packed_again_only_after_a_change_or_damage() {
        let (source, cache) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (file, saved) = (source.path().join("a"), cache.path().join("layers/a"));
        let packs = || {
            let (entries, mut packs) = (
                Lister::default().list(source.path(), |_| false).unwrap(),
                false,
            );
            get(&saved, &entries, || {
                packs = true;
                Ok(FileLayer::new(true).finish()?)
            })
            .unwrap();
            packs
        };
        let check = |change: &str| {
            assert!(packs(), "{change}");
            let mut attempts = (0..3000).map(|_| std::thread::sleep(Duration::from_millis(1)));
            assert!(attempts.any(|()| !packs()), "{change}");
        };
        fs::write(&file, "one").unwrap();
        check("first use");
        let modified = file.metadata().unwrap().modified().unwrap();
        fs::write(&file, "two").unwrap();
        fs::File::open(&file)
            .unwrap()
            .set_modified(modified)
            .unwrap();
        check("the same size and time");
        fs::remove_file(&file).unwrap();
        check("removed");
        let intact = fs::read(&saved).unwrap();
        for index in 0..intact.len() {
            let mut flipped = intact.clone();
            flipped[index] ^= 1;
            for damaged in [&intact[..index], &flipped] {
                fs::write(&saved, damaged).unwrap();
                assert!(packs(), "damage at {index}");
            }
        }
    }
}
