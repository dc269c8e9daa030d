//! A revision's spec, and the pod that runs it.

use std::time::Duration;

use k8s_openapi::api::core::v1::{
    Container, ContainerPort, EmptyDirVolumeSource, EnvVar, PodSpec, Volume, VolumeMount,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};

use crate::names::{PROGRESS_DEADLINE, labels};
use crate::probes;
use crate::settings::{SECONDS_MAX, Settings, TIMEOUT_SECONDS};
use crate::values::{Map, Reader};

/// The name of the serving port in a pod.
pub const PORT_NAME: &str = "user-port";
/// The fields of a [`RevisionSpec`] that a pod does not have.
pub const REQUEST_FIELDS: [&str; 4] = [
    "containerConcurrency",
    "timeoutSeconds",
    "responseStartTimeoutSeconds",
    "idleTimeoutSeconds",
];
/// The pod annotation that carries `timeoutSeconds`.
pub const REQUEST_TIMEOUT: &str = "euston.dev/request-timeout-seconds";
/// Variables of every container, with the labels that hold their values. The revision's name needs no label.
pub(crate) const VARIABLES: [(&str, Option<&str>); 3] = [
    ("K_REVISION", None),
    ("K_CONFIGURATION", Some(labels::CONFIGURATION)),
    ("K_SERVICE", Some(labels::SERVICE)),
];
const DEFAULT_PORT: i32 = 8080;
const DEFAULT_PROGRESS_DEADLINE: Duration = Duration::from_secs(600);
const TMP_VOLUME: &str = "knative-tmp";

/// The template of a revision.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
pub struct Template {
    /// The revision's name, labels and annotations.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// The revision's spec.
    #[serde(default)]
    pub spec: RevisionSpec,
}

/// A pod's spec with limits on requests.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RevisionSpec {
    /// Maximum concurrent requests per pod; 0 for no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container_concurrency: Option<i64>,
    /// Time limit of a request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_seconds: Option<i64>,
    /// Time limit until the response starts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_start_timeout_seconds: Option<i64>,
    /// Time limit between two parts of a response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle_timeout_seconds: Option<i64>,
    /// All other fields.
    #[serde(flatten, deserialize_with = "euston_json::embedded")]
    pub pod: PodSpec,
}

impl RevisionSpec {
    /// The request timeout in seconds.
    pub fn timeout(&self) -> i64 {
        let seconds = self.timeout_seconds.filter(|seconds| *seconds > 0);
        seconds.unwrap_or(TIMEOUT_SECONDS.into())
    }

    /// The index of the container that receives requests.
    pub fn serving_container(&self) -> usize {
        let has_port = |container: &Container| container.ports.iter().flatten().next().is_some();
        self.pod.containers.iter().position(has_port).unwrap_or(0)
    }

    /// The name of the serving port, which selects the protocol.
    pub(crate) fn port_name(&self) -> Option<&str> {
        let container = self.pod.containers.get(self.serving_container())?;
        container.ports.as_ref()?.first()?.name.as_deref()
    }

    /// The `appProtocol` of Services that lead to the revision.
    pub fn app_protocol(&self) -> Option<&'static str> {
        (self.port_name() == Some("h2c")).then_some("kubernetes.io/h2c")
    }

    /// Whether every container requests CPU, explicitly or through its limit. Utilization is undefined otherwise.
    pub fn requests_cpu(&self) -> bool {
        let init = self.pod.init_containers.iter().flatten();
        let sidecars = init.filter(|one| one.restart_policy.as_deref() == Some("Always"));
        self.pod.containers.iter().chain(sidecars).all(|container| {
            let resources = container.resources.iter();
            let mut amounts = resources.flat_map(|one| one.requests.iter().chain(&one.limits));
            amounts.any(|amounts| amounts.contains_key("cpu"))
        })
    }

    /// The spec of the pods of the revision with this metadata. Containers and their fields keep their positions.
    pub fn pod_spec(&self, revision: &ObjectMeta) -> PodSpec {
        let mut pod = self.pod.clone();
        name_containers(&mut pod.containers, "user-container");
        if let Some(containers) = &mut pod.init_containers {
            name_containers(containers, "init-container");
        }
        if let Some(container) = pod.containers.get_mut(self.serving_container()) {
            serve(container);
            mount_tmp(container, &mut pod.volumes);
        }
        for container in &mut pod.containers {
            for (name, label) in VARIABLES {
                let value = match label {
                    Some(label) => revision.labels.as_ref().and_then(|all| all.get(label)),
                    None => revision.name.as_ref(),
                };
                set_variable(container, name, value.cloned().unwrap_or_default());
            }
        }
        pod.enable_service_links.get_or_insert(false);
        // A request that starts just before termination gets its whole timeout.
        pod.termination_grace_period_seconds
            .get_or_insert(self.timeout());
        pod
    }
}

/// The time that the first pod of a revision with these annotations may take to become ready.
pub fn progress_deadline(annotations: Option<&Map>, settings: &Settings) -> Duration {
    let own = read_progress_deadline(&mut Reader::new(annotations, "", Default::default()));
    own.or(settings.progress_deadline)
        .unwrap_or(DEFAULT_PROGRESS_DEADLINE)
}

pub(crate) fn read_progress_deadline(keys: &mut Reader<'_>) -> Option<Duration> {
    keys.duration(PROGRESS_DEADLINE, 1..=SECONDS_MAX.into())
}

/// The name of the unnamed container at `index`.
pub(crate) fn numbered(base: &str, index: usize) -> String {
    match index {
        0 => base.to_owned(),
        _ => format!("{base}-{index}"),
    }
}

fn name_containers(containers: &mut [Container], base: &str) {
    for (index, container) in containers.iter_mut().enumerate() {
        if container.name.is_empty() {
            container.name = numbered(base, index);
        }
    }
}

fn serve(container: &mut Container) {
    let ports = container.ports.get_or_insert_default();
    if ports.is_empty() {
        ports.push(ContainerPort::default());
    }
    let port = &mut ports[0];
    if port.container_port == 0 {
        port.container_port = DEFAULT_PORT;
    }
    let name = port.name.replace(PORT_NAME.to_owned());
    let number = port.container_port;
    set_variable(container, "PORT", number.to_string());
    probes::complete(container, number, name.as_deref());
}

/// The runtime contract requires a writable `/tmp`, which a read-only root lacks.
fn mount_tmp(container: &mut Container, volumes: &mut Option<Vec<Volume>>) {
    let context = container.security_context.as_ref();
    let is_read_only = context.is_some_and(|one| one.read_only_root_filesystem == Some(true));
    let mut mounts = container.volume_mounts.iter().flatten();
    if !is_read_only || mounts.any(|mount| mount.mount_path.trim_end_matches('/') == "/tmp") {
        return;
    }
    container
        .volume_mounts
        .get_or_insert_default()
        .push(VolumeMount {
            name: TMP_VOLUME.to_owned(),
            mount_path: "/tmp".to_owned(),
            ..VolumeMount::default()
        });
    volumes.get_or_insert_default().push(Volume {
        name: TMP_VOLUME.to_owned(),
        empty_dir: Some(EmptyDirVolumeSource::default()),
        ..Volume::default()
    });
}

fn set_variable(container: &mut Container, name: &str, value: String) {
    let env = container.env.get_or_insert_default();
    env.retain(|one| one.name != name);
    env.push(EnvVar {
        name: name.to_owned(),
        value: Some(value),
        ..EnvVar::default()
    });
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(spec: Value) -> Value {
        let spec: RevisionSpec = serde_json::from_value(spec).unwrap();
        let labels = json!({(labels::SERVICE): "shop", (labels::CONFIGURATION): "shop"});
        let meta = serde_json::from_value(json!({"name": "shop-00001", "labels": labels})).unwrap();
        serde_json::to_value(spec.pod_spec(&meta)).unwrap()
    }

    #[test]
    fn a_pod_has_the_port_and_variables_of_the_runtime_contract() {
        let plain = pod(json!({"containers": [{"image": "shop:v1"}]}));
        let container = &plain["containers"][0];
        assert_eq!(container["name"], "user-container");
        let ports = json!([{"containerPort": 8080, "name": "user-port"}]);
        assert_eq!(container["ports"], ports);
        assert_eq!(
            container["env"],
            json!([
                {"name": "PORT", "value": "8080"}, {"name": "K_REVISION", "value": "shop-00001"},
                {"name": "K_CONFIGURATION", "value": "shop"}, {"name": "K_SERVICE", "value": "shop"},
            ])
        );
        let web = json!({"image": "shop:v1", "ports": [{"name": "h2c"}], "readinessProbe": {"tcpSocket": {"port": "h2c"}},
            "securityContext": {"readOnlyRootFilesystem": true}});
        let two = pod(json!({"containers": [{"image": "log:v1"}, web]}));
        assert_eq!(two["containers"][0]["ports"], Value::Null);
        let web = &two["containers"][1];
        assert_eq!(web["ports"], ports);
        assert_eq!(web["readinessProbe"]["tcpSocket"]["port"], 8080);
        assert_eq!(web["volumeMounts"][0]["mountPath"], "/tmp");
    }

    #[test]
    fn a_pod_drains_for_the_request_timeout() {
        for (spec, expect) in [
            (json!({}), 300),
            (json!({"timeoutSeconds": 45}), 45),
            (json!({"terminationGracePeriodSeconds": 5}), 5),
        ] {
            assert_eq!(pod(spec)["terminationGracePeriodSeconds"], expect);
        }
    }
}
