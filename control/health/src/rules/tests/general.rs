//! The general rules, and the relations between problems.

use super::*;
use crate::facts::Webhook;

const JOB: &str = "batch/Job";
const WIDGET: &str = "example.com/Widget";

pub(super) fn ago(seconds: i64) -> Timestamp {
    NOW.parse::<Timestamp>().unwrap() - jiff::SignedDuration::from_secs(seconds)
}

fn since(name: &str, status: &str, age: i64) -> Value {
    json!({"status": {"conditions": [{"type": name, "status": status, "lastTransitionTime": ago(age)}]}})
}

fn deleted(age: i64) -> Value {
    json!({"metadata": {"deletionTimestamp": ago(age), "finalizers": ["example.com/keep"]}, "spec": {"nodeName": "w2"}})
}

fn all_reasons(facts: &Facts) -> String {
    reasons(&survey(facts, None).problems)
}

impl Facts {
    fn any(&mut self, kind: &str, mut object: Value) -> &mut Candidate {
        let (group, kind) = kind.split_once('/').unwrap_or(("", kind));
        object["metadata"]["namespace"] = json!("team");
        object["metadata"]["name"] = json!(format!("o{}", self.candidates.len()));
        self.candidates.push(Candidate {
            kind: kind.into(),
            group: group.into(),
            resource: kind.to_lowercase() + "s",
            object: euston_json::from_value(&object).unwrap(),
            ..Candidate::default()
        });
        self.candidates.last_mut().unwrap()
    }

    fn report(&mut self, report: &Value) {
        for node in &mut self.nodes {
            node.report = Some(Ok(euston_json::from_value(report).unwrap()));
        }
    }

    fn gateway_fails(&mut self, errors: u64, cause: &str) -> &mut Self {
        let subject = Subject::new("team", "Ingress", "web");
        self.report(&json!({"routes": [{"subject": subject, "requests": 100, "errors": errors, "cause": cause}]}));
        self
    }

    fn unserved(&mut self, age: i64, addresses: &Value) {
        let ingress = json!({"metadata": {"namespace": "team", "name": "web", "creationTimestamp": ago(age)},
            "spec": {"ingressClassName": "typo"}, "status": {"loadBalancer": {"ingress": addresses}}});
        self.objects
            .routing
            .other_ingresses
            .push(euston_json::from_value(&ingress).unwrap());
    }

    fn detached_route(&mut self) {
        let route = json!({"spec": {"parentRefs": [{"kind": "Gateway", "name": "gone"}], "rules": [{}]}, "metadata":
            {"namespace": "team", "name": "r", "creationTimestamp": EARLIER, "annotations": {"euston.dev/basic-auth-secret": "a"}}});
        self.objects
            .routing
            .http
            .push(euston_json::from_value(&route).unwrap());
        self.add("HTTPRoute", "r", route);
    }

    fn webhook(&mut self, rejects: bool, matches_nodes: bool) -> &mut Self {
        for server in 2..=3 {
            self.local(server).webhooks.push(Webhook {
                configuration: Subject::new("", "ValidatingWebhookConfiguration", "policy"),
                name: "policy.example.com".into(),
                error: String::new(),
                rejects,
                matches_nodes,
            });
        }
        self
    }

    fn lose_agent(&mut self, age: i64) -> &mut Self {
        self.nodes[1].object.status =
            euston_json::from_value(&since("Ready", "Unknown", age)["status"]).unwrap();
        self
    }
}

impl Candidate {
    /// `first` and `last` are ages, and the reporter's clock is `ahead`.
    fn warn(&mut self, count: i64, [first, last]: [i64; 2], ahead: i64) {
        let event = json!({"metadata": {"creationTimestamp": ago(first)}, "count": count,
            "firstTimestamp": ago(first - ahead), "lastTimestamp": ago(last - ahead)});
        self.warnings.push(euston_json::from_value(&event).unwrap());
    }

    fn of_shop(&mut self) -> &mut Self {
        self.owners.push(Subject::new("team", "Deployment", "shop"));
        self
    }
}

#[test]
fn a_warning_is_reported_once_while_it_recurs_or_its_object_waits() {
    #[rustfmt::skip]
    check(all_reasons, &[
        (|f| f.any(WIDGET, json!({})).warn(5, [50, 10], 0), "WarningRecurring?"),
        (|f| f.any(WIDGET, json!({})).warn(2, [50, 10], 0), ""),
        (|f| f.any(WIDGET, json!({})).warn(9, [10, 0], 0), ""),
        (|f| f.any(WIDGET, json!({})).warn(5, [90, 50], 0), ""),
        (|f| f.any(WIDGET, json!({})).warn(25, [400, 290], 0), "WarningRecurring?"),
        (|f| f.any(WIDGET, json!({})).warn(5, [50, 10], -3600), "WarningRecurring?"),
        (|f| f.any(WIDGET, json!({})).warn(5, [650, 610], 600), ""),
        (|f| f.any(WIDGET, json!({})).warn(5, [50, -3600], 0), ""),
        (|f| f.any("Pod", since("Ready", "True", 5)).warn(5, [50, 10], 0), ""),
        (|f| f.any("Pod", since("Ready", "True", 99)).warn(5, [50, 10], 0), "WarningRecurring?"),
        (|f| f.any(JOB, json!({})).warn(1, [900, 900], 0), "WarningRecurring"),
        (|f| f.any(JOB, json!({})).warn(9, [10, 0], 0), ""),
        (|f| f.any(JOB, json!({"status": {"active": 1}})).warn(5, [50, 0], 0), ""),
        (|f| f.any(JOB, json!({"spec": {"suspend": true}})).warn(5, [50, 0], 0), ""),
        (|f| f.any(JOB, since("Complete", "True", 0)).warn(5, [50, 0], 0), ""),
        (|f| f.any("apps/ReplicaSet", json!({"spec": {"replicas": 0}})).warn(5, [50, 0], 0), ""),
        (|f| (0..1000).for_each(|_| f.any("Pod", json!({})).of_shop().warn(5, [50, 0], 0)), "WarningRecurring?"),
        (|f| { f.pods(&[("s1", "False")], EARLIER); f.any("Pod", json!({})).of_shop().warn(5, [50, 0], 0) }, "Unavailable"),
    ]);
}

#[test]
fn conditions_and_deletions_are_reported_when_they_last() {
    #[rustfmt::skip]
    check(all_reasons, &[
        (|f| _ = f.any(WIDGET, since("Available", "False", 40)), "ConditionUnmet"),
        (|f| _ = f.any(WIDGET, since("Available", "False", 20)), ""),
        (|f| _ = f.any(WIDGET, since("Available", "False", -3600)), ""),
        (|f| _ = f.any(WIDGET, since("Ready", "Unknown", 40)), ""),
        (|f| _ = f.any(WIDGET, since("Ready", "Unknown", 400)), "ConditionUnmet?"),
        (|f| _ = f.any(WIDGET, since("Active", "False", 400)), ""),
        (|f| _ = f.any(WIDGET, json!({"status": {"conditions": [1, {"type": []}]}})), ""),
        (|f| _ = f.any("Pod", since("Ready", "False", 400)), ""),
        (|f| f.any(WIDGET, since("Ready", "False", 400)).is_summarized = true, ""),
        (|f| f.any(WIDGET, since("Ready", "False", 5000)).object.metadata.creation_timestamp = Some(ago(5)), ""),
        (|f| _ = f.any(WIDGET, deleted(70)), "DeletionStuck?"),
        (|f| _ = f.any(WIDGET, deleted(40)), ""),
        (|f| _ = f.any("Pod", deleted(70)), ""),
        (|f| f.any("Namespace", deleted(40)).object.status = condition("NamespaceContentRemaining", "True"), ""),
        (|f| f.any("Namespace", deleted(40)).object.status = condition("NamespaceDeletionDiscoveryFailure", "True"), "DeletionStuck"),
    ]);
}

#[test]
fn a_fault_outside_the_pods_is_reported_once() {
    #[rustfmt::skip]
    check(all_reasons, &[
        (|f| f.gateway_fails(50, "authentication").protect("auth-url", "http://front/"), "RequestsFailing"),
        (|f| f.gateway_fails(2, "ofALaterRelease").protect("auth-url", "http://front/"), "RequestsFailing?"),
        (|f| f.gateway_fails(1, "authentication").protect("auth-url", "http://front/"), ""),
        (|f| f.gateway_fails(50, "authentication").protect("auth-url", "http://gone/"), "PathsClosed"),
        (|f| _ = f.gateway_fails(50, "noBackend"), ""),
        (Facts::detached_route, "PathsClosed"),
        (|f| f.unserved(20, &json!([])), "ClassMissing"),
        (|f| f.unserved(2, &json!([])), ""),
        (|f| f.unserved(20, &json!([{"ip": "192.0.2.1"}])), ""),
        (|f| f.report(&json!({"ports": [{"subject": Subject::new("team", "Service", "front"), "error": ""}]})), "PortUnavailable"),
        (|f| _ = f.webhook(false, true), "WebhookFailing?"),
        (|f| _ = f.webhook(false, true).webhook(true, true).lose_agent(0), "WebhookFailing NodeNotReady"),
        (|f| f.local(2).missing_files.push("ca.key".into()), "FileMissing"),
        (|f| f.local(2).read_only.push("images".into()), "DirectoryReadOnly"),
    ]);
}

#[test]
fn an_effect_has_the_remedy_of_its_cause() {
    let observe = |facts: &Facts| {
        let remedies = String::from_iter(
            survey(facts, None)
                .problems
                .into_iter()
                .map(|one| one.remedy),
        );
        let words = [
            "rollback",
            "restart",
            "that node",
            "policy.example.com",
            "$(",
        ];
        Vec::from_iter(words.into_iter().filter(|word| remedies.contains(word))).join(", ")
    };
    #[rustfmt::skip]
    check(observe, &[
        (|f| f.pods(&[("w1", "False")], EARLIER), "rollback"),
        (|f| { f.lose_agent(99).pods(&[("w1", "False")], EARLIER); f.traffic([9, 9, 0, 0, 1]) }, "restart, that node"),
        (|f| { f.lose_agent(9).pods(&[("s1", "True")], NOW); f.traffic([9, 9, 0, 0, 0]) }, "restart"),
        (|f| { f.lose_agent(99).pods(&[("s1", "True")], NOW); f.traffic([9, 9, 0, 0, 0]) }, "rollback, restart"),
        (|f| f.traffic([100, 10, 0, 0, 1]), "rollback"),
        (|f| f.traffic([100, 10, 9, 0, 1]), ""),
        (|f| _ = f.lose_agent(0).webhook(true, true), "policy.example.com"),
        (|f| _ = f.lose_agent(0).webhook(true, false), "restart"),
        (|f| f.any("Role", deleted(70)).object.metadata.name = "$(id)".into(), ""),
    ]);
}

#[test]
fn a_general_problem_needs_the_right_to_list_its_source() {
    let mut facts = healthy();
    facts.any("Secret", deleted(70));
    facts.any("Pod", json!({})).of_shop().warn(5, [50, 0], 0);
    for (own, denied, application, expect) in [
        ("team", "", None, "WarningRecurring? DeletionStuck?"),
        ("team", "", Some("Deployment/shop"), "WarningRecurring?"),
        ("team", "secrets", None, "WarningRecurring?"),
        ("team", "events", None, "DeletionStuck?"),
        ("other", "", None, ""),
    ] {
        let scope = Scope {
            namespace: None,
            application,
            may_list: &|_, resource, namespace| namespace == own && resource != denied,
        };
        assert_eq!(
            reasons(&scope.report(&survey(&facts, None)).problems),
            expect
        );
    }
}
