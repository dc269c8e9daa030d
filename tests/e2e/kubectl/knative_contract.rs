//! Knative Serving's API specification and runtime contract, through stock kubectl.

use std::time::Instant;

use euston_tests::wait::PATIENCE;
use serde_json::{Value, json};

use super::knative::{answers, ask};
use super::{Kubectl, at_hand};
use crate::cluster::{Cluster, guest};

struct Session {
    cluster: Cluster,
    kubectl: Kubectl,
}

/// `None` if kubectl is missing, which `at_hand` has reported.
fn session() -> Option<Session> {
    let kubectl = at_hand().pop()?;
    let cluster = Cluster::start(&[]);
    cluster.push_guests(&["hello"]);
    Some(Session { cluster, kubectl })
}

impl Session {
    fn expect(&self, line: &str, input: &str, wanted: (bool, &str)) {
        self.kubectl
            .expect(&self.cluster, "default", line, input, wanted);
    }

    fn apply(&self, object: &Value, wanted: (bool, &str)) {
        self.expect("apply -f -", &object.to_string(), wanted);
    }

    /// Applies a Service, waits until it is ready, and returns its URL.
    fn deploy(&self, service: &Value) -> String {
        self.apply(service, (true, ""));
        let name = format!("ksvc/{}", service["metadata"]["name"].as_str().unwrap());
        let generation = self.get(&name, "{.metadata.generation}");
        let state =
            "{.status.observedGeneration}={.status.conditions[?(@.type==\"Ready\")].status}";
        self.shows(&name, state, &format!("{generation}=True"));
        self.get(&name, "{.status.url}")
    }

    fn get(&self, objects: &str, path: &str) -> String {
        let line = format!("get {objects} -o jsonpath={path}");
        let (success, text) = self.kubectl.run(&self.cluster, "default", &line, "");
        assert!(success, "{line}: {text}");
        text
    }

    /// Waits until the value at `path` is exactly `value`.
    fn shows(&self, objects: &str, path: &str, value: &str) {
        let line = format!("get {objects} -o jsonpath=<{path}>");
        self.expect(&line, "", (true, &format!("<{value}>")));
    }

    fn configure(&self, name: &str, data: Value, wanted: (bool, &str)) {
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data});
        let input = map.to_string();
        self.kubectl.expect(
            &self.cluster,
            "knative-serving",
            "apply -f -",
            &input,
            wanted,
        );
    }

    fn push(&self, file: &str, image: &str) {
        let pushed = self.cluster.push(&guest(file), image);
        assert!(pushed.status.success(), "{pushed:?}");
    }
}

/// A Service whose container has `fields`, and the image `hello:v1` unless they name another.
fn service(name: &str, template_metadata: Value, mut fields: Value) -> Value {
    fields
        .as_object_mut()
        .unwrap()
        .entry("image")
        .or_insert("hello:v1".into());
    json!({"apiVersion": "serving.knative.dev/v1", "kind": "Service", "metadata": {"name": name},
        "spec": {"template": {"metadata": template_metadata, "spec": {"containers": [fields]}}}})
}

fn scaling(pairs: &[(&str, &str)]) -> Value {
    let pairs = pairs
        .iter()
        .map(|(key, value)| (format!("autoscaling.knative.dev/{key}"), json!(value)));
    json!({"annotations": Value::Object(pairs.collect())})
}

#[test]
fn a_rollback_runs_the_old_code_after_its_tag_has_moved() {
    let Some(session) = session() else { return };
    let line = "config view -o jsonpath={.clusters[0].cluster.server}";
    let (_, server) = session.kubectl.run(&session.cluster, "default", line, "");
    // A node resolves a name with a host, and the controller one without.
    let host = format!("{}/", server.trim_start_matches("https://"));
    for (name, host) in [("local", ""), ("remote", &host)] {
        let tag = format!("{name}:stable");
        let version = |label: &str| {
            let fields = json!({"image": format!("{host}{tag}"), "imagePullPolicy": "Always"});
            service(name, json!({"labels": {"version": label}}), fields)
        };
        session.apply(&version("one"), (true, "created"));
        let reason = "{.status.conditions[?(@.type==\"Ready\")].reason}";
        session.shows(&format!("ksvc/{name}"), reason, "RevisionFailed");
        session.push("hello.wasm", &tag);
        let url = session.deploy(&version("one"));
        answers(&url, "Hello, world!");

        session.push("backend.wasm", &tag);
        session.deploy(&version("two"));
        let digest = |n| {
            let revision = format!("revision/{name}-0000{n}");
            session.get(&revision, "{.status.containerStatuses[0].imageDigest}")
        };
        assert!(
            digest(1).starts_with(&format!("{host}{name}@sha256:")),
            "{}",
            digest(1)
        );
        assert_ne!(digest(1), digest(2));

        let pods = format!("pods -l serving.knative.dev/revision={name}-00001");
        session.expect(&format!("delete {pods}"), "", (true, ""));
        let mut rollback = version("two");
        rollback["spec"]["traffic"] =
            json!([{"revisionName": format!("{name}-00001"), "percent": 100}]);
        session.deploy(&rollback);
        answers(&url, "Hello, world!");
        session.shows(&pods, "{.items[*].spec.containers[0].image}", &digest(1));
    }
}

#[test]
fn invalid_objects_are_rejected_with_their_fields() {
    let Some(session) = session() else { return };
    let of = |fields| service("shop", json!({}), fields);
    for (object, message) in [
        (
            service("shop", scaling(&[("max-scale", "five")]), json!({})),
            "max-scale]: Invalid value: \"five\"",
        ),
        (service("shop.v2", json!({}), json!({})), "metadata.name"),
        (
            of(json!({"ports": [{"containerPort": "80"}]})),
            "spec.template.spec.containers[0].ports[0].containerPort",
        ),
        (
            of(json!({"enw": []})),
            "spec.template.spec.containers[0].enw: Forbidden: unknown field",
        ),
        (of(json!({"image": "Not An Image"})), "containers[0].image"),
        (
            of(json!({"volumeMounts": [{"name": "a", "mountPath": "/a"}]})),
            "spec.template.spec.containers[0].volumeMounts[0].name: Not found",
        ),
    ] {
        session.apply(&object, (false, message));
    }
    let misspelt = service("shop", scaling(&[("max-scal", "5")]), json!({}));
    session.apply(&misspelt, (true, "max-scal]: has no effect"));
    session.deploy(&misspelt);
    session.apply(&misspelt, (true, "unchanged"));

    let patch = "patch revision shop-00001 --type=merge -p {\"spec\":{\"timeoutSeconds\":5}}";
    session.expect(patch, "", (false, "immutable"));
    let annotate = "annotate revision shop-00001 serving.knative.dev/no-gc=true";
    session.expect(annotate, "", (true, "annotated"));
    let revision = json!({"apiVersion": "serving.knative.dev/v1", "kind": "Revision", "metadata": {"name": "own"},
        "spec": {"containers": [{"image": "hello:v1"}]}});
    session.apply(&revision, (false, "Forbidden"));
}

#[test]
fn labels_and_long_names_are_kept_apart() {
    let Some(session) = session() else { return };
    for last in ["a", "b"] {
        let name = format!("{}{last}", "x".repeat(62));
        let fields = json!({"env": [{"name": "NAME", "value": last}]});
        let mut long = service(&name, json!({"labels": {"app": last}}), fields);
        long["spec"]["template"]["spec"]["timeoutSeconds"] = 45.into();
        long["spec"]["traffic"] =
            json!([{"latestRevision": true, "percent": 100, "tag": "canary"}]);
        long["metadata"]["labels"] = json!({"team": "red"});
        answers(&session.deploy(&long), &format!("Hello, {last}!"));
        let tagged = session.get(&format!("ksvc/{name}"), "{.status.traffic[0].url}");
        answers(&tagged, &format!("Hello, {last}!"));
        let grace = "{.items[0].spec.terminationGracePeriodSeconds}";
        session.shows(&format!("pods -l app={last}"), grace, "45");

        session.shows(&format!("rt/{name}"), "{.metadata.labels.team}", "red");
        session.expect(&format!("label ksvc {name} team-"), "", (true, "unlabeled"));
        session.shows(&format!("rt/{name}"), "{.metadata.labels.team}", "");
    }

    // The host of a Route never leads to a Service of another owner.
    session.expect(
        "create service clusterip taken --tcp=80",
        "",
        (true, "created"),
    );
    let h2c = json!({"ports": [{"name": "h2c"}]});
    session.apply(&service("taken", json!({}), h2c), (true, "created"));
    let reason = "{.status.conditions[?(@.type==\"Ready\")].reason}";
    session.shows("ksvc/taken", reason, "NotOwned");
    session.expect("get ingress taken", "", (false, "NotFound"));
    session.expect("delete service taken", "", (true, "deleted"));
    for name in ["service/taken", "service/taken-00001"] {
        session.shows(name, "{.spec.ports[0].appProtocol}", "kubernetes.io/h2c");
    }
}

#[test]
fn the_config_maps_set_defaults_and_scaling() {
    let Some(session) = session() else { return };
    session.expect("create namespace knative-serving", "", (true, "created"));
    session.configure(
        "config-autoscaler",
        json!({"max-scale": "five"}),
        (false, "data[max-scale]"),
    );
    session.configure(
        "config-gc",
        json!({"min-non-active-revisions": "1"}),
        (true, "has no effect"),
    );
    session.configure(
        "config-autoscaler",
        json!({"stable-window": "2s"}),
        (true, "created"),
    );
    let defaults = json!({"revision-timeout-seconds": "20", "revision-memory-limit": "96Mi"});
    session.configure("config-defaults", defaults, (true, "created"));
    session.deploy(&service("shop", json!({}), json!({})));
    let values = "{.spec.timeoutSeconds},{.spec.containers[0].resources.limits.memory}";
    session.shows("revision/shop-00001", values, "20,96Mi");
    session.shows("revision/shop-00001", "{.status.desiredReplicas}", "0");
    session.configure(
        "config-autoscaler",
        json!({"min-scale": "2"}),
        (true, "configured"),
    );
    session.shows("revision/shop-00001", "{.status.actualReplicas}", "2");

    // A stored Service that violates a new limit can still be updated, and gets no new revision.
    let limit = json!({"max-revision-timeout-seconds": "10", "revision-cpu-request": "10m"});
    session.configure("config-defaults", limit, (true, "configured"));
    session.expect(
        "label ksvc shop a=b",
        "",
        (true, "timeoutSeconds: Invalid value: 20"),
    );
    session.shows(
        "configuration/shop",
        "{.metadata.labels.a},{.metadata.generation}",
        "b,1",
    );
}

#[test]
fn a_revision_scales_with_its_cpu_usage() {
    let Some(session) = session() else { return };
    let annotations = scaling(&[("metric", "cpu"), ("target", "10"), ("max-scale", "2")]);
    let resources = json!({"resources": {"requests": {"cpu": "10m"}}});
    let url = session.deploy(&service("busy", annotations, resources));
    let end = Instant::now() + PATIENCE;
    while session.get("revision/busy-00001", "{.status.actualReplicas}") != "2" {
        assert!(
            Instant::now() < end,
            "{}",
            session.get("hpa", "{.items[*].status}")
        );
        for _ in 0..50 {
            ask(&url);
        }
    }

    // Without traffic it scales to zero like any other revision.
    let annotate = "annotate revision busy-00001 autoscaling.knative.dev/window=2s";
    session.expect(annotate, "", (true, "annotated"));
    session.deploy(&service("busy", json!({}), json!({})));
    session.shows("revision/busy-00001", "{.status.desiredReplicas}", "0");
    session.shows("hpa", "{.items}", "[]");
}
