//! The `authorizer` variable, for authorization checks. Follows
//! <https://kubernetes.io/docs/reference/using-api/cel/#kubernetes-authorizer-library>.

use std::fmt::Debug;
use std::sync::Arc;

use super::super::eval::{Error, Evaluation, Result};
use super::super::value::Value;

/// The cost of one check, which is Kubernetes' estimate for a remote call.
const CHECK_COST: u64 = 350_000;

/// Performs authorization checks for expressions.
pub trait Authorizer: Debug + Send + Sync {
    /// The resource of the request under admission, for `authorizer.requestResource`.
    fn request(&self) -> Question;

    /// Checks whether the action is allowed.
    ///
    /// # Errors
    /// The reason for a denial.
    fn may(&self, question: &Question) -> std::result::Result<(), String>;
}

/// The attributes of an authorization check.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Question {
    /// The namespace and name of a service account to check instead of the requesting user.
    pub service_account: Option<(String, String)>,
    /// A non-resource path.
    pub path: Option<String>,
    /// API group; empty for core.
    pub group: String,
    /// Plural name.
    pub resource: String,
    /// The subresource.
    pub subresource: String,
    /// The namespace; empty for all.
    pub namespace: String,
    /// The object; empty for any.
    pub name: String,
    /// The field selector and the label selector of a list.
    pub selectors: [String; 2],
    /// The verb.
    pub verb: String,
}

/// A partly built check, with its authorizer.
#[derive(Debug, Clone)]
pub struct Asking {
    by: Arc<dyn Authorizer>,
    question: Question,
}

impl Asking {
    pub(in crate::cel) fn new(by: Arc<dyn Authorizer>) -> Self {
        let question = Question::default();
        Asking { by, question }
    }

    /// The same check for the resource of the request under admission.
    pub(in crate::cel) fn about_request(&self) -> Self {
        Asking {
            by: self.by.clone(),
            question: Question {
                service_account: self.question.service_account.clone(),
                ..self.by.request()
            },
        }
    }
}

pub(super) fn method(
    evaluation: &mut Evaluation,
    name: &str,
    target: &Value,
    args: &[Value],
) -> Option<Result<Value>> {
    let asking = match target {
        Value::Asking(asking) => asking,
        Value::Decision(allowed, why) => {
            return Some(match (name, args) {
                ("allowed", []) => Ok(Value::Bool(*allowed)),
                ("reason", []) => Ok(Value::String(why.clone())),
                // This authorizer never fails.
                ("errored", []) => Ok(Value::Bool(false)),
                ("error", []) => Ok(Value::text("")),
                _ => Err(Error::overload()),
            });
        }
        _ => return None,
    };
    let mut texts = Vec::with_capacity(args.len());
    for arg in args {
        let Value::String(text) = arg else {
            return Some(Err(Error::overload()));
        };
        texts.push(text.to_string());
    }
    let mut asking = asking.as_ref().clone();
    let question = &mut asking.question;
    match (name, texts.as_mut_slice()) {
        ("serviceAccount", [namespace, name]) => {
            let account = (std::mem::take(namespace), std::mem::take(name));
            question.service_account = Some(account);
        }
        ("path", [path]) => question.path = Some(std::mem::take(path)),
        ("group", [text]) => question.group = std::mem::take(text),
        ("resource", [text]) => question.resource = std::mem::take(text),
        ("subresource", [text]) => question.subresource = std::mem::take(text),
        ("namespace", [text]) => question.namespace = std::mem::take(text),
        ("name", [text]) => question.name = std::mem::take(text),
        ("fieldSelector", [text]) => question.selectors[0] = std::mem::take(text),
        ("labelSelector", [text]) => question.selectors[1] = std::mem::take(text),
        ("check", [verb]) => {
            if let Err(error) = evaluation.spend(CHECK_COST) {
                return Some(Err(error));
            }
            question.verb = std::mem::take(verb);
            let answer = asking.by.may(&asking.question);
            let why = answer.as_ref().err().cloned().unwrap_or_default();
            return Some(Ok(Value::Decision(answer.is_ok(), why.into())));
        }
        _ => return Some(Err(Error::overload())),
    }
    Some(Ok(Value::Asking(Arc::new(asking))))
}
