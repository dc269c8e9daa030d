//! Servers on the developer's machine, buckets of one application, and wasmCloud's view of the environment.

use axum::http::{HeaderMap, StatusCode};
use axum::routing::{get, post};
use axum::{Json, Router};

use super::*;

const APP: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../tests/e2e/spin/services.toml"
);

/// Responds to an authorized request that has the fields of `expected`.
fn endpoint(token: &'static str, expected: Value, response: Value) -> axum::routing::MethodRouter {
    post(
        move |headers: HeaderMap, Json(body): Json<Value>| async move {
            let mut fields = expected.as_object().unwrap().iter();
            if headers["authorization"] != format!("Bearer {token}") {
                return Err((StatusCode::UNAUTHORIZED, "wrong token".to_owned()));
            }
            match fields.all(|(name, value)| body[name] == *value) {
                true => Ok(Json(response)),
                false => Err((StatusCode::BAD_REQUEST, body.to_string())),
            }
        },
    )
}

/// OpenAI's API and a libSQL server that closes each stream, on loopback. Returns the port.
async fn serve() -> u16 {
    let chat = endpoint(
        "llm-token",
        json!({"model": "llama2-chat", "messages": [{"role": "user", "content": "hello"}], "max_completion_tokens": 100}),
        json!({"choices": [{"message": {"content": "Good day"}}], "usage": {"prompt_tokens": 1, "completion_tokens": 2}}),
    );
    let embeddings = endpoint(
        "llm-token",
        json!({"model": "all-minilm-l6-v2", "input": ["hello"]}),
        json!({"data": [{"index": 0, "embedding": [0.5, -1]}], "usage": {"prompt_tokens": 1}}),
    );
    let result = json!({"cols": [], "rows": [[], [], []], "affected_row_count": 0});
    let pipeline = endpoint(
        "db-token",
        json!({"baton": null}),
        json!({"results": [{"response": {"result": result}}, {"response": {"is_autocommit": true}}]}),
    );
    let routes = Router::new()
        .route("/", get("the host"))
        .route("/v1/chat/completions", chat)
        .route("/v1/embeddings", embeddings)
        .route("/v3/pipeline", pipeline);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(axum::serve(listener, routes).into_future());
    port
}

/// Deploys the application and returns the warnings.
fn warnings(cluster: &Cluster, args: &[&str]) -> String {
    String::from_utf8(run_deploy(cluster, &[&[APP], args].concat()).stderr).unwrap()
}

async fn buckets(client: &kube::Client) -> Vec<String> {
    let request = http::Request::get("/apis/keyvalue.euston.dev/v1/namespaces/default/buckets");
    let list: Value = client
        .request(request.body(Vec::new()).unwrap())
        .await
        .unwrap();
    let items = list["items"].as_array().unwrap().iter();
    Vec::from_iter(items.map(|one| one["metadata"]["name"].as_str().unwrap().to_owned()))
}

#[tokio::test]
async fn an_application_uses_servers_on_the_host_and_buckets_of_its_own() {
    let cluster = Cluster::start(&[]);
    let (client, port) = (cluster.client().await, serve().await);
    let host = format!("http://host.euston.internal:{port}");
    let config = tempfile::NamedTempFile::new().unwrap();
    let text = format!(
        "llm_compute = {{ type = 'remote_http', api_type = 'open_ai', url = '{host}', auth_token = 'llm-token' }}
        sqlite_database.default = {{ type = 'libsql', url = '{host}', token = 'db-token' }}"
    );
    std::fs::write(&config, text).unwrap();
    let config = format!("--runtime-config-file={}", config.path().display());
    let url = deploy(&cluster, &[APP, &config, "--node-port=31421"]);
    for (path, wanted) in [
        ("/llm?hello", "Good day"),
        ("/llm?other", "status 400"),
        ("/embed?hello", "[[0.5, -1.0]]"),
        ("/closed/llm?hello", "add it to ai_models"),
        ("/sqlite?default", "Ok(3)"),
        ("/closed/sqlite?default", "AccessDenied"),
        ("/variable?hostname", "shop.example.com"),
        (&format!("/fetch?{host}/"), "200 the host"),
        (&format!("/closed/fetch?{host}/"), "Denied"),
        (&format!("/fetch?http://localhost:{port}/"), "Refused"),
    ] {
        expect(&url, path, wanted).await;
    }
    logged(
        &client,
        "localhost is this pod; use host.euston.internal",
        1,
    )
    .await;

    let (second, shared) = (
        "--name=second",
        "shares the key-value store \"default\" with services",
    );
    let port = "--node-port=31422";
    assert!(warnings(&cluster, &[second, port]).contains(shared));
    assert!(!warnings(&cluster, &[second, port]).contains(shared));
    let moved = warnings(&cluster, &[second, port, "--bucket-scope=application"]);
    assert!(moved.contains("keys stay in the previous"), "{moved}");
    // The scope is kept without the flag.
    let url = deploy(&cluster, &[APP, second, port]);
    expect(&url, "/store?default", "Some([7]) false acd").await;
    assert_eq!(buckets(&client).await, ["second.default"]);

    let secret = json!({"metadata": {"name": "db"}, "stringData": {"db-password": "sesame"}});
    create(&client, &format!("{CORE}/secrets"), secret).await;
    cluster.push_guests(&["wasmcloud-async"]);
    let container = json!({"name": "main", "image": "wasmcloud-async:v1", "envFrom": [{"secretRef": {"name": "db"}}]});
    let metadata =
        json!({"name": "wasmcloud", "annotations": {"euston.dev/replicated-data": "wasmcloud"}});
    let pod = json!({"metadata": metadata, "spec": {"restartPolicy": "Never", "containers": [container]}});
    create(&client, &format!("{CORE}/pods"), pod).await;
    logged(&client, WASMCLOUD_OUTPUT, 1).await;
}

const WASMCLOUD_OUTPUT: &str = r#"SecretValue::String("sesame")
SecretsError::NotFound
[Some(("a", [1])), None]
["d", "da"]
-2
Err(Error::PreconditionFailed)
Ok(())
Err(Error::Other("ttl-ms is not supported; give the whole bucket a time to live with `euston kv ttl`"))
Err(Error::InvalidArgument)
stale Some([1])
Ok(CasResult::Swapped)
stale Some([3])
Ok(CasResult::Swapped)
Some(Error::ContainerAlreadyExists)
Err(Error::NoSuchContainer)
Err(Error::NoSuchObject)
[2, 3, 4]
intact true
["c"]
"#;
