//! Name resolution for a pod's sockets.

use super::router::SocketRouter;
use crate::caller::Caller;
use crate::policy;
use crate::socket_table::Resource;
use crate::table::names::{self, Resolved};
use rand::seq::SliceRandom;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::time::Duration;

/// How long the host's resolver may take: what resolvers commonly allow for one server.
const OUTSIDE_WAIT: Duration = Duration::from_secs(5);
/// How many aliases (ExternalName) are followed from one to the next.
const ALIASES_MAX: usize = 4;
/// The longest DNS name.
const NAME_BYTES_MAX: usize = 255;

/// Why a name has no address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    /// The name is invalid.
    #[error("not a host name")]
    Invalid,
    /// The name does not exist.
    #[error("no such host: {0}")]
    NoSuchName(String),
    /// The host's resolver did not respond, or the pod has too many concurrent lookups.
    #[error("the lookup of {0} timed out")]
    TimedOut(String),
    /// All its addresses are blocked.
    #[error("{name} resolves to a blocked address: {why}")]
    Denied {
        /// The name.
        name: String,
        /// The rule.
        why: &'static str,
    },
}

impl SocketRouter {
    /// Resolves a name to at least one address: first among Services, pods and host aliases as in
    /// Kubernetes, then with the host's resolver.
    pub(crate) async fn lookup(
        &self,
        caller: &Caller,
        name: &str,
    ) -> Result<Vec<IpAddr>, LookupError> {
        if name.is_empty() || name.len() > NAME_BYTES_MAX {
            return Err(LookupError::Invalid);
        }
        if let Some(ip) = caller.address_of(name) {
            return Ok(vec![ip]);
        }
        let mut name = name.to_owned();
        for _ in 0..ALIASES_MAX {
            let target = names::resolve(&self.table, &caller.namespace, &name);
            let mut found = target.addresses();
            match target {
                Resolved::Outside => return self.lookup_outside(caller, name).await,
                Resolved::Loopback => match name.parse() {
                    Ok(written) => found = vec![written],
                    Err(_) => found.push(Ipv6Addr::LOCALHOST.into()),
                },
                Resolved::Service(service) => {
                    if let Some(alias) = &service.def.external_name {
                        name = alias.trim_end_matches('.').to_owned();
                        continue;
                    }
                    // Shuffled, because clients use the first address.
                    if service.def.headless {
                        found.shuffle(&mut rand::rng());
                    }
                }
                Resolved::Pods(_) | Resolved::Ip(_) | Resolved::Nothing => {}
            }
            return match found.is_empty() {
                true => Err(LookupError::NoSuchName(name)),
                false => Ok(found),
            };
        }
        Err(LookupError::NoSuchName(name))
    }

    async fn lookup_outside(
        &self,
        caller: &Caller,
        name: String,
    ) -> Result<Vec<IpAddr>, LookupError> {
        let Ok(_permit) = self.sockets.enter(caller.ip).permit(Resource::Lookups) else {
            return Err(LookupError::TimedOut(name));
        };
        let tenant = self.policies.peer(caller.ip).tenant();
        let looked_up = self.host.lookup(&tenant, &name, 0);
        match tokio::time::timeout(OUTSIDE_WAIT, looked_up).await {
            Ok(Ok(found)) => {
                let found = permitted(name.clone(), found)?;
                let (pod, policies) = (caller.ip, &self.policies);
                if policies.index().limits_egress(&policies.peer(pod)) {
                    self.local.flows.name(pod, &name, &found);
                }
                Ok(found)
            }
            Ok(Err(_)) => Err(LookupError::NoSuchName(name)),
            Err(_) => Err(LookupError::TimedOut(name)),
        }
    }
}

fn permitted(name: String, found: Vec<SocketAddr>) -> Result<Vec<IpAddr>, LookupError> {
    let mut denied = None;
    let mut ips: Vec<IpAddr> = Vec::new();
    for ip in found.into_iter().map(|address| address.ip().to_canonical()) {
        match policy::outside(ip) {
            Ok(()) if ips.contains(&ip) => {}
            Ok(()) => ips.push(ip),
            Err(why) => denied = Some(why),
        }
    }
    match denied {
        Some(why) if ips.is_empty() => Err(LookupError::Denied { name, why }),
        None if ips.is_empty() => Err(LookupError::NoSuchName(name)),
        _ => Ok(ips),
    }
}
