//! Which compiled code a node accepts, and which callers a server accepts.

use std::sync::Arc;

use axum::body::Body;
use axum::{Extension, Router};
use euston_code::{CodeClient, CodeService, Peers};
use euston_sandbox::{CodeKey, CodeRequest, CodeSource, CodeStore};
use euston_tls::{Authority, HttpsClient, PeerIdentity};
use http::{Request, StatusCode};
use tempfile::TempDir;

const CODE: &[u8] = b"native code";

fn key(wasm: &str) -> CodeKey {
    CodeKey {
        engine: [1; 32].into(),
        wasm: wasm.repeat(64).parse().unwrap(),
    }
}

/// A server that has [`CODE`] for the binary `a`.
struct Server {
    router: Router,
    ca_pem: String,
    _dir: TempDir,
}

impl Server {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let authority = Arc::new(Authority::load_or_create(dir.path()).unwrap());
        let store = CodeStore::open(&dir.path().join("code"), u64::MAX, None).unwrap();
        store.insert(&key("a"), CODE).unwrap();
        let ca_pem = authority.ca_pem().to_owned();
        let peers = Peers {
            own: String::new(),
            others: Box::new(Vec::new),
            client: HttpsClient::new(&ca_pem, None).unwrap(),
        };
        let router = CodeService::router(store, authority, peers);
        Self {
            router,
            ca_pem,
            _dir: dir,
        }
    }

    fn client(&self, group: &str) -> kube::Client {
        let peer = PeerIdentity {
            common_name: "caller".to_owned(),
            organizations: vec![group.to_owned()],
        };
        kube::Client::new(self.router.clone().layer(Extension(peer)), "")
    }

    async fn send(
        &self,
        group: &str,
        request: http::request::Builder,
        wasm: &str,
    ) -> http::Response<kube::client::Body> {
        let key = key(wasm);
        let request = request.uri(format!("/euston/v1/code/{}/{}", key.engine, key.wasm));
        self.client(group)
            .send(request.body(CODE.to_vec().into()).unwrap())
            .await
            .unwrap()
    }

    async fn signature(&self) -> http::HeaderValue {
        self.send("system:nodes", Request::get("/"), "a")
            .await
            .headers()["euston-signature"]
            .clone()
    }
}

async fn find(client: kube::Client, ca_pem: &str, wasm: &str) -> Option<bytes::Bytes> {
    let request = CodeRequest {
        key: key(wasm),
        cpu_features: String::new(),
        wasm: Default::default(),
    };
    CodeClient::new(client, ca_pem.to_owned())
        .find(&request)
        .await
}

#[tokio::test]
async fn a_node_takes_only_code_that_its_cluster_signed_for_that_binary() {
    let (server, foreign) = (Server::new(), Server::new());
    let ca = &server.ca_pem;
    assert_eq!(
        find(server.client("system:nodes"), ca, "a").await.unwrap(),
        CODE
    );
    assert_eq!(find(server.client("system:nodes"), ca, "b").await, None);
    assert_eq!(find(foreign.client("system:nodes"), ca, "a").await, None);

    let signature = server.signature().await;
    for (code, wasm, accepted) in [
        (CODE, "a", true),
        (CODE, "b", false),
        (b"other code", "a", false),
    ] {
        let headers = [("euston-signature", signature.clone())];
        let replay = Router::new().fallback(move || async move { (headers, Body::from(code)) });
        let found = find(kube::Client::new(replay, ""), ca, wasm).await;
        assert_eq!(found.is_some(), accepted, "{code:?} for {wasm}");
    }
}

#[tokio::test]
async fn a_server_stores_only_signed_code_from_servers() {
    let server = Server::new();
    let signature = server.signature().await;
    let put = || Request::put("/").header("euston-signature", &signature);
    let post = Request::post("/").header("euston-cpu-features", "");
    for (group, request, wasm, expect) in [
        ("developers", Request::get("/"), "a", StatusCode::FORBIDDEN),
        ("system:nodes", put(), "a", StatusCode::FORBIDDEN),
        ("system:masters", put(), "a", StatusCode::CREATED),
        ("system:masters", put(), "b", StatusCode::BAD_REQUEST),
        (
            "system:masters",
            Request::put("/"),
            "b",
            StatusCode::BAD_REQUEST,
        ),
        ("system:nodes", post, "b", StatusCode::UNPROCESSABLE_ENTITY),
        (
            "system:nodes",
            Request::get("/"),
            "b",
            StatusCode::NO_CONTENT,
        ),
    ] {
        let method = request.method_ref().unwrap().clone();
        let status = server.send(group, request, wasm).await.status();
        assert_eq!(status, expect, "{method} {wasm} by {group}");
    }
}
