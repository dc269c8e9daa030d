//! An index of the cached policies and their bindings. Expressions are compiled once.

use std::collections::BTreeMap;
use std::sync::Arc;

use euston_kinds::FromJson;

use super::plugin::read;
use crate::storage::{Derive, Entry, ObjectKey};

/// A compiled policy.
pub trait Ready: Sized + Send + Sync {
    /// The policy's API type.
    type Policy: FromJson;
    /// The binding's API type.
    type Binding: FromJson + Send + Sync;

    /// Compiles a policy. Returns `None` if there is nothing to evaluate.
    fn new(name: &str, policy: Self::Policy) -> Option<Self>;

    /// The name of the policy that a binding refers to.
    fn bound_by(binding: &Self::Binding) -> Option<&str>;
}

/// A policy with one of its bindings.
pub type Bound<P> = (Arc<P>, Arc<<P as Ready>::Binding>);

/// Derived from two caches, in order: policies, then bindings.
pub struct Index<P: Ready> {
    policies: BTreeMap<String, Arc<P>>,
    bindings: BTreeMap<String, Arc<P::Binding>>,
}

impl<P: Ready> Default for Index<P> {
    fn default() -> Self {
        Index {
            policies: BTreeMap::new(),
            bindings: BTreeMap::new(),
        }
    }
}

impl<P: Ready> Index<P> {
    /// True if nothing is bound.
    pub fn is_empty(&self) -> bool {
        self.bindings.is_empty()
    }

    /// The active pairs in order of binding name. Bindings whose policy is missing are skipped.
    pub fn bound(&self) -> Vec<Bound<P>> {
        let bound = self.bindings.values().filter_map(|binding| {
            let policy = self.policies.get(P::bound_by(binding)?)?;
            Some((policy.clone(), binding.clone()))
        });
        bound.collect()
    }
}

impl<P: Ready> Derive for Index<P> {
    fn take(&mut self, source: usize, key: &ObjectKey, object: Option<&Entry>) {
        let name = key.as_str().to_owned();
        if source > 0 {
            match read(key, object) {
                Some(binding) => self.bindings.insert(name, Arc::new(binding)),
                None => self.bindings.remove(&name),
            };
            return;
        }
        match read(key, object).and_then(|policy| P::new(&name, policy)) {
            Some(policy) => self.policies.insert(name, Arc::new(policy)),
            None => self.policies.remove(&name),
        };
    }
}
