//! Probes and lifecycle hooks, over the pod's network or as a command in the container.

mod command;
mod grpc;
mod http;

use crate::pod::handlers::Hook;
use crate::pod::probe::Check;
use euston_network::PodNet;
use euston_sandbox::Container;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// The container that a probe or hook targets.
#[derive(Clone, Copy)]
pub(crate) struct Asked<'a> {
    pub(crate) net: &'a Arc<PodNet>,
    pub(crate) ip: Option<IpAddr>,
    pub(crate) container: &'a Container,
    pub(crate) programs: Option<&'a crate::images::Programs>,
}

/// Why a probe did not succeed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Bad {
    /// The container reported a failure or did not respond.
    Failed(String),
    /// The probe could not run, which says nothing about the container.
    Errored(String),
}

impl Bad {
    /// What was wrong.
    pub(crate) fn why(self) -> String {
        match self {
            Self::Failed(why) | Self::Errored(why) => why,
        }
    }
}

/// How often a TCP probe checks for a listener.
const LOOK_AGAIN: Duration = Duration::from_millis(10);

/// Runs a probe once, with a timeout.
///
/// # Errors
/// The message for the event.
pub(crate) async fn check(asked: Asked<'_>, check: &Check, timeout: Duration) -> Result<(), Bad> {
    let at = |port: u16| match asked.ip {
        Some(ip) => Ok(SocketAddr::new(ip, port)),
        None => Err(Bad::Errored("the pod has no address".into())),
    };
    match check {
        Check::Exec(command) => command::run(asked, command, timeout).await,
        Check::Listening { port } => {
            let to = at(*port)?;
            // Wait for a container that is about to listen, so that it becomes ready now instead of
            // at its next probe.
            let listens = async {
                while !asked.net.is_listening(to) && asked.container.exit().is_none() {
                    tokio::time::sleep(LOOK_AGAIN).await;
                }
            };
            // Only the state after the wait matters.
            let _ = tokio::time::timeout(timeout, listens).await;
            match asked.net.is_listening(to) {
                true => Ok(()),
                false => Err(Bad::Failed(format!(
                    "dial tcp {to}: connect: connection refused"
                ))),
            }
        }
        Check::Http {
            scheme,
            port,
            path,
            host,
            headers,
        } => {
            let get = http::Get {
                scheme,
                path,
                host: host.as_deref(),
                headers,
            };
            http::get(asked.net, at(*port)?, get, timeout)
                .await
                .map_err(Bad::Failed)
        }
        Check::Grpc { port, service } => grpc::check(asked.net, at(*port)?, service, timeout)
            .await
            .map_err(Bad::Failed),
    }
}

/// Runs a hook, with a timeout.
///
/// # Errors
/// The message for the event. It omits a command's output, because hooks handle secrets.
pub(crate) async fn run(asked: Asked<'_>, hook: &Hook, at_most: Duration) -> Result<(), String> {
    match hook {
        Hook::Sleep(time) => {
            tokio::time::sleep((*time).min(at_most)).await;
            Ok(())
        }
        Hook::Check(Check::Exec(command)) => {
            match command::exit_code(asked, command, at_most).await {
                Ok((0, _)) => Ok(()),
                Ok((code, _)) => Err(format!("the command exited with code {code}")),
                Err(bad) => Err(bad.why()),
            }
        }
        Hook::Check(request) => check(asked, request, at_most).await.map_err(Bad::why),
    }
}
