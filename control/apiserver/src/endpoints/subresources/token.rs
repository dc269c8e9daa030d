//! POST `serviceaccounts/NAME/token`: a token for the account, bound to what the request names.

use axum::body::Body;
use axum::response::Response;
use euston_access::token::request;
use euston_api::field::Path;
use euston_model::error::{ApiError, Result};
use euston_model::kind::Subresource;
use euston_types::decode::decode;
use http::{HeaderMap, StatusCode};
use k8s_openapi::api::authentication::v1::{TokenRequest, TokenRequestStatus};

use crate::access::Access;
use crate::endpoints::codec::{body, negotiate, respond};
use crate::endpoints::request::Query;
use crate::endpoints::verbs::write;
use crate::registry::Registry;
use crate::resources::{Resource, name_of, namespace_of};
use crate::storage::ObjectKey;

/// Issues a token.
///
/// # Errors
/// 400, 403, 404, 409, 422.
pub async fn create(
    registry: &Registry,
    resource: Resource<'_>,
    key: &ObjectKey,
    headers: &HeaderMap,
    query: &Query,
    request: Body,
    access: &Access,
) -> Result<Response> {
    let options = write::options(headers, query, "CreateOptions")?;
    let gvk = ("authentication.k8s.io", "v1", "TokenRequest");
    let body = body::read_object(headers, request, gvk).await?;
    let (mut asked, _) = decode::<TokenRequest>(&body.json, None).map_err(|e| {
        ApiError::bad_request(format!(
            "TokenRequest in version \"v1\" cannot be handled as a TokenRequest: {e}"
        ))
    })?;
    let spec = asked.spec.get_or_insert_default();
    request::default(spec);
    let mut errors = request::validate(spec);
    let name = name_of(key);
    if let Some(other) = asked.metadata.name.as_ref().filter(|given| *given != name) {
        let rule = "must match the service account name if specified";
        errors.invalid(Path::new("metadata").child("name"), other, rule);
    }
    if !errors.is_empty() {
        return Err(ApiError::invalid(gvk.0, gvk.2, name, &errors));
    }
    registry.storage().fresh().await?;
    let namespace = namespace_of(key).unwrap_or_default();
    if let Some(by) = resource.by {
        access.may_have_token(by, namespace, name, spec)?;
    }
    asked.metadata.name = Some(name.to_owned());
    asked.metadata.namespace = Some(namespace.to_owned());
    let admission = registry.admission();
    let (whose, dry_run) = ((resource, key), options.dry_run);
    let warnings = admission
        .validate_dynamic_subresource(whose, Subresource::Token, &asked, dry_run)
        .await?;
    let spec = asked.spec.get_or_insert_default();
    let (token, until) = access.tokens().make(namespace, name, spec)?;
    asked.status = Some(TokenRequestStatus {
        // A dry run returns no token.
        token: Some(if options.dry_run {
            String::new()
        } else {
            token
        }),
        expiration_timestamp: Some(until),
    });
    let mut response = respond::serialized(StatusCode::CREATED, negotiate::plain(headers), &asked)?;
    respond::warn(&mut response, &warnings);
    Ok(response)
}
