//! A compact representation of this node's pods, which may be ten thousand replicas of a few
//! templates.
//!
//! A decoded `Pod` takes about 18 KiB, and the node reads little of it once the pod runs. So
//! replicas share one copy of their spec, labels and owners, and the status is kept as JSON until a
//! worker takes it over. [`BoundPod::whole`] reassembles a `Pod`.

use crate::pod::conditions::{NODE_STOPPING, READY, ReportedCondition, is_always_ours};
use crate::pod::desired::DesiredState;
use ahash::{AHashMap, RandomState};
use euston_heartbeat::{FencingDelay, requires_fencing};
use k8s_openapi::api::core::v1::{Pod, PodCondition, PodSpec, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use parking_lot::Mutex;
use serde::{Deserialize, Deserializer};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, LazyLock, OnceLock, Weak};

/// A pod, and what it shares with others.
#[derive(Clone)]
pub(crate) struct BoundPod {
    /// What differs between replicas: names, versions and times. The rest of it is in `common`.
    pub(crate) metadata: ObjectMeta,
    common: Arc<Common>,
    /// `Succeeded` or `Failed`.
    ended: bool,
    /// The servers marked it not ready after missing this node's heartbeats.
    missed: bool,
    /// Its `Ready` condition, if that is true.
    ready: Option<ReportedCondition>,
    /// It was ready until its node stopped.
    withdrawn: bool,
    /// Conditions that others than this node may have written.
    others: Vec<PodCondition>,
    status: StatusText,
}

/// A status in JSON, kept until it is no longer needed.
#[derive(Default)]
struct StatusText(Mutex<Option<Box<[u8]>>>);

impl Clone for StatusText {
    fn clone(&self) -> Self {
        Self(Mutex::new(self.0.lock().clone()))
    }
}

/// What replicas have in common.
struct Common {
    /// Without name, version, times and status.
    pod: Pod,
    desire: OnceLock<Arc<DesiredState>>,
}

impl BoundPod {
    /// Faster than its `Deserialize`.
    pub(crate) fn decode(json: &str) -> serde_json::Result<Self> {
        euston_json::from_str(json).map(Self::of)
    }

    fn of(mut pod: Pod) -> Self {
        let status = pod.status.take();
        let shared = ObjectMeta {
            annotations: pod.metadata.annotations.take(),
            finalizers: pod.metadata.finalizers.take(),
            generate_name: pod.metadata.generate_name.take(),
            labels: pod.metadata.labels.take(),
            owner_references: pod.metadata.owner_references.take(),
            ..ObjectMeta::default()
        };
        let mut metadata = std::mem::replace(&mut pod.metadata, shared);
        metadata.managed_fields = None;
        let phase = status.as_ref().and_then(|status| status.phase.as_deref());
        let conditions = status.iter().flat_map(|s| s.conditions.iter().flatten());
        let ready = conditions.clone().find(|c| c.type_ == READY);
        let reason = ready.and_then(|ready| ready.reason.as_deref());
        Self {
            ended: matches!(phase, Some("Succeeded" | "Failed")),
            missed: reason == Some("NodeNotReady"),
            ready: ready
                .filter(|ready| ready.status == "True")
                .and_then(ReportedCondition::of),
            withdrawn: reason == Some(NODE_STOPPING),
            others: conditions
                .filter(|condition| !is_always_ours(&condition.type_))
                .cloned()
                .collect(),
            // A type of the API is always JSON.
            status: StatusText(Mutex::new(
                status.and_then(|status| Some(euston_json::to_vec(&status).ok()?.into())),
            )),
            common: common(pod),
            metadata,
        }
    }

    /// Reassembles the full pod, for temporary use.
    pub(crate) fn whole(&self) -> Pod {
        let mut pod = self.common.pod.clone();
        let own = self.metadata.clone();
        pod.metadata = ObjectMeta {
            annotations: pod.metadata.annotations,
            finalizers: pod.metadata.finalizers,
            generate_name: pod.metadata.generate_name,
            labels: pod.metadata.labels,
            owner_references: pod.metadata.owner_references,
            ..own
        };
        pod.status = self.status();
        pod
    }

    /// Whether both have the same spec, labels and annotations.
    pub(crate) fn is_alike(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.common, &other.common)
    }

    pub(crate) fn labels(&self) -> Option<&BTreeMap<String, String>> {
        self.common.pod.metadata.labels.as_ref()
    }

    /// What replicas have in common of their metadata: annotations, labels, owners.
    pub(crate) fn shared_metadata(&self) -> &ObjectMeta {
        &self.common.pod.metadata
    }

    pub(crate) fn spec(&self) -> &PodSpec {
        static NONE: LazyLock<PodSpec> = LazyLock::new(PodSpec::default);
        self.common.pod.spec.as_ref().unwrap_or(&NONE)
    }

    /// The desired state, computed once for all pods that share the spec.
    pub(crate) fn desire(&self) -> Arc<DesiredState> {
        let desire = &self.common.desire;
        desire
            .get_or_init(|| Arc::new(DesiredState::of(self.spec())))
            .clone()
    }

    /// The status in the API; `None` if a worker has taken it. Decoded on every call.
    pub(crate) fn status(&self) -> Option<PodStatus> {
        euston_json::from_slice(self.status.0.lock().as_ref()?).ok()
    }

    /// Hands the status to the pod's worker, which owns it from then on.
    pub(crate) fn take_status(&self) -> Option<PodStatus> {
        let status = self.status();
        self.drop_status();
        status
    }

    /// Drops a status that the pod's worker does not need. A terminal status is kept, because its
    /// worker will exit.
    pub(crate) fn drop_status(&self) {
        if !self.ended {
            *self.status.0.lock() = None;
        }
    }

    /// Whether the API shows it in a terminal phase.
    pub(crate) fn has_ended(&self) -> bool {
        self.ended
    }

    /// Whether the servers marked it not ready after missing this node's heartbeats.
    pub(crate) fn is_missed(&self) -> bool {
        self.missed
    }

    /// Whether the API says that it is ready.
    pub(crate) fn is_ready(&self) -> bool {
        self.ready.is_some()
    }

    /// Its `Ready` condition in the API, if that is true.
    pub(crate) fn ready_condition(&self) -> Option<PodCondition> {
        self.ready.map(ReportedCondition::condition)
    }

    /// Whether it was ready until an announced stop of this node.
    pub(crate) fn is_withdrawn(&self) -> bool {
        self.withdrawn
    }

    /// Whether it must not run twice.
    pub(crate) fn requires_fencing(&self) -> bool {
        requires_fencing(&self.common.pod)
    }

    pub(crate) fn fencing_delay(&self) -> FencingDelay {
        FencingDelay::recorded(&self.others)
    }

    /// Conditions that others may have written, such as those of readiness gates.
    pub(crate) fn others_conditions(&self) -> &[PodCondition] {
        &self.others
    }
}

impl fmt::Debug for BoundPod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.whole().fmt(f)
    }
}

impl<'de> Deserialize<'de> for BoundPod {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        euston_json::embedded(from).map(Self::of)
    }
}

impl Resource for BoundPod {
    type DynamicType = ();
    type Scope = <Pod as Resource>::Scope;

    fn kind(of: &()) -> Cow<'_, str> {
        Pod::kind(of)
    }

    fn group(of: &()) -> Cow<'_, str> {
        Pod::group(of)
    }

    fn version(of: &()) -> Cow<'_, str> {
        Pod::version(of)
    }

    fn plural(of: &()) -> Cow<'_, str> {
        Pod::plural(of)
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

/// The interned shared parts of this process's pods, held weakly.
#[derive(Default)]
struct Interner {
    /// By a hash of their JSON.
    all: AHashMap<u64, Weak<Common>>,
    /// The number of entries after dead ones were last removed.
    swept: usize,
}

/// Interns `pod`: equal values share one allocation.
fn common(pod: Pod) -> Arc<Common> {
    static INTERNER: LazyLock<Mutex<Interner>> = LazyLock::new(Mutex::default);
    let hash = json_hash(&pod);
    let known = &mut *INTERNER.lock();
    let found = known.all.get(&hash).and_then(Weak::upgrade);
    if let Some(found) = found.filter(|found| found.pod == pod) {
        return found;
    }
    if known.all.len() > known.swept * 2 + 64 {
        known.all.retain(|_, common| common.strong_count() > 0);
        known.swept = known.all.len();
    }
    let new = Arc::new(Common {
        // A clone has no excess capacity; a decoded list has up to three times what it needs.
        pod: pod.clone(),
        desire: OnceLock::new(),
    });
    known.all.insert(hash, Arc::downgrade(&new));
    new
}

/// A hash of a value's JSON, which means something to this process only.
pub(crate) fn json_hash(value: &impl serde::Serialize) -> u64 {
    static SEED: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    // The API's types always have a JSON form.
    SEED.hash_one(euston_json::to_vec(value).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn replica(name: &str, image: &str) -> Value {
        json!({
            "metadata": {
                "name": name, "namespace": "shop", "uid": format!("uid-{name}"), "resourceVersion": "7", "generation": 1,
                "generateName": "web-", "labels": {"app": "web"}, "finalizers": ["a.b/c"],
                "ownerReferences": [{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "u"}],
                "deletionTimestamp": "2026-01-01T00:00:00Z", "deletionGracePeriodSeconds": 30,
            },
            "spec": {"containers": [{"name": "main", "image": image}], "nodeName": "n1"},
            "status": {"phase": "Running", "podIP": "10.0.0.1", "conditions": [
                {"type": "Ready", "status": "True"}, {"type": "shop.example/gate", "status": "True"}]},
        })
    }

    #[test]
    fn a_pod_comes_out_as_it_went_in_and_replicas_share_what_they_can() {
        let read = |value: &Value| -> BoundPod { serde_json::from_value(value.clone()).unwrap() };
        let (a, b) = (replica("a", "web:1"), replica("b", "web:1"));
        let (first, second, other) = (read(&a), read(&b), read(&replica("c", "web:2")));
        let expect: Pod = serde_json::from_value(a).unwrap();
        assert_eq!(first.whole(), expect);
        assert_eq!(first.take_status(), expect.status);
        assert_eq!(first.status(), None, "its worker knows better");
        assert!(Arc::ptr_eq(&first.common, &second.common));
        assert!(Arc::ptr_eq(&first.desire(), &second.desire()));
        assert!(!Arc::ptr_eq(&first.common, &other.common));
        assert_eq!(second.metadata.name.as_deref(), Some("b"));
        assert!(!first.has_ended());
        let gates: Vec<_> = first.others_conditions().iter().map(|c| &c.type_).collect();
        assert_eq!(gates, ["shop.example/gate"]);
    }

    #[test]
    fn a_pod_without_anything_is_one_too() {
        let pod: BoundPod = serde_json::from_value(json!({"metadata": {}})).unwrap();
        assert_eq!(pod.whole(), Pod::default());
        assert!(pod.spec().containers.is_empty() && pod.status().is_none());
    }
}
