//! The domains, protections and node port of a release. No I/O.

use anyhow::ensure;
use euston_gateway::annotations::{AUTH_URL, BASIC_AUTH_SECRET, FORCE_TLS, restricts};
use euston_gateway::policy::service_of_url;
use euston_release::{Exposure, Https, NodePort, Objects};
use serde_json::Value;

use super::Plan;
use crate::developer::deploy::cluster::json::{items, text};
use crate::developer::deploy::settings::Settings;

pub(crate) fn password_secret(settings: &Settings) -> Option<&String> {
    settings.gateway.annotations.get(BASIC_AUTH_SECRET)
}

/// The Service of `auth-url`, if it is in the same namespace.
pub(crate) fn auth_service(settings: &Settings, namespace: &str) -> Option<String> {
    let url = settings.gateway.annotations.get(AUTH_URL)?;
    let service = service_of_url(url, namespace).filter(|to| *to.namespace == *namespace);
    service.map(|to| to.name.to_string())
}

/// # Errors
/// If a setting would have no effect, or clients could bypass authentication.
pub(crate) fn check(settings: &Settings) -> anyhow::Result<()> {
    let annotations = &settings.gateway.annotations;
    ensure!(
        annotations.is_empty() || !settings.domains.is_empty(),
        "the settings in [gateway] apply to domains; add `domains` or --domain, such as app.localhost"
    );
    if [BASIC_AUTH_SECRET, AUTH_URL]
        .iter()
        .any(|key| annotations.contains_key(key))
    {
        ensure!(
            settings.node_port.is_none(),
            "a node port would bypass the authentication in [gateway]; remove `node-port` or --node-port"
        );
        ensure!(
            !settings.public,
            "--public contradicts the authentication in [gateway]; remove it there"
        );
    }
    Ok(())
}

/// Whether the deployment may remove authentication.
pub(crate) fn may_open(settings: &Settings) -> bool {
    settings.public || settings.project.is_some()
}

/// Without a project, the settings of the `present` objects stay.
///
/// # Errors
/// If the flags would bypass or drop their authentication.
pub(crate) fn exposure(
    settings: &Settings,
    plan: &Plan,
    https: Https,
    present: &Objects,
) -> anyhow::Result<Exposure> {
    let (name, live) = (&plan.name, present.exposure());
    let mut wanted = Exposure {
        port: plan.workload.port(),
        protocol: plan.workload.protocol(),
        domains: plan.domains.clone(),
        https,
        ..Exposure::default()
    };
    if settings.project.is_some() {
        let gateway = &settings.gateway;
        let all = gateway.annotations.iter();
        wanted.gateway = all
            .map(|(key, value)| ((*key).to_owned(), value.clone()))
            .collect();
        if gateway.https_only && https != Https::Off {
            wanted
                .gateway
                .insert(FORCE_TLS.to_owned(), "true".to_owned());
        }
    } else if !settings.public && wanted.keep_authentication(&live) {
        ensure!(
            wanted.port.is_some(),
            "{name} has authentication, and this guest has no port; use --port, or --public to remove it"
        );
        ensure!(
            settings.node_port.is_none(),
            "a node port would bypass the authentication of {name}; --public removes that"
        );
        wanted.gateway = live.gateway;
    } else if !wanted.domains.is_empty() {
        wanted.gateway = live.without_authentication().gateway;
    }
    ensure!(
        !present.has_added_restriction() || (settings.node_port.is_none() && !settings.public),
        "the Ingress {name} has a restriction that was added with kubectl, which rules out a node port and --public; \
         remove it with `kubectl annotate ingress {name} KEY-`"
    );
    wanted.node_port = match settings.node_port {
        Some(number) => NodePort::Fixed(number),
        None if wanted.port.is_none() || wanted.is_protected() => NodePort::Closed,
        None => NodePort::Any,
    };
    Ok(wanted)
}

/// Where the `result` differs from what the flags and the project say.
pub(crate) fn warnings(settings: &Settings, plan: &Plan, result: &Exposure) -> Vec<String> {
    let (name, mut all) = (&plan.name, Vec::new());
    let is_own = (settings.gateway.annotations.keys())
        .any(|key| [BASIC_AUTH_SECRET, AUTH_URL].contains(key));
    if result.authenticates() && !is_own {
        let remedy = if may_open(settings) {
            "deploying again"
        } else {
            "--public"
        };
        all.push(format!(
            "{name} keeps its authentication; {remedy} removes it"
        ));
    } else if result.port.is_some() && !result.is_protected() && !result.has_node_port() {
        all.push(format!(
            "{name} has no node port, because its Ingress or Service was restricted with kubectl"
        ));
    }
    if plan.domains.is_empty() && !result.domains.is_empty() {
        all.push(format!(
            "{name} keeps its protected domain {}",
            result.domains.join(", ")
        ));
    }
    all
}

/// For an application with a node port: a warning for each of the namespace's `ingresses` that restricts access to it.
pub(crate) fn bypassed(name: &str, ingresses: &[Value]) -> Vec<String> {
    let is_bypassed = |ingress: &&Value| {
        let mut annotations = ingress["metadata"]["annotations"]
            .as_object()
            .into_iter()
            .flatten();
        let rules = items(&ingress["spec"]["rules"]).iter();
        let mut paths = rules.flat_map(|rule| items(&rule["http"]["paths"]));
        annotations.any(|(key, value)| restricts(key, text(value)))
            && paths.any(|path| path["backend"]["service"]["name"] == name)
    };
    let warning = |ingress: &Value| {
        format!(
            r#"the node port bypasses the Ingress {}; close it with `kubectl patch service {name} -p '{{"spec": {{"type": "ClusterIP"}}}}'`"#,
            text(&ingress["metadata"]["name"])
        )
    };
    ingresses.iter().filter(is_bypassed).map(warning).collect()
}
