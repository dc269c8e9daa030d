//! The API requests that the page needs. No I/O.
//!
//! The token gives no access to Secrets, to `exec`, or to the `proxy` subresources, whose responses come from pods.

use axum::http::Method;

/// The methods for a resource or a subresource.
fn methods(group: &str, resource: &str, subresource: Option<&str>) -> &'static [&'static str] {
    match (group, resource, subresource) {
        ("apps", "deployments" | "statefulsets", Some("scale")) => &["GET", "PATCH"],
        ("apps", "deployments" | "statefulsets" | "daemonsets", None)
        | ("batch", "cronjobs", None)
        | ("core.spinkube.dev", "spinapps", None)
        | ("serving.knative.dev", "services", None) => &["GET", "PATCH", "DELETE"],
        ("batch", "jobs", None) => &["GET", "POST", "DELETE"],
        ("", "namespaces" | "nodes" | "pods" | "events" | "services", None)
        | ("", "pods", Some("log"))
        | ("apps", "replicasets" | "controllerrevisions", None)
        | ("networking.k8s.io", "ingresses", None)
        | ("serving.knative.dev", "revisions", None)
        | ("eventing.knative.dev", "triggers", None)
        | ("sources.knative.dev", "pingsources", None)
        | ("metrics.k8s.io", "nodes", None)
        | ("metrics.euston.dev", "workloadmetrics", None)
        | ("data.euston.dev", "databases", None)
        | ("keyvalue.euston.dev", "buckets", None | Some("data")) => &["GET"],
        ("authorization.k8s.io", "selfsubjectaccessreviews", None)
        | ("authentication.k8s.io", "selfsubjectreviews", None) => &["POST"],
        _ => &[],
    }
}

pub(crate) fn is_allowed(method: &Method, path: &str) -> bool {
    let segments: Vec<_> = path.split('/').collect();
    // No escapes, dot segments or empty segments: a server must not read the path differently.
    let is_plain = |segment: &&str| {
        let is_plain_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        !matches!(*segment, "" | "." | "..") && segment.bytes().all(is_plain_byte)
    };
    if !segments.iter().skip(1).all(is_plain) {
        return false;
    }
    let (group, rest) = match segments.as_slice() {
        ["", "version"]
        | [
            "",
            "euston",
            "v1",
            "members" | "status" | "database-history",
        ]
        | ["", "euston", "v1", "database-history", _]
        | ["", "euston", "v1", "status", "servers"]
        | ["", "euston", "v1", "logs", _, _, _] => {
            return method == Method::GET;
        }
        ["", "api", "v1", rest @ ..] => ("", rest),
        ["", "apis", group, _version, rest @ ..] => (*group, rest),
        _ => return false,
    };
    let rest = match rest {
        ["namespaces", _, rest @ ..] if !rest.is_empty() => rest,
        rest => rest,
    };
    let allowed: &[&str] = match rest {
        [_] if method == Method::DELETE => &[],
        [resource] | [resource, _] => methods(group, resource, None),
        [resource, _, subresource] => methods(group, resource, Some(subresource)),
        _ => &[],
    };
    allowed.contains(&method.as_str())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};

    use super::*;

    #[test]
    fn only_the_requests_of_the_page_are_allowed() {
        for (request, expected) in [
            ("GET /version", true),
            ("GET /api/v1/namespaces/a", true),
            ("GET /api/v1/namespaces/proxy/pods/proxy/log", true),
            ("PATCH /apis/apps/v1/namespaces/a/deployments/b/scale", true),
            ("DELETE /apis/apps/v1/namespaces/a/deployments/b", true),
            ("DELETE /apis/apps/v1/namespaces/a/deployments", false),
            ("DELETE /apis/batch/v1/jobs", false),
            ("DELETE /api/v1/namespaces/a", false),
            ("GET /euston/v1/logs/a/Deployment/b", true),
            ("GET /apis/data.euston.dev/v1/databases", true),
            ("GET /apis/eventing.knative.dev/v1/triggers", true),
            ("GET /euston/v1/triggers/a/b/deadletters", false),
            ("GET /euston/v1/databases/a/b/file", false),
            ("GET /euston/v1/database-history/a", true),
            ("GET /euston/v1/status", true),
            ("GET /euston/v1/status/local", false),
            ("POST /euston/v1/members", false),
            ("GET /euston/v1/snapshot", false),
            ("GET /api/v1/namespaces/a/secrets", false),
            ("GET /api/v1/watch/secrets", false),
            ("GET /api/v1/namespaces/a/pods/b/exec", false),
            ("GET /api/v1/namespaces/a/services/b/proxy", false),
            ("GET /api/v1/nodes/a/proxy/pods", false),
            ("GET /api/v1/namespaces/a/pods/b%2Fproxy", false),
            ("GET /api/v1/namespaces/a/pods/../log", false),
            ("GET /api/v1/namespaces//pods", false),
        ] {
            let (method, path) = request.split_once(' ').unwrap();
            let allowed = is_allowed(&method.parse().unwrap(), path);
            assert_eq!(allowed, expected, "{request}");
        }
    }

    proptest! {
        #![proptest_config(Config { cases: 2000, rng_seed: RngSeed::Fixed(22), failure_persistence: None, ..Config::default() })]

        #[test]
        fn below_a_pod_only_the_log_is_allowed(rest in r"(/(log|proxy|exec|pods|namespaces|\.\.|%2F|\PC{0,2})){1,4}") {
            let path = format!("/api/v1/namespaces/a/pods/b{rest}");
            crate::fuzz::dashboard_paths(path.as_bytes());
            prop_assert_eq!(is_allowed(&Method::GET, &path), rest == "/log");
        }
    }
}
