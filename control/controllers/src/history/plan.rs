//! Finds the ControllerRevision for a template and the old revisions to delete. Does no I/O.
//!
//! Follows `pkg/controller/history` of Kubernetes. `kubectl rollout undo` sends a revision's data
//! back as a strategic merge patch, so it has the form of one.

use std::sync::Arc;

use euston_api::labels::{CONFIG_SEEN, LAST_APPLIED};
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use serde_json::{Value, json};

use super::hash::short_hash;

/// The input for a revision.
pub(crate) struct Source<'a> {
    pub(crate) owner: &'a ObjectMeta,
    pub(crate) reference: OwnerReference,
    pub(crate) template: &'a PodTemplateSpec,
    pub(crate) collision_count: Option<i32>,
    /// The label that carries a revision's hash.
    pub(crate) hash_label: &'static str,
}

/// The write needed to make a revision the newest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Write {
    Nothing,
    Create,
    /// An old template was restored, so its revision gets the next number.
    Renumber,
}

/// A patch that makes a workload's template exactly `template`.
pub(crate) fn data(template: &PodTemplateSpec) -> Value {
    // Serialising a template cannot fail: its keys are strings.
    let mut template = euston_json::to_value(template).unwrap_or_default();
    if let Some(fields) = template.as_object_mut() {
        fields.insert("$patch".to_owned(), "replace".into());
    }
    json!({ "spec": { "template": template } })
}

/// The template stored in a revision, or `None` if it is missing or invalid.
pub(crate) fn template_of(revision: &ControllerRevision) -> Option<PodTemplateSpec> {
    let template = revision.data.0.pointer("/spec/template")?;
    // What it does not know, `$patch` among it, is left out.
    euston_json::from_value(template).ok()
}

/// The revision for the source's template, and the write that makes it the newest of `known`.
pub(crate) fn newest(
    source: &Source<'_>,
    known: &[Arc<ControllerRevision>],
) -> (ControllerRevision, Write) {
    let data = data(source.template);
    let number = |r: &ControllerRevision| r.revision.unwrap_or_default();
    let next = known.iter().map(|r| number(r)).max().unwrap_or_default() + 1;
    // A manually created revision may lack the hash label that identifies its pods.
    let has_hash = |r: &ControllerRevision| {
        let labels = r.metadata.labels.as_ref();
        labels.is_some_and(|labels| labels.contains_key(source.hash_label))
    };
    let equal = known
        .iter()
        .filter(|r| r.data.0 == data && has_hash(r))
        .max_by_key(|r| number(r));
    if let Some(equal) = equal {
        let mut revision = (**equal).clone();
        if number(equal) + 1 == next {
            return (revision, Write::Nothing);
        }
        revision.revision = Some(next);
        note_cause(&mut revision, source.owner);
        return (revision, Write::Renumber);
    }
    let bytes = data.to_string();
    let hash = short_hash(bytes.as_bytes(), source.collision_count);
    let template_labels = source.template.metadata.as_ref();
    let mut labels = template_labels
        .and_then(|meta| meta.labels.clone())
        .unwrap_or_default();
    labels.insert(source.hash_label.to_owned(), hash.clone());
    let owner = source.owner.name.as_deref().unwrap_or_default();
    let mut revision = ControllerRevision {
        metadata: ObjectMeta {
            name: Some(revision_name(owner, &hash)),
            namespace: source.owner.namespace.clone(),
            labels: Some(labels),
            owner_references: Some(vec![source.reference.clone()]),
            ..ObjectMeta::default()
        },
        data: RawExtension(data),
        revision: Some(next),
    };
    note_cause(&mut revision, source.owner);
    (revision, Write::Create)
}

/// Longer owner names are truncated, as in Kubernetes, to stay within 253 characters.
const OWNER_NAME_MAX: usize = 223;

fn revision_name(owner: &str, hash: &str) -> String {
    let cut = owner.get(..OWNER_NAME_MAX).unwrap_or(owner);
    format!("{cut}-{hash}")
}

/// Copies the owner's annotations, which include `kubernetes.io/change-cause`.
fn note_cause(revision: &mut ControllerRevision, owner: &ObjectMeta) {
    let mut annotations = owner.annotations.clone().unwrap_or_default();
    annotations.remove(LAST_APPLIED);
    annotations.remove(CONFIG_SEEN);
    revision.metadata.annotations = (!annotations.is_empty()).then_some(annotations);
}

/// The oldest revisions beyond `limit`, not counting those that `is_live`.
pub(crate) fn surplus(
    known: &[Arc<ControllerRevision>],
    is_live: impl Fn(&ControllerRevision) -> bool,
    limit: i32,
) -> Vec<Arc<ControllerRevision>> {
    let mut old: Vec<_> = known.iter().filter(|r| !is_live(r)).cloned().collect();
    old.sort_by(|a, b| {
        let order = |r: &ControllerRevision| (r.revision, r.metadata.name.clone());
        order(a).cmp(&order(b))
    });
    let surplus = old
        .len()
        .saturating_sub(usize::try_from(limit).unwrap_or_default());
    old.truncate(surplus);
    old
}

#[cfg(test)]
mod tests {
    use super::*;

    fn template(image: &str) -> PodTemplateSpec {
        serde_json::from_value(json!({
            "metadata": {"labels": {"app": "db"}},
            "spec": {"containers": [{"name": "c", "image": image}]},
        }))
        .unwrap()
    }

    fn owner() -> ObjectMeta {
        serde_json::from_value(json!({
            "name": "db", "namespace": "ns", "uid": "u",
            "annotations": {"kubernetes.io/change-cause": "why", LAST_APPLIED: "{}"},
        }))
        .unwrap()
    }

    fn revise(
        image: &str,
        collisions: Option<i32>,
        known: &[Arc<ControllerRevision>],
    ) -> (ControllerRevision, Write) {
        let source = Source {
            owner: &owner(),
            reference: OwnerReference::default(),
            template: &template(image),
            collision_count: collisions,
            hash_label: "hash",
        };
        newest(&source, known)
    }

    #[test]
    fn templates_come_and_come_back() {
        let mut known: Vec<Arc<ControllerRevision>> = Vec::new();
        // (image, what is written, its number)
        for (image, write, number) in [
            ("v1", Write::Create, 1),
            ("v1", Write::Nothing, 1),
            ("v2", Write::Create, 2),
            ("v3", Write::Create, 3),
            ("v1", Write::Renumber, 4),
            ("v1", Write::Nothing, 4),
            ("v3", Write::Renumber, 5),
            ("v4", Write::Create, 6),
        ] {
            let (revision, got) = revise(image, None, &known);
            assert_eq!((got, revision.revision), (write, Some(number)), "{image}");
            assert_eq!(template_of(&revision), Some(template(image)));
            known.retain(|r| r.metadata.name != revision.metadata.name);
            known.push(Arc::new(revision));
        }
        assert_eq!(known.len(), 4);
    }

    #[test]
    fn a_revision_is_a_patch_with_labels_and_a_cause() {
        let (revision, _) = revise("v1", None, &[]);
        assert_eq!(
            revision.data.0,
            json!({"spec": {"template": {
                "$patch": "replace", "metadata": {"labels": {"app": "db"}},
                "spec": {"containers": [{"name": "c", "image": "v1"}]},
            }}})
        );
        let labels = revision.metadata.labels.unwrap();
        assert_eq!(
            revision.metadata.name.unwrap(),
            format!("db-{}", labels["hash"])
        );
        assert_eq!(labels["app"], "db");
        let annotations = revision.metadata.annotations.unwrap();
        assert_eq!(
            annotations.into_keys().collect::<Vec<_>>(),
            ["kubernetes.io/change-cause"]
        );
        let name = |collisions| revise("v1", collisions, &[]).0.metadata.name;
        assert_ne!(name(None), name(Some(1)));
        assert_ne!(name(Some(1)), name(Some(2)));
        assert_eq!(revision_name(&"x".repeat(253), "hash").len(), 228);
    }

    #[test]
    fn only_old_revisions_beyond_the_limit_go() {
        let known: Vec<_> = [4, 2, 3, 1, 5]
            .map(|number| {
                let mut revision = revise(&format!("v{number}"), None, &[]).0;
                revision.revision = Some(number);
                Arc::new(revision)
            })
            .into();
        for (live, limit, expect) in [
            (vec![5], 10, vec![]),
            (vec![5], 4, vec![]),
            (vec![5], 2, vec![1, 2]),
            (vec![5, 1], 2, vec![2]),
            (vec![5, 1], 0, vec![2, 3, 4]),
            (vec![1, 2, 3, 4, 5], 0, vec![]),
            (vec![], -3, vec![1, 2, 3, 4, 5]),
        ] {
            let gone = surplus(&known, |r| live.contains(&r.revision.unwrap()), limit);
            let gone: Vec<i64> = gone.iter().map(|r| r.revision.unwrap()).collect();
            assert_eq!(gone, expect, "{live:?} {limit}");
        }
    }
}
