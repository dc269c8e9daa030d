//! Administrators' routes for managing the group of servers. The group itself rejects changes that
//! would cost its quorum, and its message is passed on.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Request, State};

use super::{Inner, from, only_masters, peer, read};
use crate::group::{GroupId, Member};
use crate::plan;
use crate::refusal::Result;
use crate::wire::{AlarmList, MemberList, ReplaceRequest};

pub(super) async fn list(
    State(inner): State<Arc<Inner>>,
    request: Request,
) -> Result<Json<MemberList>> {
    only_masters(&request)?;
    current(&inner).await
}

pub(super) async fn remove(
    State(inner): State<Arc<Inner>>,
    Path(which): Path<String>,
    request: Request,
) -> Result<Json<MemberList>> {
    let id = meant(&inner, &which, asked_by(&request)?, "remove")
        .await?
        .id;
    inner.group.remove(id).await?;
    current(&inner).await
}

pub(super) async fn promote(
    State(inner): State<Arc<Inner>>,
    Path(which): Path<String>,
    request: Request,
) -> Result<Json<MemberList>> {
    let member = meant(&inner, &which, asked_by(&request)?, "promote").await?;
    // Promoting is idempotent.
    if member.learner {
        inner.group.promote(member.id).await?;
    }
    current(&inner).await
}

pub(super) async fn lead(
    State(inner): State<Arc<Inner>>,
    Path(which): Path<String>,
    request: Request,
) -> Result<Json<MemberList>> {
    let id = meant(&inner, &which, asked_by(&request)?, "lead").await?.id;
    if inner.group.leader() != Some(id) {
        inner.group.move_leader(id).await?;
    }
    current(&inner).await
}

/// Returns the new member, whose machine then joins with its peer URL.
pub(super) async fn replace(
    State(inner): State<Arc<Inner>>,
    Path(which): Path<String>,
    request: Request,
) -> Result<Json<Member>> {
    let id: GroupId = meant(&inner, &which, asked_by(&request)?, "replace")
        .await?
        .id;
    let wanted: ReplaceRequest = read(request).await?;
    let peer_url = plan::peer_url(&wanted.peer_url)?;
    let _one_at_a_time = inner.places.lock().await;
    Ok(Json(inner.group.replace(id, &peer_url).await?))
}

pub(super) async fn alarms(
    State(inner): State<Arc<Inner>>,
    request: Request,
) -> Result<Json<AlarmList>> {
    only_masters(&request)?;
    Ok(Json(inner.group.alarms().await?))
}

pub(super) async fn disarm(
    State(inner): State<Arc<Inner>>,
    request: Request,
) -> Result<Json<AlarmList>> {
    let Administrator { user, from } = asked_by(&request)?;
    tracing::info!(%user, %from, "clearing the store's alarms");
    inner.group.disarm().await?;
    Ok(Json(inner.group.alarms().await?))
}

async fn current(inner: &Inner) -> Result<Json<MemberList>> {
    let mut list = inner.group.overview().await?;
    list.members.sort_by_key(|m| m.id);
    Ok(Json(list))
}

/// An administrator.
struct Administrator {
    user: String,
    from: String,
}

fn asked_by(request: &Request) -> Result<Administrator> {
    only_masters(request)?;
    Ok(Administrator {
        user: peer(request)?.common_name.clone(),
        from: from(request),
    })
}

/// Finds the member that an administrator's request names, and logs the request.
async fn meant(inner: &Inner, which: &str, by: Administrator, what: &str) -> Result<Member> {
    let members = inner.group.members().await?;
    let member = plan::find(which, &members)?.clone();
    let Administrator { user, from } = by;
    tracing::info!(%what, id = %member.id, name = %member.name, %user, %from, "a membership change was requested");
    Ok(member)
}
