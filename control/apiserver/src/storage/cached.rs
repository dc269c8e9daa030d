//! Read access to a watch cache, for other parts of the server's process.

use super::ObjectKey;
use super::cache::Snapshot;
use super::entry::Entry;

/// The objects of one kind at one moment, as JSON without managed fields. Unlike an informer, it keeps no second copy of them.
pub struct CachedObjects(pub(crate) Snapshot);

/// A served kind with its objects.
#[non_exhaustive]
pub struct CachedKind {
    /// Empty for the core group.
    pub group: String,
    /// Such as `Deployment`.
    pub kind: String,
    /// Such as `deployments`.
    pub plural: String,
    /// Its objects, in one of its versions.
    pub objects: CachedObjects,
}

impl CachedObjects {
    /// One object of a namespaced kind.
    pub fn get(&self, namespace: &str, name: &str) -> Option<Vec<u8>> {
        let entry = self.0.get(&ObjectKey::new(Some(namespace), name))?;
        Some(json(entry))
    }

    /// One object of a kind without namespaces.
    pub fn get_cluster_scoped(&self, name: &str) -> Option<Vec<u8>> {
        Some(json(self.0.get(&ObjectKey::new(None, name))?))
    }

    /// All objects, in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = Vec<u8>> {
        self.0.values().map(|entry| json(entry))
    }

    /// The objects whose stored JSON contains one of `texts`. The others are neither copied nor decoded.
    pub fn containing(&self, texts: &[&str]) -> impl Iterator<Item = Vec<u8>> {
        let found = self.0.values().filter(move |entry| {
            str::from_utf8(entry.stored())
                .is_ok_and(|json| texts.iter().any(|text| json.contains(text)))
        });
        found.map(|entry| json(entry))
    }

    /// The number of objects and their highest resourceVersion. Any change of the objects changes one of them.
    pub fn count_and_revision(&self) -> (usize, u64) {
        let revisions = self.0.values().map(|entry| entry.revision);
        (self.0.len(), revisions.max().unwrap_or(0))
    }
}

fn json(entry: &Entry) -> Vec<u8> {
    let mut json = Vec::new();
    entry.write_lean_json(&mut json);
    json
}
