//! The Ingresses of two namespaces on one gateway.

use euston_tls::Authority;

use super::*;

const GROUP: &str = "/apis/networking.k8s.io/v1";

async fn send(client: &Client, method: &str, path: &str, body: Value) -> Result<String, String> {
    let kind = if method == "PATCH" {
        "application/merge-patch+json"
    } else {
        "application/json"
    };
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header("content-type", kind);
    let request = request.body(body.to_string().into_bytes()).unwrap();
    client
        .request_text(request)
        .await
        .map_err(|error| error.to_string())
}

fn ingress(name: &str, path: &str) -> Value {
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    json!({"metadata": {"name": name}, "spec": {
        "tls": [{"hosts": [SHOP], "secretName": "tls"}],
        "rules": [{"host": SHOP, "http": {"paths": [{"path": path, "pathType": "ImplementationSpecific", "backend": backend}]}}],
    }})
}

/// Writes the Secret `tls` with a certificate of a new CA, and returns a client of that CA.
async fn issue(client: &Client, method: &str, path: &str) -> TlsConnector {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::load_or_create(dir.path()).unwrap();
    let identity = authority
        .issue_server("shop", &[], &[SHOP.to_owned()])
        .unwrap();
    let secret = json!({"metadata": {"name": "tls"}, "stringData": {"tls.crt": identity.cert_pem, "tls.key": identity.key_pem}});
    send(
        client,
        method,
        &format!("/api/v1/namespaces/{path}"),
        secret,
    )
    .await
    .unwrap();
    Arc::new(euston_tls::client_config(authority.ca_pem(), None).unwrap()).into()
}

async fn presents(https: SocketAddr, tls: &TlsConnector) {
    until("the gateway has the certificate", || async {
        let stream = TcpStream::connect(https).await.unwrap();
        tls.connect(SHOP.try_into().unwrap(), stream)
            .await
            .map_err(|error| error.to_string())
    })
    .await;
}

async fn has_event(client: &Client, namespace: &str, reason: &str) {
    let path = format!("/api/v1/namespaces/{namespace}/events");
    until(reason, || async {
        let events = send(client, "GET", &path, Value::Null).await?;
        events.contains(reason).then_some(()).ok_or(events)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_keeps_its_certificate_and_restrictions_beside_a_team_with_many_secrets() {
    let cluster = Cluster::start(&[]);
    let client = &cluster.client().await;
    let (http, https) = gateway(client, "node-1").await;
    let add = async |namespace: &str, ingress| {
        send(
            client,
            "POST",
            &format!("{GROUP}/namespaces/{namespace}/ingresses"),
            ingress,
        )
        .await
    };
    send(
        client,
        "POST",
        "/api/v1/namespaces",
        json!({"metadata": {"name": "a"}}),
    )
    .await
    .unwrap();
    let restricted = |name, path| {
        let mut ingress = ingress(name, path);
        ingress["metadata"]["annotations"] =
            json!({"nginx.ingress.kubernetes.io/auth-type": "basic"});
        ingress
    };
    let refused = add("default", restricted("both", "/(a|b)"))
        .await
        .unwrap_err();
    assert!(refused.contains("cannot match"), "{refused}");
    add("default", restricted("staff", "/staff(/|$)(.*)"))
        .await
        .unwrap();
    presents(https, &issue(client, "POST", "default/secrets").await).await;
    for path in ["/staff/list", "//staff", "/x/%2e%2e/STAFF"] {
        let response = get(http, SHOP, path).await.unwrap_err();
        assert!(response.starts_with("HTTP/1.1 403 "), "{path}: {response}");
    }

    // Creation times are whole seconds.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    let theirs = issue(client, "POST", "a/secrets").await;
    let mut greedy = ingress("greedy", "/");
    let missing = (0..1_050)
        .map(|number| json!({"hosts": ["a.example"], "secretName": format!("s{number}")}));
    greedy["spec"]["tls"]
        .as_array_mut()
        .unwrap()
        .extend(missing);
    add("a", greedy).await.unwrap();
    has_event(client, "a", "HostConflict").await;
    has_event(client, "default", "HostConflict").await;
    presents(https, &issue(client, "PUT", "default/secrets/tls").await).await;

    let reserve = async |list: &str| {
        let patch = json!({"metadata": {"annotations": {"euston.dev/reserved-hosts": list}}});
        send(
            client,
            "PATCH",
            &format!("{GROUP}/ingressclasses/euston"),
            patch,
        )
        .await
    };
    assert!(reserve(SHOP).await.unwrap_err().contains("HOST=NAMESPACE"));
    reserve("*.example=a").await.unwrap();
    presents(https, &theirs).await;
    has_event(client, "default", "HostReserved").await;
    let refused = add("default", ingress("late", "/late")).await.unwrap_err();
    assert!(refused.contains("is reserved"), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_learns_the_names_of_only_its_own_secrets() {
    use futures::{AsyncBufReadExt, TryStreamExt};

    let cluster = Cluster::start(&[]);
    let (client, mut config) = (&cluster.client().await, cluster.config().await);
    config.auth_info.impersonate = Some("system:node:node-1".into());
    config.auth_info.impersonate_groups = Some(vec!["system:nodes".into()]);
    let node = Client::try_from(config).unwrap();
    let first_line = async |after: &Value| {
        let request = Request::get(format!("/euston/v1/config-changes?after={after}"));
        let stream = node
            .request_stream(request.body(Vec::new()).unwrap())
            .await
            .unwrap();
        let line = Box::pin(stream.lines()).try_next().await.unwrap().unwrap();
        serde_json::from_str::<Value>(&line).unwrap()
    };
    // A revision of a history that a restore has discarded.
    let start = first_line(&json!(u32::MAX)).await;
    assert_eq!(start["reset"], true);
    create::<Ingress>(client, ingress("web", "/")).await;
    for name in ["private", "tls"] {
        create::<Secret>(client, json!({"metadata": {"name": name}})).await;
    }
    let resumed = first_line(&start["revision"]).await;
    assert_eq!(resumed["secrets"], json!([["default", "tls"]]));
    assert_eq!(resumed["reset"], false);
}
