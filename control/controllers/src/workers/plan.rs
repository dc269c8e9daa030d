//! The writes that give an application the workers of a release. No I/O.

use euston_release::commands::{DERIVED_FROM, InvalidWorkers, Worker};
use serde_json::{Value, json};

pub(super) enum Write {
    Create(Value),
    Replace(Value),
    Delete(Value),
}

/// `owner` refers to the application, `set` is the ReplicaSet of its release, and `live` are the Deployments of its workers.
/// A change to one of them lasts until the next release.
pub(super) fn plan(
    owner: &Value,
    set: &Value,
    mut live: Vec<Value>,
) -> Result<Vec<Write>, InvalidWorkers> {
    let (release, source) = (&set["spec"]["template"], &set["metadata"]["name"]);
    let mut writes = Vec::new();
    for worker in Worker::all(release)? {
        let mut wanted = worker.deployment(owner["name"].as_str().unwrap_or_default(), release);
        let index = live
            .iter()
            .position(|one| one["metadata"]["name"] == wanted["metadata"]["name"]);
        let write = match index.map(|index| live.remove(index)) {
            Some(one) if one["metadata"]["annotations"][DERIVED_FROM] == *source => continue,
            Some(mut one) => {
                wanted["metadata"] = one["metadata"].take();
                Write::Replace
            }
            None => {
                wanted["metadata"]["ownerReferences"] = json!([owner]);
                Write::Create
            }
        };
        wanted["metadata"]["annotations"][DERIVED_FROM] = source.clone();
        writes.push(write(wanted));
    }
    writes.extend(live.into_iter().map(Write::Delete));
    Ok(writes)
}
