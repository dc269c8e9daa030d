//! Creating an object.

use euston_api::field::ErrorList;
use euston_model::error::{ApiError, Result};
use euston_model::kind::Part;
use euston_model::object::BoxObject;
use euston_model::options::WriteOptions;

use super::ownership::{self, Owners};
use super::{ATTEMPTS_MAX, Registry, Saved, admission_precondition, is_final};
use crate::admission::{self, AdmissionAttributes, Request, Reservation, no_effect};
use crate::resources::{Resource, metadata};
use crate::storage::ObjectKey;

/// How many names are tried for an object with `generateName` (KEP-4420).
const GENERATED_NAMES_MAX: usize = 8;

impl Registry {
    /// Creates `object` in `namespace`, which is `None` for cluster-scoped kinds.
    ///
    /// # Errors
    /// 409 if it exists; 422 with all invalid fields; 403 or 404 for a terminating or missing
    /// namespace; store errors.
    pub async fn create(
        &self,
        resource: Resource<'_>,
        namespace: Option<&str>,
        object: BoxObject,
        options: &WriteOptions,
    ) -> Result<Saved> {
        self.create_owned(resource, namespace, object, options, None)
            .await
    }

    /// The same, with the managed fields that an apply computed in `owners`.
    pub(super) async fn create_owned(
        &self,
        resource: Resource<'_>,
        namespace: Option<&str>,
        object: BoxObject,
        options: &WriteOptions,
        owners: Option<Owners>,
    ) -> Result<Saved> {
        if self.may_try(resource, options) {
            let seen = self.storage.revision();
            let (object, owners) = (object.clone_box(), owners.clone());
            let tried = self.create_by(Some(seen), resource, namespace, object, options, owners);
            let tried = Box::pin(tried);
            match tried.await {
                Ok(Some(saved)) => return Ok(saved),
                Err(error) if is_final(&error) => return Err(error),
                Ok(None) | Err(_) => {}
            }
        }
        let created = self.create_by(None, resource, namespace, object, options, owners);
        let created = Box::pin(created);
        // `None` is returned only for an attempt on possibly stale caches.
        let overtaken = || ApiError::internal("the create request produced no object");
        created.await?.ok_or_else(overtaken)
    }

    /// One attempt, based on the caches at revision `seen`, or on fresh caches if that is `None`.
    /// Returns `None` if the caches were stale.
    async fn create_by(
        &self,
        seen: Option<u64>,
        resource: Resource<'_>,
        namespace: Option<&str>,
        mut object: BoxObject,
        options: &WriteOptions,
        owners: Option<Owners>,
    ) -> Result<Option<Saved>> {
        let rules = &resource.kind.rules;
        let meta = object.meta_mut();
        let asked = ownership::asked(meta)?;
        metadata::settle_namespace(resource, meta, namespace)?;
        if meta
            .resource_version
            .as_deref()
            .is_some_and(|v| !v.is_empty())
        {
            return Err(ApiError::bad_request(
                "resourceVersion should not be set on objects to be created",
            ));
        }
        metadata::begin(resource, meta);
        let base = meta
            .generate_name
            .clone()
            .filter(|base| !base.is_empty() && meta.name.as_deref().unwrap_or_default().is_empty());
        if let Some(base) = &base {
            meta.name = Some(metadata::generated_name(base));
        }
        if seen.is_none() {
            self.storage.fresh().await?;
        }
        let mut guards = self.admission.namespace(resource, object.meta())?;
        guards.extend(resource.kind.guard.clone());
        let request = Request::create(resource);
        let ask = AdmissionAttributes {
            resource,
            subresource: "",
            old: None,
            new: None,
            connection: None,
            dry_run: options.dry_run,
        };
        rules.default(object.as_mut());
        // As in Kubernetes, the client owns the defaults, but not what admission and the strategy add.
        let owners = match owners {
            Some(owners) => owners,
            None => {
                let sent = resource.encode(&object)?;
                ownership::written(
                    resource.kind,
                    Part::Main,
                    options,
                    None,
                    &sent,
                    None,
                    &asked,
                )?
            }
        };
        let mut warnings = self.admission.mutate(&request, &ask, &mut object).await?;
        rules.prepare_for_create(object.as_mut());
        self.admission.permit(&request, object.as_ref())?;
        // Keep a copy without addresses, to retry if another server allocates the same ones.
        let bare = self
            .admission
            .reserves(object.as_ref())
            .then(|| object.clone_box());
        let mut errors = ErrorList::new();
        let mut reserved = self.admission.reserve(object.as_mut(), None, &mut errors);
        if options.dry_run {
            // A dry run must not hold addresses that real writes need.
            reserved = Reservation::none();
        }
        errors.extend(metadata::validate(resource, object.meta()));
        errors.extend(metadata::validate_create(resource, object.meta()));
        errors.extend(rules.validate(object.as_ref()));
        errors.extend(rules.validate_create(object.as_ref()));
        metadata::refuse(
            resource,
            object.meta().name.as_deref().unwrap_or_default(),
            &errors,
        )?;
        self.admission
            .validate(&request, object.as_mut(), 0)
            .await?;
        let ask = ask.of(object.as_ref());
        warnings.extend(self.admission.validate_workload(&ask).await?);
        warnings.extend(self.admission.validate_dynamic(&ask).await?);
        warnings.extend(rules.warnings(object.as_ref()));
        warnings.extend(request.review_protections(self.table(), object.as_ref())?);
        warnings.extend(admission::ingress_warnings(self.table(), object.as_ref()));
        // Without the addresses that the server allocated, which need no warning.
        let json = resource.encode(bare.as_ref().unwrap_or(&object))?;
        if !no_effect::is_from_template(&resource.kind.names, object.meta()) {
            warnings.extend(no_effect::warnings(
                &resource.kind.names,
                namespace,
                &json,
                self.admission.cloud_load_balancers,
            ));
        }
        // Reuse the encoding if no addresses were added.
        let mut encoded = bare.is_none().then_some(json);

        let attempts = if base.is_some() {
            GENERATED_NAMES_MAX
        } else {
            ATTEMPTS_MAX
        };
        for _ in 0..attempts {
            let name = object.meta().name.clone().unwrap_or_default();
            let key = ObjectKey::new(namespace, &name);
            let lean = match encoded.take() {
                Some(json) => json,
                None => resource.encode(&object)?,
            };
            let lean = resource.kind.to_stored(lean).await?;
            let value = resource.seal(lean, owners.or(None))?;
            let foreseen = resource.foreseen(&key, &value).await?;
            let charged = self
                .admission
                .charge(&request, Some(object.as_ref()))
                .await?;
            if options.dry_run {
                if resource.cache.get(&key).is_some() {
                    return Err(self.exists(resource, &name));
                }
                let entry = resource.saved(&key, 0, value, foreseen);
                return Ok(Some(Saved {
                    entry,
                    created: true,
                    warnings,
                }));
            }
            let claims = reserved.claims().clone().with(charged.companions.clone());
            let claims = claims.on(admission_precondition(resource.kind, seen));
            let stored = value.clone();
            let written = self
                .storage
                .create(resource.kind, &key, stored, &guards, &claims);
            let written = written.await?;
            drop(charged);
            if let Ok(revision) = written {
                self.settled(resource, revision).await;
                let entry = resource.saved(&key, revision, value, foreseen);
                self.starting_pods.keep(&entry, object);
                return Ok(Some(Saved {
                    entry,
                    created: true,
                    warnings,
                }));
            }
            if seen.is_some() {
                return Ok(None);
            }
            // The name is taken, the namespace was deleted, or another write took an address.
            self.storage.fresh().await?;
            self.admission.namespace(resource, object.meta())?;
            if resource.cache.is_closed() {
                return Err(ApiError::no_such_path());
            }
            match &base {
                Some(base) => {
                    object.meta_mut().name = Some(metadata::generated_name(base));
                    rules.renamed(object.as_mut(), &name);
                }
                None if resource.cache.get(&key).is_some() => {
                    return Err(self.exists(resource, &name));
                }
                // The conflicting object has been deleted since, so the name is free again.
                None => {}
            }
            if let Some(bare) = &bare {
                let name = object.meta().name.clone();
                object = bare.clone_box();
                object.meta_mut().name = name;
                let mut errors = ErrorList::new();
                reserved = self.admission.reserve(object.as_mut(), None, &mut errors);
                let name = object.meta().name.as_deref().unwrap_or_default();
                metadata::refuse(resource, name, &errors)?;
            }
        }
        if base.is_some() {
            let name = object.meta().name.as_deref().unwrap_or_default();
            let names = &resource.kind.names;
            return Err(ApiError::no_free_name(&names.group, &names.plural, name));
        }
        Err(ApiError::timeout(format!(
            "creating {} {:?} conflicted with other writes {ATTEMPTS_MAX} times; try again",
            resource.kind.names.kind,
            object.meta().name.as_deref().unwrap_or_default()
        )))
    }

    fn exists(&self, resource: Resource<'_>, name: &str) -> ApiError {
        ApiError::already_exists(
            &resource.kind.names.group,
            &resource.kind.names.plural,
            name,
        )
    }
}
