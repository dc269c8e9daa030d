//! The discovery and OpenAPI documents of the currently served kinds, rebuilt on the first request after a change.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use super::{Discovery, documents};
use crate::aggregate::{Aggregated, DiscoveryResults};
use crate::openapi::OpenApi;
use crate::resources::table::{ServedResources, Table};

/// Discovery and OpenAPI for one generation of served kinds.
pub struct DiscoverySnapshot {
    /// The generations of the table and of the aggregated servers' discovery.
    generation: (u64, u64),
    /// The discovery documents.
    pub discovery: Discovery,
    /// The OpenAPI documents.
    pub documents: Arc<OpenApi>,
}

impl DiscoverySnapshot {
    fn new(rows: &ServedResources, told: &DiscoveryResults, before: Option<&OpenApi>) -> Self {
        let docs = rows.kinds().map(|kind| documents::resource_doc(kind));
        let answering = told.versions.iter().filter(|of| of.resources.is_some());
        let others = answering.map(|of| format!("apis/{}/{}", of.group, of.version));
        DiscoverySnapshot {
            generation: (rows.generation(), told.generation),
            discovery: Discovery::new(rows.kinds(), &told.versions),
            documents: Arc::new(OpenApi::new(docs.collect(), before).beside(others.collect())),
        }
    }
}

/// The current snapshot. It is rebuilt on demand, so it is never stale and never built without a request.
pub struct DiscoveryCache {
    table: Arc<Table>,
    aggregated: Arc<Aggregated>,
    newest: ArcSwap<DiscoverySnapshot>,
    /// Held while a snapshot is built, so that concurrent requests build only one.
    making: Mutex<()>,
}

impl DiscoveryCache {
    /// Creates the cache for the kinds in `table` and those of the `aggregated` servers.
    pub fn new(table: Arc<Table>, aggregated: Arc<Aggregated>) -> Self {
        let first = DiscoverySnapshot::new(&table.now(), &aggregated.told(), None);
        DiscoveryCache {
            table,
            aggregated,
            newest: ArcSwap::from_pointee(first),
            making: Mutex::new(()),
        }
    }

    /// The snapshot of the currently served kinds.
    pub fn now(&self) -> Arc<DiscoverySnapshot> {
        let current = |snapshot: &DiscoverySnapshot| {
            let told = self.aggregated.told().generation;
            snapshot.generation == (self.table.now().generation(), told)
        };
        let newest = self.newest.load_full();
        if current(&newest) {
            return newest;
        }
        let _alone = self.making.lock();
        let newest = self.newest.load_full();
        if current(&newest) {
            return newest;
        }
        let told = self.aggregated.told();
        let snapshot = DiscoverySnapshot::new(&self.table.now(), &told, Some(&newest.documents));
        let snapshot = Arc::new(snapshot);
        self.newest.store(snapshot.clone());
        snapshot
    }

    /// Frees the documents that were not requested within `idle`.
    pub fn trim(&self, idle: Duration) {
        self.newest.load().documents.trim(idle);
    }
}
