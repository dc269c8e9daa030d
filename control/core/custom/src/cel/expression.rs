//! CEL expressions over named variables, for admission policies. Follows
//! <https://kubernetes.io/docs/reference/access-authn-authz/validating-admission-policy/>.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value as Json;

use super::eval::{Error, Evaluation};
use super::library::{Asking, Authorizer};
use super::syntax::Expr;
use super::value::{Key, Value, of_any};
use super::{COST_MAX, check, message};

/// The variable that holds a policy's composited variables.
const VARIABLES: &str = "variables";
/// The variable for authorization checks.
const AUTHORIZER: &str = "authorizer";

/// A parsed and checked expression.
#[derive(Debug)]
pub struct Expression {
    source: String,
    expr: Expr,
}

impl Expression {
    /// Compiles an expression over the variables `names`. If these include `variables`, the
    /// argument of that name lists its fields.
    ///
    /// # Errors
    /// cel-go's error message.
    pub fn new(source: &str, names: &[&str], variables: &[&str]) -> Result<Self, String> {
        Self::of(source, names, variables, |_| None)
    }

    /// The same for an expression that must evaluate to a bool.
    ///
    /// # Errors
    /// As [`new`](Self::new), and if it cannot be a bool.
    pub fn condition(source: &str, names: &[&str], variables: &[&str]) -> Result<Self, String> {
        Self::of(source, names, variables, |checked| {
            (!checked.may_be_bool).then_some("must evaluate to bool")
        })
    }

    /// The same for an expression that must evaluate to a string.
    ///
    /// # Errors
    /// As [`new`](Self::new), and if it cannot be a string.
    pub fn text(source: &str, names: &[&str], variables: &[&str]) -> Result<Self, String> {
        Self::of(source, names, variables, |checked| {
            (!checked.may_be_text).then_some("must evaluate to string")
        })
    }

    /// Reads an expression of a stored policy without checking it, so that a stricter check never disables a policy.
    /// `None` if it has a syntax error.
    pub fn unchecked(source: &str) -> Option<Self> {
        Some(Expression {
            source: source.trim().to_owned(),
            expr: super::syntax::parse(source).ok()?,
        })
    }

    fn of(
        source: &str,
        names: &[&str],
        variables: &[&str],
        wrong: impl FnOnce(&check::Checked) -> Option<&'static str>,
    ) -> Result<Self, String> {
        let checked = check::check_over(source, names)?;
        if let Some(why) = wrong(&checked) {
            return Err(why.to_owned());
        }
        let expr = checked.expr;
        let mut unknown = None;
        expr.visit(&mut |e| {
            if let Expr::Select(of, field, _) | Expr::Has(of, field) = e
                && matches!(of.as_ref(), Expr::Ident(name) if name == VARIABLES)
                && !variables.contains(&field.as_str())
            {
                unknown.get_or_insert_with(|| format!("ERROR: undefined field '{field}'"));
            }
        });
        match unknown {
            Some(why) => Err(why),
            None => Ok(Expression {
                source: source.trim().to_owned(),
                expr,
            }),
        }
    }

    /// The source text.
    pub fn source(&self) -> &str {
        &self.source
    }
}

/// The variables and the remaining cost budget for evaluating expressions.
pub struct Facts {
    evaluation: Evaluation,
    variables: BTreeMap<Key, Value>,
    /// Composited variables that failed, with their errors.
    failed: Vec<(String, String)>,
}

impl Facts {
    /// Creates the variables from JSON. All evaluations share the cost budget of one object's
    /// rules.
    pub fn new<'a>(known: impl IntoIterator<Item = (&'a str, &'a Json)>) -> Self {
        let values = known
            .into_iter()
            .map(|(name, json)| (name.to_owned(), of_any(json)));
        let mut facts = Facts {
            evaluation: Evaluation::new(values.collect(), COST_MAX),
            variables: BTreeMap::new(),
            failed: Vec::new(),
        };
        facts.publish();
        facts
    }

    /// Binds the `authorizer` variable to `by`.
    #[must_use]
    pub fn asking(mut self, by: Arc<dyn Authorizer>) -> Self {
        let asking = Value::Asking(Arc::new(Asking::new(by)));
        self.evaluation.define(AUTHORIZER, asking);
        self
    }

    /// Evaluates an expression to JSON.
    ///
    /// # Errors
    /// The evaluation error.
    pub fn value(&mut self, expression: &Expression) -> Result<Json, String> {
        match self.evaluation.value(&expression.expr) {
            Ok(value) => value.to_json(),
            Err(error) => Err(self.explain(&error)),
        }
    }

    /// Binds an expression's value to `variables.NAME` for later expressions. If it fails, the
    /// error is reported where the variable is used.
    pub fn define(&mut self, name: &str, expression: &Expression) {
        match self.evaluation.value(&expression.expr) {
            Ok(value) => {
                self.variables.insert(Key::String(name.into()), value);
                self.publish();
            }
            Err(error) => self.failed.push((name.to_owned(), error.to_string())),
        }
    }

    fn publish(&mut self) {
        let all = Value::Map(Arc::new(self.variables.clone()));
        self.evaluation.define(VARIABLES, all);
    }

    /// Evaluates a condition.
    ///
    /// # Errors
    /// If the evaluation fails or the result is not a bool.
    pub fn is_so(&mut self, expression: &Expression) -> Result<bool, String> {
        match self.evaluation.value(&expression.expr) {
            Ok(Value::Bool(is)) => Ok(is),
            Ok(_) => Err("the expression does not evaluate to a bool".to_owned()),
            Err(error) => Err(self.explain(&error)),
        }
    }

    /// Evaluates a message expression. `None` if it gives no valid message.
    pub fn message(&mut self, expression: &Expression) -> Option<String> {
        message(&mut self.evaluation, &expression.expr)
    }

    /// Formats an error. A variable that is missing because it failed is reported with its own
    /// error.
    fn explain(&self, error: &Error) -> String {
        let said = error.to_string();
        let missing = said.strip_prefix("no such key: ");
        let failed = missing.and_then(|key| self.failed.iter().find(|(name, _)| name == key));
        match failed {
            Some((name, why)) => {
                format!("composited variable {name:?} fails to evaluate: {why}")
            }
            None => said,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Question;
    use super::*;
    use serde_json::json;

    const NAMES: &[&str] = &["object", "variables"];

    #[test]
    fn questions_are_answered_about_values_with_names() {
        let object = json!({"spec": {"replicas": 3, "namespace": "a"}});
        let check = |source: &str, expect: Result<bool, &str>| {
            let mut facts = Facts::new([("object", &object)]);
            let many = Expression::new("object.spec.replicas * 2", NAMES, &[]).unwrap();
            facts.define("many", &many);
            let lost = Expression::new("object.spec.lost", NAMES, &[]).unwrap();
            facts.define("lost", &lost);
            let asked = Expression::condition(source, NAMES, &["many", "lost"]).unwrap();
            let answer = facts.is_so(&asked);
            assert_eq!(
                answer.as_ref().map_err(String::as_str),
                expect.as_ref().map_err(|e| *e)
            );
        };
        check("object.spec.replicas > 1", Ok(true));
        check("variables.many == 7", Ok(false));
        check("object.spec.namespace == 'a'", Ok(true));
        check("has(object.spec.x) && variables.lost", Ok(false));
        check("object.spec.x == 1", Err("no such key: x"));
        let why = "composited variable \"lost\" fails to evaluate: no such key: lost";
        check("variables.lost == 1", Err(why));
        check("object.spec.replicas > 'a'", Err("no such overload"));
    }

    /// An authorizer that lets every user read.
    #[derive(Debug)]
    struct Readers;

    impl Authorizer for Readers {
        fn request(&self) -> Question {
            Question {
                resource: "pods".to_owned(),
                ..Question::default()
            }
        }

        fn may(&self, question: &Question) -> Result<(), String> {
            match question.verb.as_str() {
                "get" => Ok(()),
                verb => Err(format!("nobody may {verb} {}", question.resource)),
            }
        }
    }

    #[test]
    fn an_expression_asks_who_may_do_what() {
        for (source, expect) in [
            (
                "authorizer.group('').resource('pods').check('get').allowed()",
                true,
            ),
            ("authorizer.path('/healthz').check('post').allowed()", false),
            (
                "authorizer.requestResource.check('delete').reason() == 'nobody may delete pods'",
                true,
            ),
            (
                "authorizer.serviceAccount('a', 'b').resource('x').namespace('n').check('get').errored()",
                false,
            ),
        ] {
            let asked = Expression::condition(source, &["authorizer"], &[]).unwrap();
            let mut facts = Facts::new([]).asking(Arc::new(Readers));
            assert_eq!(facts.is_so(&asked), Ok(expect), "{source}");
        }
    }

    #[test]
    fn objects_are_made_field_by_field() {
        let object = json!({"spec": {"replicas": 3}});
        let names = &["object", "Object", "JSONPatch"];
        for (source, expect) in [
            (
                "Object{spec: Object.spec{replicas: object.spec.replicas + 1}}",
                json!({"spec": {"replicas": 4}}),
            ),
            (
                "Object{metadata: Object.metadata{__namespace__: 'a', ?labels: optional.none()}}",
                json!({"metadata": {"namespace": "a"}}),
            ),
            (
                "[JSONPatch{op: 'add', path: '/a/' + jsonpatch.escapeKey('b/c~d'), value: [1, null]}]",
                json!([{"op": "add", "path": "/a/b~1c~0d", "value": [1, null]}]),
            ),
        ] {
            let made = Expression::new(source, names, &[]).unwrap();
            assert_eq!(Facts::new([("object", &object)]).value(&made), Ok(expect));
        }
        let error = Expression::new("Object{}", &["object"], &[]).unwrap_err();
        assert!(
            error.contains("undeclared reference to 'Object'"),
            "{error}"
        );
    }

    #[test]
    fn what_cannot_work_is_refused_before_it_is_used() {
        let check = |source: &str, expect: &str| {
            let error = Expression::condition(source, NAMES, &["a"]).unwrap_err();
            assert!(error.contains(expect), "{source}: {error}");
        };
        check("params.x", "undeclared reference to 'params'");
        check("variables.b", "undefined field 'b'");
        check("'text'", "must evaluate to bool");
        check("object.", "Syntax error");
        for (source, expect) in [
            ("request.nix == ''", "undefined field 'nix'"),
            ("request.namespace", "must evaluate to bool"),
            ("request.name == 1", "no matching overload for '_==_'"),
        ] {
            let error = Expression::condition(source, &["request"], &[]).unwrap_err();
            assert!(error.contains(expect), "{source}: {error}");
        }
        let error = Expression::text("1", NAMES, &[]).unwrap_err();
        assert_eq!(error, "must evaluate to string");
    }
}
