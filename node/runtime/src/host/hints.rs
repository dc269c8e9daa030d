//! Explains failed calls in the container's log, since a guest's error code carries no reason.

use euston_network::PodNet;
use euston_network::names::HOST_NAME;
use euston_sandbox::{LogLevel, Output};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Logs each kind of failure once for each container.
pub(crate) struct Hints {
    output: Arc<dyn Output>,
    logged_localhost: AtomicBool,
    logged_denial: AtomicBool,
}

impl Hints {
    pub(crate) fn new(output: Arc<dyn Output>) -> Arc<Self> {
        Arc::new(Self {
            output,
            logged_localhost: AtomicBool::new(false),
            logged_denial: AtomicBool::new(false),
        })
    }

    /// Reports that a policy has denied a request.
    pub(crate) fn explain_denial(&self, why: &str) {
        if !self.logged_denial.swap(true, Ordering::Relaxed) {
            self.output.log(LogLevel::Warn, "network", why);
        }
    }

    /// Reports a failed call to `localhost`, which developers often take for their own machine. Returns the explanation.
    pub(crate) fn explain_localhost(&self, net: &PodNet, to: impl std::fmt::Display) -> String {
        let remedy = match net.table().reaches_host() {
            true => format!("use {HOST_NAME} for the machine that runs `euston dev`"),
            false => "reach other programs through a Service".to_owned(),
        };
        let message = format!("the call to {to} failed: localhost is this pod; {remedy}");
        if !self.logged_localhost.swap(true, Ordering::Relaxed) {
            self.output.log(LogLevel::Warn, "network", &message);
        }
        message
    }
}

/// Whether the host of a URL is the pod's loopback interface.
pub(crate) fn is_localhost(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|ip| ip.is_loopback())
}
