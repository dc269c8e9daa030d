//! Defaults for the probes of the serving container.

use k8s_openapi::api::core::v1::{Container, Probe, TCPSocketAction};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::template::PORT_NAME;

/// Seconds that a container may take until it serves: Knative's default `progress-deadline`.
const START_MAX: i32 = 600;

/// Completes the probes of a container that serves on `port`, which the template calls `port_name`.
///
/// A revision that never serves must not become ready, so a container without a suitable probe is ready when it listens on its
/// port. This is a startup probe, which costs nothing once the pod runs.
pub(crate) fn complete(container: &mut Container, port: i32, port_name: Option<&str>) {
    if container.readiness_probe.is_none() && container.startup_probe.is_none() {
        container.startup_probe = Some(Probe {
            period_seconds: Some(1),
            failure_threshold: Some(START_MAX),
            ..Probe::default()
        });
    }
    let all = [
        &mut container.readiness_probe,
        &mut container.liveness_probe,
        &mut container.startup_probe,
    ];
    for probe in all.into_iter().flatten() {
        fill(probe, port, port_name);
    }
}

/// Whether a probe's port name means the serving port. Knative calls an unnamed port `http`.
pub(crate) fn names_serving_port(name: &str, port_name: Option<&str>) -> bool {
    ["", PORT_NAME, port_name.unwrap_or("http")].contains(&name)
}

fn fill(probe: &mut Probe, port: i32, port_name: Option<&str>) {
    let has_handler = probe.exec.is_some()
        || probe.grpc.is_some()
        || probe.http_get.is_some()
        || probe.tcp_socket.is_some();
    if !has_handler {
        probe.tcp_socket = Some(TCPSocketAction::default());
    }
    let http = probe.http_get.as_mut().map(|get| &mut get.port);
    let tcp = probe.tcp_socket.as_mut().map(|socket| &mut socket.port);
    for named in http.into_iter().chain(tcp) {
        let is_missing = match &*named {
            IntOrString::Int(number) => *number == 0,
            IntOrString::String(name) => names_serving_port(name, port_name),
        };
        if is_missing {
            *named = IntOrString::Int(port);
        }
    }
    if let Some(grpc) = &mut probe.grpc
        && grpc.port == 0
    {
        grpc.port = port;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn a_probe_without_a_port_uses_the_serving_port() {
        let check = |probe: Value, expect: Value| {
            let container = json!({"name": "a", "readinessProbe": probe});
            let mut container = serde_json::from_value(container).unwrap();
            complete(&mut container, 8080, None);
            let got = serde_json::to_value(container.readiness_probe).unwrap();
            assert_eq!(got, expect, "{probe}");
        };
        // As `kubectl get` shows those that Knative filled in.
        check(
            json!({"successThreshold": 1, "tcpSocket": {"port": 0}}),
            json!({"successThreshold": 1, "tcpSocket": {"port": 8080}}),
        );
        check(json!({}), json!({"tcpSocket": {"port": 8080}}));
        check(
            json!({"httpGet": {"path": "/healthz"}}),
            json!({"httpGet": {"path": "/healthz", "port": 8080}}),
        );
        check(json!({"grpc": {}}), json!({"grpc": {"port": 8080}}));
        let whole = json!({"httpGet": {"path": "/", "port": 9090}});
        check(whole.clone(), whole);
        check(Value::Null, Value::Null);
    }

    #[test]
    fn a_container_without_a_probe_is_ready_when_it_listens() {
        let listens =
            json!({"tcpSocket": {"port": 8080}, "periodSeconds": 1, "failureThreshold": 600});
        let own = json!({"httpGet": {"path": "/", "port": 9090}});
        for (container, expect) in [
            (json!({"name": "a"}), listens.clone()),
            (json!({"name": "a", "livenessProbe": own}), listens),
            (json!({"name": "a", "startupProbe": own}), own.clone()),
            (json!({"name": "a", "readinessProbe": own}), Value::Null),
        ] {
            let mut given = serde_json::from_value(container.clone()).unwrap();
            complete(&mut given, 8080, None);
            let got = serde_json::to_value(given.startup_probe).unwrap();
            assert_eq!(got, expect, "{container}");
        }
    }
}
