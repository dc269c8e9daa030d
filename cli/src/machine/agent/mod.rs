//! `euston agent`: a node of a cluster. It runs in a child process, which also joins the cluster.

mod args;

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use anyhow::bail;
use euston_machine::{machine, ports};
use euston_supervisor::reload::{Ending, Inheritance, Invocation, Service};
use serde::Serialize;

use crate::common::output;
use crate::common::output::Format;
use crate::common::signals::Signals;
use crate::machine::registration::Provider;
pub(crate) use args::AgentArgs;

const PARENT_POLL: Duration = Duration::from_millis(250);

/// What `-o json` prints when the node is Ready.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Started<'a> {
    name: &'a str,
    address: IpAddr,
    servers: Vec<String>,
    ready_seconds: f64,
}

/// Runs the node until a signal. After a reload, returns what the new binary continues with.
///
/// # Errors
/// When it cannot join the cluster or cannot start.
pub(crate) async fn run(
    args: &AgentArgs,
    format: Format,
    invocation: Invocation<'_>,
) -> anyhow::Result<Option<Inheritance>> {
    check(args)?;
    if let Some(parent) = args.parent_pid {
        tokio::spawn(exit_with(parent));
    }
    let begun = Instant::now();
    let mut signals = Signals::new()?;
    machine::raise_file_limit();
    let mut service = Service::new(invocation)?;
    let place = tokio::select! {
        place = service.lock(&args.data_dir) => place?,
        () = signals.next() => return Ok(None),
    };
    let (name, address) = (args.name()?, machine::address(args.address)?);
    let (node, is_reloading) = (service.supervisor.node(), service.is_reloading());
    let start = async {
        if !is_reloading {
            ports::until_free(&[SocketAddr::new(address, args.agent_port)]).await;
        }
        node.prepare(None);
        node.start().await;
    };
    let started = tokio::select! {
        () = start => Ok(true),
        failure = service.supervisor.failure() => Err(failure),
        () = signals.next() => Ok(false),
    };
    if !matches!(started, Ok(true)) {
        service.close().await;
        return started.map(|_| None);
    }
    let serve = async {
        if is_reloading {
            service.ready(&place);
        } else {
            let servers = tokio::select! {
                servers = node.ready() => servers,
                failure = service.supervisor.failure() => return Err(failure),
            };
            service.ready(&place);
            let ready_seconds = begun.elapsed().as_secs_f64();
            show(
                &Started {
                    name: &name,
                    address,
                    servers,
                    ready_seconds,
                },
                format,
            )?;
        }
        service.run(async |_| Ok(())).await
    };
    let outcome = tokio::select! {
        biased;
        () = signals.next() => Ok(Ending::Stop),
        outcome = Box::pin(serve) => outcome,
    };
    if matches!(outcome, Ok(Ending::Reload)) {
        return service.bequeath(None).await.map(Some);
    }
    if outcome.is_ok() && format == Format::Text {
        // The terminal may be closed.
        let _ = output::text("\nStopping.\n");
    }
    let stop = async {
        service.supervisor.drain().await;
        service
            .supervisor
            .shutdown(args.pods.shutdown_grace_period.unwrap_or_default())
            .await;
    };
    let is_forced = tokio::select! {
        () = Box::pin(stop) => false,
        () = signals.next() => true,
    };
    service.close().await;
    if is_forced {
        bail!("forced exit on a second signal; pods were not drained");
    }
    outcome.map(|_| None)
}

/// Rejects flags and files with which the node cannot run.
pub(crate) fn check(args: &AgentArgs) -> anyhow::Result<()> {
    if let Some(Provider::Local | Provider::Exec) = args.pods.registration.cloud_provider {
        bail!(
            "an agent accepts only --cloud-provider external; the other providers run in the servers"
        );
    }
    args.images.providers().map(drop)
}

/// Ends this process when it is no longer a child of `parent`.
async fn exit_with(parent: u32) {
    while std::os::unix::process::parent_id() == parent {
        tokio::time::sleep(PARENT_POLL).await;
    }
    std::process::exit(1);
}

/// Reports that the node is Ready.
fn show(started: &Started<'_>, format: Format) -> anyhow::Result<()> {
    euston_machine::systemd::ready();
    output::text(&match format {
        Format::Json => format!("{}\n", serde_json::to_string(started)?),
        Format::Text => format!(
            "Euston {}: node {} ({}) Ready after {:.2} s, in the cluster of {}\n{}",
            env!("CARGO_PKG_VERSION"),
            started.name,
            started.address,
            started.ready_seconds,
            started.servers.join(", "),
            crate::common::logging::stop_hint(),
        ),
    })
}
