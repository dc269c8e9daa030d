//! `euston event pause`, `resume` and `purge`.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use euston_events::config::{Phase, SubscriptionKey};
use euston_knative::eventing::PAUSED;
use serde_json::json;

use super::client;
use crate::common::output::{self, Format};

/// For the dispatcher to confirm a pause. It covers a leader change.
const CONFIRM_WAIT: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(50);

fn describe(key: &SubscriptionKey) -> String {
    format!("the {} {}", key.kind.as_str(), key.name)
}

/// A pause is in force when it returns.
pub(super) async fn set_paused(
    client: &kube::Client,
    key: &SubscriptionKey,
    is_paused: bool,
    format: Format,
) -> anyhow::Result<()> {
    let (verb, done) = if is_paused {
        ("pause", "Paused")
    } else {
        ("resume", "Resumed")
    };
    let patch = json!({"metadata": {"annotations": {PAUSED: is_paused.then_some("true")}}});
    let patched = client::object(client, key, Some(patch)).await;
    let mut object = patched.with_context(|| format!("cannot {verb} {}", describe(key)))?;
    let (began, idle) = (
        Instant::now(),
        [Phase::Paused, Phase::Drained].map(Phase::as_str),
    );
    while is_paused
        && !idle
            .iter()
            .any(|state| object["status"]["queue"]["state"] == *state)
    {
        ensure!(
            began.elapsed() < CONFIRM_WAIT,
            "the pause is stored, but the leader has not confirmed it; check `euston status`, and that all servers are upgraded"
        );
        tokio::time::sleep(POLL).await;
        object = client::object(client, key, None).await?;
    }
    match format {
        Format::Json => output::json(&json!({"paused": is_paused})),
        Format::Text => output::text(&format!("{done} {}.\n", describe(key))),
    }
}

pub(super) async fn purge(
    client: &kube::Client,
    key: &SubscriptionKey,
    format: Format,
) -> anyhow::Result<()> {
    let count = client::purge(client, key).await;
    let count = count.with_context(|| format!("cannot purge {}", describe(key)))?;
    let plural = if count == 1 { "" } else { "s" };
    match format {
        Format::Json => output::json(&json!({"count": count})),
        Format::Text => output::text(&format!("Deleted {count} event{plural}.\n")),
    }
}
