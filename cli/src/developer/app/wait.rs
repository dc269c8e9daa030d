//! Waits until a change to an application has taken effect.

use std::time::{Duration, Instant};

use anyhow::bail;
use euston_api::labels::SERVICE_NAME;
use euston_health::report::PROBE_FAILING;

use super::model::{App, SPIN_APP};
use super::{health, lookup, status};
use crate::developer::deploy::Target;
use crate::developer::deploy::wait::progress::Progress;
use crate::operator::status::problems;

/// How long a rollout may be blocked before that is an error.
const GRACE: Duration = Duration::from_secs(3);
/// How often a longer wait looks for its cause, which is printed when it changes.
const REPORT_INTERVAL: Duration = Duration::from_secs(3);
const POLL_MIN: Duration = Duration::from_millis(50);
const POLL_MAX: Duration = Duration::from_secs(1);

pub(super) enum Outcome {
    Ready,
    /// A pod has crashed, for this reason.
    Crashed(String),
}

/// `is_applied` tells whether the workload has the change yet.
///
/// # Errors
/// If pods cannot be created or started, or are not ready in time. The cluster then keeps trying.
pub(super) async fn until_ready(
    target: &Target,
    app: &App,
    timeout: Duration,
    is_applied: impl Fn(&App) -> anyhow::Result<bool>,
) -> anyhow::Result<Outcome> {
    let started = Instant::now();
    let (mut state, mut unblocked) = (String::new(), started);
    let (mut report, mut reported) = (String::new(), started);
    let poll = async {
        loop {
            tokio::time::sleep((started.elapsed() / 20).clamp(POLL_MIN, POLL_MAX)).await;
            let app = lookup::refresh(target, app).await?;
            match (is_applied(&app)?, observe(target, &app).await?) {
                (true, Progress::Done) => return anyhow::Ok(Outcome::Ready),
                (true, Progress::Failed(why)) => return Ok(Outcome::Crashed(why)),
                (true, Progress::Blocked(why)) if unblocked.elapsed() >= GRACE => {
                    bail!("{} was changed, but is not ready: {why}", app.id())
                }
                (_, Progress::Blocked(why)) => state = why,
                (_, Progress::Pending(why)) => (state, unblocked) = (why, Instant::now()),
                _ => unblocked = Instant::now(),
            }
            if reported.elapsed() >= REPORT_INTERVAL && !state.is_empty() {
                let text = explain(target, &app, &state).await;
                if text != report {
                    eprintln!("Waiting for {}: {text}", app.id());
                }
                (report, reported) = (text, Instant::now());
            }
        }
    };
    let result = tokio::time::timeout(timeout, Box::pin(poll)).await;
    result.unwrap_or_else(|_| {
        let id = app.id();
        bail!("{id} was changed, but is not ready after {timeout:?}: {state}")
    })
}

/// Adds a failing probe, which the pods' status does not show.
async fn explain(target: &Target, app: &App, state: &str) -> String {
    let workload = format!("{}/{}", app.workload_kind(), app.name());
    let all = problems(&target.client, &target.namespace, Some(&workload)).await;
    let probe = all.iter().find(|one| one.reason == PROBE_FAILING);
    let cause = probe.map(|one| format!("; {}", one.message));
    status::printable(&format!("{state}{}", cause.unwrap_or_default()))
}

async fn observe(target: &Target, app: &App) -> anyhow::Result<Progress> {
    let children = lookup::children(target, Some(app)).await?;
    // Other Services may also have the pods of other workloads.
    let mut slices = Vec::new();
    if app.is_deployed() || app.kind == SPIN_APP {
        let selector = format!("{SERVICE_NAME}={}", app.name());
        slices = target.list("EndpointSlice", &selector).await?;
    }
    let slices = (!slices.is_empty()).then_some(&slices[..]);
    Ok(health::progress(app, &children, slices))
}
