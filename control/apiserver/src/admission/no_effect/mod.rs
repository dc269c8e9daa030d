//! Warnings about settings that are valid and stored, but that nothing in the cluster acts on.
//!
//! [`table`] lists them, in the notation of [`pattern`]. A test compares the table with docs/reference/no-effect.md.

mod pattern;
mod table;
#[cfg(test)]
mod tests;

use euston_api::exposure::{SOURCE_RANGES, restricts_service};
use euston_fields::Tree;
use euston_gateway::annotations::{self, Defaults, FROM_PROJECT, SOLVER_FOR};
use euston_gateway::api::GROUP as GATEWAY_API;
use euston_gateway::model::Kind;
use euston_gateway::placement::INHERITED;
use euston_model::kind::Names;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

use table::{SECTIONS, UNUSED_KINDS, spec};

/// Warnings for one object. Further ones are dropped, because clients limit the size of response headers.
const WARNINGS_MAX: usize = 32;
/// By Euston's own clients.
const WRITTEN_ON_INGRESSES: [&str; 3] = [SOLVER_FOR, FROM_PROJECT, INHERITED];

/// The warnings for an object, given as JSON. `cloud` is whether a cloud serves LoadBalancer Services.
pub fn warnings(names: &Names, namespace: Option<&str>, json: &[u8], cloud: bool) -> Vec<String> {
    of_kind(&names.group, &names.kind, namespace, json, cloud)
}

/// Whether this is a pod of a built-in workload, which got the warnings for its template.
pub fn is_from_template(names: &Names, meta: &ObjectMeta) -> bool {
    let is_built_in =
        |owner: &OwnerReference| matches!(owner.api_version.as_str(), "apps/v1" | "batch/v1");
    (names.group.as_str(), names.kind.as_str()) == ("", "Pod")
        && euston_api::owners::controller_of(meta).is_some_and(is_built_in)
}

fn of_kind(
    group: &str,
    kind: &str,
    namespace: Option<&str>,
    json: &[u8],
    cloud: bool,
) -> Vec<String> {
    let mut unused = UNUSED_KINDS.iter();
    if let Some((.., reason)) = unused.find(|(g, kinds, _)| *g == group && kinds.contains(&kind)) {
        return vec![format!("this {kind} has no effect: {reason}")];
    }
    let mut warnings = Vec::new();
    let mut parsed = None;
    // The paths of settings that match a pattern, but have an effect.
    let mut effective = Vec::new();
    if let ("", "Service")
    | ("networking.k8s.io", "Ingress")
    | (GATEWAY_API, "HTTPRoute" | "GRPCRoute") = (group, kind)
    {
        let object = parsed.insert(Tree::parse(json).unwrap_or(Tree::Null));
        let found = match kind {
            "Service" => of_service(object, cloud),
            "Ingress" => of_route(Kind::Ingress, namespace, object),
            _ => of_route(Kind::HttpRoute, namespace, object),
        };
        for (key, warning) in found {
            let path = format!("metadata.annotations[{key}]");
            let warning = warning.filter(|_| warnings.len() < WARNINGS_MAX);
            warnings.extend(warning.map(|warning| format!("{path}: {warning}")));
            effective.push(path);
        }
    }
    for section in SECTIONS {
        let mut kinds = section.kinds.iter();
        let Some((.., root)) = kinds.find(|(g, k, _)| (*g, *k) == (group, kind)) else {
            continue;
        };
        if (section.namespace.is_some() && section.namespace != namespace)
            || (section.for_cloud && cloud)
        {
            continue;
        }
        let object = parsed.get_or_insert_with(|| Tree::parse(json).unwrap_or(Tree::Null));
        let mut steps = root.split_terminator('.');
        let Some(object) = steps.try_fold(&*object, |at, name| at.get(name)) else {
            continue;
        };
        if !(section.applies)(object) {
            continue;
        }
        for (settings, reason) in section.rows {
            for setting in *settings {
                pattern::find(object, root, setting, &mut |found| {
                    if warnings.len() < WARNINGS_MAX && !effective.iter().any(|path| path == found)
                    {
                        warnings.push(format!("{found}: {}: {reason}", section.effect));
                    }
                });
            }
        }
    }
    warnings
}

/// The keys of annotations that the table does not apply to, each with its own warning if it has one.
type Known = Vec<(String, Option<String>)>;

fn annotations_of<'a>(object: &'a Tree<'_>) -> Vec<(&'a str, &'a str)> {
    match object
        .get("metadata")
        .and_then(|meta| meta.get("annotations"))
    {
        Some(Tree::Map(all)) => Vec::from_iter(
            all.iter()
                .map(|(key, value)| (&**key, value.as_str().unwrap_or_default())),
        ),
        _ => Vec::new(),
    }
}

fn of_service(object: &Tree<'_>, cloud: bool) -> Known {
    const WHY: &str = "restricts access, which the nodes cannot enforce, so the Service gets no load balancer; replace the annotation with spec.loadBalancerSourceRanges";
    let on_nodes = !cloud
        && spec(object, "type") == Some("LoadBalancer")
        && spec(object, "loadBalancerClass").is_none();
    let restricting = annotations_of(object)
        .into_iter()
        .filter(|(key, value)| on_nodes && restricts_service(key, value));
    let found = restricting.map(|(key, _)| (key.to_owned(), Some(WHY.to_owned())));
    found.chain([(SOURCE_RANGES.to_owned(), None)]).collect()
}

fn of_route(kind: Kind, namespace: Option<&str>, object: &Tree<'_>) -> Known {
    let all = annotations_of(object);
    let meta = ObjectMeta {
        namespace: namespace.map(str::to_owned),
        annotations: Some(
            all.iter()
                .map(|&(key, value)| (key.into(), value.into()))
                .collect(),
        ),
        ..ObjectMeta::default()
    };
    let settings = annotations::read(kind, &meta, Defaults::Euston);
    let found = all.into_iter().filter_map(|(key, _)| {
        let why = settings.invalid.get(key).map(String::as_str);
        let warning = match settings.unenforced.contains_key(key) {
            _ if settings.effective.contains(key) || WRITTEN_ON_INGRESSES.contains(&key) => None,
            _ if annotations::is_of_release(key) => None,
            true => Some(format!(
                "restricts access, which the built-in gateway cannot enforce, so it responds with 403; {}",
                why.unwrap_or("restrict access in another way, and remove the annotation")
            )),
            false => Some(format!("has no effect on the built-in gateway: {}", why?)),
        };
        Some((key.to_owned(), warning))
    });
    found.collect()
}
