//! Names what a deployment removes. No I/O.

use std::collections::BTreeSet;

use euston_release::commands::{NAMED_WORKERS, STARTED, Worker};
use euston_release::{HTTP_PORTS, Objects, RELEASE, REQUEST};
use euston_spin::{ENV_LISTEN_ADDR, RUNTIME_CONFIG_PATH};
use serde_json::Value;

use crate::developer::deploy::cluster::json::{items, text};

const GRACE_PERIOD: &str = "terminationGracePeriodSeconds";
/// Fields that are named by their entries, or by their effects.
const LISTED: [&str; 8] = [
    STARTED,
    NAMED_WORKERS,
    RELEASE,
    REQUEST,
    "env",
    "envFrom",
    "volumeMounts",
    "volumes",
];

/// What the workload `before` has and `after` lacks. Both come from the API server, so they have the same defaults.
pub(crate) fn of_workload(before: &Value, after: &Value) -> Vec<String> {
    let kept = settings(after);
    let gone = settings(before).into_iter();
    let gone = gone.filter(|(key, _)| kept.iter().all(|(other, _)| other != key));
    let mut removed = Vec::from_iter(gone.map(|(_, description)| description));
    if before["kind"] == after["kind"] {
        let annotations = |object: &Value| object["metadata"]["annotations"].clone();
        missing(
            "annotation ",
            &annotations(before),
            &annotations(after),
            &mut removed,
        );
        let (before, after) = (&before["spec"]["template"], &after["spec"]["template"]);
        missing(
            "annotation ",
            &annotations(before),
            &annotations(after),
            &mut removed,
        );
        let (before, after) = (&before["spec"], &after["spec"]);
        missing("field ", before, after, &mut removed);
        // The API server replaces a removed one with its default.
        if after[GRACE_PERIOD] == 30 && before[GRACE_PERIOD] != 30 {
            removed.push(format!("grace period of {} s", before[GRACE_PERIOD]));
        }
        let after = &after["containers"][0];
        let mut containers = items(&before["containers"]).iter();
        if let Some(before) = containers.find(|one| one["name"] == after["name"]) {
            missing("field ", before, after, &mut removed);
        }
    }
    removed
}

/// The hosts, certificates, settings and node port that `before` has and `after` lacks.
pub(crate) fn of_exposure(before: &Objects, after: &Objects) -> Vec<String> {
    let settings = |objects: &Objects| {
        let exposure = objects.exposure();
        let hosts = exposure.domains.iter().map(|host| format!("domain {host}"));
        let tls = items(&objects.ingress["spec"]["tls"]).iter();
        let tls = tls.map(|tls| format!("use of the certificate {}", text(&tls["secretName"])));
        let own = exposure
            .gateway
            .keys()
            .map(|key| format!("annotation {key}"));
        let protocol = exposure
            .protocol
            .map(|_| format!("annotation {HTTP_PORTS}"));
        BTreeSet::from_iter(hosts.chain(tls).chain(own).chain(protocol))
    };
    let mut removed = Vec::from_iter(&settings(before) - &settings(after));
    let closed = before.node_port().filter(|_| after.node_port().is_none());
    removed.extend(closed.map(|port| format!("node port {port}")));
    removed
}

fn missing(prefix: &str, before: &Value, after: &Value, found: &mut Vec<String>) {
    for (key, value) in before.as_object().into_iter().flatten() {
        if LISTED.contains(&key.as_str()) {
            continue;
        }
        match after.get(key) {
            Some(after) => missing(&format!("{prefix}{key}."), value, after, found),
            None => found.push(format!("{prefix}{key}")),
        }
    }
}

/// The workers, containers, variables and mounts: what identifies each, and its description.
fn settings(workload: &Value) -> Vec<(String, String)> {
    let pod = &workload["spec"]["template"]["spec"];
    let workers = Worker::all(&workload["spec"]["template"]).unwrap_or_default();
    let mut all = Vec::from_iter(workers.iter().map(|one| {
        (
            format!("worker/{}", one.name),
            format!("worker {}", one.name),
        )
    }));
    for container in items(&pod["containers"]) {
        let owner = text(&container["name"]);
        all.push((owner.to_owned(), format!("container {owner}")));
        let mut add = |key: &str, description| all.push((format!("{owner} {key}"), description));
        for variable in items(&container["env"]) {
            let name = text(&variable["name"]);
            // `spin.toml` has the name in lower case.
            let shown = name.strip_prefix("SPIN_VARIABLE_");
            let shown = shown.map_or(name.to_owned(), str::to_ascii_lowercase);
            match variable["valueFrom"]["secretKeyRef"].is_object() {
                true => add(name, format!("secret {shown}")),
                false if name == ENV_LISTEN_ADDR => {}
                false => add(name, format!("variable {shown}")),
            }
        }
        for source in items(&container["envFrom"]) {
            let description = match source["secretRef"]["name"].as_str() {
                Some(name) => format!("variables of the Secret {name}"),
                None => {
                    let name = text(&source["configMapRef"]["name"]);
                    format!("variables of the ConfigMap {name}")
                }
            };
            add(&description, description.clone());
        }
        for mount in items(&container["volumeMounts"]) {
            let mut volumes = items(&pod["volumes"]).iter();
            let volume = volumes.find(|volume| volume["name"] == mount["name"]);
            let claim = volume.and_then(|one| one["persistentVolumeClaim"]["claimName"].as_str());
            let description = match text(&mount["mountPath"]) {
                RUNTIME_CONFIG_PATH => "runtime configuration".to_owned(),
                path if volume.is_some_and(|one| one["secret"].is_object())
                    && mount["subPath"].is_string() =>
                {
                    format!("Secret file {path}")
                }
                path => format!("volume {} at {path}", claim.unwrap_or(text(&mount["name"]))),
            };
            add(&description, description.clone());
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn everything_that_is_gone_is_named_and_changed_values_are_not() {
        let workload = |annotations: Value, pod: Value| json!({"kind": "Deployment", "metadata": {"annotations": annotations}, "spec": {"template": {"spec": pod}}});
        let secret = json!({"secretKeyRef": {"name": "s", "key": "k"}});
        let before = workload(
            json!({"euston.dev/scale-to-zero": "9s"}),
            json!({
                "tolerations": [], GRACE_PERIOD: 300,
                "volumes": [{"name": "volume-0", "persistentVolumeClaim": {"claimName": "data"}}],
                "containers": [{"name": "other"}, {
                    "name": "a", "resources": {"limits": {"cpu": "1"}},
                    "env": [
                        {"name": "A", "value": "1"}, {"name": "B", "value": "1"}, {"name": "C", "valueFrom": secret},
                        {"name": "SPIN_VARIABLE_TOKEN", "valueFrom": secret},
                    ],
                    "envFrom": [{"configMapRef": {"name": "more"}}],
                    "volumeMounts": [{"name": "volume-0", "mountPath": "/data"}],
                }],
            }),
        );
        let env = json!([{"name": "B", "value": "2"}, {"name": "C", "value": "2"}]);
        let containers = json!([{"name": "a", "resources": {}, "env": env}]);
        let after = workload(
            Value::Null,
            json!({"containers": containers, GRACE_PERIOD: 30}),
        );
        assert_eq!(
            of_workload(&before, &after),
            [
                "container other",
                "variable A",
                "secret token",
                "variables of the ConfigMap more",
                "volume data at /data",
                "annotation euston.dev/scale-to-zero",
                "field tolerations",
                "grace period of 300 s",
                "field resources.limits",
            ]
        );
        assert_eq!(of_workload(&Value::Null, &after), [""; 0]);
        assert_eq!(of_workload(&before, &before), [""; 0]);
    }
}
