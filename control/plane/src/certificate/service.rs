//! The routes behind `euston certificate`. The server that receives a request queries all other machines.
//!
//! A CA rotation is one key in the store, which the API cannot read. Each request for a step makes all machines
//! apply that key, and advances it only if all have.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::{Query, State as Shared};
use axum::handler::Handler;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use euston_apiserver::encryption::Encryption;
use euston_apiserver::routes::{Access, Caller, Flow, Route, Routes};
use euston_client::Api;
use euston_machine::describe;
use euston_management::{RESTART_WAIT, api_error, failure, query, respond, until_connected};
use euston_tls::{Certificate, HttpsClient, PeerCertificate, Phase, Rotation};
use futures::StreamExt;
use http::{Method, StatusCode};
use k8s_openapi::api::core::v1::{ConfigMap, Node};
use kube::ResourceExt;
use kube::api::ListParams;
use raft_store::{Compare, CompareOp, KeyRange, Op, Store, Txn};
use serde::Deserialize;

use super::renewer::Renewer;
use super::report::{
    self, ClusterReport, Goal, LOCAL_PATH, Machine, PATH, Progress, Report, Role, State, Step,
};

const KEY: &str = "/euston/pki/rotation";
/// Machines queried concurrently.
const CONCURRENCY: usize = 64;
/// For a machine that only reports.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// For a server that first stores its certificates, possibly on a slow disk.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Service {
    pub(crate) renewer: Arc<Renewer>,
    pub(crate) store: Store,
    /// For [`KEY`], which holds the next CA's private key.
    pub(crate) encryption: Encryption,
    /// The API, with all rights.
    pub(crate) api: kube::Client,
    /// For other servers and for nodes.
    pub(crate) peers: HttpsClient,
}

/// What a machine does before it reports.
#[derive(Clone, Copy, PartialEq)]
enum Action {
    Report,
    /// Catch up with the CA rotation.
    Sync,
    /// Renew all certificates.
    Rotate,
}

impl Action {
    /// Its method, and its path below `base`.
    fn request(self, base: &str) -> (Method, String) {
        match self {
            Self::Report => (Method::GET, base.to_owned()),
            Self::Sync => (Method::POST, format!("{base}/sync")),
            Self::Rotate => (Method::POST, format!("{base}/rotate")),
        }
    }
}

#[derive(Deserialize)]
struct StepParams {
    #[serde(default)]
    force: bool,
}

impl Service {
    pub(crate) fn routes(self) -> Routes {
        let (service, mut routes) = (Arc::new(self), Routes::default());
        let route = |method, path: String, name| {
            Route::new(method, path, name, Access::MasterCertificate).flow(Flow::Long)
        };
        for (action, name) in [
            (Action::Report, "certificate.check"),
            (Action::Rotate, "certificate.rotate"),
        ] {
            let (method, path) = action.request(PATH);
            routes = routes.mount(
                route(method, path, name),
                survey.with_state((service.clone(), action)),
            );
        }
        for (action, name) in [
            (Action::Report, "certificate.local.check"),
            (Action::Sync, "certificate.local.sync"),
            (Action::Rotate, "certificate.local.rotate"),
        ] {
            let (method, path) = action.request(LOCAL_PATH);
            routes = routes.mount(
                route(method, path, name),
                local.with_state((service.clone(), action)),
            );
        }
        for (goal, segment, name) in [
            (Goal::Start, "start", "certificate.rotate-ca.start"),
            (Goal::Finish, "finish", "certificate.rotate-ca.finish"),
        ] {
            let route = route(Method::POST, format!("{PATH}/ca/{segment}"), name);
            routes = routes.mount(
                route.audit_query(&["force"]),
                step.with_state((service.clone(), goal)),
            );
        }
        routes
    }

    async fn local(&self, action: Action) -> anyhow::Result<Report> {
        let authority = &self.renewer.authority;
        if action != Action::Report {
            let rotation = match action {
                Action::Sync => self.rotation().await?.0,
                _ => None,
            };
            let renewer = self.renewer.clone();
            tokio::task::spawn_blocking(move || {
                if let Some(rotation) = rotation {
                    renewer.authority.apply(&rotation)?;
                }
                renewer.refresh(action == Action::Rotate)
            })
            .await??;
        }
        Ok(Report {
            certificates: authority.certificates().into_iter().collect(),
            trust: authority.trust().pem(),
        })
    }

    /// Servers before nodes, so that a node that is woken learns the same from every server. An action that changes
    /// something waits for servers that are restarting, and with `wait_for_nodes` for nodes.
    async fn survey(&self, action: Action, wait_for_nodes: bool) -> ClusterReport {
        let own_id = self.store.status().member_id;
        let deadline_if =
            |wait: bool| Instant::now() + if wait { RESTART_WAIT } else { Duration::ZERO };
        let deadline = deadline_if(action != Action::Report);
        let servers = self.store.members().into_iter().map(|member| async move {
            let state = if member.id == own_id {
                let report = self.local(action).await;
                report.map_or_else(
                    |e| State::Unreachable(describe::sentence(&e)),
                    State::Reported,
                )
            } else {
                let url = member.client_urls.first().cloned();
                self.remote(url, Role::Server, action, deadline).await
            };
            let name = match member.name.is_empty() {
                true => format!("{:x}", member.id),
                false => member.name,
            };
            let role = Role::Server;
            Machine { name, role, state }
        });
        let mut machines = futures::future::join_all(servers).await;
        let all: Api<Node> = Api::all(self.api.clone());
        let (nodes, nodes_error) = match all.list(&ListParams::default()).await {
            Ok(nodes) => (nodes.items, None),
            Err(error) => (Vec::new(), Some(format!("cannot list the nodes: {error}"))),
        };
        let deadline = deadline_if(wait_for_nodes);
        let of_node = |node: Node| async move {
            let url = euston_heartbeat::agent_address(&node).map(|at| format!("https://{at}"));
            Machine {
                name: node.name_any(),
                role: Role::Node,
                state: self.remote(url, Role::Node, action, deadline).await,
            }
        };
        let queries = futures::stream::iter(nodes).map(of_node);
        machines.extend(queries.buffered(CONCURRENCY).collect::<Vec<_>>().await);
        let rotation = self.renewer.authority.rotation();
        ClusterReport {
            rotation: rotation.map(|rotation| rotation.phase.as_str().to_owned()),
            machines,
            nodes_error,
        }
    }

    async fn remote(
        &self,
        url: Option<String>,
        role: Role,
        action: Action,
        deadline: Instant,
    ) -> State {
        let (method, path) = action.request(LOCAL_PATH);
        let limit = match (role, action) {
            (Role::Server, Action::Sync | Action::Rotate) => WRITE_TIMEOUT,
            _ => REPORT_TIMEOUT,
        };
        let send = || query(&self.peers, method.clone(), url.clone(), &path, limit);
        match until_connected(deadline, send).await {
            Ok(Some(report)) => State::Reported(report),
            Ok(None) => State::Outdated,
            Err(error) => State::Unreachable(describe::sentence(&error)),
        }
    }

    /// The rotation in progress, and the revision of its key.
    async fn rotation(&self) -> anyhow::Result<(Option<Rotation>, u64)> {
        let authority = &self.renewer.authority;
        let found = self
            .encryption
            .read(&self.store, KeyRange::key(KEY))
            .await
            .map_err(api_error)?;
        // After a restore, the store may be older than the CA's files, or belong to another CA.
        let Some(entry) = found.first() else {
            return Ok((authority.rotation(), 0));
        };
        let stored = Rotation::decode(&String::from_utf8_lossy(&entry.value))?;
        let stored = Some(stored).filter(|stored| authority.is_part_of(stored));
        Ok((stored.or_else(|| authority.rotation()), entry.mod_revision))
    }

    /// Writes or deletes the key if it is still at `revision`. Returns whether it was.
    async fn swap(&self, revision: u64, rotation: Option<&Rotation>) -> anyhow::Result<bool> {
        let op = match rotation {
            Some(rotation) => Op::put(KEY, rotation.encode()),
            None => Op::Delete {
                range: KeyRange::key(KEY),
                prev_kv: false,
            },
        };
        let txn = Txn {
            compare: vec![Compare::mod_revision(KEY, CompareOp::Equal, revision)],
            success: vec![op],
            failure: Vec::new(),
        };
        Ok(self
            .encryption
            .txn(&self.store, txn)
            .await
            .map_err(api_error)?
            .succeeded)
    }

    /// The namespaces whose pods are not yet given the CA `new`.
    async fn stale_namespaces(&self, new: &Certificate) -> anyhow::Result<Vec<String>> {
        let maps: Api<ConfigMap> = Api::all(self.api.clone());
        let published = ListParams::default().fields("metadata.name=kube-root-ca.crt");
        let is_stale = |map: &&ConfigMap| {
            let pem = map.data.as_ref().and_then(|data| data.get("ca.crt"));
            let bundle = pem.and_then(|pem| Certificate::parse_all(pem).ok());
            !bundle.is_some_and(|bundle| bundle.contains(new))
        };
        let describe = |map: &ConfigMap| {
            let namespace = map.namespace().unwrap_or_default();
            format!("the ConfigMap {namespace}/kube-root-ca.crt lacks the new CA")
        };
        let maps = maps.list(&published).await?;
        Ok(maps.items.iter().filter(is_stale).map(describe).collect())
    }

    /// Takes at most one step towards `goal`. The inner error is a refusal.
    async fn step(
        &self,
        goal: Goal,
        force: bool,
        caller: &Certificate,
    ) -> anyhow::Result<Result<Progress, String>> {
        let (current, revision) = self.rotation().await?;
        // An unreachable node fails the first step. Later ones are repeated until it responds.
        let survey = self.survey(Action::Sync, current.is_none() && !force).await;
        let at = current.as_ref().map(|now| (now.phase, now.new_ca()));
        let mut waiting_for = report::blockers(&survey.machines, at, force);
        waiting_for.extend(survey.nodes_error);
        if let Some((Phase::Clients, new)) = at.filter(|_| !force) {
            waiting_for.extend(self.stale_namespaces(new).await?);
        }
        let keeps_access = force || at.is_some_and(|(_, new)| caller.is_issued_by(new));
        let step = report::next_step(at.map(|at| at.0), goal, &waiting_for, keeps_access);
        let mut rotation = match (current, &step) {
            (_, Step::Refuse(why)) => return Ok(Err(why.clone())),
            (Some(rotation), _) => rotation,
            (None, _) => self.renewer.authority.plan_rotation()?,
        };
        let mut complete = step == Step::Complete;
        if let Step::Enter(phase) = step {
            rotation.phase = phase;
            if self.swap(revision, Some(&rotation)).await? {
                tracing::info!(?rotation, user = %caller.subject, "the CA rotation enters a phase");
            }
        } else if complete && goal == Goal::Finish {
            complete = self.swap(revision, None).await?;
        }
        Ok(Ok(Progress {
            complete,
            phase: rotation.phase.as_str().to_owned(),
            ca: rotation.new_ca().fingerprint().to_string(),
            waiting_for,
        }))
    }
}

async fn local(Shared((service, action)): Shared<(Arc<Service>, Action)>) -> Response {
    respond(service.local(action).await)
}

async fn survey(
    Shared((service, action)): Shared<(Arc<Service>, Action)>,
    caller: Caller,
) -> Json<ClusterReport> {
    let report = service.survey(action, action == Action::Rotate).await;
    let has_reported = |machine: &Machine| matches!(machine.state, State::Reported(_));
    caller.report(report.nodes_error.is_none() && report.machines.iter().all(has_reported));
    Json(report)
}

async fn step(
    Shared((service, goal)): Shared<(Arc<Service>, Goal)>,
    Query(params): Query<StepParams>,
    Extension(caller): Extension<PeerCertificate>,
) -> Response {
    let outcome = async { service.step(goal, params.force, &caller.parse()?).await };
    match outcome.await {
        Ok(Ok(progress)) => Json(progress).into_response(),
        Ok(Err(why)) => failure(StatusCode::CONFLICT, &why),
        Err(error) => respond::<()>(Err(error)),
    }
}
