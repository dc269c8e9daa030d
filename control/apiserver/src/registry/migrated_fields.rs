//! Repairs the ownership of objects whose creator was recorded as the owner of what the server added, as earlier releases did.
//!
//! `kubectl apply --server-side` takes over the fields of client-side apply, and then removes those that the manifest lacks.
//! That fails for an immutable field such as a Job's selector. kubectl's annotation tells which fields the user wrote.

use euston_fields::{Diff, Managed, Manager, Schema, Tree};

/// The field manager of `kubectl apply --server-side`.
pub(super) const KUBECTL: &str = "kubectl";
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// Paths that the warning names.
const PATHS_MAX: usize = 8;

/// Releases the fields that only `manager` owns and that its last configuration lacks, so that an apply keeps them. Returns a
/// warning for the client, or `None` if there are no such fields.
pub(super) fn release<'a>(
    schema: &dyn Schema,
    live: &Tree<'_>,
    managed: &mut Managed<'a>,
    manager: &Manager<'a>,
) -> Option<String> {
    let last = live
        .get("metadata")?
        .get("annotations")?
        .get(LAST_APPLIED)?;
    let last = Tree::parse(last.as_str()?.as_bytes()).ok()?;
    let owners = managed.owners().iter();
    let (own, others): (Vec<_>, Vec<_>) = owners.partition(|owner| owner.manager == *manager);
    let mut removed = own.first()?.fields.clone();
    removed.subtract(&euston_fields::owned(schema, &last).ok()?);
    for other in others {
        removed.subtract(&other.fields);
    }
    let mut paths = removed.paths();
    if paths.is_empty() {
        return None;
    }
    if paths.len() > PATHS_MAX {
        let more = paths.split_off(PATHS_MAX).len();
        paths.push(format!("and {more} more"));
    }
    managed.update(
        Diff {
            removed,
            ..Diff::default()
        },
        manager.clone(),
        "",
    );
    Some(format!(
        "fields that are not in the last applied configuration were kept, and kubectl no longer manages them: {}",
        paths.join(", ")
    ))
}
