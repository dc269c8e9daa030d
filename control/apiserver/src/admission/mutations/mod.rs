//! MutatingAdmissionPolicies: CEL expressions that change objects before they are stored. Follows
//! <https://kubernetes.io/docs/reference/access-authn-authz/mutating-admission-policy/>.

mod policy;

use std::borrow::Cow;
use std::sync::Arc;

use euston_custom::cel::Facts;
use euston_fields::{ApplyError, Config, Managed, Manager, Operation, Tree, apply};
use euston_kinds::admissionregistration::compiled::{Change, Way};
use euston_model::error::{ApiError, Result};
use euston_model::kind::Kind;
use euston_model::object::BoxObject;
use euston_types::patch::{json_patch, merge_patch};
use serde_json::Value;

use super::attributes::{AdmissionAttributes, Scene, View};
use super::bound::{Bound, Index};
use super::cel_authorizer::CelAuthorizer;
use super::matching::{are_met, failure, matches};
use super::params::params;
use super::replace::put;
use crate::access::Access;
use crate::resources::table::Table;
use crate::storage::{Derived, ResourceCache};
use policy::Policy;

/// All policies.
pub struct Mutations {
    index: Derived<Index<Policy>>,
    namespaces: Arc<ResourceCache>,
    table: Arc<Table>,
    access: Arc<Access>,
}

/// An object before and after a mutation.
struct MutatedObject {
    live: Value,
    patched: Value,
    /// The version of the kind that both are in, if that is not the request's.
    version: Option<Arc<Kind>>,
}

impl Mutations {
    /// Indexes the caches of policies and bindings. Parameters can be of any kind in `table`.
    pub fn new(
        [policies, bindings, namespaces]: [Arc<ResourceCache>; 3],
        table: Arc<Table>,
        access: Arc<Access>,
    ) -> Self {
        Mutations {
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

    /// Applies the policies in order, and returns whether the object changed. With `again`, only
    /// the policies that ask for reinvocation run.
    ///
    /// # Errors
    /// 422 if a policy fails and its `failurePolicy` is `Fail`.
    pub async fn change(
        &self,
        ask: &AdmissionAttributes<'_>,
        object: &mut BoxObject,
        again: bool,
    ) -> Result<bool> {
        if !ask.is_open() {
            return Ok(false);
        }
        let bound = self.index.now().bound();
        let mut changed = false;
        for (policy, binding) in bound {
            if again && !policy.again {
                continue;
            }
            let bound = (policy.clone(), binding.clone());
            match self.follow(ask, object, &bound).await {
                Ok(this) => changed |= this,
                Err(why) if policy.fails => {
                    let binding = binding.metadata.name.as_deref().unwrap_or_default();
                    let name = &policy.name;
                    let message = format!(
                        "MutatingAdmissionPolicy '{name}' with binding '{binding}' denied request: {why}"
                    );
                    let names = &ask.resource.kind.names;
                    let about = object.meta().name.clone().unwrap_or_default();
                    let mut error =
                        ApiError::forbidden(&names.group, &names.plural, &about, &message);
                    (error.reason, error.code) = ("Invalid", 422);
                    return Err(error);
                }
                Err(why) => {
                    tracing::warn!(policy = policy.name, %why, "failed to apply a mutating admission policy; ignored because of its failurePolicy");
                }
            }
        }
        Ok(changed)
    }

    /// Applies one policy with each of its parameters.
    async fn follow(
        &self,
        ask: &AdmissionAttributes<'_>,
        object: &mut BoxObject,
        (policy, binding): &Bound<Policy>,
    ) -> std::result::Result<bool, String> {
        let bound = binding.spec.clone().unwrap_or_default();
        let namespace = {
            let ask = ask.of(&**object);
            let scene = Scene::new(&ask, &self.namespaces, &self.table);
            let subject = scene.subject();
            let about = [&policy.spec.match_constraints, &bound.match_resources];
            if !about.into_iter().flatten().all(|of| matches(of, &subject)) {
                return Ok(false);
            }
            scene.namespace.map(str::to_owned)
        };
        let kind = policy.spec.param_kind.as_ref();
        let params = params(
            &self.table,
            kind,
            bound.param_ref.as_ref(),
            namespace.as_deref(),
        );
        let params = params.map_err(|why| format!("failed to configure binding: {why}"))?;
        let mut changed = false;
        for params in &params {
            for (index, change) in policy.changes.changes.iter().enumerate() {
                // Match conditions are evaluated only before the first mutation.
                let asked = index == 0;
                let made = self.patched(ask, object, policy, params, (change, asked));
                let Some(MutatedObject {
                    live,
                    patched,
                    version,
                }) = made.await?
                else {
                    break;
                };
                if patched != live {
                    let whom = format!("MutatingAdmissionPolicy '{}'", policy.name);
                    let put = put(&whom, ask, object, (&patched, version.as_deref()));
                    put.await.map_err(|error| error.message)?;
                    changed = true;
                }
            }
        }
        Ok(changed)
    }

    /// Evaluates one mutation. Returns `None` if the policy does not apply.
    async fn patched(
        &self,
        ask: &AdmissionAttributes<'_>,
        object: &BoxObject,
        policy: &Policy,
        params: &Value,
        (change, asked): (&Change, bool),
    ) -> std::result::Result<Option<MutatedObject>, String> {
        let ask = ask.of(&**object);
        let scene = Scene::new(&ask, &self.namespaces, &self.table);
        let view = scene.seen_by(policy.spec.match_constraints.as_ref()).await;
        let View { known, version } = view.map_err(|error| error.message)?;
        let all = known.iter().map(|(name, value)| (*name, value));
        let asker = CelAuthorizer::new(&self.access, &ask, (scene.namespace, scene.name));
        let mut facts = Facts::new(all.chain([("params", params)])).asking(asker);
        if asked && !are_met(&mut facts, &policy.changes.conditions)? {
            return Ok(None);
        }
        for (name, expression) in &policy.changes.variables {
            facts.define(name, expression);
        }
        let made = facts.value(&change.expression);
        let made = made.map_err(|why| failure(&change.expression, &why))?;
        let live = known.get("object").cloned().unwrap_or_default();
        let patched = match change.way {
            Way::Patch => {
                let patch = serde_json::to_vec(&made).map_err(|error| error.to_string())?;
                json_patch(&live, &patch).map_err(|error| error.to_string())?
            }
            // A scale has no lists that a schema would be needed for.
            Way::Apply if ask.subresource == "scale" => {
                let patched = merge_patch(live.clone(), made.to_string().as_bytes());
                patched.map_err(|error| error.to_string())?
            }
            Way::Apply => {
                let kind = version.as_ref().unwrap_or(ask.resource.kind);
                laid_over(kind, &live, made)?
            }
        };
        Ok(Some(MutatedObject {
            live,
            patched,
            version,
        }))
    }
}

/// Merges an apply configuration into an object, regardless of field ownership.
fn laid_over(kind: &Kind, live: &Value, mut config: Value) -> std::result::Result<Value, String> {
    if !config.is_object() {
        return Err("ApplyConfiguration must evaluate to an Object".to_owned());
    }
    for field in ["apiVersion", "kind"] {
        config[field] = live[field].clone();
    }
    let (live, config) = (live.to_string(), config.to_string());
    let tree = |json| Tree::parse(json).map_err(|error: serde_json::Error| error.to_string());
    let config = Config {
        object: tree(config.as_bytes())?,
        manager: Manager {
            name: Cow::Borrowed("admission"),
            operation: Operation::Apply,
            api_version: Cow::Owned(kind.owned_in()),
            subresource: Cow::Borrowed(""),
        },
        force: true,
        only: None,
        except: None,
    };
    let schema = kind.rules.shown_schema();
    let live = tree(live.as_bytes())?;
    let applied = apply(schema, Some(&live), Managed::default(), &config, "");
    let applied = applied.map_err(|error| match error {
        ApplyError::Misfits(misfits) => {
            let all = misfits.iter().map(ToString::to_string);
            all.collect::<Vec<_>>().join(", ")
        }
        ApplyError::Conflicts(conflicts) => conflicts.to_string(),
    })?;
    serde_json::from_str(&applied.object.to_json()).map_err(|error| error.to_string())
}
