//! The kinds that have revisions: StatefulSets and DaemonSets.

use std::fmt::Debug;

use euston_api::labels::CONTROLLER_REVISION_HASH;
use k8s_openapi::api::apps::v1::{DaemonSet, StatefulSet};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use kube::Resource;
use kube::core::NamespaceResourceScope;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// An owner of ControllerRevisions.
pub(crate) trait Revisioned:
    Resource<DynamicType = (), Scope = NamespaceResourceScope>
    + Clone
    + Debug
    + DeserializeOwned
    + Serialize
{
    /// The label that carries a revision's hash, as Kubernetes has it for the kind.
    const HASH_LABEL: &'static str;

    /// The pod template that revisions store.
    fn template(&self) -> &PodTemplateSpec;

    /// The number of hash collisions so far.
    fn collision_count(&self) -> Option<i32>;

    /// A copy with this collision count in its status.
    fn with_collision_count(&self, count: i32) -> Self;
}

impl Revisioned for DaemonSet {
    const HASH_LABEL: &'static str = CONTROLLER_REVISION_HASH;

    fn template(&self) -> &PodTemplateSpec {
        &self.spec.template
    }

    fn collision_count(&self) -> Option<i32> {
        self.status.as_ref()?.collision_count
    }

    fn with_collision_count(&self, count: i32) -> Self {
        let mut set = self.clone();
        set.status.get_or_insert_default().collision_count = Some(count);
        set
    }
}

impl Revisioned for StatefulSet {
    const HASH_LABEL: &'static str = "controller.kubernetes.io/hash";

    fn template(&self) -> &PodTemplateSpec {
        &self.spec.template
    }

    fn collision_count(&self) -> Option<i32> {
        self.status.as_ref()?.collision_count
    }

    fn with_collision_count(&self, count: i32) -> Self {
        let mut set = self.clone();
        set.status.get_or_insert_default().collision_count = Some(count);
        set
    }
}
