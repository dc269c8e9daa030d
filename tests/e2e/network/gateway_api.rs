//! The Gateway API and ingress-nginx's Ingresses, as a team and its operator use them.

use std::process::Command;

use euston_tls::Authority;

use super::*;
use crate::cluster::{binary, free_port};
use crate::kubectl::session::Session;

pub(super) const API: &str = "gateway.networking.k8s.io/v1";

/// `line` is `apply` with its flags.
pub(super) fn run(session: &Session, line: &str, objects: Value) {
    let documents = objects.as_array().unwrap().iter().map(Value::to_string);
    session.expect(
        &format!("{line} -f -"),
        &documents.collect::<String>(),
        (true, ""),
    );
}

/// Waits until kubectl's output contains the text.
pub(super) async fn shows(session: &Session, line: &str, text: &str) {
    until(text, || async {
        let output = session.run(line);
        output.contains(text).then_some(()).ok_or(output)
    })
    .await;
}

fn secret(namespace: &str, chain: &str, key: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"namespace": namespace, "name": "tls"}, "stringData": {"tls.crt": chain, "tls.key": key}})
}

pub(super) fn route(name: &str, service: &str) -> Value {
    json!({"apiVersion": API, "kind": "HTTPRoute", "metadata": {"name": name}, "spec": {
        "parentRefs": [{"name": "public"}], "hostnames": [SHOP],
        "rules": [{"matches": [{"path": {"value": format!("/{name}")}}], "backendRefs": [{"name": service, "port": 80}]}],
    }})
}

pub(super) async fn start_hello(session: &Session) {
    session.cluster.push_guests(&["hello"]);
    session.prints(
        "create deployment hello --image hello:v1 --port 80",
        "created",
    );
    session.prints("expose deployment hello", "exposed");
    shows(session, "get gatewayclass euston", "True").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_teams_gateway_serves_and_its_status_follows_each_fault() {
    let Some(session) = &Session::start(&[]) else {
        return;
    };
    start_hello(session).await;
    session.prints("create namespace keys", "created");
    session.prints(
        "create rolebinding ada --clusterrole edit --user ada",
        "created",
    );
    let (http, https) = gateway(&session.cluster.client().await, "node-1").await;
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::load_or_create(dir.path()).unwrap();
    let [first, second] = [(); 2].map(|()| {
        authority
            .issue_server("shop", &[], &[SHOP.to_owned()])
            .unwrap()
    });
    let tls = TlsConnector::from(Arc::new(
        euston_tls::client_config(authority.ca_pem(), None).unwrap(),
    ));
    let over_tls = async || {
        let stream = TcpStream::connect(https).await.unwrap();
        let stream = tls.connect(SHOP.try_into().unwrap(), stream).await;
        ask(stream.map_err(|error| error.to_string())?, SHOP, "/env").await
    };
    let own = SocketAddr::new(http.ip(), free_port());
    let occupant = std::net::TcpListener::bind(own).unwrap();
    let public = json!({"apiVersion": API, "kind": "Gateway", "metadata": {"name": "public"}, "spec": {"gatewayClassName": "euston", "listeners": [
        {"name": "http", "protocol": "HTTP", "port": 80},
        {"name": "https", "protocol": "HTTPS", "port": 443, "tls": {"certificateRefs": [{"namespace": "keys", "name": "tls"}]}},
        {"name": "own", "protocol": "HTTP", "port": own.port()},
    ]}});
    run(
        session,
        "apply -n keys",
        json!([secret("keys", &first.cert_pem, &first.key_pem)]),
    );
    shows(session, "auth can-i create httproutes --as ada", "yes").await;
    run(
        session,
        "apply --as ada",
        json!([public, route("env", "hello"), route("lost", "lost")]),
    );
    until("the route serves", || get(http, SHOP, "/env")).await;
    until("the route without a Service responds with 500", || async {
        let error = get(http, SHOP, "/lost").await.unwrap_err();
        error.contains(" 500 ").then_some(()).ok_or(error)
    })
    .await;
    shows(session, "get httproute lost -o yaml", "BackendNotFound").await;
    let listener = |index, field| {
        format!("get gateway public -o jsonpath={{.status.listeners[{index}].{field}}}")
    };
    shows(session, &listener(0, "attachedRoutes"), "2").await;
    shows(session, &listener(1, "conditions"), "RefNotPermitted").await;
    shows(session, &listener(2, "conditions"), "No ready node listens").await;
    assert!(over_tls().await.is_err());
    let may_read =
        "auth can-i get secret/tls -n keys --as system:node:node-1 --as-group system:nodes";
    assert!(session.run(may_read).starts_with("no"));

    drop(occupant);
    let grant = json!({"apiVersion": API, "kind": "ReferenceGrant", "metadata": {"namespace": "keys", "name": "tls"}, "spec": {
        "from": [{"group": "gateway.networking.k8s.io", "kind": "Gateway", "namespace": "default"}], "to": [{"group": "", "kind": "Secret"}],
    }});
    run(session, "apply -n keys", json!([grant]));
    until("HTTPS serves", over_tls).await;
    until("the listener's own port serves", || get(own, SHOP, "/env")).await;
    shows(session, &listener(2, "conditions[3].status"), "True").await;

    let mut status = Command::new(binary());
    status
        .arg("status")
        .env("KUBECONFIG", session.cluster.kubeconfig());
    until("the status names the route", || {
        let output = String::from_utf8(status.output().unwrap().stdout).unwrap();
        async move {
            output
                .contains(r#"The Service "lost" does not exist"#)
                .then_some(())
                .ok_or(output)
        }
    })
    .await;

    // A renewal with the wrong key.
    run(
        session,
        "apply -n keys",
        json!([secret("keys", &second.cert_pem, &first.key_pem)]),
    );
    shows(session, &listener(1, "conditions"), "does not belong").await;
    session.prints(
        "annotate deployment hello euston.dev/scale-to-zero=2s",
        "annotated",
    );
    shows(session, "get deployment hello", " 0/0 ").await;
    over_tls().await.unwrap();

    // A newer Service waits for the listener's port, and then keeps it from a newer Gateway.
    let expose = format!(
        "expose deployment hello --name late --type LoadBalancer --port {} --target-port 80",
        own.port()
    );
    session.prints(&expose, "exposed");
    assert!(
        get(own, "other.example", "/")
            .await
            .unwrap_err()
            .contains("no route")
    );
    session.prints("delete gateway public --as ada", "deleted");
    shows(
        session,
        "get httproute env -o jsonpath={.status}",
        r#"{"parents":[]}"#,
    )
    .await;
    until("the Service has the port", || {
        get(own, "other.example", "/")
    })
    .await;
    assert!(get(http, SHOP, "/env").await.unwrap_err().contains(" 404 "));
    run(session, "apply", json!([public]));
    shows(session, &listener(2, "conditions"), "No ready node listens").await;
    get(own, "other.example", "/").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_definition_replaces_the_built_in_one_without_a_conflict_and_stays() {
    const GET: &str = "get crd httproutes.gateway.networking.k8s.io -o json";
    let Some(session) = Session::start(&[]) else {
        return;
    };
    shows(&session, "get gatewayclass euston", "True").await;
    run(&session, "apply", json!([route("kept", "hello")]));
    let mut definition: Value = serde_json::from_str(&session.run(GET)).unwrap();
    let meta = definition["metadata"].take();
    definition["metadata"] = json!({"name": meta["name"], "annotations": meta["annotations"]});
    definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["description"] =
        json!("From upstream");
    run(&session, "apply --server-side", json!([definition]));
    session.prints("delete gatewayclass euston", "deleted");
    let session = session.restart(&[]);
    shows(&session, "get gatewayclass euston", "True").await;
    session.prints(GET, "From upstream");
    session.prints("get httproutes", "kept");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ingress_for_nginx_says_what_it_lacks_and_works_once_its_class_is_adopted() {
    let Some(session) = &Session::start(&[]) else {
        return;
    };
    start_hello(session).await;
    let (http, _) = gateway(&session.cluster.client().await, "node-1").await;
    let nginx = "--annotation nginx.ingress.kubernetes.io";
    let create = format!(
        "create ingress shop --class nginx --rule {SHOP}/*=hello:80 {nginx}/auth-type=basic {nginx}/auth-secret=users"
    );
    session.prints(&create, "euston.dev/defaults: nginx");
    shows(session, "events --for ingress/shop", "ClassNotFound").await;
    let class = json!({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "spec": {"controller": "euston.dev/gateway"},
        "metadata": {"name": "nginx", "annotations": {"euston.dev/defaults": "nginx"}}});
    run(session, "apply", json!([class]));
    fails(http, " 403 ").await;
    shows(session, "events --for ingress/shop", "SecretNotFound").await;
    session.prints(
        "create secret generic users --from-literal auth=ada:{PLAIN}secret",
        "created",
    );
    fails(http, " 401 ").await;
    let curl = |flags: &str| {
        let mut command = Command::new("curl");
        command.args([
            "-si",
            "--noproxy",
            "*",
            "-m",
            "60",
            "-u",
            "ada:secret",
            "-H",
            &format!("host: {SHOP}"),
        ]);
        let output = command
            .args(flags.split_whitespace())
            .arg(format!("http://{http}/"))
            .output()
            .unwrap();
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    until("the password is accepted", || async {
        Some(curl(""))
            .filter(|all| all.contains("Hello"))
            .ok_or_else(String::new)
    })
    .await;
    assert!(curl("-X PUT -H content-length:2000000").contains(" 413 "));
    let refused = session.run("annotate ingress shop euston.dev/client-rate-limit=often");
    assert!(refused.contains("must be N/s"), "{refused}");
}
