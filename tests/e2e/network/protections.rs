//! Protections on each kind that publishes a host, and the isolation of teams, with kubectl.

use std::process::Command;

use super::gateway_api::{API, route, run, shows, start_hello};
use super::*;
use crate::cluster::binary;
use crate::kubectl::session::Session;

const PASSWORD: &str = "euston.dev/basic-auth-secret";
const LOGIN: &str =
    "create secret generic login --from-literal username=ada --from-literal password=secret";

async fn responds(at: SocketAddr, (host, path): (&str, &str), status: u16) {
    until(&format!("{host}{path} responds with {status}"), || async {
        let (Ok(text) | Err(text)) = get(at, host, path).await;
        text.starts_with(&format!("HTTP/1.1 {status} "))
            .then_some(())
            .ok_or(text)
    })
    .await;
}

async fn reports(session: &Session, text: &str) {
    until(text, || async {
        let output = Command::new(binary())
            .arg("status")
            .env("KUBECONFIG", session.cluster.kubeconfig())
            .output();
        let output = String::from_utf8(output.unwrap().stdout).unwrap();
        output.contains(text).then_some(()).ok_or(output)
    })
    .await;
}

fn applies(session: &Session, object: &Value, outcome: (bool, &str)) {
    session.expect("apply -f -", &object.to_string(), outcome);
}

async fn start(session: &Session) -> SocketAddr {
    start_hello(session).await;
    session.prints(LOGIN, "created");
    gateway(&session.cluster.client().await, "node-1").await.0
}

fn public(listeners: Value) -> Value {
    json!({"apiVersion": API, "kind": "Gateway", "metadata": {"name": "public"}, "spec": {"gatewayClassName": "euston", "listeners": listeners}})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_faulty_protection_is_refused_or_closes_its_paths_and_the_status_says_why() {
    let Some(session) = &Session::start(&[]) else {
        return;
    };
    let http = start(session).await;
    run(
        session,
        "apply",
        json!([public(
            json!([{"name": "http", "protocol": "HTTP", "port": 80}])
        )]),
    );
    session.prints(
        &format!("create ingress shop --rule {SHOP}/*=hello:80"),
        "created",
    );
    responds(http, (SHOP, "/env"), 200).await;
    let refuses = |line: &str, why| session.expect(line, "", (false, why));
    for object in [
        "service/hello",
        "deployment/hello",
        "gateway/public",
        "ingressclass/euston",
    ] {
        refuses(
            &format!("annotate {object} {PASSWORD}=login"),
            "protects nothing here",
        );
    }
    let template =
        json!({"spec": {"template": {"metadata": {"annotations": {PASSWORD: "login"}}}}});
    session.expect(
        "patch deployment hello --patch-file /dev/stdin",
        &template.to_string(),
        (false, "spec.template.metadata.annotations["),
    );
    let spec = json!({"image": "hello:v1", "executor": "containerd-shim-spin", "replicas": 1, "serviceAnnotations": {PASSWORD: "login"}});
    let app = json!({"apiVersion": "core.spinkube.dev/v1alpha1", "kind": "SpinApp", "metadata": {"name": "spin"}, "spec": spec});
    shows(session, "get spinapps", "No resources").await;
    applies(session, &app, (false, "spec.serviceAnnotations["));
    refuses(
        "annotate ingress shop euston.dev/basic-auth-secert=login",
        "resembles",
    );
    refuses(
        "annotate ingress shop nginx.ingress.kubernetes.io/limit-rpm=1/m",
        "must be a number",
    );
    refuses(
        &format!("label ingress shop {PASSWORD}=login"),
        "not a label",
    );

    let mut private = route("env", "hello");
    private["metadata"]["annotations"] = json!({PASSWORD: "login"});
    let mut invalid = private.clone();
    invalid["spec"]["rules"][0]["matches"][0]["path"] =
        json!({"type": "RegularExpression", "value": "/env/(?!help).*"});
    applies(session, &invalid, (false, "cannot match"));
    private["spec"]["parentRefs"][0]["sectionName"] = json!("htp");
    applies(session, &private, (true, "a parent that does not serve it"));
    responds(http, (SHOP, "/env"), 401).await;
    responds(http, (SHOP, "/"), 200).await;
    reports(session, &format!("they apply to its paths on {SHOP}")).await;

    let status = json!({"nodeInfo": {"kubeletVersion": "v1.37.0+euston-0.2.0"}});
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "old", "annotations": {"euston.dev/gateway": "http=80"}}, "status": status});
    run(session, "create", json!([node]));
    let protect = format!("annotate ingress shop {PASSWORD}=login");
    shows(
        session,
        &format!("{protect} --dry-run=server"),
        "forbidden: the node old",
    )
    .await;
    session.prints("label httproute env stored=true", "labeled");
    session.prints("delete node old", "deleted");
    shows(session, &protect, "annotated").await;
    responds(http, (SHOP, "/"), 401).await;
    session.prints("delete secret login", "deleted");
    responds(http, (SHOP, "/"), 403).await;
    reports(session, "the password Secret login does not exist").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_knative_services_password_covers_its_tags_and_domains() {
    let Some(session) = &Session::start(&[]) else {
        return;
    };
    let http = start(session).await;
    let target = json!({"apiVersion": "serving.knative.dev/v1", "kind": "Service", "name": "app"});
    let mut app = json!({"apiVersion": target["apiVersion"], "kind": "Service", "metadata": {"name": "app"}, "spec": {
        "template": {"spec": {"containers": [{"image": "hello:v1"}]}}, "traffic": [{"latestRevision": true, "percent": 100, "tag": "new"}],
    }});
    let domain = json!({"apiVersion": "serving.knative.dev/v1beta1", "kind": "DomainMapping", "metadata": {"name": SHOP}, "spec": {"ref": target}});
    shows(session, "get ksvc,domainmappings", "No resources").await;
    run(session, "apply", json!([app, domain]));
    let all_respond = async |status| {
        for host in ["app.default.localhost", "new-app.default.localhost", SHOP] {
            responds(http, (host, "/"), status).await;
        }
    };
    all_respond(200).await;
    session.expect(
        "annotate ksvc app euston.dev/client-rate-limit=often",
        "",
        (false, "must be N/s"),
    );
    session.prints(&format!("annotate ksvc app {PASSWORD}=login"), "annotated");
    all_respond(401).await;
    session.prints(
        "annotate ingress app euston.dev/request-size-limit=7Mi",
        "annotated",
    );
    session.prints(&format!("annotate ksvc app {PASSWORD}-"), "annotated");
    all_respond(200).await;
    session.prints("get ingress app -o yaml", "7Mi");

    // The previous traffic stays while a target is missing.
    app["metadata"]["annotations"] = json!({PASSWORD: "login"});
    app["spec"]["traffic"] = json!([{"revisionName": "app-missing", "percent": 100}]);
    run(session, "apply", json!([app]));
    all_respond(401).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reaching_into_another_team_warns_until_teams_are_isolated() {
    const WARNING: &str = "once euston.dev/isolate-teams is set";
    let Some(session) = &Session::start(&[]) else {
        return;
    };
    let http = start(session).await;
    session.prints("create namespace blog", "created");
    let url = "euston.dev/auth-url=http://hello.default/status/401";
    session.prints(
        &format!("create ingress blog -n blog --rule blog.test/*=blog:80 --annotation {url}"),
        WARNING,
    );

    let listeners = json!([{"name": "any", "protocol": "HTTP", "port": 80}, {"name": "shop", "protocol": "HTTP", "port": 80, "hostname": SHOP}]);
    run(session, "apply", json!([public(listeners)]));
    let mut reaching = route("env", "hello");
    reaching["spec"]["parentRefs"][0]["sectionName"] = json!("any");
    applies(session, &reaching, (true, WARNING));

    let patterns = |number: u8| {
        let backend = json!({"service": {"name": "hello", "port": {"number": 80}}});
        let paths = Value::from_iter((0..256).map(|at| json!({"path": format!("/{at}/.*"), "pathType": "ImplementationSpecific", "backend": backend})));
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
            "metadata": {"name": format!("p{number}"), "annotations": {"nginx.ingress.kubernetes.io/rewrite-target": "/"}},
            "spec": {"rules": [{"host": format!("p{number}.test"), "http": {"paths": paths}}]}})
    };
    run(session, "apply", (1..=4).map(patterns).collect());
    applies(session, &patterns(5), (true, WARNING));
    let targets = [
        ("blog.test", "/"),
        (SHOP, "/env"),
        ("p5.test", "/1/a"),
        ("p4.test", "/1/a"),
    ];
    let all_respond = async |statuses: [u16; 4]| {
        for (target, status) in targets.into_iter().zip(statuses) {
            responds(http, target, status).await;
        }
    };
    all_respond([401, 200, 200, 200]).await;
    reports(session, WARNING).await;

    for (verb, key, refusal) in [
        ("label", "isolate-teams", "only as an annotation"),
        ("annotate", "reserved-host", "resembles"),
    ] {
        session.expect(
            &format!("{verb} ingressclass euston euston.dev/{key}=true"),
            "",
            (false, refusal),
        );
    }
    session.prints(
        "annotate ingressclass euston euston.dev/isolate-teams=true",
        "annotated",
    );
    all_respond([500, 404, 404, 200]).await;
    applies(
        session,
        &patterns(6),
        (false, "more than 1024 regular expressions"),
    );
    session.prints("label ingress p5 stored=true", "labeled");
    reports(session, "no ReferenceGrant in the namespace default").await;

    let grant = json!({"apiVersion": API, "kind": "ReferenceGrant", "metadata": {"name": "login"}, "spec": {
        "from": [{"group": "networking.k8s.io", "kind": "Ingress", "namespace": "blog"}], "to": [{"group": "", "kind": "Service", "name": "hello"}],
    }});
    run(session, "apply", json!([grant]));
    session.prints("delete ingress p1", "deleted");
    all_respond([401, 404, 200, 200]).await;
    session.prints(
        "annotate ingressclass euston euston.dev/isolate-teams-",
        "annotated",
    );
    all_respond([401, 200, 200, 200]).await;
}
