//! Applies objects to the cluster.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use euston_api::labels::LAST_APPLIED;
use http::header::{CONTENT_TYPE, WARNING};
use http::{Method, Request, StatusCode};
use kube::Client;
use kube::api::DynamicObject;
use kube::core::{ApiResource, GroupVersionKind, Resource};
use kube::discovery::{Scope, pinned_kind};
use serde_json::Value;

use super::{Object, warn};

/// How long a kind may take to be served after the manifests have defined it.
const DEFINED_KIND_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for other custom kinds, whose definitions another client may just have applied.
const CUSTOM_KIND_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the server may validate objects with the previous schema of a changed definition.
const SCHEMA_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// An object that was applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Applied {
    pub(crate) kind: String,
    pub(crate) namespace: Option<String>,
    pub(crate) name: String,
}

/// Creates every object, or patches the existing one: fields in the manifest are set, lists are replaced, and the rest
/// is kept. Definitions and namespaces go first. Unknown fields are errors, and the server's warnings are printed.
///
/// # Errors
/// At the first object that is rejected; those before it stay applied.
pub(crate) async fn apply(client: &Client, objects: &[Object]) -> anyhow::Result<Vec<Applied>> {
    let mut ordered: Vec<_> = objects.iter().collect();
    ordered.sort_by_key(|object| !is_definition(object) && object.kind.kind != "Namespace");
    let mut kinds = HashMap::new();
    let mut applied = Vec::new();
    for object in ordered {
        let Object { kind, name, .. } = object;
        let what = format!("{} {name} ({})", kind.kind, object.origin);
        let context = || format!("cannot apply {what}");
        let defined = objects.iter().any(|other| defines(other, kind));
        if !kinds.contains_key(kind) {
            let found = find_kind(client, kind, defined).await;
            kinds.insert(kind, found.with_context(context)?);
        }
        let (resource, scope) = &kinds[kind];
        let namespace = object.namespace.as_deref().unwrap_or("default");
        let namespace = (*scope == Scope::Namespaced).then_some(namespace);
        let collection = DynamicObject::url_path(resource, namespace.map(escape).as_deref());
        let write = || create_or_patch(client, &collection, object);
        let timeout = if defined {
            SCHEMA_TIMEOUT
        } else {
            Duration::ZERO
        };
        for warning in retry(timeout, write).await.with_context(context)? {
            warn(format!("{what}: {warning}"));
        }
        applied.push(Applied {
            kind: kind.kind.clone(),
            namespace: namespace.map(str::to_owned),
            name: name.clone(),
        });
    }
    Ok(applied)
}

fn is_definition(object: &Object) -> bool {
    object.kind.kind == "CustomResourceDefinition"
}

fn defines(object: &Object, kind: &GroupVersionKind) -> bool {
    is_definition(object) && {
        let spec = &object.content["spec"];
        let mut versions = spec["versions"].as_array().into_iter().flatten();
        spec["group"] == kind.group
            && spec["names"]["kind"] == kind.kind
            && versions.any(|version| version["name"] == kind.version)
    }
}

async fn retry<T, E, F>(timeout: Duration, attempt: impl Fn() -> F) -> Result<T, E>
where
    F: Future<Output = Result<T, E>>,
{
    let deadline = Instant::now() + timeout;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => tokio::time::sleep(RETRY_INTERVAL).await,
            result => return result,
        }
    }
}

async fn find_kind(
    client: &Client,
    kind: &GroupVersionKind,
    defined: bool,
) -> anyhow::Result<(ApiResource, Scope)> {
    let timeout = match (defined, kind.group.contains('.')) {
        (true, _) => DEFINED_KIND_TIMEOUT,
        (false, true) => CUSTOM_KIND_TIMEOUT,
        (false, false) => Duration::ZERO,
    };
    match retry(timeout, || pinned_kind(client, kind)).await {
        Ok((resource, capabilities)) => return Ok((resource, capabilities.scope)),
        Err(kube::Error::Discovery(_)) => {}
        Err(kube::Error::Api(status)) if status.code == 404 => {}
        Err(kube::Error::Api(status)) => bail!("{}", status.message),
        Err(error) => return Err(error.into()),
    }
    let (name, api_version) = (&kind.kind, kind.api_version());
    bail!("the cluster does not know the kind {name} of {api_version}")
}

/// Returns the server's warnings.
async fn create_or_patch(
    client: &Client,
    collection: &str,
    object: &Object,
) -> anyhow::Result<Vec<String>> {
    // With this annotation, `kubectl apply` can continue from here.
    let mut patch = object.content.clone();
    patch["metadata"]["annotations"][LAST_APPLIED] = format!("{}\n", object.content).into();
    let mut new = patch.clone();
    remove_nulls(&mut new);
    let mut response = send(client, Method::POST, collection, "application/json", &new).await?;
    // An existing object does not always cause 409: its own node port or its share of a quota is checked first.
    if response.status().is_client_error() {
        let path = format!("{collection}/{}", escape(&object.name));
        let content_type = "application/merge-patch+json";
        let patched = send(client, Method::PATCH, &path, content_type, &patch).await?;
        if patched.status() != StatusCode::NOT_FOUND {
            response = patched;
        }
    }
    let (head, body) = response.into_parts();
    let body = body.collect_bytes().await?;
    if !head.status.is_success() {
        let status: Value = serde_json::from_slice(&body).unwrap_or_default();
        bail!(
            "{}",
            status["message"].as_str().unwrap_or(head.status.as_str())
        );
    }
    // The text is a quoted string, whose escapes are also JSON's.
    let text = |value: &http::HeaderValue| {
        serde_json::from_slice(value.as_bytes().strip_prefix(b"299 - ")?).ok()
    };
    let warnings = head.headers.get_all(WARNING).iter();
    Ok(warnings.filter_map(text).collect())
}

async fn send(
    client: &Client,
    method: Method,
    path: &str,
    content_type: &str,
    body: &Value,
) -> anyhow::Result<http::Response<kube::client::Body>> {
    let request = Request::builder()
        .method(method)
        .uri(format!(
            "{path}?fieldManager=euston-dev&fieldValidation=Strict"
        ))
        .header(CONTENT_TYPE, content_type)
        .body(body.to_string().into_bytes().into())?;
    Ok(client.send(request).await?)
}

/// A name as a segment of a path.
fn escape(name: &str) -> String {
    let escaped: String = form_urlencoded::byte_serialize(name.as_bytes()).collect();
    escaped.replace('+', "%20")
}

/// `kubectl apply` treats null as a request to remove the key, also when it creates the object.
fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.retain(|_, value| !value.is_null());
            map.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}
