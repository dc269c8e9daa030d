//! Joins a worker to a cluster, or restarts it with its stored identity.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use euston_client::{ServerAddress, connect};
use euston_tls::{Certificate, Fingerprint, Identity, SigningRequest};
use http::Request;
use kube::Client;
use tokio::time::timeout;

use super::JoinError;
use super::contact::{ask, learn_ca};
use super::stored::{IDENTITY, Stored, same_cluster, union};
use crate::token::{JoinToken, Role};
use crate::wire::{AgentRequest, AgentResponse, CA_HISTORY_PATH, JOIN_AGENT_PATH};

/// How long a node that has joined before waits for a server at start.
const QUICK_ATTEMPT: Duration = Duration::from_secs(3);

/// The parameters for joining a worker.
#[derive(Clone, Debug)]
pub struct AgentJoin {
    /// Servers to ask, any of which will do.
    pub servers: Vec<ServerAddress>,
    /// Needed for the first join, and when the stored identity is no longer usable.
    pub token: Option<JoinToken>,
    /// The node's name.
    pub name: String,
    /// Where others reach it.
    pub addresses: Vec<IpAddr>,
    /// Where key, certificates and the node's secret are kept (readable by the owner alone).
    pub dir: PathBuf,
    /// How long to try where servers cannot be reached or have no leader, such as
    /// [`JOIN_PATIENCE`](super::JOIN_PATIENCE).
    pub patience: Duration,
}

/// A worker that is part of a cluster.
#[derive(Clone, Debug)]
pub struct JoinedAgent {
    /// The node's certificate and key, for `system:node:NAME`; it serves and calls with them.
    pub identity: Identity,
    /// The cluster's CA.
    pub ca_pem: String,
    /// The API addresses: those given, and those that the cluster reported.
    pub servers: Vec<ServerAddress>,
}

/// Starts as the node that is stored in `join.dir`, which needs no server; [`keep_current`](super::keep_current)
/// replaces an expired certificate. Joins with the token where nothing is stored for these addresses.
///
/// # Errors
/// See [`JoinError`].
pub async fn join_agent(join: &AgentJoin) -> Result<JoinedAgent, JoinError> {
    let stored = Stored(&join.dir);
    let known_ca = stored.ca()?;
    if let Some(ca_pem) = &known_ca {
        let known = stored.known_cas()?;
        let same = same_cluster(&join.name, &join.dir, ca_pem, join.token.as_ref(), |ca| {
            known.contains(&ca)
        });
        if same.is_err() && !is_for_successor(join, &known).await? {
            same?;
        }
    }
    let needs_token = match (known_ca, stored.identity()?) {
        (Some(ca_pem), Some(identity)) => match usable(join, &identity)? {
            Ok(()) => {
                // Servers of the first release replace an expired certificate only for a token.
                if let Some(token) = &join.token
                    && identity.validity()?.1 <= SystemTime::now()
                    && let Ok(Ok(joined)) = timeout(QUICK_ATTEMPT, enroll(join, token)).await
                {
                    return Ok(joined);
                }
                return Ok(JoinedAgent {
                    identity,
                    ca_pem,
                    servers: union(&join.servers, &stored.servers()?),
                });
            }
            Err(why) => why,
        },
        _ => "it has not joined a cluster yet".to_owned(),
    };
    let Some(token) = &join.token else {
        return Err(JoinError::NeedsToken {
            name: join.name.clone(),
            why: needs_token,
            role: Role::Agent,
        });
    };
    tracing::info!(node = %join.name, why = %needs_token, "joining the cluster");
    enroll(join, token).await
}

/// Whether the token names a CA of this cluster that the node has not seen, as after a rotation that it missed.
async fn is_for_successor(join: &AgentJoin, known: &[Fingerprint]) -> Result<bool, JoinError> {
    let stored = Stored(&join.dir);
    let Some(token) = &join.token else {
        return Ok(false);
    };
    let servers = union(&join.servers, &stored.servers()?);
    let same_ca = async {
        let of_token = learn_ca(&servers, token.ca, Duration::ZERO).await.ok()?;
        // After a restore, the cluster may descend from an earlier CA than the node's present one.
        for &own in known {
            let of_node = learn_ca(&servers, own, Duration::ZERO).await;
            if of_node.is_ok_and(|of_node| of_node == of_token) {
                return Some(());
            }
        }
        None
    };
    let is_same = matches!(timeout(QUICK_ATTEMPT, same_ca).await, Ok(Some(())));
    if is_same {
        stored.remember_cas(Some(token.ca))?;
    }
    Ok(is_same)
}

/// Gets a certificate with the token, and stores it.
async fn enroll(join: &AgentJoin, token: &JoinToken) -> Result<JoinedAgent, JoinError> {
    let servers = union(&join.servers, &Stored(&join.dir).servers()?);
    let ca_pem = learn_ca(&servers, token.ca, join.patience).await?;
    enroll_under(join, token, ca_pem).await
}

/// As `enroll`, but verifies the servers with `ca_pem`, which becomes the stored CA.
pub(super) async fn enroll_under(
    join: &AgentJoin,
    token: &JoinToken,
    ca_pem: String,
) -> Result<JoinedAgent, JoinError> {
    let stored = Stored(&join.dir);
    let servers = union(&join.servers, &stored.servers()?);
    // The node's certificate proves that a Node without an owner is this machine's.
    let present = stored.identity()?.filter(|own| is_accepted(own, &ca_pem));
    let (client, _) = connect(servers, &ca_pem, present.as_ref())?;
    // Stored before it is sent: if the response is lost, the retry must use the same secret.
    let secret = stored.node_secret()?;
    let key = SigningRequest::new()?;
    let request = AgentRequest {
        token: token.to_string(),
        name: join.name.clone(),
        addresses: join.addresses.clone(),
        node_secret: secret.to_string(),
        csr: key.csr_pem.clone(),
    };
    let answer: AgentResponse = ask(&client, JOIN_AGENT_PATH, &request, join.patience).await?;
    let identity = key.complete(answer.certificate)?;
    let learnt = answer
        .servers
        .iter()
        .map(|url| url.parse())
        .collect::<Result<Vec<ServerAddress>, _>>()?;
    stored.save_servers(&learnt)?;
    stored.remember_cas(former_cas(&client).await.into_iter().chain([token.ca]))?;
    stored.save_ca(&ca_pem)?;
    identity.save(&join.dir, IDENTITY)?;
    if let Some(id) = answer.cluster_id {
        stored.save_cluster_id(id)?;
    }
    Ok(JoinedAgent {
        identity,
        ca_pem,
        servers: union(&join.servers, &learnt),
    })
}

/// Whether a server that trusts `ca_pem` completes a handshake with this identity.
fn is_accepted(identity: &Identity, ca_pem: &str) -> bool {
    let cas = Certificate::parse_all(ca_pem).unwrap_or_default();
    Certificate::parse(&identity.cert_pem).is_ok_and(|own| {
        own.is_valid(SystemTime::now()) && cas.iter().any(|ca| own.is_issued_by(ca))
    })
}

/// The CAs that the cluster had before, one of which a restore may bring back. None if the server does not say.
async fn former_cas(client: &Client) -> Vec<Fingerprint> {
    let fetch = async {
        let request = Request::get(CA_HISTORY_PATH).body(Vec::new()).ok()?;
        let history = timeout(QUICK_ATTEMPT, client.request_text(request)).await;
        Certificate::parse_all(&history.ok()?.ok()?).ok()
    };
    let history = fetch.await.unwrap_or_default();
    history.iter().map(Certificate::fingerprint).collect()
}

/// Whether a stored identity matches this node's name and addresses; if not, the reason. Another
/// node's identity is an error, since joining again in its directory would also take over its
/// secret.
fn usable(join: &AgentJoin, identity: &Identity) -> Result<Result<(), String>, JoinError> {
    let subject = identity.subject()?.common_name;
    if subject != format!("system:node:{}", join.name) {
        return Err(JoinError::OtherData {
            name: join.name.clone(),
            dir: join.dir.display().to_string(),
            why: format!("belongs to {subject:?}"),
        });
    }
    let names = identity.names()?;
    let missing = join.addresses.iter().map(IpAddr::to_string);
    let missing: Vec<String> = missing.filter(|a| !names.contains(a)).collect();
    if missing.is_empty() {
        Ok(Ok(()))
    } else {
        Ok(Err(format!(
            "its certificate is not for {}",
            missing.join(", ")
        )))
    }
}
