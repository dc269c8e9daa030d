//! An application's releases, which are its ReplicaSets, and those that a rollback may return to. No I/O.

use std::cmp::Reverse;

use euston_api::canary;
use euston_api::labels::{DEPLOYMENT_REVISION, POD_TEMPLATE_HASH, ROLLED_BACK};
use euston_release::NEVER_READY;
use serde_json::{Value, json};

use super::model::{App, SPIN_APP, annotation, is_controlled_by};
use crate::developer::deploy::RESTARTS;
use crate::developer::deploy::cluster::json::{items, number, text};
use crate::developer::deploy::wait::progress::release_status;

const VARIABLE_PREFIX: &str = "SPIN_VARIABLE_";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum State {
    Current,
    Earlier,
    RolledBack,
    FailedCheck,
    NeverReady,
}

impl State {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Current => "current",
            Self::Earlier => "earlier",
            Self::RolledBack => "rolled back",
            Self::FailedCheck => "failed its check",
            Self::NeverReady => "never ready",
        }
    }
}

#[derive(Debug)]
pub(super) struct Release<'a> {
    pub(super) revision: u64,
    pub(super) state: State,
    pub(super) set: &'a Value,
}

impl Release<'_> {
    pub(super) fn template(&self) -> &Value {
        &self.set["spec"]["template"]
    }
}

pub(super) fn images(template: &Value) -> Vec<&str> {
    let containers = items(&template["spec"]["containers"]).iter();
    containers.map(|one| text(&one["image"])).collect()
}

/// Whether the Deployment has another template, which has no revision because its protection cannot be written.
fn is_blocked(app: &App, set: &Value) -> bool {
    release_status(&app.workload).is_some_and(|status| status.problem.is_some())
        && content(app, &set["spec"]["template"]) != content(app, app.template())
}

/// Newest first. `sets` may include those of other applications.
pub(super) fn releases<'a>(app: &App, sets: &'a [Value]) -> Vec<Release<'a>> {
    let release = |set: &'a Value| {
        let revision = annotation(set, DEPLOYMENT_REVISION)?;
        let state =
            if app.annotation(DEPLOYMENT_REVISION) == Some(revision) && !is_blocked(app, set) {
                State::Current
            } else if annotation(set, canary::STATE).is_some_and(canary::has_failed) {
                State::FailedCheck
            } else if annotation(set, ROLLED_BACK) == Some(revision) {
                State::RolledBack
            } else if annotation(set, NEVER_READY).is_some() {
                State::NeverReady
            } else {
                State::Earlier
            };
        let revision = revision.parse().ok()?;
        Some(Release {
            revision,
            state,
            set,
        })
    };
    let own = sets
        .iter()
        .filter(|set| is_controlled_by(set, &app.workload));
    let mut releases = Vec::from_iter(own.filter_map(release));
    releases.sort_by_key(|release| Reverse(release.revision));
    releases
}

/// The releases to try, best first: one that still serves, because its successors never did, and then the newest.
/// Restarts of one release count as one.
pub(super) fn candidates<'a, 'b>(app: &App, releases: &'b [Release<'a>]) -> Vec<&'b Release<'a>> {
    let (mut earlier, others): (Vec<_>, Vec<_>) =
        (releases.iter()).partition(|release| release.state == State::Earlier);
    // A restart that failed, as with a wrong Secret, does not rule out its release.
    let others = others
        .iter()
        .filter(|other| other.state != State::NeverReady);
    let mut seen = Vec::from_iter(others.map(|other| content(app, other.template())));
    earlier.sort_by_key(|release| number(&release.set["status"]["availableReplicas"]) == 0);
    earlier.retain(|release| {
        let content = content(app, release.template());
        let is_new = !seen.contains(&content);
        seen.push(content);
        is_new
    });
    earlier
}

/// What a rollback to this template restores, in a form that can be compared.
pub(super) fn content(app: &App, template: &Value) -> Value {
    let mut fields = spec_fields(app, template);
    if app.kind != SPIN_APP {
        let annotations = &mut fields["template"]["metadata"]["annotations"];
        let mut kept = annotations.as_object().cloned().unwrap_or_default();
        kept.retain(|key, _| !RESTARTS.contains(&key.as_str()));
        *annotations = kept.into();
    }
    fields
}

/// The fields of the application's `spec` that bring back this template. A SpinApp has no history of its own, so its image
/// and variables are read from the template.
pub(super) fn spec_fields(app: &App, template: &Value) -> Value {
    if app.kind != SPIN_APP {
        let mut template = template.clone();
        if let Some(labels) = template["metadata"]["labels"].as_object_mut() {
            labels.remove(POD_TEMPLATE_HASH);
        }
        return json!({"template": template});
    }
    let container = &template["spec"]["containers"][0];
    let variables = items(&container["env"]).iter().filter_map(|env| {
        let name = text(&env["name"]).strip_prefix(VARIABLE_PREFIX)?;
        let mut variable = env.clone();
        variable["name"] = json!(name.to_ascii_lowercase());
        Some(variable)
    });
    json!({"image": container["image"], "variables": Vec::from_iter(variables)})
}

#[cfg(test)]
mod tests {
    use super::super::model::tests::app;
    use euston_api::labels::CONFIG_CHANGED_AT;

    use super::*;

    /// Each word is a revision, from 1 to the current one: its image, followed by `!` if it was rolled back, `?` for a stale
    /// mark, `-` if it was never ready, `*` if it serves and `+` if it is a restart.
    fn check(history: &str, expect: &[u64]) {
        let sets = history
            .split(' ')
            .zip(1..)
            .map(|(word, revision): (_, u64)| {
                let (image, flags) = word.split_at(1);
                let mark = if flags.contains('?') { 99 } else { revision };
                let mut set = json!({
                    "metadata": {
                        "annotations": {DEPLOYMENT_REVISION: revision.to_string()},
                        "ownerReferences": [{"uid": "uid", "controller": true}],
                    },
                    "spec": {"template": {
                        "metadata": {"labels": {POD_TEMPLATE_HASH: revision.to_string()}},
                        "spec": {"containers": [{"image": image}]},
                    }},
                    "status": {"availableReplicas": i32::from(flags.contains('*'))},
                });
                if flags.contains(['!', '?']) {
                    set["metadata"]["annotations"][ROLLED_BACK] = json!(mark.to_string());
                }
                if flags.contains('-') {
                    set["metadata"]["annotations"][NEVER_READY] = json!("true");
                }
                if flags.contains('+') {
                    set["spec"]["template"]["metadata"]["annotations"][CONFIG_CHANGED_AT] =
                        json!("t");
                }
                set
            });
        let sets = Vec::from_iter(sets);
        let annotations = json!({DEPLOYMENT_REVISION: sets.len().to_string()});
        let app = app(
            "Deployment",
            json!({"metadata": {"annotations": annotations}}),
        );
        let releases = releases(&app, &sets);
        let found = candidates(&app, &releases).into_iter();
        let found = Vec::from_iter(found.map(|release| release.revision));
        assert_eq!(found, expect, "{history}");
    }

    #[test]
    fn a_rollback_skips_restarts_and_abandoned_releases() {
        check("a*", &[]);
        check("a b- c*", &[1]);
        check("a a+- c*", &[1]);
        check("a b c*", &[2, 1]);
        check("a b* c d", &[2, 3, 1]);
        check("a c! b*", &[1]);
        check("a c? b*", &[2, 1]);
        check("a a+ b b+*", &[2]);
        check("a c c+! b*", &[1]);
    }

    #[test]
    fn a_spin_app_gets_the_image_and_variables_of_a_template() {
        let secret = json!({"secretKeyRef": {"name": "s", "key": "k"}});
        let template = json!({"spec": {"containers": [{"image": "shop:v1", "env": [
            {"name": "SPIN_VARIABLE_SHOP_NAME", "value": "A"},
            {"name": "SPIN_VARIABLE_TOKEN", "valueFrom": secret},
            {"name": "SPIN_HTTP_LISTEN_ADDR", "value": "0.0.0.0:80"},
        ]}]}});
        assert_eq!(
            spec_fields(&app(SPIN_APP, json!({})), &template),
            json!({"image": "shop:v1", "variables": [
                {"name": "shop_name", "value": "A"}, {"name": "token", "valueFrom": secret},
            ]})
        );
    }
}
