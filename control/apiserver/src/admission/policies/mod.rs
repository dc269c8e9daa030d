//! ValidatingAdmissionPolicies: validation rules in CEL. Follows
//! <https://kubernetes.io/docs/reference/access-authn-authz/validating-admission-policy/>.
//!
//! A policy takes effect only through a binding, which sets its scope, parameters and actions.

mod findings;
mod policy;

use std::sync::Arc;

use euston_custom::cel::Facts;
use euston_model::error::{ApiError, Result};
use k8s_openapi::api::admissionregistration::v1::ValidatingAdmissionPolicyBinding;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::StatusCause;
use serde_json::Value;

use super::attributes::{AdmissionAttributes, RequestVariables, Scene};
use super::bound::Index;
use super::cel_authorizer::CelAuthorizer;
use super::matching::{Subject, are_met, failure, matches};
use super::params::params;
use crate::access::Access;
use crate::resources::table::Table;
use crate::storage::{Derived, ResourceCache};
use findings::Findings;
use policy::Policy;

/// All policies.
pub struct Policies {
    index: Derived<Index<Policy>>,
    namespaces: Arc<ResourceCache>,
    table: Arc<Table>,
    access: Arc<Access>,
}

/// One failed validation.
struct Denial {
    message: String,
    reason: Option<String>,
    /// The position of the validation.
    index: usize,
}

impl Denial {
    fn because(message: String) -> Self {
        Denial {
            message,
            reason: None,
            index: 0,
        }
    }
}

impl Policies {
    /// Indexes the caches of policies and bindings. Parameters can be of any kind in `table`, and
    /// `access` is the authorizer.
    pub fn new(
        [policies, bindings, namespaces]: [Arc<ResourceCache>; 3],
        table: Arc<Table>,
        access: Arc<Access>,
    ) -> Self {
        Policies {
            index: Derived::new(vec![policies, bindings]),
            namespaces,
            table,
            access,
        }
    }

    /// Whether there is any binding.
    pub fn are_in_force(&self) -> bool {
        !self.index.now().is_empty()
    }

    /// Evaluates the policies for a write, and returns the warnings.
    ///
    /// # Errors
    /// 422 or the status chosen by the policy, with Kubernetes' message.
    pub async fn validate_dynamic(&self, ask: &AdmissionAttributes<'_>) -> Result<Vec<String>> {
        if !ask.is_open() {
            return Ok(Vec::new());
        }
        let bound = self.index.now().bound();
        if bound.is_empty() {
            return Ok(Vec::new());
        }
        let scene = Scene::new(ask, &self.namespaces, &self.table);
        let subject = scene.subject();
        let mut warnings = Vec::new();
        let mut asker = None;
        let mut findings = Findings::default();
        let mut outcome = Ok(());
        for (policy, binding) in bound {
            let constraints = policy.spec.match_constraints.as_ref();
            let narrower = binding.spec.match_resources.as_ref();
            let about = [constraints, narrower];
            if !about.into_iter().flatten().all(|of| matches(of, &subject)) {
                continue;
            }
            let view = scene.seen_by(constraints).await?;
            let of = (scene.namespace, scene.name);
            let asker = asker.get_or_insert_with(|| CelAuthorizer::new(&self.access, ask, of));
            let known = (&*view.known, &*asker);
            for denial in self.denials(&policy, &binding, scene.namespace, known, &mut findings) {
                findings.add_failure(&policy, &binding, &denial);
                let bound = (&*policy, &*binding);
                outcome =
                    outcome.and_then(|()| follow(ask, &subject, bound, &denial, &mut warnings));
            }
            // The remaining policies matter only for the audit log.
            if outcome.is_err() && crate::audit::current().is_none() {
                break;
            }
        }
        findings.publish();
        outcome.map(|()| warnings)
    }

    /// Evaluates a policy with every parameter of the binding.
    fn denials(
        &self,
        policy: &Policy,
        binding: &ValidatingAdmissionPolicyBinding,
        namespace: Option<&str>,
        (known, asker): (&RequestVariables, &Arc<CelAuthorizer>),
        findings: &mut Findings,
    ) -> Vec<Denial> {
        let kind = policy.spec.param_kind.as_ref();
        let wanted = binding.spec.param_ref.as_ref();
        let params = params(&self.table, kind, wanted, namespace);
        match params {
            Ok(params) => params
                .iter()
                .flat_map(|params| denials_with(policy, params, (known, asker), findings))
                .collect(),
            Err(why) if policy.fails => {
                vec![Denial::because(format!(
                    "failed to configure binding: {why}"
                ))]
            }
            Err(_) => Vec::new(),
        }
    }
}

/// Evaluates a policy with one parameter object.
fn denials_with(
    policy: &Policy,
    params: &Value,
    (known, asker): (&RequestVariables, &Arc<CelAuthorizer>),
    findings: &mut Findings,
) -> Vec<Denial> {
    let compiled = &policy.compiled;
    let all = known.iter().map(|(name, value)| (*name, value));
    let mut facts = Facts::new(all.chain([("params", params)])).asking(asker.clone());
    match are_met(&mut facts, &compiled.conditions) {
        Ok(true) => {}
        Err(why) if policy.fails => return vec![Denial::because(why)],
        Ok(false) | Err(_) => return Vec::new(),
    }
    for (name, expression) in &compiled.variables {
        facts.define(name, expression);
    }
    let mut denials = Vec::new();
    for (index, one) in compiled.validations.iter().enumerate() {
        match facts.is_so(&one.expression) {
            Ok(true) => {}
            Ok(false) => {
                let made = one.message_expression.as_ref();
                let message = made
                    .and_then(|expression| facts.message(expression))
                    .or_else(|| one.message.as_ref().map(|m| m.trim().to_owned()))
                    .unwrap_or_else(|| format!("failed expression: {}", one.expression.source()));
                denials.push(Denial {
                    message,
                    reason: one.reason.clone(),
                    index,
                });
            }
            Err(why) if policy.fails => {
                denials.push(Denial {
                    index,
                    ..Denial::because(failure(&one.expression, &why))
                });
            }
            Err(_) => {}
        }
    }
    for (key, expression) in &policy.annotations {
        let why = match facts.value(expression) {
            Ok(Value::String(value)) => {
                findings.add_annotation(key, &value);
                continue;
            }
            Ok(Value::Null) => continue,
            Ok(_) => "the expression does not evaluate to a string or null".to_owned(),
            Err(why) => why,
        };
        if policy.fails {
            denials.push(Denial::because(failure(expression, &why)));
        }
    }
    denials
}

/// Applies the binding's actions to a denial: an error, a warning, or nothing visible to the
/// client.
fn follow(
    ask: &AdmissionAttributes<'_>,
    subject: &Subject<'_>,
    (policy, binding): (&Policy, &ValidatingAdmissionPolicyBinding),
    denial: &Denial,
    warnings: &mut Vec<String>,
) -> Result<()> {
    let bound = format!(
        "ValidatingAdmissionPolicy '{}' with binding '{}'",
        policy.name,
        binding.metadata.name.as_deref().unwrap_or_default()
    );
    let says = |action: &str| binding.spec.validation_actions.iter().any(|a| a == action);
    if says("Warn") {
        let message = &denial.message;
        warnings.push(format!("Validation failed for {bound}: {message}"));
    }
    if !says("Deny") {
        return Ok(());
    }
    let message = format!("{bound} denied request: {}", denial.message);
    let names = &ask.resource.kind.names;
    let mut error = ApiError::forbidden(&names.group, &names.plural, subject.name, &message);
    (error.reason, error.code) = match denial.reason.as_deref() {
        Some("Forbidden") => ("Forbidden", 403),
        Some("Unauthorized") => ("Unauthorized", 401),
        Some("RequestEntityTooLarge") => ("RequestEntityTooLarge", 413),
        _ => ("Invalid", 422),
    };
    let details = error.details.get_or_insert_default();
    details.causes.get_or_insert_default().push(StatusCause {
        message: Some(message),
        ..StatusCause::default()
    });
    Err(error)
}
