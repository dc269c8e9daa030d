//! `euston server`: a member of a cluster's control plane, with a node of its own.

mod args;
mod cloud;
mod launch;
mod summary;

use std::path::Path;
use std::time::Instant;

use anyhow::bail;
use euston_machine::machine;
use euston_plane::server::missing_store;
use euston_plane::server::retirement::marker::Retired;
use euston_supervisor::reload::{Ending, Inheritance, Invocation, Service};

use crate::common::output;
use crate::common::output::Format;
use crate::common::signals::Signals;

pub(crate) use args::ServerArgs;
pub(crate) use launch::{check, prepare};

/// Runs the server until a signal, or until a part of it fails. After a reload, returns what the new binary continues with.
///
/// # Errors
/// When it cannot start, is not let into the cluster, or a part fails.
pub(crate) async fn run(
    args: &ServerArgs,
    format: Format,
    invocation: Invocation<'_>,
) -> anyhow::Result<Option<Inheritance>> {
    let started = Instant::now();
    let mut signals = Signals::new()?;
    machine::raise_file_limit();
    if let Some(token) = args
        .token
        .as_deref()
        .filter(|token| !Path::new(token).is_file())
        && let Err(error) = euston_platform::process::hide_argument("--token", token)
    {
        tracing::warn!(%error, "the node's process can read the join token in this process's command line");
    }
    let mut service = Service::new(invocation)?;
    let (lock, node) = (service.lock(&args.data_dir), service.supervisor.node());
    let boot = Box::pin(launch::start(args, lock, node, service.api_listener()));
    let booted = tokio::select! {
        booted = boot => booted.map(Some),
        failure = service.supervisor.failure() => Err(failure),
        () = signals.next() => Ok(None),
    };
    let Ok(Some((server, mut parts))) = booted else {
        service.close().await;
        return booted.map(|_| None);
    };
    let serve = async {
        if service.is_reloading() {
            service.ready(&server.place);
        } else {
            tokio::select! {
                ready = Box::pin(server.ready()) => ready?,
                failure = service.supervisor.failure() => return Err(failure),
            }
            service.ready(&server.place);
            summary::show(&server, started, format)?;
        }
        service
            .run(async |needs| launch::check_keys(&server, needs).await)
            .await
    };
    let outcome = tokio::select! {
        outcome = Box::pin(serve) => outcome,
        failure = parts.failure() => Err(failure),
        () = signals.next() => Ok(Ending::Stop),
    };
    let outcome = missing_store::rescue(&server.plane.store)
        .await
        .and(outcome);
    let grace = args.pods.shutdown_grace_period.unwrap_or_default();
    let stop = async {
        match &outcome {
            // An orderly stop would keep serving for seconds.
            Err(failure) if failure.is::<Retired>() => {}
            Ok(Ending::Reload) => return Some(server.suspend(parts).await),
            _ => {
                if format == Format::Text && outcome.is_ok() {
                    // The terminal may be closed.
                    let _ = output::text("\nStopping.\n");
                }
                server.stop(parts, &mut service.supervisor, grace).await;
            }
        }
        None
    };
    let stopped = tokio::select! {
        biased;
        () = signals.next() => None,
        listener = Box::pin(stop) => Some(listener),
    };
    if let Some(Some(listener)) = stopped {
        return service.bequeath(Some(listener)).await.map(Some);
    }
    service.close().await;
    if stopped.is_none() {
        bail!(
            "forced exit on a second signal; unfinished requests are lost, stored data is intact"
        );
    }
    match outcome.map_err(anyhow::Error::downcast::<Retired>) {
        Err(Ok(retired)) => Err(retired.into()),
        Err(Err(failure)) => Err(failure),
        Ok(_) => Ok(None),
    }
}
