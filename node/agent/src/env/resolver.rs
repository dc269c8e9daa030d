//! A pod's `/etc/resolv.conf`, which the kubelet's rules derive from `dnsPolicy` and `dnsConfig`.

use crate::pod::{namespace, spec_of};
use euston_network::names::{CLUSTER_DOMAIN, NAME_SERVER_ADDRESS};
use k8s_openapi::api::core::v1::Pod;

/// The C library ignores further servers.
const SERVERS_MAX: usize = 3;

/// The file's contents. With the policy `Default`, the node's name server stands for those of the host, to which it forwards.
pub(crate) fn file(pod: &Pod) -> String {
    let spec = spec_of(pod);
    let policy = spec.dns_policy.as_deref();
    let (mut servers, mut searches, mut options) = (Vec::new(), Vec::new(), Vec::new());
    if policy != Some("None") {
        servers.push(NAME_SERVER_ADDRESS.to_string());
    }
    if !matches!(policy, Some("None" | "Default")) {
        searches = vec![
            format!("{}.svc.{CLUSTER_DOMAIN}", namespace(pod)),
            format!("svc.{CLUSTER_DOMAIN}"),
            CLUSTER_DOMAIN.to_owned(),
        ];
        options.push(("ndots", Some("5")));
    }
    if let Some(config) = &spec.dns_config {
        append(&mut servers, config.nameservers.as_deref());
        append(&mut searches, config.searches.as_deref());
        for option in config.options.iter().flatten() {
            let name = option.name.as_deref().unwrap_or_default();
            options.retain(|(known, _)| *known != name);
            options.push((name, option.value.as_deref()));
        }
    }
    let options = Vec::from_iter(options.into_iter().map(|option| match option {
        (name, None | Some("")) => name.to_owned(),
        (name, Some(value)) => format!("{name}:{value}"),
    }));
    let servers = servers.chunks(1).take(SERVERS_MAX);
    let lines = [("search", &searches[..])].into_iter();
    let lines = lines.chain(servers.map(|server| ("nameserver", server)));
    lines
        .chain([("options", &options[..])])
        .filter(|(_, words)| !words.is_empty())
        .map(|(key, words)| [key, " ", &words.join(" "), "\n"].concat())
        .collect()
}

fn append(list: &mut Vec<String>, more: Option<&[String]>) {
    for entry in more.unwrap_or_default() {
        if !list.contains(entry) {
            list.push(entry.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_configuration_is_merged_into_that_of_the_policy() {
        let config = json!({
            "nameservers": ["10.0.0.1", "10.0.0.2", "10.0.0.3"],
            "searches": ["cluster.local", "example.com"],
            "options": [{"name": "ndots", "value": "2"}, {"name": "edns0"}],
        });
        let cluster = "search shop.svc.cluster.local svc.cluster.local cluster.local";
        let servers = "nameserver 10.0.0.1\nnameserver 10.0.0.2";
        let own = "nameserver 169.254.0.3";
        for (policy, config, expected) in [
            (
                "ClusterFirst",
                None,
                format!("{cluster}\n{own}\noptions ndots:5\n"),
            ),
            ("Default", None, format!("{own}\n")),
            (
                "ClusterFirst",
                Some(&config),
                format!("{cluster} example.com\n{own}\n{servers}\noptions ndots:2 edns0\n"),
            ),
            (
                "None",
                Some(&config),
                format!(
                    "search cluster.local example.com\n{servers}\nnameserver 10.0.0.3\noptions ndots:2 edns0\n"
                ),
            ),
        ] {
            let spec = json!({"containers": [], "dnsPolicy": policy, "dnsConfig": config});
            let pod = json!({"metadata": {"namespace": "shop"}, "spec": spec});
            assert_eq!(file(&serde_json::from_value(pod).unwrap()), expected);
        }
    }
}
