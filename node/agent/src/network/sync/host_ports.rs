//! Forwards ports of the node to its pods (`hostPort`).

use euston_network::{HostPort, ServiceTable};
use k8s_openapi::api::core::v1::Pod;
use std::net::IpAddr;

/// Routes a pod's host ports to it, until its address is released.
pub(crate) fn open(table: &ServiceTable, pod: &Pod, ip: IpAddr) {
    let created = pod.metadata.creation_timestamp.as_ref();
    let created = created.map_or(0, |time| time.0.as_second());
    table.open_host_ports(ip, created, &wanted(pod));
}

fn wanted(pod: &Pod) -> Vec<HostPort> {
    let containers = pod.spec.iter().flat_map(|spec| {
        let others = spec.init_containers.iter().flatten();
        let sidecars = others.filter(|one| one.restart_policy.as_deref() == Some("Always"));
        spec.containers.iter().chain(sidecars)
    });
    let ports = containers.flat_map(|container| container.ports.iter().flatten());
    let ports = ports.filter_map(|port| {
        let number = u16::try_from(port.host_port?).ok()?;
        // The API validates the address. An unspecified one is the same as none.
        let at = port.host_ip.as_deref().and_then(|ip| ip.parse().ok());
        Some(HostPort {
            at: at.filter(|at: &IpAddr| !at.is_unspecified()),
            port: Some(number).filter(|number| *number > 0)?,
            to: u16::try_from(port.container_port).ok()?,
            udp: match port.protocol.as_deref().unwrap_or("TCP") {
                "TCP" => false,
                "UDP" => true,
                _ => return None,
            },
        })
    });
    ports.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_pod_gets_the_ports_that_its_containers_ask_for() {
        let port = |host: i32, ip: &str, protocol: &str| json!({"containerPort": 80, "hostPort": host, "hostIP": ip, "protocol": protocol});
        let ports = json!([{"containerPort": 80}, port(8080, "", "TCP"), port(8080, "127.0.0.2", "UDP"),
            port(8081, "0.0.0.0", "TCP"), port(8082, "", "SCTP")]);
        let container = json!({"name": "a", "ports": ports});
        let once = json!({"name": "b", "ports": [port(9000, "", "TCP")]});
        let beside =
            json!({"name": "c", "restartPolicy": "Always", "ports": [port(9001, "", "TCP")]});
        let spec = json!({"containers": [container], "initContainers": [once, beside]});
        let pod = serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap();
        let found = wanted(&pod).into_iter().map(|port| {
            let at = port.at.map(|at| at.to_string()).unwrap_or_default();
            format!(
                "{at}:{}/{}",
                port.port,
                if port.udp { "udp" } else { "tcp" }
            )
        });
        let found: Vec<_> = found.collect();
        assert_eq!(
            found,
            [":8080/tcp", "127.0.0.2:8080/udp", ":8081/tcp", ":9001/tcp"]
        );
    }
}
