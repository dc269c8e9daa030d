//! Compiled code on disk.
//!
//! Loading compiled code executes the file's contents, so a file is loaded only if it carries a
//! hash keyed with this node's secret. The hash also covers the source's digest and the engine's
//! fingerprint, so code can be neither altered nor swapped with that of another image or engine. A
//! file that fails the check is compiled again.
//!
//! Layout: `key` (32 bytes, readable only by this user), and for each image and engine
//! `DIGEST-FINGERPRINT.cwasm` with its keyed hash beside it in `.mac`. Files stay mapped, so they
//! are written under a temporary name and renamed, never changed in place.

use crate::error::{ImageError, SandboxError};
use crate::tally::RuntimeMetrics;
use rand::RngCore;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::hash::{Hash, Hasher};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::SystemTime;
use wasmtime::component::Component;
use wasmtime::{Engine, Module};

const KEY_BYTES: usize = 32;
/// Code is written in pieces of this size.
const PIECE_BYTES: usize = 256 << 10;

/// Code that is ready to be linked.
pub(crate) enum Code {
    Component(Component),
    Module(Module),
}

impl Code {
    pub(crate) fn into_module(self) -> Option<Module> {
        match self {
            Self::Module(module) => Some(module),
            Self::Component(_) => None,
        }
    }
}

#[derive(Clone)]
pub(crate) struct CodeCache {
    dir: PathBuf,
    /// The size limit. Above it, the least recently used files are removed.
    bytes_max: u64,
    key: [u8; KEY_BYTES],
    /// Hash of everything in the engine that compiled code depends on.
    pub(crate) fingerprint: blake3::Hash,
}

impl CodeCache {
    /// Opens or creates the cache.
    ///
    /// # Errors
    /// The directory or its key cannot be made, read or written.
    pub(crate) fn open(dir: &Path, bytes_max: u64, engine: &Engine) -> Result<Self, SandboxError> {
        let failed = |path: &Path| {
            let path = path.to_owned();
            move |source| SandboxError::Cache { path, source }
        };
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(dir)
            .map_err(failed(dir))?;
        let key_path = dir.join("key");
        let key = load_or_create_key(&key_path).map_err(failed(&key_path))?;
        Ok(Self {
            dir: dir.to_owned(),
            bytes_max,
            key,
            fingerprint: fingerprint(engine),
        })
    }

    /// The same directory, for the code of another engine.
    pub(crate) fn of_engine(&self, fingerprint: blake3::Hash) -> Self {
        Self {
            fingerprint,
            ..self.clone()
        }
    }

    /// The path of a binary's compiled code, which may not exist.
    fn artifact(&self, digest: &blake3::Hash) -> PathBuf {
        let stem = format!("{}-{}", digest.to_hex(), &self.fingerprint.to_hex()[..16]);
        self.dir.join(format!("{stem}.cwasm"))
    }

    /// Bytes of the code of a binary; 0 if it is not compiled.
    pub(crate) fn bytes(&self, digest: &blake3::Hash) -> u64 {
        fs::metadata(self.artifact(digest)).map_or(0, |meta| meta.len())
    }

    /// Removes the code of a binary.
    pub(crate) fn forget(&self, digest: &blake3::Hash) {
        let path = self.artifact(digest);
        // Errors only waste disk space: one file is never used without the other.
        let _ = fs::remove_file(&path);
        let _ = fs::remove_file(path.with_extension("mac"));
    }

    /// Loads a binary's code if it is on disk and authentic, and counts the hit. Blocks.
    pub(crate) fn find(
        &self,
        engine: &Engine,
        digest: &blake3::Hash,
        component: bool,
        tally: &RuntimeMetrics,
    ) -> Option<Code> {
        let artifact_path = self.artifact(digest);
        match self.load(engine, digest, component) {
            Ok(Some(code)) => {
                tally.loaded.fetch_add(1, Ordering::Relaxed);
                Some(code)
            }
            Ok(None) => None,
            Err(reason) => {
                tracing::warn!(
                    file = %artifact_path.display(),
                    reason,
                    "compiled code on disk cannot be used; compiling it again"
                );
                None
            }
        }
    }

    /// Stores a binary's code and loads it. Blocks. `in_use` tells, by hexadecimal digest, whether
    /// a binary's code is mapped; removing such code would free nothing.
    ///
    /// # Errors
    /// Reading or writing the code fails, or the engine rejects it as too large.
    pub(crate) fn keep(
        &self,
        engine: &Engine,
        digest: &blake3::Hash,
        code: &mut dyn Read,
        component: bool,
        in_use: &dyn Fn(&str) -> bool,
    ) -> Result<Code, ImageError> {
        self.insert(digest, code, in_use)?;
        match self.load(engine, digest, component) {
            Ok(Some(code)) => Ok(code),
            Ok(None) => Err(ImageError::Io {
                reason: format!(
                    "{} vanished after it was written",
                    self.artifact(digest).display()
                ),
            }),
            Err(reason) => {
                // The engine checks the bounds of its pools only here. If kept, the code would be found and rejected again.
                self.forget(digest);
                Err(ImageError::TooLarge { reason })
            }
        }
    }

    /// The same without loading the code.
    pub(crate) fn insert(
        &self,
        digest: &blake3::Hash,
        code: &mut dyn Read,
        in_use: &dyn Fn(&str) -> bool,
    ) -> Result<(), ImageError> {
        let path = self.artifact(digest);
        let mac_path = path.with_extension("mac");
        self.store(&path, code, self.hasher(digest))
            .and_then(|mac| self.store(&mac_path, &mut &mac.as_bytes()[..], blake3::Hasher::new()))
            .map_err(|error| ImageError::Io {
                reason: format!("writing {}: {error}", path.display()),
            })?;
        self.prune(&path, in_use);
        Ok(())
    }

    /// Loads an artifact if it is there. `Err` says why one that is there cannot be used.
    pub(crate) fn load(
        &self,
        engine: &Engine,
        digest: &blake3::Hash,
        component: bool,
    ) -> Result<Option<Code>, String> {
        let file = self.open_verified(digest)?;
        file.map(|file| deserialize(engine, &file, component))
            .transpose()
    }

    /// Opens an artifact, if it is there, and checks its keyed hash.
    pub(crate) fn open_verified(&self, digest: &blake3::Hash) -> Result<Option<File>, String> {
        let path = self.artifact(digest);
        let mac_path = path.with_extension("mac");
        let mut file = match File::open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error.to_string()),
        };
        let mut expected = [0; blake3::OUT_LEN];
        File::open(mac_path)
            .and_then(|mut mac| mac.read_exact(&mut expected))
            .map_err(|error| format!("its hash cannot be read: {error}"))?;
        let mut hasher = self.hasher(digest);
        hasher
            .update_reader(&mut file)
            .map_err(|error| error.to_string())?;
        // blake3::Hash compares in constant time.
        if hasher.finalize() != blake3::Hash::from_bytes(expected) {
            return Err("its keyed hash does not match: it was modified or truncated".to_owned());
        }
        // Marks the file as recently used, for `prune`. A failure does not prevent running it.
        let _ = file.set_modified(SystemTime::now());
        Ok(Some(file))
    }

    fn hasher(&self, digest: &blake3::Hash) -> blake3::Hasher {
        let mut hasher = blake3::Hasher::new_keyed(&self.key);
        hasher.update(digest.as_bytes());
        hasher.update(self.fingerprint.as_bytes());
        hasher
    }

    /// Writes a file whole or not at all, and returns the hash of what it wrote. Not synced: after a power cut a torn file fails its
    /// check and is compiled again.
    fn store(
        &self,
        path: &Path,
        bytes: &mut dyn Read,
        hasher: blake3::Hasher,
    ) -> io::Result<blake3::Hash> {
        let file = tempfile::NamedTempFile::new_in(&self.dir)?;
        let mut hashed = Hashed { file, hasher };
        // In large pieces, as there may be 100 MB.
        let mut bytes = io::BufReader::with_capacity(PIECE_BYTES, bytes);
        io::copy(&mut bytes, &mut hashed)?;
        hashed.file.persist(path).map_err(|error| error.error)?;
        Ok(hashed.hasher.finalize())
    }

    /// Whether the cache is less than half full, so that code can be added speculatively without
    /// evicting any.
    pub(crate) fn has_ample_room(&self) -> bool {
        let taken: u64 = self.artifacts().iter().map(|(_, bytes, _)| bytes).sum();
        taken < self.bytes_max / 2
    }

    /// The last use, size and path of every artifact, including those of other engines.
    fn artifacts(&self) -> Vec<(SystemTime, u64, PathBuf)> {
        let entries = fs::read_dir(&self.dir).into_iter().flatten();
        entries
            .filter_map(Result::ok)
            .filter(|entry| Path::new(&entry.file_name()).extension() == Some(OsStr::new("cwasm")))
            .filter_map(|entry| {
                let meta = entry.metadata().ok()?;
                Some((meta.modified().ok()?, meta.len(), entry.path()))
            })
            .collect()
    }

    /// Keeps the cache within its size limit. Never removes `keep` or code that is in use.
    fn prune(&self, keep: &Path, in_use: &dyn Fn(&str) -> bool) {
        let mut artifacts = self.artifacts();
        let mut total: u64 = artifacts.iter().map(|(_, bytes, _)| bytes).sum();
        // A time in the future is from a clock that has been corrected since, and so precedes the latest uses.
        let now = SystemTime::now();
        artifacts.sort_unstable_by_key(|(used, ..)| (*used <= now, *used));
        for (_, bytes, path) in artifacts {
            if total <= self.bytes_max {
                return;
            }
            let name = path.file_name().and_then(OsStr::to_str).unwrap_or_default();
            let digest = name.split('-').next().unwrap_or_default();
            if path != keep && !in_use(digest) && fs::remove_file(&path).is_ok() {
                let _ = fs::remove_file(path.with_extension("mac"));
                total -= bytes;
            }
        }
    }
}

/// A file, and the hash of what was written to it.
struct Hashed {
    file: tempfile::NamedTempFile,
    hasher: blake3::Hasher,
}

impl Write for Hashed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.hasher.update(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// Maps compiled code. Copies it into memory if the file may not be executed, as on a `noexec` mount.
#[allow(unsafe_code)] // see SAFETY
fn deserialize(engine: &Engine, file: &File, component: bool) -> Result<Code, String> {
    // The open file and not its name, which could mean another file by now.
    let path = euston_platform::files::file_path(file);
    // SAFETY: deserialising runs what the file says, so it must be what our compiler wrote. The
    // caller has just hashed this very open file with a key that only this user can read, over the
    // fingerprint of this very engine. Nothing changes it afterwards: the cache replaces files and
    // never writes into them, and its directory is closed to other users.
    let code = unsafe {
        if component {
            Component::deserialize_file(engine, &path).map(Code::Component)
        } else {
            Module::deserialize_file(engine, &path).map(Code::Module)
        }
    };
    let code = code.or_else(|error| {
        if !is_denied(&error) {
            return Err(error);
        }
        let mut bytes = vec![0; usize::try_from(file.metadata()?.len())?];
        file.read_exact_at(&mut bytes, 0)?;
        // SAFETY: the contents of the same open file.
        unsafe {
            if component {
                Component::deserialize(engine, &bytes).map(Code::Component)
            } else {
                Module::deserialize(engine, &bytes).map(Code::Module)
            }
        }
    });
    // The outer messages only name the file descriptor.
    code.map_err(|error| error.root_cause().to_string())
}

fn is_denied(error: &wasmtime::Error) -> bool {
    use rustix::io::Errno;
    matches!(
        error.downcast_ref::<Errno>(),
        Some(&(Errno::ACCESS | Errno::PERM))
    )
}

/// 256 bits over all that the compiled code depends on: compiler version, settings, CPU features.
pub(crate) fn fingerprint(engine: &Engine) -> blake3::Hash {
    struct Wide(blake3::Hasher);
    impl Hasher for Wide {
        fn write(&mut self, bytes: &[u8]) {
            self.0.update(bytes);
        }
        fn finish(&self) -> u64 {
            // Required by the trait; the whole hash is taken instead.
            u64::from_le_bytes(std::array::from_fn(|i| self.0.finalize().as_bytes()[i]))
        }
    }
    let mut wide = Wide(blake3::Hasher::new());
    engine.precompile_compatibility_hash().hash(&mut wide);
    wide.0.finalize()
}

/// Reads the key. Creates a new one if there is none, or if other users could have read it. A new
/// key invalidates all stored code.
fn load_or_create_key(path: &Path) -> io::Result<[u8; KEY_BYTES]> {
    let mut key = [0; KEY_BYTES];
    match File::open(path) {
        Ok(mut file) => {
            let private = file.metadata()?.mode() & 0o077 == 0;
            if private && file.read_exact(&mut key).is_ok() {
                return Ok(key);
            }
            tracing::warn!(
                file = %path.display(),
                private,
                "the code cache's key is damaged or was accessible to other users; generating a new one"
            );
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    rand::rng().fill_bytes(&mut key);
    // Several processes may share the cache.
    let temporary = path.with_file_name(format!(".tmp{}", rand::random::<u64>()));
    euston_platform::replace::replace_file(path, &temporary, 0o600, |file| file.write_all(&key))?;
    Ok(key)
}
