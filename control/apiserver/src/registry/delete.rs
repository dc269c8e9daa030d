//! Deletes an object immediately, or marks it as terminating until its grace period and finalizers
//! are done. Follows `rest.BeforeDelete` and the generic store's `Delete` of k8s.io/apiserver, and
//! <https://kubernetes.io/docs/concepts/architecture/garbage-collection/>.

use std::slice;
use std::sync::Arc;

use euston_api::labels::{FINALIZER_FOREGROUND, FINALIZER_ORPHAN};
use euston_model::error::{ApiError, Result};
use euston_model::kind::{Dependents, Part};
use euston_model::options::{Deletion, Propagation};
use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};

use super::update::{Precondition, finished};
use super::{ATTEMPTS_MAX, Registry, admission_precondition, database_users};
use crate::admission::{AdmissionAttributes, Request};
use crate::resources::metadata::{self, with_metadata};
use crate::resources::{Resource, name_of};
use crate::storage::{Claims, Entry, ObjectKey};

/// The result of a deletion.
pub struct Deleted {
    /// The object's last state.
    pub entry: Arc<Entry>,
    /// True if it is gone; false if it is terminating.
    pub gone: bool,
    /// Its uid.
    pub uid: Option<String>,
    /// Warnings for the client.
    pub warnings: Vec<String>,
}

impl Registry {
    /// Deletes the object at `key`, or starts its termination.
    ///
    /// # Errors
    /// 404; 409 if a precondition fails; store errors.
    pub async fn delete(
        &self,
        resource: Resource<'_>,
        key: &ObjectKey,
        deletion: &Deletion,
    ) -> Result<Deleted> {
        let precondition = Precondition {
            uid: deletion.uid.clone(),
            resource_version: deletion.resource_version.clone(),
        };
        let warnings = warnings(resource, deletion);
        for _ in 0..ATTEMPTS_MAX {
            self.storage.fresh().await?;
            let entry = resource
                .cache
                .get(key)
                .ok_or_else(|| resource.not_found(name_of(key)))?;
            resource.show_if_possible(slice::from_ref(&entry)).await;
            let parts = entry.parts();
            let old = resource.decode_stored(&entry, &parts)?;
            precondition.check_deletion(resource, old.as_ref(), &entry)?;
            self.admission.delete(resource, old.as_ref())?;
            let ask = AdmissionAttributes {
                resource,
                subresource: "",
                old: Some(old.as_ref()),
                new: None,
                connection: None,
                dry_run: deletion.dry_run,
            };
            let mut judged = self.admission.validate_dynamic(&ask).await?;
            judged.extend(database_users::warning(&self.table, resource, old.meta()));
            let deleted = |entry, gone| Deleted {
                entry,
                gone,
                uid: old.meta().uid.clone(),
                warnings: warnings.iter().chain(&judged).cloned().collect(),
            };
            let rules = &resource.kind.rules;
            let mut new = old.clone_box();
            let graceful = rules.grace_period_seconds(old.as_ref(), deletion.grace_seconds);
            let grace = Grace {
                graceful,
                asked: deletion.grace_seconds,
            };
            let dependents = resource.kind.dependents;
            if !mark(
                new.meta_mut(),
                grace,
                deletion.propagation,
                dependents,
                metadata::now(),
            ) {
                return Ok(deleted(entry, false));
            }
            if old.meta().deletion_timestamp.is_none() {
                rules.mark_terminating(new.as_mut());
            }
            let gone = finished(resource, new.as_ref());
            let lean = match resource.kind.conversion {
                None => resource.encode(&new)?,
                // Only the metadata changes, so no conversion is needed.
                Some(_) => with_metadata(&parts.lean, new.meta()).map_err(ApiError::internal)?,
            };
            let value = resource.seal(lean, parts.owners)?;
            if !gone && value == entry.stored() {
                return Ok(deleted(entry, false));
            }
            if deletion.dry_run {
                let marked = resource.entry(key, entry.revision, value);
                return Ok(deleted(if gone { entry } else { marked }, gone));
            }
            let request = Request::update(resource, Part::Computed, old.as_ref());
            let left = (!gone).then_some(new.as_ref());
            let charged = self.admission.charge(&request, left).await?;
            let claims = if gone {
                self.admission.given_up(old.as_ref())
            } else {
                Claims::default()
            };
            let claims = claims
                .with(charged.companions.clone())
                .deleting(true)
                .on(admission_precondition(resource.kind, None));
            let written = self.write(resource, &entry, &value, gone, &claims).await?;
            if let Some(revision) = written {
                self.settled(resource, revision).await;
                let entry = resource.entry(key, revision, value);
                resource.show_if_possible(slice::from_ref(&entry)).await;
                return Ok(deleted(entry, gone));
            }
            if precondition.resource_version.is_some() {
                return Err(resource.stale(name_of(key)));
            }
        }
        Err(resource.stale(name_of(key)))
    }
}

/// Kubernetes' warning for kinds whose deletion orphans their pods by default.
fn warnings(resource: Resource<'_>, deletion: &Deletion) -> Vec<String> {
    if resource.kind.dependents != Dependents::Orphaned || deletion.propagation.is_some() {
        return Vec::new();
    }
    vec![format!(
        "child pods are preserved by default when {} are deleted; set propagationPolicy=Background to remove them or set propagationPolicy=Orphan to suppress this warning",
        resource.kind.names.plural
    )]
}

/// The grace period of a deletion.
#[derive(Clone, Copy)]
struct Grace {
    /// The effective period in seconds, if the kind supports graceful deletion.
    graceful: Option<i64>,
    /// Seconds that the client asked for.
    asked: Option<i64>,
}

/// Marks an object as terminating. Returns false if a graceful deletion is already in progress and
/// this request does not shorten it.
fn mark(
    meta: &mut ObjectMeta,
    grace: Grace,
    propagation: Option<Propagation>,
    dependents: Dependents,
    now: Time,
) -> bool {
    let running = meta
        .deletion_timestamp
        .as_ref()
        .zip(meta.deletion_grace_period_seconds)
        .map(|(end, given)| (end.0, given.max(0)));
    let mut next = None;
    match (grace.graceful, running) {
        (Some(_), Some((end, given))) if given > 0 => {
            let Some(shorter) = grace.asked.filter(|&asked| asked < given) else {
                return false;
            };
            // The shorter period counts from the first deletion request.
            next = Some((end, shorter - given, shorter));
        }
        (Some(seconds), None) if meta.deletion_timestamp.is_none() => {
            next = Some((now.0, seconds.max(0), seconds.max(0)));
        }
        _ => {}
    }
    if meta.deletion_timestamp.is_none()
        && let Some(generation) = meta.generation
    {
        meta.generation = Some(generation + 1);
    }
    set_finalizer(meta, propagation, dependents);
    // Without a grace period, the deletion timestamp is now at the latest.
    let (from, shift, seconds) = next.unwrap_or_else(|| {
        let end = meta.deletion_timestamp.as_ref().map(|end| end.0);
        (end.map_or(now.0, |end| end.min(now.0)), 0, 0)
    });
    let end = from.saturating_add(SignedDuration::from_secs(shift));
    meta.deletion_timestamp = Some(Time(end.unwrap_or(from)));
    meta.deletion_grace_period_seconds = Some(seconds);
    true
}

/// Sets the garbage collector's finalizer that the propagation policy needs, and removes its other
/// one.
fn set_finalizer(meta: &mut ObjectMeta, propagation: Option<Propagation>, dependents: Dependents) {
    let ours = |f: &str| f == FINALIZER_ORPHAN || f == FINALIZER_FOREGROUND;
    let finalizers = meta.finalizers.get_or_insert_default();
    let had = finalizers.iter().find(|f| ours(f)).cloned();
    let wanted = match (dependents, propagation) {
        (Dependents::None, _) | (_, Some(Propagation::Background)) => None,
        (_, Some(Propagation::Foreground)) => Some(FINALIZER_FOREGROUND.to_owned()),
        (_, Some(Propagation::Orphan)) => Some(FINALIZER_ORPHAN.to_owned()),
        (Dependents::Orphaned, None) => had.or(Some(FINALIZER_ORPHAN.to_owned())),
        (Dependents::Deleted, None) => had,
    };
    finalizers.retain(|f| !ours(f) || Some(f) == wanted.as_ref());
    if let Some(wanted) = wanted
        && !finalizers.contains(&wanted)
    {
        finalizers.push(wanted);
    }
    if finalizers.is_empty() {
        meta.finalizers = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Time {
        Time(jiff::Timestamp::from_second(seconds).unwrap())
    }

    /// The metadata's (deletion timestamp, grace period).
    type State = Option<(i64, Option<i64>)>;

    fn check_grace(had: State, grace: (Option<i64>, Option<i64>), now: i64, expect: State) {
        let mut meta = ObjectMeta {
            generation: Some(1),
            deletion_timestamp: had.map(|(until, _)| at(until)),
            deletion_grace_period_seconds: had.and_then(|(_, grace)| grace),
            ..ObjectMeta::default()
        };
        let before = meta.clone();
        let grace = Grace {
            graceful: grace.0,
            asked: grace.1,
        };
        let changes = mark(&mut meta, grace, None, Dependents::Deleted, at(now));
        let given = meta.deletion_grace_period_seconds;
        let got = meta
            .deletion_timestamp
            .as_ref()
            .map(|t| (t.0.as_second(), given));
        let case = format!("{had:?} {:?} {now}", grace.asked);
        match expect {
            None => assert!(!changes && meta == before, "{case}: {got:?}"),
            Some(_) => assert_eq!((changes, got), (true, expect), "{case}"),
        }
        let generation = if had.is_none() { 2 } else { 1 };
        assert_eq!(meta.generation, Some(generation), "{case}");
    }

    #[test]
    fn a_running_grace_is_only_made_shorter_and_counts_from_its_beginning() {
        let running = Some((130, Some(30)));
        // (what the kind gives, what the client asks for)
        check_grace(None, (Some(30), None), 100, running);
        check_grace(None, (Some(5), Some(5)), 100, Some((105, Some(5))));
        check_grace(None, (Some(0), Some(0)), 100, Some((100, Some(0))));
        check_grace(running, (Some(30), None), 110, None);
        check_grace(running, (Some(60), Some(60)), 110, None);
        check_grace(running, (Some(30), Some(30)), 110, None);
        check_grace(running, (Some(5), Some(5)), 110, Some((105, Some(5))));
        check_grace(running, (Some(0), Some(0)), 110, Some((100, Some(0))));
        // A second deletion without a grace period changes nothing, even if the default is now
        // shorter.
        check_grace(Some((160, Some(60))), (Some(30), None), 110, None);
        // An expired grace period cannot be extended.
        check_grace(
            Some((100, Some(0))),
            (Some(9), Some(9)),
            110,
            Some((100, Some(0))),
        );
        check_grace(
            Some((100, None)),
            (Some(9), Some(9)),
            110,
            Some((100, Some(0))),
        );
    }

    #[test]
    fn kinds_without_grace_end_now() {
        check_grace(None, (None, None), 100, Some((100, Some(0))));
        check_grace(None, (None, Some(30)), 100, Some((100, Some(0))));
        check_grace(
            Some((100, Some(0))),
            (None, None),
            110,
            Some((100, Some(0))),
        );
        check_grace(
            Some((120, Some(0))),
            (None, None),
            110,
            Some((110, Some(0))),
        );
    }

    #[test]
    fn propagation_is_a_finalizer() {
        use Propagation::{Background, Foreground, Orphan};
        let check = |had: &[&str], dependents, policy, expect: &[&str]| {
            let mut meta = ObjectMeta {
                finalizers: Some(had.iter().map(|&f| f.to_owned()).collect()),
                ..ObjectMeta::default()
            };
            set_finalizer(&mut meta, policy, dependents);
            let got = meta.finalizers.unwrap_or_default();
            assert_eq!(got, expect, "{had:?} {dependents:?} {policy:?}");
        };
        let go = Dependents::Deleted;
        check(&["a/b"], go, None, &["a/b"]);
        check(&["a/b", "orphan"], go, Some(Background), &["a/b"]);
        check(&["orphan"], go, Some(Foreground), &["foregroundDeletion"]);
        check(&["foregroundDeletion"], go, Some(Orphan), &["orphan"]);
        check(&["foregroundDeletion"], go, None, &["foregroundDeletion"]);
        check(&["orphan"], go, None, &["orphan"]);
        check(&["orphan"], go, Some(Background), &[]);
        check(&["orphan", "a/b"], go, Some(Orphan), &["orphan", "a/b"]);
        check(
            &["a/b"],
            go,
            Some(Foreground),
            &["a/b", "foregroundDeletion"],
        );
        let stay = Dependents::Orphaned;
        check(&[], stay, None, &["orphan"]);
        check(&["foregroundDeletion"], stay, None, &["foregroundDeletion"]);
        check(&[], stay, Some(Background), &[]);
        check(&[], stay, Some(Foreground), &["foregroundDeletion"]);
        let none = Dependents::None;
        check(&[], none, Some(Foreground), &[]);
        check(&["a/b", "orphan"], none, Some(Orphan), &["a/b"]);
    }
}
