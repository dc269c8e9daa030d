//! Validating and mutating admission webhooks. Follows
//! <https://kubernetes.io/docs/reference/access-authn-authz/extensible-admission-controllers/>.

mod failures;
mod index;
mod review;

use std::sync::Arc;

use euston_custom::cel;
use euston_model::error::{ApiError, Result};
use euston_model::object::BoxObject;
use euston_types::patch::json_patch;
use serde_json::Value;

use super::attributes::{AdmissionAttributes, Scene, View, shown};
use super::cel_authorizer::CelAuthorizer;
use super::matching::{are_met, matches};
use super::replace::put;
use crate::access::Access;
use crate::outbound::webhook::Caller;
use crate::resources::table::Table;
use crate::storage::{Derived, ResourceCache};
pub use failures::WebhookFailure;
use index::{Hook, Index};
use review::{AdmissionResponse, Review};

/// An empty JSON patch.
const NO_CHANGE: &[u8] = b"[]";

/// All webhooks.
pub struct Webhooks {
    index: Derived<Index>,
    namespaces: Arc<ResourceCache>,
    table: Arc<Table>,
    caller: Arc<Caller>,
    access: Arc<Access>,
}

/// One pass of mutating webhooks: those called, the object that each last saw, and their warnings.
#[derive(Default)]
pub struct Round {
    seen: Vec<(Arc<Hook>, Value)>,
    pub warnings: Vec<String>,
    /// True if one of them changed it.
    pub changed: bool,
}

impl Webhooks {
    /// Indexes the caches of validating and mutating configurations. `caller` calls the webhooks,
    /// `access` is the authorizer, and `table` lists the served versions.
    pub fn new(
        [validating, mutating, namespaces]: [Arc<ResourceCache>; 3],
        table: Arc<Table>,
        caller: Arc<Caller>,
        access: Arc<Access>,
    ) -> Self {
        Webhooks {
            index: Derived::new(vec![validating, mutating]),
            namespaces,
            table,
            caller,
            access,
        }
    }

    /// True if there are any.
    pub fn are_in_force(&self) -> bool {
        !self.index.now().is_empty()
    }

    /// A fast check that is false if no webhook can apply, as in most clusters.
    pub fn may_care(&self, ask: &AdmissionAttributes<'_>) -> bool {
        ask.is_open() && !self.index.now().is_empty()
    }

    /// Calls all matching validating webhooks concurrently, and returns their warnings.
    ///
    /// # Errors
    /// The first denial; 500 if a call fails and its `failurePolicy` is `Fail`.
    pub async fn validate_dynamic(&self, ask: &AdmissionAttributes<'_>) -> Result<Vec<String>> {
        let mut hooks = self.index.now().validating();
        // Without a new object, mutating webhooks can only deny, so they are called here.
        if ask.new.is_none() {
            hooks.extend(self.index.now().mutating());
        }
        let questions = self.questions(hooks, ask).await?;
        let answers = questions
            .iter()
            .map(|(hook, review)| self.post(hook, review));
        let answers = futures::future::join_all(answers).await;
        let mut warnings = Vec::new();
        for ((hook, _), answer) in questions.iter().zip(answers) {
            let answer = heed(hook, answer, &mut warnings)?;
            if answer
                .and_then(|answer| answer.patch)
                .is_some_and(|patch| patch != NO_CHANGE)
            {
                let name = &hook.name;
                return Err(ApiError::internal(format!(
                    "admission webhook {name:?} attempted to modify the object, which is not supported for this operation"
                )));
            }
        }
        Ok(warnings)
    }

    /// Calls the matching mutating webhooks in order and applies their patches.
    ///
    /// # Errors
    /// As [`validate_dynamic`](Self::validate_dynamic); 500 for a patch that cannot be applied.
    pub async fn change(
        &self,
        ask: &AdmissionAttributes<'_>,
        object: &mut BoxObject,
    ) -> Result<Round> {
        let mut round = Round::default();
        let hooks = self.index.now().mutating();
        for hook in hooks {
            self.show(&hook, ask, object, &mut round).await?;
        }
        Ok(round)
    }

    /// Calls the webhooks that ask for reinvocation again, if the object changed after their call.
    ///
    /// # Errors
    /// As [`change`](Self::change).
    pub async fn change_again(
        &self,
        ask: &AdmissionAttributes<'_>,
        object: &mut BoxObject,
        round: &mut Round,
    ) -> Result<()> {
        let seen = std::mem::take(&mut round.seen);
        for (hook, last) in seen.into_iter().filter(|(hook, _)| hook.again) {
            if shown(ask, Some(&**object))? != last {
                self.show(&hook, ask, object, round).await?;
            }
        }
        Ok(())
    }

    async fn questions(
        &self,
        hooks: Vec<Arc<Hook>>,
        ask: &AdmissionAttributes<'_>,
    ) -> Result<Vec<(Arc<Hook>, Review)>> {
        let scene = Scene::new(ask, &self.namespaces, &self.table);
        let mut questions = Vec::new();
        for hook in hooks {
            if let Some(view) = concerns(&hook, ask, &scene, &self.access).await? {
                let review = Review::new(&view.known, hook.version)?;
                questions.push((hook, review));
            }
        }
        Ok(questions)
    }

    async fn post(
        &self,
        hook: &Hook,
        review: &Review,
    ) -> std::result::Result<AdmissionResponse, String> {
        let (callee, question) = (&hook.callee, review.json.clone());
        let answer = self.caller.post(callee, hook.timeout, question).await;
        let answer = answer.map_err(|why| format!("failed to call webhook: {why}"));
        let answer = answer.and_then(|answer| {
            review
                .read(&answer, hook.changes)
                .map_err(|why| format!("received invalid webhook response: {why}"))
        });
        self.record(hook, answer.as_ref().err());
        answer
    }

    async fn show(
        &self,
        hook: &Arc<Hook>,
        ask: &AdmissionAttributes<'_>,
        object: &mut BoxObject,
        round: &mut Round,
    ) -> Result<()> {
        let (review, mut seen, version) = {
            let ask = ask.of(&**object);
            let scene = Scene::new(&ask, &self.namespaces, &self.table);
            let view = concerns(hook, &ask, &scene, &self.access).await?;
            let Some(View { known, version }) = view else {
                return Ok(());
            };
            let seen = known.get("object").cloned().unwrap_or_default();
            (Review::new(&known, hook.version)?, seen, version)
        };
        let answer = self.post(hook, &review).await;
        let answer = heed(hook, answer, &mut round.warnings)?;
        if let Some(patch) = answer.and_then(|answer| answer.patch) {
            let patched = json_patch(&seen, &patch).map_err(ApiError::internal)?;
            if patched != seen {
                let whom = format!("admission webhook {:?}", hook.name);
                put(&whom, ask, object, (&patched, version.as_deref())).await?;
                round.changed = true;
                seen = patched;
            }
        }
        round.seen.push((hook.clone(), seen));
        Ok(())
    }
}

/// The request as a webhook sees it, or `None` if the webhook does not match.
async fn concerns<'s>(
    hook: &Hook,
    ask: &AdmissionAttributes<'_>,
    scene: &'s Scene<'_>,
    access: &Arc<Access>,
) -> Result<Option<View<'s>>> {
    if !matches(&hook.about, &scene.subject()) {
        return Ok(None);
    }
    let view = scene.seen_by(Some(&hook.about)).await?;
    if hook.conditions.is_empty() {
        return Ok(Some(view));
    }
    let asker = CelAuthorizer::new(access, ask, (scene.namespace, scene.name));
    let named = view.known.iter().map(|(name, value)| (*name, value));
    let mut facts = cel::Facts::new(named).asking(asker);
    match are_met(&mut facts, &hook.conditions) {
        Ok(true) => Ok(Some(view)),
        Ok(false) => Ok(None),
        Err(_) if !hook.fails => Ok(None),
        Err(why) => {
            let names = &ask.resource.kind.names;
            let refused = ApiError::forbidden(&names.group, &names.plural, scene.name, &why);
            Err(refused)
        }
    }
}

/// Handles a webhook's response or failure. `None` means that the failure is ignored.
fn heed(
    hook: &Hook,
    answer: std::result::Result<AdmissionResponse, String>,
    warnings: &mut Vec<String>,
) -> Result<Option<AdmissionResponse>> {
    match answer {
        Ok(mut answer) => {
            warnings.append(&mut answer.warnings);
            for (key, value) in std::mem::take(&mut answer.annotations) {
                crate::audit::annotate(&format!("{}/{key}", hook.name), || value);
            }
            if answer.allowed {
                Ok(Some(answer))
            } else {
                Err(ApiError::denied(&hook.name, answer.status))
            }
        }
        Err(why) if hook.fails => {
            let name = &hook.name;
            Err(ApiError::internal(format!(
                "failed calling webhook {name:?}: {why}"
            )))
        }
        Err(why) => {
            tracing::warn!(webhook = hook.name, %why, "failed to call a webhook; ignored because of its failurePolicy");
            Ok(None)
        }
    }
}
