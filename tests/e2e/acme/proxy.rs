//! A proxy before Pebble that records requests, injects faults, and adds renewal information (RFC 9773), which Pebble 2.4 lacks.

use std::sync::{Arc, Mutex, MutexGuard};

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use http::StatusCode;
use http::header::{CONTENT_LENGTH, HOST, RETRY_AFTER, TRANSFER_ENCODING};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use test_support::Identity;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;

pub const NEW_ORDER: &str = "/order-plz";
pub const ORDER: &str = "/my-order/";
pub const FINALIZE: &str = "/finalize-order/";
pub const CERTIFICATE: &str = "/certZ/";
pub const RENEWAL_INFO: &str = "/renewal-info/";

/// An error in response to the next request for a path.
pub struct Fault {
    pub path: &'static str,
    pub status: StatusCode,
    pub retry_after: Option<&'static str>,
    /// Pebble processes the request, and only its response is lost.
    pub is_forwarded: bool,
}

#[derive(Default)]
pub struct State {
    pub faults: Vec<Fault>,
    /// Valid orders appear as `processing`, with this `Retry-After`.
    pub hold: Option<u32>,
    /// The suggested window of every certificate.
    pub window: Option<Value>,
    /// The field `replaces` of each new order that has it.
    pub replaced: Vec<String>,
    paths: Vec<String>,
}

pub struct Proxy {
    pub port: u16,
    state: Arc<Mutex<State>>,
    _serving: AbortOnDropHandle<()>,
}

impl Proxy {
    /// `ca` is that of Pebble's own certificate.
    pub async fn start(pebble: u16, ca: &str, identity: &Identity) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let mut config = euston_tls::client_config(ca, None).unwrap();
        config.alpn_protocols.clear();
        let state = Arc::<Mutex<State>>::default();
        let handler = Arc::new(Handler {
            port,
            pebble,
            tls: Arc::new(config).into(),
            state: state.clone(),
        });
        let router = Router::new().fallback(move |request: Request| {
            let handler = handler.clone();
            async move { handler.respond(request).await }
        });
        let tls = Arc::new(crate::outbound::server_config(identity));
        let serving = euston_tls::serve(
            listener,
            tls,
            router,
            Default::default(),
            Default::default(),
        );
        let serving = tokio::spawn(async { serving.await.unwrap() });
        Self {
            port,
            state,
            _serving: AbortOnDropHandle::new(serving),
        }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// The rest of the path of each request so far that begins with `prefix`.
    pub fn requests(&self, prefix: &str) -> Vec<String> {
        let state = self.state();
        let rests = state
            .paths
            .iter()
            .filter_map(|path| path.strip_prefix(prefix));
        rests.map(str::to_owned).collect()
    }
}

struct Handler {
    port: u16,
    pebble: u16,
    tls: TlsConnector,
    state: Arc<Mutex<State>>,
}

impl Handler {
    async fn respond(&self, request: Request) -> Response {
        let (head, body) = request.into_parts();
        let (path, body) = (head.uri.path(), to_bytes(body, usize::MAX).await.unwrap());
        let replaces =
            payload(&body).and_then(|order| order["replaces"].as_str().map(str::to_owned));
        let (fault, window) = {
            let mut state = self.state.lock().unwrap();
            state.paths.push(path.to_owned());
            state.replaced.extend(replaces.clone());
            let index = state
                .faults
                .iter()
                .position(|one| path.starts_with(one.path));
            (
                index.map(|index| state.faults.remove(index)),
                state.window.clone(),
            )
        };
        if path.starts_with(RENEWAL_INFO) {
            let info = Json(json!({"suggestedWindow": window}));
            return ([(RETRY_AFTER, "21600")], info).into_response();
        }
        // Pebble derives its URLs from the host.
        let mut request = http::Request::new(Body::from(body));
        *request.method_mut() = head.method.clone();
        *request.uri_mut() = path.parse().unwrap();
        *request.headers_mut() = head.headers.clone();
        let host = format!("127.0.0.1:{}", self.port);
        request.headers_mut().insert(HOST, host.parse().unwrap());
        if let Some(fault) = fault {
            if fault.is_forwarded {
                self.forward(request).await;
            }
            let retry_after = fault.retry_after.map(|value| [(RETRY_AFTER, value)]);
            return (fault.status, retry_after, "injected fault").into_response();
        }
        let (mut head, body) = self.forward(request).await.into_parts();
        let body = to_bytes(body, usize::MAX).await.unwrap();
        head.headers.remove(CONTENT_LENGTH);
        head.headers.remove(TRANSFER_ENCODING);
        let Ok(mut object) = serde_json::from_slice::<Value>(&body) else {
            return Response::from_parts(head, body.into());
        };
        if object["newOrder"].is_string() && window.is_some() {
            object["renewalInfo"] = json!(format!("https://{host}/renewal-info"));
        }
        if let Some(id) = replaces {
            object["replaces"] = json!(id);
        }
        let hold = self.state.lock().unwrap().hold;
        if let Some(seconds) = hold.filter(|_| object["certificate"].is_string()) {
            head.headers.insert(RETRY_AFTER, seconds.into());
            object["status"] = json!("processing");
            object["certificate"].take();
        }
        Response::from_parts(head, object.to_string().into())
    }

    async fn forward(&self, request: Request) -> Response {
        let stream = TcpStream::connect(("127.0.0.1", self.pebble))
            .await
            .unwrap();
        let stream = self
            .tls
            .connect("127.0.0.1".try_into().unwrap(), stream)
            .await;
        let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream.unwrap()));
        let (mut sender, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        sender.send_request(request).await.unwrap().map(Body::new)
    }
}

/// The payload of a JWS.
fn payload(body: &[u8]) -> Option<Value> {
    let signed: Value = serde_json::from_slice(body).ok()?;
    let decoded = BASE64_URL_SAFE_NO_PAD.decode(signed["payload"].as_str()?);
    serde_json::from_slice(&decoded.ok()?).ok()
}
