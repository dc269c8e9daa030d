//! `euston agent --hollow N`: nodes that run nothing.

use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use anyhow::bail;
use euston_agent::{HOLLOW_TAINT, HollowConfig, HollowNodes};
use euston_machine::machine;
use serde::Serialize;

use crate::common::destination::{self, Access};
use crate::common::global::Global;
use crate::common::output;
use crate::common::output::Format;
use crate::common::signals::Signals;
use crate::machine::agent::AgentArgs;

/// How long the deletion of all nodes may take.
const STOP: Duration = Duration::from_secs(60);
const NAME: &str = "hollow";

/// What `-o json` prints when the nodes are registered.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Started<'a> {
    name: &'a str,
    nodes: u32,
    registered_seconds: f64,
}

/// Keeps the nodes until a signal.
///
/// # Errors
/// When there is no cluster to talk to.
pub(crate) async fn run(count: u32, args: AgentArgs, global: &Global) -> anyhow::Result<()> {
    let begun = Instant::now();
    let mut signals = Signals::new()?;
    machine::raise_file_limit();
    let name = machine::name(Some(args.name.as_deref().unwrap_or(NAME)))?;
    let (client, servers) = destination::connect(global, Access::cluster()).await?;
    let nodes = HollowNodes::start(HollowConfig {
        client,
        name: name.clone(),
        count,
        // Hollow nodes serve nothing, so any address will do.
        address: args.address.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST)),
    });
    let registered = tokio::select! {
        () = nodes.registered() => true,
        () = signals.next() => false,
    };
    if registered {
        euston_machine::systemd::ready();
        let seconds = begun.elapsed().as_secs_f64();
        match global.output {
            Format::Json => {
                let started = Started {
                    name: &name,
                    nodes: count,
                    registered_seconds: seconds,
                };
                output::text(&format!("{}\n", serde_json::to_string(&started)?))?;
            }
            Format::Text => output::text(&format!(
                "Euston {}: {count} hollow nodes, {name}-0 to {name}-{}, registered after {seconds:.2} s at {servers}\n\n\
                 They take pods that tolerate the taint {HOLLOW_TAINT}. Ctrl-C deletes them.\n",
                env!("CARGO_PKG_VERSION"),
                count - 1,
            ))?,
        }
        signals.next().await;
    }
    if global.output == Format::Text {
        output::text("\nDeleting the nodes.\n")?;
    }
    tokio::select! {
        () = nodes.stop(STOP) => Ok(()),
        () = signals.next() => bail!(
            "forced exit on a second signal; delete the remaining nodes with: kubectl delete nodes -l {HOLLOW_TAINT}"
        ),
    }
}
