//! A pod's own host name and its `hostAliases`.
//!
//! They apply to name lookups by its guests, and are written to `/etc/hosts` in the kubelet's format for programs that
//! read that file.

use crate::env::downward;
use k8s_openapi::api::core::v1::Pod;
use std::fmt::Write;
use std::net::IpAddr;
use std::sync::Arc;

/// Lower-case names and their addresses.
pub(crate) type Hosts = Arc<[(String, IpAddr)]>;

/// The host names of a pod with this address.
pub(crate) fn of_pod(pod: &Pod, ip: IpAddr) -> Hosts {
    let (host, full) = downward::host_names(pod);
    let own = full.into_iter().chain([host.to_ascii_lowercase()]);
    let spec = pod.spec.as_ref();
    let aliases = spec.and_then(|spec| spec.host_aliases.as_ref());
    aliases
        .into_iter()
        .flatten()
        .filter_map(|alias| Some((alias.ip.parse().ok()?, alias.hostnames.as_ref()?)))
        .flat_map(|(ip, names)| {
            names
                .iter()
                .map(move |name| (name.to_ascii_lowercase(), ip))
        })
        .chain(own.map(|name| (name, ip)))
        .collect()
}

/// The contents of `/etc/hosts`: one line per address, followed by its names.
pub(crate) fn file(hosts: &[(String, IpAddr)]) -> String {
    let mut text = "# Kubernetes-managed hosts file.\n127.0.0.1\tlocalhost".to_owned();
    let mut line = None;
    for (name, ip) in hosts {
        if line != Some(ip) {
            // Writing to a `String` cannot fail.
            let _ = write!(text, "\n{ip}");
            line = Some(ip);
        }
        let _ = write!(text, "\t{name}");
    }
    text.push('\n');
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_pod_knows_its_own_names_and_its_aliases() {
        let pod: Pod = serde_json::from_value(json!({
            "metadata": {"name": "db-0", "namespace": "shop"},
            "spec": {"containers": [], "subdomain": "db", "hostAliases": [
                {"ip": "10.1.2.3", "hostnames": ["Foo.local", "bar"]}, {"ip": "none", "hostnames": ["x"]}]},
        }))
        .unwrap();
        let hosts = of_pod(&pod, "10.128.0.2".parse().unwrap());
        assert_eq!(
            file(&hosts),
            "# Kubernetes-managed hosts file.\n\
             127.0.0.1\tlocalhost\n\
             10.1.2.3\tfoo.local\tbar\n\
             10.128.0.2\tdb-0.db.shop.svc.cluster.local\tdb-0\n"
        );
    }
}
