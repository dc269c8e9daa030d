//! Lets the development clusters of one run of `tests/run.sh` compile each guest once.
//!
//! A new cluster gets the shared key, and hard links to the code of those that have ended. Servers and agents compile their own.

use std::fs::{self, DirBuilder, File};
use std::io::{Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// A cluster's code cache, which is added to the shared one on drop.
pub struct SharedCode {
    own: PathBuf,
    shared: PathBuf,
}

impl SharedCode {
    /// Fills the code cache of a new data directory. `None` if the run shares no code.
    pub fn link_into(data_dir: &Path) -> Option<Self> {
        let shared = PathBuf::from(std::env::var_os("EUSTON_TEST_SHARED_CODE")?);
        let own = data_dir.join("code");
        for dir in [&shared, &own, &data_dir.join("store")] {
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(dir)
                .unwrap();
        }
        // Without this file, `euston dev` takes `code` for a directory of the user, and refuses to start.
        File::create(data_dir.join("store/LOCK")).unwrap();
        let mut bytes = [0; 32];
        File::open("/dev/urandom")
            .unwrap()
            .read_exact(&mut bytes)
            .unwrap();
        let mut key = tempfile::NamedTempFile::new_in(&shared).unwrap();
        key.write_all(&bytes).unwrap();
        // The first test's key stays.
        let _ = key.persist_noclobber(shared.join("key"));
        fs::copy(shared.join("key"), own.join("key")).unwrap();
        link_code(&shared, &own);
        Some(Self { own, shared })
    }
}

impl Drop for SharedCode {
    fn drop(&mut self) {
        let key = |dir: &Path| fs::read(dir.join("key")).ok();
        if key(&self.own) == key(&self.shared) {
            link_code(&self.own, &self.shared);
        }
    }
}

/// A node replaces these files and never changes them. It writes the hash last.
fn link_code(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).into_iter().flatten().flatten() {
        let name = PathBuf::from(entry.file_name());
        let link = |name: &Path| fs::hard_link(from.join(name), to.join(name));
        if name.extension().is_some_and(|end| end == "mac") {
            // The code may be there already.
            let _ = link(&name.with_extension("cwasm")).and_then(|()| link(&name));
        }
    }
}
