//! Compiles the CEL expressions of policies and of webhook match conditions, for both validation
//! and admission.

use euston_api::field::{ErrorList, Path};
use euston_custom::cel::Expression;
use k8s_openapi::api::admissionregistration::v1::{
    MatchCondition, MutatingAdmissionPolicySpec, ValidatingAdmissionPolicySpec, Variable,
};

/// The variables available to every expression.
const NAMES: [&str; 5] = [
    "object",
    "oldObject",
    "request",
    "namespaceObject",
    "authorizer",
];
/// Also available if the policy has a `paramKind`.
const PARAMS: &str = "params";
/// Also available, except in match conditions.
const VARIABLES: &str = "variables";
/// The type names available to mutations.
const TYPES: [&str; 2] = ["Object", "JSONPatch"];

/// The expressions of a policy.
#[derive(Default)]
pub struct Compiled {
    /// The match conditions.
    pub conditions: Vec<Expression>,
    /// The composited variables.
    pub variables: Vec<(String, Expression)>,
    /// The validations.
    pub validations: Vec<Validation>,
}

/// One validation of a policy.
pub struct Validation {
    /// The condition that must hold.
    pub expression: Expression,
    /// The static failure message.
    pub message: Option<String>,
    /// The expression that computes the failure message.
    pub message_expression: Option<Expression>,
    /// The reason of the Status.
    pub reason: Option<String>,
}

/// The expressions of a mutating policy.
#[derive(Default)]
pub struct Changes {
    /// The match conditions.
    pub conditions: Vec<Expression>,
    /// The composited variables.
    pub variables: Vec<(String, Expression)>,
    /// The mutations, in order.
    pub changes: Vec<Change>,
}

/// One mutation.
pub struct Change {
    /// The expression that computes it.
    pub expression: Expression,
    /// Its patch type.
    pub way: Way,
}

/// The patch type of a mutation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    /// An apply configuration (`ApplyConfiguration`).
    Apply,
    /// A JSON patch.
    Patch,
}

type Reader = fn(&str, &[&str], &[&str]) -> Result<Expression, String>;

struct Compiler<'a> {
    names: Vec<&'a str>,
    variables: Vec<&'a str>,
    errors: &'a mut ErrorList,
}

impl<'a> Compiler<'a> {
    /// Compiles match conditions.
    fn conditions(&mut self, all: Option<&[MatchCondition]>, path: &Path) -> Vec<Expression> {
        let path = path.child("matchConditions");
        let mut read = Vec::new();
        for (index, one) in all.unwrap_or_default().iter().enumerate() {
            let here = path.index(index).child("expression");
            read.extend(self.read(&one.expression, here, Expression::condition));
        }
        read
    }

    /// Compiles a policy's variables and declares them for later expressions. `path` is the spec's.
    fn variables(&mut self, all: Option<&'a [Variable]>, path: &Path) -> Vec<(String, Expression)> {
        self.names.push(VARIABLES);
        let mut known = Vec::new();
        for (index, variable) in all.unwrap_or_default().iter().enumerate() {
            let path = path.child("variables").index(index).child("expression");
            let read = self.read(&variable.expression, path, Expression::new);
            known.extend(read.map(|read| (variable.name.clone(), read)));
            // A variable can refer only to earlier ones.
            self.variables.push(&variable.name);
        }
        known
    }

    /// An expression, unless it is empty, which is reported elsewhere, or has a syntax error.
    fn read(&mut self, source: &str, path: Path, read: Reader) -> Option<Expression> {
        if source.trim().is_empty() {
            return None;
        }
        match read(source, &self.names, &self.variables) {
            Ok(expression) => Some(expression),
            Err(why) => {
                let rule = format!("compilation failed: {why}");
                self.errors.invalid(path, source, rule);
                Expression::unchecked(source)
            }
        }
    }
}

/// Compiles a webhook's match conditions and adds their errors to `errors`. `path` is the
/// webhook's.
pub fn compile_conditions(
    conditions: Option<&[MatchCondition]>,
    path: &Path,
    errors: &mut ErrorList,
) -> Vec<Expression> {
    let mut compiler = Compiler {
        names: NAMES.to_vec(),
        variables: Vec::new(),
        errors,
    };
    compiler.conditions(conditions, path)
}

/// Compiles a policy's expressions and adds their errors to `errors`. `path` is the spec's.
pub fn compile(
    spec: &ValidatingAdmissionPolicySpec,
    path: &Path,
    errors: &mut ErrorList,
) -> Compiled {
    let mut compiled = Compiled::default();
    let mut compiler = Compiler {
        names: NAMES.to_vec(),
        variables: Vec::new(),
        errors,
    };
    if spec.param_kind.is_some() {
        compiler.names.push(PARAMS);
    }
    compiled.conditions = compiler.conditions(spec.match_conditions.as_deref(), path);
    compiled.variables = compiler.variables(spec.variables.as_deref(), path);
    for (index, one) in spec.validations.iter().flatten().enumerate() {
        let path = path.child("validations").index(index);
        let expression = compiler.read(
            &one.expression,
            path.child("expression"),
            Expression::condition,
        );
        let message_expression = one.message_expression.as_deref().and_then(|source| {
            compiler.read(source, path.child("messageExpression"), Expression::text)
        });
        compiled
            .validations
            .extend(expression.map(|expression| Validation {
                expression,
                message: one.message.clone().filter(|m| !m.trim().is_empty()),
                message_expression,
                reason: one.reason.clone(),
            }));
    }
    for (index, audit) in spec.audit_annotations.iter().flatten().enumerate() {
        let path = path.child("auditAnnotations").index(index);
        // Only checked here. Admission reads them again for evaluation.
        compiler.read(
            &audit.value_expression,
            path.child("valueExpression"),
            Expression::text,
        );
    }
    compiled
}

/// As [`compile`], for a mutating policy.
pub fn compile_changes(
    spec: &MutatingAdmissionPolicySpec,
    path: &Path,
    errors: &mut ErrorList,
) -> Changes {
    let mut compiler = Compiler {
        names: NAMES.to_vec(),
        variables: Vec::new(),
        errors,
    };
    if spec.param_kind.is_some() {
        compiler.names.push(PARAMS);
    }
    let conditions = compiler.conditions(spec.match_conditions.as_deref(), path);
    let variables = compiler.variables(spec.variables.as_deref(), path);
    compiler.names.extend(TYPES);
    let mut changes = Vec::new();
    for (index, one) in spec.mutations.iter().flatten().enumerate() {
        let path = path.child("mutations").index(index);
        let apply = one.apply_configuration.as_ref();
        let apply = apply.and_then(|apply| apply.expression.as_deref());
        let patch = one.json_patch.as_ref();
        let patch = patch.and_then(|patch| patch.expression.as_deref());
        for (way, field, source) in [
            (Way::Apply, "applyConfiguration", apply),
            (Way::Patch, "jsonPatch", patch),
        ] {
            let path = path.child(field).child("expression");
            let read = source.and_then(|source| compiler.read(source, path, Expression::new));
            changes.extend(read.map(|expression| Change { expression, way }));
        }
    }
    Changes {
        conditions,
        variables,
        changes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expression_with_a_type_error_is_reported_but_still_evaluated() {
        let spec = serde_json::json!({"validations": [{"expression": "'a,b'.split(',')[0] == 1"}]});
        let spec = serde_json::from_value(spec).unwrap();
        let mut errors = ErrorList::new();
        let compiled = compile(&spec, &Path::new("spec"), &mut errors);
        assert_eq!((errors.len(), compiled.validations.len()), (1, 1));
    }
}
