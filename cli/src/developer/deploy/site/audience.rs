//! Whether the next release admits clients that the previous one refuses.

use std::collections::BTreeMap;

use anyhow::Context;
use euston_api::release::RELEASE;
use euston_client::errors;
use euston_gateway::annotations::{AUTH_URL, BASIC_AUTH_SECRET, FROM_PROJECT, NGINX, restricts};
use serde_json::Value;

use crate::developer::deploy::cluster::Target;
use crate::developer::deploy::cluster::json::{items, number, text};

/// Annotations that refuse clients.
type Restrictions = BTreeMap<String, String>;

/// The clients of the next release, compared with those of the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Audience {
    /// The next release has all protections of the previous one.
    Same,
    /// It has the declared ones. There are others, which can be removed without a deployment.
    Unknown,
    /// It may lack a declared one.
    Wider,
}

/// A Deployment, and the objects of its namespace that may publish it.
pub(super) struct Routing<'a> {
    deployment: &'a Value,
    services: Vec<Value>,
    ingresses: Vec<Value>,
    routes: Vec<Value>,
}

/// Without the annotations of ingress-nginx that only repeat Euston's for older nodes.
pub(super) fn restrictions(annotations: &Value) -> Restrictions {
    let is_copy = |key: &str, value: &str| match key.strip_prefix(NGINX) {
        Some("auth-type") => annotations[BASIC_AUTH_SECRET].is_string(),
        Some("auth-secret") => annotations[BASIC_AUTH_SECRET] == value,
        Some("auth-url") => annotations[AUTH_URL] == value,
        _ => false,
    };
    let all = annotations.as_object().into_iter().flatten();
    let all = all.map(|(key, value)| (key.clone(), text(value).to_owned()));
    all.filter(|(key, value)| {
        (restricts(key, value) || key.ends_with("-snippet")) && !is_copy(key, value)
    })
    .collect()
}

fn is_subset(some: &Restrictions, all: &Restrictions) -> bool {
    some.iter().all(|(key, value)| all.get(key) == Some(value))
}

/// Whether any reference in a specification has this name.
fn refers_to(spec: &Value, name: &Value) -> bool {
    let fields = spec
        .as_object()
        .into_iter()
        .flat_map(|fields| fields.values());
    spec["name"] == *name
        || fields
            .chain(items(spec))
            .any(|inner| refers_to(inner, name))
}

impl<'a> Routing<'a> {
    pub(super) async fn read(target: &Target, deployment: &'a Value) -> anyhow::Result<Self> {
        let path = format!(
            "/apis/gateway.networking.k8s.io/v1/namespaces/{}/httproutes",
            target.namespace
        );
        let routes = match target
            .client
            .request(http::Request::get(path).body(Vec::new())?)
            .await
        {
            Err(error) if errors::status(&error).is_some_and(|status| status.code == 404) => {
                Value::Null
            }
            routes => routes.context("cannot list HTTPRoute")?,
        };
        Ok(Self {
            deployment,
            services: target.list("Service", "").await?,
            ingresses: target.list("Ingress", "").await?,
            routes: items(&routes["items"]).to_vec(),
        })
    }

    /// The application's own, or null.
    fn ingress(&self) -> &Value {
        let is_own = |one: &&Value| one["metadata"]["name"] == self.deployment["metadata"]["name"];
        self.ingresses.iter().find(is_own).unwrap_or(&Value::Null)
    }

    pub(super) fn domains(&self) -> impl Iterator<Item = &str> {
        items(&self.ingress()["spec"]["rules"])
            .iter()
            .filter_map(|rule| rule["host"].as_str())
    }

    /// `next` is what the next release declares; `None` if it inherits that.
    pub(super) fn audience(&self, next: Option<Restrictions>) -> Audience {
        let is_kept = |declared: &Restrictions| next.is_none_or(|next| is_subset(declared, &next));
        let Some(declared) = self.declared().filter(is_kept) else {
            return Audience::Wider;
        };
        let labels = &self.deployment["spec"]["template"]["metadata"]["labels"];
        let services = Vec::from_iter(self.services.iter().filter(|service| {
            let selector = service["spec"]["selector"].as_object();
            selector.is_some_and(|all| all.iter().all(|(key, value)| labels[key] == *value))
        }));
        let routes = Vec::from_iter(self.ingresses.iter().chain(&self.routes).filter(|route| {
            services
                .iter()
                .any(|service| refers_to(&route["spec"], &service["metadata"]["name"]))
        }));
        let is_published = !routes.is_empty()
            || services
                .iter()
                .any(|service| service["spec"]["type"] == "NodePort");
        let is_declared =
            |route: &&Value| is_subset(&restrictions(&route["metadata"]["annotations"]), &declared);
        match is_published && routes.iter().all(is_declared) {
            true => Audience::Same,
            false => Audience::Unknown,
        }
    }

    /// What the release of the pod template declares, if that is certain.
    fn declared(&self) -> Option<Restrictions> {
        if let Some(release) =
            self.deployment["spec"]["template"]["metadata"]["annotations"][RELEASE].as_str()
        {
            return Some(restrictions(
                &serde_json::from_str::<Value>(release).ok()?["gateway"],
            ));
        }
        let (status, annotations) = (
            &self.deployment["status"],
            &self.ingress()["metadata"]["annotations"],
        );
        let mut declared = restrictions(annotations);
        declared.retain(|key, _| {
            text(&annotations[FROM_PROJECT])
                .split(',')
                .any(|own| own == key)
        });
        // After a failed rollout of 0.3.0, the Ingress does not describe the pods that serve.
        (number(&status["replicas"]) == number(&status["updatedReplicas"])).then_some(declared)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::Audience::{Same, Unknown, Wider};
    use super::*;

    #[test]
    fn assets_stay_only_under_all_their_protections() {
        let (open, other) = (&json!({}), &json!({BASIC_AUTH_SECRET: "other"}));
        let private = &json!({BASIC_AUTH_SECRET: "staff"});
        let written = &json!({
            BASIC_AUTH_SECRET: "staff", FROM_PROJECT: BASIC_AUTH_SECRET,
            format!("{NGINX}auth-type"): "basic", format!("{NGINX}auth-secret"): "staff",
        });
        for (index, (release, replicas, ingress, route, next, expected)) in [
            (Some(open), 2, open, open, Some(private), Same),
            (Some(private), 1, written, open, Some(private), Same),
            (Some(private), 1, written, open, None, Same),
            (Some(private), 1, written, open, Some(other), Wider),
            (Some(private), 2, open, open, Some(open), Wider),
            // A public release failed, and the private one still serves.
            (Some(open), 2, written, open, Some(open), Unknown),
            (Some(open), 1, private, open, None, Unknown),
            (Some(open), 1, open, private, None, Unknown),
            (None, 1, written, open, Some(private), Same),
            (None, 1, written, open, Some(open), Wider),
            (None, 1, private, open, Some(open), Unknown),
            (None, 2, open, open, Some(open), Wider),
        ]
        .into_iter()
        .enumerate()
        {
            let release = release.map(|gateway| json!({"gateway": gateway}).to_string());
            let deployment = &json!({
                "metadata": {"name": "shop"}, "status": {"replicas": replicas, "updatedReplicas": 1},
                "spec": {"template": {"metadata": {"labels": {"app": "shop"}, "annotations": {RELEASE: release}}}},
            });
            let object = |annotations, spec| json!({"metadata": {"name": "shop", "annotations": annotations}, "spec": spec});
            let routing = Routing {
                deployment,
                services: vec![object(open, json!({"selector": {"app": "shop"}}))],
                ingresses: vec![object(
                    ingress,
                    json!({"defaultBackend": {"service": {"name": "shop"}}}),
                )],
                routes: vec![
                    object(
                        route,
                        json!({"rules": [{"backendRefs": [{"name": "shop"}]}]}),
                    ),
                    object(
                        other,
                        json!({"rules": [{"backendRefs": [{"name": "blog"}]}]}),
                    ),
                ],
            };
            assert_eq!(
                routing.audience(next.map(restrictions)),
                expected,
                "case {index}"
            );
        }
    }
}
