//! One list and watch of a kind, kept in memory for any number of readers.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Instant;

use kube::{Client, Resource};
use parking_lot::RwLock;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::api::{Api, Collection};
use crate::changes::{Changes, Feed};
use crate::key::ObjectKey;
use crate::reflector::{Cache, Reflector};
use crate::store::{Delta, IndexFn, Store};

/// Which objects an informer follows. The default is all of them, in all namespaces.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// A label selector, such as `app=web`.
    pub labels: Option<String>,
    /// A field selector, such as `spec.nodeName=n1`.
    pub fields: Option<String>,
}

impl Selection {
    /// Everything of the kind.
    #[must_use]
    pub fn all() -> Self {
        Self::default()
    }

    /// Objects that the field selector chooses.
    #[must_use]
    pub fn fields(selector: impl Into<String>) -> Self {
        Self {
            fields: Some(selector.into()),
            labels: None,
        }
    }

    /// Objects that the label selector chooses.
    #[must_use]
    pub fn labels(selector: impl Into<String>) -> Self {
        Self {
            labels: Some(selector.into()),
            fields: None,
        }
    }
}

type Handler<K> = Box<dyn Fn(&Delta<'_, K>) + Send + Sync>;

type Decode<K> = fn(&str) -> serde_json::Result<K>;

struct Inner<K> {
    store: RwLock<Store<K>>,
    // Held for reading while a change is stored and announced, for writing while a handler is
    // added: so a handler sees every object exactly once and then every change, in order.
    handlers: RwLock<Vec<Handler<K>>>,
    feeds: RwLock<Vec<std::sync::Weak<Feed>>>,
    phase: watch::Sender<Phase>,
    interrupted_since: RwLock<Option<Instant>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Listing,
    /// Still listing, with the content that [`Informer::restore`] supplied.
    Restored,
    Synced,
    Stopped,
}

/// A shared, always current copy of all (selected) objects of a kind. Cloning shares it.
///
/// Every event is decoded once; readers get `Arc`s. `managedFields` are dropped, since no
/// in-cluster reader uses them and they often outweigh the object.
pub struct Informer<K> {
    inner: Arc<Inner<K>>,
}

impl<K> Clone for Informer<K> {
    fn clone(&self) -> Self {
        Self {
            inner: self.inner.clone(),
        }
    }
}

/// Collects what an informer is to follow and keep.
pub struct InformerBuilder<K> {
    collection: Collection,
    kind: String,
    selection: Selection,
    indexes: Vec<(&'static str, IndexFn<K>)>,
    by_labels: bool,
    is_optional: bool,
    decode: Decode<K>,
    trim: fn(&mut K),
}

impl<K> InformerBuilder<K>
where
    K: Resource + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
{
    /// Follows only what `selection` chooses.
    #[must_use]
    pub fn select(mut self, selection: Selection) -> Self {
        self.selection = selection;
        self
    }

    /// Keeps a secondary index: objects by each of the values that `values_of` computes for them.
    #[must_use]
    pub fn index(
        mut self,
        name: &'static str,
        values_of: impl Fn(&K) -> Vec<String> + Send + Sync + 'static,
    ) -> Self {
        self.indexes.push((name, Arc::new(values_of)));
        self
    }

    /// Groups objects with equal labels, so that [`Informer::select`] tests each group once. Useful
    /// where many objects share their labels, as pods do.
    #[must_use]
    pub fn by_labels(mut self) -> Self {
        self.by_labels = true;
        self
    }

    /// For a kind whose definition may come later. Until a server lists it for this client, it has no objects.
    #[doc(hidden)]
    #[must_use]
    pub fn optional(mut self) -> Self {
        self.is_optional = true;
        self
    }

    /// Replaces the decoder. A type that is converted from a built-in kind can then use that kind's shared decoder in
    /// [`euston_json`].
    #[must_use]
    pub fn decode_with(mut self, decode: fn(&str) -> serde_json::Result<K>) -> Self {
        self.decode = decode;
        self
    }

    /// Drops parts of each object that no reader needs, before it is stored.
    #[must_use]
    pub fn trim(mut self, trim: fn(&mut K)) -> Self {
        self.trim = trim;
        self
    }

    /// Starts the task that lists and watches until `shutdown`. Must be called within a tokio runtime.
    pub fn start(self, shutdown: CancellationToken) -> Informer<K> {
        let inner = Arc::new(Inner {
            store: RwLock::new(Store::new(self.indexes, self.by_labels)),
            handlers: RwLock::default(),
            feeds: RwLock::default(),
            phase: watch::Sender::new(Phase::Listing),
            interrupted_since: RwLock::new(Some(Instant::now())),
        });
        let writer = Box::new(Writer {
            inner: inner.clone(),
            decode: self.decode,
            trim: self.trim,
            listed: Vec::new(),
        });
        let Selection { labels, fields } = self.selection;
        let mut reflector = Reflector::new(self.kind, self.collection, labels, fields, writer);
        reflector.is_optional = self.is_optional;
        reflector.spawn(shutdown);
        Informer { inner }
    }
}

impl<K> Informer<K>
where
    K: Resource + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
{
    /// Follows the selected objects of kind `K` in all namespaces until `shutdown`.
    pub fn start(client: Client, selection: Selection, shutdown: CancellationToken) -> Self
    where
        K: Resource<DynamicType = ()>,
    {
        Self::builder(Api::<K>::all(client))
            .select(selection)
            .start(shutdown)
    }

    /// Prepares an informer of what `api` reaches (one namespace or all).
    pub fn builder(api: impl Into<Api<K>>) -> InformerBuilder<K>
    where
        K: Resource<DynamicType = ()>,
    {
        Self::builder_dynamic(api, K::kind(&()).into_owned())
    }

    /// Like [`Self::builder`], for kinds known only at run time; `kind` is used in log lines.
    pub fn builder_dynamic(api: impl Into<Api<K>>, kind: String) -> InformerBuilder<K> {
        InformerBuilder {
            collection: api.into().collection,
            kind,
            selection: Selection::all(),
            indexes: Vec::new(),
            by_labels: false,
            is_optional: false,
            decode: euston_json::from_str,
            trim: |_| {},
        }
    }

    /// The object of that name; `namespace` is empty for cluster-scoped kinds.
    #[must_use]
    pub fn get(&self, namespace: &str, name: &str) -> Option<Arc<K>> {
        self.inner.store.read().get(namespace, name).cloned()
    }

    /// The object with that key.
    #[must_use]
    pub fn get_key(&self, key: &ObjectKey) -> Option<Arc<K>> {
        self.get(&key.namespace, &key.name)
    }

    /// All objects, in no particular order.
    #[must_use]
    pub fn list(&self) -> Vec<Arc<K>> {
        self.inner.store.read().list()
    }

    /// All objects of one namespace, in no particular order.
    #[must_use]
    pub fn list_namespace(&self, namespace: &str) -> Vec<Arc<K>> {
        self.inner.store.read().list_namespace(namespace)
    }

    /// The objects of a namespace whose labels satisfy `wanted`, in no particular order. Missing
    /// labels are passed as an empty map. `having` lists labels that every match has, to narrow the
    /// search; it may be empty.
    #[must_use]
    pub fn select<'a>(
        &self,
        namespace: &str,
        having: impl Iterator<Item = (&'a String, &'a String)>,
        wanted: impl Fn(&BTreeMap<String, String>) -> bool,
    ) -> Vec<Arc<K>> {
        self.inner.store.read().select(namespace, having, wanted)
    }

    /// The objects for which the index function computed `value`; empty if there is no such index.
    #[must_use]
    pub fn by_index(&self, index: &str, value: &str) -> Vec<Arc<K>> {
        self.inner.store.read().by_index(index, value)
    }

    /// How many objects are known.
    #[must_use]
    pub fn len(&self) -> usize {
        self.inner.store.read().len()
    }

    /// Whether no object is known.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The highest resourceVersion among the objects and deletions seen: this copy contains every
    /// write of this kind up to it.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.inner.store.read().revision()
    }

    /// Waits until the first list is complete; `false` if the informer stopped before that.
    pub async fn synced(&self) -> bool {
        let mut phase = self.inner.phase.subscribe();
        phase
            .wait_for(|phase| matches!(phase, Phase::Synced | Phase::Stopped))
            .await
            .is_ok_and(|phase| *phase == Phase::Synced)
    }

    /// Waits until the informer has content, listed or [restored](Self::restore); `false` if it stopped before that.
    pub async fn populated(&self) -> bool {
        let mut phase = self.inner.phase.subscribe();
        phase
            .wait_for(|phase| *phase != Phase::Listing)
            .await
            .is_ok_and(|phase| *phase != Phase::Stopped)
    }

    /// Supplies saved objects until the first list replaces them. Has no effect if the informer already has content.
    pub fn restore(&self, objects: Vec<K>) {
        // The write lock keeps a list from completing between the check and the replacement.
        let handlers = self.inner.handlers.write();
        if *self.inner.phase.borrow() == Phase::Listing {
            let objects = objects.into_iter().map(Arc::new).collect();
            self.inner.replace(&handlers, objects, Phase::Restored);
        }
    }

    /// Whether the first list is complete.
    #[must_use]
    pub fn is_synced(&self) -> bool {
        *self.inner.phase.borrow() == Phase::Synced
    }

    /// Since when it has had no open watch; `None` while it has one.
    #[must_use]
    pub fn interrupted_since(&self) -> Option<Instant> {
        *self.inner.interrupted_since.read()
    }

    /// Calls `handler` for every object known now (as a creation) and then for every change, in
    /// order, on the informer's task. It must not block or wait; typically it adds keys to queues.
    pub fn on_change(&self, handler: impl Fn(&Delta<'_, K>) + Send + Sync + 'static) {
        let mut handlers = self.inner.handlers.write();
        for object in self.list() {
            handler(&Delta {
                old: None,
                new: Some(&object),
            });
        }
        handlers.push(Box::new(handler));
    }

    /// Subscribes to the keys of changed objects, starting with all that are known now.
    #[must_use]
    pub fn subscribe(&self) -> Changes {
        let feed = Arc::new(Feed::default());
        let handlers = self.inner.handlers.write();
        for object in self.list() {
            feed.push(ObjectKey::of(object.meta()));
        }
        self.inner.feeds.write().push(Arc::downgrade(&feed));
        if *self.inner.phase.borrow() == Phase::Stopped {
            feed.close();
        }
        drop(handlers);
        Changes { feed }
    }
}

impl<K: Resource> Inner<K> {
    fn announce(&self, handlers: &[Handler<K>], old: Option<&Arc<K>>, new: Option<&Arc<K>>) {
        let delta = Delta { old, new };
        for handler in handlers {
            handler(&delta);
        }
        if let Some(object) = delta.latest() {
            self.feeds.write().retain(|feed| {
                feed.upgrade()
                    .inspect(|feed| feed.push(ObjectKey::of(object.meta())))
                    .is_some()
            });
        }
    }

    fn apply(&self, object: &Arc<K>) {
        let handlers = self.handlers.read();
        let old = self.store.write().apply(object);
        self.announce(&handlers, old.as_ref(), Some(object));
    }

    fn delete(&self, last: &K) {
        let handlers = self.handlers.read();
        let old = self.store.write().delete(last);
        if old.is_some() {
            self.announce(&handlers, old.as_ref(), None);
        }
    }

    fn replace(&self, handlers: &[Handler<K>], objects: Vec<Arc<K>>, phase: Phase) {
        let differences = self.store.write().replace(objects);
        for (old, new) in &differences {
            self.announce(handlers, old.as_ref(), new.as_ref());
        }
        self.phase.send_replace(phase);
    }

    fn close(&self) {
        let mut handlers = self.handlers.write();
        self.phase.send_replace(Phase::Stopped);
        // Handlers often hold other informers. Dropping them breaks reference cycles.
        handlers.clear();
        drop(handlers);
        for feed in self
            .feeds
            .write()
            .drain(..)
            .filter_map(|feed| feed.upgrade())
        {
            feed.close();
        }
    }
}

/// The reflector's access to an informer.
struct Writer<K> {
    inner: Arc<Inner<K>>,
    decode: Decode<K>,
    trim: fn(&mut K),
    /// Grows to the size of the collection, as the store itself does; emptied at the end of the list.
    listed: Vec<Arc<K>>,
}

impl<K: Resource + Clone> Writer<K> {
    fn prepare(&self, json: &str) -> serde_json::Result<Arc<K>> {
        let mut object = (self.decode)(json)?;
        object.meta_mut().managed_fields = None;
        (self.trim)(&mut object);
        // Decoded vectors have up to four times the capacity that they need, which doubles a pod's size. A clone has no excess.
        Ok(Arc::new(object.clone()))
    }
}

impl<K: Resource + Clone + Send + Sync> Cache for Writer<K> {
    fn start_list(&mut self) {
        self.listed.clear();
    }

    fn add_to_list(&mut self, object: &str) -> serde_json::Result<()> {
        self.listed.push(self.prepare(object)?);
        Ok(())
    }

    fn finish_list(&mut self) {
        let listed = std::mem::take(&mut self.listed);
        let handlers = self.inner.handlers.read();
        self.inner.replace(&handlers, listed, Phase::Synced);
    }

    fn apply(&mut self, object: &str) -> serde_json::Result<Option<String>> {
        let object = self.prepare(object)?;
        self.inner.apply(&object);
        Ok(object.meta().resource_version.clone())
    }

    fn delete(&mut self, object: &str) -> serde_json::Result<Option<String>> {
        let object = self.prepare(object)?;
        self.inner.delete(&object);
        Ok(object.meta().resource_version.clone())
    }

    fn set_watching(&mut self, is_watching: bool) {
        let mut since = self.inner.interrupted_since.write();
        *since = (!is_watching).then(|| since.unwrap_or_else(Instant::now));
    }

    fn close(&mut self) {
        self.inner.close();
    }
}
