//! Chooses a Service's addresses and ports: the requested ones if free, otherwise its previous ones
//! or new ones.

use std::net::Ipv4Addr;
use std::ops::Range;

use euston_api::field::{ErrorList, Path};
use k8s_openapi::api::core::v1::Service;

use super::held::{Held, has_node_ports, kind_of};
use super::networks::Networks;
use super::pools::Pool;

/// The static band of node ports. Dynamic allocation uses it only when the other is full.
const LOWER_PORTS: Range<u32> = 30_000..30_086;
/// The dynamic band of node ports.
const UPPER_PORTS: Range<u32> = 30_086..32_768;

/// Gives the Service a cluster IP, unless it wants none.
pub(super) fn reserve_ip(
    (pool, networks): (&mut Pool, &Networks),
    service: &mut Service,
    old: Option<&Service>,
    before: &Held,
    taken: &mut Held,
    errors: &mut ErrorList,
) {
    let external = kind_of(service) == "ExternalName";
    let Some(spec) = &mut service.spec else {
        return;
    };
    if external {
        // A Service that changes to ExternalName releases its address.
        if old.is_some_and(|o| kind_of(o) != "ExternalName") {
            spec.cluster_ip = None;
            spec.cluster_ips = None;
        }
        return;
    }
    let path = Path::new("spec").child("clusterIPs");
    // An update that leaves the address out keeps it.
    if spec.cluster_ip.as_deref().unwrap_or_default().is_empty()
        && let Some(old) = old.and_then(|o| o.spec.as_ref())
        && !old.cluster_ip.as_deref().unwrap_or_default().is_empty()
    {
        spec.cluster_ip = old.cluster_ip.clone();
        spec.cluster_ips = old.cluster_ips.clone();
    }
    let asked = spec.cluster_ip.clone().filter(|ip| !ip.is_empty());
    match asked.as_deref() {
        None => match pool.take_any(&networks.upper(), &networks.lower()) {
            Some(ip) => {
                taken.ips.push(ip);
                spec.cluster_ip = Some(Ipv4Addr::from(ip).to_string());
            }
            None => {
                let why = format!("failed to allocate a service IP: no free address in {networks}");
                errors.invalid(path, "", why);
            }
        },
        Some("None") => {}
        Some(asked) => match asked.parse::<Ipv4Addr>().map(u32::from) {
            Ok(ip) if before.ips.contains(&ip) => {}
            Ok(ip) if !networks.has(ip) => errors.invalid(
                path,
                [asked],
                format!(
                    "failed to allocate IP: the provided IP is not in the valid range, which is {networks}"
                ),
            ),
            Ok(ip) if !pool.take(ip) => errors.invalid(
                path,
                [asked],
                format!("failed to allocate IP {asked}: provided IP is already allocated"),
            ),
            Ok(ip) => taken.ips.push(ip),
            // The Service's own validation reports the invalid address.
            Err(_) => {}
        },
    }
    if spec.cluster_ips.as_ref().is_none_or(Vec::is_empty) {
        spec.cluster_ips = spec.cluster_ip.clone().map(|ip| vec![ip]);
    }
}

/// Allocates a node port for each port of the Service, if its type uses node ports.
pub(super) fn reserve_ports(
    pool: &mut Pool,
    service: &mut Service,
    old: Option<&Service>,
    before: &Held,
    taken: &mut Held,
    errors: &mut ErrorList,
) {
    let wanted = has_node_ports(service);
    let had = old.is_some_and(has_node_ports);
    let balanced = kind_of(service) == "LoadBalancer";
    let Some(spec) = &mut service.spec else {
        return;
    };
    // Load balancers need a health check port to find the nodes that have pods.
    let is_checked = balanced && spec.external_traffic_policy.as_deref() == Some("Local");
    let old_ports = old
        .and_then(|o| o.spec.as_ref())
        .and_then(|s| s.ports.as_ref());
    let ports_path = Path::new("spec").child("ports");
    // A port number used for both TCP and UDP gets a single node port.
    let asked = spec.ports.iter().flatten();
    let mut numbers: Vec<(i32, i32)> = asked
        .filter_map(|port| Some((port.port, port.node_port.filter(|&p| p != 0)?)))
        .collect();
    for (i, port) in spec.ports.iter_mut().flatten().enumerate() {
        let given = port.node_port.filter(|&p| p != 0);
        if !wanted {
            // A Service that no longer uses node ports releases them. A port that the client just
            // set is kept, so that validation rejects it.
            if had && given.is_some_and(|p| before.ports.contains(&p.cast_unsigned())) {
                port.node_port = None;
            }
            continue;
        }
        let path = ports_path.index(i).child("nodePort");
        let kept = || {
            old_ports?
                .iter()
                .find(|o| o.port == port.port && o.protocol == port.protocol)?
                .node_port
                // The client may have moved it to another port.
                .filter(|old| numbers.iter().all(|(_, used)| used != old))
        };
        let shared = || {
            let mut same = numbers.iter().filter(|(number, _)| *number == port.port);
            same.next().map(|(_, node_port)| *node_port)
        };
        let asked = given.or_else(kept).filter(|&p| p != 0).or_else(shared);
        let number = reserve_port(pool, asked, before, taken, path, errors);
        if let Some(number) = number {
            port.node_port = Some(number);
            numbers.push((port.port, number));
        }
    }
    if is_checked {
        let old = old.and_then(|old| old.spec.as_ref()?.health_check_node_port);
        let asked = spec.health_check_node_port.filter(|&p| p != 0).or(old);
        let path = Path::new("spec").child("healthCheckNodePort");
        spec.health_check_node_port = reserve_port(pool, asked, before, taken, path, errors);
    }
}

/// Reserves the requested node port, or any free one. Returns `None` on failure.
fn reserve_port(
    pool: &mut Pool,
    asked: Option<i32>,
    before: &Held,
    taken: &mut Held,
    path: Path,
    errors: &mut ErrorList,
) -> Option<i32> {
    let Some(asked) = asked else {
        let Some(number) = pool.take_any(&[UPPER_PORTS], &[LOWER_PORTS]) else {
            let why = "failed to allocate a nodePort: 30000-32767 is full";
            errors.invalid(path, 0, why);
            return None;
        };
        taken.ports.push(number);
        return Some(number.cast_signed());
    };
    let number = asked.cast_unsigned();
    if before.ports.contains(&number) || taken.ports.contains(&number) {
        return Some(asked);
    }
    if !(LOWER_PORTS.contains(&number) || UPPER_PORTS.contains(&number)) {
        errors.invalid(
            path,
            asked,
            "provided port is not in the valid range. The range of valid ports is 30000-32767",
        );
    } else if !pool.take(number) {
        errors.invalid(path, asked, "provided port is already allocated");
    } else {
        taken.ports.push(number);
    }
    Some(asked)
}
