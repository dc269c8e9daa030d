//! The way from one release's exposure to the next. Protections are added first and removed last.
//!
//! The objects are written only along this way, so that a change with kubectl lasts until the next release.

use euston_gateway::annotations::{AUTH_URL, BASIC_AUTH_SECRET};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};

use crate::exposure::{Exposure, Invalid, NodePort, annotation, is_default};
use crate::objects::Objects;
use crate::ports::HttpProtocol;
use crate::request::{Request, STATUS};

/// Why a Deployment has its template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// `euston deploy` has written it.
    Deployment(Request),
    /// One of its ReplicaSets had it already.
    Rollback,
    /// Another client has written it, and possibly the Service and the Ingress too.
    Edit,
}

/// How far the rollout of the current template is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Stage {
    /// None of its pods is ready, and those of a deleted Deployment still run.
    Waiting,
    /// None of its pods is ready.
    Starting,
    /// It serves beside other releases.
    Started,
    /// Other pods only terminate. Or no pod is wanted, so that it is unknown whether the release works.
    Replaced,
    /// Only its pods exist.
    Complete,
}

/// What the exposure during a rollout depends on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Step {
    stage: Stage,
    /// Whether the release could take all requests, or no other has pods. Its authentication then replaces a different one.
    #[serde(default, skip_serializing_if = "is_default")]
    takes_requests: bool,
    /// The protections of the other releases that have pods, or are about to.
    #[serde(default, skip_serializing_if = "is_default")]
    others: Exposure,
    /// Those of the one that gets the requests until this release takes them.
    #[serde(default, skip_serializing_if = "is_default")]
    serving: Exposure,
}

impl Step {
    pub fn new(stage: Stage, takes_requests: bool) -> Self {
        Self {
            stage,
            takes_requests,
            others: Exposure::default(),
            serving: Exposure::default(),
        }
    }
}

impl From<Stage> for Step {
    fn from(stage: Stage) -> Self {
        Self::new(stage, false)
    }
}

/// The controller's record of a Deployment's current release.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Status {
    /// A hash of the template.
    pub template: String,
    #[serde(skip_serializing_if = "is_default")]
    declared: Option<Exposure>,
    /// What applies after the rollout.
    pub target: Exposure,
    /// Whether `target` has authentication that the release itself lacks.
    #[serde(skip_serializing_if = "is_default")]
    pub keeps_authentication: bool,
    /// What the previous release had; `None` once `target` applies.
    #[serde(skip_serializing_if = "is_default")]
    previous: Option<Exposure>,
    /// Whether it has interrupted a change of the authentication, so that the pods that serve may not have that of `previous`.
    #[serde(skip_serializing_if = "is_default")]
    is_interrupted: bool,
    /// The step that the objects are at, until `target` applies.
    #[serde(skip_serializing_if = "is_default")]
    step: Option<Step>,
    /// The objects as the controller left them; `None` while it writes. A difference is another client's change.
    #[serde(skip_serializing_if = "is_default")]
    written: Option<Exposure>,
    /// Applies to the templates that declare nothing.
    #[serde(skip_serializing_if = "is_default")]
    undeclared: Option<Exposure>,
    /// See [`Objects::with`].
    #[serde(skip_serializing_if = "is_default")]
    resets: bool,
    /// The number that a closed node port gets back.
    #[serde(skip_serializing_if = "is_default")]
    pub node_port: Option<u16>,
    /// Whether the node port was removed with kubectl, as for a protected route of the user's own.
    #[serde(skip_serializing_if = "is_default")]
    is_internal: bool,
    /// Why the objects cannot be written.
    #[serde(skip_serializing_if = "is_default")]
    pub problem: Option<String>,
}

impl Status {
    pub fn of(deployment: &ObjectMeta) -> Option<Self> {
        serde_json::from_str(annotation(deployment, STATUS)?).ok()
    }

    /// Decides what a new template leads to. `last` is the status of the one before.
    ///
    /// # Errors
    /// If the template's annotation is invalid.
    pub fn begin(
        last: Option<&Self>,
        template: &PodTemplateSpec,
        cause: &Cause,
        objects: &Objects,
    ) -> Result<Self, Invalid> {
        let (declared, live) = (Exposure::of(template)?, objects.exposure());
        let mut next = last.cloned().unwrap_or_default();
        if last.is_none() {
            next.is_internal = is_closed_by_hand(&live);
        }
        next.observe(objects);
        // A 0.3.0 client and `kubectl apply` write the objects before the Deployment.
        let is_rewritten = match last {
            Some(last) => last.written.as_ref().is_some_and(|ours| *ours != live),
            None => live.port.is_some(),
        };
        let mut previous = live.clone();
        if live.is_reachable() {
            for other in [&next.written, &next.previous].into_iter().flatten() {
                previous.keep_authentication(other);
            }
        }
        if next.declared.is_none() && live.port.is_some() && !next.keeps_authentication {
            let mut left = if next.is_settled() {
                &previous
            } else {
                &next.target
            }
            .clone();
            left.keep_authentication(&next.undeclared.take().unwrap_or_default());
            next.undeclared = Some(left);
        }
        let (mut target, kept) =
            next.choose((declared.as_ref(), template), cause, &live, is_rewritten);
        // An application whose Ingress was deleted stays unreachable, and remembers its authentication.
        let is_withdrawn = target == live && live.port.is_some() && !live.is_reachable();
        target.keep_authentication(&kept);
        // The exported manifests of an earlier release may have replaced the Ingress too.
        if *cause == Cause::Rollback && declared.is_some() {
            target.keep_authentication(&previous);
        }
        if let Some(declared) = declared.as_ref().filter(|_| target.is_reachable()) {
            target.keep_authentication(declared);
        }
        if target.authenticates() {
            target.node_port = NodePort::Closed;
        }
        if let Cause::Deployment(request) = cause {
            next.is_internal &= !matches!(target.node_port, NodePort::Fixed(_));
            next.node_port = next.node_port.or(request.node_port);
        }
        let own = declared.as_ref().or(next.undeclared.as_ref());
        Ok(Self {
            keeps_authentication: target.authenticates()
                && !own.is_some_and(Exposure::authenticates),
            is_interrupted: next.is_changing_authentication(&live),
            declared,
            target,
            previous: (!is_withdrawn).then_some(previous),
            step: None,
            written: Some(live),
            resets: matches!(cause, Cause::Deployment(_)),
            problem: None,
            ..next
        })
    }

    /// Whether this rollout is replacing one release's authentication, and not a value that was set with kubectl.
    fn is_changing_authentication(&self, live: &Exposure) -> bool {
        self.previous.as_ref().is_some_and(|previous| {
            let is_by_hand = self
                .step
                .iter()
                .any(|step| step.serving.conflicts_with(previous));
            self.is_interrupted
                || previous.conflicts_with(live)
                || previous.conflicts_with(&self.target) && !is_by_hand
        })
    }

    /// The exposure of the next release, and the one whose authentication it keeps.
    fn choose(
        &self,
        (declared, template): (Option<&Exposure>, &PodTemplateSpec),
        cause: &Cause,
        live: &Exposure,
        is_rewritten: bool,
    ) -> (Exposure, Exposure) {
        // Deleting the Ingress does not remove authentication.
        let mut kept = match live.domains.is_empty() {
            true => self.target.clone(),
            false => live.clone(),
        };
        let is_unchanged = declared == self.declared.as_ref();
        let own = declared.or(self.undeclared.as_ref()).unwrap_or(live);
        let own = own.clone().fitted_to(template);
        let target = match (cause, declared) {
            (Cause::Deployment(request), _) => {
                if request.may_open {
                    kept = Exposure::default();
                }
                declared.unwrap_or(live).clone()
            }
            // A 0.3.0 client has deployed a project. If that leaves everything as an earlier release had it, it looks like a rollback.
            (_, None) if is_rewritten || *cause == Cause::Edit && !is_unchanged => {
                let was_private = self.written.as_ref().is_some_and(Exposure::authenticates);
                let restores = *cause == Cause::Rollback && !was_private;
                return (live.clone(), if restores { own } else { live.clone() });
            }
            (Cause::Edit, _) if is_rewritten => live.clone(),
            (_, None) if is_unchanged && *cause == Cause::Rollback => {
                kept.keep_authentication(&own);
                self.target.clone().fitted_to(template)
            }
            _ if is_unchanged && self.is_settled() => live.clone(),
            _ if is_unchanged => self.target.clone(),
            _ => own,
        };
        (target, kept)
    }

    /// Whether `target` applies.
    pub fn is_settled(&self) -> bool {
        self.previous.is_none()
    }

    /// Whether nodes refuse the requests that bypass its authentication.
    pub fn declares_authentication(&self) -> bool {
        self.declared.as_ref().is_some_and(Exposure::authenticates)
    }

    /// Whether the pods of a template are for authenticated clients only.
    pub fn is_private(&self, template: &PodTemplateSpec) -> bool {
        let own = Exposure::of(template).ok().flatten();
        (own.as_ref().or(self.undeclared.as_ref())).is_some_and(Exposure::authenticates)
    }

    /// The step that the objects must be brought to, unless they are there. `others` are the other templates that have pods, one that serves first.
    pub fn due<'a>(
        &self,
        mut step: Step,
        others: impl Iterator<Item = &'a PodTemplateSpec>,
    ) -> Option<Step> {
        step.others.node_port = NodePort::Any;
        let mut declared = others
            .filter_map(|template| Exposure::of(template).ok())
            .peekable();
        if let Some(first) = declared
            .peek()
            .and_then(|one| one.as_ref().or(self.undeclared.as_ref()))
        {
            step.serving.protect_like(first);
        }
        for other in declared.filter(|other| *other != self.declared) {
            if let Some(other) = other.as_ref().or(self.undeclared.as_ref()) {
                step.others.protect_like(other);
            }
        }
        let is_done = match self.is_settled() {
            true => self.target.covers(&step.others),
            false => self.step.as_ref() == Some(&step),
        };
        (!is_done).then_some(step)
    }

    /// Notes what other clients have done to the objects.
    pub fn observe(&mut self, objects: &Objects) {
        let live = objects.exposure();
        if let Some(previous) = &mut self.previous
            && self
                .written
                .as_ref()
                .is_some_and(|ours| ours.conflicts_with(&live))
        {
            previous.authenticate_like(&live);
            self.is_interrupted = false;
        }
        let was_open = self.written.as_ref().is_some_and(Exposure::has_node_port);
        self.is_internal |= was_open && is_closed_by_hand(&live);
        self.is_internal &= live.port.is_some() && !live.has_node_port();
        self.node_port = objects.node_port().or(self.node_port);
    }

    /// The objects as they must be at a step.
    pub fn objects_at(&self, step: &Step, objects: &Objects) -> Objects {
        let had_service = self
            .written
            .as_ref()
            .is_some_and(|ours| ours.port.is_some());
        // `euston app delete` removes the Service first, and the Deployment last.
        if had_service && objects.service.is_null() {
            return objects.clone();
        }
        let wanted = self.exposure_at(step, objects);
        let is_final = wanted == self.exposure_at(&Stage::Complete.into(), objects);
        objects.with(&wanted, self.resets && is_final, self.node_port)
    }

    fn exposure_at(&self, step: &Step, objects: &Objects) -> Exposure {
        let (live, stage) = (objects.exposure(), step.stage);
        let previous = self.previous.as_ref().unwrap_or(&live);
        let is_first = previous.port.is_none() && stage > Stage::Waiting;
        let mut wanted = self.target.clone();
        if stage < Stage::Replaced && !is_first {
            wanted = live.clone();
            // The Service has one port, which moves as soon as a new pod can take requests.
            let moved = self.target.port.filter(|_| stage == Stage::Started);
            wanted.port = moved.or(previous.port);
            wanted.protocol = match self.target.protocol {
                _ if moved.is_none() => previous.protocol,
                // This suits the pods of both releases.
                Some(_) if previous.protocol != self.target.protocol => Some(HttpProtocol::Http),
                protocol => protocol,
            };
        }
        if stage < Stage::Complete {
            let was_reachable = wanted.is_reachable();
            for other in [&live, previous, &step.others, &self.target] {
                wanted.protect_like(other);
            }
            if was_reachable && wanted.is_protected() {
                for other in [&live, previous, &self.target] {
                    wanted.default_domains(other);
                }
            }
        }
        if stage < Stage::Replaced {
            wanted.authenticate_like(previous);
            if step.takes_requests {
                wanted.authenticate_like(&self.target);
            } else if self.is_interrupted {
                wanted.authenticate_like(&step.serving);
            }
            // These would override what protects the previous release.
            let added = objects.added_policy();
            for (key, is_added) in [
                (BASIC_AUTH_SECRET, added.basic_auth.is_some()),
                (AUTH_URL, added.external_auth.is_some()),
            ] {
                if is_added && !live.gateway.contains_key(key) {
                    wanted.gateway.remove(key);
                }
            }
        }
        if self.is_internal {
            wanted.node_port = NodePort::Closed;
        }
        objects.respect_additions(&mut wanted);
        wanted
    }

    /// To be stored before the objects are written.
    pub fn start_writing(&mut self) {
        self.previous.get_or_insert_with(|| self.target.clone());
        (self.written, self.step) = (None, None);
    }

    /// Records that the objects are at a step.
    pub fn reach(&mut self, step: Step, objects: &Objects) {
        let last = self.objects_at(&Stage::Complete.into(), objects);
        let port = self.previous.as_ref().map(|one| one.port);
        let is_provisional = match step.stage {
            Stage::Complete => false,
            // Exported manifests may still replace the Ingress.
            _ if self.keeps_authentication => true,
            // The previous authentication returns if the new pods fail.
            _ if self.is_interrupted
                || step.others.conflicts_with(&self.target)
                || self
                    .previous
                    .iter()
                    .any(|one| one.conflicts_with(&self.target)) =>
            {
                true
            }
            // The port returns if the new pods fail.
            Stage::Started => self
                .previous
                .iter()
                .any(|one| (one.port, one.protocol) != (self.target.port, self.target.protocol)),
            // Nodes refuse requests while a private pod of a deleted application terminates.
            Stage::Replaced => port == Some(None) && self.target.port.is_some(),
            _ => false,
        };
        if !is_provisional && objects.writes_to(&last).is_ok_and(|all| all.is_empty()) {
            (self.previous, self.step, self.resets) = (None, None, false);
            self.is_interrupted = false;
        } else {
            self.previous.get_or_insert_with(|| self.target.clone());
            self.step = Some(step);
        }
        (self.written, self.problem) = (Some(objects.exposure()), None);
    }

    /// Tells the user that the application has authentication which its release lacks.
    pub fn kept_message(application: &str) -> String {
        format!(
            "{application} keeps its authentication, which this release does not have. To remove it, deploy a project without it, or use `euston deploy --public`"
        )
    }
}

/// Whether the Service has no node port, although no setting of a release forbids one.
fn is_closed_by_hand(live: &Exposure) -> bool {
    live.port.is_some() && !live.has_node_port() && !live.is_protected()
}
