//! Programs on disk, each once by its content, and the names that point to them.
//!
//! ```text
//! DIR/index.json        names, who may use them, and when contents were used
//! DIR/CONTENT.wasm      CONTENT is the BLAKE3 hash of the file
//! DIR/DIGEST#files      the files of the image of that digest, for volumes
//! DIR/DIGEST#bundle     the image of that digest, unpacked for containers
//! ```
//! Files that the index does not know are removed when it is opened.

use crate::volumes::tree;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use euston_images::{Credential, Digest};
use euston_runtime::disk::on_disk;
use parking_lot::Mutex;
use rand::RngCore;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};
use tempfile::{NamedTempFile, TempDir};

const INDEX: &str = "index.json";
/// The suffix of directory contents and of the names that point to them, because an image may be
/// both a program and a volume. No image name contains it.
pub(super) const FILES: &str = "#files";
/// The suffix of bundle contents.
pub(super) const BUNDLE: &str = "#bundle";

pub(super) fn bundle_of(digest: Digest) -> String {
    format!("{}{BUNDLE}", digest.hex())
}

fn is_directory(content: &str) -> bool {
    content.ends_with(FILES) || content.ends_with(BUNDLE)
}

/// The store's name for an image's files. Given a digest, their content key.
pub(super) fn files_of(image: &str) -> String {
    format!("{image}{FILES}")
}

/// The image's name without the suffix.
pub(super) fn image_of(name: &str) -> &str {
    name.strip_suffix(FILES).unwrap_or(name)
}

fn remove(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return tree::remove(path);
    }
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// The credentials that may use a stored image without asking its registry again. A private image
/// must not become public because one pod of the node has pulled it (KEP-2535).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Access {
    Everybody,
    /// Pods with a credential that has one of these hashes.
    Keys(BTreeSet<String>),
}

impl Access {
    pub(super) fn keys(keys: impl IntoIterator<Item = String>) -> Self {
        Self::Keys(keys.into_iter().collect())
    }

    fn opens(&self, keys: &[String]) -> bool {
        match self {
            Self::Everybody => true,
            Self::Keys(known) => keys.iter().any(|key| known.contains(key)),
        }
    }

    fn or(self, other: Self) -> Self {
        match (self, other) {
            (Self::Keys(mut a), Self::Keys(b)) => {
                a.extend(b);
                Self::Keys(a)
            }
            _ => Self::Everybody,
        }
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Named {
    id: String,
    content: String,
    access: Access,
    /// Absent in indexes of version 0.1.0, which stored only the program of any image.
    #[serde(default)]
    complete: bool,
    /// Its program failed to load.
    #[serde(skip)]
    suspect: bool,
}

#[derive(Default, Serialize, Deserialize)]
struct Content {
    /// For a bundle, the digests of the programs that were compiled.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    programs: BTreeSet<String>,
    bytes: u64,
    /// Unix seconds. A clock change affects only the order of removal.
    used: u64,
}

#[derive(Default, Serialize, Deserialize)]
struct Index {
    /// The salt for hashing credentials.
    salt: String,
    names: BTreeMap<String, Named>,
    contents: BTreeMap<String, Content>,
}

/// A program on disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Stored {
    pub(crate) content: String,
    pub(crate) bytes: u64,
    /// Seconds since 1970.
    pub(crate) used: u64,
    /// The names that point to it.
    pub(crate) names: Vec<String>,
    /// `NAME@sha256:...` of the registries that it came from.
    pub(crate) ids: Vec<String>,
}

pub(super) struct Store {
    dir: PathBuf,
    salt: [u8; 32],
    index: Arc<Mutex<Index>>,
}

pub(crate) fn seconds() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_secs())
}

impl Store {
    pub(super) fn open(dir: PathBuf) -> io::Result<Self> {
        std::fs::create_dir_all(&dir)?;
        // An unreadable index is treated as empty, so images are pulled again.
        let mut index: Index = match std::fs::read(dir.join(INDEX)) {
            Ok(text) => serde_json::from_slice(&text).unwrap_or_else(|error| {
                tracing::warn!(%error, dir = %dir.display(), "the image index is damaged; images will be pulled again");
                Index::default()
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Index::default(),
            Err(error) => return Err(error),
        };
        let salt = STANDARD.decode(&index.salt).unwrap_or_default();
        let salt = <[u8; 32]>::try_from(salt).unwrap_or_else(|_| {
            let mut salt = [0; 32];
            rand::rng().fill_bytes(&mut salt);
            index.salt = STANDARD.encode(salt);
            salt
        });
        let mut there = BTreeSet::new();
        for entry in std::fs::read_dir(&dir)? {
            let path = entry?.path();
            let name = path.file_name().and_then(|name| name.to_str());
            let content = name.map(|name| name.strip_suffix(".wasm").unwrap_or(name));
            match content {
                Some(content) if index.contents.contains_key(content) => {
                    there.insert(content.to_owned());
                }
                _ if path.ends_with(INDEX) => {}
                // Left by an interrupted pull or an older version. A failure only wastes disk
                // space.
                _ => drop(remove(&path)),
            }
        }
        index.contents.retain(|content, _| there.contains(content));
        index
            .names
            .retain(|_, named| there.contains(&named.content));
        Ok(Self {
            dir,
            salt,
            index: Arc::new(Mutex::new(index)),
        })
    }

    /// The store of another process, which this one only reads.
    pub(super) fn read_only(dir: PathBuf) -> io::Result<Self> {
        let index = serde_json::from_slice(&std::fs::read(dir.join(INDEX))?)?;
        Ok(Self {
            dir,
            salt: [0; 32],
            index: Arc::new(Mutex::new(index)),
        })
    }

    pub(super) fn hash(&self, credential: &Credential) -> String {
        let mut hasher = blake3::Hasher::new_keyed(&self.salt);
        for part in credential.parts() {
            hasher.update(&(part.len() as u64).to_le_bytes());
            hasher.update(part.as_bytes());
        }
        hasher.finalize().to_hex().to_string()
    }

    /// Whether these credentials may use the stored image. True if it is not stored.
    pub(super) fn opens(&self, name: &str, keys: &[String]) -> bool {
        let index = self.index.lock();
        let named = index.names.get(name);
        named.is_none_or(|named| named.access.opens(keys))
    }

    /// Id and content of what a name points to.
    pub(super) fn find(&self, name: &str) -> Option<(String, String)> {
        let index = self.index.lock();
        let named = index.names.get(name)?;
        Some((named.id.clone(), named.content.clone()))
    }

    /// The content of a single-file image that was pulled under any name.
    pub(super) fn content_of(&self, id: &str) -> Option<String> {
        let index = self.index.lock();
        let named = index
            .names
            .values()
            .find(|named| named.id == id && !is_directory(&named.content))?;
        Some(named.content.clone())
    }

    /// The most recently used bundle from the repository of the image `id`.
    pub(super) fn latest_bundle_beside(&self, id: &str) -> Option<String> {
        let (index, repository) = (self.index.lock(), id.split('@').next());
        let names = index.names.values();
        let bundles = names.filter(|named| {
            named.content.ends_with(BUNDLE) && named.id.split('@').next() == repository
        });
        let latest =
            bundles.max_by_key(|named| index.contents.get(&named.content).map(|one| one.used));
        Some(latest?.content.clone())
    }

    pub(super) async fn read(&self, content: &str) -> Option<Bytes> {
        let read = tokio::fs::read(self.path(content)).await;
        read.ok().map(Bytes::from)
    }

    /// Marks an image as used now.
    pub(super) fn touch(&self, name: &str) {
        let mut index = self.index.lock();
        let Index {
            names, contents, ..
        } = &mut *index;
        let named = names.get(name);
        if let Some(content) = named.and_then(|named| contents.get_mut(&named.content)) {
            content.used = seconds();
        }
    }

    /// A temporary file to pull into; it is removed unless it is kept.
    pub(super) fn begin(&self) -> io::Result<NamedTempFile> {
        NamedTempFile::new_in(&self.dir)
    }

    /// The same for the files of an image.
    pub(super) fn begin_files(&self) -> io::Result<TempDir> {
        TempDir::new_in(&self.dir)
    }

    /// How large a content is, if it is here.
    pub(super) fn bytes(&self, content: &str) -> Option<u64> {
        let index = self.index.lock();
        index.contents.get(content).map(|content| content.bytes)
    }

    /// Records a content that has been moved into place.
    fn note(&self, content: &str, bytes: u64) {
        let used = seconds();
        let kept = Content {
            bytes,
            used,
            ..Content::default()
        };
        self.index.lock().contents.insert(content.to_owned(), kept);
    }

    /// Moves a complete file into place.
    pub(super) fn keep(&self, file: NamedTempFile, content: &str, bytes: u64) -> io::Result<()> {
        // Not synced: after a power cut its hash does not fit, and it is pulled again.
        file.persist(self.path(content))
            .map_err(|error| error.error)?;
        self.note(content, bytes);
        Ok(())
    }

    /// Moves a complete directory into place, replacing a damaged one.
    pub(super) async fn keep_directory(
        &self,
        dir: PathBuf,
        content: &str,
        bytes: u64,
    ) -> io::Result<()> {
        let path = self.path(content);
        on_disk(move || remove(&path).and_then(|()| std::fs::rename(dir, path))).await??;
        self.note(content, bytes);
        Ok(())
    }

    /// Records that compiled code belongs to a bundle.
    pub(super) async fn add_program(&self, content: &str, digest: String) -> io::Result<()> {
        let add = |content: &mut Content| content.programs.insert(digest);
        let added = self.index.lock().contents.get_mut(content).is_some_and(add);
        if added { self.save().await } else { Ok(()) }
    }

    /// The digests under which the runtime caches a content's code.
    pub(super) fn programs(&self, content: &str) -> BTreeSet<String> {
        match self.index.lock().contents.get(content) {
            Some(stored) if is_directory(content) => stored.programs.clone(),
            _ => [content.to_owned()].into(),
        }
    }

    /// Whether the name may point to only a part of its image.
    pub(super) fn is_legacy(&self, name: &str) -> bool {
        self.index
            .lock()
            .names
            .get(name)
            .is_some_and(|named| !named.complete)
    }

    pub(super) fn mark_suspect(&self, name: &str) {
        if let Some(named) = self.index.lock().names.get_mut(name) {
            named.suspect = true;
        }
    }

    /// Returns and clears the mark.
    pub(super) fn take_suspect(&self, name: &str) -> bool {
        let take = |named: &mut Named| std::mem::take(&mut named.suspect);
        self.index.lock().names.get_mut(name).is_some_and(take)
    }

    /// Points a name to a content.
    pub(super) async fn name(
        &self,
        name: &str,
        id: &str,
        content: &str,
        access: Access,
    ) -> io::Result<()> {
        {
            let mut index = self.index.lock();
            let access = match index.names.remove(name) {
                // The same image, pulled with other credentials.
                Some(before) if before.id == id => before.access.or(access),
                _ => access,
            };
            let (id, content) = (id.to_owned(), content.to_owned());
            let named = Named {
                id,
                content,
                access,
                complete: true,
                suspect: false,
            };
            index.names.insert(name.to_owned(), named);
        }
        self.save().await
    }

    /// Everything that is here.
    pub(super) fn list(&self) -> Vec<Stored> {
        let index = self.index.lock();
        let mut stored: BTreeMap<&str, Stored> = index
            .contents
            .iter()
            .map(|(content, kept)| {
                let stored = Stored {
                    content: content.clone(),
                    bytes: kept.bytes,
                    used: kept.used,
                    names: Vec::new(),
                    ids: Vec::new(),
                };
                (content.as_str(), stored)
            })
            .collect();
        for (name, named) in &index.names {
            if let Some(stored) = stored.get_mut(named.content.as_str()) {
                stored.names.push(name.clone());
                if !stored.ids.contains(&named.id) {
                    stored.ids.push(named.id.clone());
                }
            }
        }
        stored.into_values().collect()
    }

    /// Removes contents with all their names.
    pub(super) async fn remove(&self, contents: &[String]) -> io::Result<()> {
        {
            let mut index = self.index.lock();
            index.names.retain(|_, n| !contents.contains(&n.content));
            index.contents.retain(|c, _| !contents.contains(c));
        }
        for content in contents {
            let path = self.path(content);
            on_disk(move || remove(&path))
                .await
                .map_err(io::Error::other)??;
        }
        self.save().await
    }

    /// Does not sync, like the contents: after a power cut, the images of a damaged index are pulled again.
    async fn save(&self) -> io::Result<()> {
        let (dir, index) = (self.dir.clone(), self.index.clone());
        let write = move || -> io::Result<()> {
            // Held while writing, so that an older list is never put over a newer one.
            let index = index.lock();
            let mut file = NamedTempFile::new_in(&dir)?;
            file.write_all(&serde_json::to_vec(&*index)?)?;
            file.persist(dir.join(INDEX)).map_err(|error| error.error)?;
            Ok(())
        };
        tokio::task::spawn_blocking(write)
            .await
            .map_err(io::Error::other)?
    }

    /// Where a content is, if it is here.
    pub(super) fn path(&self, content: &str) -> PathBuf {
        if is_directory(content) {
            return self.dir.join(content);
        }
        self.dir.join(format!("{content}.wasm"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The password contains a space, so that it cannot occur in the index by chance.
    fn password(name: &str) -> Credential {
        Credential::Password {
            user: "u".into(),
            password: format!("pass {name}"),
        }
    }

    async fn put(store: &Store, name: &str, id: &str, bytes: &[u8], access: Access) -> String {
        let content = blake3::hash(bytes).to_hex().to_string();
        let mut file = store.begin().unwrap();
        file.write_all(bytes).unwrap();
        store.keep(file, &content, bytes.len() as u64).unwrap();
        store.name(name, id, &content, access).await.unwrap();
        content
    }

    #[tokio::test]
    async fn images_are_there_after_a_restart_and_leftovers_are_not() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Store::open(dir.path().to_owned()).unwrap();
        let store = open();
        let a = put(&store, "a:v1", "a@1", b"aaa", Access::Everybody).await;
        assert_eq!(put(&store, "b", "b@1", b"aaa", Access::Everybody).await, a);
        std::fs::write(dir.path().join("left.wasm"), "x").unwrap();
        std::fs::write(dir.path().join(".tmpabc"), "x").unwrap();
        let store = open();
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 2);
        assert_eq!(store.find("a:v1"), Some(("a@1".into(), a.clone())));
        assert_eq!(store.content_of("b@1"), Some(a.clone()));
        assert_eq!(store.read(&a).await.unwrap(), "aaa");
        let list = store.list();
        assert_eq!((list.len(), list[0].bytes), (1, 3));
        assert_eq!(list[0].names, ["a:v1", "b"]);
        assert_eq!(list[0].ids, ["a@1", "b@1"]);
        store.remove(&[a]).await.unwrap();
        let store = open();
        assert!(store.list().is_empty() && store.find("b").is_none());
        std::fs::write(dir.path().join(INDEX), "{").unwrap();
        assert!(open().list().is_empty());
    }

    #[tokio::test]
    async fn private_images_stay_with_those_who_can_pull_them() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path().to_owned()).unwrap();
        let key = |text: &str| store.hash(&password(text));
        let keys = |text: &str| Access::keys([key(text)]);
        put(&store, "x.io/a", "x.io/a@1", b"a", keys("one")).await;
        assert!(store.opens("x.io/a", &[key("one")]));
        assert!(store.opens("x.io/a", &[key("no"), key("one")]));
        assert!(!store.opens("x.io/a", &[key("two")]) && !store.opens("x.io/a", &[]));
        put(&store, "x.io/a", "x.io/a@1", b"a", keys("two")).await;
        assert!(store.opens("x.io/a", &[key("one")]) && store.opens("x.io/a", &[key("two")]));
        // Another image under the same name.
        put(&store, "x.io/a", "x.io/a@2", b"b", keys("two")).await;
        assert!(!store.opens("x.io/a", &[key("one")]));
        put(&store, "x.io/a", "x.io/a@2", b"b", Access::Everybody).await;
        assert!(store.opens("x.io/a", &[]));
        // The hashes are still right after a restart.
        let again = Store::open(dir.path().to_owned()).unwrap();
        assert_eq!(again.hash(&password("one")), key("one"));
        let text = std::fs::read_to_string(dir.path().join(INDEX)).unwrap();
        assert!(!text.contains("pass "), "{text}");
    }
}
