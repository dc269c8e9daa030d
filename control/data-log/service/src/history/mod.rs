//! The routes that restore, recover and erase databases.

pub mod protocol;

use std::sync::LazyLock;
use std::time::SystemTime;

use anyhow::{Context, bail, ensure};
use axum::extract::{Query, State};
use axum::handler::Handler;
use axum::response::Response;
use euston_access::Action;
use euston_api::time::whole_seconds;
use euston_apiserver::ApiServer;
use euston_apiserver::routes::{Access, Caller, Flow, Right, Route, Routes};
use euston_client::{Api, errors};
use euston_data::names::{DATA, DATABASES as RESOURCE, GROUP};
use euston_data::{Error, Name};
use euston_data_log::{DeletedSummary, Service};
use euston_kinds::data::Database;
use euston_management::{api_failure, failure, respond, stream_reply};
use euston_shares::{Permit, Pool, Tenant};
use http::{Method, StatusCode};
use jiff::{SignedDuration, Timestamp};
use kube::api::{Patch, PatchParams, PostParams};
use serde::Deserialize;

use crate::catalog::{api_client, call, decode, namespace_uid};
use crate::protocol::DATABASES;
use protocol::{Deleted, History, OVERVIEW, Overview, Restored};

/// Long operations at a time on one server. A restore keeps the files of a history open.
static OPERATIONS: LazyLock<Pool> = LazyLock::new(|| Pool::new(16));

#[derive(Clone)]
struct Histories {
    api: ApiServer,
    service: Service,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct RestoreOptions {
    to: Option<Timestamp>,
    /// Instead of `to`, by the servers' clocks.
    ago: Option<SignedDuration>,
    #[serde(rename = "as")]
    target: Option<String>,
    #[serde(default)]
    dry_run: bool,
    #[serde(default)]
    allow_uncertain: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UndeleteOptions {
    id: Option<String>,
    #[serde(rename = "as")]
    target: Option<String>,
    #[serde(default)]
    replace: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PurgeOptions {
    id: Option<String>,
}

fn on_object(verb: &'static str) -> Right {
    Right::new(verb, GROUP, RESOURCE)
}

fn on_content(verb: &'static str) -> Right {
    on_object(verb).subresource(DATA)
}

pub fn routes(api: &ApiServer, service: Service) -> Routes {
    let state = Histories {
        api: api.clone(),
        service,
    };
    let list = |path: String| {
        Route::new(
            Method::GET,
            path,
            "database.history",
            Access::Right(on_object("list")),
        )
    };
    let change = |method, part, action, right| {
        let path = format!("{DATABASES}/{{namespace}}/{{name}}/{part}");
        let route = Route::new(method, path, action, Access::Right(right));
        route.flow(Flow::Long).audit_query(&[
            "to",
            "ago",
            "as",
            "dryRun",
            "allowUncertain",
            "id",
            "replace",
        ])
    };
    Routes::default()
        .mount(
            list(OVERVIEW.to_owned()),
            overview.with_state(state.clone()),
        )
        .mount(
            list(format!("{OVERVIEW}/{{namespace}}")),
            overview.with_state(state.clone()),
        )
        .mount(
            change(
                Method::POST,
                "restore-point",
                "database.restore-point",
                on_content("create"),
            )
            .flow(Flow::Short),
            restore_point.with_state(state.clone()),
        )
        .mount(
            change(
                Method::POST,
                "restore",
                "database.restore",
                on_content("update"),
            ),
            restore.with_state(state.clone()),
        )
        .mount(
            change(
                Method::POST,
                "undelete",
                "database.undelete",
                on_content("update"),
            ),
            undelete.with_state(state.clone()),
        )
        .mount(
            change(
                Method::DELETE,
                "deleted",
                "database.purge",
                on_object("delete"),
            ),
            purge.with_state(state),
        )
}

fn timestamp(time: SystemTime) -> Timestamp {
    time.try_into().unwrap_or(Timestamp::MAX)
}

fn uncertainty((first, last): (SystemTime, SystemTime)) -> String {
    let (first, last) = (timestamp(first), timestamp(last));
    let span = SignedDuration::from_secs(last.duration_since(first).as_secs().max(1));
    format!(
        "a server's clock was wrong or was changed, so that time is uncertain by {span:#}: its content is now dated between {first} and {last}"
    )
}

/// Why the point before a requested time is too far from it to be used unless it is named.
fn large_gap(
    requested: Timestamp,
    [before, after]: [Timestamp; 2],
    now: Timestamp,
    skips_mark: bool,
) -> Option<String> {
    let tolerance = (now.duration_since(requested) / 2).max(SignedDuration::from_secs(1));
    let why = match skips_mark {
        true => "may take back another migration or restore",
        false if requested.duration_since(before) > tolerance => "is much earlier",
        false => return None,
    };
    Some(format!(
        "the last point before {requested} {why}: restore to {before} or to {after}"
    ))
}

fn is_of_earlier_namespace(api: &ApiServer, one: &DeletedSummary) -> bool {
    namespace_uid(api, one.name.namespace()).as_ref() != Some(&one.origin.namespace_uid)
}

fn describe(api: &ApiServer, one: &DeletedSummary) -> Deleted {
    Deleted {
        namespace: one.name.namespace().to_owned(),
        name: one.name.name().to_owned(),
        id: format!("{:016x}", one.id),
        kind: one.kind,
        bytes: one.size,
        deleted_at: timestamp(one.deleted_at),
        expires_at: timestamp(one.expires_at),
        earlier_namespace: is_of_earlier_namespace(api, one),
    }
}

fn named(caller: &Caller, name: &str) -> Result<Name, Box<Response>> {
    Name::new(caller.namespace(), name)
        .map_err(|error| failure(StatusCode::BAD_REQUEST, &error.to_string()).into())
}

/// The request's database, and the one that it writes to.
fn begin(caller: &Caller, target: Option<&str>) -> Result<(Name, Name, Permit), Box<Response>> {
    let (name, target) = (
        named(caller, caller.name())?,
        named(caller, target.unwrap_or(caller.name()))?,
    );
    if target != name {
        for (right, of) in [
            (on_content("get"), &name),
            (on_object("create"), &target),
            (on_content("update"), &target),
        ] {
            caller
                .require(right, of.namespace(), of.name())
                .map_err(api_failure)?;
        }
    }
    let permit = OPERATIONS.try_acquire(&Tenant::application(name.namespace(), name.name()), 1);
    let busy = || {
        failure(
            StatusCode::TOO_MANY_REQUESTS,
            "this server has too many database operations in progress",
        )
    };
    Ok((name, target, permit.ok_or_else(busy)?))
}

impl Histories {
    /// A namespace's name can pass to another team, so what an earlier one left is only for a cluster administrator.
    async fn deleted(&self, caller: &Caller) -> Result<Vec<DeletedSummary>, Error> {
        let everything = Action {
            verb: "*",
            group: "*",
            resource: "*",
            ..Action::default()
        };
        let mut all = self
            .service
            .deleted(Some(caller.namespace()).filter(|name| !name.is_empty()))
            .await?;
        if !self.api.allows(caller.user(), everything) {
            all.retain(|one| !is_of_earlier_namespace(&self.api, one));
        }
        Ok(all)
    }

    /// Those with the request's name.
    async fn selected(
        &self,
        caller: &Caller,
        id: Option<&str>,
    ) -> Result<Vec<DeletedSummary>, Error> {
        let mut all = self.deleted(caller).await?;
        all.retain(|one| {
            one.name.name() == caller.name()
                && id.is_none_or(|id| describe(&self.api, one).id == id)
        });
        Ok(all)
    }

    fn objects(&self, name: &Name) -> Api<Database> {
        Api::namespaced(api_client(&self.api), name.namespace())
    }

    async fn has_object(&self, name: &Name) -> anyhow::Result<bool> {
        let object = call(self.objects(name).get_opt(name.name())).await?;
        ensure!(
            object
                .as_ref()
                .is_none_or(|one| one.metadata.deletion_timestamp.is_none()),
            "the database {name} is being deleted"
        );
        Ok(object.is_some())
    }

    async fn restore(
        &self,
        caller: &Caller,
        name: &Name,
        target: &Name,
        options: &RestoreOptions,
    ) -> anyhow::Result<Restored> {
        let now = timestamp(self.service.now().await?);
        let requested = match (options.to, options.ago) {
            (Some(to), None) => to,
            // Every whole second has a point.
            (None, Some(ago)) => whole_seconds(now.checked_sub(ago).unwrap_or_default()).0,
            _ => bail!("the request needs either `to` or `ago`"),
        };
        self.has_object(target).await?;
        if options.target.is_some() {
            ensure!(
                self.service
                    .get(target)
                    .await?
                    .is_none_or(|found| found.size == 0),
                "the database {target} exists; choose another name"
            );
        }
        let to = requested.max(Timestamp::UNIX_EPOCH).into();
        let restored = async {
            if !options.dry_run
                && options.target.is_none()
                && let Some(found) = Box::pin(self.service.restore(name, to, None)).await?
            {
                let doubt = found
                    .uncertain
                    .filter(|_| !options.allow_uncertain)
                    .map(uncertainty);
                let around = found.next.map(|next| [found.time, next].map(timestamp));
                if let Some(why) =
                    doubt.or_else(|| large_gap(requested, around?, now, found.skips_mark))
                {
                    return Err(Error::Invalid(format!("{why}; nothing was changed")));
                }
            }
            self.service
                .restore(name, to, (!options.dry_run).then_some(target))
                .await
        };
        let why = match Box::pin(restored).await {
            Ok(Some(done)) => {
                return Ok(Restored {
                    requested,
                    time: timestamp(done.time),
                    next: done.next.map(timestamp),
                    bytes: done.size,
                    undo: done.undo.map(timestamp),
                    uncertainty: done.uncertain.map(uncertainty),
                    now: (options.to.is_some() || !done.is_measured).then_some(now),
                });
            }
            Ok(None) => match self
                .service
                .histories(Some(name.namespace()))
                .await?
                .iter()
                .find(|one| one.name == *name)
            {
                Some(history) => format!("its history begins at {}", timestamp(history.since)),
                None => "it has no history yet".to_owned(),
            },
            Err(Error::NotFound(why)) => why,
            Err(Error::Unknown(why)) => {
                bail!("the restore may or may not have taken effect: {why}")
            }
            Err(error) => return Err(error.into()),
        };
        ensure!(
            self.selected(caller, None).await?.is_empty(),
            "{why}; a deleted database of that name must first be recovered with `euston db undelete`"
        );
        bail!(why)
    }

    /// A running application creates its database again with the default retention, which would shorten the recovered history.
    async fn restore_settings(&self, name: &Name, settings: Database) -> Result<(), Error> {
        let (api, mut missing) = (
            self.objects(name),
            settings.metadata.annotations.unwrap_or_default(),
        );
        let present = call(api.get(name.name()))
            .await?
            .metadata
            .annotations
            .unwrap_or_default();
        missing.retain(|key, _| !present.contains_key(key));
        if !missing.is_empty() {
            let patch = Patch::Merge(serde_json::json!({"metadata": {"annotations": missing}}));
            call(api.patch(name.name(), &PatchParams::default(), &patch)).await?;
        }
        Ok(())
    }

    async fn undelete(
        &self,
        caller: &Caller,
        target: &Name,
        options: &UndeleteOptions,
    ) -> anyhow::Result<Deleted> {
        self.service.check_history().await?;
        let has_object = self.has_object(target).await?;
        let found = self
            .selected(caller, options.id.as_deref())
            .await?
            .into_iter()
            .find(|one| one.is_recoverable);
        if found.is_none()
            && let Some(last) = self.service.evictions().await?.iter().rfind(|one| {
                (one.name.namespace(), one.name.name()) == (caller.namespace(), caller.name())
            })
        {
            bail!(
                "no such deleted database is kept: one was erased early at {}, because a server was short of space; use a backup",
                timestamp(last.at)
            );
        }
        let found = found.context("no such deleted database is kept; see `euston db list --deleted`. Only a cluster administrator can recover one from an earlier namespace of this name")?;
        let settings = decode(&found.origin.settings).unwrap_or_default();
        if has_object {
            self.restore_settings(target, settings).await?;
        } else {
            self.service.check_quota(&found, target).await?;
            let mut object = Database::new(target, found.kind);
            (object.spec, object.metadata.annotations) = (
                settings.spec.or(object.spec.take()),
                settings.metadata.annotations,
            );
            let created = call(async {
                match self
                    .objects(target)
                    .create(&PostParams::default(), &object)
                    .await
                {
                    Err(error) if errors::is_already_exists(&error) => Ok(()),
                    created => created.map(drop),
                }
            });
            match created.await {
                Err(Error::NotFound(_)) => bail!(
                    "its namespace does not exist; run `kubectl create namespace {}`",
                    target.namespace()
                ),
                created => created?,
            }
        }
        Box::pin(self.service.undelete(&found, target, options.replace)).await?;
        tracing::info!(database = %target, "recovered a deleted database");
        Ok(describe(&self.api, &found))
    }
}

async fn overview(State(state): State<Histories>, caller: Caller) -> Response {
    let overview = async {
        let disabled = match state.service.check_history().await {
            Err(Error::Disabled(why)) => Some(why),
            checked => checked.map(|()| None)?,
        };
        let histories = state
            .service
            .histories(Some(caller.namespace()).filter(|name| !name.is_empty()))
            .await?;
        let deleted = state.deleted(&caller).await?;
        let histories = histories.into_iter().map(|one| History {
            namespace: one.name.namespace().to_owned(),
            name: one.name.name().to_owned(),
            since: timestamp(one.since),
            exact_since: Some(timestamp(one.exact_since)),
            bytes: one.bytes,
        });
        Ok(Overview {
            now: timestamp(state.service.now().await?),
            disabled,
            histories: histories.collect(),
            deleted: deleted
                .iter()
                .filter(|one| one.is_recoverable)
                .map(|one| describe(&state.api, one))
                .collect(),
        })
    };
    respond(Box::pin(overview).await)
}

async fn restore_point(
    State(state): State<Histories>,
    caller: Caller,
) -> Result<Response, Response> {
    let name = named(&caller, caller.name()).map_err(|refusal| *refusal)?;
    let point = Box::pin(state.service.restore_point(&name)).await;
    Ok(respond(
        point.map(|point| point.map(timestamp)).map_err(Into::into),
    ))
}

async fn restore(
    State(state): State<Histories>,
    caller: Caller,
    Query(options): Query<RestoreOptions>,
) -> Result<Response, Response> {
    let (name, target, permit) =
        begin(&caller, options.target.as_deref()).map_err(|refusal| *refusal)?;
    Ok(stream_reply(
        caller.clone(),
        Box::pin(async move {
            let _permit = permit;
            let done = state.restore(&caller, &name, &target, &options).await?;
            if !options.dry_run {
                tracing::info!(database = %target, to = %done.time, undo = ?done.undo, "restored a database");
            }
            Ok(done)
        }),
    ))
}

async fn undelete(
    State(state): State<Histories>,
    caller: Caller,
    Query(options): Query<UndeleteOptions>,
) -> Result<Response, Response> {
    let (_, target, permit) =
        begin(&caller, options.target.as_deref()).map_err(|refusal| *refusal)?;
    caller
        .require(on_object("create"), target.namespace(), target.name())
        .map_err(api_failure)?;
    Ok(stream_reply(
        caller.clone(),
        Box::pin(async move {
            let _permit = permit;
            state.undelete(&caller, &target, &options).await
        }),
    ))
}

/// Replies with the number of erased databases.
async fn purge(
    State(state): State<Histories>,
    caller: Caller,
    Query(options): Query<PurgeOptions>,
) -> Result<Response, Response> {
    let (name, _, permit) = begin(&caller, None).map_err(|refusal| *refusal)?;
    Ok(stream_reply(
        caller.clone(),
        Box::pin(async move {
            let _permit = permit;
            let all = state.selected(&caller, options.id.as_deref()).await?;
            for one in &all {
                state.service.purge(one).await?;
                tracing::info!(database = %name, "erased a deleted database");
            }
            Ok(all.len())
        }),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_point_must_be_named_if_it_takes_back_half_as_much_again() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let is_refused =
            |(before, now)| large_gap(at(100), [at(before), at(101)], at(now), false).is_some();
        assert_eq!(
            [(99, 101), (50, 200), (49, 200)].map(is_refused),
            [false, false, true]
        );
    }
}
