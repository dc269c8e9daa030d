//! The last known version of each ConfigMap and Secret that this node uses.

use super::{ConfigKey, ConfigKind, Found};
use crate::checkpoint_queue::{CheckpointQueue, Kind};
use crate::heartbeat::Offline;
use euston_client::ObjectKey;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

impl From<ConfigKind> for Kind {
    fn from(kind: ConfigKind) -> Self {
        match kind {
            ConfigKind::ConfigMap => Self::ConfigMap,
            ConfigKind::Secret => Self::Secret,
        }
    }
}

/// Bounded by the objects that the node's pods and Ingresses refer to: the checkpoint's task removes the others.
pub(crate) struct LastKnown {
    objects: Mutex<HashMap<ConfigKey, Found>>,
    /// Without one, nothing is kept.
    checkpoint: Option<Arc<CheckpointQueue>>,
}

impl LastKnown {
    pub(crate) fn new(checkpoint: Option<Arc<CheckpointQueue>>) -> Self {
        Self {
            objects: Mutex::default(),
            checkpoint,
        }
    }

    pub(crate) fn get(&self, key: &ConfigKey) -> Option<Found> {
        self.objects.lock().get(key).cloned()
    }

    pub(crate) fn keys(&self) -> Vec<ConfigKey> {
        self.objects.lock().keys().cloned().collect()
    }

    pub(super) fn put(&self, key: &ConfigKey, found: Found) {
        if self.checkpoint.is_none() {
            return;
        }
        let before = self.objects.lock().insert(key.clone(), found.clone());
        if before != Some(found) {
            self.changed(key);
        }
    }

    /// Takes an object from the checkpoint, unless a server has already supplied it.
    pub(crate) fn restore(&self, key: ConfigKey, found: Found) {
        self.objects.lock().entry(key).or_insert(found);
    }

    pub(crate) fn remove(&self, key: &ConfigKey) {
        self.objects.lock().remove(key);
        self.changed(key);
    }

    fn changed(&self, key: &ConfigKey) {
        if let Some(checkpoint) = &self.checkpoint {
            let name = ObjectKey::new(&key.namespace, &key.name);
            checkpoint.changed(Kind::from(key.kind), name);
        }
    }

    /// Completes when the node is offline, if the object is known then.
    pub(super) async fn when_offline(&self, key: &ConfigKey, offline: &Offline) -> Found {
        offline.wait().await;
        match self.get(key) {
            Some(found) => found,
            None => std::future::pending().await,
        }
    }
}
