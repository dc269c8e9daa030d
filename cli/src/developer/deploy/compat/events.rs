//! Adopts the subscriptions and schedules that 0.3.0 wrote outside of a release.

use euston_api::release::{DECLARED, Declaration, EVENTS, Kind};
use euston_builder::project::selector;
use euston_knative::eventing::{DRAINING, HELD};
use serde_json::{Value, json};

use crate::developer::deploy::cluster::Target;
use crate::developer::deploy::cluster::json::text;
use crate::developer::deploy::plan::declarations::{listed, of_release};
use crate::developer::deploy::plan::event_warnings::has;

/// Earlier releases that list none get the `live` ones, for a rollback. `previous` is the Deployment, or null.
pub(crate) async fn list_in_releases(
    target: &Target,
    application: &str,
    previous: &Value,
    live: &[(Kind, Value)],
) -> anyhow::Result<()> {
    if previous.is_null() || listed(previous).is_some() {
        return Ok(());
    }
    let active = live
        .iter()
        .filter(|(_, one)| !has(one, DRAINING) && !has(one, HELD));
    let present = json!(Vec::from_iter(
        active.map(|(kind, one)| Declaration::of(*kind, one))
    ));
    for set in target.list("ReplicaSet", &selector(application)).await? {
        if of_release(&set).is_none() {
            target
                .annotate(
                    "ReplicaSet",
                    text(&set["metadata"]["name"]),
                    EVENTS,
                    Some(&present.to_string()),
                )
                .await?;
        }
    }
    Ok(())
}

/// The controller changes only an object that records its declaration.
pub(crate) async fn record(target: &Target, kind: Kind, object: &Value) -> anyhow::Result<()> {
    if Declaration::recorded(object).is_some() {
        return Ok(());
    }
    let declared = json!(Declaration::of(kind, object)).to_string();
    target
        .annotate(
            kind.name(),
            text(&object["metadata"]["name"]),
            DECLARED,
            Some(&declared),
        )
        .await
}
