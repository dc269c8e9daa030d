//! Login with the ID tokens of a real provider: npm's `oidc-provider`, from `tests/fetch-oidc.sh`.

use std::path::{Path, PathBuf};
use std::time::Instant;

use euston_tests::process::Process;
use euston_tests::wait::until;
use futures::future::join_all;
use serde_json::json;

use super::users::{Kubectl, kubeconfig, run, status, tool};
use crate::cluster::{Cluster, free_port};

const SCRIPT: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../tests/clients/oidc-provider.mjs"
);
const ALGORITHMS: &str = "RS256,RS384,RS512,PS256,PS384,PS512,ES256,ES384";

struct Provider {
    node: PathBuf,
    dir: tempfile::TempDir,
    port: u16,
}

impl Provider {
    fn new(node: PathBuf) -> Self {
        let (dir, port) = (tempfile::tempdir().unwrap(), free_port());
        let identity = test_support::Identity::self_signed(&["127.0.0.1"]);
        for (name, pem) in [
            ("ca.crt", identity.ca),
            ("server.crt", identity.certificate),
            ("server.key", identity.key),
        ] {
            std::fs::write(dir.path().join(name), pem).unwrap();
        }
        Provider { node, dir, port }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn issuer(&self) -> String {
        format!("https://127.0.0.1:{}", self.port)
    }

    /// Starts it with new keys.
    async fn start(&self) -> Process {
        let _ = std::fs::remove_file(self.file("requests"));
        let mut command = tokio::process::Command::new(&self.node);
        command
            .args([SCRIPT, "serve"])
            .arg(self.node.parent().unwrap());
        command.arg(self.dir.path()).arg(self.port.to_string());
        let process = Process::start(command, "the provider", &self.file("log")).unwrap();
        let log = || std::fs::read_to_string(self.file("log")).unwrap();
        until("the provider listens", async || {
            self.file("requests").exists().then_some(()).ok_or_else(log)
        })
        .await;
        process
    }

    /// One token per line.
    fn login(&self, client: &str, name: &str, algorithms: &str) -> String {
        let mut command = std::process::Command::new(&self.node);
        command.args([SCRIPT, "login", &self.issuer(), client, name]);
        command.env("NODE_EXTRA_CA_CERTS", self.file("ca.crt"));
        run(command.args(algorithms.split(',')), "").unwrap()
    }

    fn key_fetches(&self) -> u64 {
        let requests = std::fs::read_to_string(self.file("requests")).unwrap();
        requests.lines().filter(|path| *path == "/jwks").count() as u64
    }
}

#[tokio::test]
async fn users_log_in_through_a_provider_that_starts_late_and_rotates_its_keys() {
    let (Some(node), Some(kubectl)) = (tool("oidc/node", "fetch-oidc.sh"), Kubectl::find()) else {
        return;
    };
    let provider = Provider::new(node);
    let (issuer, ca) = (provider.issuer(), provider.file("ca.crt"));
    let cluster = Cluster::start(&[
        &format!("--oidc-issuer-url={issuer}"),
        &format!("--oidc-ca-file={}", ca.display()),
        &format!("--oidc-signing-algs={ALGORITHMS}"),
        "--oidc-client-id=cluster",
        "--oidc-username-prefix=oidc:",
        "--oidc-groups-claim=groups",
        "--oidc-required-claim=org=shop",
    ]);
    let admin = cluster.kubeconfig();
    let bind = "create rolebinding dev --clusterrole=view --group=dev";
    kubectl.run(&admin, bind, "").unwrap();
    let mut process = provider.start().await;

    let plugin = json!({"exec": {
        "apiVersion": "client.authentication.k8s.io/v1",
        "interactiveMode": "Never",
        "command": provider.node,
        "args": [SCRIPT, "login", issuer, "cluster", "ann+dev", "RS256"],
        "env": [{"name": "NODE_EXTRA_CA_CERTS", "value": ca}],
    }});
    let ann = kubeconfig(&cluster, "ann", plugin);
    let user = |config: &Path, line: &str, input: &str| kubectl.run(config, line, input).unwrap();
    assert_eq!(
        user(&ann, "auth whoami -o jsonpath={.status.userInfo}", ""),
        r#"{"groups":["dev","system:authenticated"],"username":"oidc:ann+dev"}"#
    );

    let get = async |token: &str, resource: &str| {
        let path = format!("/api/v1/namespaces/default/{resource}");
        status(&cluster, token, "GET", &path).await
    };
    let tokens = provider.login("cluster", "ann+dev", ALGORITHMS);
    assert_eq!(tokens.lines().count(), 8);
    for token in tokens.lines() {
        assert_eq!(get(token, "pods").await, 200, "{token}");
    }
    let old = tokens.lines().next().unwrap();
    assert_eq!(get(old, "secrets").await, 403);
    for (client, name) in [
        ("other", "ann+dev"),
        ("cluster", "guest+dev"),
        ("cluster", "eve+system:masters"),
    ] {
        let token = provider.login(client, name, "RS256");
        assert_eq!(get(&token, "pods").await, 401, "{client} {name}");
    }
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": old}});
    let line = "create --validate=false -f - -o jsonpath={.status.user.username}";
    assert_eq!(user(&admin, line, &review.to_string()), "oidc:ann+dev");

    process.kill().await.unwrap();
    assert_eq!(get(old, "pods").await, 200, "the last keys stay in use");
    let restarted = Instant::now();
    let _process = provider.start().await;
    let new = provider.login("cluster", "ann+dev", "RS256");
    assert_eq!(get(&new, "pods").await, 200);
    let codes = join_all((0..20).map(|_| get(old, "pods"))).await;
    assert_eq!(codes, [401; 20]);
    // Tokens with unknown keys cause one fetch in three seconds at most.
    let fetches = provider.key_fetches();
    assert!(
        fetches <= 1 + restarted.elapsed().as_secs() / 3,
        "{fetches}"
    );
}
