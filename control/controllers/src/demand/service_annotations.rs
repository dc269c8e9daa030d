//! Computes the annotations that tell nodes how a Service scales with its requests. No I/O.

use std::collections::BTreeMap;

use euston_api::scaling::{ANSWERED_BY, REQUESTS_AT_ONCE, SCALED_BY};
use euston_api::standby::ADDRESSES;
use euston_knative::template::REQUEST_TIMEOUT;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Service;

use super::{annotation, labels};

/// The annotations for the Services that select a Deployment's pods.
pub(super) struct Marks<'a> {
    labels: Option<&'a BTreeMap<String, String>>,
    values: [(&'static str, Option<&'a str>); 5],
}

impl<'a> Marks<'a> {
    /// `set` is the ReplicaSet for its template, and `standbys` the addresses in its standby grant.
    pub(super) fn of(
        by: &'a str,
        set: Option<&'a str>,
        standbys: Option<&'a str>,
        deployment: &'a Deployment,
    ) -> Self {
        let template = deployment.spec.template.metadata.as_ref();
        let at_once = template.and_then(|meta| annotation(meta, REQUESTS_AT_ONCE));
        Self {
            labels: labels(deployment),
            values: [
                (SCALED_BY, Some(by)),
                (ANSWERED_BY, set),
                (REQUESTS_AT_ONCE, at_once),
                (ADDRESSES, standbys),
                (
                    REQUEST_TIMEOUT,
                    template.and_then(|meta| annotation(meta, REQUEST_TIMEOUT)),
                ),
            ],
        }
    }

    fn set(&self) -> Option<&'a str> {
        let [_, (_, set), ..] = self.values;
        set
    }

    /// Whether the Service selects the Deployment's pods and is proxied.
    pub(super) fn leads(&self, service: &Service) -> bool {
        let (Some(spec), Some(labels)) = (&service.spec, self.labels) else {
            return false;
        };
        let selector = spec.selector.as_ref().filter(|all| !all.is_empty());
        spec.type_.as_deref() != Some("ExternalName")
            && spec.cluster_ip.as_deref() != Some("None")
            && selector.is_some_and(|all| {
                all.iter()
                    .all(|(key, value)| labels.get(key) == Some(value))
            })
    }
}

/// The patch that gives the Service the annotations of the workload `by`, or removes them if
/// `marks` is `None`.
pub(super) fn change<'a>(
    service: &Service,
    by: &str,
    marks: Option<&Marks<'a>>,
) -> Option<BTreeMap<&'static str, Option<&'a str>>> {
    let now = |name: &str| annotation(&service.metadata, name);
    let wanted = match marks {
        // Wait for the ReplicaSet, so that one write sets all annotations.
        Some(marks) if now(SCALED_BY).is_none() && marks.set().is_none() => return None,
        Some(marks) => marks.values,
        None if now(SCALED_BY) == Some(by) => [
            SCALED_BY,
            ANSWERED_BY,
            REQUESTS_AT_ONCE,
            ADDRESSES,
            REQUEST_TIMEOUT,
        ]
        .map(|name| (name, None)),
        None => return None,
    };
    let news = wanted
        .into_iter()
        .filter(|(name, value)| now(name) != *value);
    let news: BTreeMap<_, _> = news.collect();
    (!news.is_empty()).then_some(news)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn deployment() -> Deployment {
        serde_json::from_value(
            json!({"metadata": {}, "spec": {"selector": {}, "template": {"metadata": {
            "labels": {"app": "web", "tier": "front"}, "annotations": {REQUESTS_AT_ONCE: "5"}}}}}),
        )
        .unwrap()
    }

    #[test]
    fn services_that_select_the_pods_lead_to_them() {
        let deployment = deployment();
        for (spec, expect) in [
            (json!({"selector": {"app": "web"}}), true),
            (json!({"selector": {"app": "web", "tier": "front"}}), true),
            (json!({"selector": {"app": "api"}}), false),
            (json!({"selector": {}}), false),
            (json!({}), false),
            (
                json!({"selector": {"app": "web"}, "clusterIP": "None"}),
                false,
            ),
            (
                json!({"selector": {"app": "web"}, "type": "ExternalName"}),
                false,
            ),
        ] {
            let service = serde_json::from_value(json!({"spec": spec})).unwrap();
            let marks = Marks::of("deployment/web", None, None, &deployment);
            assert_eq!(marks.leads(&service), expect, "{spec}");
        }
    }

    #[test]
    fn a_service_is_told_what_it_does_not_say_yet() {
        let deployment = deployment();
        let by = "deployment/web";
        let check = |has: Value, set: Option<&str>, leads: bool, expect: Value| {
            let service = json!({"metadata": {"annotations": has}});
            let service = serde_json::from_value(service).unwrap();
            let marks = Marks::of(by, set, None, &deployment);
            let got = change(&service, by, Some(&marks).filter(|_| leads));
            assert_eq!(json!(got), expect, "{has} {set:?} {leads}");
        };
        let all = json!({SCALED_BY: by, ANSWERED_BY: "web-1", REQUESTS_AT_ONCE: "5"});
        check(json!({}), None, true, json!(null));
        check(json!({}), Some("web-1"), true, all.clone());
        check(all.clone(), Some("web-1"), true, json!(null));
        check(
            all.clone(),
            Some("web-2"),
            true,
            json!({ANSWERED_BY: "web-2"}),
        );
        // A new template, of which there is no ReplicaSet yet.
        check(all.clone(), None, true, json!({ANSWERED_BY: null}));
        let nothing = json!({SCALED_BY: null, ANSWERED_BY: null, REQUESTS_AT_ONCE: null});
        check(all, None, false, nothing);
        // The annotations belong to another workload.
        check(
            json!({SCALED_BY: "deployment/api"}),
            None,
            false,
            json!(null),
        );
        check(json!({REQUESTS_AT_ONCE: "7"}), None, false, json!(null));
    }
}
