//! What `[gateway]` in `euston.toml` means for the Ingress and the Service. No I/O.

use std::collections::BTreeMap;

use anyhow::ensure;
use euston_gateway::annotations::{
    AUTH_URL, BASIC_AUTH_SECRET, CLIENT_RATE_LIMIT, FORCE_TLS, FROM_PROJECT, NGINX,
    REQUEST_SIZE_LIMIT,
};
use euston_gateway::policy::service_of_url;
use serde_json::Value;

use super::args::DeployArgs;
use super::json::text;

/// A node port would bypass these.
const PROTECTIONS: [&str; 5] = [
    BASIC_AUTH_SECRET,
    AUTH_URL,
    CLIENT_RATE_LIMIT,
    REQUEST_SIZE_LIMIT,
    FORCE_TLS,
];

/// The annotations that a project has set on an Ingress.
pub(super) fn project_keys(ingress: &Value) -> impl Iterator<Item = &str> {
    text(&ingress["metadata"]["annotations"][FROM_PROJECT]).split_terminator(',')
}

pub(super) fn password_secret(args: &DeployArgs) -> Option<&String> {
    args.project
        .as_ref()?
        .file
        .gateway
        .annotations
        .get(BASIC_AUTH_SECRET)
}

/// The Service of `auth-url`, if it is in the same namespace.
pub(super) fn auth_service(args: &DeployArgs, namespace: &str) -> Option<String> {
    let url = args
        .project
        .as_ref()?
        .file
        .gateway
        .annotations
        .get(AUTH_URL)?;
    let service = service_of_url(url, namespace).filter(|to| *to.namespace == *namespace);
    service.map(|to| to.name.to_string())
}

/// # Errors
/// If a setting would have no effect, or clients could bypass authentication.
pub(super) fn check(args: &DeployArgs) -> anyhow::Result<()> {
    let Some(annotations) = args
        .project
        .as_ref()
        .map(|one| &one.file.gateway.annotations)
    else {
        return Ok(());
    };
    ensure!(
        annotations.is_empty() || !args.domain.is_empty(),
        "the settings in [gateway] apply to domains; add `domains` or --domain, such as app.localhost"
    );
    ensure!(
        args.node_port.is_none()
            || ![BASIC_AUTH_SECRET, AUTH_URL]
                .iter()
                .any(|key| annotations.contains_key(key)),
        "a node port would bypass the authentication in [gateway]; remove `node-port` or --node-port"
    );
    Ok(())
}

/// The annotations of the Ingress. Without a project, those of the `existing` one stay.
pub(super) fn annotations(
    args: &DeployArgs,
    has_certificate: bool,
    existing: &Value,
) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    if let Some(gateway) = args.project.as_ref().map(|one| &one.file.gateway) {
        all.extend(
            gateway
                .annotations
                .iter()
                .map(|(key, value)| ((*key).to_owned(), value.clone())),
        );
        if gateway.https_only && has_certificate {
            all.insert(FORCE_TLS.to_owned(), "true".to_owned());
        }
        // During an upgrade, an earlier node ignores Euston's annotations for authentication, but refuses requests for these.
        if let Some(secret) = all.get(BASIC_AUTH_SECRET).cloned() {
            all.extend([
                (format!("{NGINX}auth-type"), "basic".to_owned()),
                (format!("{NGINX}auth-secret"), secret),
            ]);
        }
        all.extend(
            all.get(AUTH_URL)
                .map(|url| (format!("{NGINX}auth-url"), url.clone())),
        );
    } else if !args.domain.is_empty() {
        let kept = |key: &str| {
            Some((
                key.to_owned(),
                existing["metadata"]["annotations"][key]
                    .as_str()?
                    .to_owned(),
            ))
        };
        all.extend(project_keys(existing).filter_map(kept));
    }
    if !all.is_empty() {
        let keys = Vec::from_iter(all.keys().map(String::as_str)).join(",");
        all.insert(FROM_PROJECT.to_owned(), keys);
    }
    all
}

/// Whether the Service has a node port beside an Ingress with these annotations.
pub(super) fn has_node_port(args: &DeployArgs, annotations: &BTreeMap<String, String>) -> bool {
    args.node_port.is_some() || !PROTECTIONS.iter().any(|key| annotations.contains_key(*key))
}
