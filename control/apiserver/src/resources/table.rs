//! The table of served resources.
//!
//! Built-in kinds are permanent; custom kinds are added and removed while requests are served. Readers take a snapshot
//! without locking, and a resource that is removed stays usable for the requests that hold it.

use std::collections::HashMap;
use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use euston_model::kind::Kind;
use parking_lot::Mutex;

use super::Resource;
use crate::storage::ResourceCache;

/// A served kind and its objects.
#[derive(Clone)]
pub struct ServedResource {
    /// The kind.
    pub kind: Arc<Kind>,
    /// Its objects.
    pub cache: Arc<ResourceCache>,
}

impl ServedResource {
    fn new(cache: Arc<ResourceCache>) -> Self {
        ServedResource {
            kind: cache.kind().clone(),
            cache,
        }
    }

    /// The resource for requests that this server makes itself.
    pub fn resource(&self) -> Resource<'_> {
        Resource {
            kind: &self.kind,
            cache: &self.cache,
            by: None,
        }
    }
}

/// A snapshot of the table.
pub struct ServedResources {
    rows: Vec<ServedResource>,
    by_path: HashMap<String, usize>,
    generation: u64,
}

impl ServedResources {
    fn new(rows: Vec<ServedResource>, generation: u64) -> Self {
        let path = |kind: &Kind| {
            let n = &kind.names;
            path(&n.group, &n.version, &n.plural)
        };
        // If two rows have the same path, the first wins, which is the built-in one.
        let by_path = (rows.iter().enumerate().rev())
            .map(|(i, row)| (path(&row.kind), i))
            .collect();
        ServedResources {
            rows,
            by_path,
            generation,
        }
    }

    /// Every row: the built-in ones in the order of registration, then the others.
    pub fn iter(&self) -> impl Iterator<Item = &ServedResource> {
        self.rows.iter()
    }

    /// Every kind, in the same order.
    pub fn kinds(&self) -> impl Iterator<Item = &Arc<Kind>> {
        self.rows.iter().map(|row| &row.kind)
    }

    /// A number that changes whenever the table does.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// The row of a resource.
    pub fn find(&self, group: &str, version: &str, plural: &str) -> Option<&ServedResource> {
        self.rows
            .get(*self.by_path.get(&path(group, version, plural))?)
    }
}

fn path(group: &str, version: &str, plural: &str) -> String {
    format!("{group}/{version}/{plural}")
}

/// The table: read without locks, changed rarely.
pub struct Table {
    rows: ArcSwap<ServedResources>,
    /// Serializes changes.
    changing: Mutex<()>,
}

impl Table {
    /// A table of the kinds in these caches.
    pub fn new(caches: Vec<Arc<ResourceCache>>) -> Self {
        let rows = caches.into_iter().map(ServedResource::new).collect();
        Table {
            rows: ArcSwap::from_pointee(ServedResources::new(rows, 0)),
            changing: Mutex::new(()),
        }
    }

    /// The current snapshot. It is cheap and should be held no longer than a request.
    pub fn now(&self) -> Guard<Arc<ServedResources>> {
        self.rows.load()
    }

    /// The row of a resource, as of now.
    pub fn find(&self, group: &str, version: &str, plural: &str) -> Option<ServedResource> {
        self.now().find(group, version, plural).cloned()
    }

    /// The first row with this group and plural, in any version.
    pub fn row_of(&self, group: &str, plural: &str) -> Option<ServedResource> {
        let rows = self.now();
        let mut found = rows.iter().filter(|row| {
            let names = &row.kind.names;
            names.group == group && names.plural == plural
        });
        found.next().cloned()
    }

    /// Removes and adds rows atomically. The caller attaches the new caches first and detaches the
    /// old ones afterwards.
    pub fn change(&self, gone: &[Arc<ResourceCache>], new: &[Arc<ResourceCache>]) {
        let _alone = self.changing.lock();
        let old = self.rows.load();
        let is_gone = |row: &&ServedResource| gone.iter().any(|g| Arc::ptr_eq(g, &row.cache));
        let kept = old.iter().filter(|row| !is_gone(row)).cloned();
        let added = new.iter().cloned().map(ServedResource::new);
        let rows = ServedResources::new(kept.chain(added).collect(), old.generation + 1);
        self.rows.store(Arc::new(rows));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resources::builtin;

    fn caches(count: usize) -> Vec<Arc<ResourceCache>> {
        let kinds = builtin().into_iter().take(count);
        kinds
            .map(|kind| Arc::new(ResourceCache::new(Arc::new(kind))))
            .collect()
    }

    fn plurals(table: &Table) -> String {
        let rows = table.now();
        let plurals: Vec<&str> = rows.kinds().map(|k| k.names.plural.as_str()).collect();
        plurals.join(" ")
    }

    #[test]
    fn rows_come_and_go_while_a_reader_keeps_what_it_took() {
        let caches = caches(3);
        let table = Table::new(caches[..2].to_vec());
        assert_eq!(plurals(&table), "namespaces nodes");
        let before = table.now();
        let nodes = table.find("", "v1", "nodes").unwrap();
        assert!(table.find("", "v1", "pods").is_none());
        table.change(&caches[1..2], &caches[2..]);
        assert_eq!(plurals(&table), "namespaces pods");
        assert!(table.find("", "v1", "nodes").is_none());
        assert!(table.row_of("", "pods").is_some());
        assert_eq!(before.iter().count(), 2);
        assert_eq!(nodes.kind.names.kind, "Node");
        assert_eq!(table.now().generation(), before.generation() + 1);
    }

    #[test]
    fn the_first_row_of_a_path_is_the_one_that_is_served() {
        let caches: Vec<_> = caches(1).into_iter().chain(self::caches(1)).collect();
        let table = Table::new(caches.clone());
        let found = table.find("", "v1", "namespaces").unwrap();
        assert!(Arc::ptr_eq(&found.cache, &caches[0]));
    }
}
