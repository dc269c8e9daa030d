//! `euston db delete` and `euston db undelete`.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use euston_data::Name;
use euston_data::names::{DATABASES, GROUP, VERSION};
use euston_database_service::history::protocol::Deleted;
use euston_kinds::data::{Database, FINALIZER};
use http::header::WARNING;
use http::{Method, StatusCode};
use kube::client::Body;
use serde_json::json;

use super::history::{self, OLD_SERVER};
use super::session::{Session, TIMEOUT, request, target_flags};
use crate::common::output::{self, Format};
use crate::common::streaming;

const POLL: Duration = Duration::from_millis(200);

#[derive(Args, Debug, Clone)]
pub(super) struct DeleteArgs {
    /// The database, or APP for APP.default
    name: String,
    /// Erase it at once with its history, and all deleted ones of that name
    #[arg(long)]
    purge: bool,
    /// Erase only this deleted one, from `euston db list --deleted`
    #[arg(long, requires = "purge", value_parser = parse_id)]
    id: Option<String>,
}

#[derive(Args, Debug, Clone)]
pub(super) struct UndeleteArgs {
    /// The database, or APP for APP.default
    name: String,
    /// Which one of that name, from `euston db list --deleted` [default: the last deleted]
    #[arg(long, value_parser = parse_id)]
    id: Option<String>,
    /// Recover it under another name
    #[arg(long = "as", value_name = "NEW")]
    target: Option<String>,
    /// Delete the content that a new database of that name has; it can be recovered in turn unless its history is off
    #[arg(long)]
    replace: bool,
}

fn parse_id(text: &str) -> Result<String, &'static str> {
    let id =
        u64::from_str_radix(text, 16).map_err(|_| "expected an ID from `euston db list --deleted`");
    id.map(|id| format!("{id:016x}"))
}

fn id_parameter(id: Option<&str>) -> String {
    id.map(|id| format!("id={id}")).unwrap_or_default()
}

fn not_found(name: &Name) -> String {
    format!("{DATABASES}.{GROUP} {:?} not found", name.name())
}

impl DeleteArgs {
    pub(super) async fn run(self, session: &Session) -> anyhow::Result<()> {
        let name = match self.purge {
            true => session.resolve_deleted(&self.name).await?,
            false => session.resolve(&self.name).await?,
        };
        let kept = match self.purge {
            true => self.purge(session, &name).await.map(|()| None),
            false => session.remove(&name).await,
        };
        let kept = kept.with_context(|| format!("cannot delete the database {name}"))?;
        let (namespace, name, until) = (
            name.namespace(),
            name.name(),
            kept.map(|one| one.expires_at),
        );
        if session.format == Format::Json {
            return output::json(
                &json!({"namespace": namespace, "name": name, "deleted": true, "keptUntil": until}),
            );
        }
        let flags = target_flags(namespace, session.context.as_deref());
        let undo = until
            .map(|until| format!("To undo, until {until:.0}: euston db undelete {flags} {name}\n"));
        output::text(&format!(
            "{} {name}\n{}",
            if self.purge { "Erased" } else { "Deleted" },
            undo.unwrap_or_default()
        ))
    }

    async fn purge(&self, session: &Session, name: &Name) -> anyhow::Result<()> {
        // Another finalizer must not delay the erasure.
        let has_content = |object: &Database| {
            object
                .metadata
                .finalizers
                .iter()
                .flatten()
                .any(|one| one == FINALIZER)
        };
        let existed = self.id.is_none() && session.delete_object(name, has_content).await?;
        let operation = format!("deleted?{}", id_parameter(self.id.as_deref()));
        let erased: Option<usize> =
            history::change(&session.client, Method::DELETE, name, &operation).await?;
        ensure!(existed || erased > Some(0), not_found(name));
        Ok(())
    }
}

impl UndeleteArgs {
    pub(super) async fn run(self, session: &Session) -> anyhow::Result<()> {
        let name = session.resolve_deleted(&self.name).await?;
        let target = match &self.target {
            Some(text) => session.resolve(text).await?,
            None => name.clone(),
        };
        let found = session
            .recover(&name, self.id.as_deref(), &target, self.replace)
            .await;
        let found = found.with_context(|| format!("cannot recover the database {name}"))?;
        if found.earlier_namespace {
            eprintln!(
                "warning: it is from an earlier namespace of this name; the users of the present one can now read it"
            );
        }
        match session.format {
            Format::Json => output::json(&json!({
                "namespace": found.namespace, "name": target.name(), "source": found.name, "deletedAt": found.deleted_at, "bytes": found.bytes,
            })),
            Format::Text => output::text(&format!(
                "Recovered {} as it was at {:.0}: {}\n",
                target.name(),
                found.deleted_at,
                output::size(found.bytes)
            )),
        }
    }
}

impl Session {
    /// The deleted databases of a name, the newest first.
    async fn kept(&self, name: &str) -> anyhow::Result<Vec<Deleted>> {
        let mut all = history::overview(&self.client, Some(&self.namespace))
            .await?
            .deleted;
        all.retain(|one| one.name == name);
        Ok(all)
    }

    /// As [`Session::resolve`], where a deleted database may have exactly that name too.
    async fn resolve_deleted(&self, text: &str) -> anyhow::Result<Name> {
        match text.contains('.') || !self.kept(text).await?.is_empty() {
            true => Ok(Name::new(&self.namespace, text)?),
            false => self.resolve(text).await,
        }
    }

    /// Deletes a database, and returns what is kept of it, if the user may list that.
    pub(super) async fn remove(&self, name: &Name) -> anyhow::Result<Option<Deleted>> {
        let before = history::overview(&self.client, Some(&self.namespace))
            .await
            .unwrap_or_default();
        ensure!(self.delete_object(name, |_| true).await?, not_found(name));
        let Ok(all) = self.kept(name.name()).await else {
            return Ok(None);
        };
        let kept = all
            .into_iter()
            .find(|one| before.deleted.iter().all(|earlier| earlier.id != one.id));
        if kept.is_none() {
            let why = before
                .disabled
                .as_deref()
                .unwrap_or("it was empty, its history was off, or a server lacks the space");
            output::warnings(&[format!("nothing of it is kept: {why}")]);
        }
        Ok(kept)
    }

    pub(super) async fn recover(
        &self,
        name: &Name,
        id: Option<&str>,
        target: &Name,
        replace: bool,
    ) -> anyhow::Result<Deleted> {
        let operation = format!(
            "undelete?as={}&replace={replace}&{}",
            target.name(),
            id_parameter(id)
        );
        history::change(&self.client, Method::POST, name, &operation)
            .await?
            .context(OLD_SERVER)
    }

    /// Prints the server's warnings, and waits while the object exists and `is_pending`. False if there was none.
    async fn delete_object(
        &self,
        name: &Name,
        is_pending: fn(&Database) -> bool,
    ) -> anyhow::Result<bool> {
        let path = format!(
            "/apis/{GROUP}/{VERSION}/namespaces/{}/{DATABASES}/{}",
            name.namespace(),
            name.name()
        );
        let deletion = http::Request::delete(path).body(Body::empty())?;
        let (head, body) = request(self.client.send(deletion)).await?.into_parts();
        match head.status {
            StatusCode::NOT_FOUND => return Ok(false),
            status if !status.is_success() => bail!(streaming::error_message(status, body).await),
            _ => {}
        }
        let warnings = head.headers.get_all(WARNING).iter().filter_map(|value| {
            serde_json::from_str(value.to_str().ok()?.strip_prefix("299 - ")?).ok()
        });
        output::warnings(&Vec::<String>::from_iter(warnings));
        let object: serde_json::Value =
            serde_json::from_slice(&request(body.collect_bytes()).await?)?;
        let (api, deadline) = (self.api(), tokio::time::Instant::now() + TIMEOUT);
        // A running pod may create a new database of this name at once.
        let is_left = |now: Database| {
            now.metadata.uid.as_deref() == object["metadata"]["uid"].as_str() && is_pending(&now)
        };
        while request(api.get_opt(name.name()))
            .await?
            .is_some_and(is_left)
        {
            ensure!(
                tokio::time::Instant::now() < deadline,
                "it is marked for deletion, which has not finished after {TIMEOUT:?}"
            );
            tokio::time::sleep(POLL).await;
        }
        Ok(true)
    }
}
