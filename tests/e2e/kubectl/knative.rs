//! Knative Serving applications from unchanged manifests.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Instant;

use euston_tests::wait::PATIENCE;

use super::steps::Step;

/// As in Knative's tutorial, with an image of this cluster. It scales to zero early, to keep the
/// test short.
const BLUE: &str = r#"
apiVersion: serving.knative.dev/v1
kind: Service
metadata: { name: hello }
spec:
  template:
    metadata: { annotations: { autoscaling.knative.dev/window: "2s" } }
    spec:
      containers:
        - { image: "hello:v1", ports: [{ containerPort: 8080 }], env: [{ name: NAME, value: blue }] }
"#;

/// The same with a second, named revision that gradually gets half of the requests.
const GREEN: &str = r#"
apiVersion: serving.knative.dev/v1
kind: Service
metadata: { name: hello, annotations: { serving.knative.dev/rollout-duration: 2s } }
spec:
  template:
    metadata: { annotations: { autoscaling.knative.dev/window: "2s" } }
    spec:
      containers:
        - { image: "hello:v1", ports: [{ containerPort: 8080 }], env: [{ name: NAME, value: green }] }
  traffic:
    - { latestRevision: true, percent: 50, tag: new }
    - { revisionName: hello-00001, percent: 50 }
"#;

const SUM: &str = r#"
apiVersion: serving.knative.dev/v1
kind: Service
metadata: { name: sum }
spec:
  template: { spec: { containers: [{ image: "hello:v1" }] } }
  traffic: [{ latestRevision: true, percent: 60 }]
"#;

/// A number where a text belongs.
const MISTYPED: &str = r#"
apiVersion: serving.knative.dev/v1
kind: Service
metadata: { name: mistyped }
spec:
  template: { spec: { containers: [{ image: "hello:v1", env: [{ name: SIZE, value: 7 }] }] } }
"#;

const BROKEN: &str = r#"
apiVersion: serving.knative.dev/v1
kind: Service
metadata: { name: broken }
spec:
  template: { spec: { containers: [{ image: "nobody/has:this" }] } }
"#;

/// A further domain for it, and a claim that denies it another.
const DOMAINS: &str = r#"
apiVersion: serving.knative.dev/v1beta1
kind: DomainMapping
metadata: { name: shop.localhost }
spec: { ref: { name: hello, kind: Service, apiVersion: serving.knative.dev/v1 } }
---
apiVersion: networking.internal.knative.dev/v1alpha1
kind: ClusterDomainClaim
metadata: { name: taken.localhost }
spec: { namespace: kube-public }
---
apiVersion: serving.knative.dev/v1beta1
kind: DomainMapping
metadata: { name: taken.localhost }
spec: { ref: { name: hello, kind: Service, apiVersion: serving.knative.dev/v1 } }
"#;

pub const DEPLOY: &[Step] = &[
    (
        "apply -f -",
        BLUE,
        true,
        "service.serving.knative.dev/hello created",
    ),
    (
        "wait ksvc/hello --for=condition=Ready --timeout=50s",
        "",
        true,
        "condition met",
    ),
    ("get ksvc", "", true, "LATESTREADY"),
    ("get revisions", "", true, "hello-00001"),
    ("apply -f -", SUM, false, "sum up to 100"),
    ("apply -f -", MISTYPED, false, "env[0].value"),
    ("apply -f -", BROKEN, true, "created"),
    (
        "wait ksvc/broken --for=condition=Ready=False --timeout=50s",
        "",
        true,
        "condition met",
    ),
    ("get ksvc broken", "", true, "RevisionFailed"),
    ("delete ksvc broken", "", true, "deleted"),
    (
        "apply -f -",
        DOMAINS,
        true,
        "domainmapping.serving.knative.dev/taken.localhost created",
    ),
    (
        "wait domainmapping/shop.localhost --for=condition=Ready --timeout=50s",
        "",
        true,
        "condition met",
    ),
    (
        "get domainmapping taken.localhost",
        "",
        true,
        "DomainAlreadyClaimed",
    ),
];

pub const CHANGE: &[Step] = &[
    ("apply -f -", GREEN, true, "configured"),
    (
        "wait ksvc/hello --for=jsonpath={.status.latestReadyRevisionName}=hello-00002 --timeout=50s",
        "",
        true,
        "condition met",
    ),
    (
        "wait ksvc/hello --for=condition=Ready --timeout=50s",
        "",
        true,
        "condition met",
    ),
];

pub const SLEEP: &[Step] = &[
    (
        "wait revision/hello-00001 --for=jsonpath={.status.desiredReplicas}=0 --timeout=50s",
        "",
        true,
        "condition met",
    ),
    (
        "wait revision/hello-00002 --for=jsonpath={.status.desiredReplicas}=0 --timeout=50s",
        "",
        true,
        "condition met",
    ),
    ("get ksvc hello", "", true, "True"),
];

pub const END: &[Step] = &[
    ("delete ksvc hello --timeout=50s", "", true, "deleted"),
    ("delete -f -", DOMAINS, true, "deleted"),
    (
        "wait --for=delete route/hello service/hello --timeout=50s",
        "",
        true,
        "",
    ),
];

/// Waits until an application responds with this. The node learns of a Route shortly after it is
/// ready.
pub fn answers(url: &str, wanted: &str) {
    let end = Instant::now() + PATIENCE;
    loop {
        let answer = ask(url);
        if answer.contains(wanted) {
            return;
        }
        assert!(Instant::now() < end, "{url}: {wanted:?} is not in {answer}");
    }
}

/// What an application answers at its URL, as a Route's status has it. Names below `localhost` are this machine's, which
/// not every resolver knows.
pub fn ask(url: &str) -> String {
    let authority = url.strip_prefix("http://").unwrap_or(url);
    let (host, port) = authority.split_once(':').unwrap_or((authority, "80"));
    assert!(host.ends_with(".localhost"), "{url}");
    let mut stream = TcpStream::connect(("127.0.0.1", port.parse().unwrap())).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let request = format!("GET / HTTP/1.1\r\nhost: {authority}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}
