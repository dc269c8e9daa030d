//! The informers and work queues of the three kinds.

use euston_client::{Api, Informer, ObjectKey, WorkQueue};
use euston_knative::eventing::Kind;

use super::object::{Object, resource};
use crate::Shared;

/// Index of [`Object::references`].
const BY_REFERENCE: &str = "reference";

/// Clones share the content.
#[derive(Clone)]
pub(super) struct Caches([(Informer<Object>, WorkQueue<ObjectKey>); 3]);

impl Caches {
    pub(super) fn start(shared: &Shared) -> Self {
        Self(Kind::ALL.map(|kind| {
            let decode: fn(&str) -> serde_json::Result<Object> = match kind {
                Kind::Broker => |text| Object::decode(Kind::Broker, text),
                Kind::Trigger => |text| Object::decode(Kind::Trigger, text),
                Kind::PingSource => |text| Object::decode(Kind::PingSource, text),
            };
            let api: Api<Object> = Api::all_with(shared.client.clone(), &resource(kind));
            let informer = Informer::builder_dynamic(api, kind.name().to_owned())
                .decode_with(decode)
                .index(BY_REFERENCE, Object::references)
                .start(shared.shutdown.clone());
            (informer, WorkQueue::default())
        }))
    }

    pub(super) fn objects(&self, kind: Kind) -> &Informer<Object> {
        &self.0[kind as usize].0
    }

    pub(super) fn queue(&self, kind: Kind) -> &WorkQueue<ObjectKey> {
        &self.0[kind as usize].1
    }

    pub(super) fn enqueue_all(&self) {
        for (objects, queue) in &self.0 {
            for object in objects.list() {
                queue.add(ObjectKey::of(&object.metadata));
            }
        }
    }

    pub(super) fn enqueue_namespace(&self, namespace: &str) {
        for (objects, queue) in &self.0 {
            for object in objects.list_namespace(namespace) {
                queue.add(ObjectKey::of(&object.metadata));
            }
        }
    }

    /// Enqueues the objects that have this value among their references.
    pub(super) fn enqueue_referring(&self, value: &str) {
        for (objects, queue) in &self.0 {
            for object in objects.by_index(BY_REFERENCE, value) {
                queue.add(ObjectKey::of(&object.metadata));
            }
        }
    }
}
