//! Routes for workers: joining, certificate renewal, and the list of servers.

use std::sync::Arc;
use std::time::Instant;

use axum::Json;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use euston_tls::{Authority, Certificate, PeerCertificate, PeerIdentity, Phase, TlsError};
use http::header;

use super::{Inner, from, peer, read, respond_to};
use crate::claim::{self, Proof};
use crate::group::Member;
use crate::plan;
use crate::refusal::{Refusal, Result};
use crate::secret::Secret;
use crate::token::Role;
use crate::wire::{
    Addresses, AgentRequest, AgentResponse, RecoverRequest, RenewRequest, RenewResponse,
    TrustResponse,
};

const NODES: &str = "system:nodes";
const NODE_PREFIX: &str = "system:node:";

/// The CA certificate, which the client verifies by its fingerprint.
pub(super) async fn ca(State(inner): State<Arc<Inner>>) -> Response {
    let kind = [(header::CONTENT_TYPE, "application/x-pem-file")];
    (kind, inner.authority.serving_ca_pem()).into_response()
}

/// The proof that the CA succeeds former ones, for a machine that only knows one of those.
pub(super) async fn ca_history(State(inner): State<Arc<Inner>>) -> Response {
    let kind = [(header::CONTENT_TYPE, "application/x-pem-file")];
    (kind, inner.authority.history()).into_response()
}

pub(super) async fn trust(State(inner): State<Arc<Inner>>) -> Json<TrustResponse> {
    let authority = &inner.authority;
    let bundle = authority.trust().pem();
    // Until this server signs with the new CA, both are accepted: a node may have renewed at a server that does.
    let issuers = match authority.rotation() {
        Some(rotation) if rotation.phase >= Phase::Servers => authority.serving_ca_pem(),
        _ => bundle.clone(),
    };
    Json(TrustResponse {
        bundle,
        issuers,
        cluster_id: Some(inner.group.cluster_id()),
    })
}

pub(super) async fn join(State(inner): State<Arc<Inner>>, request: Request) -> Result<Response> {
    let from = from(&request);
    let certified = peer(&request).ok().and_then(node_name).map(str::to_owned);
    let asked: AgentRequest = read(request).await?;
    let proof = match certified.as_ref() == Some(&asked.name) {
        true => Proof::Certificate,
        false => Proof::None,
    };
    let admitted = admit(&inner, &asked, proof).await;
    match &admitted {
        Ok(_) => tracing::info!(node = %asked.name, %from, "a node joined"),
        Err(why) => {
            let why = &why.message;
            tracing::warn!(node = ?asked.name, %from, %why, "a node was refused");
        }
    }
    Ok(respond_to(asked.name, admitted.map(Json)))
}

async fn admit(inner: &Inner, asked: &AgentRequest, proof: Proof) -> Result<AgentResponse> {
    let (role, token) = inner.check_token(&asked.token, &asked.name).await?;
    let members = inner.group.members().await?;
    let names = plan::node_names(&asked.name, &asked.addresses, role, &members)?;
    let secret = node_secret(&asked.node_secret)?;
    // Sign first, so that an invalid signing request does not claim the name.
    let certificate = sign(&inner.authority, &asked.csr, &asked.name, &names)?;
    claim::take(&inner.client, &asked.name, &secret, proof).await?;
    tracing::info!(node = %asked.name, %token, %role, "a token was used");
    Ok(AgentResponse {
        certificate,
        servers: urls(&members),
        cluster_id: Some(inner.group.cluster_id()),
    })
}

/// Renews a certificate that is still valid, with the same subject and names.
pub(super) async fn renew(
    State(inner): State<Arc<Inner>>,
    request: Request,
) -> Result<Json<RenewResponse>> {
    let from = from(&request);
    let peer = peer(&request)?.clone();
    let Some(node) = node_name(&peer) else {
        return Err(Refusal::forbidden(format!(
            "{:?} is not a node; only node certificates are renewed here, and servers sign their own",
            peer.common_name
        )));
    };
    let certificate = request.extensions().get::<PeerCertificate>();
    let names = certificate
        .ok_or_else(|| Refusal::internal("the connection has no client certificate"))?
        .names()
        .map_err(|e| Refusal::internal(e.to_string()))?;
    let asked: RenewRequest = read(request).await?;
    let renewed = async {
        let secret = node_secret(&asked.node_secret)?;
        claim::check(&inner.client, node, &secret, Proof::Certificate).await?;
        sign(&inner.authority, &asked.csr, node, &names)
    };
    match renewed.await {
        Ok(certificate) => {
            tracing::info!(%node, %from, "a node's certificate was renewed");
            Ok(Json(RenewResponse { certificate }))
        }
        Err(why) => {
            tracing::warn!(%node, %from, why = %why.message, "a node's certificate was not renewed");
            Err(why)
        }
    }
}

/// A new certificate for a node whose own has expired or was issued by a former CA. The node's secret authenticates
/// it, and the old certificate limits the names.
pub(super) async fn recover(State(inner): State<Arc<Inner>>, request: Request) -> Result<Response> {
    let from = from(&request);
    let asked: RecoverRequest = read(request).await?;
    if !inner.wrong_tokens.may_try(Instant::now()) {
        return Err(Refusal::too_many(
            "there were too many wrong credentials just now; try again in a second",
        ));
    }
    let recovered = async {
        let (node, names) = recovered_names(&inner, &asked.certificate).await?;
        let secret = node_secret(&asked.node_secret)?;
        claim::check(&inner.client, &node, &secret, Proof::None).await?;
        inner.wrong_tokens.right();
        let certificate = sign(&inner.authority, &asked.csr, &node, &names)?;
        tracing::info!(%node, %from, "a node's certificate was replaced, authenticated by its secret");
        Ok(respond_to(node, Json(RenewResponse { certificate })))
    };
    let refused = |why: &Refusal| tracing::warn!(%from, why = %why.message, "a node's certificate was not replaced");
    recovered.await.inspect_err(refused)
}

/// The node that a certificate of this cluster is for, and its names.
async fn recovered_names(inner: &Inner, pem: &str) -> Result<(String, Vec<String>)> {
    let old = Certificate::parse(pem).map_err(|e| Refusal::bad_request(e.to_string()))?;
    let is_issued_in = |cas: &str| {
        let cas = Certificate::parse_all(cas).unwrap_or_default();
        cas.iter().any(|ca| old.is_issued_by(ca))
    };
    let is_trusted = is_issued_in(&inner.authority.trust().pem());
    let subject = old.identity();
    let node = subject.as_ref().and_then(node_name);
    let Some(node) = node.filter(|_| is_trusted || is_issued_in(&inner.authority.history())) else {
        return Err(Refusal::forbidden(
            "the certificate is not that of a node of this cluster",
        ));
    };
    let names = old
        .names()
        .map_err(|e| Refusal::bad_request(e.to_string()))?;
    if is_trusted {
        return Ok((node.to_owned(), names));
    }
    // A former CA's key may have leaked, so its certificates grant no more than an agent token does.
    let addresses: Vec<_> = names.iter().filter_map(|name| name.parse().ok()).collect();
    let members = inner.group.members().await?;
    let names = plan::node_names(node, &addresses, Role::Agent, &members)?;
    Ok((node.to_owned(), names))
}

fn node_name(peer: &PeerIdentity) -> Option<&str> {
    let name = peer.common_name.strip_prefix(NODE_PREFIX);
    name.filter(|_| peer.organizations == [NODES])
}

/// The API addresses, with which nodes refresh their lists.
pub(super) async fn servers(
    State(inner): State<Arc<Inner>>,
    request: Request,
) -> Result<Json<Addresses>> {
    peer(&request)?;
    let members = inner.group.members().await?;
    Ok(Json(Addresses {
        servers: urls(&members),
    }))
}

/// Includes learners, which serve the API once they have started.
fn urls(members: &[Member]) -> Vec<String> {
    let urls = members.iter().flat_map(|m| m.client_urls.iter().cloned());
    urls.collect()
}

fn node_secret(text: &str) -> Result<Secret> {
    text.parse()
        .map_err(|e| Refusal::invalid(format!("the node's secret is unusable: {e}")))
}

fn sign(authority: &Authority, csr: &str, node: &str, names: &[String]) -> Result<String> {
    let subject = format!("{NODE_PREFIX}{node}");
    authority
        .sign_csr(csr, &subject, &[NODES], names)
        .map_err(|e| match e {
            TlsError::Unusable { .. } => Refusal::bad_request(e.to_string()),
            e => Refusal::internal(e.to_string()),
        })
}
