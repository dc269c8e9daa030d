//! The DNS records of a name.
//!
//! The records are those of Kubernetes' specification, version 1.1.0:
//! <https://github.com/kubernetes/dns/blob/master/docs/specification.md>.

use crate::hostname::to_dashed;
use crate::table::names::{self, CLUSTER_DOMAIN, Resolved};
use crate::table::{Endpoint, Service, ServiceTable};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The version of the specification, which clients can ask for.
const VERSION: &str = "1.1.0";
/// The name server's own name.
pub(super) const SERVER: &str = "ns.dns.cluster.local";

/// The data of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RecordData {
    Address(IpAddr),
    /// A CNAME record.
    Alias(String),
    Port {
        port: u16,
        host: String,
    },
    /// A PTR record.
    Name(String),
    Text(&'static str),
    /// The zone's SOA record.
    Authority,
    Server,
}

/// The result of a lookup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Lookup {
    /// The name exists. Holds its records of all types, possibly none, and the addresses of the
    /// hosts that they name.
    Records(Vec<RecordData>, Vec<(String, IpAddr)>),
    /// The name is in the cluster's zone and does not exist.
    NxDomain,
    /// The name is outside the cluster's zones.
    OtherZone,
}

impl Lookup {
    fn nothing() -> Self {
        Self::Records(Vec::new(), Vec::new())
    }

    /// The result for a name that exists only if it has records.
    fn some(records: Vec<RecordData>, more: Vec<(String, IpAddr)>) -> Self {
        match records.is_empty() {
            true => Self::NxDomain,
            false => Self::Records(records, more),
        }
    }
}

/// Looks for a name in lower case and without a final dot. `me` is where this server answers, and `ours` tells the addresses
/// of pods and Services from others.
pub(super) fn look(
    table: &ServiceTable,
    me: IpAddr,
    ours: impl Fn(IpAddr) -> bool,
    name: &str,
) -> Lookup {
    if name == CLUSTER_DOMAIN {
        return Lookup::Records(vec![RecordData::Authority, RecordData::Server], Vec::new());
    }
    let below = name.strip_suffix(CLUSTER_DOMAIN);
    if let Some(inner) = below.and_then(|rest| rest.strip_suffix('.')) {
        return inside(table, me, name, inner);
    }
    let Some(ip) = reversed(name) else {
        return Lookup::OtherZone;
    };
    match owners(table, ip) {
        // Another server may know it: manually written endpoints can have addresses of any network.
        names if names.is_empty() && !ours(ip) => Lookup::OtherZone,
        names => Lookup::some(names, Vec::new()),
    }
}

fn inside(table: &ServiceTable, me: IpAddr, name: &str, inner: &str) -> Lookup {
    let labels: Vec<&str> = inner.split('.').collect();
    match *labels.as_slice() {
        ["dns-version"] => Lookup::Records(vec![RecordData::Text(VERSION)], Vec::new()),
        ["ns", "dns"] => Lookup::Records(vec![RecordData::Address(me)], Vec::new()),
        // Empty non-terminals: these names have no records, but names below them do.
        ["dns" | "svc" | "pod"] | [_, "pod"] => Lookup::nothing(),
        [namespace, "svc"] => match table.has_namespace(namespace) {
            true => Lookup::nothing(),
            false => Lookup::NxDomain,
        },
        [port, protocol, service, namespace, "svc"] if port.starts_with('_') => {
            match table.by_name(namespace, service) {
                Some(service) => port_of(&service, port, protocol),
                None => Lookup::NxDomain,
            }
        }
        [protocol, service, namespace, "svc"] if protocol.starts_with('_') => {
            let service = table.by_name(namespace, service);
            let named = |service: &Service| {
                let mut ports = service.def.ports.iter();
                ports.any(|port| !port.name.is_empty() && protocol == protocol_of(port.udp))
            };
            match service.is_some_and(|service| named(&service)) {
                true => Lookup::nothing(),
                false => Lookup::NxDomain,
            }
        }
        _ => {
            let found = names::resolve(table, "", name);
            if let Resolved::Service(service) = &found
                && let Some(alias) = &service.def.external_name
            {
                let alias = alias.trim_end_matches('.').to_ascii_lowercase();
                return Lookup::Records(vec![RecordData::Alias(alias)], Vec::new());
            }
            let addresses = found.addresses().into_iter().map(RecordData::Address);
            Lookup::some(addresses.collect(), Vec::new())
        }
    }
}

fn protocol_of(udp: bool) -> &'static str {
    match udp {
        true => "_udp",
        false => "_tcp",
    }
}

/// `_http._tcp.web`: of a headless Service, each pod with its own port.
fn port_of(service: &Service, port: &str, protocol: &str) -> Lookup {
    let name = port.trim_start_matches('_');
    let index =
        service.def.ports.iter().position(|one| {
            !name.is_empty() && *one.name == *name && protocol == protocol_of(one.udp)
        });
    let Some(index) = index else {
        return Lookup::NxDomain;
    };
    if service.def.headless {
        let endpoints = service.endpoints();
        let hosts = endpoints.list(Some(index)).iter();
        let hosts = hosts.map(|endpoint| (host_of(service, endpoint), endpoint.addr));
        let records = hosts.clone().map(|(host, addr)| RecordData::Port {
            port: addr.port(),
            host,
        });
        let more = hosts.map(|(host, addr)| (host, addr.ip()));
        return Lookup::some(records.collect(), more.collect());
    }
    let host = name_of(service);
    let ips = service.def.cluster_ips.iter();
    let more: Vec<_> = ips.map(|ip| (host.clone(), *ip)).collect();
    let port = service.def.ports.get(index).map_or(0, |port| port.port);
    match more.is_empty() {
        true => Lookup::NxDomain,
        false => Lookup::Records(vec![RecordData::Port { port, host }], more),
    }
}

fn name_of(service: &Service) -> String {
    let (name, namespace) = (&service.def.name, &service.def.namespace);
    format!("{name}.{namespace}.svc.{CLUSTER_DOMAIN}")
}

fn host_of(service: &Service, endpoint: &Endpoint) -> String {
    let service = name_of(service);
    match &endpoint.hostname {
        Some(hostname) => format!("{hostname}.{service}"),
        None => format!("{}.{service}", to_dashed(endpoint.addr.ip())),
    }
}

/// The names of an address: of a Service, or of a pod of headless ones.
fn owners(table: &ServiceTable, ip: IpAddr) -> Vec<RecordData> {
    if let Some(service) = table.by_cluster_ip(ip) {
        return vec![RecordData::Name(name_of(&service))];
    }
    let mut names = Vec::new();
    for service in table.headless_of(ip) {
        let endpoints = service.endpoints();
        let pods = endpoints
            .list(None)
            .iter()
            .filter(|pod| pod.addr.ip() == ip);
        names.extend(pods.map(|pod| RecordData::Name(host_of(&service, pod))));
    }
    names
}

/// Parses a reverse lookup name such as `2.0.128.10.in-addr.arpa`.
fn reversed(name: &str) -> Option<IpAddr> {
    if let Some(digits) = name.strip_suffix(".ip6.arpa") {
        let mut ip = 0_u128;
        let mut count = 0;
        for digit in digits.split('.').rev() {
            let digit = (digit.len() == 1).then(|| u128::from_str_radix(digit, 16).ok());
            ip = (ip << 4) | digit.flatten()?;
            count += 1;
        }
        return (count == 32).then(|| Ipv6Addr::from(ip).into());
    }
    let digits = name.strip_suffix(".in-addr.arpa")?;
    let parts: Vec<&str> = digits.rsplit('.').collect();
    let ip: Ipv4Addr = parts.join(".").parse().ok()?;
    Some(ip.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn table() -> ServiceTable {
        let table = ServiceTable::new("n1");
        let service = |name: &str, spec: Value| {
            let object = json!({"metadata": {"namespace": "shop", "name": name}, "spec": spec});
            table.apply_service(&serde_json::from_value(object).unwrap());
        };
        let ports =
            json!([{"name": "http", "port": 80}, {"name": "dns", "port": 53, "protocol": "UDP"}]);
        service("web", json!({"clusterIP": "10.96.0.7", "ports": ports}));
        service(
            "plain",
            json!({"clusterIP": "10.96.0.8", "ports": [{"port": 80}]}),
        );
        service("db", json!({"clusterIP": "None", "ports": ports}));
        service("empty", json!({"clusterIP": "None", "ports": ports}));
        service(
            "alias",
            json!({"type": "ExternalName", "externalName": "WWW.example.com."}),
        );
        let slice = json!({
            "metadata": {"namespace": "shop", "name": "db-1", "labels": {"kubernetes.io/service-name": "db"}},
            "addressType": "IPv4",
            "endpoints": [
                {"addresses": ["10.128.0.2"], "hostname": "db-0", "nodeName": "n1", "targetRef": {"kind": "Pod"}},
                {"addresses": ["10.128.0.3"], "nodeName": "n1", "targetRef": {"kind": "Pod"}},
                {"addresses": ["10.128.0.4"], "hostname": "db-2", "conditions": {"ready": false}},
                {"addresses": ["192.0.2.7"], "hostname": "old"},
            ],
            "ports": [{"name": "http", "port": 8080}, {"name": "dns", "port": 5353, "protocol": "UDP"}],
        });
        table.apply_slice(&serde_json::from_value(slice).unwrap());
        table
    }

    /// The records of a name, in order, as in a zone file.
    fn found(name: &str) -> String {
        let me = [127, 0, 0, 1].into();
        let ours = |ip: IpAddr| ip.to_string().starts_with("10.");
        let (records, more) = match look(&table(), me, ours, name) {
            Lookup::Records(records, more) => (records, more),
            Lookup::NxDomain => return "nxdomain".into(),
            Lookup::OtherZone => return "other zone".into(),
        };
        let mut lines: Vec<String> = records
            .into_iter()
            .map(|record| match record {
                RecordData::Address(ip) => format!("A {ip}"),
                RecordData::Alias(name) => format!("CNAME {name}"),
                RecordData::Port { port, host } => format!("SRV {port} {host}"),
                RecordData::Name(name) => format!("PTR {name}"),
                RecordData::Text(text) => format!("TXT {text}"),
                RecordData::Authority => "SOA".into(),
                RecordData::Server => "NS".into(),
            })
            .chain(more.into_iter().map(|(host, ip)| format!("+ {host} {ip}")))
            .collect();
        lines.sort();
        lines.join(", ")
    }

    #[test]
    fn names_have_the_records_of_kubernetes_specification() {
        for (name, expect) in [
            ("cluster.local", "NS, SOA"),
            ("dns-version.cluster.local", "TXT 1.1.0"),
            ("ns.dns.cluster.local", "A 127.0.0.1"),
            ("svc.cluster.local", ""),
            ("shop.svc.cluster.local", ""),
            ("bakery.svc.cluster.local", "nxdomain"),
            ("web.shop.svc.cluster.local", "A 10.96.0.7"),
            ("web.bakery.svc.cluster.local", "nxdomain"),
            (
                "_http._tcp.web.shop.svc.cluster.local",
                "+ web.shop.svc.cluster.local 10.96.0.7, SRV 80 web.shop.svc.cluster.local",
            ),
            (
                "_dns._udp.web.shop.svc.cluster.local",
                "+ web.shop.svc.cluster.local 10.96.0.7, SRV 53 web.shop.svc.cluster.local",
            ),
            ("_dns._tcp.web.shop.svc.cluster.local", "nxdomain"),
            ("_tcp.web.shop.svc.cluster.local", ""),
            ("_._tcp.plain.shop.svc.cluster.local", "nxdomain"),
            ("_tcp.plain.shop.svc.cluster.local", "nxdomain"),
            (
                "db.shop.svc.cluster.local",
                "A 10.128.0.2, A 10.128.0.3, A 192.0.2.7",
            ),
            ("empty.shop.svc.cluster.local", "nxdomain"),
            ("_http._tcp.empty.shop.svc.cluster.local", "nxdomain"),
            ("db-0.db.shop.svc.cluster.local", "A 10.128.0.2"),
            ("10-128-0-3.db.shop.svc.cluster.local", "A 10.128.0.3"),
            ("10-128-0-2.db.shop.svc.cluster.local", "nxdomain"),
            ("db-2.db.shop.svc.cluster.local", "nxdomain"),
            (
                "_http._tcp.db.shop.svc.cluster.local",
                "+ 10-128-0-3.db.shop.svc.cluster.local 10.128.0.3, + db-0.db.shop.svc.cluster.local 10.128.0.2, \
                 + old.db.shop.svc.cluster.local 192.0.2.7, SRV 8080 10-128-0-3.db.shop.svc.cluster.local, \
                 SRV 8080 db-0.db.shop.svc.cluster.local, SRV 8080 old.db.shop.svc.cluster.local",
            ),
            ("alias.shop.svc.cluster.local", "CNAME www.example.com"),
            ("10-1-2-3.shop.pod.cluster.local", "A 10.1.2.3"),
            ("shop.pod.cluster.local", ""),
            ("a.b.c.d.e.cluster.local", "nxdomain"),
            ("7.0.96.10.in-addr.arpa", "PTR web.shop.svc.cluster.local"),
            (
                "2.0.128.10.in-addr.arpa",
                "PTR db-0.db.shop.svc.cluster.local",
            ),
            (
                "3.0.128.10.in-addr.arpa",
                "PTR 10-128-0-3.db.shop.svc.cluster.local",
            ),
            ("4.0.128.10.in-addr.arpa", "nxdomain"),
            (
                "7.2.0.192.in-addr.arpa",
                "PTR old.db.shop.svc.cluster.local",
            ),
            ("9.9.9.9.in-addr.arpa", "other zone"),
            ("0.128.10.in-addr.arpa", "other zone"),
            ("example.com", "other zone"),
            ("xcluster.local", "other zone"),
            ("", "other zone"),
        ] {
            assert_eq!(found(name), expect, "{name}");
        }
    }

    #[test]
    fn addresses_are_written_backwards() {
        let six = format!("7.{}0.0.d.f.ip6.arpa", "0.".repeat(27));
        for (name, expect) in [
            ("2.0.128.10.in-addr.arpa", Some("10.128.0.2")),
            ("256.0.128.10.in-addr.arpa", None),
            (&six, Some("fd00::7")),
            ("g.ip6.arpa", None),
            ("7.ip6.arpa", None),
            (".ip6.arpa", None),
        ] {
            let expect = expect.map(|ip| ip.parse().unwrap());
            assert_eq!(reversed(name), expect, "{name}");
        }
    }
}
