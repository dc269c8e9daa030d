//! The routes and the metrics. Nothing runs between requests and scrapes.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{Query, State};
use axum::handler::Handler;
use axum::response::{IntoResponse, Response};
use euston_access::Action;
use euston_apiserver::routes::{Access, Caller, Flow, Right, Route, Routes};
use euston_backup::ScheduleStatus;
use euston_management::{api_failure, failure};
use futures::future::BoxFuture;
use http::{Method, StatusCode};
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use crate::facts::LOCAL_PATH;
use crate::local::Sources;
use crate::objects::{self, Object, Objects};
use crate::report::{PATH, SERVERS_PATH};
use crate::rules::{self, Facts, Scope, Survey};
use crate::{candidates, certificates, metrics};

/// A team's request reuses a survey for this multiple of its duration, so that teams cannot keep a server busy.
const REUSE_FACTOR: u32 = 10;
const REUSE_MAX: Duration = Duration::from_secs(2);
/// A scrape starts a survey if the last is older, and the next scrape gets the result.
const SCRAPE_REUSE: Duration = Duration::from_secs(5);
/// An older survey is not exported.
const SCRAPE_AGE_MAX: Duration = Duration::from_secs(600);

const LIST_COMPONENTS: Right = Right::new("list", "", rules::COMPONENTS);

/// The health of the cluster, as this server determines it. Clones share it.
#[derive(Clone)]
pub struct Health(Arc<Inner>);

struct Inner {
    sources: Sources,
    certificates: Mutex<certificates::Cache>,
    /// Held during a survey. Requests that wait for it share the next one.
    turn: Arc<tokio::sync::Mutex<()>>,
    last: Mutex<Option<Finished>>,
    /// When the last readiness check began, and its result.
    readiness: tokio::sync::Mutex<Option<(Instant, String)>>,
}

#[derive(Clone)]
struct Finished {
    began: Instant,
    ended: Instant,
    survey: Arc<Survey>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Params {
    namespace: Option<String>,
    application: Option<String>,
    can_stop: Option<String>,
}

impl Health {
    /// Also adds its series to the API server's metrics.
    pub fn new(sources: Sources) -> Self {
        let inner = Arc::new(Inner {
            sources,
            certificates: Mutex::default(),
            turn: Arc::default(),
            last: Mutex::default(),
            readiness: tokio::sync::Mutex::default(),
        });
        // It holds the API server, so a strong reference would be a cycle.
        let weak = Arc::downgrade(&inner);
        let scrape = move || {
            weak.upgrade()
                .and_then(|inner| Self(inner).scrape())
                .unwrap_or_default()
        };
        inner.sources.api.add_metrics(scrape);
        Self(inner)
    }

    /// Includes this server's backup schedule.
    pub fn follow_backups(&self, status: impl Fn() -> ScheduleStatus + Send + Sync + 'static) {
        self.0.sources.backups.get_or_init(|| Box::new(status));
    }

    pub fn routes(&self) -> Routes {
        let route =
            |path, action, access| Route::new(Method::GET, path, action, access).flow(Flow::Long);
        Routes::default()
            .mount(
                route(PATH, "status.read", Access::Authenticated).routine(),
                status.with_state(self.clone()),
            )
            .mount(
                route(
                    SERVERS_PATH,
                    "status.servers",
                    Access::Right(LIST_COMPONENTS),
                )
                .routine(),
                servers.with_state(self.clone()),
            )
            .mount(
                route(LOCAL_PATH, "status.local", Access::MasterCertificate).routine(),
                local.with_state(self.clone()),
            )
            .mount(
                route("/readyz/replication", "status.ready", Access::Authenticated).routine(),
                ready.with_state(self.clone()),
            )
    }

    fn scrape(self) -> Option<String> {
        let last = self.0.last.lock().clone();
        if last
            .as_ref()
            .is_none_or(|last| last.ended.elapsed() > SCRAPE_REUSE)
            && self.0.turn.try_lock().is_ok()
        {
            tokio::spawn(self.shared_survey(false));
        }
        let last = last.filter(|last| last.ended.elapsed() < SCRAPE_AGE_MAX)?;
        Some(metrics::encode(&last.survey))
    }

    /// A survey that begins after this call, or with `may_reuse` a recent one.
    async fn shared_survey(self, may_reuse: bool) -> Option<Arc<Survey>> {
        let asked = Instant::now();
        let turn = self.0.turn.clone().lock_owned().await;
        let last = self.0.last.lock().clone();
        if let Some(Finished {
            began,
            ended,
            survey,
        }) = last
            && (began >= asked
                || may_reuse && asked < ended + REUSE_MAX.min((ended - began) * REUSE_FACTOR))
        {
            return Some(survey);
        }
        // A task, so that clients that leave cannot start many surveys at once.
        let task = tokio::spawn(async move {
            let (_turn, began) = (turn, Instant::now());
            let survey = self.survey(None).await?;
            *self.0.last.lock() = Some(Finished {
                began,
                ended: Instant::now(),
                survey: survey.clone(),
            });
            Some(survey)
        });
        task.await.ok()?
    }

    /// `None` if the runtime is shutting down.
    fn survey(&self, stop: Option<String>) -> BoxFuture<'_, Option<Arc<Survey>>> {
        Box::pin(async move {
            let sources = &self.0.sources;
            let nodes = async {
                let api = sources.api.clone();
                let objects = spawn_blocking(move || objects::list(&api, "", "nodes"))
                    .await
                    .ok()?;
                Some(sources.nodes(objects).await)
            };
            let servers = async {
                let servers = match &stop {
                    Some(name) => sources.servers_before_stop(name).await,
                    None => sources.servers(true).await,
                };
                // After this server's linearizable read, so that the objects are current if it succeeded.
                let inner = self.0.clone();
                let read = move || {
                    let api = &inner.sources.api;
                    let objects = Objects::read(api, &mut inner.certificates.lock());
                    (objects, candidates::read(api))
                };
                (servers, spawn_blocking(read).await.ok())
            };
            let (nodes, servers) = (Box::pin(nodes), Box::pin(servers));
            let (nodes, (servers, objects)) = match stop.is_some() {
                // A slow node must not make the facts about the quorum old.
                true => (nodes.await, servers.await),
                false => tokio::join!(nodes, servers),
            };
            let (objects, candidates) = objects?;
            let facts = Facts {
                servers,
                nodes: nodes?,

                objects,
                candidates,
                now: euston_clock::now(),
            };
            spawn_blocking(move || Arc::new(rules::survey(&facts, stop.as_deref())))
                .await
                .ok()
        })
    }
}

async fn status(
    State(health): State<Health>,
    caller: Caller,
    Query(params): Query<Params>,
) -> Response {
    let api = &health.0.sources.api;
    let may_list = |group: &str, resource: &str, namespace: &str| {
        api.allows(
            caller.user(),
            Action {
                verb: "list",
                group,
                resource,
                namespace,
                ..Action::default()
            },
        )
    };
    let is_operator = may_list("", rules::COMPONENTS, "");
    let exists = |is_wanted: &dyn Fn(&str) -> bool| {
        let all: Vec<Object> = objects::list(api, "", "namespaces");
        all.iter().any(|one| is_wanted(&one.metadata.name))
    };
    let list_pods = |namespace| caller.require(Right::new("list", "", "pods"), namespace, "");
    let allowed = match (&params.can_stop, &params.namespace, &params.application) {
        (Some(_), None, None) => caller
            .require(LIST_COMPONENTS, "", "")
            .and_then(|()| list_pods("")),
        (None, Some(namespace), _) => list_pods(namespace),
        (None, None, None) if is_operator || exists(&|one| may_list("", "pods", one)) => Ok(()),
        (None, None, None) => list_pods(""),
        _ => {
            return failure(
                StatusCode::BAD_REQUEST,
                "application needs namespace, and canStop excludes both",
            );
        }
    };
    if let Err(error) = allowed {
        return api_failure(error);
    }
    if let Some(namespace) = params
        .namespace
        .as_ref()
        .filter(|name| !exists(&|one| one == *name))
    {
        // Not 404, by which clients recognize a release without this route.
        return failure(
            StatusCode::BAD_REQUEST,
            &format!("the namespace {namespace:?} does not exist"),
        );
    }
    let survey = match params.can_stop {
        Some(name) => health.survey(Some(name)).await,
        None => health.clone().shared_survey(!is_operator).await,
    };
    let Some(survey) = survey else {
        return failure(StatusCode::SERVICE_UNAVAILABLE, "this server is stopping");
    };
    let scope = Scope {
        namespace: params.namespace.as_deref(),
        application: params.application.as_deref(),
        may_list: &may_list,
    };
    Json(scope.report(&survey)).into_response()
}

async fn servers(State(health): State<Health>) -> Response {
    Json(rules::servers(&health.0.sources.servers(true).await)).into_response()
}

async fn local(State(health): State<Health>) -> Response {
    Json(health.0.sources.local().await).into_response()
}

/// Concurrent requests share a check.
async fn ready(State(health): State<Health>) -> Response {
    let asked = Instant::now();
    let mut last = health.0.readiness.lock().await;
    let (began, state) = match last.take().filter(|(began, _)| *began >= asked) {
        Some(last) => last,
        None => (
            Instant::now(),
            rules::readiness(&health.0.sources.servers(false).await),
        ),
    };
    match last.insert((began, state)).1.as_str() {
        rules::HEALTHY => "ok".into_response(),
        state => (
            StatusCode::INTERNAL_SERVER_ERROR,
            format!("internal server error: {state}\n"),
        )
            .into_response(),
    }
}
