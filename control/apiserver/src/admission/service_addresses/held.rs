//! The cluster IPs and node ports in a Service's spec.

use std::net::Ipv4Addr;

use k8s_openapi::api::core::v1::Service;

/// The addresses and ports of one Service.
#[derive(Debug, Default)]
pub(super) struct Held {
    pub(super) ips: Vec<u32>,
    pub(super) ports: Vec<u32>,
}

impl Held {
    /// The set difference `self - other`.
    pub(super) fn without(&self, other: &Held) -> Held {
        let but = |all: &[u32], others: &[u32]| {
            let mut left = all.to_vec();
            left.retain(|number| !others.contains(number));
            // TCP and UDP may share a port.
            left.sort_unstable();
            left.dedup();
            left
        };
        Held {
            ips: but(&self.ips, &other.ips),
            ports: but(&self.ports, &other.ports),
        }
    }
}

pub(super) fn held_by(service: &Service) -> Held {
    let Some(spec) = &service.spec else {
        return Held::default();
    };
    let ips = spec
        .cluster_ip
        .iter()
        .filter_map(|ip| ip.parse::<Ipv4Addr>().ok());
    let ports = spec.ports.iter().flatten().filter_map(|p| p.node_port);
    let ports = ports.chain(spec.health_check_node_port);
    Held {
        ips: ips.map(u32::from).collect(),
        ports: ports.filter(|&p| p > 0).map(i32::cast_unsigned).collect(),
    }
}

pub(super) fn kind_of(service: &Service) -> &str {
    service
        .spec
        .as_ref()
        .and_then(|s| s.type_.as_deref())
        .unwrap_or("ClusterIP")
}

pub(super) fn has_node_ports(service: &Service) -> bool {
    match kind_of(service) {
        "NodePort" => true,
        "LoadBalancer" => service
            .spec
            .as_ref()
            .and_then(|s| s.allocate_load_balancer_node_ports)
            .unwrap_or(true),
        _ => false,
    }
}
