//! Decoding of the built-in types that the API server reads from its caches.

use k8s_openapi::api::admissionregistration::v1 as admission;
use k8s_openapi::api::core::v1::{Node, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{IPAddress, Ingress, IngressClass};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;

/// A built-in type that the API server decodes directly.
pub trait FromJson: Sized {
    /// Equivalent to [`euston_json::from_slice`].
    ///
    /// # Errors
    /// If `json` is not an object of this type.
    fn from_json(json: &[u8]) -> serde_json::Result<Self>;
}

macro_rules! from_json {
    ($($type:ty),* $(,)?) => {$(
        impl FromJson for $type {
            fn from_json(json: &[u8]) -> serde_json::Result<Self> {
                euston_json::from_slice(json)
            }
        }
    )*};
}

from_json!(
    APIService,
    CustomResourceDefinition,
    EndpointSlice,
    IPAddress,
    Ingress,
    IngressClass,
    Node,
    Pod,
    PodDisruptionBudget,
    Service,
    admission::MutatingAdmissionPolicy,
    admission::MutatingAdmissionPolicyBinding,
    admission::MutatingWebhookConfiguration,
    admission::ValidatingAdmissionPolicy,
    admission::ValidatingAdmissionPolicyBinding,
    admission::ValidatingWebhookConfiguration,
);
