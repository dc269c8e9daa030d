//! Reads probes and life-cycle hooks from a container's spec, with the defaults of the API filled in.

use super::probe::{Check, ProbeSpec};
use k8s_openapi::api::core::v1 as core;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use std::time::Duration;

/// What runs right after a start, or right before a stop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Hook {
    Sleep(Duration),
    /// A request or a command.
    Check(Check),
}

/// A container's probes and lifecycle hooks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Handlers {
    pub(crate) startup: Option<ProbeSpec>,
    pub(crate) liveness: Option<ProbeSpec>,
    pub(crate) readiness: Option<ProbeSpec>,
    pub(crate) post_start: Option<Hook>,
    pub(crate) pre_stop: Option<Hook>,
}

impl Handlers {
    /// # Errors
    /// A message about the first invalid probe or hook.
    pub(crate) fn of(container: &core::Container) -> Result<Self, String> {
        let probe = |probe: &Option<core::Probe>, what: &str| match probe {
            None => Ok(None),
            Some(probe) => read_probe(probe, container)
                .map(Some)
                .map_err(|why| format!("the {what} probe {why}")),
        };
        let lifecycle = container.lifecycle.as_ref();
        let hook = |hook: Option<&core::LifecycleHandler>, what: &str| match hook {
            None => Ok(None),
            Some(hook) => read_hook(hook, container)
                .map(Some)
                .map_err(|why| format!("the {what} hook {why}")),
        };
        Ok(Self {
            startup: probe(&container.startup_probe, "startup")?,
            liveness: probe(&container.liveness_probe, "liveness")?,
            readiness: probe(&container.readiness_probe, "readiness")?,
            post_start: hook(lifecycle.and_then(|l| l.post_start.as_ref()), "postStart")?,
            pre_stop: hook(lifecycle.and_then(|l| l.pre_stop.as_ref()), "preStop")?,
        })
    }
}

fn read_probe(probe: &core::Probe, container: &core::Container) -> Result<ProbeSpec, String> {
    let check = if let Some(get) = &probe.http_get {
        http_check(get, container)?
    } else if let Some(tcp) = &probe.tcp_socket {
        Check::Listening {
            port: port_number(&tcp.port, container)?,
        }
    } else if let Some(exec) = &probe.exec {
        Check::Exec(exec.command.clone().unwrap_or_default())
    } else if let Some(grpc) = &probe.grpc {
        Check::Grpc {
            port: port_number(&IntOrString::Int(grpc.port), container)?,
            service: grpc.service.clone().unwrap_or_default(),
        }
    } else {
        return Err("has none of exec, grpc, httpGet and tcpSocket".into());
    };
    let seconds = |value: Option<i32>, default: u64| {
        Duration::from_secs(value.and_then(|v| u64::try_from(v).ok()).unwrap_or(default))
    };
    let count = |value: Option<i32>, default| {
        value
            .and_then(|v| u32::try_from(v).ok())
            .filter(|v| *v > 0)
            .unwrap_or(default)
    };
    Ok(ProbeSpec {
        check,
        delay: seconds(probe.initial_delay_seconds, 0),
        period: seconds(probe.period_seconds, 10).max(Duration::from_secs(1)),
        timeout: seconds(probe.timeout_seconds, 1).max(Duration::from_secs(1)),
        successes: count(probe.success_threshold, 1),
        failures: count(probe.failure_threshold, 3),
        grace: probe
            .termination_grace_period_seconds
            .and_then(|seconds| u64::try_from(seconds).ok())
            .map(Duration::from_secs),
    })
}

fn read_hook(hook: &core::LifecycleHandler, container: &core::Container) -> Result<Hook, String> {
    if let Some(sleep) = &hook.sleep {
        let seconds = u64::try_from(sleep.seconds).unwrap_or(0);
        Ok(Hook::Sleep(Duration::from_secs(seconds)))
    } else if let Some(get) = &hook.http_get {
        Ok(Hook::Check(http_check(get, container)?))
    } else if let Some(exec) = &hook.exec {
        let command = exec.command.clone().unwrap_or_default();
        Ok(Hook::Check(Check::Exec(command)))
    } else {
        // Kubernetes accepts `tcpSocket` here, and fails when the hook runs.
        Err("uses tcpSocket, which has no meaning for a hook; use exec, httpGet or sleep".into())
    }
}

fn http_check(get: &core::HTTPGetAction, container: &core::Container) -> Result<Check, String> {
    let path = get.path.as_deref().unwrap_or("/");
    Ok(Check::Http {
        scheme: match get.scheme.as_deref() {
            Some("HTTPS") => "https",
            _ => "http",
        },
        port: port_number(&get.port, container)?,
        path: if path.starts_with('/') {
            path.to_owned()
        } else {
            format!("/{path}")
        },
        host: get.host.clone().filter(|host| !host.is_empty()),
        headers: get
            .http_headers
            .iter()
            .flatten()
            .map(|header| (header.name.clone(), header.value.clone()))
            .collect(),
    })
}

fn port_number(port: &IntOrString, container: &core::Container) -> Result<u16, String> {
    match port {
        IntOrString::Int(number) => {
            u16::try_from(*number).map_err(|_| format!("specifies the invalid port {number}"))
        }
        IntOrString::String(name) => container
            .ports
            .iter()
            .flatten()
            .find(|port| port.name.as_deref() == Some(name))
            .and_then(|port| u16::try_from(port.container_port).ok())
            .ok_or_else(|| {
                format!("specifies the port {name:?}, which the container does not declare")
            }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn read(container: Value) -> Result<Handlers, String> {
        let mut container = container;
        container["name"] = json!("c");
        Handlers::of(&serde_json::from_value(container).unwrap())
    }

    #[test]
    fn every_kind_of_probe_is_read() {
        for (probe, expect) in [
            (
                json!({"exec": {"command": ["cat", "/tmp/health"]}}),
                Check::Exec(vec!["cat".into(), "/tmp/health".into()]),
            ),
            (
                json!({"grpc": {"port": 50051, "service": "cookies"}}),
                Check::Grpc {
                    port: 50051,
                    service: "cookies".into(),
                },
            ),
            (
                json!({"tcpSocket": {"port": "web"}}),
                Check::Listening { port: 8080 },
            ),
            (
                json!({"httpGet": {"port": 1, "scheme": "HTTPS", "path": "ok"}}),
                Check::Http {
                    scheme: "https",
                    port: 1,
                    path: "/ok".into(),
                    host: None,
                    headers: Vec::new(),
                },
            ),
        ] {
            let read = read(json!({
                "ports": [{"name": "web", "containerPort": 8080}],
                "livenessProbe": probe,
            }));
            assert_eq!(read.unwrap().liveness.unwrap().check, expect);
        }
    }

    #[test]
    fn numbers_have_the_defaults_of_the_api() {
        let read = read(json!({
            "readinessProbe": {"exec": {}},
            "livenessProbe": {"exec": {}, "initialDelaySeconds": 3, "periodSeconds": 4, "timeoutSeconds": 5,
                "failureThreshold": 6, "terminationGracePeriodSeconds": 7},
        }))
        .unwrap();
        let numbers = |probe: ProbeSpec| {
            (
                [probe.delay, probe.period, probe.timeout].map(|time| time.as_secs()),
                (probe.successes, probe.failures),
                probe.grace.map(|grace| grace.as_secs()),
            )
        };
        assert_eq!(numbers(read.readiness.unwrap()), ([0, 10, 1], (1, 3), None));
        assert_eq!(
            numbers(read.liveness.unwrap()),
            ([3, 4, 5], (1, 6), Some(7))
        );
    }

    #[test]
    fn what_cannot_be_asked_is_named() {
        for (container, expect) in [
            (
                json!({"livenessProbe": {"httpGet": {"port": "web"}}}),
                "the liveness probe specifies the port \"web\", which the container does not declare",
            ),
            (
                json!({"startupProbe": {"grpc": {"port": 70000}}}),
                "the startup probe specifies the invalid port 70000",
            ),
            (
                json!({"lifecycle": {"preStop": {"tcpSocket": {"port": 1}}}}),
                "the preStop hook uses tcpSocket, which has no meaning for a hook; use exec, httpGet or sleep",
            ),
        ] {
            assert_eq!(read(container).unwrap_err(), expect);
        }
    }
}
