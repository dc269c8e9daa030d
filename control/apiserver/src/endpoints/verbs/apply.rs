//! PATCH with an apply patch: server-side apply
//! (<https://kubernetes.io/docs/reference/using-api/server-side-apply/>).

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use euston_api::field::{ErrorList, Path};
use euston_fields::Tree;
use euston_model::error::{ApiError, Result};
use euston_model::kind::Part;
use euston_model::object::AnyObject;
use euston_model::options::{FieldValidation, WriteOptions};
use http::HeaderMap;

use super::write;
use crate::endpoints::codec::{body, negotiate};
use crate::endpoints::request::Query;
use crate::registry::{ApplyConfiguration, Precondition, Registry};
use crate::resources::{Resource, name_of};
use crate::storage::ObjectKey;

/// The media type. The body is YAML, which includes JSON.
pub const MEDIA_TYPE: &str = "application/apply-patch+yaml";

/// True if the request is an apply.
pub fn is_apply(headers: &HeaderMap) -> bool {
    negotiate::content_type(headers) == MEDIA_TYPE
}

/// Parses the options of an apply and its `force` flag.
///
/// # Errors
/// 422 without a `fieldManager`; 400 for unknown values.
pub fn options(headers: &HeaderMap, query: &Query) -> Result<(WriteOptions, bool)> {
    if query.get("fieldManager").is_none() {
        let mut errors = ErrorList::new();
        errors.required(Path::new("fieldManager"), "is required for apply patch");
        return Err(ApiError::invalid(
            "meta.k8s.io",
            "PatchOptions",
            "",
            &errors,
        ));
    }
    let options = write::options(headers, query, "PatchOptions")?;
    Ok((options, query.flag("force")))
}

/// Reads the configuration as JSON, with a message about duplicate YAML keys if there are any.
///
/// # Errors
/// 413; 400 for invalid YAML.
pub async fn read(request: Body) -> Result<(Bytes, Option<String>)> {
    let bytes = body::read(request).await?;
    if bytes.first() == Some(&b'{')
        && serde_json::from_slice::<serde::de::IgnoredAny>(&bytes).is_ok()
    {
        return Ok((bytes, None));
    }
    let (json, twice) = euston_types::yaml::read(&bytes).map_err(ApiError::bad_request)?;
    Ok((json.into(), twice))
}

/// The warnings about duplicate fields. Unknown fields are not handled here: no manager could own
/// them, so they are always rejected.
///
/// # Errors
/// 400 for duplicates under strict validation.
fn repeated(
    validation: FieldValidation,
    twice: Option<String>,
    findings: Vec<String>,
) -> Result<Vec<String>> {
    let found = findings.into_iter().filter(|f| f.starts_with("duplicate"));
    let all: Vec<String> = twice.into_iter().chain(found).collect();
    match validation {
        FieldValidation::Strict if !all.is_empty() => Err(ApiError::bad_request(format!(
            "error strict decoding YAML: {}",
            all.join(", ")
        ))),
        FieldValidation::Ignore => Ok(Vec::new()),
        FieldValidation::Strict | FieldValidation::Warn => Ok(all),
    }
}

/// Rejects a configuration that has another version or kind, or that sets `managedFields`.
///
/// # Errors
/// 400.
pub fn check(
    config: &[u8],
    object: &dyn AnyObject,
    (api_version, kind): (&str, &str),
) -> Result<()> {
    let tree = Tree::parse(config)
        .map_err(|e| ApiError::bad_request(format!("error decoding YAML: {e}")))?;
    let text = |key: &str| tree.get(key).and_then(Tree::as_str).unwrap_or_default();
    if text("apiVersion") != api_version {
        return Err(ApiError::bad_request(format!(
            "Incorrect version specified in apply patch. Specified patch version: {}, expected: {api_version}",
            text("apiVersion")
        )));
    }
    if text("kind") != kind {
        return Err(ApiError::bad_request(format!(
            "Incorrect kind specified in apply patch. Specified patch kind: {}, expected: {kind}",
            text("kind")
        )));
    }
    if object.meta().managed_fields.is_some() {
        return Err(ApiError::bad_request("metadata.managedFields must be nil"));
    }
    Ok(())
}

/// An apply to an object or its status.
///
/// # Errors
/// Those of [`Registry::apply`].
#[allow(clippy::too_many_arguments)] // the parts of a request, and its authorization
pub async fn apply(
    registry: &Registry,
    resource: Resource<'_>,
    key: &ObjectKey,
    part: Part,
    headers: &HeaderMap,
    query: &Query,
    request: Body,
    may_create: bool,
) -> Result<Response> {
    let (options, force) = options(headers, query)?;
    negotiate::accepted(headers, resource.kind)?;
    let (config, twice) = read(request).await?;
    let (object, findings) = registry.decode(resource, &config, FieldValidation::Warn)?;
    let warnings = repeated(options.validation, twice, findings)?;
    let names = &resource.kind.names;
    check(
        &config,
        object.as_ref(),
        (&names.api_version(), &names.kind),
    )?;
    let given = object.meta().name.as_deref();
    if let Some(given) = given.filter(|given| *given != name_of(key)) {
        return Err(crate::registry::name_mismatch(given, name_of(key)));
    }
    let application = ApplyConfiguration {
        config,
        precondition: Precondition::of(object.as_ref()),
        force,
        may_create,
        warnings,
    };
    let done = registry
        .apply(resource, key, part, &options, &application)
        .await?;
    write::saved(headers, query, resource, &done)
}
