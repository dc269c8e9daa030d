//! The routes behind `euston encryption`. The server that receives a request directs the others.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use axum::Json;
use axum::extract::State;
use axum::handler::Handler;
use axum::response::IntoResponse;
use euston_apiserver::encryption::{Encryption, WrappingKeyId};
use euston_apiserver::routes::{Access, Flow, Route, Routes};
use euston_machine::describe;
use euston_management::{RESTART_WAIT, api_error, failure, query, respond, until_connected};
use euston_tls::HttpsClient;
use http::{Method, StatusCode};
use raft_store::{Member, Store};
use tokio::sync::Mutex;

use super::keys::ProviderKeys;
use super::report::{PATH, Report, Server};

const KEYS_PATH: &str = "/euston/v1/encryption/local";
const SCRUB_PATH: &str = "/euston/v1/encryption/local/scrub";
const KEYS_TIMEOUT: Duration = Duration::from_secs(15);
const PEER_POLL: Duration = Duration::from_millis(50);
/// A little more than the store's own limit.
const SCRUB_TIMEOUT: Duration = Duration::from_secs(250);

pub(crate) struct Service {
    pub(crate) encryption: Encryption,
    pub(crate) provider_keys: ProviderKeys,
    pub(crate) store: Store,
    /// For other servers.
    pub(crate) peers: HttpsClient,
}

impl Service {
    pub(crate) fn routes(self) -> Routes {
        let running = Arc::new(Mutex::new(()));
        let migrate = |rotate: bool| {
            let running = running.clone();
            move |State(service): State<Arc<Self>>| async move {
                let Ok(running) = running.try_lock_owned() else {
                    return failure(StatusCode::CONFLICT, "a migration is already running");
                };
                // A task of its own continues if the client disconnects.
                let task = tokio::spawn(async move {
                    let _running = running;
                    let migrated = Box::pin(service.migrate(rotate)).await;
                    migrated.inspect_err(|e| {
                        tracing::warn!("encryption at rest: {}", describe::sentence(e))
                    })
                });
                match task.await.unwrap_or_else(|error| Err(error.into())) {
                    Ok(Ok(report)) => Json(report).into_response(),
                    Ok(Err(why)) => {
                        failure(StatusCode::CONFLICT, &format!("nothing was changed: {why}"))
                    }
                    Err(error) => respond::<()>(Err(error)),
                }
            }
        };
        let report = |State(service): State<Arc<Self>>| async move {
            respond(service.report(Duration::ZERO).await)
        };
        let keys = |State(service): State<Arc<Self>>| async move { respond(service.keys().await) };
        let scrub = |State(service): State<Arc<Self>>| async move {
            respond(service.store.scrub().await.map_err(anyhow::Error::from))
        };
        let route = |method, path: &str, action| {
            Route::new(method, path, action, Access::MasterCertificate).flow(Flow::Long)
        };
        let service = Arc::new(self);
        Routes::default()
            .mount(
                route(Method::GET, PATH, "encryption.status"),
                report.with_state(service.clone()),
            )
            .mount(
                route(Method::POST, &format!("{PATH}/enable"), "encryption.enable"),
                migrate(false).with_state(service.clone()),
            )
            .mount(
                route(Method::POST, &format!("{PATH}/rotate"), "encryption.rotate"),
                migrate(true).with_state(service.clone()),
            )
            .mount(
                route(Method::GET, KEYS_PATH, "encryption.local.status"),
                keys.with_state(service.clone()),
            )
            .mount(
                route(Method::POST, SCRUB_PATH, "encryption.local.scrub"),
                scrub.with_state(service),
            )
    }

    /// This server's wrapping keys, once it has applied all earlier writes.
    async fn keys(&self) -> anyhow::Result<Vec<WrappingKeyId>> {
        self.provider_keys.reload().await?;
        self.store.read_index().await.map_err(api_error)?;
        Ok(self.encryption.wrapping_keys())
    }

    /// Waits up to `wait` for servers that do not accept connections.
    async fn report(&self, wait: Duration) -> anyhow::Result<Report> {
        let status = self
            .encryption
            .status(&self.store)
            .await
            .map_err(api_error)?;
        let server = |member: Member| async move {
            let keys = match self.is_local(&member) {
                true => self.keys().await,
                false => {
                    self.remote(&member, Method::GET, KEYS_PATH, KEYS_TIMEOUT, wait)
                        .await
                }
            };
            Server {
                name: name(&member),
                error: keys.as_ref().err().map(describe::sentence),
                keys: keys.unwrap_or_default(),
            }
        };
        let servers = futures::future::join_all(self.store.members().into_iter().map(server)).await;
        Ok(Report { status, servers })
    }

    /// The inner error is a refusal.
    async fn migrate(&self, rotate: bool) -> anyhow::Result<Result<Report, String>> {
        let mut obstacles = self.report(RESTART_WAIT).await?.obstacles();
        if obstacles.is_empty() {
            obstacles = self.silent_peers().await;
        }
        if !obstacles.is_empty() {
            return Ok(Err(obstacles.join("; ")));
        }
        let migration = match rotate {
            true => self.encryption.rotate(&self.store).await.map(Some),
            false => self.encryption.enable(&self.store).await,
        };
        let migration = match migration {
            Err(refusal) if refusal.code < 500 => return Ok(Err(refusal.message)),
            migration => migration.map_err(api_error)?,
        };
        if let Some(migration) = migration {
            let steps = async move {
                let revision = migration.rewrite().await.map_err(api_error)?;
                // Lets every server catch up first. One that a compaction overtakes ends its clients' watches.
                self.report(RESTART_WAIT).await?;
                migration.compact(revision).await.map_err(api_error)?;
                self.scrub_all().await?;
                migration.complete().await.map_err(api_error)
            };
            steps
                .await
                .context("the migration is incomplete; `euston encryption enable` resumes it")?;
        }
        self.report(RESTART_WAIT).await.map(Ok)
    }

    /// Waits until every member has reported its version to the store, which a migration checks. That takes a moment
    /// after this server has started. Returns an obstacle for each one that has not.
    async fn silent_peers(&self) -> Vec<String> {
        let deadline = Instant::now() + RESTART_WAIT;
        loop {
            let (statuses, mut silent) = (self.store.member_statuses(), self.store.members());
            silent.retain(|m| !statuses.iter().any(|s| s.id == m.id && s.version.is_some()));
            if silent.is_empty() || Instant::now() >= deadline {
                let obstacle = |member: &Member| {
                    let urls = member.peer_urls.join(", ");
                    format!("server {} does not respond at {urls}", name(member))
                };
                return silent.iter().map(obstacle).collect();
            }
            tokio::time::sleep(PEER_POLL).await;
        }
    }

    /// One member at a time, so that a majority keeps serving.
    async fn scrub_all(&self) -> anyhow::Result<()> {
        for member in self.store.members() {
            let scrubbed = match self.is_local(&member) {
                true => self.store.scrub().await.map_err(anyhow::Error::from),
                false => {
                    self.remote(
                        &member,
                        Method::POST,
                        SCRUB_PATH,
                        SCRUB_TIMEOUT,
                        RESTART_WAIT,
                    )
                    .await
                }
            };
            scrubbed
                .with_context(|| format!("server {} cannot rewrite its files", name(&member)))?;
        }
        Ok(())
    }

    fn is_local(&self, member: &Member) -> bool {
        member.id == self.store.status().member_id
    }

    async fn remote<T: serde::de::DeserializeOwned>(
        &self,
        member: &Member,
        method: Method,
        path: &str,
        limit: Duration,
        wait: Duration,
    ) -> anyhow::Result<T> {
        let url = member.client_urls.first();
        let send = || query(&self.peers, method.clone(), url.cloned(), path, limit);
        let response = until_connected(Instant::now() + wait, send).await?;
        response.context("it runs a version without encryption at rest; upgrade it")
    }
}

fn name(member: &Member) -> String {
    match member.name.is_empty() {
        true => format!("{:x}", member.id),
        false => member.name.clone(),
    }
}
