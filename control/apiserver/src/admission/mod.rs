//! Admission control: the checks and mutations applied to a decoded request in addition to its
//! kind's own rules. Each plugin has a file, and [`Admission`] is the chain.

mod attributes;
mod bound;
mod cel_authorizer;
mod defaults;
mod escalation;
mod gateway;
mod knative;
mod limit_ranger;
mod matching;
mod mutations;
mod namespace;
pub mod no_effect;
mod node_restriction;
mod params;
mod plugin;
mod pod_security;
mod policies;
mod priority;
mod quota;
mod release;
mod replace;
mod runtime_class;
mod service_account;
mod service_addresses;
mod signing;
mod tolerations;
mod volume_resize;
mod webhooks;
mod worker_policies;
mod workload_policies;

#[cfg(test)]
mod testing;

use std::sync::Arc;

use euston_api::field::ErrorList;
use k8s_openapi::Metadata;
use k8s_openapi::api::core::v1::Service;
use serde::Serialize;

pub use attributes::{AdmissionAttributes, Connection};
pub use gateway::ingress_warnings;
pub use knative::Knative;
pub use mutations::Mutations;
pub use plugin::{Plugin, Request};
pub use pod_security::PodSecurityConfig;
pub use policies::Policies;
pub use quota::{Charged, Quotas};
pub use release::release_warning;
pub use service_addresses::{AddressDrift, Reservation, ServiceAddresses, address_drift};
pub use webhooks::{WebhookFailure, Webhooks};
pub use workload_policies::WorkloadPolicies;

use euston_model::error::{ApiError, Result};
use euston_model::kind::{Kind, Part, Subresource};
use euston_model::object::{AnyObject, BoxObject};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::access::Access;
use crate::resources::{Resource, name_of, namespace_of};
use crate::storage::{Claims, Limits, ObjectKey, ResourceCache};
use plugin::Lookup;

/// The kinds that admission and authorization read, by group and plural. A write to one of them invalidates concurrent
/// decisions ([`AdmissionPrecondition`](crate::storage::AdmissionPrecondition)).
const ADMISSION_INPUTS: &[(&str, &str)] = &[
    ("", "limitranges"),
    ("", "namespaces"),
    ("", "resourcequotas"),
    ("", "serviceaccounts"),
    ("admissionregistration.k8s.io", "mutatingadmissionpolicies"),
    (
        "admissionregistration.k8s.io",
        "mutatingadmissionpolicybindings",
    ),
    (
        "admissionregistration.k8s.io",
        "mutatingwebhookconfigurations",
    ),
    (
        "admissionregistration.k8s.io",
        "validatingadmissionpolicies",
    ),
    (
        "admissionregistration.k8s.io",
        "validatingadmissionpolicybindings",
    ),
    (
        "admissionregistration.k8s.io",
        "validatingwebhookconfigurations",
    ),
    ("networking.k8s.io", "ingressclasses"),
    ("networking.k8s.io", "servicecidrs"),
    ("node.k8s.io", "runtimeclasses"),
    ("rbac.authorization.k8s.io", "clusterrolebindings"),
    ("rbac.authorization.k8s.io", "clusterroles"),
    ("rbac.authorization.k8s.io", "rolebindings"),
    ("rbac.authorization.k8s.io", "roles"),
    ("scheduling.k8s.io", "priorityclasses"),
    ("storage.k8s.io", "storageclasses"),
];

/// Whether objects of this kind are inputs to admission or authorization.
pub fn decides_by(kind: &Kind) -> bool {
    ADMISSION_INPUTS.contains(&kind.stored_as())
}

/// The admission chain.
///
/// A new object passes through [`namespace`](Self::namespace), [`mutate`](Self::mutate),
/// [`permit`](Self::permit), [`reserve`](Self::reserve), its kind's own validation,
/// [`validate`](Self::validate), [`validate_workload`](Self::validate_workload),
/// [`validate_dynamic`](Self::validate_dynamic), and [`charge`](Self::charge) on each write
/// attempt. An update skips the first step. `mutate` and `validate_dynamic` call webhooks and may
/// therefore wait.
pub struct Admission {
    namespaces: Arc<ResourceCache>,
    addresses: Arc<ServiceAddresses>,
    plugins: Vec<Box<dyn Plugin>>,
    knative: Knative,
    workloads: WorkloadPolicies,
    quotas: Quotas,
    dynamic: DynamicAdmission,
    /// Whether a cloud serves LoadBalancer Services.
    pub cloud_load_balancers: bool,
}

/// Admission policies and webhooks.
pub struct DynamicAdmission {
    /// ValidatingAdmissionPolicies.
    pub policies: Policies,
    /// MutatingAdmissionPolicies.
    pub mutations: Mutations,
    /// Validating and mutating webhooks.
    pub webhooks: Webhooks,
}

/// The built-in plugins, in Kubernetes' order. `cache` finds a kind's cache by group and plural,
/// and `access` is the authorizer.
///
/// # Errors
/// Those of `cache`.
pub fn plugins(
    access: &Arc<Access>,
    cache: impl Fn(&str, &str) -> Result<Arc<ResourceCache>>,
) -> Result<Vec<Box<dyn Plugin>>> {
    let releases = release::Releases {
        access: access.clone(),
        services: Lookup::new(cache("", "services")?),
        ingresses: Lookup::new(cache("networking.k8s.io", "ingresses")?),
    };
    let workers = worker_policies::WorkerPolicies(Lookup::new(cache("apps", "deployments")?));
    let cache = |group: &str, plural: &str| {
        // With several servers, a decision based on any other kind could use stale data.
        debug_assert!(
            ADMISSION_INPUTS.contains(&(group, plural)),
            "{plural} are looked up, and not in ADMISSION_INPUTS"
        );
        cache(group, plural)
    };
    Ok(vec![
        Box::new(node_restriction::NodeRestriction),
        Box::new(escalation::Escalation {
            access: access.clone(),
        }),
        Box::new(signing::Signing {
            access: access.clone(),
        }),
        Box::new(releases),
        Box::new(workers),
        Box::new(service_account::ServiceAccounts {
            accounts: Lookup::new(cache("", "serviceaccounts")?),
        }),
        Box::new(limit_ranger::LimitRanger {
            ranges: Lookup::new(cache("", "limitranges")?),
        }),
        Box::new(priority::Priority {
            classes: Lookup::new(cache("scheduling.k8s.io", "priorityclasses")?),
        }),
        Box::new(runtime_class::RuntimeClasses {
            classes: Lookup::new(cache("node.k8s.io", "runtimeclasses")?),
        }),
        Box::new(tolerations::DefaultTolerations),
        Box::new(defaults::DefaultStorageClass {
            classes: Lookup::new(cache("storage.k8s.io", "storageclasses")?),
        }),
        Box::new(volume_resize::VolumeResize {
            classes: Lookup::new(cache("storage.k8s.io", "storageclasses")?),
        }),
        Box::new(gateway::GatewayRules {
            classes: Lookup::new(cache("networking.k8s.io", "ingressclasses")?),
        }),
        Box::new(defaults::DefaultIngressClass {
            classes: Lookup::new(cache("networking.k8s.io", "ingressclasses")?),
        }),
    ])
}

impl Admission {
    /// Builds the chain. `plugins` run in the given order.
    pub fn new(
        namespaces: Arc<ResourceCache>,
        addresses: Arc<ServiceAddresses>,
        plugins: Vec<Box<dyn Plugin>>,
        knative: Knative,
        workloads: WorkloadPolicies,
        quotas: Quotas,
        dynamic: DynamicAdmission,
    ) -> Self {
        Admission {
            namespaces,
            addresses,
            plugins,
            knative,
            workloads,
            quotas,
            dynamic,
            cloud_load_balancers: false,
        }
    }

    /// Whether any policy or webhook is active. Their decisions can depend on any data, inside or
    /// outside the cluster.
    pub fn has_dynamic(&self) -> bool {
        let dynamic = &self.dynamic;
        dynamic.policies.are_in_force()
            || dynamic.mutations.are_in_force()
            || dynamic.webhooks.are_in_force()
    }

    /// The webhooks that cannot be called.
    pub fn webhook_failures(&self) -> Vec<WebhookFailure> {
        self.dynamic.webhooks.failures()
    }

    /// Runs the validating policies and webhooks on the final object, and returns the warnings.
    ///
    /// # Errors
    /// 422 or the status chosen by the policy or webhook; 500 if a webhook call fails.
    pub async fn validate_dynamic(&self, ask: &AdmissionAttributes<'_>) -> Result<Vec<String>> {
        let mut warnings = Box::pin(self.dynamic.policies.validate_dynamic(ask)).await?;
        if self.dynamic.webhooks.may_care(ask) {
            warnings.extend(Box::pin(self.dynamic.webhooks.validate_dynamic(ask)).await?);
        }
        Ok(warnings)
    }

    /// The same for a subresource object that is not stored, such as an Eviction, Binding or
    /// TokenRequest.
    ///
    /// # Errors
    /// As [`validate_dynamic`](Self::validate_dynamic).
    pub async fn validate_dynamic_subresource<T>(
        &self,
        (resource, key): (Resource<'_>, &ObjectKey),
        through: Subresource,
        made: &T,
        dry_run: bool,
    ) -> Result<Vec<String>>
    where
        T: Metadata<Ty = ObjectMeta> + Serialize + Sync,
    {
        if resource.by.is_none() || !self.has_dynamic() {
            return Ok(Vec::new());
        }
        let wanted = Connection {
            operation: "CREATE",
            name: name_of(key),
            namespace: namespace_of(key),
            kind: through.foreign_kind().unwrap_or_default(),
            options: serde_json::to_value(made).map_err(ApiError::internal)?,
            labels: made.metadata().labels.as_ref(),
        };
        let ask = AdmissionAttributes {
            resource,
            subresource: through.name(),
            old: None,
            new: None,
            connection: Some(&wanted),
            dry_run,
        };
        self.validate_dynamic(&ask).await
    }

    /// Runs the mutating plugins, policies and webhooks, and returns the warnings. `ask` describes
    /// the same request.
    ///
    /// # Errors
    /// 403 if the object conflicts with what a plugin must set; errors from policies and webhooks.
    pub async fn mutate(
        &self,
        request: &Request<'_>,
        ask: &AdmissionAttributes<'_>,
        object: &mut BoxObject,
    ) -> Result<Vec<String>> {
        self.fill(request, object.as_mut())?;
        let mut warnings = self.knative.mutate(request, object)?;
        let DynamicAdmission {
            mutations,
            webhooks,
            ..
        } = &self.dynamic;
        if mutations.are_in_force() && Box::pin(mutations.change(ask, object, false)).await? {
            // The mutations may have added fields that need defaults.
            self.fill(request, object.as_mut())?;
        }
        if !webhooks.may_care(ask) {
            return Ok(warnings);
        }
        let mut round = Box::pin(webhooks.change(ask, object)).await?;
        if round.changed {
            self.fill(request, object.as_mut())?;
            if mutations.are_in_force() && Box::pin(mutations.change(ask, object, true)).await? {
                self.fill(request, object.as_mut())?;
            }
            Box::pin(webhooks.change_again(ask, object, &mut round)).await?;
        }
        warnings.extend(round.warnings);
        Ok(warnings)
    }

    /// Whether a policy or a webhook may change the object.
    pub fn may_mutate_dynamically(&self, ask: &AdmissionAttributes<'_>) -> bool {
        self.dynamic.mutations.are_in_force() || self.dynamic.webhooks.may_care(ask)
    }

    fn fill(&self, request: &Request<'_>, object: &mut dyn AnyObject) -> Result<()> {
        if request.part != Part::Main {
            return Ok(());
        }
        self.plugins
            .iter()
            .try_for_each(|plugin| plugin.mutate(request, object))
    }

    /// Runs the validating plugins on an object that passed its kind's validation. Also computes a
    /// ResourceQuota's status. `at` is the object's stored revision, or 0 if it is new.
    ///
    /// # Errors
    /// 403 with the reason; 504 if the caches lag for too long.
    pub async fn validate(
        &self,
        request: &Request<'_>,
        object: &mut dyn AnyObject,
        at: u64,
    ) -> Result<()> {
        for plugin in &self.plugins {
            plugin.validate(request, object)?;
        }
        self.knative.validate(request, object)?;
        if request.part == Part::Main {
            self.quotas.settle(object, at).await?;
        }
        Ok(())
    }

    /// Applies the namespace's Pod Security levels and capability policy, and returns the warnings.
    ///
    /// # Errors
    /// 403 for a violation of the enforced level; 422 for a Namespace with an invalid policy.
    pub async fn validate_workload(&self, ask: &AdmissionAttributes<'_>) -> Result<Vec<String>> {
        self.workloads.validate(ask).await
    }

    /// Runs the checks that depend on the requesting user and that RBAC cannot express. This
    /// server's own writes are exempt.
    ///
    /// # Errors
    /// 403 with the reason.
    pub fn permit(&self, request: &Request<'_>, object: &dyn AnyObject) -> Result<()> {
        let Some(by) = request.resource.by else {
            return Ok(());
        };
        self.plugins
            .iter()
            .try_for_each(|plugin| plugin.permit(request, by, object))
    }

    /// Checks whether an object may be deleted.
    ///
    /// # Errors
    /// 403 with the reason.
    pub fn delete(&self, resource: Resource<'_>, object: &dyn AnyObject) -> Result<()> {
        namespace::check_deletion(resource, object.meta())?;
        self.plugins
            .iter()
            .try_for_each(|plugin| plugin.delete(resource, object))
    }

    /// Computes the quota updates for writing `new`, or for a deletion if it is `None`. Keep the
    /// result until the write is done.
    ///
    /// # Errors
    /// 403 if a quota is exceeded; 429 if the namespace has too many concurrent writes; store
    /// errors.
    pub async fn charge(
        &self,
        request: &Request<'_>,
        new: Option<&dyn AnyObject>,
    ) -> Result<Charged<'_>> {
        self.quotas.charge(request, new).await
    }

    /// Refuses new objects in namespaces that are missing or terminating. Returns the
    /// store keys that must still be there when the object is written.
    ///
    /// # Errors
    /// 404, 403.
    pub fn namespace(&self, resource: Resource<'_>, meta: &ObjectMeta) -> Result<Vec<String>> {
        namespace::check(&self.namespaces, resource, meta)
    }

    /// The store's key of a namespace.
    pub fn namespace_key(&self, name: &str) -> String {
        namespace::stored_at(&self.namespaces, name)
    }

    /// The limits on a namespace's key-value buckets.
    pub fn limits_of_buckets(&self, namespace: &str) -> Limits {
        self.quotas.limits_of_buckets(namespace)
    }

    /// Allocates the addresses and ports that a Service needs. Failures are added to `errors`.
    pub fn reserve(
        &self,
        object: &mut dyn AnyObject,
        old: Option<&dyn AnyObject>,
        errors: &mut ErrorList,
    ) -> Reservation {
        match object.as_any_mut().downcast_mut::<Service>() {
            Some(service) => {
                let old = old.and_then(|o| o.as_any().downcast_ref::<Service>());
                self.addresses.reserve(service, old, errors)
            }
            None => Reservation::none(),
        }
    }

    /// True if [`reserve`](Self::reserve) may write into objects like this one.
    pub fn reserves(&self, object: &dyn AnyObject) -> bool {
        object.as_any().is::<Service>()
    }

    /// The addresses and ports that deleting the object releases.
    pub fn given_up(&self, object: &dyn AnyObject) -> Claims {
        match object.as_any().downcast_ref::<Service>() {
            Some(service) => self.addresses.given_up(service),
            None => Claims::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resources::builtin;

    #[test]
    fn grounds_are_kinds_that_are_stored() {
        let kinds = builtin();
        for known in ADMISSION_INPUTS {
            assert!(
                kinds.iter().any(|kind| kind.stored_as() == *known),
                "{known:?}"
            );
        }
        for known in crate::access::DECIDING {
            assert!(ADMISSION_INPUTS.contains(known), "{known:?}");
        }
    }
}
