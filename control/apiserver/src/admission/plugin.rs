//! The admission plugin trait and shared helpers.

use std::sync::Arc;

use euston_access::User;
use euston_kinds::FromJson;
use euston_model::error::{ApiError, Result};
use euston_model::kind::Part;
use euston_model::object::AnyObject;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::resources::Resource;
use crate::storage::{Entry, ObjectKey, ResourceCache};

const CONTROLLERS: &str = "system:kube-controller-manager";

/// A write under admission.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The kind and the requesting user.
    pub resource: Resource<'a>,
    /// The part of the object that is written.
    pub part: Part,
    /// The stored object. `None` on creation.
    pub old: Option<&'a dyn AnyObject>,
}

impl<'a> Request<'a> {
    /// The creation of an object.
    pub fn create(resource: Resource<'a>) -> Self {
        Request {
            resource,
            part: Part::Main,
            old: None,
        }
    }

    /// An update of one part of an object.
    pub fn update(resource: Resource<'a>, part: Part, old: &'a dyn AnyObject) -> Self {
        Request {
            resource,
            part,
            old: Some(old),
        }
    }

    /// Whether the request creates the object.
    pub(super) fn creates(&self) -> bool {
        self.old.is_none()
    }

    /// The controllers derive their objects from ones that were admitted, possibly by an older version or under other settings.
    pub(super) fn is_from_controller(&self) -> bool {
        self.resource
            .by
            .is_some_and(|user| user.name == CONTROLLERS)
    }

    /// 403 for `object`, for the reason `why`.
    pub(super) fn forbidden(&self, object: &dyn AnyObject, why: &str) -> ApiError {
        let names = &self.resource.kind.names;
        let name = object.meta().name.as_deref().unwrap_or_default();
        ApiError::forbidden(&names.group, &names.plural, name, why)
    }
}

/// An admission plugin. It reads only caches, never waits, and keeps no state.
pub trait Plugin: Send + Sync {
    /// Fills in fields that the client omitted. The object is defaulted but not yet validated.
    ///
    /// # Errors
    /// 403 if the object conflicts with what the plugin must set.
    fn mutate(&self, _request: &Request<'_>, _object: &mut dyn AnyObject) -> Result<()> {
        Ok(())
    }

    /// Checks an object that passed its kind's validation.
    ///
    /// # Errors
    /// 403.
    fn validate(&self, _request: &Request<'_>, _object: &dyn AnyObject) -> Result<()> {
        Ok(())
    }

    /// Checks whether `by` may make a write that RBAC allows. Called for every part of an object,
    /// but not for this server's own writes.
    ///
    /// # Errors
    /// 403.
    fn permit(&self, _request: &Request<'_>, _by: &User, _object: &dyn AnyObject) -> Result<()> {
        Ok(())
    }

    /// Checks whether an object may be deleted.
    ///
    /// # Errors
    /// 403.
    fn delete(&self, _resource: Resource<'_>, _object: &dyn AnyObject) -> Result<()> {
        Ok(())
    }
}

/// Decodes a cached admission configuration. `None` if it was deleted or cannot be decoded.
pub fn read<T: FromJson>(key: &ObjectKey, entry: Option<&Entry>) -> Option<T> {
    T::from_json(&entry?.value)
        .inspect_err(|error| {
            // Only another server version could have stored such an object.
            tracing::error!(key = key.as_str(), %error, "failed to decode a stored admission configuration");
        })
        .ok()
}

/// Typed access to the cache of one kind.
pub struct Lookup<T> {
    cache: Arc<ResourceCache>,
    of: std::marker::PhantomData<fn() -> T>,
}

impl<T: AnyObject + Clone> Lookup<T> {
    /// Wraps a cache whose objects have the type `T`.
    pub fn new(cache: Arc<ResourceCache>) -> Self {
        Lookup {
            cache,
            of: std::marker::PhantomData,
        }
    }

    /// The object `name` of a namespace.
    pub fn get_in(&self, namespace: &str, name: &str) -> Option<Arc<T>> {
        self.typed(&*self.cache.get(&ObjectKey::new(Some(namespace), name))?)
    }

    /// The object `name` of a cluster-wide kind.
    pub fn get(&self, name: &str) -> Option<Arc<T>> {
        self.typed(&*self.cache.get(&ObjectKey::new(None, name))?)
    }

    /// All objects of a cluster-wide kind.
    pub fn all(&self) -> Vec<Arc<T>> {
        let all = self.cache.snapshot();
        all.values().filter_map(|entry| self.typed(entry)).collect()
    }

    /// The objects of a namespace, each with its cache entry (key and revision).
    pub fn within(&self, namespace: &str) -> Vec<(Arc<Entry>, Arc<T>)> {
        self.cache
            .within(namespace)
            .into_iter()
            .filter_map(|entry| {
                let object = self.typed(&entry)?;
                Some((entry, object))
            })
            .collect()
    }

    /// The cache itself.
    pub fn cache(&self) -> &Arc<ResourceCache> {
        &self.cache
    }

    fn typed(&self, entry: &Entry) -> Option<Arc<T>> {
        entry.typed(self.cache.kind())
    }
}

/// The newest object marked as the default, with ties broken by name. A user can thus mark a new
/// default without unmarking the old one.
pub fn newest_default<T: AnyObject>(
    objects: Vec<Arc<T>>,
    is_default: impl Fn(&ObjectMeta) -> bool,
) -> Option<Arc<T>> {
    let marked = objects.into_iter().filter(|o| is_default(o.meta()));
    marked.min_by_key(|object| {
        let meta = object.meta();
        let created = meta.creation_timestamp.as_ref().map(|t| t.0);
        let age = std::cmp::Reverse(created.unwrap_or(Timestamp::MIN));
        (age, meta.name.clone())
    })
}
