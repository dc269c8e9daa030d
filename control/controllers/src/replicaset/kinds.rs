//! Abstracts over ReplicaSets and ReplicationControllers. As in Kubernetes, a ReplicationController
//! is converted to a ReplicaSet for planning.

use std::borrow::Cow;
use std::fmt::Debug;

use euston_client::Informer;
use k8s_openapi::api::apps::v1::{
    ReplicaSet, ReplicaSetCondition, ReplicaSetSpec, ReplicaSetStatus,
};
use k8s_openapi::api::core::v1::{
    ReplicationController, ReplicationControllerCondition, ReplicationControllerStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::Resource;
use kube::core::NamespaceResourceScope;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::informers::Informers;

/// A kind that keeps a number of pods.
pub(super) trait Replicator:
    Resource<DynamicType = (), Scope = NamespaceResourceScope>
    + k8s_openapi::Resource
    + Clone
    + Debug
    + Serialize
    + DeserializeOwned
    + Send
    + Sync
    + 'static
{
    /// Names the controller in logs.
    const NAME: &'static str;
    /// Names it in events.
    const COMPONENT: &'static str;

    fn informer(informers: &Informers) -> &Informer<Self>;
    fn selector(&self) -> Cow<'_, LabelSelector>;
    fn as_replica_set(&self) -> Cow<'_, ReplicaSet>;
    fn with_status(&self, status: ReplicaSetStatus) -> Self;
}

impl Replicator for ReplicaSet {
    const NAME: &'static str = "replicaset";
    const COMPONENT: &'static str = "replicaset-controller";

    fn informer(informers: &Informers) -> &Informer<Self> {
        &informers.replica_sets
    }

    fn selector(&self) -> Cow<'_, LabelSelector> {
        Cow::Borrowed(&self.spec.selector)
    }

    fn as_replica_set(&self) -> Cow<'_, ReplicaSet> {
        Cow::Borrowed(self)
    }

    fn with_status(&self, status: ReplicaSetStatus) -> Self {
        Self {
            status: Some(status),
            ..self.clone()
        }
    }
}

impl Replicator for ReplicationController {
    const NAME: &'static str = "replicationcontroller";
    const COMPONENT: &'static str = "replication-controller";

    fn informer(informers: &Informers) -> &Informer<Self> {
        &informers.replication_controllers
    }

    fn selector(&self) -> Cow<'_, LabelSelector> {
        let labels = self.spec.as_ref().and_then(|spec| spec.selector.clone());
        Cow::Owned(LabelSelector {
            match_labels: labels,
            match_expressions: None,
        })
    }

    fn as_replica_set(&self) -> Cow<'_, ReplicaSet> {
        let spec = self.spec.clone().unwrap_or_default();
        let status = self.status.clone().map(|status| ReplicaSetStatus {
            replicas: status.replicas,
            fully_labeled_replicas: status.fully_labeled_replicas,
            ready_replicas: status.ready_replicas,
            available_replicas: status.available_replicas,
            terminating_replicas: None,
            observed_generation: status.observed_generation,
            conditions: status.conditions.map(|conditions| {
                let same = |c: ReplicationControllerCondition| ReplicaSetCondition {
                    type_: Some(c.type_),
                    status: Some(c.status),
                    reason: c.reason,
                    message: c.message,
                    last_transition_time: c.last_transition_time,
                };
                conditions.into_iter().map(same).collect()
            }),
        });
        Cow::Owned(ReplicaSet {
            metadata: self.metadata.clone(),
            spec: ReplicaSetSpec {
                replicas: spec.replicas,
                min_ready_seconds: spec.min_ready_seconds,
                selector: self.selector().into_owned(),
                template: spec.template,
            },
            status,
        })
    }

    fn with_status(&self, status: ReplicaSetStatus) -> Self {
        let status = ReplicationControllerStatus {
            replicas: status.replicas,
            fully_labeled_replicas: status.fully_labeled_replicas,
            ready_replicas: status.ready_replicas,
            available_replicas: status.available_replicas,
            observed_generation: status.observed_generation,
            conditions: status.conditions.map(|conditions| {
                let same = |c: ReplicaSetCondition| ReplicationControllerCondition {
                    type_: c.type_.unwrap_or_default(),
                    status: c.status.unwrap_or_default(),
                    reason: c.reason,
                    message: c.message,
                    last_transition_time: c.last_transition_time,
                };
                conditions.into_iter().map(same).collect()
            }),
        };
        Self {
            status: Some(status),
            ..self.clone()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_replication_controller_is_the_replica_set_that_it_reads_as() {
        let rc: ReplicationController = serde_json::from_value(json!({
            "metadata": {"name": "web", "namespace": "ns", "uid": "u"},
            "spec": {"replicas": 3, "minReadySeconds": 4, "selector": {"app": "web"},
                     "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": []}}},
            "status": {"replicas": 2, "readyReplicas": 1, "observedGeneration": 7, "conditions": [
                {"type": "ReplicaFailure", "status": "True", "reason": "FailedCreate", "message": "quota"}]},
        }))
        .unwrap();
        let rs = rc.as_replica_set();
        assert_eq!(
            (rs.spec.replicas, rs.spec.min_ready_seconds),
            (Some(3), Some(4))
        );
        assert_eq!(
            rs.spec.selector.match_labels,
            Some([("app".to_owned(), "web".to_owned())].into())
        );
        assert_eq!(rs.spec.template, rc.spec.as_ref().unwrap().template);
        assert_eq!(rc.with_status(rs.status.clone().unwrap()), rc);
    }
}
