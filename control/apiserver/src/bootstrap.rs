//! Creates a cluster's initial objects: the system namespaces, the default roles, the objects that
//! describe the cluster, and the API's Service.

mod flow_control;
mod objects;
mod roles;

use std::collections::BTreeMap;

use euston_access::defaults;
use euston_model::error::Result;
use euston_model::object::{AnyObject, BoxObject};
use euston_model::options::WriteOptions;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde_json::json;

use crate::aggregate::{FrontProxy, USER_HEADERS};
use crate::registry::Registry;
use crate::storage::ObjectKey;

const NAMESPACES: &[&str] = &["default", "kube-system", "kube-public", "kube-node-lease"];

/// The API's own Service address: the first of the service network, as in Kubernetes.
const API_SERVICE_IP: &str = "10.96.0.1";

/// The field manager of these objects.
const MANAGER: &str = "euston";

/// The bootstrap inputs that depend on the server's configuration.
pub struct Basics {
    /// The API's port, if it has a Service.
    pub port: Option<u16>,
    /// The CA (PEM) that signs client certificates, including the one for aggregated API servers.
    pub front_proxy: Option<String>,
}

/// Creates the missing objects.
///
/// # Errors
/// Store errors.
pub async fn run(registry: &Registry, needed: &Basics) -> Result<()> {
    namespaces(registry).await?;
    roles::run(registry).await?;
    objects::ensure_all(registry, false).await?;
    flow_control::run(registry).await?;
    for_others(registry, needed).await?;
    service(registry, needed.port).await
}

/// Recreates the essential objects, as Kubernetes does, for example after
/// `kubectl delete services --all`.
///
/// # Errors
/// Store errors.
pub async fn keep(registry: &Registry, needed: &Basics) -> Result<()> {
    namespaces(registry).await?;
    objects::ensure_all(registry, true).await?;
    flow_control::run(registry).await?;
    for_others(registry, needed).await?;
    service(registry, needed.port).await
}

/// Publishes the CA and header names with which aggregated API servers authenticate this server and
/// its users:
/// <https://kubernetes.io/docs/tasks/extend-kubernetes/configure-aggregation-layer/#kubernetes-apiserver-client-authentication>.
async fn for_others(registry: &Registry, needed: &Basics) -> Result<()> {
    let Some(ca_pem) = &needed.front_proxy else {
        return Ok(());
    };
    let ca_pem = euston_tls::Trust::latest(ca_pem);
    let list = |text: &str| json!([text]).to_string();
    let mut data = BTreeMap::from([
        ("client-ca-file".to_owned(), ca_pem.clone()),
        ("requestheader-client-ca-file".to_owned(), ca_pem.clone()),
        (
            "requestheader-allowed-names".to_owned(),
            list(FrontProxy::NAME),
        ),
    ]);
    data.extend(USER_HEADERS.map(|(field, header)| (field.to_owned(), list(header))));
    let name = defaults::AUTHENTICATION_FOR_OTHERS;
    let map = ConfigMap {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            namespace: Some("kube-system".to_owned()),
            ..ObjectMeta::default()
        },
        data: Some(data),
        ..ConfigMap::default()
    };
    let of = ("", "v1", "configmaps");
    ensure(registry, of, Some("kube-system"), Box::new(map)).await
}

async fn namespaces(registry: &Registry) -> Result<()> {
    for name in NAMESPACES {
        let meta = ObjectMeta {
            name: Some((*name).to_owned()),
            ..ObjectMeta::default()
        };
        let namespace = Namespace {
            metadata: meta,
            ..Namespace::default()
        };
        ensure(
            registry,
            ("", "v1", "namespaces"),
            None,
            Box::new(namespace),
        )
        .await?;
    }
    Ok(())
}

async fn service(registry: &Registry, port: Option<u16>) -> Result<()> {
    let Some(port) = port else {
        return Ok(());
    };
    let labels = [("component", "apiserver"), ("provider", "kubernetes")];
    let service = Service {
        metadata: ObjectMeta {
            name: Some("kubernetes".to_owned()),
            namespace: Some("default".to_owned()),
            labels: Some(labels.map(|(k, v)| (k.to_owned(), v.to_owned())).into()),
            ..ObjectMeta::default()
        },
        spec: Some(ServiceSpec {
            cluster_ip: Some(API_SERVICE_IP.to_owned()),
            type_: Some("ClusterIP".to_owned()),
            ports: Some(vec![ServicePort {
                name: Some("https".to_owned()),
                port: 443,
                protocol: Some("TCP".to_owned()),
                target_port: Some(IntOrString::Int(i32::from(port))),
                ..ServicePort::default()
            }]),
            ..ServiceSpec::default()
        }),
        ..Service::default()
    };
    let of = ("", "v1", "services");
    ensure(registry, of, Some("default"), Box::new(service)).await
}

async fn ensure(
    registry: &Registry,
    (group, version, plural): (&str, &str, &str),
    namespace: Option<&str>,
    object: Box<dyn AnyObject>,
) -> Result<()> {
    let Some(row) = registry.resource(group, version, plural) else {
        return Ok(());
    };
    let resource = row.resource();
    let name = object.meta().name.clone().unwrap_or_default();
    if resource
        .cache
        .get(&ObjectKey::new(namespace, &name))
        .is_some()
    {
        return Ok(());
    }
    let object: BoxObject = object;
    let options = WriteOptions {
        manager: Some(MANAGER.to_owned()),
        ..WriteOptions::default()
    };
    match registry.create(resource, namespace, object, &options).await {
        Err(error) if error.reason != "AlreadyExists" => Err(error),
        _ => Ok(()),
    }
}
