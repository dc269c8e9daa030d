//! An index of objects by their labels.
//!
//! Replicas of a template have the same labels, so a selector is evaluated once for all of them,
//! and a Service of ten pods does not scan the hundred thousand others of its namespace. If every
//! object has different labels, as with ten thousand small applications, candidates are found
//! through one of the wanted labels.

use std::collections::{BTreeMap, HashMap as StdHashMap, HashSet as StdHashSet};
use std::sync::Arc;

use ahash::RandomState;
use kube::Resource;

use crate::key::ObjectKey;

type HashMap<K, V> = StdHashMap<K, V, RandomState>;
type HashSet<T> = StdHashSet<T, RandomState>;
type Labels = BTreeMap<String, String>;

static NONE: Labels = BTreeMap::new();

/// The object's labels; none at all are an empty map.
pub(crate) fn labels<K: Resource>(object: &K) -> &Labels {
    object.meta().labels.as_ref().unwrap_or(&NONE)
}

/// The objects of one namespace that have the same labels, by name.
type Group<K> = HashMap<Arc<str>, Arc<K>>;

/// The objects of one namespace.
struct Groups<K> {
    all: HashMap<Arc<Labels>, Group<K>>,
    /// The label sets that contain a label, by the hash of its name and value. A collision only
    /// adds candidates.
    having: HashMap<u64, HashSet<Arc<Labels>>>,
    hasher: RandomState,
}

impl<K> Default for Groups<K> {
    fn default() -> Self {
        Self {
            all: HashMap::default(),
            having: HashMap::default(),
            hasher: RandomState::default(),
        }
    }
}

impl<K> Groups<K> {
    fn put(&mut self, labels: &Labels, name: &Arc<str>, object: &Arc<K>) {
        // The group nearly always exists, which avoids copying the labels.
        if let Some(group) = self.all.get_mut(labels) {
            group.insert(name.clone(), object.clone());
            return;
        }
        let labels = Arc::new(labels.clone());
        for label in &*labels {
            let having = self.having.entry(self.hasher.hash_one(label));
            having.or_default().insert(labels.clone());
        }
        let group = Group::from_iter([(name.clone(), object.clone())]);
        self.all.insert(labels, group);
    }

    fn remove(&mut self, labels: &Labels, name: &str) {
        let Some(group) = self.all.get_mut(labels) else {
            return;
        };
        group.remove(name);
        if !group.is_empty() {
            return;
        }
        self.all.remove(labels);
        for label in labels {
            let hash = self.hasher.hash_one(label);
            if let Some(having) = self.having.get_mut(&hash) {
                having.remove(labels);
                if having.is_empty() {
                    self.having.remove(&hash);
                }
            }
        }
    }

    fn select<'a>(
        &self,
        labels: impl Iterator<Item = (&'a String, &'a String)>,
        wanted: impl Fn(&Labels) -> bool,
    ) -> Vec<Arc<K>> {
        let having = labels.map(|label| self.having.get(&self.hasher.hash_one(label)));
        // A label that no object has gives the smallest set: none.
        let fewest = having.min_by_key(|having| having.map_or(0, HashSet::len));
        let objects = |group: &Group<K>| group.values().cloned().collect::<Vec<_>>();
        match fewest {
            Some(having) => {
                let having = having.into_iter().flatten();
                let having = having.filter(|labels| wanted(labels));
                let groups = having.filter_map(|labels| self.all.get(labels));
                groups.flat_map(objects).collect()
            }
            None => {
                let groups = self.all.iter().filter(|(labels, _)| wanted(labels));
                groups.flat_map(|(_, group)| objects(group)).collect()
            }
        }
    }
}

pub(crate) struct LabelIndex<K> {
    namespaces: HashMap<Arc<str>, Groups<K>>,
}

impl<K> Default for LabelIndex<K> {
    fn default() -> Self {
        Self {
            namespaces: HashMap::default(),
        }
    }
}

impl<K: Resource> LabelIndex<K> {
    /// Adds an object, replacing `old`.
    pub(crate) fn put(&mut self, key: &ObjectKey, old: Option<&K>, new: &Arc<K>) {
        if let Some(old) = old
            && labels(old) != labels(&**new)
        {
            self.remove(key, old);
        }
        let groups = self.namespaces.entry(key.namespace.clone()).or_default();
        groups.put(labels(&**new), &key.name, new);
    }

    pub(crate) fn remove(&mut self, key: &ObjectKey, last: &K) {
        let Some(groups) = self.namespaces.get_mut(&key.namespace) else {
            return;
        };
        groups.remove(labels(last), &key.name);
        if groups.all.is_empty() {
            self.namespaces.remove(&key.namespace);
        }
    }

    /// The objects of a namespace whose labels match `wanted`. Such labels must include all of
    /// `having`.
    pub(crate) fn select<'a>(
        &self,
        namespace: &str,
        having: impl Iterator<Item = (&'a String, &'a String)>,
        wanted: impl Fn(&Labels) -> bool,
    ) -> Vec<Arc<K>> {
        let groups = self.namespaces.get(namespace);
        groups.map_or_else(Vec::new, |groups| groups.select(having, wanted))
    }
}
