//! Certificates for Ingresses and Knative domains, from Pebble on loopback.

mod faults;
mod proxy;

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use euston_tests::wait::until;
use euston_tls::{Authority, Certificate, HttpsClient};
use http_body_util::BodyExt;
use k8s_openapi::api::core::v1::{Event, Secret};
use k8s_openapi::api::networking::v1::Ingress;
use kube::api::{Api, ListParams, Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use self::proxy::Proxy;
use crate::cluster::{Cluster, binary, finish, free_port, guest};
use crate::network::create;

struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A cluster, and an ACME server that finds every host at its gateway.
struct Setup {
    cluster: Cluster,
    client: Client,
    /// Trusts the certificates that Pebble issues.
    tls: TlsConnector,
    https: u16,
    flags: Vec<String>,
    proxy: Proxy,
    _pebble: [Process; 2],
    _dir: tempfile::TempDir,
}

fn spawn(program: PathBuf, arguments: &[String]) -> Process {
    let mut command = Command::new(program);
    command.args(arguments).stdout(Stdio::null());
    // No random delays and no randomly rejected nonces.
    command.envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_WFE_NONCEREJECT", "0")]);
    Process(command.spawn().unwrap())
}

/// Certificates last for `lifetime` seconds. With `is_reachable` false, validations go to a closed port.
async fn setup(lifetime: u32, is_reachable: bool) -> Option<Setup> {
    let tools = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/tools/pebble");
    if !tools.exists() {
        test_support::missing("Pebble: tests/fetch-pebble.sh");
        return None;
    }
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, content: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, content).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let authority = Authority::load_or_create(&dir.path().join("ca")).unwrap();
    let own = authority
        .issue_server("pebble", &[], &["127.0.0.1".to_owned()])
        .unwrap();
    let [acme, management, dns, dns_management, http, https] = [(); 6].map(|()| free_port());
    let config = json!({"pebble": {
        "listenAddress": format!("127.0.0.1:{acme}"),
        "managementListenAddress": format!("127.0.0.1:{management}"),
        "certificate": file("tls.crt", &own.cert_pem),
        "privateKey": file("tls.key", &own.key_pem),
        "httpPort": if is_reachable { http } else { 1 },
        "certificateValidityPeriod": lifetime,
    }});
    let resolver = format!(
        "-dns01=127.0.0.1:{dns} -management=127.0.0.1:{dns_management} -defaultIPv6= -http01= -https01= -tlsalpn01="
    );
    let resolver: Vec<_> = resolver.split(' ').map(str::to_owned).collect();
    let server = [
        format!("-config={}", file("pebble.json", &config.to_string())),
        format!("-dnsserver=127.0.0.1:{dns}"),
    ];
    let pebble = [
        spawn(tools.join("pebble-challtestsrv"), &resolver),
        spawn(tools.join("pebble"), &server),
    ];
    let client = HttpsClient::new(authority.ca_pem(), None).unwrap();
    let root = until("Pebble serves its root", || async {
        for port in [acme, dns] {
            TcpStream::connect(("127.0.0.1", port))
                .await
                .map_err(|error| error.to_string())?;
        }
        let request = http::Request::get(format!("https://127.0.0.1:{management}/roots/0"));
        let response = client
            .send(request.body(euston_network::empty()).unwrap())
            .await;
        let body = response.map_err(|error| error.to_string())?.into_body();
        Ok::<_, String>(String::from_utf8(body.collect().await.unwrap().to_bytes().into()).unwrap())
    })
    .await;
    // As from `openssl req -x509`: the server's certificate is also the CA file.
    let identity = test_support::Identity::self_signed(&["127.0.0.1"]);
    let proxy = Proxy::start(acme, authority.ca_pem(), &identity).await;
    let flags = vec![
        format!("--ingress-http={http}"),
        format!("--ingress-https={https}"),
        format!("--acme-directory=https://127.0.0.1:{}/dir", proxy.port),
        format!("--acme-ca-file={}", file("ca.crt", &identity.ca)),
        "--acme-email=admin@shop.example".to_owned(),
    ];
    let cluster = Cluster::start(&Vec::from_iter(flags.iter().map(String::as_str)));
    Some(Setup {
        client: cluster.client().await,
        cluster,
        tls: TlsConnector::from(Arc::new(euston_tls::client_config(&root, None).unwrap())),
        https,
        flags,
        proxy,
        _pebble: pebble,
        _dir: dir,
    })
}

impl Setup {
    /// Waits until the gateway shows a certificate from Pebble for `host`, other than `old`.
    async fn served(&self, host: &'static str, old: Option<&[u8]>) -> Vec<u8> {
        until(host, || async {
            let stream = TcpStream::connect(("127.0.0.1", self.https)).await;
            let stream = stream.map_err(|error| error.to_string())?;
            let stream = self.tls.connect(host.try_into().unwrap(), stream).await;
            let stream = stream.map_err(|error| error.to_string())?;
            let shown = stream.get_ref().1.peer_certificates().unwrap()[0].to_vec();
            match Some(&shown[..]) == old {
                true => Err("the certificate is the old one".to_owned()),
                false => Ok(shown),
            }
        })
        .await
    }
}

fn ingress(name: &str, host: &str, secret: &str) -> Value {
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    json!({
        "metadata": {"name": name, "annotations": {"kubernetes.io/tls-acme": "true", "euston.dev/force-tls": "true"}},
        "spec": {
            "tls": [{"hosts": [host], "secretName": secret}],
            "rules": [{"host": host, "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}}],
        },
    })
}

async fn warned(client: &Client, ingress: &str, text: &str) {
    let events: Api<Event> = Api::default_namespaced(client.clone());
    let about =
        ListParams::default().fields(&format!("involvedObject.name={ingress},type=Warning"));
    until(text, || async {
        let list = events.list(&about).await.unwrap();
        let messages: Vec<_> = list.into_iter().filter_map(|event| event.message).collect();
        match messages.iter().any(|message| message.contains(text)) {
            true => Ok(()),
            false => Err(format!("{messages:?}")),
        }
    })
    .await;
}

async fn solvers_are_gone(client: &Client) {
    let ingresses: Api<Ingress> = Api::default_namespaced(client.clone());
    until("no solver is left", || async {
        let list = ingresses.list(&ListParams::default()).await.unwrap();
        let mut names = list.iter().map(ResourceExt::name_any);
        names
            .find(|name| name.starts_with("acme-solver-"))
            .map_or(Ok(()), Err)
    })
    .await;
}

async fn knative(setup: &Setup) {
    setup.cluster.push_guests(&["hello"]);
    let post = async |path: &str, object: Value| {
        let request = http::Request::post(path).header("content-type", "application/json");
        let request = request.body(object.to_string().into_bytes()).unwrap();
        setup.client.request_text(request).await.unwrap();
    };
    let app = json!({"apiVersion": "serving.knative.dev/v1", "kind": "Service", "metadata": {"name": "hello"},
        "spec": {"template": {"spec": {"containers": [{"image": "hello:v1"}]}}}});
    let apps = "/apis/serving.knative.dev/v1/namespaces/default/services";
    post(apps, app).await;
    let mapping = json!({"apiVersion": "serving.knative.dev/v1beta1", "kind": "DomainMapping", "metadata": {"name": "own.example"},
        "spec": {"ref": {"apiVersion": "serving.knative.dev/v1", "kind": "Service", "name": "hello"}}});
    post(
        "/apis/serving.knative.dev/v1beta1/namespaces/default/domainmappings",
        mapping,
    )
    .await;
    post(
        "/api/v1/namespaces",
        json!({"metadata": {"name": "knative-serving"}}),
    )
    .await;
    for (name, key, value) in [
        ("config-domain", "apps.example", ""),
        ("config-network", "external-domain-tls", "Enabled"),
    ] {
        let map = json!({"metadata": {"name": name}, "data": {key: value}});
        post("/api/v1/namespaces/knative-serving/configmaps", map).await;
    }
    setup.served("hello.default.apps.example", None).await;
    setup.served("own.example", None).await;
    let expect = format!("https://hello.default.apps.example:{}", setup.https);
    until("the URL has the scheme https", || async {
        let request = http::Request::get(format!("{apps}/hello")).body(Vec::new());
        let app: Value = setup.client.request(request.unwrap()).await.unwrap();
        let url = &app["status"]["url"];
        if *url == expect {
            Ok(())
        } else {
            Err(url.to_string())
        }
    })
    .await;
}

#[tokio::test]
async fn ingresses_and_knative_domains_get_certificates() {
    let Some(setup) = setup(3600, true).await else {
        return;
    };
    let client = &setup.client;
    let secrets: Api<Secret> = Api::default_namespaced(client.clone());
    create::<Secret>(
        client,
        json!({"metadata": {"name": "password"}, "stringData": {"a": "b"}}),
    )
    .await;
    create::<Ingress>(client, ingress("other", "other.example", "password")).await;
    create::<Ingress>(client, ingress("shop", "shop.example", "shop-tls")).await;
    setup.served("shop.example", None).await;

    // A second Ingress extends the certificate.
    create::<Ingress>(client, ingress("www", "www.shop.example", "shop-tls")).await;
    let both = setup.served("www.shop.example", None).await;
    let data = secrets.get("shop-tls").await.unwrap().data.unwrap();
    let certificate = Certificate::parse(std::str::from_utf8(&data["tls.crt"].0).unwrap());
    let mut names = certificate.unwrap().names().unwrap();
    names.sort();
    assert_eq!(names, ["shop.example", "www.shop.example"]);

    // A damaged certificate is replaced.
    let damage = Patch::Merge(json!({"stringData": {"tls.crt": "damaged"}}));
    secrets
        .patch("shop-tls", &PatchParams::default(), &damage)
        .await
        .unwrap();
    setup.served("shop.example", Some(&both)).await;

    warned(client, "other", "lacks the label").await;
    let password = secrets.get("password").await.unwrap().data.unwrap();
    assert_eq!(Vec::from_iter(password.keys()), ["a"]);
    knative(&setup).await;
    solvers_are_gone(client).await;
}

#[tokio::test]
async fn a_certificate_is_renewed() {
    let Some(setup) = setup(20, true).await else {
        return;
    };
    create::<Ingress>(&setup.client, ingress("shop", "shop.example", "shop-tls")).await;
    let first = setup.served("shop.example", None).await;
    setup.served("shop.example", Some(&first)).await;
}

#[tokio::test]
async fn a_failed_validation_is_reported_with_the_reason_of_the_ca() {
    let Some(setup) = setup(3600, false).await else {
        return;
    };
    create::<Ingress>(&setup.client, ingress("shop", "shop.example", "shop-tls")).await;
    warned(
        &setup.client,
        "shop",
        "the validation of shop.example failed",
    )
    .await;
    warned(&setup.client, "shop", "retrying in 2m").await;
    solvers_are_gone(&setup.client).await;
}

#[tokio::test]
async fn a_request_without_a_configured_ca_is_reported() {
    let cluster = Cluster::start(&[]);
    let client = cluster.client().await;
    create::<Ingress>(&client, ingress("shop", "shop.example", "shop-tls")).await;
    warned(&client, "shop", "without --acme-directory").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deployed_domain_gets_a_certificate() {
    let Some(setup) = setup(3600, true).await else {
        return;
    };
    let mut command = Command::new(binary());
    command.args(["deploy", &guest("hello.wasm"), "--domain", "localhost"]);
    command.args(["--node-port", "30665", "--kubeconfig"]);
    command
        .arg(setup.cluster.kubeconfig())
        .stdout(Stdio::piped());
    let output = finish(command.spawn().unwrap(), "euston deploy");
    let url = String::from_utf8_lossy(&output.stdout);
    assert_eq!(url, format!("https://localhost:{}\n", setup.https));
    setup.served("localhost", None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_listener_gets_its_certificate_although_its_host_redirects() {
    let Some(setup) = setup(3600, true).await else {
        return;
    };
    let tls = json!({"certificateRefs": [{"name": "shop-tls"}]});
    let gateway = json!({"kind": "Gateway", "metadata": {"name": "shop", "annotations": {"kubernetes.io/tls-acme": "true"}},
    "spec": {"gatewayClassName": "euston", "listeners": [
        {"name": "http", "protocol": "HTTP", "port": 80},
        {"name": "https", "protocol": "HTTPS", "port": 443, "hostname": "shop.example", "tls": tls},
    ]}});
    let route = json!({"kind": "HTTPRoute", "metadata": {"name": "shop"}, "spec": {
        "parentRefs": [{"name": "shop", "sectionName": "http"}], "hostnames": ["shop.example"],
        "rules": [{"filters": [{"type": "RequestRedirect", "requestRedirect": {"scheme": "https"}}]}],
    }});
    for (plural, mut object) in [("httproutes", route), ("gateways", gateway)] {
        object["apiVersion"] = json!("gateway.networking.k8s.io/v1");
        until("the Gateway API is served", || async {
            let request = http::Request::post(format!(
                "/apis/gateway.networking.k8s.io/v1/namespaces/default/{plural}"
            ));
            let request = request
                .header("content-type", "application/json")
                .body(object.to_string().into_bytes());
            setup
                .client
                .request_text(request.unwrap())
                .await
                .map_err(|error| error.to_string())
        })
        .await;
    }
    setup.served("shop.example", None).await;
    solvers_are_gone(&setup.client).await;
}
