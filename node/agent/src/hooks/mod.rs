//! Probes and lifecycle hooks, over the pod's network or as a command in the container.

mod command;
mod grpc;
mod http;
pub(crate) mod listeners;

use crate::pod::handlers::Hook;
use crate::pod::probe::Check;
use crate::streams::live::LiveContainer;
use euston_network::{Caller, PodNet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// The container that a probe or hook targets.
#[derive(Clone, Copy)]
pub(crate) struct Target<'a> {
    pub(crate) net: &'a Arc<PodNet>,
    pub(crate) ip: Option<IpAddr>,
    pub(crate) container: &'a LiveContainer,
}

/// Why a probe did not succeed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ProbeError {
    /// The container reported a failure or did not respond.
    Failed(String),
    /// The probe could not run, which says nothing about the container.
    Errored(String),
}

impl ProbeError {
    /// What was wrong.
    pub(crate) fn why(self) -> String {
        match self {
            Self::Failed(why) | Self::Errored(why) => why,
        }
    }
}

/// How often a TCP probe checks for a listener.
const LISTEN_POLL: Duration = Duration::from_millis(10);

/// How often a probe checks whether it waits behind requests.
const OCCUPIED_POLL: Duration = Duration::from_millis(50);

/// Runs a probe once. Its timeout pauses while a resident container is occupied, so that a slow request does not fail it.
///
/// # Errors
/// The message for the event.
pub(crate) async fn probe(
    target: Target<'_>,
    probe: &Check,
    timeout: Duration,
) -> Result<(), ProbeError> {
    let application = &target.container.application;
    let (Check::Http { path, .. }, true) = (probe, application.is_resident()) else {
        return check(target, probe, timeout).await;
    };
    // The container's request timeout also bounds it.
    let mut checking = Box::pin(check(target, probe, Duration::MAX));
    let mut left = timeout;
    while !left.is_zero() {
        match tokio::time::timeout(OCCUPIED_POLL, &mut checking).await {
            Ok(outcome) => return outcome,
            Err(_) if application.is_occupied() => {}
            Err(_) => left = left.saturating_sub(OCCUPIED_POLL),
        }
    }
    Err(ProbeError::Failed(format!(
        "Get {path:?}: no response within {timeout:?}"
    )))
}

async fn check(target: Target<'_>, check: &Check, timeout: Duration) -> Result<(), ProbeError> {
    let at = |port: u16| match target.ip {
        Some(ip) => Ok(SocketAddr::new(ip, port)),
        None => Err(ProbeError::Errored("the pod has no address".into())),
    };
    let application = &target.container.application;
    if let Check::Http { port, .. } | Check::Grpc { port, .. } | Check::Listening { port } = check
        && application.is_process()
    {
        // The first probe comes sooner than a server can listen.
        let _ = tokio::time::timeout(timeout, application.listened(&[*port])).await;
    }
    match check {
        Check::Exec(command) => command::run(target, command, timeout).await,
        Check::Listening { port } => {
            let to = at(*port)?;
            // Wait for a container that is about to listen, so that it becomes ready now instead of
            // at its next probe.
            let listens = async {
                while !target.net.is_listening(to) && application.exit().is_none() {
                    tokio::time::sleep(LISTEN_POLL).await;
                }
            };
            if !application.is_process() {
                // Only the state after the wait matters.
                let _ = tokio::time::timeout(timeout, listens).await;
            }
            match target.net.is_listening(to) {
                true => Ok(()),
                false => Err(ProbeError::Failed(format!(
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
            http::get(target.net, at(*port)?, get, timeout)
                .await
                .map_err(ProbeError::Failed)
        }
        Check::Grpc { port, service } => grpc::check(target.net, at(*port)?, service, timeout)
            .await
            .map_err(ProbeError::Failed),
    }
}

/// Whether a hook's `host` is the pod at `ip`. A pod with `hostNetwork` names itself by the loopback address.
fn is_own(host: &str, ip: IpAddr) -> bool {
    let is_own = |address: IpAddr| address == ip || address.is_loopback();
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(is_own)
}

/// Runs a hook of a pod in `namespace`, with a timeout.
///
/// # Errors
/// The message for the event. It omits a command's output, because hooks handle secrets.
pub(crate) async fn run(
    target: Target<'_>,
    namespace: &str,
    hook: &Hook,
    at_most: Duration,
) -> Result<(), String> {
    match hook {
        Hook::Sleep(time) => {
            tokio::time::sleep((*time).min(at_most)).await;
            Ok(())
        }
        Hook::Check(Check::Exec(command)) => {
            match command::exit_code(target, command, at_most).await {
                Ok((0, _)) => Ok(()),
                Ok((code, _)) => Err(format!("the command exited with code {code}")),
                Err(error) => Err(error.why()),
            }
        }
        Hook::Check(Check::Http {
            scheme,
            port,
            path,
            host: Some(host),
            headers,
        }) if let Some(ip) = target.ip.filter(|ip| !is_own(host, *ip)) => {
            let pod = Caller {
                namespace: namespace.into(),
                ip,
                hosts: Arc::default(),
            };
            let get = http::Get {
                scheme,
                path,
                host: None,
                headers,
            };
            Box::pin(http::get_from(
                target.net,
                &pod,
                (host, *port),
                get,
                at_most,
            ))
            .await
        }
        Hook::Check(request) => check(target, request, at_most)
            .await
            .map_err(ProbeError::why),
    }
}
