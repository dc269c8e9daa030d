//! Staying a part of the cluster: a certificate that is renewed in time, a list of servers that is up
//! to date.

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
use super::contact::{Failure, once, successor_ca};
use super::stored::{IDENTITY, Stored};
use crate::wire::{
    Addresses, RECOVER_PATH, RENEW_PATH, RecoverRequest, RenewRequest, RenewResponse, SERVERS_PATH,
    TRUST_PATH, TrustResponse,
};

/// How often the servers and the CAs are fetched. New servers join while the others still serve, and a CA rotation
/// wakes the node, so that a minute is early enough.
const REFRESH: Duration = Duration::from_secs(60);
/// How often the certificate is compared with the wall clock. Timers do not notice a suspend or a clock that was set.
const CLOCK_CHECK: Duration = Duration::from_secs(5);
/// After the first failure; the pause grows to [`REFRESH`].
const FIRST_PAUSE: Duration = Duration::from_secs(1);

/// What an agent needs to stay in the cluster.
pub struct Renewal {
    /// A client that shows the present certificate (of `euston_client::connect`).
    pub client: Client,
    /// Its servers, which are kept up to date and shown the new certificate.
    pub servers: Servers,
    /// The folder of [`AgentJoin`](super::AgentJoin).
    pub dir: PathBuf,
    /// The present identity. A renewed one is sent here, for whoever serves with it.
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
    match renewable(&renewal) {
        Ok(own) => drop(shutdown.run_until_cancelled(run(renewal, own)).await),
        Err(why) => tracing::error!(%why, "the node's certificate will not be renewed"),
    }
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

async fn run(renewal: Renewal, own: Renewable) {
    let mut pause = Backoff::new(FIRST_PAUSE, REFRESH);
    let (mut next, mut forced, mut was_due) = (Instant::now(), false, false);
    loop {
        let due = is_due(&renewal.identity.borrow(), None);
        if Instant::now() >= next || (due && !was_due) {
            next = match refresh(&renewal, &own, &mut forced).await {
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
            force = own.check_requested() => {
                forced |= force;
                next = Instant::now();
            }
        }
    }
}

/// Returns whether everything is up to date. Clears `forced` once the certificate is renewed.
async fn refresh(renewal: &Renewal, own: &Renewable, forced: &mut bool) -> bool {
    let followed = follow_trust(renewal, own.trust()).await;
    if let Err(why) = &followed {
        tracing::debug!(%why, "cannot fetch the cluster's CAs");
    }
    let issuers = followed.as_ref().ok().and_then(Option::as_deref);
    let due = || is_due(&renewal.identity.borrow(), issuers);
    if *forced || due() {
        match renew(renewal, own).await {
            Ok(()) => *forced = false,
            Err(why) => {
                tracing::warn!(%why, "the node's certificate was not renewed; trying again")
            }
        }
    }
    if let Err(why) = follow_servers(renewal).await {
        tracing::debug!(%why, "cannot list the servers");
    }
    followed.is_ok() && !*forced && !due()
}

/// Whether the certificate is old, unreadable, or issued by none of `issuers`.
fn is_due(identity: &Identity, issuers: Option<&[Certificate]>) -> bool {
    let Ok(own) = Certificate::parse(&identity.cert_pem) else {
        return true;
    };
    own.is_due(SystemTime::now())
        || issuers.is_some_and(|issuers| !issuers.iter().any(|ca| own.is_issued_by(ca)))
}

/// Adopts the cluster's trust bundle. Returns the CAs that may have issued the node's certificate, or `None` if the
/// server is too old to say.
async fn follow_trust(
    renewal: &Renewal,
    trust: &Trust,
) -> Result<Option<Vec<Certificate>>, JoinError> {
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
    let TrustResponse { bundle, issuers } = match response {
        Ok(response) => response,
        Err(Failure::Final(_)) => return Ok(None),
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
    Ok(Some(Certificate::parse_all(&issuers)?))
}

async fn renew(renewal: &Renewal, own: &Renewable) -> Result<(), JoinError> {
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
    let response: RenewResponse = response.map_err(|e| JoinError::Refused(e.message()))?;
    let identity = key.complete(response.certificate)?;
    own.replace(&identity)?;
    renewal.servers.set_identity(&identity)?;
    // A full disk must not take the node out of the cluster: the stored certificate can be recovered later.
    if let Err(error) = identity.save(&renewal.dir, IDENTITY) {
        tracing::warn!(%error, "the node's renewed certificate is in use but was not stored");
    }
    renewal.identity.send_replace(identity);
    tracing::info!("the node's certificate was renewed");
    Ok(())
}

async fn follow_servers(renewal: &Renewal) -> Result<(), JoinError> {
    let answer: Addresses = once(&renewal.client, Method::GET, SERVERS_PATH, None::<&()>)
        .await
        .map_err(|e: Failure| JoinError::Answer(e.message()))?;
    let servers = answer
        .servers
        .iter()
        .map(|url| url.parse())
        .collect::<Result<Vec<ServerAddress>, _>>()?;
    // None at all is no answer to go by.
    if servers.is_empty() || servers == renewal.servers.list() {
        return Ok(());
    }
    Stored(&renewal.dir).save_servers(&servers)?;
    tracing::info!(?servers, "the cluster's servers have changed");
    renewal.servers.set(servers);
    Ok(())
}
