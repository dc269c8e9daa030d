//! What counts as an application. No I/O.

use anyhow::bail;
use euston_api::scaling::SCALE_TO_ZERO;
use euston_api::time::human_duration;
use euston_builder::project::NAME_LABEL;
use euston_release::commands::{COMMAND, DERIVED_FROM};
use jiff::Timestamp;
use serde_json::Value;

use crate::developer::deploy::cluster::json::{items, number, text};

pub(super) const SPIN_APP: &str = "SpinApp";
pub(super) const KINDS: [&str; 5] = [SPIN_APP, "Deployment", "Job", "StatefulSet", "DaemonSet"];

/// A SpinApp or a workload.
#[derive(Debug)]
pub(crate) struct App {
    pub(super) kind: &'static str,
    pub(super) object: Value,
    /// The object with the pod template: the Deployment of a SpinApp, which is null until it exists, or else `object`.
    pub(super) workload: Value,
}

pub(super) fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

pub(super) fn annotation<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object["metadata"]["annotations"][key].as_str()
}

pub(super) fn controller(object: &Value) -> Option<&Value> {
    let mut owners = items(&object["metadata"]["ownerReferences"]).iter();
    owners.find(|owner| owner["controller"] == true)
}

pub(super) fn is_controlled_by(object: &Value, owner: &Value) -> bool {
    controller(object).is_some_and(|found| found["uid"] == owner["metadata"]["uid"])
}

/// An object as kubectl names it, such as `deployment/shop`.
pub(super) fn id(kind: &str, name: &str) -> String {
    format!("{}/{name}", kind.to_lowercase())
}

/// The time since an RFC 3339 time, as kubectl prints it.
pub(crate) fn age(time: &str, now: Timestamp) -> String {
    let seconds = |time: Timestamp| (now.as_second() - time.as_second()).max(0);
    (time.parse().map(seconds)).map_or_else(|_| "<unknown>".to_owned(), human_duration)
}

/// Joins each SpinApp with its Deployment. The result is sorted by name.
pub(super) fn assemble(objects: Vec<(&'static str, Value)>) -> Vec<App> {
    let mut apps: Vec<App> = Vec::new();
    let (spin_apps, workloads): (Vec<_>, Vec<_>) =
        objects.into_iter().partition(|(kind, _)| *kind == SPIN_APP);
    for (kind, object) in spin_apps {
        apps.push(App {
            kind,
            object,
            workload: Value::Null,
        });
    }
    let spin_apps = apps.len();
    for (kind, workload) in workloads {
        let mut owners = apps[..spin_apps].iter_mut();
        match owners.find(|app| is_controlled_by(&workload, &app.object)) {
            Some(app) => app.workload = workload,
            None => apps.push(App {
                kind,
                object: workload.clone(),
                workload,
            }),
        }
    }
    apps.sort_by(|a, b| a.name().cmp(b.name()));
    apps
}

impl App {
    pub(crate) fn name(&self) -> &str {
        name(&self.object)
    }

    pub(crate) fn id(&self) -> String {
        id(self.kind, self.name())
    }

    pub(crate) fn template(&self) -> &Value {
        &self.workload["spec"]["template"]
    }

    /// An annotation of the workload.
    pub(crate) fn annotation(&self, key: &str) -> Option<&str> {
        annotation(&self.workload, key)
    }

    pub(super) fn workload_kind(&self) -> &'static str {
        match self.kind {
            SPIN_APP => "Deployment",
            kind => kind,
        }
    }

    /// Whether `euston deploy` created it.
    pub(super) fn is_deployed(&self) -> bool {
        self.object["metadata"]["labels"][NAME_LABEL] == self.name()
    }

    /// Whether pods of an earlier release of `euston deploy` remain.
    pub(crate) fn has_unfinished_release(&self) -> bool {
        let status = &self.workload["status"];
        self.is_deployed() && number(&status["replicas"]) > number(&status["updatedReplicas"])
    }

    /// Whether it is a named worker of another application.
    pub(crate) fn is_worker(&self) -> bool {
        self.annotation(DERIVED_FROM).is_some()
    }

    pub(super) fn scales_to_zero(&self) -> bool {
        self.annotation(SCALE_TO_ZERO).is_some()
    }

    /// The numbers of ready and desired pods. For a Job, those of succeeded and required pods.
    pub(super) fn replicas(&self) -> (i64, i64) {
        let (spec, status) = (&self.workload["spec"], &self.workload["status"]);
        let (ready, desired) = match self.kind {
            "Job" => (&status["succeeded"], &spec["completions"]),
            "DaemonSet" => (&status["numberReady"], &status["desiredNumberScheduled"]),
            _ => (&status["readyReplicas"], &spec["replicas"]),
        };
        (number(ready), number(desired))
    }

    /// # Errors
    /// If a controller owns it, and would undo a change.
    pub(super) fn ensure_independent(&self) -> anyhow::Result<()> {
        if let Some(owner) = controller(&self.object) {
            let owner = id(text(&owner["kind"]), text(&owner["name"]));
            bail!("{} is managed by {owner}; change that instead", self.id());
        }
        Ok(())
    }

    /// Whether a Service sends requests to its pods.
    pub(super) fn is_selected_by(&self, service: &Value) -> bool {
        let labels = &self.template()["metadata"]["labels"];
        let selector = service["spec"]["selector"].as_object();
        selector.is_some_and(|all| {
            !all.is_empty()
                && labels[COMMAND].is_null()
                && all.iter().all(|(key, value)| labels[key] == *value)
        })
    }
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::json;

    use super::*;

    /// The application `shop`, with the UID `uid`.
    pub(in crate::developer::app) fn app(kind: &'static str, mut object: Value) -> App {
        object["metadata"]["name"] = json!("shop");
        object["metadata"]["uid"] = json!("uid");
        assemble(vec![(kind, object)]).remove(0)
    }

    #[test]
    fn a_spin_app_and_its_deployment_are_one_application() {
        let owned = |name: &str, kind: &str, uid: &str| {
            let owner = json!({"kind": kind, "name": "owner", "uid": uid, "controller": true});
            json!({"metadata": {"name": name, "ownerReferences": [owner]}, "spec": {"replicas": 2}})
        };
        let apps = assemble(vec![
            ("Deployment", owned("b", SPIN_APP, "1")),
            ("Deployment", owned("a", "Revision", "2")),
            (SPIN_APP, json!({"metadata": {"name": "b", "uid": "1"}})),
        ]);
        let ids = Vec::from_iter(apps.iter().map(App::id));
        assert_eq!(ids, ["deployment/a", "spinapp/b"]);
        assert_eq!(apps[1].replicas(), (0, 2));
        let error = apps[0].ensure_independent().unwrap_err().to_string();
        assert!(error.contains("managed by revision/owner"), "{error}");
        assert!(apps[1].ensure_independent().is_ok());
    }
}
