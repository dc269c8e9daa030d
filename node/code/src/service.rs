//! The server's side: routes, and the compile jobs behind them.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use euston_sandbox::{CodeKey, CodeRequest, CodeStore};
use euston_tls::{Authority, PeerIdentity};
use http::header::CONTENT_LENGTH;
use http::{Method, StatusCode};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::timeout;
use tokio_util::io::ReaderStream;

use crate::peers::{Located, Peers, rank};
use crate::{memory, wire};

const NODES: &str = "system:nodes";
const MASTERS: &str = "system:masters";
/// One binary of this size or more is compiled at a time, and one smaller one. Others are rejected rather than queued, because the
/// node is then faster by itself.
const LARGE_BYTES: usize = 4 << 20;
/// Bodies that are held in memory at a time, and how long another waits.
const UPLOADS_MAX: usize = 2;
const UPLOAD_WAIT: Duration = Duration::from_secs(10);
/// How long a GET waits for a running job.
const HOLD: Duration = Duration::from_secs(2);
const CHUNK_BYTES: usize = 256 << 10;

type Rejection = (StatusCode, String);

/// Compiles binaries for nodes, signs the code, and copies it to the other servers.
pub struct CodeService {
    store: CodeStore,
    authority: Arc<Authority>,
    peers: Peers,
    /// The running jobs: a small one and a large one.
    jobs: Mutex<[Option<CodeKey>; 2]>,
    job_ended: Notify,
    /// From nodes, and from servers. If they were shared, two servers that forward to each other could deadlock.
    uploads: [Semaphore; 2],
}

impl CodeService {
    /// The routes for the API's port. Callers are authenticated by their client certificates.
    pub fn router(store: CodeStore, authority: Arc<Authority>, peers: Peers) -> Router {
        let service = Self {
            store,
            authority,
            peers,
            jobs: Mutex::default(),
            job_ended: Notify::new(),
            uploads: [const { Semaphore::const_new(UPLOADS_MAX) }; 2],
        };
        Router::new()
            .route(wire::ROUTE, any(dispatch))
            .with_state(Arc::new(service))
    }

    fn is_compiling(&self, key: &CodeKey) -> bool {
        self.jobs.lock().contains(&Some(*key))
    }

    /// The status of a GET, without the other servers.
    fn status(&self, key: &CodeKey) -> StatusCode {
        if self.is_compiling(key) {
            StatusCode::ACCEPTED
        } else if self.store.contains(key) {
            StatusCode::OK
        } else {
            StatusCode::NO_CONTENT
        }
    }

    async fn get(self: &Arc<Self>, key: CodeKey, forwarded: bool) -> Response {
        let mut ended = pin!(self.job_ended.notified());
        ended.as_mut().enable();
        if self.is_compiling(&key) {
            let _ = timeout(HOLD, ended).await;
        }
        let response = match self.status(&key) {
            StatusCode::OK => self.signed_code(key).await,
            StatusCode::ACCEPTED => Some(StatusCode::ACCEPTED.into_response()),
            _ if forwarded => None,
            _ => match self.peers.locate(&key).await {
                Located::At(server) => self.peers.get(&server, &key).await,
                Located::Nowhere(_) => None,
            },
        };
        response.unwrap_or_else(|| StatusCode::NO_CONTENT.into_response())
    }

    async fn signed_code(self: &Arc<Self>, key: CodeKey) -> Option<Response> {
        let code = self.blocking(move |store| store.get(&key)).await.ok()??;
        let warn = |error: &String| tracing::warn!(error, "cannot sign compiled code");
        let signature = wire::sign(&self.authority, &key, &code.hash)
            .inspect_err(warn)
            .ok()?;
        let content =
            ReaderStream::with_capacity(tokio::fs::File::from_std(code.file), CHUNK_BYTES);
        let response = Response::builder()
            .header(wire::SIGNATURE, signature)
            .header(CONTENT_LENGTH, code.bytes);
        response.body(Body::from_stream(content)).ok()
    }

    async fn post(
        self: &Arc<Self>,
        key: CodeKey,
        request: Request,
        forwarded: bool,
    ) -> Result<(), Rejection> {
        let (head, body) = request.into_parts();
        let features = head
            .headers
            .get(wire::CPU_FEATURES)
            .and_then(|value| value.to_str().ok());
        let features = features
            .ok_or_else(|| bad_request(format!("the header {} is missing", wire::CPU_FEATURES)))?;
        let _upload = self.upload_permit(forwarded).await?;
        if self.status(&key) != StatusCode::NO_CONTENT {
            return Ok(());
        }
        let mut servers = Vec::new();
        if !forwarded {
            match self.peers.locate(&key).await {
                Located::At(_) => return Ok(()),
                Located::Nowhere(available) => servers = available,
            }
        }
        let bytes = announced(&body, wire::WASM_BYTES_MAX);
        // A server that cannot compile the binary can still pass it on.
        require_memory(if forwarded {
            memory::to_compile(bytes)
        } else {
            bytes
        })?;
        let job = CodeRequest {
            key,
            cpu_features: features.to_owned(),
            wasm: wire::read(body, wire::WASM_BYTES_MAX)
                .await
                .map_err(bad_request)?,
        };
        servers.push(self.peers.own.clone());
        rank(&mut servers, &key);
        let mut outcome = Err(busy());
        for server in servers {
            if server == self.peers.own {
                outcome = self.start(job.clone()).await;
            } else if self.peers.post(&server, &job).await {
                outcome = Ok(());
            }
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }

    /// Starts to compile here, unless that has begun.
    async fn start(self: &Arc<Self>, job: CodeRequest) -> Result<(), Rejection> {
        let checked = self
            .blocking(move |store| store.check(&job).map(|()| job))
            .await?;
        let job = checked.map_err(|error| (StatusCode::UNPROCESSABLE_ENTITY, error.to_string()))?;
        let (key, lane) = (job.key, usize::from(job.wasm.len() >= LARGE_BYTES));
        if !self.is_compiling(&key) {
            require_memory(memory::to_compile(job.wasm.len() as u64))?;
        }
        match &mut self.jobs.lock()[lane] {
            Some(running) if *running == key => return Ok(()),
            Some(_) => return Err(busy()),
            free => *free = Some(key),
        }
        let service = Arc::clone(self);
        tokio::spawn(async move {
            let compiled = service.blocking(move |store| store.compile(&job)).await;
            service.jobs.lock()[lane] = None;
            service.job_ended.notify_waiters();
            match compiled {
                Ok(Ok(())) => service.replicate(key).await,
                Ok(Err(error)) => {
                    tracing::info!(wasm = %key.wasm, %error, "cannot compile a binary for a node")
                }
                Err((_, error)) => tracing::warn!(wasm = %key.wasm, error, "a compile job failed"),
            }
        });
        Ok(())
    }

    /// Copies code to the other servers, so that it survives the loss of this one. A server without a copy forwards requests.
    async fn replicate(self: &Arc<Self>, key: CodeKey) {
        tracing::info!(wasm = %key.wasm, "compiled a binary for the cluster");
        for server in (self.peers.others)() {
            if let Some(code) = self.signed_code(key).await
                && !self.peers.put(&server, &key, code).await
            {
                tracing::debug!(server, wasm = %key.wasm, "a server did not take a copy of compiled code");
            }
        }
    }

    async fn put(self: &Arc<Self>, key: CodeKey, request: Request) -> Result<(), Rejection> {
        let _upload = self.upload_permit(true).await?;
        let (head, body) = request.into_parts();
        require_memory(announced(&body, wire::CODE_BYTES_MAX))?;
        let code = wire::read_signed(self.authority.trust().pem(), key, &head.headers, body).await;
        let code = code.map_err(bad_request)?;
        let stored = self
            .blocking(move |store| store.insert(&key, &code))
            .await?;
        stored.map_err(|error| (StatusCode::INSUFFICIENT_STORAGE, error.to_string()))
    }

    async fn upload_permit(&self, from_server: bool) -> Result<SemaphorePermit<'_>, Rejection> {
        let permit = timeout(
            UPLOAD_WAIT,
            self.uploads[usize::from(from_server)].acquire(),
        )
        .await;
        permit.ok().and_then(Result::ok).ok_or_else(busy)
    }

    async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&CodeStore) -> T + Send + 'static,
    ) -> Result<T, Rejection> {
        let service = Arc::clone(self);
        let done = tokio::task::spawn_blocking(move || work(&service.store)).await;
        done.map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
    }
}

async fn dispatch(
    State(service): State<Arc<CodeService>>,
    Path((engine, wasm)): Path<(String, String)>,
    request: Request,
) -> Result<Response, Rejection> {
    let peer = request.extensions().get::<PeerIdentity>();
    let is_in =
        |group: &str| peer.is_some_and(|peer| peer.organizations.iter().any(|own| own == group));
    if !(is_in(MASTERS) || is_in(NODES) && request.method() != Method::PUT) {
        let reason = "only nodes may request compiled code, and only servers may supply it";
        return Err((StatusCode::FORBIDDEN, reason.to_owned()));
    }
    let key = wire::parse_key(&engine, &wasm);
    let key =
        key.ok_or_else(|| bad_request("expected two BLAKE3 hashes in the path".to_owned()))?;
    let forwarded = request.headers().contains_key(wire::FORWARDED);
    let status = match *request.method() {
        Method::GET => return Ok(service.get(key, forwarded).await),
        Method::HEAD => service.status(&key),
        Method::POST => service
            .post(key, request, forwarded)
            .await
            .map(|()| StatusCode::ACCEPTED)?,
        Method::PUT => service
            .put(key, request)
            .await
            .map(|()| StatusCode::CREATED)?,
        _ => StatusCode::METHOD_NOT_ALLOWED,
    };
    Ok(status.into_response())
}

/// The size of a body, or 0 if it is unknown. One above `bytes_max` is rejected when it is read.
fn announced(body: &Body, bytes_max: usize) -> u64 {
    http_body::Body::size_hint(body)
        .lower()
        .min(bytes_max as u64)
}

fn require_memory(bytes: u64) -> Result<(), Rejection> {
    let reason = || format!("the server cannot spare {} MiB of memory", bytes >> 20);
    match memory::has_room(bytes) {
        true => Ok(()),
        false => Err((StatusCode::TOO_MANY_REQUESTS, reason())),
    }
}

fn bad_request(reason: String) -> Rejection {
    (StatusCode::BAD_REQUEST, reason)
}

fn busy() -> Rejection {
    (
        StatusCode::TOO_MANY_REQUESTS,
        "the servers' compilers are busy".to_owned(),
    )
}
