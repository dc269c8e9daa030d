//! The core API group, `v1`.

mod binding;
mod component_status;
mod config_map;
mod endpoints;
pub(crate) mod event;
pub mod limits;
mod namespace;
mod node;
pub mod pod;
mod pod_template;
mod replication_controller;
mod secret;
pub(crate) mod service;
mod service_account;
pub mod volumes;

use euston_model::kind::{Dependents, Kind, ProxyTo, Subresource, VirtualSource};

/// The kinds of this group.
pub fn kinds() -> Vec<Kind> {
    use Subresource::{
        Attach, Binding, EphemeralContainers, Eviction, Exec, Finalize, Log, PortForward, Proxy,
        Resize, Scale, Status, Token,
    };
    let mut kinds = vec![
        Kind::new(namespace::NamespaceStrategy, "namespace", false)
            .short(&["ns"])
            .no_delete_collection()
            .with(&[Status, Finalize]),
        Kind::new(node::NodeStrategy, "node", false)
            .short(&["no"])
            .with(&[Status, Proxy(ProxyTo::Node)]),
        Kind::new(pod::PodStrategy, "pod", true)
            .short(&["po"])
            .in_all()
            .return_deleted_object()
            .with(&[
                Status,
                Binding,
                Log,
                Eviction,
                EphemeralContainers,
                Resize,
                Exec,
                Attach,
                PortForward,
                Proxy(ProxyTo::Pod),
            ]),
        Kind::new(binding::BindingStrategy, "binding", true).creates("pods", Binding),
        Kind::new(
            component_status::ComponentStatusStrategy,
            "componentstatus",
            false,
        )
        .short(&["cs"])
        .deprecated("v1 ComponentStatus is deprecated in v1.19+")
        .virtual_source(VirtualSource::Server),
        Kind::new(config_map::ConfigMapStrategy, "configmap", true).short(&["cm"]),
        Kind::new(secret::SecretStrategy, "secret", true).decides(),
        Kind::new(service::ServiceStrategy, "service", true)
            .short(&["svc"])
            .in_all()
            .create_on_update()
            .return_deleted_object()
            .with(&[Status, Proxy(ProxyTo::Service)]),
        Kind::new(
            service_account::ServiceAccountStrategy,
            "serviceaccount",
            true,
        )
        .short(&["sa"])
        .with(&[Token])
        .decides()
        .return_deleted_object(),
        Kind::new(
            replication_controller::ReplicationControllerStrategy,
            "replicationcontroller",
            true,
        )
        .short(&["rc"])
        .in_all()
        .dependents(Dependents::Orphaned)
        .with(&[Status, Scale]),
        Kind::new(pod_template::PodTemplateStrategy, "podtemplate", true).return_deleted_object(),
        event::register(Kind::new(event::EventStrategy::core(), "event", true)),
    ];
    kinds.extend(limits::kinds());
    kinds.push(
        Kind::new(endpoints::EndpointsStrategy, "endpoints", true)
            .short(&["ep"])
            .deprecated(
                "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice",
            )
            .create_on_update(),
    );
    kinds.extend(volumes::kinds());
    kinds
}
