use serde_json::json;

use super::*;

/// A valid object with the fields of `more` added at `pointer`.
fn object(kind: &str, pointer: &str, more: Value) -> Value {
    let mut object = json!({"kind": kind, "metadata": {"name": "shop"},
        "spec": {"template": {"metadata": {}, "spec": {"containers": [{"image": "shop:v1"}]}}}});
    let target = object
        .pointer_mut(pointer)
        .unwrap()
        .as_object_mut()
        .unwrap();
    target.extend(more.as_object().unwrap().clone());
    object
}

fn paths(errors: &ErrorList) -> Vec<String> {
    errors.iter().map(|error| error.path.to_string()).collect()
}

const META: &str = "/spec/template/metadata";
const SPEC: &str = "/spec/template/spec";
const CONTAINER: &str = "/spec/template/spec/containers/0";

#[test]
fn each_violation_is_one_error_at_its_field() {
    let traffic = |target: Value| json!({"traffic": [target]});
    let mount = |path: &str| json!({"volumeMounts": [{"name": "a", "mountPath": path}]});
    for (kind, pointer, more, expect) in [
        (
            "Service",
            "/metadata",
            json!({"name": "shop.v2"}),
            "metadata.name",
        ),
        (
            "Configuration",
            "/metadata",
            json!({"name": "x".repeat(64)}),
            "metadata.name",
        ),
        (
            "Service",
            "/metadata",
            json!({"annotations": {"autoscaling.knative.dev/min-scale": "1"}}),
            "min-scale]",
        ),
        (
            "Service",
            "/metadata",
            json!({"annotations": {(ROLLOUT_DURATION): "soon"}}),
            "rollout-duration]",
        ),
        (
            "Service",
            "/metadata",
            json!({"labels": {(labels::VISIBILITY): "private"}}),
            "visibility]",
        ),
        (
            "Service",
            "/metadata",
            json!({"annotations": {(labels::VISIBILITY): "cluster-local"}}),
            "visibility]",
        ),
        (
            "Service",
            "/spec",
            json!({"template": null}),
            "spec.template",
        ),
        (
            "Service",
            "/spec",
            traffic(json!({"configurationName": "a"})),
            "[0].configurationName",
        ),
        (
            "Service",
            "/spec",
            traffic(json!({"latestRevision": false})),
            "[0].latestRevision",
        ),
        (
            "Service",
            "/spec",
            traffic(json!({"latestRevision": true, "revisionName": "a"})),
            "[0].latestRevision",
        ),
        (
            "Service",
            "/spec",
            traffic(json!({"url": "http://a"})),
            "[0].url",
        ),
        (
            "Service",
            "/spec",
            traffic(json!({"tag": "t".repeat(60)})),
            "[0].tag",
        ),
        (
            "Service",
            "/spec",
            json!({"traffic": [{"tag": "a"}, {"tag": "a"}]}),
            "[1].tag",
        ),
        ("Route", "/spec", json!({}), "spec.traffic"),
        ("Route", "/spec", traffic(json!({})), "spec.traffic[0]"),
        (
            "Route",
            "/spec",
            traffic(json!({"revisionName": "a", "configurationName": "a"})),
            "configurationName",
        ),
        (
            "Service",
            META,
            json!({"name": "blue"}),
            "template.metadata.name",
        ),
        (
            "Service",
            META,
            json!({"labels": {"a": "not valid"}}),
            "template.metadata.labels",
        ),
        (
            "Service",
            META,
            json!({"labels": {(labels::REVISION): "a"}}),
            "revision]",
        ),
        (
            "Service",
            META,
            json!({"annotations": {"autoscaling.knative.dev/max-scale": "five"}}),
            "max-scale]",
        ),
        (
            "Service",
            META,
            json!({"annotations": {"autoscaling.knative.dev/max-scale": 5}}),
            "spec.template",
        ),
        (
            "Service",
            META,
            json!({"annotations": {(PROGRESS_DEADLINE): "0s"}}),
            "progress-deadline]",
        ),
        (
            "Service",
            SPEC,
            json!({"containerConcurrency": 1001}),
            "containerConcurrency",
        ),
        (
            "Service",
            SPEC,
            json!({"idleTimeoutSeconds": -1}),
            "idleTimeoutSeconds",
        ),
        ("Service", SPEC, json!({"hostPID": true}), "hostPID"),
        (
            "Service",
            SPEC,
            json!({"volumes": [{"name": "a"}]}),
            "volumes[0].name",
        ),
        (
            "Service",
            SPEC,
            json!({"containers": [{"image": "a"}, {"image": "b"}]}),
            "containers[0].ports",
        ),
        (
            "Service",
            CONTAINER,
            json!({"ports": [{"containerPort": 1}, {"containerPort": 2}]}),
            "ports",
        ),
        (
            "Service",
            CONTAINER,
            json!({"ports": [{"name": "web"}]}),
            "ports[0].name",
        ),
        (
            "Service",
            CONTAINER,
            json!({"ports": [{"protocol": "UDP"}]}),
            "ports[0].protocol",
        ),
        (
            "Service",
            CONTAINER,
            json!({"ports": [{"hostPort": 80}]}),
            "ports[0].hostPort",
        ),
        (
            "Service",
            CONTAINER,
            json!({"env": [{"name": "PORT"}]}),
            "env[0].name",
        ),
        (
            "Service",
            CONTAINER,
            json!({"readinessProbe": {"httpGet": {"port": "admin"}}}),
            "httpGet.port",
        ),
        ("Service", CONTAINER, mount("/dev/"), "mountPath"),
        ("Service", CONTAINER, mount("data"), "mountPath"),
    ] {
        let report = validate(&object(kind, pointer, more.clone()), &Settings::default());
        let paths = paths(&report.errors);
        assert!(
            paths.len() == 1 && paths[0].ends_with(expect),
            "{more}: {paths:?}"
        );
    }
}

#[test]
fn only_settings_without_effect_cause_a_warning() {
    for (pointer, key, warns) in [
        ("/metadata", "serving.knative.dev/creator", false),
        ("/metadata", "networking.knative.dev/ingress-class", true),
        ("/metadata", NO_GC, true),
        (META, NO_GC, false),
        (META, "client.knative.dev/user-image", false),
        (META, "autoscaling.knative.dev/max-scal", true),
        (META, "autoscaling.knative.dev/target-burst-capacity", true),
        (
            META,
            "queue.sidecar.serving.knative.dev/resource-percentage",
            true,
        ),
        (META, REQUEST_TIMEOUT, true),
    ] {
        let object = object("Service", pointer, json!({"annotations": {key: "1"}}));
        let report = validate(&object, &Settings::default());
        assert!(report.errors.is_empty(), "{report:?}");
        assert_eq!(report.warnings.len(), usize::from(warns), "{key}");
    }
}

#[test]
fn a_revision_and_a_named_template_cannot_change() {
    let revision = |pointer, more| object("Revision", pointer, more);
    let old = revision("/spec", json!({}));
    let check = |new: Value, old: &Value| paths(&validate_update(&new, old));
    assert_eq!(
        check(revision("/spec", json!({"timeoutSeconds": 1})), &old),
        ["spec"]
    );
    assert_eq!(
        check(revision("/metadata", json!({"labels": {"a": "b"}})), &old),
        [""; 0]
    );
    let relabelled = revision("/metadata", json!({"labels": {(labels::GENERATION): "9"}}));
    assert_eq!(check(relabelled, &old).len(), 1);

    let named = |name, team| {
        object(
            "Service",
            META,
            json!({"name": name, "labels": {"team": team}}),
        )
    };
    let old = named("shop-a", "red");
    assert_eq!(
        check(named("shop-a", "blue"), &old),
        ["spec.template.metadata.name"]
    );
    assert_eq!(check(named("shop-b", "blue"), &old), [""; 0]);
}
