//! Server-side apply: a client sends the fields that it wants and becomes their manager.

use std::borrow::Cow;

use bytes::Bytes;
use euston_fields::{ApplyError, Config, Managed, Manager, Operation, SchemaMismatch, Tree};
use euston_model::error::{ApiError, Result};
use euston_model::kind::{Kind, Part};
use euston_model::managed_fields::split;
use euston_model::options::{FieldValidation, WriteOptions};

use super::update::Change;
use super::{ATTEMPTS_MAX, Precondition, Registry, Saved, migrated_fields, ownership};
use crate::resources::{Resource, name_of, namespace_of};
use crate::storage::{Entry, ObjectKey};

/// The body of a server-side apply.
pub struct ApplyConfiguration {
    /// The desired fields as JSON: a partial object with `apiVersion` and `kind`.
    pub config: Bytes,
    /// The expected UID and resourceVersion.
    pub precondition: Precondition,
    /// Whether to take over fields from other managers.
    pub force: bool,
    /// Whether the client may create a missing object.
    pub may_create: bool,
    /// Warnings found while parsing the request.
    pub warnings: Vec<String>,
}

impl Registry {
    /// Applies a configuration to the object at `key`. A missing object is created, unless the
    /// apply is to a subresource.
    ///
    /// # Errors
    /// 400 if the configuration does not match the type; 409 with the conflicting managers and
    /// fields, or if the precondition fails; 403 if the client may not create; those of
    /// [`Registry::update`] and [`Registry::create`].
    pub async fn apply(
        &self,
        resource: Resource<'_>,
        key: &ObjectKey,
        part: Part,
        options: &WriteOptions,
        application: &ApplyConfiguration,
    ) -> Result<Saved> {
        let is_kubectl = options.manager.as_deref() == Some(migrated_fields::KUBECTL);
        let mut invalid = None;
        for _ in 0..ATTEMPTS_MAX {
            let change = |entry: &Entry| {
                self.applied(
                    resource,
                    part,
                    options,
                    application,
                    entry,
                    invalid.as_ref(),
                )
            };
            let changed = self
                .change(resource, key, part, options, |_, entry| change(entry))
                .await;
            match changed {
                Err(error) if error.code == 404 && creates(part, options) => {}
                Err(error)
                    if error.code == 422
                        && is_kubectl
                        && invalid.is_none()
                        && creates(part, options) =>
                {
                    invalid = Some(error);
                    continue;
                }
                other => return other,
            }
            let name = name_of(key);
            if let Some(uid) = &application.precondition.uid {
                return Err(resource.conflict(
                    name,
                    &format!("uid mismatch: the provided object specified uid {uid}, and no existing object was found"),
                ));
            }
            if !application.may_create {
                let names = &resource.kind.names;
                let why = "it does not exist, and you may not create it by applying it";
                return Err(ApiError::forbidden(&names.group, &names.plural, name, why));
            }
            let config = self.config(resource, part, options, application)?;
            let applied = euston_fields::apply(
                resource.kind.rules.shown_schema(),
                None,
                Managed::default(),
                &config,
                &ownership::now(),
            )
            .map_err(|error| refused(resource, key, error))?;
            let owners = stored(resource.kind, applied.managed);
            let object = applied.object.to_json();
            let (object, _) = self.decode(resource, object.as_bytes(), FieldValidation::Ignore)?;
            let given = object.meta().name.as_deref().unwrap_or_default();
            if given != name {
                return Err(super::update::name_mismatch(given, name));
            }
            let owners = ownership::Owners::New((!owners.is_empty()).then(|| owners.to_json()));
            let created = self
                .create_owned(resource, namespace_of(key), object, options, Some(owners))
                .await;
            match created {
                // Another client created it first. Retry as an update.
                Err(error) if error.reason == "AlreadyExists" && !options.dry_run => {}
                Err(error) => return Err(error),
                Ok(mut saved) => {
                    saved
                        .warnings
                        .splice(0..0, application.warnings.iter().cloned());
                    return Ok(saved);
                }
            }
        }
        Err(resource.stale(name_of(key)))
    }

    /// `invalid` is the error of an earlier attempt. It stands unless there are [`migrated_fields`] to release.
    fn applied(
        &self,
        resource: Resource<'_>,
        part: Part,
        options: &WriteOptions,
        application: &ApplyConfiguration,
        entry: &Entry,
        invalid: Option<&ApiError>,
    ) -> Result<Change> {
        let kind = resource.kind;
        let parts = entry.parts();
        // Merge in the request's API version.
        let live = split(&entry.value).lean;
        let live = Tree::parse(&live).map_err(ApiError::internal)?;
        let mut managed = ownership::read(kind, parts.owners);
        for (here, there) in kind.rules.aliases() {
            managed.rename(there, here);
        }
        let config = self.config(resource, part, options, application)?;
        let mut warnings = application.warnings.clone();
        if let Some(error) = invalid {
            let schema = kind.rules.shown_schema();
            let warning = migrated_fields::release(schema, &live, &mut managed, &config.manager);
            warnings.push(warning.ok_or_else(|| error.clone())?);
        }
        let applied = euston_fields::apply(
            kind.rules.shown_schema(),
            Some(&live),
            managed,
            &config,
            &ownership::now(),
        )
        .map_err(|error| refused(resource, &entry.key, error))?;
        let object = applied.object.to_json();
        let (object, _) = self.decode(resource, object.as_bytes(), FieldValidation::Ignore)?;
        Ok(Change {
            object,
            precondition: application.precondition.clone(),
            warnings,
            owners: Some(stored(kind, applied.managed).to_json()),
        })
    }

    fn config<'a>(
        &self,
        resource: Resource<'_>,
        part: Part,
        options: &'a WriteOptions,
        application: &'a ApplyConfiguration,
    ) -> Result<Config<'a>> {
        let status = part == Part::Status;
        let object = Tree::parse(&application.config)
            .map_err(|e| ApiError::bad_request(format!("error decoding the configuration: {e}")))?;
        Ok(Config {
            object,
            manager: Manager {
                name: Cow::Borrowed(options.manager.as_deref().unwrap_or_default()),
                operation: Operation::Apply,
                api_version: Cow::Owned(resource.kind.owned_in()),
                subresource: Cow::Borrowed(ownership::through(part, options)),
            },
            force: application.force,
            only: status.then_some("status"),
            except: ownership::has_status(resource.kind).then_some("status"),
        })
    }
}

/// Renames the fields in `managed` from the request's version to the stored one.
fn stored<'a>(kind: &Kind, mut managed: Managed<'a>) -> Managed<'a> {
    for (here, there) in kind.rules.aliases() {
        managed.rename(here, there);
    }
    managed
}

/// Whether an apply creates a missing object.
fn creates(part: Part, options: &WriteOptions) -> bool {
    part == Part::Main && options.subresource.is_empty()
}

fn refused(resource: Resource<'_>, key: &ObjectKey, error: ApplyError) -> ApiError {
    match error {
        ApplyError::Conflicts(conflicts) => ApiError::apply_conflict(&conflicts),
        ApplyError::Misfits(misfits) => {
            let names = &resource.kind.names;
            ApiError::bad_request(format!(
                "failed to create typed patch object ({}; {}, Kind={}): {}",
                key.as_str(),
                names.api_version(),
                names.kind,
                listed(&misfits)
            ))
        }
    }
}

fn listed(misfits: &[SchemaMismatch]) -> String {
    if let [one] = misfits {
        return one.to_string();
    }
    let all = misfits.iter().map(|misfit| format!("\n  {misfit}"));
    format!("errors:{}", all.collect::<String>())
}
