//! The sender of a request, and its timeouts.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// The pod that a request comes from.
#[derive(Debug, Clone)]
pub struct Caller {
    /// Its namespace: short names are looked up there.
    pub namespace: Arc<str>,
    /// Its address: `localhost` means this pod.
    pub ip: IpAddr,
    /// The pod's `hostAliases`, in lower case.
    pub hosts: Arc<[(String, IpAddr)]>,
}

impl Caller {
    /// Looks a host up in the pod's `hostAliases`.
    pub(crate) fn address_of(&self, host: &str) -> Option<IpAddr> {
        let known = |(name, _): &&(String, IpAddr)| name.eq_ignore_ascii_case(host);
        self.hosts.iter().find(known).map(|(_, ip)| *ip)
    }
}

/// The longest wait for a pod's response: above the largest request timeout that a pod can have, which its own node enforces.
pub(crate) const POD_RESPONSE_MAX: Duration = Duration::from_secs(86_400 + 60);

/// The time limits of a request to a host outside the cluster.
#[derive(Debug, Clone, Copy)]
pub struct SendOptions {
    /// Until there is a connection.
    pub connect_timeout: Duration,
    /// From then until the response's head is there.
    pub first_byte_timeout: Duration,
}

impl Default for SendOptions {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(10),
            first_byte_timeout: Duration::from_secs(600),
        }
    }
}
