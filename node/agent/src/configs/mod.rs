//! ConfigMaps and Secrets: fetched when a container needs them, watched only for pods that mount
//! them. While the node is offline, the last known version is used.

mod last_known;

pub(crate) use last_known::LastKnown;

use crate::heartbeat::Offline;
use bytes::Bytes;
use euston_client::{Api, Changes, Informer, Selection};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio_util::sync::{CancellationToken, DropGuard};

/// Objects cached for containers that start together. A result is used only by containers that were
/// already waiting when its fetch began, so it is never stale. The cache serves only bursts, and
/// can be small.
const REMEMBERED_MAX: usize = 512;
const REMEMBER: Duration = Duration::from_secs(10);
/// A first list takes at most this long before the mount is tried again later.
const SYNC_MAX: Duration = Duration::from_secs(10);

/// The ConfigMap with the cluster's CA, which a controller makes in every namespace.
pub(crate) const ROOT_CA: &str = "kube-root-ca.crt";

/// The two kinds of object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum ConfigKind {
    ConfigMap,
    Secret,
}

/// Which object.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct ConfigKey {
    pub(crate) kind: ConfigKind,
    pub(crate) namespace: Arc<str>,
    pub(crate) name: Arc<str>,
}

impl ConfigKey {
    pub(crate) fn new(kind: ConfigKind, namespace: &str, name: &str) -> Self {
        Self {
            kind,
            namespace: namespace.into(),
            name: name.into(),
        }
    }
}

impl fmt::Display for ConfigKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            ConfigKind::ConfigMap => "configmap",
            ConfigKind::Secret => "secret",
        };
        write!(f, "{kind} \"{}/{}\"", self.namespace, self.name)
    }
}

/// The entries of an object. It has no `Debug` output of its values, so that no log can have them.
#[derive(Default, PartialEq, Eq)]
pub(crate) struct ConfigData(BTreeMap<String, Bytes>);

impl fmt::Debug for ConfigData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl ConfigData {
    pub(crate) fn of(entries: impl IntoIterator<Item = (String, Bytes)>) -> Self {
        Self(entries.into_iter().collect())
    }

    fn of_map(map: &ConfigMap) -> Self {
        let text = map.data.iter().flatten();
        let text = text.map(|(key, value)| (key.clone(), Bytes::copy_from_slice(value.as_bytes())));
        let binary = map.binary_data.iter().flatten();
        let binary = binary.map(|(key, value)| (key.clone(), Bytes::copy_from_slice(&value.0)));
        Self::of(text.chain(binary))
    }

    fn of_secret(secret: &Secret) -> Self {
        let entries = secret.data.iter().flatten();
        Self::of(entries.map(|(key, value)| (key.clone(), Bytes::copy_from_slice(&value.0))))
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Bytes> {
        self.0.get(key)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &Bytes)> {
        self.0.iter()
    }
}

/// An object, or the fact that there is none.
pub(crate) type Found = Option<Arc<ConfigData>>;

/// Locked during a fetch, so that concurrent callers wait for its result.
type FetchSlot = Arc<tokio::sync::Mutex<Fetched>>;

#[derive(Default)]
struct Fetched {
    began: Option<Instant>,
    found: Found,
}

/// The node's access to ConfigMaps and Secrets.
pub(crate) struct Configs {
    client: kube::Client,
    /// With the time of the last use.
    fetched: Mutex<HashMap<ConfigKey, (Instant, FetchSlot)>>,
    watched: Mutex<HashMap<ConfigKey, Weak<Watched>>>,
    /// Something that is watched has changed.
    pub(crate) changed: Arc<Notify>,
    pub(crate) known: Arc<LastKnown>,
    offline: Offline,
}

impl Configs {
    pub(crate) fn new(client: kube::Client, known: LastKnown, offline: Offline) -> Self {
        Self {
            known: Arc::new(known),
            offline,
            client,
            fetched: Mutex::default(),
            watched: Mutex::default(),
            changed: Arc::default(),
        }
    }

    /// The object as it is now, or was at some time after `since`. Containers that ask together
    /// share a request.
    pub(crate) async fn get(&self, key: &ConfigKey, since: Instant) -> Result<Found, kube::Error> {
        tokio::select! {
            biased;
            found = self.known.when_offline(key, &self.offline) => Ok(found),
            fetched = self.fetch(key, since) => fetched,
        }
    }

    /// Whether a volume, a setting or a certificate follows the object.
    pub(crate) fn is_watched(&self, key: &ConfigKey) -> bool {
        let watched = self.watched.lock();
        watched.get(key).is_some_and(|one| one.strong_count() > 0)
    }

    async fn fetch(&self, key: &ConfigKey, since: Instant) -> Result<Found, kube::Error> {
        let slot = {
            let now = Instant::now();
            let mut fetched = self.fetched.lock();
            if fetched.len() >= REMEMBERED_MAX {
                fetched.retain(|_, (used, _)| now.duration_since(*used) < REMEMBER);
            }
            if fetched.len() >= REMEMBERED_MAX {
                fetched.clear();
            }
            let entry = fetched
                .entry(key.clone())
                .or_insert_with(|| (now, Arc::default()));
            entry.0 = now;
            entry.1.clone()
        };
        let mut slot = slot.lock().await;
        if slot.began.is_some_and(|began| began >= since) {
            return Ok(slot.found.clone());
        }
        let began = Instant::now();
        let found = match key.kind {
            ConfigKind::ConfigMap => {
                Api::<ConfigMap>::namespaced(self.client.clone(), &key.namespace)
                    .get_opt(&key.name)
                    .await?
                    .map(|map| Arc::new(ConfigData::of_map(&map)))
            }
            ConfigKind::Secret => Api::<Secret>::namespaced(self.client.clone(), &key.namespace)
                .get_opt(&key.name)
                .await?
                .map(|secret| Arc::new(ConfigData::of_secret(&secret))),
        };
        self.known.put(key, found.clone());
        *slot = Fetched {
            began: Some(began),
            found: found.clone(),
        };
        Ok(found)
    }

    /// Watches an object until the last reference to the result is dropped.
    pub(crate) fn watch(&self, key: &ConfigKey) -> Arc<Watched> {
        let mut watched = self.watched.lock();
        if let Some(found) = watched.get(key).and_then(Weak::upgrade) {
            return found;
        }
        watched.retain(|_, watch| watch.strong_count() > 0);
        let stop = CancellationToken::new();
        let selection = Selection::fields(format!("metadata.name={}", key.name));
        let version = Arc::new(AtomicU64::new(0));
        let tell = {
            let (version, changed) = (version.clone(), self.changed.clone());
            let (known, key) = (self.known.clone(), key.clone());
            move |data: Option<ConfigData>| {
                known.put(&key, data.map(Arc::new));
                version.fetch_add(1, Ordering::Relaxed);
                changed.notify_one();
            }
        };
        let source = match key.kind {
            ConfigKind::ConfigMap => Source::Map(
                Informer::builder(Api::namespaced(self.client.clone(), &key.namespace))
                    .select(selection)
                    .start(stop.clone()),
            ),
            ConfigKind::Secret => Source::Secret(
                Informer::builder(Api::namespaced(self.client.clone(), &key.namespace))
                    .select(selection)
                    .start(stop.clone()),
            ),
        };
        match &source {
            Source::Map(informer) => {
                informer.on_change(move |delta| tell(delta.new.map(|map| ConfigData::of_map(map))))
            }
            Source::Secret(informer) => informer.on_change(move |delta| {
                tell(delta.new.map(|secret| ConfigData::of_secret(secret)))
            }),
        }
        let new = Arc::new(Watched {
            key: key.clone(),
            source,
            version,
            known: self.known.clone(),
            offline: self.offline.clone(),
            _stop: stop.drop_guard(),
        });
        watched.insert(key.clone(), Arc::downgrade(&new));
        new
    }
}

enum Source {
    Map(Informer<ConfigMap>),
    Secret(Informer<Secret>),
}

/// An object that is followed.
pub(crate) struct Watched {
    pub(crate) key: ConfigKey,
    source: Source,
    /// Counts its changes.
    pub(crate) version: Arc<AtomicU64>,
    known: Arc<LastKnown>,
    offline: Offline,
    _stop: DropGuard,
}

impl Watched {
    /// The cached object. Waits for the first list, and fails if that times out.
    pub(crate) async fn get(&self) -> Result<Found, String> {
        let synced = async {
            match &self.source {
                Source::Map(informer) => informer.synced().await,
                Source::Secret(informer) => informer.synced().await,
            }
        };
        let synced = tokio::select! {
            biased;
            synced = tokio::time::timeout(SYNC_MAX, synced) => synced.unwrap_or(false),
            found = self.known.when_offline(&self.key, &self.offline) => return Ok(found),
        };
        if !synced {
            return Err(format!(
                "cannot read {} from the API server in {SYNC_MAX:?}",
                self.key
            ));
        }
        let (namespace, name) = (&self.key.namespace, &self.key.name);
        let found = match &self.source {
            Source::Map(informer) => informer
                .get(namespace, name)
                .map(|map| Arc::new(ConfigData::of_map(&map))),
            Source::Secret(informer) => informer
                .get(namespace, name)
                .map(|secret| Arc::new(ConfigData::of_secret(&secret))),
        };
        if found.is_none() {
            // No change announces that an object has never existed.
            self.known.put(&self.key, None);
        }
        Ok(found)
    }

    /// Tells when it changes, beginning with its present state.
    pub(crate) fn changes(&self) -> Changes {
        match &self.source {
            Source::Map(informer) => informer.subscribe(),
            Source::Secret(informer) => informer.subscribe(),
        }
    }
}
