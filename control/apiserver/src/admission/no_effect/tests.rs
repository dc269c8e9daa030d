use euston_types::schema::{Shape, types};
use serde_json::{Value, json};

use super::pattern::{Step, matches, split};
use super::*;

#[track_caller]
fn check(group: &str, kind: &str, object: &Value, expect: &[&str]) {
    let namespace = object["metadata"]["namespace"].as_str();
    let found = of_kind(group, kind, namespace, object.to_string().as_bytes(), false);
    let paths: Vec<_> = found.iter().filter_map(|w| w.split(": ").next()).collect();
    assert_eq!(paths, expect, "{found:?}");
}

#[test]
fn a_warning_has_the_path_of_the_setting() {
    let template = json!({"spec": {
        "hostPID": true, "dnsPolicy": "None",
        "containers": [{}, {"readinessProbe": {"tcpSocket": {"host": "db"}}}],
        "initContainers": [{"securityContext": {"runAsUser": 0, "privileged": true}}],
        "volumes": [{"nfs": {"server": "a"}}],
    }});
    let paths = [
        "spec.hostPID",
        "spec.dnsPolicy \"None\"",
        "spec.initContainers[0].securityContext.privileged",
        "spec.containers[1].readinessProbe.tcpSocket.host",
        "spec.volumes[0].nfs",
    ];
    check("", "Pod", &template, &paths);
    let job = json!({"spec": {"template": {"spec": {"hostIPC": true}}}});
    let path = "spec.jobTemplate.spec.template.spec.hostIPC";
    check(
        "batch",
        "CronJob",
        &json!({"spec": {"jobTemplate": job}}),
        &[path],
    );
    let path = "spec.template.spec.hostIPC";
    check("serving.knative.dev", "Service", &job, &[path]);
    let key = "nginx.ingress.kubernetes.io/auth-url";
    let ingress = json!({"metadata": {"annotations": {key: "a", "example.com/a": "b"}}});
    let path = format!("metadata.annotations[{key}]");
    check("networking.k8s.io", "Ingress", &ingress, &[&path]);
    // In two parts, because a check requires documentation for each whole key in the source.
    let unknown = concat!("euston.dev/", "password-secret");
    let annotations =
        json!({unknown: "a", "euston.dev/basic-auth-secret": "a", "euston.dev/force-tls": "true"});
    let (object, group) = (
        json!({"metadata": {"annotations": annotations}}),
        "gateway.networking.k8s.io",
    );
    let [typo, secret, tls] = ["password-secret", "basic-auth-secret", "force-tls"]
        .map(|key| format!("metadata.annotations[euston.dev/{key}]"));
    check(group, "HTTPRoute", &object, &[&typo]);
    check(group, "Gateway", &object, &[&tls, &secret]);
    let label = "node.kubernetes.io/exclude-from-external-load-balancers";
    let node = json!({"metadata": {"labels": {label: ""}}});
    check("", "Node", &node, &[&format!("metadata.labels[{label}]")]);
    let map = json!({"metadata": {"namespace": "kube-system", "name": "coredns"}});
    check("", "ConfigMap", &map, &["metadata.name \"coredns\""]);
}

#[test]
fn an_annotation_on_the_wrong_object_causes_a_warning() {
    let keys = ["euston.dev/http-ports", "euston.dev/delivery-paths"];
    let [ports, paths] = keys.map(|key| format!("metadata.annotations[{key}]"));
    let object = json!({"metadata": {"annotations": {keys[0]: "80", keys[1]: "/"}}});
    check("", "Pod", &object, &[&ports]);
    check("apps", "Deployment", &object, &[&ports, &paths]);
    let set = json!({"spec": {"template": object}});
    check(
        "apps",
        "StatefulSet",
        &set,
        &[&format!("spec.template.{ports}")],
    );
    check("", "Service", &object, &[]);
}

#[test]
fn defaults_and_restrictions_that_are_met_cause_no_warning() {
    let pod = json!({"spec": {
        "hostPID": false, "dnsPolicy": "ClusterFirst", "dnsConfig": {}, "os": {"name": "linux"},
        "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
        "containers": [{
            "securityContext": {"privileged": false, "capabilities": {"drop": ["ALL"]}, "windowsOptions": {"hostProcess": false}},
            "volumeMounts": [{"mountPropagation": "None"}],
        }],
    }});
    check("", "Pod", &pod, &[]);
    let service = json!({"spec": {"loadBalancerIP": "192.0.2.1", "loadBalancerClass": "a/b"}});
    check("", "Service", &service, &[]);
    check(
        "example.com",
        "Pod",
        &json!({"spec": {"hostPID": true}}),
        &[],
    );
    let map = json!({"metadata": {"namespace": "default", "name": "coredns"}});
    check("", "ConfigMap", &map, &[]);
}

#[test]
fn settings_of_load_balancers_have_an_effect_in_a_cloud() {
    let service = br#"{"spec": {"loadBalancerIP": "192.0.2.1"}}"#;
    let count = |cloud| of_kind("", "Service", None, service, cloud).len();
    assert_eq!((count(false), count(true)), (1, 0));
}

#[test]
fn only_a_restriction_that_nothing_enforces_causes_a_warning() {
    let annotations =
        json!({SOURCE_RANGES: "10.0.0.0/8", "cloud.google.com/load-balancer-type": "Internal"});
    let service =
        json!({"metadata": {"annotations": annotations}, "spec": {"type": "LoadBalancer"}});
    let found = |cloud| of_kind("", "Service", None, service.to_string().as_bytes(), cloud);
    assert!(matches!(&found(false)[..], [one] if one.contains("gets no load balancer")));
    assert_eq!(found(true), [""; 0]);
}

#[test]
fn the_number_of_warnings_is_bounded() {
    let ports = vec![json!({"protocol": "SCTP"}); 100];
    let service = json!({"spec": {"ports": ports}}).to_string();
    let found = of_kind("", "Service", None, service.as_bytes(), false);
    assert_eq!(found.len(), WARNINGS_MAX);
}

fn exists(shape: Shape, path: &str) -> bool {
    match (split(path), shape) {
        (None, _) => true,
        (Some((Step::Items, rest)), Shape::List(inner))
        | (Some((Step::Key(_), rest)), Shape::Map(inner)) => exists(inner.shape(), rest),
        (Some((Step::Field(name), rest)), Shape::Struct(of)) => {
            let mut fields = types().get(of).fields();
            fields.any(|field| matches(name, field.name()) && exists(field.shape(), rest))
        }
        _ => false,
    }
}

#[test]
fn every_pattern_names_a_field_of_the_api() {
    let shape = |group, kind| Shape::Struct(types().lookup_gvk(group, "v1", kind).unwrap());
    for section in SECTIONS {
        // Custom resources have no built-in types.
        let kinds = || {
            section
                .kinds
                .iter()
                .filter(|(group, ..)| !group.contains("knative") && *group != GATEWAY_API)
        };
        for (group, kind, root) in kinds() {
            assert!(exists(shape(group, kind), root), "{kind} {root}");
        }
        for setting in section.rows.iter().flat_map(|(settings, _)| *settings) {
            let path = setting.split(": ").next().unwrap();
            let known = kinds().any(|(g, k, root)| exists(shape(g, k), &format!("{root}.{path}")));
            assert!(known || kinds().next().is_none(), "{setting}");
        }
    }
}

#[test]
fn the_limits_page_has_the_same_table() {
    let page = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../docs/reference/no-effect.md"
    );
    let page = std::fs::read_to_string(page).unwrap();
    let lines = page.lines();
    let lines = lines.skip_while(|line| *line != "| Object | Setting | Reason |");
    let mut documented = lines.skip(2).take_while(|line| !line.is_empty());
    for section in SECTIONS {
        for (settings, reason) in section.rows {
            let row = documented.next().unwrap_or_default();
            let tail = format!(" | `{}` | {reason} |", settings.join("`, `"));
            let head = format!("| {}", section.kinds[0].1);
            assert!(
                row.starts_with(&head) && row.ends_with(&tail),
                "{head}{tail}"
            );
        }
    }
    for (_, kinds, reason) in UNUSED_KINDS {
        let row = format!("| {} | the whole object | {reason} |", kinds.join(", "));
        assert_eq!(documented.next(), Some(row.as_str()));
    }
    assert_eq!(documented.next(), None);
}
