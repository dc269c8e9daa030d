//! Host ports, each of which only one pod on a node can use.

use k8s_openapi::api::core::v1::PodSpec;

/// A port on the node's own address that a pod asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPort {
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: String,
    /// 1 to 65535.
    pub port: i32,
    /// Empty or `0.0.0.0` means every address of the node.
    pub ip: String,
}

impl HostPort {
    /// The host ports that a pod requests.
    pub fn of_pod(spec: &PodSpec) -> Vec<Self> {
        let on_host = spec.host_network == Some(true);
        let init = spec.init_containers.iter().flatten();
        let ports = init
            .chain(&spec.containers)
            .flat_map(|c| c.ports.iter().flatten());
        ports
            .filter_map(|p| {
                let port = p.host_port.or(on_host.then_some(p.container_port))?;
                (port > 0).then(|| Self {
                    protocol: p.protocol.clone().unwrap_or_else(|| "TCP".to_owned()),
                    port,
                    ip: p.host_ip.clone().unwrap_or_default(),
                })
            })
            .collect()
    }

    /// Whether the two cannot be on one node.
    pub fn conflicts(&self, other: &Self) -> bool {
        let any = |ip: &str| ip.is_empty() || ip == "0.0.0.0";
        self.port == other.port
            && self.protocol == other.protocol
            && (any(&self.ip) || any(&other.ip) || self.ip == other.ip)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn ports_count_on_the_node_only_where_they_are_asked_for_there() {
        for (host_network, port, expect) in [
            (false, json!({"containerPort": 80}), vec![]),
            (true, json!({"containerPort": 80}), vec![80]),
            (false, json!({"containerPort": 80, "hostPort": 0}), vec![]),
            (
                false,
                json!({"containerPort": 80, "hostPort": 81}),
                vec![81],
            ),
        ] {
            let spec = json!({"hostNetwork": host_network, "containers": [{"name": "c", "ports": [port]}]});
            let ports = HostPort::of_pod(&serde_json::from_value(spec).unwrap());
            let ports: Vec<i32> = ports.iter().map(|port| port.port).collect();
            assert_eq!(ports, expect, "{port}");
        }
        let port = |protocol: &str, port, ip: &str| HostPort {
            protocol: protocol.into(),
            port,
            ip: ip.into(),
        };
        let base = port("TCP", 80, "10.0.0.1");
        for (other, expect) in [
            (port("TCP", 80, ""), true),
            (port("TCP", 80, "0.0.0.0"), true),
            (port("TCP", 80, "10.0.0.1"), true),
            (port("TCP", 80, "10.0.0.2"), false),
            (port("UDP", 80, ""), false),
            (port("TCP", 81, ""), false),
        ] {
            assert_eq!(
                (base.conflicts(&other), other.conflicts(&base)),
                (expect, expect),
                "{other:?}"
            );
        }
    }
}
