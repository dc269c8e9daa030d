//! Warnings about settings that are valid and stored, but that nothing in the cluster acts on.
//!
//! [`table`] lists them, in the notation of [`pattern`]. A test compares the table with docs/reference/limits.md.

mod pattern;
mod table;
#[cfg(test)]
mod tests;

use euston_api::exposure::{SOURCE_RANGES, restricts_ingress, restricts_service};
use euston_fields::Tree;
use euston_model::kind::Names;

use table::{SECTIONS, UNUSED_KINDS, spec};

/// Warnings for one object. Further ones are dropped, because clients limit the size of response headers.
const WARNINGS_MAX: usize = 32;

/// The warnings for an object, given as JSON. `cloud` is whether a cloud serves LoadBalancer Services.
pub fn warnings(names: &Names, namespace: Option<&str>, json: &[u8], cloud: bool) -> Vec<String> {
    of_kind(&names.group, &names.kind, namespace, json, cloud)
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
    if matches!(
        (group, kind),
        ("", "Service") | ("networking.k8s.io", "Ingress")
    ) {
        let object = parsed.insert(Tree::parse(json).unwrap_or(Tree::Null));
        effective.push(format!("metadata.annotations[{SOURCE_RANGES}]"));
        for (key, effect) in restrictions(kind, object, cloud)
            .into_iter()
            .take(WARNINGS_MAX)
        {
            let path = format!("metadata.annotations[{key}]");
            warnings.push(format!("{path}: restricts access, which {effect}"));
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

/// The annotations of a Service or an Ingress that make it unreachable, each with the explanation.
fn restrictions<'a>(kind: &str, object: &'a Tree<'_>, cloud: bool) -> Vec<(&'a str, &'static str)> {
    let is_ingress = kind == "Ingress";
    let on_nodes = !cloud
        && spec(object, "type") == Some("LoadBalancer")
        && spec(object, "loadBalancerClass").is_none();
    let mut found = Vec::new();
    if let Some(Tree::Map(all)) = object
        .get("metadata")
        .and_then(|one| one.get("annotations"))
    {
        for (key, value) in all.iter() {
            let (key, value): (&str, _) = (key, value.as_str().unwrap_or_default());
            if is_ingress && restricts_ingress(key, value) {
                found.push((key, "the built-in gateway cannot enforce, so it responds with 403; restrict access in the application, and remove the annotation"));
            } else if on_nodes && restricts_service(key, value) {
                found.push((key, "the nodes cannot enforce, so the Service gets no load balancer; replace the annotation with spec.loadBalancerSourceRanges"));
            }
        }
    }
    found
}
