//! A release's domains and protections through failures, rollbacks and other clients' changes.

use std::collections::BTreeSet;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::thread::sleep;
use std::time::Duration;

use k8s_openapi::api::core::v1::Service;
use serde_json::{Value, json};
use test_support::loopback::{free_node_port, free_port};
use tokio::runtime::Runtime;

use super::project::{command, deploy};
use super::session::Session;
use crate::cluster::{binary, finish, guest};

const PRIVATE: &str = "env.NAME = 'private'\ngateway.password-secret = 'login'";
const PUBLIC: &str = "env.NAME = 'public'";
const CRASHES: &str = "port = 80\nargs = ['exit', '3']";
/// `ada:secret`
const LOGIN: &str = "authorization: Basic YWRhOnNlY3JldA==\r\n";
const OTHER: &str = "env.NAME = 'other'\ngateway.password-secret = 'other'";
/// `ada:other`
const OTHER_LOGIN: &str = "authorization: Basic YWRhOm90aGVy\r\n";
const OTHER_SECRET: &str =
    "create secret generic other --from-literal username=ada --from-literal password=other";
const ALLOW_UPDATES: &str = "delete validatingadmissionpolicybinding frozen";
const A: &str = "a.localhost";
const B: &str = "b.localhost";

/// The whole response, or nothing.
fn request(address: SocketAddr, host: &str, headers: &str) -> String {
    let mut response = String::new();
    if let Ok(mut stream) = TcpStream::connect(address) {
        stream
            .set_read_timeout(Some(Duration::from_secs(5)))
            .unwrap();
        let head = format!("GET / HTTP/1.1\r\nhost: {host}\r\n{headers}connection: close\r\n\r\n");
        let _ = stream.write_all(head.as_bytes());
        let _ = stream.read_to_string(&mut response);
    }
    response
}

struct Shop {
    session: Session,
    gateway: SocketAddr,
    projects: tempfile::TempDir,
}

impl Shop {
    fn start() -> Option<Self> {
        let port = free_port();
        let session = Session::start(&["--ingress-http", &port.to_string()])?;
        let secret = "create secret generic login --from-literal username=ada --from-literal password=secret";
        session.prints(secret, "created");
        Some(Self {
            session,
            gateway: ([127, 0, 0, 1], port).into(),
            projects: tempfile::tempdir().unwrap(),
        })
    }

    fn project(&self, domain: &str, keys: &[&str]) -> PathBuf {
        let dir = tempfile::tempdir_in(&self.projects).unwrap().keep();
        let source = guest(if keys.contains(&CRASHES) {
            "crasher.wasm"
        } else {
            "hello.wasm"
        });
        let file = format!(
            "name = 'shop'\nsource = '{source}'\ndomains = ['{domain}']\n{}",
            keys.join("\n")
        );
        fs::write(dir.join("euston.toml"), file).unwrap();
        dir
    }

    fn deploy(&self, domain: &str, keys: &[&str]) -> Result<Value, String> {
        deploy(&self.project(domain, keys), &self.session.cluster, "")
    }

    fn spawn(&self, domain: &str, keys: &[&str]) -> Child {
        command(
            &self.project(domain, keys),
            &self.session.cluster.kubeconfig(),
            "",
        )
        .spawn()
        .unwrap()
    }

    fn deploy_file(&self, file: &str, flags: &str) -> Result<Value, String> {
        deploy(
            self.projects.path(),
            &self.session.cluster,
            &format!("{} --name shop {flags}", guest(file)),
        )
    }

    /// Returns its warnings and errors.
    fn roll_back(&self) -> String {
        let mut command = Command::new(binary());
        command
            .args(["app", "rollback", "shop"])
            .env("KUBECONFIG", self.session.cluster.kubeconfig());
        let child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn();
        let errors = String::from_utf8(finish(child.unwrap(), "the rollback").stderr).unwrap();
        errors
            .lines()
            .filter(|line| !line.starts_with("Target: ") && !line.starts_with("Waiting for "))
            .collect()
    }

    fn refuse_updates(&self, group: &str, resource: &str) {
        self.session.apply(&format!("
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {{name: frozen}}
spec:
  matchConstraints:
    resourceRules: [{{apiGroups: [{group}], apiVersions: [v1], operations: [UPDATE], resources: [{resource}]}}]
  validations: [{{expression: request.dryRun, message: {resource} are frozen}}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {{name: frozen}}
spec: {{policyName: frozen, validationActions: [Deny]}}"));
    }

    fn status(&self) -> String {
        let mut command = Command::new(binary());
        command
            .args(["status", "-o", "json"])
            .env("KUBECONFIG", self.session.cluster.kubeconfig());
        let child = command.stdout(Stdio::piped()).spawn();
        String::from_utf8(finish(child.unwrap(), "the status").stdout).unwrap()
    }

    #[track_caller]
    fn reports(&self, reason: &str) {
        let is_reported = (0..100).any(|_| {
            sleep(Duration::from_millis(200));
            self.status().contains(reason)
        });
        assert!(is_reported, "{}", self.status());
    }

    #[track_caller]
    fn responds(&self, host: &str, headers: &str, text: &str) {
        let has_text = (0..600).any(|_| {
            sleep(Duration::from_millis(50));
            request(self.gateway, host, headers).contains(text)
        });
        assert!(has_text, "{text}: {}", request(self.gateway, host, headers));
    }

    #[track_caller]
    fn is_private(&self, host: &str, name: &str) {
        self.responds(host, LOGIN, &format!("Hello, {name}!"));
        self.responds(host, "", " 401 ");
        self.session.prints("get service shop", "ClusterIP");
    }
}

#[test]
fn only_a_successful_project_or_the_flag_removes_authentication() {
    let Some(shop) = Shop::start() else { return };
    shop.deploy(A, &[PRIVATE]).unwrap();
    let crash = shop.deploy_file("crasher.wasm", "--port 81");
    assert!(crash.unwrap_err().contains("exit code 1"));
    shop.is_private(A, "private");
    shop.deploy(B, &[CRASHES]).unwrap_err();
    shop.is_private(A, "private");
    let job = shop.deploy_file("crasher.wasm", "");
    assert!(job.unwrap_err().contains("has authentication"));

    shop.deploy(A, &[PRIVATE]).unwrap();
    shop.deploy(B, &[PUBLIC]).unwrap();
    shop.responds(B, "", "Hello, public!");
    assert_eq!(shop.roll_back(), "");
    shop.is_private(A, "private");
    shop.responds(B, "", " 404 ");
    shop.session
        .prints("rollout undo deployment/shop", "keeps its authentication");
    shop.is_private(B, "public");
    // The template stays the same.
    shop.deploy(B, &[PUBLIC]).unwrap();
    shop.responds(B, "", "Hello, public!");
    shop.deploy(A, &[PRIVATE]).unwrap();
    assert!(shop.roll_back().contains("keeps its authentication"));

    let kept = shop.deploy_file("hello.wasm", "").unwrap();
    assert!(kept["warnings"].to_string().contains("--public"), "{kept}");
    shop.is_private(B, "world");
    let open = shop.deploy_file("hello.wasm", "--public").unwrap();
    super::deploy::serves(open["url"].as_str().unwrap(), "Hello, world!");

    shop.deploy(A, &[PUBLIC]).unwrap();
    shop.session.prints(
        "annotate ingress shop euston.dev/basic-auth-secret=login",
        "annotated",
    );
    shop.deploy(A, &[PUBLIC]).unwrap();
    shop.is_private(A, "public");
    shop.deploy_file("hello.wasm", "").unwrap();
    shop.is_private(A, "world");
}

#[test]
fn a_changed_password_reaches_only_its_own_release() {
    let Some(shop) = Shop::start() else { return };
    let (session, gateway) = (&shop.session, shop.gateway);
    session.prints(OTHER_SECRET, "created");
    shop.deploy(A, &[PRIVATE]).unwrap();
    shop.is_private(A, "private");
    // Both releases then have ready pods for a while.
    session.prints(
        r#"patch deployment shop -p {"spec":{"minReadySeconds":2}}"#,
        "patched",
    );
    let (stop, stopped) = mpsc::channel::<()>();
    let client = std::thread::spawn(move || {
        while stopped.recv_timeout(Duration::from_millis(5)) == Err(mpsc::RecvTimeoutError::Timeout)
        {
            for (login, forbidden) in [(LOGIN, "Hello, other!"), (OTHER_LOGIN, "Hello, private!")] {
                let response = request(gateway, A, login);
                assert!(
                    !response.contains(forbidden) && !response.contains(" 503 "),
                    "{response}"
                );
            }
        }
    });
    shop.deploy(A, &[OTHER, CRASHES]).unwrap_err();
    shop.is_private(A, "private");
    for check in ["", "rollout-check = true"] {
        shop.deploy(A, &[OTHER, check]).unwrap();
        shop.responds(A, OTHER_LOGIN, "Hello, other!");
        shop.deploy(A, &[PRIVATE, check]).unwrap();
        shop.is_private(A, "private");
    }
    drop(stop);
    client.join().unwrap();
}

#[test]
fn a_changed_password_waits_for_the_endpoints_of_its_release() {
    let Some(shop) = Shop::start() else { return };
    shop.session.prints(OTHER_SECRET, "created");
    shop.deploy(A, &[PRIVATE]).unwrap();
    shop.refuse_updates("discovery.k8s.io", "endpointslices");
    let deploying = shop.spawn(A, &[OTHER]);
    shop.session
        .prints("get events", "endpointslices are frozen");
    for _ in 0..100 {
        let response = request(shop.gateway, A, OTHER_LOGIN);
        assert!(response.contains(" 401 "), "{response}");
        sleep(Duration::from_millis(20));
    }
    shop.is_private(A, "private");
    shop.session.prints(ALLOW_UPDATES, "deleted");
    assert!(finish(deploying, "the deployment").status.success());
    shop.responds(A, OTHER_LOGIN, "Hello, other!");
}

#[test]
fn nodes_refuse_what_bypasses_a_private_release() {
    let Some(shop) = Shop::start() else { return };
    let (session, port) = (&shop.session, free_node_port());
    for (scaling, replicas) in [("", "1/1"), ("scaling.to-zero = '2s'", "0/0")] {
        shop.deploy(A, &[PRIVATE, scaling]).unwrap();
        shop.is_private(A, "private");
        session.prints("get deployment shop", replicas);
        // As a client of 0.3.0 and `kubectl apply` do before they write the Deployment.
        let service =
            json!({"spec": {"type": "NodePort", "ports": [{"port": 80, "nodePort": port}]}});
        for (kind, patch) in [
            ("service", service),
            ("ingress", json!({"metadata": {"annotations": null}})),
        ] {
            let line = format!("patch {kind} shop --type merge --patch-file /dev/stdin");
            session.expect(&line, &patch.to_string(), (true, "patched"));
        }
        shop.responds(A, "", " 403 ");
        shop.reports("AuthenticationRemoved");
        let node_port = SocketAddr::new(shop.gateway.ip(), port);
        TcpStream::connect(node_port).unwrap();
        for headers in ["", "connection: upgrade\r\nupgrade: websocket\r\n"] {
            assert!(!request(node_port, A, headers).contains("Hello"));
            assert!(request(shop.gateway, A, headers).contains(" 403 "));
        }
    }
}

#[test]
fn a_rollback_takes_no_address_from_another_application() {
    let Some(shop) = Shop::start() else { return };
    let port = free_node_port();
    shop.deploy(A, &[&format!("node-port = {port}")]).unwrap();
    shop.deploy(B, &[PUBLIC, &format!("node-port = {}", free_node_port())])
        .unwrap();
    for (flags, refusal) in [
        (format!("--domain {A}"), "already serves the domain"),
        (format!("--node-port {port}"), "has the node port"),
    ] {
        let flags = format!("{} --name blog {flags}", guest("hello.wasm"));
        deploy(shop.projects.path(), &shop.session.cluster, &flags).unwrap();
        let error = shop.roll_back();
        assert!(error.contains(refusal), "{error}");
        assert!(
            !shop
                .session
                .run("get replicasets -o yaml")
                .contains("rolled-back")
        );
        shop.responds(B, "", "Hello, public!");
    }
}

#[test]
fn a_release_needs_the_rights_for_what_it_changes() {
    let Some(shop) = Shop::start() else { return };
    let session = &shop.session;
    session.prints(
        "create role pods --verb=* --resource=deployments,replicasets",
        "created",
    );
    session.prints("create rolebinding pods --role=pods --user=dev", "created");
    shop.deploy(A, &[PRIVATE]).unwrap();
    shop.deploy(B, &[PRIVATE]).unwrap();
    session.prints("--as dev set env deployment/shop NAME=changed", "updated");
    shop.is_private(B, "changed");
    session.prints("--as dev rollout undo deployment/shop", "rolled back");
    let undo = "--as dev rollout undo deployment/shop --to-revision 1";
    session.expect(undo, "", (false, "cannot patch ingresses"));
    let set = session.run("get replicasets -o jsonpath={.items[0].metadata.name}");
    let trigger = json!([{"kind": "Trigger", "name": "all", "spec": {}}]);
    for (object, key, value, refusal) in [
        (
            "deployment/shop",
            "release",
            json!({"port": 80, "domains": [A]}),
            "ingresses",
        ),
        (
            "deployment/shop",
            "release",
            json!({"prot": 80}),
            "is invalid",
        ),
        (
            "deployment/shop",
            "events",
            trigger,
            "cannot create triggers",
        ),
        (
            &format!("replicaset/{}", set.trim()),
            "release",
            json!({}),
            "services",
        ),
    ] {
        let annotations = json!({format!("euston.dev/{key}"): value.to_string()});
        let patch = json!({"spec": {"template": {"metadata": {"annotations": annotations}}}});
        let line = format!("--as dev patch {object} --patch-file /dev/stdin");
        session.expect(&line, &patch.to_string(), (false, refusal));
    }
    shop.is_private(B, "private");
}

#[test]
fn pods_wait_for_a_protection_that_cannot_be_written() {
    let Some(shop) = Shop::start() else { return };
    shop.deploy(A, &[PUBLIC]).unwrap();
    shop.refuse_updates("networking.k8s.io", "ingresses");
    for rolls_back in [true, false] {
        let error = shop.deploy(A, &[PRIVATE]).unwrap_err();
        assert!(error.contains("ingresses are frozen"), "{error}");
        assert_eq!(
            shop.session.run("get replicasets -o name").lines().count(),
            1
        );
        shop.responds(A, "", "Hello, public!");
        if rolls_back {
            shop.reports("ReleaseBlocked");
            assert_eq!(shop.roll_back(), "");
            shop.session.prints("get service shop", "NodePort");
        }
    }
    shop.session.prints(ALLOW_UPDATES, "deleted");
    shop.is_private(A, "private");
}

fn random_step(shop: &Shop, step: u64) {
    let random = |purpose: &str, bound: u64| {
        let mut hasher = DefaultHasher::new();
        (step, purpose).hash(&mut hasher);
        hasher.finish() % bound
    };
    let domain = [A, B][random("domain", 2) as usize];
    let keys = [
        [PRIVATE, PRIVATE, PUBLIC][random("keys", 3) as usize],
        &format!("env.STEP = '{step}'"),
    ];
    match random("action", 8) {
        0 | 1 => drop(shop.deploy(domain, &keys).unwrap()),
        2 => drop(shop.deploy(domain, &[CRASHES]).unwrap_err()),
        3 => drop(shop.deploy_file("crasher.wasm", "--port 80").unwrap_err()),
        4 => drop(shop.roll_back()),
        5 => drop(shop.session.run("rollout undo deployment/shop")),
        6 => {
            let mut client = shop.spawn(domain, &keys);
            sleep(Duration::from_millis(random("delay", 600)));
            client.kill().unwrap();
            client.wait().unwrap();
        }
        _ => {
            let clients = [shop.spawn(A, &keys), shop.spawn(B, &[PRIVATE])];
            let results = clients.map(|client| finish(client, "a deployment"));
            assert!(
                results.iter().any(|one| one.status.success()),
                "{results:?}"
            );
        }
    }
}

#[test]
fn a_client_without_the_password_never_gets_a_private_release() {
    let Some(shop) = Shop::start() else { return };
    // Later public releases get this number back, so that no other test's cluster is polled.
    shop.deploy(A, &[PUBLIC, &format!("node-port = {}", free_node_port())])
        .unwrap();
    shop.deploy(A, &[PRIVATE]).unwrap();
    let (runtime, gateway) = (Runtime::new().unwrap(), shop.gateway);
    let services =
        kube::Api::<Service>::default_namespaced(runtime.block_on(shop.session.cluster.client()));
    let (running, stopped) = mpsc::channel::<()>();
    let client = std::thread::spawn(move || {
        let (mut addresses, mut refusals) = (BTreeSet::from([gateway]), 0);
        while stopped.recv_timeout(Duration::from_millis(5)) == Err(mpsc::RecvTimeoutError::Timeout)
        {
            let service = json!(runtime.block_on(services.get("shop")).unwrap());
            let port = service["spec"]["ports"][0]["nodePort"].as_u64();
            addresses.extend(port.map(|port| SocketAddr::new(gateway.ip(), port as u16)));
            for (address, host) in addresses.iter().flat_map(|one| [(*one, A), (*one, B)]) {
                let response = request(address, host, "");
                assert!(!response.contains("Hello, private"), "{host} at {address}");
                refusals += usize::from(response.contains(" 401 "));
            }
        }
        refusals
    });
    (0..50).for_each(|step| random_step(&shop, step));
    shop.deploy(B, &[PRIVATE]).unwrap();
    shop.is_private(B, "private");
    drop(running);
    assert!(client.join().unwrap() > 50);
}
