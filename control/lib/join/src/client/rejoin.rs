//! Joining again with the agent's token, when a restore has made the cluster older than the node's credentials.

use std::time::Duration;

use euston_client::ServerAddress;
use euston_tls::{Certificate, Trust};

use super::JoinError;
use super::agent::{AgentJoin, JoinedAgent, enroll_under};
use super::contact::learn_ca;

/// Joins the cluster that `ca_pem` vouches for, in one attempt.
pub(super) async fn rejoin(join: &AgentJoin, ca_pem: String) -> Result<JoinedAgent, JoinError> {
    let token = join.token.as_ref().ok_or_else(|| JoinError::NeedsToken {
        name: join.name.clone(),
        why: "the cluster was restored and does not accept its credentials".to_owned(),
        role: crate::Role::Agent,
    })?;
    let once = AgentJoin {
        patience: Duration::ZERO,
        ..join.clone()
    };
    enroll_under(&once, token, ca_pem).await
}

/// The CA that the token leads to, if a server has it and the node does not trust it.
pub(super) async fn untrusted_ca_of_token(
    join: &AgentJoin,
    servers: &[ServerAddress],
    trust: &Trust,
) -> Option<String> {
    let token = join.token.as_ref()?;
    let ca_pem = learn_ca(servers, token.ca, Duration::ZERO).await.ok()?;
    let trusted = Certificate::parse_all(&trust.pem()).ok()?;
    (!trusted.contains(&Certificate::parse(&ca_pem).ok()?)).then_some(ca_pem)
}
