//! The types whose decoder and encoder are compiled in this crate: the built-in kinds, and the parts of them that are
//! decoded separately. A type that is missing here still works, and makes the binary larger.

use std::hint::black_box;

use k8s_openapi::api::{
    admissionregistration, apps, authentication, authorization, autoscaling, batch, certificates,
    coordination, core, discovery, events, flowcontrol, networking, node, policy, rbac, resource,
    scheduling, storage, storagemigration,
};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions;
use k8s_openapi::apimachinery::pkg::apis::meta;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration;

macro_rules! instances {
    ($($group:ident::$version:ident::{$($type:ident),* $(,)?}),* $(,)?) => {
        /// Exists only to make rustc compile the instances. The linker removes it.
        #[inline(never)]
        pub fn instantiate() {
            $($(
                black_box(crate::from_str::<$group::$version::$type> as fn(_) -> _);
                black_box(crate::to_vec::<$group::$version::$type> as fn(_) -> _);
                // Unoptimised crates share every instance, and most test programs use these two.
                #[cfg(debug_assertions)]
                {
                    black_box(serde_json::from_value::<$group::$version::$type> as fn(_) -> _);
                    black_box(serde_json::to_value::<&$group::$version::$type> as fn(_) -> _);
                }
            )*)*
        }
    };
}

instances! {
    admissionregistration::v1::{
        MutatingAdmissionPolicy, MutatingAdmissionPolicyBinding, MutatingWebhookConfiguration,
        ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding, ValidatingWebhookConfiguration,
    },
    apiextensions::v1::{CustomResourceDefinition},
    apiregistration::v1::{APIService},
    apps::v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet},
    authentication::v1::{SelfSubjectReview, TokenRequest, TokenReview},
    authorization::v1::{
        LocalSubjectAccessReview, SelfSubjectAccessReview, SelfSubjectRulesReview,
        SubjectAccessReview,
    },
    autoscaling::v1::{HorizontalPodAutoscaler, Scale},
    autoscaling::v2::{HorizontalPodAutoscaler},
    batch::v1::{CronJob, Job},
    certificates::v1::{CertificateSigningRequest, ClusterTrustBundle},
    coordination::v1::{Lease},
    core::v1::{
        Binding, ComponentStatus, ConfigMap, Endpoints, Event, LimitRange, Namespace, Node,
        PersistentVolume, PersistentVolumeClaim, Pod, PodSpec, PodStatus, PodTemplate,
        PodTemplateSpec, ReplicationController, ResourceQuota, Secret, Service, ServiceAccount,
    },
    discovery::v1::{EndpointSlice},
    events::v1::{Event},
    flowcontrol::v1::{FlowSchema, PriorityLevelConfiguration},
    meta::v1::{ObjectMeta},
    networking::v1::{Ingress, IngressClass, IPAddress, NetworkPolicy, ServiceCIDR},
    node::v1::{RuntimeClass},
    policy::v1::{Eviction, PodDisruptionBudget},
    rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding},
    resource::v1::{
        DeviceClass, DeviceTaintRule, ResourceClaim, ResourceClaimTemplate, ResourceSlice,
    },
    scheduling::v1::{PriorityClass},
    storage::v1::{
        CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment,
        VolumeAttributesClass,
    },
    storagemigration::v1::{StorageVersionMigration},
}
