//! Aggregated API servers: an APIService delegates a version of a group to a Service. Follows
//! <https://kubernetes.io/docs/concepts/extend-kubernetes/api-extension/apiserver-aggregation/>.
//!
//! ```text
//! index          the cached APIServices
//! availability   their discovery documents (on every server) and Available condition (on the leader)
//! user           the headers that identify the requesting user
//! ```
//!
//! Requests are passed on by `endpoints/aggregated.rs`. What this server was built with it serves itself, whatever an APIService
//! says: so nobody loses `kubectl top` by installing a metrics server that is made for Linux.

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

/// Group, version and plural of the objects that say who serves what.
pub const SERVICES: (&str, &str, &str) = ("apiregistration.k8s.io", "v1", "apiservices");

/// How this server shows itself to API servers of others, which believe it for whom it asks.
#[derive(Debug, Clone)]
pub struct FrontProxy {
    /// Its certificate for that.
    pub identity: Identity,
    /// The authority that signed it, as it signs all clients' certificates.
    pub ca_pem: String,
}

impl FrontProxy {
    /// Whom the certificate names.
    pub const NAME: &str = euston_access::user::FRONT_PROXY;
}

/// What a version of a group has.
#[derive(Debug, Clone, PartialEq)]
pub struct Version {
    /// The group.
    pub group: String,
    /// Its version.
    pub version: String,
    /// Its resources; `None` if whoever serves it does not answer.
    pub resources: Option<APIResourceList>,
}

/// What is known of all of them from the last look.
#[derive(Debug, Default)]
pub struct Told {
    /// Grows with every change.
    pub generation: u64,
    /// Each once.
    pub versions: Vec<Version>,
}

/// All API servers of others.
pub struct Aggregated {
    index: Derived<Index>,
    table: Arc<Table>,
    caller: Arc<Caller>,
    identity: Option<Identity>,
    told: ArcSwap<Told>,
}

impl Aggregated {
    /// Follows the cache of APIServices. `table` says what this server serves itself; `caller` asks the others, and shows them
    /// `identity`.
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

    /// Who serves a version of a group, if that is somebody else.
    pub fn find(&self, group: &str, version: &str) -> Option<Arc<Remote>> {
        let found = self.index.now().find(group, version)?;
        (!self.is_own(group, version)).then_some(found)
    }

    /// The same for the path of the version itself. What is below it is a resource, or nothing.
    pub fn at(&self, path: &str) -> Option<Arc<Remote>> {
        let (group, version) = path.strip_prefix("/apis/")?.split_once('/')?;
        self.find(group, version.strip_suffix('/').unwrap_or(version))
    }

    /// True for what this server was built with.
    fn is_own(&self, group: &str, version: &str) -> bool {
        let rows = self.table.now();
        let mut own = rows.kinds().filter(|kind| kind.guard.is_none());
        own.any(|kind| (kind.names.group.as_str(), kind.names.version.as_str()) == (group, version))
    }

    /// Passes a request on and waits for the answer's head.
    ///
    /// # Errors
    /// What went wrong.
    pub async fn send(
        &self,
        to: &Remote,
        request: Request<ClientBody>,
        within: Duration,
    ) -> Result<Response<Incoming>, String> {
        let callee = to.callee(self.identity.as_ref());
        self.caller.send(callee, request, within).await
    }

    /// What is known of them.
    pub fn told(&self) -> Arc<Told> {
        self.told.load_full()
    }

    /// Notes what is known of them now.
    fn tell(&self, versions: Vec<Version>) {
        let before = self.told.load();
        if before.versions != versions {
            let generation = before.generation + 1;
            self.told.store(Arc::new(Told {
                generation,
                versions,
            }));
        }
    }
}
