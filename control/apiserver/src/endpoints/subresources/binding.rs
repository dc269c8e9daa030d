//! The `binding` subresource, which records the scheduler's decision, and `finalize`, which the
//! namespace controller uses.

use axum::body::Body;
use axum::response::Response;
use euston_model::error::{ApiError, Result};
use euston_model::kind::{Part, Subresource};
use euston_model::object::BoxObject;
use euston_types::decode::decode;
use http::{HeaderMap, StatusCode};
use k8s_openapi::api::core::v1::{Binding, Namespace, Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Status;

use crate::endpoints::codec::{body, negotiate, respond};
use crate::endpoints::request::Query;
use crate::endpoints::verbs::write;
use crate::registry::{Precondition, Registry};
use crate::resources::{Resource, name_of};
use crate::storage::ObjectKey;

/// POST `pods/NAME/binding`. A pod is bound only once. A second binding is rejected, as is one for
/// another UID or resourceVersion.
///
/// # Errors
/// 400, 404, 409.
pub async fn bind(
    registry: &Registry,
    resource: Resource<'_>,
    key: &ObjectKey,
    headers: &HeaderMap,
    query: &Query,
    request: Body,
) -> Result<Response> {
    let binding = read(headers, request).await?;
    let given = binding.metadata.name.as_deref().unwrap_or_default();
    if !given.is_empty() && given != name_of(key) {
        return Err(crate::registry::name_mismatch(given, name_of(key)));
    }
    assign(registry, resource, key, headers, query, &binding).await
}

/// POST `bindings`: the same for the pod that has the Binding's name.
///
/// # Errors
/// As [`bind`].
pub async fn bind_named(
    registry: &Registry,
    resource: Resource<'_>,
    namespace: Option<&str>,
    headers: &HeaderMap,
    query: &Query,
    request: Body,
) -> Result<Response> {
    let binding = read(headers, request).await?;
    let Some(name) = binding.metadata.name.as_deref().filter(|n| !n.is_empty()) else {
        return Err(ApiError::bad_request(
            "metadata.name of a Binding must be the name of its pod, but is empty",
        ));
    };
    let key = ObjectKey::new(namespace, name);
    assign(registry, resource, &key, headers, query, &binding).await
}

async fn read(headers: &HeaderMap, request: Body) -> Result<Binding> {
    let body = body::read_object(headers, request, ("", "v1", "Binding")).await?;
    let (binding, _) = decode::<Binding>(&body.json, None).map_err(|e| {
        ApiError::bad_request(format!(
            "Binding in version \"v1\" cannot be handled as a Binding: {e}"
        ))
    })?;
    Ok(binding)
}

async fn assign(
    registry: &Registry,
    resource: Resource<'_>,
    key: &ObjectKey,
    headers: &HeaderMap,
    query: &Query,
    binding: &Binding,
) -> Result<Response> {
    let mut options = write::options(headers, query, "CreateOptions")?;
    // As in Kubernetes, no field manager owns the node name.
    options.manager = None;
    let node = binding.target.name.clone().unwrap_or_default();
    let kind = binding.target.kind.as_deref().unwrap_or("Node");
    if node.is_empty() || !matches!(kind, "Node" | "") {
        return Err(ApiError::bad_request(format!(
            "a Binding's target must be a Node with a name, not {kind} {node:?}"
        )));
    }
    let admission = registry.admission();
    let (whose, dry_run) = ((resource, key), options.dry_run);
    let warnings = admission
        .validate_dynamic_subresource(whose, Subresource::Binding, binding, dry_run)
        .await?;
    let precondition = Precondition::of(binding);
    let name = name_of(key);
    registry
        .update(resource, key, Part::Computed, &options, |old, _| {
            let mut new = old.clone_box();
            let pod = typed::<Pod>(&mut new)?;
            if pod.metadata.deletion_timestamp.is_some() {
                return Err(resource.conflict(
                    name,
                    &format!("pod {name} is being deleted, cannot be assigned to a host"),
                ));
            }
            let spec = pod.spec.get_or_insert_default();
            if let Some(assigned) = spec.node_name.as_deref().filter(|n| !n.is_empty()) {
                return Err(resource.conflict(
                    name,
                    &format!("pod {name} is already assigned to node {assigned:?}"),
                ));
            }
            if spec
                .scheduling_gates
                .as_ref()
                .is_some_and(|gates| !gates.is_empty())
            {
                return Err(resource.conflict(
                    name,
                    &format!("pod {name} has non-empty .spec.schedulingGates"),
                ));
            }
            spec.node_name = Some(node.clone());
            if let Some(annotations) = &binding.metadata.annotations {
                pod.metadata
                    .annotations
                    .get_or_insert_default()
                    .extend(annotations.clone());
            }
            mark_scheduled(pod);
            Ok((new, precondition.clone(), Vec::new()))
        })
        .await?;
    let status = Status {
        status: Some("Success".to_owned()),
        ..Status::default()
    };
    let mut response =
        respond::serialized(StatusCode::CREATED, negotiate::plain(headers), &status)?;
    respond::warn(&mut response, &warnings);
    Ok(response)
}

fn mark_scheduled(pod: &mut Pod) {
    let status = pod.status.get_or_insert_default();
    // Clear the nomination, so that the pod's resources are not counted twice.
    status.nominated_node_name = None;
    let conditions = status.conditions.get_or_insert_default();
    conditions.retain(|c| c.type_ != "PodScheduled");
    conditions.push(PodCondition {
        type_: "PodScheduled".to_owned(),
        status: "True".to_owned(),
        last_transition_time: Some(euston_api::time::whole_seconds(euston_clock::now())),
        ..PodCondition::default()
    });
}

/// PUT `namespaces/NAME/finalize`: sets `spec.finalizers`, which ordinary updates may not.
///
/// # Errors
/// 400, 404, 409.
pub async fn finalize(
    registry: &Registry,
    resource: Resource<'_>,
    key: &ObjectKey,
    headers: &HeaderMap,
    query: &Query,
    request: Body,
) -> Result<Response> {
    let mut options = write::options(headers, query, "UpdateOptions")?;
    options.subresource = Subresource::Finalize.name();
    let body = body::read_object(headers, request, resource.kind.names.gvk()).await?;
    let (mut object, _) = body.decode(registry, resource, options.validation)?;
    let precondition = Precondition::of(object.as_ref());
    let finalizers = typed::<Namespace>(&mut object)?
        .spec
        .clone()
        .and_then(|s| s.finalizers);
    let done = registry
        .update(resource, key, Part::Computed, &options, |old, _| {
            let mut new = old.clone_box();
            typed::<Namespace>(&mut new)?
                .spec
                .get_or_insert_default()
                .finalizers = finalizers.clone();
            Ok((new, precondition.clone(), Vec::new()))
        })
        .await?;
    write::saved(headers, query, resource, &done)
}

/// Downcasts an object to `T`.
///
/// # Errors
/// 404 for another kind, which does not have this subresource.
pub fn typed<T: 'static>(object: &mut BoxObject) -> Result<&mut T> {
    object
        .as_any_mut()
        .downcast_mut::<T>()
        .ok_or_else(ApiError::no_such_path)
}
