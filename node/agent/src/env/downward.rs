//! The downward API: pod fields and resources that containers can read.

use euston_api::quantity;
use euston_network::names::CLUSTER_DOMAIN;
use k8s_openapi::api::core::v1 as core;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::IpAddr;

/// The length limits of a host name's label and, on Linux, of a whole host name.
const HOST_LABEL_MAX: usize = 63;
const HOST_NAME_MAX: usize = 64;

/// The fields of one pod on this node.
pub(crate) struct Fields<'a> {
    pod: &'a core::Pod,
    ip: Option<IpAddr>,
    host_ip: &'a str,
    /// The node's allocatable millicores and bytes of memory, which apply to a container without
    /// limits.
    node: (i64, i64),
}

/// The node's part of [`Fields`].
#[derive(Clone)]
pub(crate) struct NodeFields {
    pub(crate) host_ip: String,
    /// Millicores and bytes of memory.
    pub(crate) allocatable: (i64, i64),
}

impl NodeFields {
    pub(crate) fn of_pod<'a>(&'a self, pod: &'a core::Pod, ip: Option<IpAddr>) -> Fields<'a> {
        Fields::new(pod, ip, &self.host_ip, self.allocatable)
    }
}

impl<'a> Fields<'a> {
    pub(crate) fn new(
        pod: &'a core::Pod,
        ip: Option<IpAddr>,
        host_ip: &'a str,
        node: (i64, i64),
    ) -> Self {
        Self {
            pod,
            ip,
            host_ip,
            node,
        }
    }

    pub(crate) fn namespace(&self) -> &str {
        self.pod.metadata.namespace.as_deref().unwrap_or_default()
    }

    /// The pod's host name, with its domain where it asks for that, as
    /// <https://kubernetes.io/docs/concepts/services-networking/dns-pod-service/> describes.
    ///
    /// # Errors
    /// When it is longer with the domain than a host name may be.
    pub(crate) fn hostname(&self) -> Result<String, String> {
        let spec = self.pod.spec.as_ref();
        let wants_domain = spec.is_some_and(|spec| spec.set_hostname_as_fqdn == Some(true));
        let (host, full) = host_names(self.pod);
        let Some(full) = full.filter(|_| wants_domain) else {
            return Ok(host.to_owned());
        };
        if full.len() > HOST_NAME_MAX {
            return Err(format!(
                "Failed to construct FQDN from Pod hostname and cluster domain, FQDN {full} is too long ({HOST_NAME_MAX} characters is the max, {} characters requested)",
                full.len()
            ));
        }
        Ok(full)
    }

    /// The value of a field by its path.
    ///
    /// # Errors
    /// When this node does not offer that field.
    pub(crate) fn field(&self, path: &str) -> Result<String, String> {
        let meta = &self.pod.metadata;
        let spec = self.pod.spec.as_ref();
        let text = |value: Option<&String>| Ok(value.cloned().unwrap_or_default());
        let entry = |map: &Option<BTreeMap<String, String>>, key: &str| {
            Ok(map
                .as_ref()
                .and_then(|map| map.get(key))
                .cloned()
                .unwrap_or_default())
        };
        if let Some(key) = subscript(path, "metadata.labels") {
            return entry(&meta.labels, key);
        }
        if let Some(key) = subscript(path, "metadata.annotations") {
            return entry(&meta.annotations, key);
        }
        match path {
            "metadata.name" => text(meta.name.as_ref()),
            "metadata.namespace" => text(meta.namespace.as_ref()),
            "metadata.uid" => text(meta.uid.as_ref()),
            "metadata.labels" => Ok(lines(&meta.labels)),
            "metadata.annotations" => Ok(lines(&meta.annotations)),
            "spec.nodeName" => text(spec.and_then(|spec| spec.node_name.as_ref())),
            "spec.serviceAccountName" => {
                text(spec.and_then(|spec| spec.service_account_name.as_ref()))
            }
            "status.hostIP" | "status.hostIPs" => Ok(self.host_ip.to_owned()),
            "status.podIP" | "status.podIPs" => {
                Ok(self.ip.map(|ip| ip.to_string()).unwrap_or_default())
            }
            _ => Err(format!(
                "the pod field {path:?} is not available through the downward API"
            )),
        }
    }
}

/// `key` of `prefix['key']`.
fn subscript<'a>(path: &'a str, prefix: &str) -> Option<&'a str> {
    path.strip_prefix(prefix)?
        .strip_prefix("['")?
        .strip_suffix("']")
}

/// A line `key="value"` for each entry, with the value quoted.
fn lines(map: &Option<BTreeMap<String, String>>) -> String {
    let list: Vec<_> = map
        .iter()
        .flatten()
        .map(|(key, value)| format!("{key}={}", quoted(value)))
        .collect();
    list.join("\n")
}

/// Quotes the text as a Go string literal, which is what readers of these lines parse.
fn quoted(text: &str) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    quoted.push('"');
    for letter in text.chars() {
        // Writing to a `String` cannot fail.
        let _ = match letter {
            '"' | '\\' => write!(quoted, "\\{letter}"),
            '\n' => quoted.write_str("\\n"),
            '\r' => quoted.write_str("\\r"),
            '\t' => quoted.write_str("\\t"),
            _ if letter.is_ascii_control() => write!(quoted, "\\x{:02x}", u32::from(letter)),
            _ if letter.is_control() => write!(quoted, "\\u{:04x}", u32::from(letter)),
            _ => quoted.write_char(letter),
        };
    }
    quoted.push('"');
    quoted
}

/// A limit or request of a container, in units of the divisor, rounded up.
///
/// # Errors
/// The resource or the divisor is invalid.
pub(crate) fn resource(
    fields: &Fields<'_>,
    container: &core::Container,
    wanted: &core::ResourceFieldSelector,
) -> Result<String, String> {
    let container = match &wanted.container_name {
        Some(name) if *name != container.name => fields
            .pod
            .spec
            .iter()
            .flat_map(|spec| {
                spec.containers
                    .iter()
                    .chain(spec.init_containers.iter().flatten())
            })
            .find(|other| other.name == *name)
            .ok_or_else(|| format!("the pod has no container {name:?}"))?,
        _ => container,
    };
    let (list, name) = wanted
        .resource
        .split_once('.')
        .ok_or_else(|| format!("{:?} is not a resource of a container", wanted.resource))?;
    let resources = container.resources.as_ref();
    let (limits, requests) = (
        resources.and_then(|r| r.limits.as_ref()),
        resources.and_then(|r| r.requests.as_ref()),
    );
    let found = match list {
        "limits" => limits.and_then(|list| list.get(name)),
        "requests" => requests.and_then(|list| list.get(name)),
        _ => {
            return Err(format!(
                "{:?} is not a resource of a container",
                wanted.resource
            ));
        }
    };
    let unlimited = list == "limits";
    let milli = match (name, found) {
        (_, Some(found)) => i128::from(quantity::parse_milli(found).unwrap_or(0)),
        ("cpu", None) if unlimited => i128::from(fields.node.0),
        ("memory", None) if unlimited => i128::from(fields.node.1) * 1000,
        ("cpu" | "memory" | "ephemeral-storage", None) => 0,
        _ => {
            return Err(format!(
                "{:?} is not a resource of a container",
                wanted.resource
            ));
        }
    };
    let divisor = match &wanted.divisor {
        None => 1000,
        Some(divisor) => match quantity::parse_milli(divisor) {
            Some(0) => 1000,
            Some(milli) if milli > 0 => i128::from(milli),
            _ => return Err(format!("{:?} is not a divisor", divisor.0)),
        },
    };
    Ok(((milli + divisor - 1) / divisor).to_string())
}

/// The pod's own host name and, if it has a subdomain, its fully qualified name. `hostnameOverride`
/// replaces both, without affecting the name that other pods resolve.
pub(crate) fn host_names(pod: &core::Pod) -> (&str, Option<String>) {
    fn given(text: &Option<String>) -> Option<&str> {
        text.as_deref().filter(|text| !text.is_empty())
    }
    let spec = pod.spec.as_ref();
    if let Some(instead) = spec.and_then(|spec| given(&spec.hostname_override)) {
        return (instead, None);
    }
    let host = spec.and_then(|spec| given(&spec.hostname));
    let host = host.or(pod.metadata.name.as_deref()).unwrap_or_default();
    let host = host.get(..HOST_LABEL_MAX).unwrap_or(host);
    let host = host.trim_end_matches(['-', '.']);
    let subdomain = spec.and_then(|spec| given(&spec.subdomain));
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let full = subdomain.map(|sub| format!("{host}.{sub}.{namespace}.svc.{CLUSTER_DOMAIN}"));
    (host, full)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pod() -> core::Pod {
        serde_json::from_value(json!({
            "metadata": {"name": "p", "namespace": "shop", "uid": "u1",
                "labels": {"app": "web", "tier": "a\"b"}, "annotations": {"x/y": "z"}},
            "spec": {"nodeName": "n1", "serviceAccountName": "baker", "containers": [
                {"name": "c", "resources": {"limits": {"cpu": "1500m", "memory": "64Mi"}, "requests": {"cpu": "250m"}}},
                {"name": "free"}
            ]}
        }))
        .unwrap()
    }

    #[test]
    fn fields_are_found_by_path() {
        let pod = pod();
        let fields = Fields::new(
            &pod,
            "10.128.0.9".parse().ok(),
            "127.0.0.1",
            (2000, 1 << 30),
        );
        for (path, expect) in [
            ("metadata.name", Some("p")),
            ("metadata.namespace", Some("shop")),
            ("metadata.uid", Some("u1")),
            ("metadata.labels['app']", Some("web")),
            ("metadata.labels['none']", Some("")),
            ("metadata.annotations['x/y']", Some("z")),
            ("metadata.labels", Some("app=\"web\"\ntier=\"a\\\"b\"")),
            ("spec.nodeName", Some("n1")),
            ("spec.serviceAccountName", Some("baker")),
            ("status.podIP", Some("10.128.0.9")),
            ("status.hostIP", Some("127.0.0.1")),
            ("spec.priority", None),
        ] {
            assert_eq!(fields.field(path).ok().as_deref(), expect, "{path}");
        }
    }

    #[test]
    fn values_are_quoted_as_go_does_it() {
        for (text, expect) in [
            ("a'b", r#""a'b""#),
            ("{\"a\":\n\t\\}", r#""{\"a\":\n\t\\}""#),
            ("\u{1}\u{85}é\u{301}", "\"\\x01\\u0085é\u{301}\""),
        ] {
            assert_eq!(quoted(text), expect, "{text:?}");
        }
    }

    #[test]
    fn a_pod_is_called_as_it_says() {
        let long = "x".repeat(70);
        for (name, spec, expect) in [
            ("p", json!({}), Ok("p")),
            (
                "p",
                json!({"hostname": "busy", "subdomain": "bees"}),
                Ok("busy"),
            ),
            (&long, json!({}), Ok(&long[..63])),
            (
                "p",
                json!({"hostname": "busy", "subdomain": "bees", "setHostnameAsFQDN": true}),
                Ok("busy.bees.shop.svc.cluster.local"),
            ),
            (
                &long,
                json!({"subdomain": "bees", "setHostnameAsFQDN": true}),
                Err(()),
            ),
            (
                "p",
                json!({"hostname": "busy", "subdomain": "bees", "hostnameOverride": "db.example"}),
                Ok("db.example"),
            ),
        ] {
            let mut spec = spec;
            spec["containers"] = json!([]);
            let pod = json!({"metadata": {"name": name, "namespace": "shop"}, "spec": spec});
            let pod = serde_json::from_value(pod).unwrap();
            let got = Fields::new(&pod, None, "127.0.0.1", (0, 0)).hostname();
            assert_eq!(got.as_deref().map_err(|_| ()), expect, "{spec}");
        }
    }

    #[test]
    fn resources_are_divided_and_rounded_up() {
        let pod = pod();
        let fields = Fields::new(&pod, None, "127.0.0.1", (2000, 1 << 30));
        let containers = &pod.spec.as_ref().unwrap().containers;
        for (container, resource_name, divisor, expect) in [
            (0, "limits.cpu", "", Some("2")),
            (0, "limits.cpu", "1m", Some("1500")),
            (0, "limits.memory", "1Mi", Some("64")),
            (0, "limits.memory", "1", Some("67108864")),
            (0, "requests.cpu", "1m", Some("250")),
            (1, "limits.cpu", "1", Some("2")),
            (1, "limits.memory", "1Gi", Some("1")),
            (1, "requests.memory", "1", Some("0")),
            (0, "limits.gpu", "1", None),
            (0, "cpu", "1", None),
        ] {
            let divisor = match divisor {
                "" => json!(null),
                text => json!(text),
            };
            let wanted =
                serde_json::from_value(json!({"resource": resource_name, "divisor": divisor}))
                    .unwrap();
            let got = resource(&fields, &containers[container], &wanted);
            assert_eq!(got.ok().as_deref(), expect, "{resource_name} / {divisor}");
        }
    }
}
