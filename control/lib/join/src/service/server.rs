//! Joining as a server: membership in the group, and the CA's key.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Request, State};
use axum::response::Response;

use super::{Inner, from, read, respond_to};
use crate::group::{GroupError, GroupId};
use crate::plan::{self, MemberState};
use crate::refusal::{Refusal, Result};
use crate::token::Role;
use crate::wire::{PROVIDER_KEYS, ServerRequest, ServerResponse};

pub(super) async fn join(State(inner): State<Arc<Inner>>, request: Request) -> Result<Response> {
    let from = from(&request);
    let keys = provider_keys(&request);
    let asked: ServerRequest = read(request).await?;
    let admitted = admit(&inner, &asked, keys.as_deref()).await;
    match &admitted {
        Ok(admitted) => {
            let (server, url, id) = (&asked.name, &asked.peer_url, admitted.member_id);
            tracing::info!(%server, %url, %id, %from, "a server joined");
        }
        Err(why) => {
            let (server, url, why) = (&asked.name, &asked.peer_url, &why.message);
            tracing::warn!(?server, ?url, %from, %why, "a server was refused");
        }
    }
    Ok(respond_to(asked.name, admitted.map(Json)))
}

/// `None` if the server is of a release that does not send them.
fn provider_keys(request: &Request) -> Option<Vec<String>> {
    let mut parameters = request.uri().query()?.split('&');
    let list = parameters.find_map(|one| one.strip_prefix(PROVIDER_KEYS))?;
    Some(list.split_terminator(',').map(str::to_owned).collect())
}

async fn admit(
    inner: &Inner,
    asked: &ServerRequest,
    keys: Option<&[String]>,
) -> Result<ServerResponse> {
    let (role, token) = inner.check_token(&asked.token, &asked.name).await?;
    if role != Role::Server {
        return Err(Refusal::forbidden(format!(
            "the token {token} has the role {role} and cannot join a server; create one with `euston token create --role server`"
        )));
    }
    if inner.authority.rotation().is_some() {
        return Err(Refusal::conflict(
            "a CA rotation is in progress; complete it with `euston certificate rotate-ca finish`, then join",
        ));
    }
    let peer_url = plan::peer_url(&asked.peer_url)?;
    if let Some(keys) = keys {
        inner.group.check_provider_keys(keys).await?;
    }
    let member_id = take_place(inner, &asked.name, &peer_url).await?;
    tracing::info!(server = %asked.name, %token, "a token was used");
    Ok(ServerResponse {
        ca: inner.authority.serving_ca_pem(),
        ca_key: inner.authority.key_pem(),
        ca_history: inner.authority.history(),
        cluster_id: inner.group.cluster_id(),
        member_id,
        members: inner.group.members().await?,
    })
}

/// Adds the server as a member. Repeating this before it has started returns the same ID.
async fn take_place(inner: &Inner, name: &str, peer_url: &str) -> Result<GroupId> {
    let _one_at_a_time = inner.places.lock().await;
    let members = inner.group.members().await?;
    match plan::place(name, peer_url, &members)? {
        MemberState::Waiting(id) => Ok(id),
        MemberState::New => match inner.group.add_learner(peer_url).await {
            Ok(member) => Ok(member.id),
            // It may have asked another server at the same moment.
            Err(GroupError::Refused(why)) => {
                let members = inner.group.members().await?;
                match plan::place(name, peer_url, &members)? {
                    MemberState::Waiting(id) => Ok(id),
                    MemberState::New => Err(Refusal::conflict(why)),
                }
            }
            Err(e) => Err(e.into()),
        },
    }
}
