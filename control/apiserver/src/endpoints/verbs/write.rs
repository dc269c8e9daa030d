//! CREATE, UPDATE, DELETE and DELETECOLLECTION.

use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use euston_api::field::{ErrorList, Path};
use euston_model::error::{ApiError, Result};
use euston_model::kind::Part;
use euston_model::options::{Deletion, FieldValidation, WriteOptions, parse_dry_run, refuse};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::header::USER_AGENT;
use http::{HeaderMap, StatusCode};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{DeleteOptions, Status, StatusDetails};

use super::list::{self, ListOptions};
use super::selection::Selection;
use crate::endpoints::codec::delivery::Budget;
use crate::endpoints::codec::negotiate::{self, Accepted, Form};
use crate::endpoints::codec::table::IncludeObject;
use crate::endpoints::codec::{body, respond};
use crate::endpoints::request::Query;
use crate::registry::{Precondition, Registry, Saved, name_mismatch};
use crate::resources::{Resource, name_of};
use crate::storage::ObjectKey;

/// Concurrent deletions per DELETECOLLECTION, which the store batches.
const DELETIONS_AT_ONCE: usize = 64;

/// Longest name of a field manager, in characters (Kubernetes' bound).
const MANAGER_CHARS_MAX: usize = 128;

/// Parses the options common to all writes. `kind` is their Kubernetes type, such as
/// `CreateOptions`.
///
/// # Errors
/// 422 for unknown values and for an invalid field manager name.
pub fn options(headers: &HeaderMap, query: &Query, kind: &str) -> Result<WriteOptions> {
    let mut errors = ErrorList::new();
    let options = WriteOptions {
        dry_run: parse_dry_run(query.all("dryRun"), &mut errors),
        validation: FieldValidation::parse(
            query.get("fieldValidation").unwrap_or_default(),
            &mut errors,
        ),
        manager: Some(manager(headers, query, &mut errors)),
        subresource: "",
    };
    refuse(kind, &errors)?;
    Ok(options)
}

/// The field manager: the `fieldManager` parameter, or else the product name in the user agent.
fn manager(headers: &HeaderMap, query: &Query, errors: &mut ErrorList) -> String {
    let Some(name) = query.get("fieldManager") else {
        let agent = headers.get(USER_AGENT).and_then(|v| v.to_str().ok());
        let agent = agent.and_then(|v| v.split('/').next()).unwrap_or_default();
        let name: String = agent.chars().take(MANAGER_CHARS_MAX).collect();
        return if name.is_empty() {
            "unknown".to_owned()
        } else {
            name
        };
    };
    if name.chars().count() > MANAGER_CHARS_MAX {
        errors.too_long(Path::new("fieldManager"), MANAGER_CHARS_MAX);
    }
    if name.chars().any(char::is_control) {
        let why = "should only contain printable characters";
        errors.invalid(Path::new("fieldManager"), name, why);
    }
    name.to_owned()
}

/// The response to a write.
///
/// # Errors
/// 406, 400, 500.
pub fn saved(
    headers: &HeaderMap,
    query: &Query,
    resource: Resource<'_>,
    saved: &Saved,
) -> Result<Response> {
    let accepted = negotiate::accepted(headers, resource.kind)?;
    let status = if saved.created {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    };
    let include = IncludeObject::parse(query)?;
    let mut response = respond::object(status, resource, &saved.entry, accepted, include)?;
    respond::warn(&mut response, &saved.warnings);
    Ok(response)
}

/// POST to a collection.
///
/// # Errors
/// See [`Registry::create`].
pub async fn create(
    registry: &Registry,
    resource: Resource<'_>,
    namespace: Option<&str>,
    headers: &HeaderMap,
    query: &Query,
    request: Body,
) -> Result<Response> {
    let options = options(headers, query, "CreateOptions")?;
    negotiate::accepted(headers, resource.kind)?;
    let body = body::read_object(headers, request, resource.kind.names.gvk()).await?;
    let (object, findings) = body.decode(registry, resource, options.validation)?;
    let record = crate::audit::current();
    if let (Some(record), Some(name)) = (&record, &object.meta().name) {
        record.set_name(name);
    }
    let mut done = registry
        .create(resource, namespace, object, &options)
        .await?;
    if let Some(record) = record {
        // It may have been generated.
        record.set_name(done.entry.name());
    }
    done.warnings.splice(0..0, findings);
    saved(headers, query, resource, &done)
}

/// PUT of an object or of its status.
///
/// # Errors
/// See [`Registry::update`].
pub async fn replace(
    registry: &Registry,
    resource: Resource<'_>,
    key: &ObjectKey,
    part: Part,
    headers: &HeaderMap,
    query: &Query,
    request: Body,
) -> Result<Response> {
    let options = options(headers, query, "UpdateOptions")?;
    negotiate::accepted(headers, resource.kind)?;
    let body = body::read_object(headers, request, resource.kind.names.gvk()).await?;
    let (object, findings) = body.decode(registry, resource, options.validation)?;
    let given = object.meta().name.as_deref().unwrap_or_default();
    if given != name_of(key) {
        return Err(name_mismatch(given, name_of(key)));
    }
    let precondition = Precondition::of(object.as_ref());
    let updated = registry
        .update(resource, key, part, &options, |_, _| {
            version_named(resource, name_of(key), &precondition)?;
            Ok((object.clone_box(), precondition.clone(), findings.clone()))
        })
        .await;
    let done = match updated {
        Err(error) if error.code == 404 && absent_is_created(resource, part, &precondition) => {
            let namespace = crate::resources::namespace_of(key);
            registry
                .create(resource, namespace, object, &options)
                .await?
        }
        other => other?,
    };
    saved(headers, query, resource, &done)
}

/// Returns 422 for an update without a resourceVersion if the kind requires one.
fn version_named(resource: Resource<'_>, name: &str, precondition: &Precondition) -> Result<()> {
    if !resource.kind.update_needs_version || precondition.resource_version.is_some() {
        return Ok(());
    }
    let mut errors = ErrorList::new();
    let path = Path::new("metadata").child("resourceVersion");
    errors.invalid(path, 0, "must be specified for an update");
    let names = &resource.kind.names;
    Err(ApiError::invalid(&names.group, &names.kind, name, &errors))
}

fn absent_is_created(resource: Resource<'_>, part: Part, precondition: &Precondition) -> bool {
    resource.kind.create_on_update
        && part == Part::Main
        && precondition.uid.is_none()
        && precondition.resource_version.is_none()
}

/// DELETE of an object.
///
/// # Errors
/// See [`Registry::delete`].
pub async fn delete(
    registry: &Registry,
    resource: Resource<'_>,
    key: &ObjectKey,
    headers: &HeaderMap,
    query: &Query,
    request: Body,
) -> Result<Response> {
    let accepted = negotiate::accepted(headers, resource.kind)?;
    let include = IncludeObject::parse(query)?;
    let deletion = deletion(headers, query, request).await?;
    let deleted = registry.delete(resource, key, &deletion).await?;
    let names = &resource.kind.names;
    if !deleted.gone || resource.kind.return_deleted_object {
        let code = if !deleted.gone && deletion.answers_accepted {
            StatusCode::ACCEPTED
        } else {
            StatusCode::OK
        };
        let mut response = respond::object(code, resource, &deleted.entry, accepted, include)?;
        respond::warn(&mut response, &deleted.warnings);
        return Ok(response);
    }
    let status = Status {
        status: Some("Success".to_owned()),
        details: Some(StatusDetails {
            name: Some(deleted.entry.name().to_owned()),
            group: Some(names.group.clone()).filter(|g| !g.is_empty()),
            kind: Some(names.plural.clone()),
            uid: deleted.uid,
            ..StatusDetails::default()
        }),
        ..Status::default()
    };
    let mut response = respond::serialized(StatusCode::OK, accepted.encoding, &status)?;
    respond::warn(&mut response, &deleted.warnings);
    Ok(response)
}

/// DELETE of a collection: all objects that match the selectors, up to `limit`.
///
/// # Errors
/// The first failed deletion. Objects that are already gone are not errors.
#[allow(clippy::too_many_arguments)] // the parts of a request, and the response's budget
pub async fn delete_collection(
    registry: &Arc<Registry>,
    resource: Resource<'_>,
    namespace: Option<&str>,
    headers: &HeaderMap,
    query: &Query,
    request: Body,
    budget: &Budget,
) -> Result<Response> {
    let accepted = Accepted {
        form: Form::Object,
        ..negotiate::accepted(headers, resource.kind)?
    };
    let selection = Selection::parse(resource.kind, namespace, query)?;
    let list_options = ListOptions::parse(query)?;
    let deletion = deletion(headers, query, request).await?;
    let page = list::page(registry, resource, &selection, &list_options).await?;
    let mut waiting = page.entries.iter();
    let mut running = FuturesUnordered::new();
    loop {
        while running.len() < DELETIONS_AT_ONCE {
            let Some(entry) = waiting.next() else { break };
            running.push(registry.delete(resource, &entry.key, &deletion));
        }
        match running.next().await {
            None => break,
            Some(Err(error)) if error.code != 404 => return Err(error),
            Some(_) => {}
        }
    }
    drop(running);
    resource.show_if_possible(&page.entries).await;
    list::respond(resource, page, accepted, IncludeObject::default(), budget).await
}

pub async fn deletion(headers: &HeaderMap, query: &Query, request: Body) -> Result<Deletion> {
    let expected = ("meta.k8s.io", "v1", "DeleteOptions");
    let json = body::read_object(headers, request, expected).await?.json;
    let mut options: DeleteOptions = if json.is_empty() {
        DeleteOptions::default()
    } else {
        serde_json::from_slice(&json)
            .map_err(|e| ApiError::bad_request(format!("the DeleteOptions cannot be read: {e}")))?
    };
    // Options can be in the query or the body. The body takes precedence.
    if options.grace_period_seconds.is_none() {
        options.grace_period_seconds = query.integer("gracePeriodSeconds")?;
    }
    if options.propagation_policy.is_none() && options.orphan_dependents.is_none() {
        options.propagation_policy = query.get("propagationPolicy").map(str::to_owned);
        options.orphan_dependents = query.flag_given("orphanDependents");
    }
    if options.dry_run.is_none() {
        options.dry_run = Some(query.all("dryRun").map(str::to_owned).collect());
    }
    Deletion::from_options(&options)
}
