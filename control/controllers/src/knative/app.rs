//! Knative Services: builds the Configuration and Route of the same name, and combines their
//! statuses. Does no I/O.

use euston_api::labels::LAST_APPLIED;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};

use super::conditions::{READY, Verdict, sum_up};
use super::kinds::{
    App, AppStatus, Configuration, ConfigurationSpec, Object, Route, RouteSpec, Spec, Traffic,
    labels,
};
use crate::claim::controller_reference;

fn part(app: &App) -> ObjectMeta {
    let mut own = app.metadata.labels.clone().unwrap_or_default();
    own.insert(labels::SERVICE.to_owned(), app.name().to_owned());
    let mut annotations = app.metadata.annotations.clone().unwrap_or_default();
    // This annotation describes only the Service.
    annotations.retain(|name, _| name != LAST_APPLIED);
    ObjectMeta {
        name: app.metadata.name.clone(),
        namespace: app.metadata.namespace.clone(),
        labels: Some(own),
        annotations: Some(annotations).filter(|all| !all.is_empty()),
        owner_references: Some(vec![controller_reference(app)]),
        ..ObjectMeta::default()
    }
}

/// An error if the Service has autoscaling annotations that belong on its template. Knative rejects
/// those too.
pub(super) fn misplaced(app: &App) -> Option<String> {
    let annotations = app.metadata.annotations.iter().flatten();
    let mut names = annotations.map(|(name, _)| name);
    let name = names.find(|name| name.starts_with("autoscaling.knative.dev/"))?;
    Some(format!(
        "{name} has no effect here: autoscaling annotations must be put under spec.template.metadata.annotations to work"
    ))
}

/// The Service's Configuration.
pub(super) fn configuration(app: &App) -> Configuration {
    let spec = ConfigurationSpec {
        template: app.spec.template.clone(),
    };
    Configuration::new(part(app), spec)
}

/// The Service's Route. Targets without a revision name follow the Service's own Configuration.
pub(super) fn route(app: &App) -> Route {
    let mut traffic = app.spec.traffic.clone();
    if traffic.is_empty() {
        traffic.push(Traffic {
            percent: Some(100),
            ..Traffic::default()
        });
    }
    for one in &mut traffic {
        if one.revision_name.is_none() {
            one.configuration_name = Some(app.name().to_owned());
            one.latest_revision = Some(true);
        }
    }
    Route::new(part(app), RouteSpec { traffic })
}

/// An owned object's condition, or unknown if it has not observed its latest generation.
fn said<S: Spec>(
    object: Result<&Object<S>, &Verdict>,
    conditions: impl Fn(&S::Status) -> (i64, Verdict),
) -> Verdict {
    let unseen = || Verdict::not_yet("OutOfDate", "reconciliation is in progress");
    let object = match object {
        Ok(object) => object,
        Err(refused) => return refused.clone(),
    };
    let Some(status) = &object.status else {
        return unseen();
    };
    match conditions(status) {
        (seen, verdict) if seen == object.generation() => verdict,
        _ => unseen(),
    }
}

/// The status of a Service.
pub(super) fn status(
    app: &App,
    configuration: Result<&Configuration, &Verdict>,
    route: Result<&Route, &Verdict>,
    now: &Time,
) -> AppStatus {
    let before = app.status.as_ref().map(|status| &status.conditions[..]);
    let configured = said(configuration, |status| {
        let verdict = Verdict::of(&status.conditions, READY, "Deploying");
        (status.observed_generation, verdict)
    });
    let mut routed = said(route, |status| {
        let verdict = Verdict::of(&status.conditions, READY, "Deploying");
        (status.observed_generation, verdict)
    });
    let configuration = configuration.ok().and_then(|one| one.status.clone());
    let configuration = configuration.unwrap_or_default();
    let route = route
        .ok()
        .and_then(|one| one.status.clone())
        .unwrap_or_default();
    let mut latest = route
        .traffic
        .iter()
        .filter(|one| one.latest_revision == Some(true));
    let is_behind = latest.any(|one| one.revision_name != configuration.latest_ready_revision_name);
    if routed == Verdict::Yes && is_behind {
        routed = Verdict::not_yet(
            "TrafficNotMigrated",
            "Traffic is not yet migrated to the latest revision.",
        );
    }
    let conditions = sum_up(
        before.unwrap_or_default(),
        &[("ConfigurationsReady", configured), ("RoutesReady", routed)],
        &[],
        now,
    );
    AppStatus {
        observed_generation: app.generation(),
        conditions,
        latest_created_revision_name: configuration.latest_created_revision_name,
        latest_ready_revision_name: configuration.latest_ready_revision_name,
        url: route.url,
        address: route.address,
        traffic: route.traffic,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::Timestamp;
    use serde_json::{Value, json};

    fn app(spec: Value) -> App {
        let annotations = json!({LAST_APPLIED: "{}", "a": "b"});
        serde_json::from_value(json!({
            "metadata": {"name": "shop", "generation": 3, "uid": "s", "annotations": annotations}, "spec": spec,
        }))
        .unwrap()
    }

    #[test]
    fn a_service_is_a_configuration_and_a_route() {
        let given = app(json!({"traffic": [
            {"latestRevision": true, "percent": 90}, {"revisionName": "shop-00001", "percent": 10, "tag": "old"},
        ]}));
        let made = serde_json::to_value(route(&given)).unwrap();
        assert_eq!(
            made["spec"]["traffic"],
            json!([
                {"configurationName": "shop", "latestRevision": true, "percent": 90},
                {"revisionName": "shop-00001", "percent": 10, "tag": "old"},
            ])
        );
        assert_eq!(made["metadata"]["annotations"], json!({"a": "b"}));
        let made = serde_json::to_value(route(&app(json!({})))).unwrap();
        let whole = json!([{"configurationName": "shop", "latestRevision": true, "percent": 100}]);
        assert_eq!(made["spec"]["traffic"], whole);
    }

    #[test]
    fn annotations_for_pods_belong_to_the_template() {
        let mut given = app(json!({}));
        assert_eq!(misplaced(&given), None);
        let annotation = (
            "autoscaling.knative.dev/min-scale".to_owned(),
            "1".to_owned(),
        );
        given
            .metadata
            .annotations
            .get_or_insert_default()
            .extend([annotation]);
        let why = misplaced(&given).unwrap();
        assert!(
            why.starts_with("autoscaling.knative.dev/min-scale "),
            "{why}"
        );
    }

    #[test]
    fn it_is_ready_when_both_are_and_know_its_newest_wish() {
        let now = Time(Timestamp::UNIX_EPOCH);
        let given = app(json!({}));
        for (generation, ready, expect) in [
            (1, "True", "True"),
            (2, "True", "Unknown"),
            (1, "False", "False"),
        ] {
            let said = json!({"observedGeneration": 1, "conditions": [{"type": "Ready", "status": ready}]});
            let part =
                json!({"metadata": {"name": "shop", "generation": generation}, "status": said});
            let (configuration, route) = (
                serde_json::from_value(part.clone()).unwrap(),
                serde_json::from_value(part).unwrap(),
            );
            let status = status(&given, Ok(&configuration), Ok(&route), &now);
            assert_eq!(status.observed_generation, 3);
            let all: Vec<_> = status
                .conditions
                .iter()
                .map(|one| one.status.as_str())
                .collect();
            assert_eq!(all, [expect; 3], "{generation} {ready}");
        }
    }

    #[test]
    fn it_is_not_ready_before_its_route_has_the_latest_revision() {
        let now = Time(Timestamp::UNIX_EPOCH);
        let status_of_both = json!({"conditions": [{"type": "Ready", "status": "True"}], "latestReadyRevisionName": "shop-00002",
            "traffic": [{"revisionName": "shop-00001", "latestRevision": true}]});
        let part = json!({"metadata": {}, "status": status_of_both});
        let configuration = serde_json::from_value(part.clone()).unwrap();
        let route = serde_json::from_value(part).unwrap();
        let conflict = Verdict::no("NotOwned", "");
        for (route, reason) in [
            (Ok(&route), "TrafficNotMigrated"),
            (Err(&conflict), "NotOwned"),
        ] {
            let status = status(&app(json!({})), Ok(&configuration), route, &now);
            assert_eq!(status.conditions[1].reason.as_deref(), Some(reason));
        }
    }
}
