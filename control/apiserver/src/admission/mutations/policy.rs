//! A compiled MutatingAdmissionPolicy.

use euston_api::field::{ErrorList, Path};
use euston_kinds::admissionregistration::compiled::{Changes, compile_changes};
use k8s_openapi::api::admissionregistration::v1::{
    MutatingAdmissionPolicy, MutatingAdmissionPolicyBinding, MutatingAdmissionPolicySpec,
};

use crate::admission::bound::Ready;

/// A policy with its compiled expressions.
pub struct Policy {
    pub name: String,
    pub spec: MutatingAdmissionPolicySpec,
    pub changes: Changes,
    /// Whether an evaluation error rejects the write (`failurePolicy: Fail`).
    pub fails: bool,
    /// Whether it runs again after later mutations (`reinvocationPolicy: IfNeeded`).
    pub again: bool,
}

impl Ready for Policy {
    type Policy = MutatingAdmissionPolicy;
    type Binding = MutatingAdmissionPolicyBinding;

    fn new(name: &str, policy: MutatingAdmissionPolicy) -> Option<Self> {
        let spec = policy.spec?;
        Some(Policy {
            name: name.to_owned(),
            // The expressions were validated when the policy was stored.
            changes: compile_changes(&spec, &Path::new("spec"), &mut ErrorList::new()),
            fails: spec.failure_policy.as_deref() != Some("Ignore"),
            again: spec.reinvocation_policy.as_deref() == Some("IfNeeded"),
            spec,
        })
    }

    fn bound_by(binding: &MutatingAdmissionPolicyBinding) -> Option<&str> {
        binding.spec.as_ref()?.policy_name.as_deref()
    }
}
