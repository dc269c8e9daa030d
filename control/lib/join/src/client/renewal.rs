//! Renews a node's certificate, and keeps its list of servers current.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use euston_client::{Backoff, ServerAddress, Servers, connect};
use euston_tls::{Certificate, Identity, Renewable, SigningRequest, Trust};
use http::Method;
use kube::Client;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::JoinError;
use super::agent::AgentJoin;
use super::contact::{Failure, once, successor_ca};
use super::rejoin::{rejoin, untrusted_ca_of_token};
use super::stored::{IDENTITY, Stored, union};
use crate::group::GroupId;
use crate::wire::{
    Addresses, RECOVER_PATH, RENEW_PATH, RecoverRequest, RenewRequest, RenewResponse, SERVERS_PATH,
    TRUST_PATH, TrustResponse,
};

/// How often the servers and the CAs are fetched. A new server and a CA rotation wake the node, so a minute is early enough.
const REFRESH: Duration = Duration::from_secs(60);
/// How often the certificate is compared with the wall clock. Timers do not notice a suspend or a clock that was set.
const CLOCK_CHECK: Duration = Duration::from_secs(5);
/// After the first failure; the pause grows to [`REFRESH`].
const FIRST_PAUSE: Duration = Duration::from_secs(1);

/// What an agent needs to stay in the cluster.
pub struct Renewal {
    /// A client from `euston_client::connect` that uses the current certificate.
    pub client: Client,
    /// The client's handle, which receives new servers and certificates.
    pub servers: Servers,
    /// The folder of [`AgentJoin`](super::AgentJoin).
    pub dir: PathBuf,
    /// The current identity. Renewed ones are published here for the node's listeners.
    pub identity: watch::Sender<Identity>,
}

impl std::fmt::Debug for Renewal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Renewal")
            .field("servers", &self.servers)
            .field("dir", &self.dir)
            .finish_non_exhaustive()
    }
}

/// Renews the node's certificate when a third of its life is left or its CA is replaced, and follows the cluster's
/// servers and CAs, until `shutdown`. If the identity is [`Renewable`], every connection of the process uses the
/// results. Failures are logged and tried again.
pub async fn keep_current(renewal: Renewal, shutdown: CancellationToken) {
    keep(renewal, None, shutdown).await;
}

/// As [`keep_current`], for the node that `join` has started. The servers of `join` always stay in the list, and its
/// token is used again if a restore has discarded the node's credentials or its CA.
pub async fn keep_joined(renewal: Renewal, join: AgentJoin, shutdown: CancellationToken) {
    keep(renewal, Some(join), shutdown).await;
}

async fn keep(renewal: Renewal, join: Option<AgentJoin>, shutdown: CancellationToken) {
    let own = match renewable(&renewal) {
        Ok(own) => own,
        Err(why) => return tracing::error!(%why, "the node's certificate will not be renewed"),
    };
    let task = Task {
        confirmed_by: Stored(&renewal.dir).cluster_id(),
        renewal,
        own,
        join,
        forced: false,
        has_connected: false,
    };
    shutdown.run_until_cancelled(Box::pin(task.run())).await;
}

fn renewable(renewal: &Renewal) -> Result<Renewable, JoinError> {
    if let Some(found) = Renewable::find(&renewal.identity.borrow()) {
        return Ok(found);
    }
    let stored = Stored(&renewal.dir);
    let (ca_pem, identity) = stored.ca()?.zip(stored.identity()?).ok_or_else(|| {
        JoinError::Answer(format!("{} holds no certificate", renewal.dir.display()))
    })?;
    Ok(Renewable::new(&identity, Trust::new(&ca_pem)?)?)
}

struct Task {
    renewal: Renewal,
    own: Renewable,
    join: Option<AgentJoin>,
    /// A renewal was requested and has not succeeded yet.
    forced: bool,
    /// See [`Stored::cluster_id`].
    confirmed_by: Option<GroupId>,
    /// A server with a trusted CA has responded to this process.
    has_connected: bool,
}

/// What a server says about its cluster. Older servers say nothing.
#[derive(Default)]
struct Cluster {
    /// The CAs that may have issued the node's certificate.
    issuers: Option<Vec<Certificate>>,
    id: Option<GroupId>,
}

impl Task {
    async fn run(mut self) {
        let mut pause = Backoff::new(FIRST_PAUSE, REFRESH);
        let (mut next, mut was_due) = (Instant::now(), false);
        loop {
            let due = self.is_due(None);
            if Instant::now() >= next || (due && !was_due) {
                next = match self.refresh().await {
                    true => {
                        pause.reset();
                        Instant::now() + REFRESH
                    }
                    false => Instant::now() + pause.next_delay(),
                };
            }
            was_due = due;
            tokio::select! {
                () = tokio::time::sleep_until(next.min(Instant::now() + CLOCK_CHECK)) => {}
                force = self.own.check_requested() => {
                    self.forced |= force;
                    next = Instant::now();
                }
            }
        }
    }

    fn is_due(&self, issuers: Option<&[Certificate]>) -> bool {
        is_due(&self.renewal.identity.borrow(), issuers)
    }

    /// Returns whether everything is up to date.
    async fn refresh(&mut self) -> bool {
        let followed = follow_trust(&self.renewal, self.own.trust()).await;
        let is_followed = followed.is_ok();
        self.has_connected |= is_followed;
        if let Err(why) = &followed {
            tracing::debug!(%why, "cannot fetch the cluster's CAs");
            self.return_to_former_ca().await;
        }
        let Cluster { issuers, id } = followed.unwrap_or_default();
        // A restored cluster may not know this node. A renewal finds out.
        let unconfirmed = id.filter(|id| self.confirmed_by != Some(*id));
        let mut is_current = true;
        if (self.forced || unconfirmed.is_some() || self.is_due(issuers.as_deref()))
            && let Err(why) = self.renew(unconfirmed).await
        {
            tracing::warn!(%why, "the node's certificate was not renewed; trying again");
            is_current = false;
        }
        let given = self.join.as_ref().map_or(&[][..], |join| &join.servers);
        if let Err(why) = follow_servers(&self.renewal, given).await {
            tracing::debug!(%why, "cannot list the servers");
            is_current = false;
        }
        is_followed && is_current && !self.is_due(issuers.as_deref())
    }

    /// Replaces the certificate. Only an `unconfirmed` cluster's refusal leads to the token: any other is a revocation.
    async fn renew(&mut self, unconfirmed: Option<GroupId>) -> Result<(), JoinError> {
        let join = self.join.as_ref().filter(|join| join.token.is_some());
        let identity = match (renew(&self.renewal, &self.own).await, join) {
            (Err(JoinError::Refused(why)), Some(join)) if unconfirmed.is_some() => {
                let joined = rejoin(join, self.own.trust().pem()).await;
                let failed = |error| match error {
                    JoinError::Refused(too) => JoinError::Refused(format!("{why}; {too}")),
                    error => error,
                };
                joined.map_err(failed)?.identity
            }
            (renewed, _) => renewed?,
        };
        self.install(identity)?;
        self.forced = false;
        if let Some(id) = unconfirmed {
            self.confirmed_by = Some(id);
            if let Err(error) = Stored(&self.renewal.dir).save_cluster_id(id) {
                tracing::warn!(%error, "cannot store the cluster's ID");
            }
        }
        tracing::info!("the node's certificate was renewed");
        Ok(())
    }

    /// Follows a restore of a backup from before a CA rotation. The former CA's key may have leaked, so this takes a
    /// restart with a token for that CA, and ends with the first response of a trusted server.
    async fn return_to_former_ca(&self) {
        let Some(join) = self.join.as_ref().filter(|_| !self.has_connected) else {
            return;
        };
        let (servers, trust) = (self.renewal.servers.list(), self.own.trust());
        let Some(ca_pem) = untrusted_ca_of_token(join, &servers, trust).await else {
            return;
        };
        let rejoined = rejoin(join, ca_pem).await.and_then(|joined| {
            trust.replace(&joined.ca_pem)?;
            self.install(joined.identity)
        });
        match rejoined {
            Ok(()) => tracing::warn!("the cluster has another CA; joined again with the token"),
            Err(why) => tracing::warn!(%why, "the cluster has another CA; trying again"),
        }
    }

    /// Uses `identity` for all new connections.
    fn install(&self, identity: Identity) -> Result<(), JoinError> {
        self.own.replace(&identity)?;
        self.renewal.servers.set_identity(&identity)?;
        // A full disk must not take the node out of the cluster: the stored certificate can be recovered later.
        if let Err(error) = identity.save(&self.renewal.dir, IDENTITY) {
            tracing::warn!(%error, "the node's renewed certificate is in use but was not stored");
        }
        self.renewal.identity.send_replace(identity);
        Ok(())
    }
}

/// Whether the certificate is old, unreadable, or issued by none of `issuers`.
fn is_due(identity: &Identity, issuers: Option<&[Certificate]>) -> bool {
    let Ok(own) = Certificate::parse(&identity.cert_pem) else {
        return true;
    };
    own.is_due(SystemTime::now())
        || issuers.is_some_and(|issuers| !issuers.iter().any(|ca| own.is_issued_by(ca)))
}

/// Adopts the cluster's trust bundle.
async fn follow_trust(renewal: &Renewal, trust: &Trust) -> Result<Cluster, JoinError> {
    let fetch = async |client: &Client| {
        once::<(), TrustResponse>(client, Method::GET, TRUST_PATH, None).await
    };
    let mut response = fetch(&renewal.client).await;
    if let Err(Failure::Passing(_)) = response {
        // The handshake may have failed over this node's certificate, or over a rotation that it missed.
        let mut ca_pem = trust.pem();
        let oldest = Certificate::parse(&ca_pem)?.fingerprint();
        for server in renewal.servers.list() {
            if let Some(successor) = successor_ca(&server, oldest).await {
                ca_pem = successor;
                break;
            }
        }
        response = fetch(&connect(renewal.servers.list(), &ca_pem, None)?.0).await;
    }
    let TrustResponse {
        bundle,
        issuers,
        cluster_id,
    } = match response {
        Ok(response) => response,
        Err(Failure::Final(_)) => return Ok(Cluster::default()),
        Err(Failure::Passing(why)) => return Err(JoinError::Answer(why)),
    };
    if bundle != trust.pem() {
        // Checked before it is stored, and stored before the node reports that it has it.
        Trust::new(&bundle)?;
        let stored = Stored(&renewal.dir);
        stored.remember_cas(None)?;
        stored.save_ca(&bundle)?;
        trust.replace(&bundle)?;
        tracing::info!("the cluster's CA bundle has changed");
    }
    Ok(Cluster {
        issuers: Some(Certificate::parse_all(&issuers)?),
        id: cluster_id,
    })
}

/// Gets a new certificate with the node's secret.
async fn renew(renewal: &Renewal, own: &Renewable) -> Result<Identity, JoinError> {
    let key = SigningRequest::new()?;
    let request = RenewRequest {
        node_secret: Stored(&renewal.dir).node_secret()?.to_string(),
        csr: key.csr_pem.clone(),
    };
    let response = match once(&renewal.client, Method::POST, RENEW_PATH, Some(&request)).await {
        Err(Failure::Passing(_)) => {
            let request = RecoverRequest {
                certificate: own.current().cert_pem,
                node_secret: request.node_secret,
                csr: request.csr,
            };
            let (anonymous, _) = connect(renewal.servers.list(), &own.trust().pem(), None)?;
            once(&anonymous, Method::POST, RECOVER_PATH, Some(&request)).await
        }
        response => response,
    };
    let response: RenewResponse = response.map_err(|failure| match failure {
        Failure::Final(why) => JoinError::Refused(why),
        Failure::Passing(why) => JoinError::Answer(why),
    })?;
    Ok(key.complete(response.certificate)?)
}

/// Uses the cluster's present servers and the `given` ones. A load balancer among those may be the only way to the
/// servers, or to a cluster that was restored at other addresses.
async fn follow_servers(renewal: &Renewal, given: &[ServerAddress]) -> Result<(), JoinError> {
    let answer: Addresses = once(&renewal.client, Method::GET, SERVERS_PATH, None::<&()>)
        .await
        .map_err(|e: Failure| JoinError::Answer(e.message()))?;
    let servers = answer
        .servers
        .iter()
        .map(|url| url.parse())
        .collect::<Result<Vec<ServerAddress>, _>>()?;
    // Ignore an empty list.
    if servers.is_empty() {
        return Ok(());
    }
    let stored = Stored(&renewal.dir);
    renewal.servers.set(union(given, &servers));
    if servers == stored.servers()? {
        return Ok(());
    }
    tracing::info!(?servers, "the cluster's servers have changed");
    Ok(stored.save_servers(&servers)?)
}
