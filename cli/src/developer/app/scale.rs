//! `euston app scale`

use anyhow::{bail, ensure};
use euston_api::scaling::{REPLICAS_MAX, REPLICAS_MIN};
use serde_json::{Value, json};

use super::args::ScaleArgs;
use super::lookup;
use super::model::{App, SPIN_APP, name};
use super::session::{Session, bounded};
use super::wait::{self, Outcome};
use crate::common::output::{self, Format};

/// The kind of the object whose `spec.replicas` decides the count.
///
/// # Errors
/// If it has no such count, or a controller would undo the change.
fn scaled_kind(app: &App, replicas: i32, autoscalers: &[Value]) -> anyhow::Result<&'static str> {
    if !app.is_worker() {
        app.ensure_independent()?;
    }
    let id = app.id();
    ensure!(
        !matches!(app.kind, "Job" | "DaemonSet"),
        "{id} has no replica count"
    );
    let is_own = |autoscaler: &&Value| {
        let target = &autoscaler["spec"]["scaleTargetRef"];
        let kinds = [app.kind, app.workload_kind()];
        target["name"] == app.name() && kinds.iter().any(|kind| target["kind"] == *kind)
    };
    if let Some(autoscaler) = autoscalers.iter().find(is_own) {
        let name = name(autoscaler);
        bail!("the HorizontalPodAutoscaler {name} scales {id}; change its bounds instead");
    }
    if app.scales_to_zero() {
        ensure!(
            app.annotation(REPLICAS_MAX).is_none(),
            "{id} scales with its requests; change --replicas-min and --replicas-max of `euston deploy` instead"
        );
        let min = app
            .annotation(REPLICAS_MIN)
            .and_then(|min| min.parse().ok());
        let min = min.unwrap_or(0).max(1);
        ensure!(
            replicas >= min,
            "{id} scales to zero by itself, and has at least {min} replicas while it gets requests"
        );
    }
    let is_autoscaled = app.kind == SPIN_APP && app.object["spec"]["enableAutoscaling"] == true;
    Ok(if is_autoscaled {
        "Deployment"
    } else {
        app.kind
    })
}

pub(super) async fn run(session: &Session, args: &ScaleArgs) -> anyhow::Result<()> {
    let (target, replicas) = (&session.target, args.replicas);
    let app = &bounded(lookup::selected(session, &args.app)).await?;
    let autoscalers = bounded(target.list_optional("HorizontalPodAutoscaler")).await?;
    let kind = scaled_kind(app, replicas, &autoscalers)?;
    bounded(target.update(kind, app.name(), |object| {
        object["spec"]["replicas"] = json!(replicas);
        Ok(())
    }))
    .await?;
    let is_applied = |now: &App| Ok(kind != SPIN_APP || now.replicas().1 == i64::from(replicas));
    let id = app.id();
    if let Outcome::Crashed(why) = wait::until_ready(target, app, args.timeout, is_applied).await? {
        bail!("{id} was scaled, but is failing: {why}");
    }
    match session.format {
        Format::Json => output::json(&json!({
            "name": app.name(), "namespace": target.namespace, "kind": app.kind, "replicas": replicas,
        })),
        Format::Text => {
            let noun = if replicas == 1 { "replica" } else { "replicas" };
            let location = &session.location;
            output::text(&format!("Scaled {id} to {replicas} {noun} in {location}\n"))
        }
    }
}

#[cfg(test)]
mod tests {
    use euston_api::scaling::SCALE_TO_ZERO;

    use super::super::model::tests::app;
    use super::*;

    #[test]
    fn a_count_that_a_controller_would_undo_is_rejected() {
        let idle = |key: &str, value: &str| json!({"metadata": {"annotations": {SCALE_TO_ZERO: "60s", key: value}}});
        let autoscaled = json!({"spec": {"enableAutoscaling": true}});
        let autoscalers = [json!({
            "metadata": {"name": "cpu"}, "spec": {"scaleTargetRef": {"kind": "StatefulSet", "name": "shop"}},
        })];
        for (kind, object, replicas, expect) in [
            ("Deployment", json!({}), 0, "Ok(\"Deployment"),
            (SPIN_APP, json!({}), 2, "Ok(\"SpinApp"),
            (SPIN_APP, autoscaled, 2, "Ok(\"Deployment"),
            ("Job", json!({}), 2, "no replica count"),
            ("StatefulSet", json!({}), 2, "HorizontalPodAutoscaler cpu"),
            ("Deployment", idle(REPLICAS_MAX, "5"), 2, "its requests"),
            ("Deployment", idle(REPLICAS_MIN, "3"), 2, "at least 3"),
            ("Deployment", idle(REPLICAS_MIN, "0"), 0, "at least 1"),
            ("Deployment", idle(REPLICAS_MIN, "0"), 2, "Ok(\"Deployment"),
        ] {
            let found = scaled_kind(&app(kind, object), replicas, &autoscalers);
            let found = format!("{:?}", found.map_err(|error| error.to_string()));
            assert!(found.contains(expect), "{kind} {replicas}: {found}");
        }
    }
}
