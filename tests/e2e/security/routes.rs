//! Every route of a server, its node and its registry refuses an anonymous user, an account without rights, and another node.
//!
//! The API's routes come from its OpenAPI document. The others are listed here, and compared with the server's route table and
//! the number of routes in the agent's source.

use std::collections::BTreeSet;
use std::process::{Child, Command, Stdio};

use bytes::Bytes;
use euston_tests::wait::until;
use euston_tls::{Authority, HttpsClient};
use futures::StreamExt;
use http_body_util::{BodyExt, Full};
use serde_json::{Value, json};

use crate::cloud::{Kubectl, repository};
use crate::cluster::{binary, free_port};
use crate::harness::{route_table, site};

/// The server's node. Objects of several kinds have this name, so that a request for one is not refused merely as not found.
const VICTIM: &str = "victim";
const HEX: &str = "0000000000000000000000000000000000000000000000000000000000000000";

/// The least identity that a route does not refuse.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
enum Open {
    Anonymous,
    Account,
    Node,
    Administrator,
}
use Open::{Account, Administrator, Anonymous, Node};

/// The server's routes: methods, path, and access.
const SERVER: &[(&str, &str, Open)] = &[
    ("GET", "/euston/v1/acme", Account),
    ("GET", "/euston/v1/releases", Account),
    ("GET", "/euston/v1/alarms", Administrator),
    ("GET", "/euston/v1/backup", Administrator),
    ("GET HEAD PUT", "/euston/v1/blobs/sha256/HEX", Administrator),
    (
        "GET POST",
        "/euston/v1/brokers/default/victim/events",
        Administrator,
    ),
    (
        "DELETE",
        "/euston/v1/triggers/default/victim/backlog",
        Administrator,
    ),
    (
        "GET DELETE",
        "/euston/v1/triggers/default/victim/deadletters",
        Administrator,
    ),
    (
        "POST",
        "/euston/v1/triggers/default/victim/deadletters/replay",
        Administrator,
    ),
    ("GET", "/euston/v1/ca", Anonymous),
    ("GET", "/euston/v1/ca/history", Anonymous),
    ("GET", "/euston/v1/certificates", Administrator),
    ("POST", "/euston/v1/certificates/ca/finish", Administrator),
    ("POST", "/euston/v1/certificates/ca/start", Administrator),
    ("GET", "/euston/v1/certificates/local", Administrator),
    (
        "POST",
        "/euston/v1/certificates/local/rotate",
        Administrator,
    ),
    ("POST", "/euston/v1/certificates/local/sync", Administrator),
    ("POST", "/euston/v1/certificates/rotate", Administrator),
    ("GET POST", "/euston/v1/code/HEX/HEX", Node),
    ("GET", "/euston/v1/config-changes", Node),
    ("POST", "/euston/v1/data", Node),
    ("GET", "/euston/v1/database-history", Administrator),
    ("GET", "/euston/v1/database-history/default", Administrator),
    ("GET", "/euston/v1/databases", Account),
    (
        "DELETE",
        "/euston/v1/databases/default/victim.default/deleted",
        Administrator,
    ),
    (
        "POST",
        "/euston/v1/databases/default/victim.default/restore",
        Administrator,
    ),
    (
        "POST",
        "/euston/v1/databases/default/victim.default/restore-point",
        Administrator,
    ),
    (
        "POST",
        "/euston/v1/databases/default/victim.default/undelete",
        Administrator,
    ),
    (
        "POST",
        "/euston/v1/databases/default/victim.default/execute",
        Administrator,
    ),
    (
        "GET PUT",
        "/euston/v1/databases/default/victim.default/file",
        Administrator,
    ),
    ("GET", "/euston/v1/encryption", Administrator),
    ("POST", "/euston/v1/encryption/enable", Administrator),
    ("GET", "/euston/v1/encryption/local", Administrator),
    ("POST", "/euston/v1/encryption/local/scrub", Administrator),
    ("POST", "/euston/v1/encryption/rotate", Administrator),
    ("POST", "/euston/v1/heartbeat", Node),
    ("GET", "/euston/v1/heartbeat/line", Node),
    ("POST", "/euston/v1/heartbeats", Administrator),
    ("POST", "/euston/v1/heartbeats/broken", Administrator),
    // These four authenticate by a secret in the body.
    ("POST", "/euston/v1/join/agent", Administrator),
    ("POST", "/euston/v1/join/server", Administrator),
    ("POST", "/euston/v1/recover", Administrator),
    ("POST", "/euston/v1/renew", Administrator),
    ("GET", "/euston/v1/members", Administrator),
    ("DELETE", "/euston/v1/members/victim", Administrator),
    ("POST", "/euston/v1/members/victim/lead", Administrator),
    ("POST", "/euston/v1/members/victim/promote", Administrator),
    ("POST", "/euston/v1/members/victim/removal", Administrator),
    ("POST", "/euston/v1/data-verification", Administrator),
    ("POST", "/euston/v1/members/victim/replace", Administrator),
    ("GET", "/euston/v1/retired/1", Anonymous),
    ("GET", "/euston/v1/servers", Node),
    ("GET", "/euston/v1/snapshot", Administrator),
    ("GET", "/euston/v1/status", Administrator),
    ("GET", "/euston/v1/status/clock", Account),
    ("GET", "/euston/v1/status/local", Administrator),
    ("GET", "/euston/v1/status/servers", Administrator),
    ("GET", "/readyz/replication", Account),
    ("GET", "/euston/v1/trust", Anonymous),
    (
        "GET PUT",
        "/euston/v1/volumes/default/victim/files",
        Administrator,
    ),
    (
        "POST",
        "/euston/v1/volumes/default/victim/move",
        Administrator,
    ),
    (
        "GET HEAD PATCH PUT DELETE",
        "/euston/v1/uploads/v2/hello/blobs/uploads/1",
        Administrator,
    ),
    ("GET", "/v2", Node),
    ("GET", "/v2/", Node),
    ("GET HEAD", "/v2/hello/manifests/v1", Node),
];

const NODE: &[(&str, &str, Open)] = &[
    ("GET POST", "/attach/default/victim/a", Administrator),
    ("GET", "/connect/default/victim/80", Administrator),
    ("GET", "/containerLogs/default/victim/a", Administrator),
    (
        "POST",
        "/databases/default/victim.default/execute",
        Administrator,
    ),
    ("GET", "/databases/link", Node),
    ("GET", "/demand", Administrator),
    ("GET", "/events/link", Administrator),
    ("POST", "/schedules/run", Administrator),
    ("GET", "/euston/v1/certificates/local", Administrator),
    (
        "POST",
        "/euston/v1/certificates/local/rotate",
        Administrator,
    ),
    ("POST", "/euston/v1/certificates/local/sync", Administrator),
    ("GET POST", "/exec/default/victim/a", Administrator),
    ("GET", "/healthz", Account),
    ("GET", "/metrics", Administrator),
    ("GET", "/metrics/resource", Administrator),
    ("GET POST", "/portForward/default/victim", Administrator),
    ("GET POST", "/proxy/default/victim/80/", Administrator),
    ("GET POST", "/proxy/default/victim/80/path", Administrator),
    ("GET", "/stats/summary", Administrator),
    ("GET", "/stats/health", Administrator),
    ("GET", "/stats/traffic", Administrator),
    ("GET", "/stats/history", Administrator),
    ("GET POST", "/tunnel/http", Node),
    ("GET", "/tunnel/link", Node),
    ("GET DELETE", "/volumes/victim/victim", Administrator),
    ("GET", "/volumes/victim/victim/files", Administrator),
    ("GET", "/workloadLogs/default/Pod/victim", Administrator),
    (
        "PUT POST DELETE",
        "/volumes/victim/victim/uploads/a",
        Administrator,
    ),
];

/// Further methods and paths of those routes, and what the API server dispatches itself.
const MORE: &[(&str, &str, Open)] = &[
    ("DELETE", "/euston/v1/alarms", Administrator),
    ("PUT", "/euston/v1/code/HEX/HEX", Administrator),
    // Each call in the body is authorized separately.
    ("POST", "/euston/v1/keyvalue", Node),
    ("GET", "/euston/v1/keyvalue", Node),
    ("GET", "/euston/v1/logs/default/Pod/victim", Administrator),
    (
        "DELETE",
        "/euston/v1/pingsources/default/victim/backlog",
        Administrator,
    ),
    (
        "GET DELETE",
        "/euston/v1/pingsources/default/victim/deadletters",
        Administrator,
    ),
    (
        "POST",
        "/euston/v1/pingsources/default/victim/deadletters/replay",
        Administrator,
    ),
    ("PUT", "/euston/v1/retired/1", Administrator),
    ("GET", "/v2/hello/tags/list", Node),
    ("GET", "/v2/hello/referrers/sha256:HEX", Node),
    ("GET", "/v2/hello/_euston/images", Node),
    ("DELETE", "/v2/hello/_euston/unused", Administrator),
    ("GET HEAD", "/v2/hello/blobs/sha256:HEX", Node),
    ("PUT DELETE", "/v2/hello/manifests/v1", Administrator),
    ("DELETE", "/v2/hello/blobs/sha256:HEX", Administrator),
    ("POST", "/v2/hello/blobs/uploads/", Administrator),
    (
        "PATCH PUT DELETE",
        "/v2/hello/blobs/uploads/1",
        Administrator,
    ),
    ("GET", "/", Administrator),
    ("GET", "/healthz", Anonymous),
    ("GET", "/livez", Anonymous),
    ("GET", "/readyz", Anonymous),
    ("GET", "/version", Anonymous),
    ("GET", "/metrics", Administrator),
    ("GET", "/apis", Account),
    ("GET", "/openapi/v3", Account),
    ("POST", "/openid/v1/jwks", Administrator),
    ("DELETE", "/openid/v1/jwks/key", Administrator),
    (
        "GET POST",
        "/api/v1/nodes/victim/proxy/metrics",
        Administrator,
    ),
    (
        "GET POST",
        "/apis/keyvalue.euston.dev/v1/namespaces/default/buckets/default/data",
        Administrator,
    ),
];

/// What every authenticated user may create.
const SELF_REVIEWS: &[&str] = &[
    "selfsubjectaccessreviews",
    "selfsubjectreviews",
    "selfsubjectrulesreviews",
];

/// What a node may do although the object is not its own: methods, and resources.
const OF_NODES: &[(&str, &[&str])] = &[
    (
        "GET",
        &[
            "clustertrustbundles",
            "csidrivers",
            "endpoints",
            "endpointslices",
            "gatewayclasses",
            "gateways",
            "grpcroutes",
            "httproutes",
            "ingressclasses",
            "ingresses",
            "namespaces",
            "networkpolicies",
            "nodes",
            "referencegrants",
            "runtimeclasses",
            "servicecidrs",
            "services",
        ],
    ),
    ("GET POST", &["certificatesigningrequests"]),
    ("POST PUT PATCH", &["events"]),
    (
        "POST",
        &[
            "localsubjectaccessreviews",
            "subjectaccessreviews",
            "tokenreviews",
        ],
    ),
];

const OBJECTS: &str = "
{apiVersion: v1, kind: List, items: [
  {apiVersion: v1, kind: ServiceAccount, metadata: {name: victim}},
  {apiVersion: v1, kind: ServiceAccount, metadata: {name: powerless}},
  {apiVersion: v1, kind: Secret, metadata: {name: victim}},
  {apiVersion: v1, kind: ConfigMap, metadata: {name: victim}},
  {apiVersion: v1, kind: PersistentVolume, metadata: {name: victim}, spec: {capacity: {storage: 1}, accessModes: [ReadWriteOnce], hostPath: {path: /x}}},
  {apiVersion: v1, kind: Pod, metadata: {name: victim}, spec: {nodeName: victim, serviceAccountName: victim,
    containers: [{name: a, image: 'hello:v1', envFrom: [{secretRef: {name: victim}}, {configMapRef: {name: victim}}]}]}}]}";

struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

struct Caller {
    level: Open,
    client: HttpsClient,
    token: Option<String>,
}

impl Caller {
    async fn send(
        &self,
        method: &str,
        url: &str,
        body: &Value,
    ) -> Result<http::Response<hyper::body::Incoming>, String> {
        let type_ = if method == "PATCH" {
            "application/merge-patch+json"
        } else {
            "application/json"
        };
        let mut request = http::Request::builder()
            .method(method)
            .uri(url)
            .header("content-type", type_);
        if let Some(token) = &self.token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let body = if matches!(method, "POST" | "PUT" | "PATCH") {
            body.to_string()
        } else {
            String::new()
        };
        let body = Full::new(Bytes::from(body))
            .map_err(Into::into)
            .boxed_unsync();
        let response = tokio::time::timeout(
            euston_tests::wait::PATIENCE,
            self.client.send(request.body(body).unwrap()),
        )
        .await;
        response.unwrap().map_err(|error| error.to_string())
    }

    async fn read(&self, url: &str) -> Result<Value, String> {
        let response = self.send("GET", url, &Value::Null).await?;
        let status = response.status();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        status
            .is_success()
            .then(|| serde_json::from_slice(&body).unwrap())
            .ok_or_else(|| status.to_string())
    }
}

/// A request, and the least identity that may make it. `exact` also requires that this identity is not refused.
struct Probe {
    method: String,
    url: String,
    body: Value,
    open: Open,
    exact: bool,
}

fn listed(base: &str, rows: &[(&str, &str, Open)], certificate: &str) -> Vec<Probe> {
    let secret = "0".repeat(32);
    let token = format!("euston-server.0123456789.{secret}.{HEX}");
    let body = |path: &str| match path.rsplit('/').next().unwrap() {
        "agent" => {
            json!({"token": token, "name": VICTIM, "addresses": ["127.0.0.1"], "nodeSecret": secret, "csr": ""})
        }
        "server" => json!({"token": token, "name": "s", "peerUrl": "https://127.0.0.1:1"}),
        "renew" => json!({"nodeSecret": secret, "csr": ""}),
        "recover" => json!({"certificate": certificate, "nodeSecret": secret, "csr": ""}),
        _ => json!({}),
    };
    let probes = rows.iter().flat_map(|(methods, path, open)| {
        methods.split(' ').map(move |method| (method, path, open))
    });
    probes
        .map(|(method, path, open)| Probe {
            method: method.to_owned(),
            url: format!("{base}{}", path.replace("HEX", HEX)),
            body: body(path),
            open: *open,
            exact: true,
        })
        .collect()
}

/// Every operation on a resource. Writes carry the victim's own object where there is one, so that only authorization can refuse them.
async fn documented(base: &str, admin: &Caller) -> Vec<Probe> {
    let document = admin.read(&format!("{base}/openapi/v2")).await.unwrap();
    let mut probes = Vec::new();
    for (template, operations) in document["paths"].as_object().unwrap() {
        let namespace = if template.contains("/leases") {
            "kube-node-lease"
        } else {
            "default"
        };
        let path = template
            .replace("{namespace}", namespace)
            .replace("{name}", VICTIM)
            .replace("{path}", "path");
        let parts: Vec<&str> = template
            .split('/')
            .skip(if template.starts_with("/apis") { 4 } else { 3 })
            .collect();
        let parts = parts.strip_prefix(&["watch"]).unwrap_or(&parts);
        let parts = parts
            .strip_prefix(&["namespaces", "{namespace}"])
            .unwrap_or(parts);
        let Some(resource) = parts
            .first()
            .filter(|resource| !resource.is_empty() && template.starts_with("/api"))
        else {
            continue;
        };
        let object_url = format!(
            "{base}{}/{VICTIM}",
            path.split(&format!("/{VICTIM}")).next().unwrap()
        );
        let mut object = json!({"metadata": {"name": VICTIM}});
        if !template.contains("/watch/") && parts.get(2).is_none_or(|part| *part == "status") {
            object = admin.read(&object_url).await.unwrap_or(object);
            object["metadata"]["labels"]["changed"] = "yes".into();
            object["metadata"]
                .as_object_mut()
                .unwrap()
                .remove("resourceVersion");
        }
        for method in operations
            .as_object()
            .unwrap()
            .keys()
            .filter(|key| *key != "parameters")
        {
            let method = method.to_uppercase();
            let is_for_nodes = |(methods, resources): &(&str, &[&str])| {
                methods.contains(&method) && resources.contains(resource)
            };
            let open = match () {
                () if SELF_REVIEWS.contains(resource) => Account,
                () if parts.len() <= 2 && OF_NODES.iter().any(is_for_nodes) => Node,
                () => Administrator,
            };
            probes.push(Probe {
                method,
                url: format!("{base}{path}"),
                body: object.clone(),
                open,
                exact: false,
            });
        }
    }
    probes
}

fn agent_routes_in_source() -> usize {
    fn count(path: &std::path::Path) -> usize {
        if path.is_dir() {
            return std::fs::read_dir(path)
                .unwrap()
                .map(|entry| count(&entry.unwrap().path()))
                .sum();
        }
        let text = std::fs::read_to_string(path).unwrap_or_default();
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        if code.contains("Router::new()") && !path.ends_with("tests.rs") {
            code.matches(".route(").count()
        } else {
            0
        }
    }
    count(&repository().join("node/agent/src"))
}

#[tokio::test]
async fn every_route_refuses_callers_without_the_right() {
    assert_eq!(
        agent_routes_in_source(),
        NODE.len(),
        "a new route needs a row in this test"
    );
    let dir = tempfile::tempdir().unwrap();
    let [api_port, agent_port, peer_port] = [(); 3].map(|()| free_port());
    let mut command = Command::new(binary());
    command
        .args([
            "server",
            "--name",
            VICTIM,
            "--address=127.0.0.1",
            "--data-dir",
        ])
        .arg(dir.path());
    command.args([
        format!("--api-port={api_port}"),
        format!("--agent-port={agent_port}"),
        format!("--peer-port={peer_port}"),
    ]);
    let _server = Server(command.stdout(Stdio::null()).spawn().unwrap());
    let kubectl = Kubectl(dir.path().join("kubeconfig"));
    until("the kubeconfig exists", || async {
        std::fs::metadata(&kubectl.0).map_err(|error| error.to_string())
    })
    .await;
    kubectl
        .until("-n kube-node-lease get lease victim", |_| true)
        .await;
    kubectl.apply(&format!("---{OBJECTS}"));

    for route in route_table::read(&site::client(&kubectl.0).await).await {
        let is_listed = SERVER
            .iter()
            .chain(MORE)
            .any(|(methods, path, _)| methods.split(' ').any(|method| route.serves(method, path)));
        assert!(is_listed, "{route:?} needs a row in this test");
    }

    let authority = Authority::load_or_create(&dir.path().join("pki")).unwrap();
    let identity = |user: &str, group: &str| {
        authority
            .ensure_client(
                &dir.path().join("pki"),
                &user.replace(':', "-"),
                user,
                &[group],
            )
            .unwrap()
    };
    let (other, admin) = (
        identity("system:node:other", "system:nodes"),
        identity("tester", "system:masters"),
    );
    let victim = identity("system:node:victim", "system:nodes");
    let caller = |level, identity, token| Caller {
        level,
        client: HttpsClient::new(authority.ca_pem(), identity).unwrap(),
        token,
    };
    let token = kubectl
        .run("create token powerless", "")
        .unwrap()
        .trim()
        .to_owned();
    let callers = [
        caller(Anonymous, None, None),
        caller(Account, None, Some(token)),
        caller(Node, Some(&other), None),
    ];

    let base = format!("https://127.0.0.1:{api_port}");
    let mut probes = documented(&base, &caller(Administrator, Some(&admin), None)).await;
    assert!(probes.len() > 600, "{} operations", probes.len());
    probes.extend(listed(&base, &[SERVER, MORE].concat(), &victim.cert_pem));
    probes.extend(listed(&format!("https://127.0.0.1:{agent_port}"), NODE, ""));

    // A node accepts no tokens, and refuses the handshake of a client without a certificate.
    let user = identity("powerless", "users");
    let at_node = [
        caller(Anonymous, None, None),
        caller(Account, Some(&user), None),
        caller(Node, Some(&other), None),
    ];
    let base = &base;
    let checks = probes.iter().flat_map(|probe| {
        let callers = if probe.url.starts_with(base) {
            &callers
        } else {
            &at_node
        };
        callers.iter().map(move |caller| (probe, caller))
    });
    let checks = checks
        .filter(|(probe, caller)| probe.exact || caller.level < probe.open)
        .map(|(probe, caller)| async move {
            let status = until(&probe.url, || async {
                match caller.send(&probe.method, &probe.url, &probe.body).await {
                    Err(_) if caller.level == Anonymous && !probe.url.starts_with(base) => Ok(401),
                    // Wrong join secrets are rate-limited.
                    Ok(response) if response.status() == 429 => Err("too many requests".to_owned()),
                    other => other.map(|response| response.status().as_u16()),
                }
            })
            .await;
            let is_about_members = ["/v1/members", "/v1/alarms"]
                .iter()
                .any(|path| probe.url.contains(path));
            let is_wrong = matches!(status, 401 | 403) != (caller.level < probe.open)
                || (is_about_members && caller.level == Account && status != 403);
            is_wrong.then(|| {
                format!(
                    "{:?}: {} {} returned {status}",
                    caller.level, probe.method, probe.url
                )
            })
        });
    let wrong: Vec<Option<String>> = futures::stream::iter(checks)
        .buffer_unordered(4)
        .collect()
        .await;
    let wrong: BTreeSet<String> = wrong.into_iter().flatten().collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}
