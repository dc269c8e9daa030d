//! The objects that describe the cluster: the system priority classes, the ServiceCIDR, the
//! built-in APIServices, and the default storage and ingress classes.

use std::collections::BTreeSet;

use euston_api::ingress;
use euston_api::volumes::{LOCAL_PATH, WAIT_FOR_FIRST_CONSUMER};
use euston_kinds::networking::{SERVICE_NETWORK, SERVICE_NETWORK_NAME};
use euston_kinds::scheduling::SYSTEM;
use euston_model::error::Result;
use euston_model::object::AnyObject;
use k8s_openapi::api::networking::v1::{
    IngressClass, IngressClassSpec, ServiceCIDR, ServiceCIDRSpec,
};
use k8s_openapi::api::scheduling::v1::PriorityClass;
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::{APIService, APIServiceSpec};

use super::ensure;
use crate::registry::Registry;

/// Kubernetes' label for the APIServices that this server manages itself.
const AUTO_REGISTERED: (&str, &str) = ("kube-aggregator.kubernetes.io/automanaged", "onstart");

/// Group, version and plural of a kind, and an object of it.
type Wanted = (
    (&'static str, &'static str, &'static str),
    Box<dyn AnyObject>,
);

/// Kinds whose defaults are not recreated in a running cluster, because users may delete them on
/// purpose.
const AT_FIRST: [&str; 2] = ["ingressclasses", "storageclasses"];

/// Creates the missing objects concurrently, so that the store batches the writes. If the cluster
/// `has_begun`, only the essential ones are created.
///
/// # Errors
/// Store errors.
pub(super) async fn ensure_all(registry: &Registry, has_begun: bool) -> Result<()> {
    let wanted = wanted(registry).into_iter();
    let wanted = wanted.filter(|((_, _, plural), _)| !has_begun || !AT_FIRST.contains(plural));
    let all = wanted.map(|(of, object)| ensure(registry, of, None, object));
    futures::future::try_join_all(all).await?;
    Ok(())
}

fn wanted(registry: &Registry) -> Vec<Wanted> {
    let mut wanted: Vec<Wanted> = Vec::new();
    for class in &SYSTEM {
        let class = PriorityClass {
            metadata: named(class.name),
            value: Some(class.value),
            description: Some(class.description.to_owned()),
            ..PriorityClass::default()
        };
        let of = ("scheduling.k8s.io", "v1", "priorityclasses");
        wanted.push((of, Box::new(class)));
    }
    let network = ServiceCIDR {
        metadata: named(SERVICE_NETWORK_NAME),
        spec: Some(ServiceCIDRSpec {
            cidrs: Some(vec![SERVICE_NETWORK.to_owned()]),
        }),
        status: None,
    };
    let of = ("networking.k8s.io", "v1", "servicecidrs");
    wanted.push((of, Box::new(network)));
    let of = ("storage.k8s.io", "v1", "storageclasses");
    wanted.push((of, Box::new(local_path())));
    let of = ("networking.k8s.io", "v1", "ingressclasses");
    wanted.push((of, Box::new(gateway())));
    for (group, version) in served(registry) {
        let of = ("apiregistration.k8s.io", "v1", "apiservices");
        wanted.push((of, Box::new(local(&group, &version))));
    }
    wanted
}

/// The default StorageClass. Its volumes are directories on the node of their first pod.
fn local_path() -> StorageClass {
    let default = "storageclass.kubernetes.io/is-default-class".to_owned();
    StorageClass {
        metadata: ObjectMeta {
            annotations: Some([(default, "true".to_owned())].into()),
            ..named("local-path")
        },
        provisioner: LOCAL_PATH.to_owned(),
        reclaim_policy: Some("Delete".to_owned()),
        volume_binding_mode: Some(WAIT_FOR_FIRST_CONSUMER.to_owned()),
        allow_volume_expansion: Some(true),
        ..StorageClass::default()
    }
}

/// The default IngressClass, served by the nodes' gateways.
fn gateway() -> IngressClass {
    let default = "ingressclass.kubernetes.io/is-default-class".to_owned();
    IngressClass {
        metadata: ObjectMeta {
            annotations: Some([(default, "true".to_owned())].into()),
            ..named(ingress::CLASS)
        },
        spec: Some(IngressClassSpec {
            controller: Some(ingress::CONTROLLER.to_owned()),
            parameters: None,
        }),
    }
}

fn named(name: &str) -> ObjectMeta {
    ObjectMeta {
        name: Some(name.to_owned()),
        ..ObjectMeta::default()
    }
}

/// The built-in groups and versions.
fn served(registry: &Registry) -> BTreeSet<(String, String)> {
    let rows = registry.table().now();
    rows.kinds()
        // Skip custom kinds, which depend on their CustomResourceDefinitions.
        .filter(|kind| kind.guard.is_none())
        .map(|kind| (kind.names.group.clone(), kind.names.version.clone()))
        .collect()
}

/// The APIService of a group that this server serves itself.
fn local(group: &str, version: &str) -> APIService {
    // The core group comes first, as in Kubernetes; the order among the others means little.
    let (minimum, priority) = if group.is_empty() {
        (18_000, 1)
    } else {
        (17_000, 15)
    };
    let label = (AUTO_REGISTERED.0.to_owned(), AUTO_REGISTERED.1.to_owned());
    APIService {
        metadata: ObjectMeta {
            labels: Some([label].into()),
            ..named(&format!("{version}.{group}"))
        },
        spec: Some(APIServiceSpec {
            group: Some(group.to_owned()).filter(|g| !g.is_empty()),
            version: Some(version.to_owned()),
            group_priority_minimum: minimum,
            version_priority: priority,
            ..APIServiceSpec::default()
        }),
        status: None,
    }
}
