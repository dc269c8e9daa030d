//! `euston server`: a member of a cluster's control plane, with a node of its own.

mod args;
pub(crate) mod backup;
mod boot;
mod cloud;
mod code;
mod duplicate;
pub(crate) mod group;
mod member;
mod node;
mod operations;
pub(crate) mod retirement;
mod summary;

use std::time::Instant;

use anyhow::bail;
use euston_apiserver::MASTERS;
use euston_tls::PeerIdentity;

use self::retirement::marker::Retired;
use crate::output::Format;
use crate::signals::Signals;
use crate::{output, plane};

pub(crate) use args::ServerArgs;

/// Runs the server until a signal, or until a part of it fails.
///
/// # Errors
/// When it cannot start, is not let into the cluster, or a part fails.
pub(crate) async fn run(args: ServerArgs, format: Format) -> anyhow::Result<()> {
    let started = Instant::now();
    let mut signals = Signals::new()?;
    plane::raise_file_limit();
    let (server, mut parts) = tokio::select! {
        started = Box::pin(boot::start(&args)) => started?,
        () = signals.next() => return Ok(()),
    };
    let outcome = tokio::select! {
        shown = Box::pin(summary::show(&server, started, format)) => match shown {
            Ok(()) => tokio::select! {
                failure = parts.failure() => Err(failure),
                () = signals.next() => Ok(()),
            },
            Err(e) => Err(e),
        },
        failure = parts.failure() => Err(failure),
        () = signals.next() => Ok(()),
    };
    let outcome = match outcome.map_err(anyhow::Error::downcast::<Retired>) {
        // An orderly stop would keep serving for seconds.
        Err(Ok(retired)) => return Err(retired.into()),
        Err(Err(failure)) => Err(failure),
        Ok(()) => Ok(()),
    };
    if format == Format::Text && outcome.is_ok() {
        output::text("\nStopping.\n")?;
    }
    tokio::select! {
        () = Box::pin(server.stop(parts)) => {}
        () = signals.next() => bail!("forced exit on a second signal; unfinished requests are lost, stored data is intact"),
    }
    outcome
}

/// Whether a request has a certificate with full rights: an administrator's or a server's.
fn may_everything(extensions: &http::Extensions) -> bool {
    let caller = extensions.get::<PeerIdentity>();
    caller.is_some_and(|who| who.organizations.iter().any(|o| o == MASTERS))
}
