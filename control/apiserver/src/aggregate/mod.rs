//! Aggregated API servers: an APIService delegates a version of a group to a Service. Follows
//! <https://kubernetes.io/docs/concepts/extend-kubernetes/api-extension/apiserver-aggregation/>.
//!
//! - `index`: the cached APIServices.
//! - `availability`: their discovery documents (on every server) and `Available` condition (on the
//!   leader).
//! - `user`: the headers that identify the requesting user.
//!
//! `endpoints/aggregated.rs` proxies the requests. Built-in groups are always served locally,
//! whatever an APIService says, so installing a metrics server built for Linux does not break
//! `kubectl top`.

mod availability;
mod index;
mod user;

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use euston_tls::{ClientBody, Identity};
use http::{Request, Response};
use hyper::body::Incoming;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::APIResourceList;

use crate::outbound::webhook::Caller;
use crate::resources::table::Table;
use crate::storage::{Derived, ResourceCache};
use index::Index;

pub use availability::run;
pub use index::Remote;
pub use user::{USER_HEADERS, show_user};

/// The group, version and plural of APIServices.
pub const SERVICES: (&str, &str, &str) = ("apiregistration.k8s.io", "v1", "apiservices");

/// The client identity for aggregated API servers. It makes them trust the user headers that this
/// server sends.
#[derive(Debug, Clone)]
pub struct FrontProxy {
    /// The client certificate.
    pub identity: Identity,
    /// The CA that signed it, which also signs all other client certificates.
    pub ca_pem: String,
}

impl FrontProxy {
    /// The certificate's common name.
    pub const NAME: &str = euston_access::user::FRONT_PROXY;
}

/// The discovery information of one group version.
#[derive(Debug, Clone, PartialEq)]
pub struct Version {
    /// The group.
    pub group: String,
    /// Its version.
    pub version: String,
    /// Its resources. `None` while its server is unavailable.
    pub resources: Option<APIResourceList>,
}

/// The discovery results of the last check.
#[derive(Debug, Default)]
pub struct DiscoveryResults {
    /// Incremented on every change.
    pub generation: u64,
    /// One entry per group version.
    pub versions: Vec<Version>,
}

/// All aggregated API servers.
pub struct Aggregated {
    index: Derived<Index>,
    table: Arc<Table>,
    caller: Arc<Caller>,
    identity: Option<Identity>,
    told: ArcSwap<DiscoveryResults>,
}

impl Aggregated {
    /// Indexes the cache of APIServices. `table` lists the local kinds. `caller` sends requests,
    /// with `identity` as the client certificate.
    pub fn new(
        services: Arc<ResourceCache>,
        table: Arc<Table>,
        caller: Arc<Caller>,
        identity: Option<Identity>,
    ) -> Self {
        Aggregated {
            index: Derived::new(vec![services]),
            table,
            caller,
            identity,
            told: ArcSwap::default(),
        }
    }

    /// The aggregated server for a group version, unless that is built in.
    pub fn find(&self, group: &str, version: &str) -> Option<Arc<Remote>> {
        let found = self.index.now().find(group, version)?;
        (!self.is_own(group, version)).then_some(found)
    }

    /// The same for a discovery path, `/apis/GROUP/VERSION`. Longer paths do not match.
    pub fn at(&self, path: &str) -> Option<Arc<Remote>> {
        let (group, version) = path.strip_prefix("/apis/")?.split_once('/')?;
        self.find(group, version.strip_suffix('/').unwrap_or(version))
    }

    /// Whether a group version is built in.
    fn is_own(&self, group: &str, version: &str) -> bool {
        let rows = self.table.now();
        let mut own = rows.kinds().filter(|kind| kind.guard.is_none());
        own.any(|kind| (kind.names.group.as_str(), kind.names.version.as_str()) == (group, version))
    }

    /// Proxies a request and waits for the response headers.
    ///
    /// # Errors
    /// A message that describes the failure.
    pub async fn send(
        &self,
        to: &Remote,
        request: Request<ClientBody>,
        within: Duration,
    ) -> Result<Response<Incoming>, String> {
        let callee = to.callee(self.identity.as_ref());
        self.caller.send(callee, request, within).await
    }

    /// The latest discovery results.
    pub fn told(&self) -> Arc<DiscoveryResults> {
        self.told.load_full()
    }

    /// Publishes new discovery results if they differ.
    fn tell(&self, versions: Vec<Version>) {
        let before = self.told.load();
        if before.versions != versions {
            let generation = before.generation + 1;
            self.told.store(Arc::new(DiscoveryResults {
                generation,
                versions,
            }));
        }
    }
}
