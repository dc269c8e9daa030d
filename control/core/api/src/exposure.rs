//! The settings that restrict which clients reach a Service or an Ingress.
//!
//! Most are annotations of other load balancers and ingress controllers. A component that cannot enforce one serves no client.

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::Ingress;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// Annotation on a Service: CIDRs, separated by commas. It applies if `spec.loadBalancerSourceRanges` is empty.
pub const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
/// The finalizer of a Service whose load balancer belongs to a cloud.
pub const CLOUD_FINALIZER: &str = "service.kubernetes.io/load-balancer-cleanup";

/// The allowed clients of a load balancer; empty allows all. Follows `GetLoadBalancerSourceRanges` of `k8s.io/cloud-provider`.
pub fn source_ranges(service: &Service) -> Vec<&str> {
    let spec = service.spec.as_ref();
    match spec.and_then(|spec| spec.load_balancer_source_ranges.as_deref()) {
        Some(field) if !field.is_empty() => field.iter().map(|range| range.trim()).collect(),
        _ => annotations(&service.metadata)
            .filter(|(key, list)| *key == SOURCE_RANGES && !list.trim().is_empty())
            .flat_map(|(_, list)| list.split(',').map(str::trim))
            .collect(),
    }
}

/// The values with which an annotation restricts access.
#[derive(Clone, Copy)]
enum RestrictingValues {
    /// Any but `false`, `none` and `off`.
    Set,
    Is(&'static str),
    /// A list of allowed ranges that lacks `0.0.0.0/0`.
    Ranges,
}

/// By the end of the key, which several vendors share.
const OF_SERVICES: &[(&str, RestrictingValues)] = &[
    ("-load-balancer-internal", RestrictingValues::Set),
    ("-internal-load-balancer", RestrictingValues::Set),
    ("-load-balancer-internal-vpc", RestrictingValues::Set),
    ("-loadbalancer-internal-subnetid", RestrictingValues::Set),
    ("/load-balancer-type", RestrictingValues::Is("internal")),
    ("-load-balancer-scheme", RestrictingValues::Is("internal")),
    (
        "-loadbalancer-address-type",
        RestrictingValues::Is("intranet"),
    ),
    ("-loadbalancer-acl-status", RestrictingValues::Is("on")),
    ("-cloud-provider-ip-type", RestrictingValues::Is("private")),
    (
        "/do-loadbalancer-network",
        RestrictingValues::Is("internal"),
    ),
    ("/scw-loadbalancer-private", RestrictingValues::Set),
    ("/disable-public-network", RestrictingValues::Set),
    ("-load-balancer-security-groups", RestrictingValues::Set),
    ("-security-group-prefix-lists", RestrictingValues::Set),
    ("/oci-network-security-groups", RestrictingValues::Set),
    ("/azure-allowed-ip-ranges", RestrictingValues::Ranges),
    ("/azure-allowed-service-tags", RestrictingValues::Set),
    ("-loadbalancer-allow-rules", RestrictingValues::Set),
    ("-loadbalancer-deny-rules", RestrictingValues::Set),
    ("-loadbalancer-firewall-acl", RestrictingValues::Set),
    ("-loadbalancer-firewall-id", RestrictingValues::Set),
];

const OF_INGRESSES: &[(&str, RestrictingValues)] = &[
    ("/whitelist-source-range", RestrictingValues::Ranges),
    ("/allowlist-source-range", RestrictingValues::Ranges),
    ("/denylist-source-range", RestrictingValues::Set),
    ("/blocklist-source-range", RestrictingValues::Set),
    ("haproxy.org/allow-list", RestrictingValues::Ranges),
    ("haproxy.org/whitelist", RestrictingValues::Ranges),
    ("haproxy.org/deny-list", RestrictingValues::Set),
    ("haproxy.org/blacklist", RestrictingValues::Set),
    ("haproxy.org/auth-type", RestrictingValues::Set),
    ("ingress.kubernetes.io/auth-type", RestrictingValues::Set),
    ("ingress.kubernetes.io/auth-secret", RestrictingValues::Set),
    ("ingress.kubernetes.io/auth-url", RestrictingValues::Set),
    (
        "ingress.kubernetes.io/auth-tls-secret",
        RestrictingValues::Set,
    ),
    (
        "haproxy-ingress.github.io/auth-secret",
        RestrictingValues::Set,
    ),
    ("haproxy-ingress.github.io/auth-url", RestrictingValues::Set),
    (
        "haproxy-ingress.github.io/auth-tls-secret",
        RestrictingValues::Set,
    ),
    ("nginx.org/basic-auth-secret", RestrictingValues::Set),
    ("nginx.com/jwt-key", RestrictingValues::Set),
    (
        "alb.ingress.kubernetes.io/scheme",
        RestrictingValues::Is("internal"),
    ),
    (
        "alb.ingress.kubernetes.io/inbound-cidrs",
        RestrictingValues::Ranges,
    ),
    (
        "alb.ingress.kubernetes.io/security-groups",
        RestrictingValues::Set,
    ),
    ("/security-group-prefix-lists", RestrictingValues::Set),
    (
        "appgw.ingress.kubernetes.io/use-private-ip",
        RestrictingValues::Set,
    ),
];

fn restricts(table: &[(&str, RestrictingValues)], key: &str, value: &str) -> bool {
    let is = |word: &str| value.trim().eq_ignore_ascii_case(word);
    let mut rows = table.iter().filter(|(end, _)| key.ends_with(end));
    rows.any(|(_, when)| match when {
        RestrictingValues::Set => !["", "false", "none", "off"].into_iter().any(is),
        RestrictingValues::Is(word) => is(word),
        RestrictingValues::Ranges => {
            !is("") && !value.split(',').any(|one| one.trim() == "0.0.0.0/0")
        }
    })
}

/// Whether the annotation asks a vendor's load balancer to refuse some clients.
pub fn restricts_service(key: &str, value: &str) -> bool {
    restricts(OF_SERVICES, key, value)
}

/// Whether the annotation asks another ingress controller to refuse or authenticate clients.
pub fn restricts_ingress(key: &str, value: &str) -> bool {
    restricts(OF_INGRESSES, key, value)
}

/// The keys of the Service's annotations that [restrict](restricts_service) it.
pub fn service_restrictions(service: &Service) -> impl Iterator<Item = &str> {
    annotations(&service.metadata)
        .filter_map(|(key, value)| restricts_service(key, value).then_some(key))
}

/// The key of the first annotation that [restricts](restricts_ingress) the Ingress.
pub fn ingress_restriction(ingress: &Ingress) -> Option<&str> {
    annotations(&ingress.metadata)
        .find_map(|(key, value)| restricts_ingress(key, value).then_some(key))
}

fn annotations(metadata: &ObjectMeta) -> impl Iterator<Item = (&str, &str)> {
    let all = metadata.annotations.iter().flatten();
    all.map(|(key, value)| (key.as_str(), value.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_annotation_applies_if_the_field_is_empty() {
        let cases: [(&[&str], &str, &[&str]); 4] = [
            (&[], " ", &[]),
            (&[], " 10.0.0.0/8 , ::/0", &["10.0.0.0/8", "::/0"]),
            (&[], ",", &["", ""]),
            (&[" 192.0.2.0/24"], "10.0.0.0/8", &["192.0.2.0/24"]),
        ];
        for (field, annotation, expect) in cases {
            let mut service = Service::default();
            service.metadata.annotations = Some([(SOURCE_RANGES.into(), annotation.into())].into());
            let spec = service.spec.get_or_insert_default();
            spec.load_balancer_source_ranges = Some(field.iter().map(|&one| one.into()).collect());
            assert_eq!(source_ranges(&service), expect);
            assert_eq!(service_restrictions(&service).count(), 0);
        }
    }

    #[test]
    fn the_value_decides_whether_an_annotation_restricts() {
        for (name, value, expect) in [
            ("aws-load-balancer-internal", "0.0.0.0/0", true),
            ("azure-load-balancer-internal", "false", false),
            ("aws-load-balancer-scheme", "internet-facing", false),
            ("load-balancer-type", "Internal", true),
            ("aws-load-balancer-type", "nlb", false),
        ] {
            let key = format!("service.beta.kubernetes.io/{name}");
            assert_eq!(restricts_service(&key, value), expect, "{name}");
        }
        for (name, value, expect) in [
            ("whitelist-source-range", "10.0.0.0/8", true),
            ("whitelist-source-range", "::/0, 0.0.0.0/0", false),
            ("denylist-source-range", "0.0.0.0/0", true),
            ("auth-type", "none", false),
            ("rewrite-target", "/", false),
        ] {
            let key = format!("nginx.ingress.kubernetes.io/{name}");
            assert_eq!(restricts_ingress(&key, value), expect, "{name}");
        }
    }
}
