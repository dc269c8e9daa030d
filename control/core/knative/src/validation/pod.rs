//! What the API specification and the runtime contract forbid in a revision's spec.

use euston_api::field::{ErrorList, Path};
use k8s_openapi::api::core::v1::{Container, ContainerPort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::probes::names_serving_port;
use crate::settings::Settings;
use crate::template::{REQUEST_FIELDS, RevisionSpec, VARIABLES};

const RESERVED_PATHS: [&str; 3] = ["", "/dev", "/dev/log"];

pub(super) fn validate(
    spec: &RevisionSpec,
    path: &Path,
    settings: &Settings,
    errors: &mut ErrorList,
) {
    let limits = &settings.defaults;
    let values = [
        (
            spec.container_concurrency,
            limits.concurrency_min,
            limits.concurrency_max,
        ),
        (spec.timeout_seconds, 1, limits.timeout_max),
        (spec.response_start_timeout_seconds, 0, limits.timeout_max),
        (spec.idle_timeout_seconds, 0, limits.timeout_max),
    ];
    for (field, (value, min, max)) in REQUEST_FIELDS.into_iter().zip(values) {
        if let Some(value) = value.filter(|n| !(i64::from(min)..=max.into()).contains(n)) {
            errors.invalid(
                path.child(field),
                value,
                format!("must be from {min} to {max}"),
            );
        }
    }
    let pod = &spec.pod;
    let restarts = pod.restart_policy.as_deref().is_none_or(|p| p == "Always");
    let fields = [
        ("hostNetwork", pod.host_network == Some(true)),
        ("hostPID", pod.host_pid == Some(true)),
        ("hostIPC", pod.host_ipc == Some(true)),
        (
            "activeDeadlineSeconds",
            pod.active_deadline_seconds.is_some(),
        ),
        ("restartPolicy", !restarts),
    ];
    forbid(&fields, path, errors);

    let serving = spec.serving_container();
    for (index, container) in pod.containers.iter().enumerate() {
        let path = path.child("containers").index(index);
        any_container(container, index == serving, &path, errors);
        let ports = container.ports.as_deref().unwrap_or_default();
        if ports.len() > usize::from(index == serving) {
            let detail = "only one port is allowed across all containers";
            errors.forbidden(path.child("ports"), detail);
        } else if let Some(port) = ports.first() {
            serving_port(port, &path.child("ports").index(0), errors);
        } else if index == serving && pod.containers.len() > 1 {
            let detail = "one of several containers must have a port";
            errors.required(path.child("ports"), detail);
        }
        if index == serving {
            probe_ports(container, spec.port_name(), &path, errors);
        }
    }
    let init = pod.init_containers.as_deref().unwrap_or_default();
    for (index, container) in init.iter().enumerate() {
        let path = path.child("initContainers").index(index);
        any_container(container, false, &path, errors);
    }
    for (index, volume) in pod.volumes.iter().flatten().enumerate() {
        let containers = pod.containers.iter().chain(init);
        let mut mounts = containers.flat_map(|one| one.volume_mounts.iter().flatten());
        if !mounts.any(|mount| mount.name == volume.name) {
            let path = path.child("volumes").index(index).child("name");
            errors.invalid(path, &volume.name, "is not mounted by any container");
        }
    }
}

fn forbid(fields: &[(&str, bool)], path: &Path, errors: &mut ErrorList) {
    for (field, _) in fields.iter().filter(|(_, is_set)| *is_set) {
        errors.forbidden(path.child(field), "may not be set in a revision");
    }
}

fn any_container(container: &Container, serves: bool, path: &Path, errors: &mut ErrorList) {
    let context = container.security_context.as_ref();
    let fields = [
        ("stdin", container.stdin == Some(true)),
        ("stdinOnce", container.stdin_once == Some(true)),
        ("tty", container.tty == Some(true)),
        (
            "volumeDevices",
            container.volume_devices.iter().any(|all| !all.is_empty()),
        ),
        (
            "securityContext.privileged",
            context.is_some_and(|c| c.privileged == Some(true)),
        ),
        (
            "securityContext.procMount",
            context.is_some_and(|c| c.proc_mount.is_some()),
        ),
    ];
    forbid(&fields, path, errors);
    for (index, variable) in container.env.iter().flatten().enumerate() {
        let name = variable.name.as_str();
        if serves && name == "PORT" || VARIABLES.iter().any(|(known, _)| *known == name) {
            let path = path.child("env").index(index).child("name");
            errors.invalid(path, name, "is a reserved environment variable");
        }
    }
    for (index, mount) in container.volume_mounts.iter().flatten().enumerate() {
        let path = path.child("volumeMounts").index(index);
        forbid(
            &[("mountPropagation", mount.mount_propagation.is_some())],
            &path,
            errors,
        );
        let target = &mount.mount_path;
        if !target.starts_with('/') || RESERVED_PATHS.contains(&target.trim_end_matches('/')) {
            let detail = "must be an absolute path other than /, /dev and /dev/log";
            errors.invalid(path.child("mountPath"), target, detail);
        }
    }
}

fn serving_port(port: &ContainerPort, path: &Path, errors: &mut ErrorList) {
    for (field, value, supported) in [
        ("name", &port.name, &["http1", "h2c"][..]),
        ("protocol", &port.protocol, &["TCP"]),
    ] {
        let value = value.as_deref().unwrap_or_default();
        if !value.is_empty() && !supported.contains(&value) {
            errors.not_supported(path.child(field), value, supported);
        }
    }
    let fields = [
        ("hostPort", port.host_port.is_some_and(|port| port != 0)),
        (
            "hostIP",
            port.host_ip.as_ref().is_some_and(|ip| !ip.is_empty()),
        ),
    ];
    forbid(&fields, path, errors);
}

fn probe_ports(
    container: &Container,
    port_name: Option<&str>,
    path: &Path,
    errors: &mut ErrorList,
) {
    for (field, probe) in [
        ("readinessProbe", &container.readiness_probe),
        ("livenessProbe", &container.liveness_probe),
        ("startupProbe", &container.startup_probe),
    ] {
        let Some(probe) = probe else { continue };
        let http = probe
            .http_get
            .as_ref()
            .map(|get| ("httpGet.port", &get.port));
        let tcp = probe
            .tcp_socket
            .as_ref()
            .map(|tcp| ("tcpSocket.port", &tcp.port));
        for (handler, port) in http.into_iter().chain(tcp) {
            if let IntOrString::String(name) = port
                && !names_serving_port(name, port_name)
            {
                let path = path.child(field).child(handler);
                errors.invalid(path, name, "must be the container's port");
            }
        }
    }
}
