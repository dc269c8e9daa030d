//! The policies that a Namespace sets for its pods: Pod Security and the capability policy. See docs/operations/pod-policies.md.
//!
//! Pod Security is enforced here. The capability policy is enforced by nodes, and only causes warnings here.

mod capabilities;
mod endpoints;
mod image_cache;
mod namespace;
mod workload;

use std::sync::Arc;

use euston_interfaces::policy::{DEFAULTS_NAMESPACE, Policy};
use euston_model::error::{ApiError, Result};
use euston_model::kind::Subresource;
use euston_model::object::AnyObject;
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::AdmissionAttributes;
use super::plugin::Lookup;
use super::pod_security::{Level, Modes, PodSecurityConfig, Standard};
use crate::audit;
use crate::resources::table::Table;
use crate::storage::ResourceCache;
use image_cache::ImageCache;
use workload::Workload;

/// Warnings of one kind for one request. Further ones are dropped, because clients limit the size of response headers.
const WARNINGS_MAX: usize = 32;

/// The namespace policies that apply to pods and their templates.
pub struct WorkloadPolicies {
    namespaces: Lookup<Namespace>,
    /// Not an admission input: it is read only for warnings.
    pods: Arc<ResourceCache>,
    images: Arc<ImageCache>,
    config: PodSecurityConfig,
}

impl WorkloadPolicies {
    /// Reads namespaces and pods from `table`, and the images of the cluster's registry from `images`.
    pub fn new(
        table: &Arc<Table>,
        images: euston_images::Registry,
        config: PodSecurityConfig,
    ) -> Result<Self> {
        let cache = |plural: &str| {
            let missing = || ApiError::internal(format!("the kind {plural} is not registered"));
            let row = table.row_of("", plural);
            row.map(|row| row.cache).ok_or_else(missing)
        };
        Ok(Self {
            namespaces: Lookup::new(cache("namespaces")?),
            pods: cache("pods")?,
            images: Arc::new(ImageCache::new(&images)),
            config,
        })
    }

    /// The capability policy in force for a Namespace.
    fn capability_policy(&self, namespace: &ObjectMeta) -> Policy {
        let default = || match namespace.name.as_deref() {
            Some(DEFAULTS_NAMESPACE) => Policy::cluster_default(namespace.annotations.as_ref()),
            _ => {
                let source = self.namespaces.get(DEFAULTS_NAMESPACE);
                Policy::cluster_default(
                    source
                        .as_ref()
                        .and_then(|one| one.metadata.annotations.as_ref()),
                )
            }
        };
        Policy::own(namespace.annotations.as_ref()).unwrap_or_else(default)
    }

    /// Checks the creation or update of a valid object, and returns the warnings.
    pub(super) async fn validate(&self, ask: &AdmissionAttributes<'_>) -> Result<Vec<String>> {
        let Some(new) = ask.new else {
            return Ok(Vec::new());
        };
        if new.as_any().is::<Namespace>() {
            return Box::pin(self.validate_namespace(ask, new)).await;
        }
        let changes_spec = ask.subresource.is_empty()
            || ask.subresource == Subresource::EphemeralContainers.name();
        let namespace = new.meta().namespace.as_deref().filter(|_| changes_spec);
        let Some(namespace) = namespace.and_then(|name| self.namespaces.get(name)) else {
            return Ok(Vec::new());
        };
        let (modes, _) = Modes::parse(namespace.metadata.labels.as_ref(), self.config.defaults);
        let policy = self.capability_policy(&namespace.metadata);
        let name = new.meta().namespace.as_deref().unwrap_or_default();
        let user = ask.resource.by.map(|user| &*user.name);
        if modes.is_privileged() && policy.forbidden().is_empty() && ask.old.is_none() {
            return Ok(Vec::new());
        }
        if modes.enforce.level > Level::Privileged
            && user.is_some()
            && self.config.exemption(name, user, None).is_none()
            && let Some(address) = endpoints::new_host_address(ask.old, new)
        {
            let standard = modes.enforce;
            let why = format!(
                "violates PodSecurity \"{standard}\": host network (the endpoint {address} is local to each node)"
            );
            return Err(forbidden(ask, new, &why));
        }
        let names = &ask.resource.kind.names;
        let Some(workload) = Workload::of(names, new) else {
            return Ok(Vec::new());
        };
        let old = ask.old.and_then(|old| Workload::of(names, old));
        // Nothing else that the standards restrict can change in a pod.
        if workload.is_pod
            && old
                .as_ref()
                .is_some_and(|old| old.images() == workload.images())
        {
            return Ok(Vec::new());
        }
        let runtime_class = workload.spec.runtime_class_name.as_deref();
        let checked = match self.config.exemption(name, user, runtime_class) {
            Some(reason) => {
                audit::annotate("pod-security.kubernetes.io/exempt", || reason.to_owned());
                Ok(None)
            }
            None => check_pod_security(modes, &workload),
        };
        let mut warnings = Vec::from_iter(checked.map_err(|why| forbidden(ask, new, &why))?);
        let changes = capabilities::image_changes(policy, new.meta(), old.as_ref(), &workload);
        if !changes.is_empty() {
            let found = capabilities::warnings(&self.images, name, policy, changes);
            warnings.extend(Box::pin(found).await);
        }
        Ok(warnings)
    }
}

/// Returns the warning, or the reason for rejecting a pod. A template is never rejected.
fn check_pod_security(
    modes: Modes,
    workload: &Workload<'_>,
) -> std::result::Result<Option<String>, String> {
    if modes.is_privileged() {
        return Ok(None);
    }
    let violations = |standard: Standard| {
        let found = standard.evaluate(&workload.metadata, &workload.spec)?;
        Some(found.describe(standard))
    };
    if let Some(found) = violations(modes.audit) {
        let key = "pod-security.kubernetes.io/audit-violations";
        audit::annotate(key, || format!("would violate {found}"));
    }
    if workload.is_pod {
        let key = "pod-security.kubernetes.io/enforce-policy";
        audit::annotate(key, || modes.enforce.to_string());
        if let Some(found) = violations(modes.enforce) {
            return Err(format!("violates {found}"));
        }
        if modes.warn == modes.enforce {
            return Ok(None);
        }
    }
    Ok(violations(modes.warn).map(|found| format!("would violate {found}")))
}

fn forbidden(ask: &AdmissionAttributes<'_>, object: &dyn AnyObject, why: &str) -> ApiError {
    let names = &ask.resource.kind.names;
    let name = object.meta().name.as_deref().unwrap_or_default();
    ApiError::forbidden(&names.group, &names.plural, name, why)
}
