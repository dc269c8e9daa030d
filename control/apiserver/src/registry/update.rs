//! Updates: replace, patch, status, scale and binding. All use one retry loop around a function
//! from the old object to the new one.

use bytes::Bytes;
use euston_api::field::ErrorList;
use euston_model::error::{ApiError, Result};
use euston_model::kind::{Part, Subresource};
use euston_model::managed_fields::split;
use euston_model::object::{AnyObject, BoxObject};
use euston_model::options::WriteOptions;

use super::full_store::advances_deletion;
use super::ownership::{self, Owners};
use super::{ATTEMPTS_MAX, Registry, Saved, admission_precondition, is_final};
use crate::admission::{self, AdmissionAttributes, Request, Reservation, no_effect};
use crate::resources::{Resource, metadata, name_of};
use crate::storage::{Claims, Entry, ObjectKey};

/// The state that the client expects the object to have.
#[derive(Debug, Clone, Default)]
pub struct Precondition {
    /// The expected UID.
    pub uid: Option<String>,
    /// The expected resourceVersion.
    pub resource_version: Option<String>,
}

impl Precondition {
    /// The precondition that an object sent by a client carries.
    pub fn of(object: &dyn AnyObject) -> Self {
        let given = |text: &Option<String>| text.clone().filter(|t| !t.is_empty());
        Precondition {
            uid: given(&object.meta().uid),
            // A resourceVersion of 0 means no precondition.
            resource_version: given(&object.meta().resource_version).filter(|v| v != "0"),
        }
    }

    /// Checks the precondition against the stored object.
    ///
    /// # Errors
    /// 409 on a mismatch; 400 for an invalid resourceVersion.
    pub fn check(
        &self,
        resource: Resource<'_>,
        object: &dyn AnyObject,
        entry: &Entry,
    ) -> Result<()> {
        if let Some(uid) = &self.uid
            && object.meta().uid.as_ref() != Some(uid)
        {
            let have = object.meta().uid.as_deref().unwrap_or_default();
            return Err(resource.conflict(
                entry.name(),
                &format!(
                    "Precondition failed: UID in precondition: {uid}, UID in object meta: {have}"
                ),
            ));
        }
        match &self.resource_version {
            Some(version)
                if euston_model::options::parse_resource_version(version)? != entry.revision =>
            {
                Err(resource.stale(entry.name()))
            }
            _ => Ok(()),
        }
    }
}

impl Precondition {
    /// The same for the precondition in DeleteOptions, with Kubernetes' messages for deletions.
    pub(super) fn check_deletion(
        &self,
        resource: Resource<'_>,
        object: &dyn AnyObject,
        entry: &Entry,
    ) -> Result<()> {
        let have = object.meta().uid.as_deref().unwrap_or_default();
        if let Some(uid) = self.uid.as_deref().filter(|&uid| uid != have) {
            let why = format!(
                "the UID in the precondition ({uid}) does not match the UID in record ({have}). The object might have been deleted and then recreated"
            );
            return Err(resource.conflict(entry.name(), &why));
        }
        let have = entry.revision.to_string();
        if let Some(version) = self.resource_version.as_ref().filter(|&v| *v != have) {
            let why = format!(
                "the ResourceVersion in the precondition ({version}) does not match the ResourceVersion in record ({have}). The object might have been modified"
            );
            return Err(resource.conflict(entry.name(), &why));
        }
        Ok(())
    }
}

/// The result of a change: the new object, the client's precondition, and warnings.
pub type Changed = (BoxObject, Precondition, Vec<String>);

/// The same, with the `managedFields` (JSON) that an apply computed. Other writes derive them from
/// the change.
pub(super) struct Change {
    pub(super) object: BoxObject,
    pub(super) precondition: Precondition,
    pub(super) warnings: Vec<String>,
    pub(super) owners: Option<Vec<u8>>,
}

/// The result of one update attempt.
enum Attempt {
    Written(Saved),
    /// Nothing was written, because the object is unchanged or this is a dry run.
    Unwritten(Saved),
    /// Another write came first.
    Overtaken {
        /// False if the client set a resourceVersion precondition.
        may_retry: bool,
    },
}

impl Registry {
    /// Replaces the object at `key` with the result of `change`. After a conflict, `change` is
    /// called again unless the client set a resourceVersion.
    ///
    /// # Errors
    /// 404; 409 if the client's precondition fails; 422 with all invalid fields; the errors of
    /// `change`; store errors.
    pub async fn update(
        &self,
        resource: Resource<'_>,
        key: &ObjectKey,
        part: Part,
        options: &WriteOptions,
        mut change: impl FnMut(&BoxObject, &Entry) -> Result<Changed> + Send,
    ) -> Result<Saved> {
        self.change(resource, key, part, options, |old, entry| {
            let (object, precondition, warnings) = change(old, entry)?;
            Ok(Change {
                object,
                precondition,
                warnings,
                owners: None,
            })
        })
        .await
    }

    pub(super) async fn change(
        &self,
        resource: Resource<'_>,
        key: &ObjectKey,
        part: Part,
        options: &WriteOptions,
        mut change: impl FnMut(&BoxObject, &Entry) -> Result<Change> + Send,
    ) -> Result<Saved> {
        if self.may_try(resource, options) {
            // Clients often update an object that they just wrote, so wait for this server's own
            // writes.
            let seen = self.storage.caught_up().await?;
            let tried = self.attempt(resource, key, part, options, &mut change, Some(seen));
            let tried = Box::pin(tried);
            match tried.await {
                Ok(Attempt::Written(saved)) => return Ok(saved),
                Err(error) if is_final(&error) => return Err(error),
                Ok(Attempt::Unwritten(_) | Attempt::Overtaken { .. }) | Err(_) => {}
            }
        }
        for _ in 0..ATTEMPTS_MAX {
            self.storage.fresh().await?;
            let tried = self.attempt(resource, key, part, options, &mut change, None);
            let tried = Box::pin(tried);
            match tried.await? {
                Attempt::Written(saved) | Attempt::Unwritten(saved) => return Ok(saved),
                Attempt::Overtaken { may_retry: true } => {}
                Attempt::Overtaken { may_retry: false } => break,
            }
        }
        Err(resource.stale(name_of(key)))
    }

    /// One attempt on the cached object. `seen` is the caches' revision for an optimistic attempt,
    /// and `None` if they are fresh.
    async fn attempt(
        &self,
        resource: Resource<'_>,
        key: &ObjectKey,
        part: Part,
        options: &WriteOptions,
        change: &mut (impl FnMut(&BoxObject, &Entry) -> Result<Change> + Send),
        seen: Option<u64>,
    ) -> Result<Attempt> {
        let entry = resource.find(key).await?;
        let parts = entry.parts();
        // A kept pod may have fractions of a second in its timestamps, which encoding drops. Other parts would reject that
        // difference as a change of an immutable field.
        let kept = self.starting_pods.take(&entry);
        let old = match kept.filter(|_| matches!(part, Part::Computed | Part::Status)) {
            Some(pod) => pod,
            None => resource.decode_stored(&entry, &parts)?,
        };
        let Change {
            object: mut new,
            precondition,
            mut warnings,
            owners,
        } = change(&old, &entry)?;
        let asked = ownership::asked(new.meta_mut())?;
        precondition.check(resource, old.as_ref(), &entry)?;
        let request = Request::update(resource, part, old.as_ref());
        let ask = AdmissionAttributes {
            resource,
            subresource: ownership::through(part, options),
            old: Some(old.as_ref()),
            new: None,
            connection: None,
            dry_run: options.dry_run,
        };
        normalize(resource, part, new.as_mut(), old.as_ref(), name_of(key))?;
        // Status updates are frequent, and only policies and webhooks mutate them.
        let may_differ = part == Part::Main || self.admission.may_mutate_dynamically(&ask);
        let sent = (may_differ && owners.is_none() && options.manager.is_some())
            .then(|| resource.encode(&new))
            .transpose()?;
        let settled = self.settle(&request, &ask, new, name_of(key), entry.revision);
        let (new, reserved, told) = settled.await?;
        warnings.extend(told);
        self.admission.permit(&request, new.as_ref())?;
        if part != Part::Computed {
            let ask = ask.of(new.as_ref());
            warnings.extend(self.admission.validate_workload(&ask).await?);
            warnings.extend(self.admission.validate_dynamic(&ask).await?);
        }
        warnings.extend(resource.kind.rules.warnings(new.as_ref()));
        let lean = resource.encode(&new)?;
        if !matches!(part, Part::Status | Part::Computed) {
            warnings.extend(request.review_protections(self.table(), new.as_ref())?);
            warnings.extend(admission::ingress_warnings(self.table(), new.as_ref()));
            let namespace = new.meta().namespace.as_deref();
            warnings.extend(admission::release_warning(
                self.table(),
                new.as_ref(),
                old.as_ref(),
            ));
            warnings.extend(no_effect::warnings(
                &resource.kind.names,
                namespace,
                &lean,
                self.admission.cloud_load_balancers,
            ));
        }
        // With a conversion webhook, managed fields refer to the request's version.
        let converts = resource.kind.conversion.is_some();
        let shown = converts.then(|| split(&entry.value));
        let before = shown.as_ref().unwrap_or(&parts);
        let owners = match owners {
            Some(json) => ownership::applied(resource.kind, before, &lean, json),
            None => {
                let (old, sent) = (Some(before), sent.as_deref());
                ownership::written(resource.kind, part, options, old, &lean, sent, &asked)?
            }
        };
        let lean = resource.kind.to_stored(lean).await?;
        let saved = |entry, warnings| Saved {
            entry,
            created: false,
            warnings,
        };
        if owners == Owners::Unchanged && lean == *parts.lean {
            return Ok(Attempt::Unwritten(saved(entry, warnings)));
        }
        let value = resource.seal(lean, owners.or(parts.owners))?;
        let foreseen = resource.foreseen(key, &value).await?;
        let gone = finished(resource, new.as_ref());
        let left = (!gone).then_some(new.as_ref());
        let charged = self.admission.charge(&request, left).await?;
        if options.dry_run {
            let entry = resource.saved(key, entry.revision, value, foreseen);
            return Ok(Attempt::Unwritten(saved(entry, warnings)));
        }
        let ending = gone.then(|| self.admission.given_up(old.as_ref()));
        let claims = ending.unwrap_or_else(|| reserved.claims().clone());
        let growth = value.len().saturating_sub(entry.stored().len());
        let claims = claims
            .with(charged.companions.clone())
            .deleting(gone || advances_deletion(old.meta(), new.meta(), part, growth))
            .on(admission_precondition(resource.kind, seen));
        let written = self.write(resource, &entry, &value, gone, &claims).await?;
        drop(charged);
        let Some(revision) = written else {
            return Ok(Attempt::Overtaken {
                may_retry: precondition.resource_version.is_none(),
            });
        };
        self.settled(resource, revision).await;
        let entry = resource.saved(key, revision, value, foreseen);
        if part == Part::Computed {
            self.starting_pods.keep(&entry, new);
        }
        Ok(Attempt::Written(saved(entry, warnings)))
    }

    /// Replaces `entry` with `value`, or deletes it if `gone`. Returns `None` on a conflict.
    pub(super) async fn write(
        &self,
        resource: Resource<'_>,
        entry: &Entry,
        value: &Bytes,
        gone: bool,
        claims: &Claims,
    ) -> Result<Option<u64>> {
        let (kind, key, at) = (resource.kind, &entry.key, entry.revision);
        let written = if gone {
            self.storage.delete(kind, key, at, claims).await?
        } else {
            let value = value.clone();
            self.storage.update(kind, key, at, value, claims).await?
        };
        Ok(written.ok())
    }

    /// Runs admission and validation. Returns the object to store, its reserved addresses and the
    /// warnings. `at` is the old object's revision.
    async fn settle(
        &self,
        request: &Request<'_>,
        ask: &AdmissionAttributes<'_>,
        mut new: BoxObject,
        name: &str,
        at: u64,
    ) -> Result<(BoxObject, Reservation, Vec<String>)> {
        let (resource, part) = (request.resource, request.part);
        let Some(old) = request.old else {
            return Err(ApiError::internal("the object to update does not exist"));
        };
        let rules = &resource.kind.rules;
        let mut errors = ErrorList::new();
        let mut told = Vec::new();
        if matches!(part, Part::Status | Part::Of(_)) {
            told = self.admission.mutate(request, ask, &mut new).await?;
        }
        match part {
            Part::Status => {
                // A status update may change labels and annotations. The kind's strategy decides
                // the rest.
                metadata::carry_over(new.meta_mut(), old.meta());
                rules.prepare_for_status_update(new.as_mut(), old);
                errors.extend(metadata::validate(resource, new.meta()));
                errors.extend(metadata::validate_update(new.meta(), old.meta()));
                errors.extend(rules.validate_status_update(new.as_ref(), old));
                metadata::refuse(resource, name, &errors)?;
                return Ok((new, Reservation::none(), told));
            }
            Part::Of(part) => {
                if part == Subresource::Approval {
                    // As with a status update, labels and annotations may change.
                    metadata::carry_over(new.meta_mut(), old.meta());
                    errors.extend(metadata::validate(resource, new.meta()));
                    errors.extend(metadata::validate_update(new.meta(), old.meta()));
                } else {
                    *new.meta_mut() = old.meta().clone();
                }
                rules.prepare_for_part_update(part, new.as_mut(), old);
                rules.default(new.as_mut());
                if rules.bumps_generation(new.as_ref(), old) {
                    let generation = old.meta().generation.unwrap_or(0) + 1;
                    new.meta_mut().generation = Some(generation);
                }
                errors.extend(rules.validate(new.as_ref()));
                errors.extend(rules.validate_part_update(part, new.as_ref(), old));
                metadata::refuse(resource, name, &errors)?;
                return Ok((new, Reservation::none(), told));
            }
            Part::Computed => {
                metadata::carry_over(new.meta_mut(), old.meta());
                return Ok((new, Reservation::none(), told));
            }
            Part::Main => {}
        }
        told.extend(self.admission.mutate(request, ask, &mut new).await?);
        rules.prepare_for_update(new.as_mut(), old);
        let mut reserved = self.admission.reserve(new.as_mut(), Some(old), &mut errors);
        if ask.dry_run {
            // A dry run must not hold addresses that real writes need.
            reserved = Reservation::none();
        }
        if rules.bumps_generation(new.as_ref(), old) {
            let generation = old.meta().generation.unwrap_or(0) + 1;
            new.meta_mut().generation = Some(generation);
        }
        errors.extend(metadata::validate(resource, new.meta()));
        errors.extend(metadata::validate_update(new.meta(), old.meta()));
        errors.extend(rules.validate_step(new.as_ref(), old));
        metadata::refuse(resource, name, &errors)?;
        self.admission.validate(request, new.as_mut(), at).await?;
        Ok((new, reserved, told))
    }
}

/// Checks the name and the namespace. An update of the whole object also gets the server's metadata and the defaults.
fn normalize(
    resource: Resource<'_>,
    part: Part,
    new: &mut dyn AnyObject,
    old: &dyn AnyObject,
    name: &str,
) -> Result<()> {
    let given = new.meta().name.as_deref().unwrap_or_default();
    if given != name {
        return Err(name_mismatch(given, name));
    }
    metadata::settle_namespace(resource, new.meta_mut(), old.meta().namespace.as_deref())?;
    if part == Part::Main {
        metadata::carry_over(new.meta_mut(), old.meta());
        resource.kind.rules.default(new);
    }
    Ok(())
}

/// 400 for an object whose name differs from the name in the path.
pub fn name_mismatch(given: &str, name: &str) -> ApiError {
    ApiError::bad_request(format!(
        "the name of the object ({given}) does not match the name on the URL ({name})"
    ))
}

/// Whether the object is terminating and nothing blocks its removal.
pub(super) fn finished(resource: Resource<'_>, object: &dyn AnyObject) -> bool {
    let meta = object.meta();
    meta.deletion_timestamp.is_some()
        && meta.deletion_grace_period_seconds.unwrap_or(0) == 0
        && meta.finalizers.as_ref().is_none_or(Vec::is_empty)
        && !resource.kind.rules.holds_deletion(object)
}
