//! Warnings about settings that are valid and stored, but that nothing in the cluster acts on.
//!
//! [`table`] lists them, in the notation of [`pattern`]. A test compares the table with docs/reference/limits.md.

mod pattern;
mod table;
#[cfg(test)]
mod tests;

use euston_fields::Tree;
use euston_model::kind::Names;

use table::{SECTIONS, UNUSED_KINDS};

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
                    if warnings.len() < WARNINGS_MAX {
                        warnings.push(format!("{found}: {}: {reason}", section.effect));
                    }
                });
            }
        }
    }
    warnings
}
