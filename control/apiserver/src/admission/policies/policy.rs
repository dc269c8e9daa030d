//! A compiled ValidatingAdmissionPolicy.

use euston_api::field::{ErrorList, Path};
use euston_custom::cel::Expression;
use euston_kinds::admissionregistration::compiled::{Compiled, compile};
use k8s_openapi::api::admissionregistration::v1::{
    ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding, ValidatingAdmissionPolicySpec,
};

use crate::admission::bound::Ready;

/// A policy with its compiled expressions.
pub struct Policy {
    pub name: String,
    pub spec: ValidatingAdmissionPolicySpec,
    pub compiled: Compiled,
    /// Key and value of each audit annotation.
    pub annotations: Vec<(String, Expression)>,
    /// Whether an evaluation error counts as a denial (`failurePolicy: Fail`).
    pub fails: bool,
}

impl Ready for Policy {
    type Policy = ValidatingAdmissionPolicy;
    type Binding = ValidatingAdmissionPolicyBinding;

    fn new(name: &str, policy: ValidatingAdmissionPolicy) -> Option<Self> {
        let spec = policy.spec?;
        let annotations = spec.audit_annotations.iter().flatten().filter_map(|one| {
            let value = Expression::unchecked(&one.value_expression)?;
            Some((format!("{name}/{}", one.key), value))
        });
        Some(Policy {
            annotations: annotations.collect(),
            name: name.to_owned(),
            // The expressions were validated when the policy was stored.
            compiled: compile(&spec, &Path::new("spec"), &mut ErrorList::new()),
            fails: spec.failure_policy.as_deref() != Some("Ignore"),
            spec,
        })
    }

    fn bound_by(binding: &ValidatingAdmissionPolicyBinding) -> Option<&str> {
        Some(&binding.spec.policy_name)
    }
}
