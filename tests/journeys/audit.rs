//! The audit events of the routes beside the Kubernetes API.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use euston_tests::wait::until;
use euston_tls::HttpsClient;
use http::Request;
use http_body_util::{BodyExt, Empty};
use serde_json::{Value, json};

use crate::harness::events::{apply, apply_ready, broker, euston, namespace};
use crate::harness::route_table;
use crate::harness::site::{Machine, Site, leader};

const ADMIN: &str = "kubernetes-admin";
const DEVELOPER: &str = "system:serviceaccount:team:developer";
/// The statements, rows, events and keys of the journey contain this.
const DATA: &str = "confidential";
const MOST_DETAIL: &str =
    "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: RequestResponse}]}";

struct Log(PathBuf);

impl Log {
    fn text(&self) -> String {
        std::fs::read_to_string(&self.0).unwrap()
    }

    /// Waits for a request's last event. `text` occurs in it.
    async fn event(&self, text: &str, matches: impl Fn(&Value) -> bool) -> Value {
        until(&format!("{text} is recorded"), || async {
            let log = self.text();
            let lines = Vec::from_iter(log.lines().filter(|line| line.contains(text)));
            let mut events = lines
                .iter()
                .flat_map(|line| serde_json::from_str::<Value>(line));
            let found = events.find(|event| event["stage"] == "ResponseComplete" && matches(event));
            found.ok_or_else(|| lines.join("\n"))
        })
        .await
    }

    /// Waits for an event that `expected` describes as `ACTION [OBJECT] CODE [Failure]`.
    async fn expect(&self, user: &str, expected: &str) -> Value {
        let action = expected.split(' ').next().unwrap();
        self.event(action, |event| {
            event["user"]["username"] == user && summary(event) == expected
        })
        .await
    }
}

fn summary(event: &Value) -> String {
    let (notes, object, status) = (
        &event["annotations"],
        &event["objectRef"],
        &event["responseStatus"],
    );
    let code = json!(status["code"].to_string());
    let fields = [
        &notes["euston.dev/action"],
        &notes["euston.dev/object"],
        &object["namespace"],
        &object["name"],
        &code,
        &status["status"],
    ];
    Vec::from_iter(fields.into_iter().filter_map(Value::as_str)).join(" ")
}

fn start(site: &Site, number: u8, flags: &[&str]) -> (Machine, Log) {
    let log = site.data(&format!("audit-{number}.log"));
    let flags = [&["--audit-log-path", log.to_str().unwrap()], flags].concat();
    (
        site.server(number, (number > 1).then_some(1), &flags),
        Log(log),
    )
}

/// Writes the kubeconfig of an editor of the namespace `team`, and returns its token.
async fn add_developer(client: &kube::Client, admin: &Path, kubeconfig: &Path) -> String {
    let metadata = json!({"namespace": "team", "name": "developer"});
    apply(client, namespace("team")).await;
    apply(
        client,
        json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata}),
    )
    .await;
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "metadata": metadata,
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "edit"},
        "subjects": [{"kind": "ServiceAccount", "namespace": "team", "name": "developer"}],
    });
    apply(client, binding).await;
    let request = Request::post("/api/v1/namespaces/team/serviceaccounts/developer/token");
    let issued: Value = client
        .request(request.body(br#"{"spec": {}}"#.into()).unwrap())
        .await
        .unwrap();
    let token = issued["status"]["token"].as_str().unwrap();
    let mut config = json!(kube::config::Kubeconfig::read_from(admin).unwrap());
    config["users"][0]["user"] = json!({"token": token});
    config["contexts"][0]["context"]["namespace"] = json!("team");
    std::fs::write(kubeconfig, config.to_string()).unwrap();
    token.to_owned()
}

#[tokio::test]
async fn commands_through_a_follower_are_recorded_without_their_data() {
    let site = Site::new();
    let policy = site.data("policy.yaml");
    std::fs::write(&policy, MOST_DETAIL).unwrap();
    let flags = ["--audit-policy-file", policy.to_str().unwrap()];
    let mut servers = [1, 2].map(|number| start(&site, number, &flags));
    servers[0]
        .1
        .expect("system:anonymous", "member.join s2 200")
        .await;
    if leader(&site.voters("s1", 2).await) == "s2" {
        servers.reverse();
    }
    let [(_, leader_log), (follower, log)] = &servers;
    let (admin, team) = (Path::new(follower.said("kubeconfig")), site.data("team"));
    let client = follower.client().await;
    let token = add_developer(&client, admin, &team).await;
    apply_ready(&client, broker("team", "default")).await;

    let script = format!("CREATE TABLE {DATA} (a); INSERT INTO {DATA} VALUES ('{DATA}')");
    std::fs::write(site.data("create.sql"), script).unwrap();
    std::fs::write(site.data("drop.sql"), format!("DROP TABLE {DATA}")).unwrap();
    let run = |kubeconfig: &Path, line: &str, succeeds: bool| {
        let line = line.replace("DATA", DATA);
        let dir = site.dir.path().to_str().unwrap();
        let args = Vec::from_iter(line.split(' ').map(|word| word.replace("DIR", dir)));
        let (success, text) = euston(kubeconfig, &Vec::from_iter(args.iter().map(String::as_str)));
        assert_eq!(success, succeeds, "{line}: {text}");
    };
    run(&team, "event send --type order --data DATA", true);
    #[rustfmt::skip]
    let commands = [
        (DEVELOPER, "db execute shop @DIR/create.sql --create", "database.execute team shop.default 200"),
        (DEVELOPER, "db export shop DIR/shop.db", "database.export team shop.default 200"),
        (ADMIN, "db execute -n team shop @DIR/drop.sql", "database.execute team shop.default 200"),
        (DEVELOPER, "db execute shop @DIR/drop.sql", "database.execute team shop.default 200 Failure"),
        (DEVELOPER, "db import shop DIR/shop.db --replace", "database.import team shop.default 200"),
        (DEVELOPER, "db export -n default shop DIR/x", "database.export default shop.default 403 Failure"),
        (DEVELOPER, "volume export -n default files DIR/x", "volume.export default files 403 Failure"),
        (DEVELOPER, "event send -n default --type order --data DATA", "event.send default default 403 Failure"),
        (DEVELOPER, "event dead-letters replay none", "dead-letters.replay team none 200 Failure"),
        (DEVELOPER, "backup save DIR/x.tar", "backup.save 403 Failure"),
        (DEVELOPER, "snapshot save DIR/x", "snapshot.save 403 Failure"),
        (DEVELOPER, "encryption rotate", "encryption.rotate 403 Failure"),
        (ADMIN, "backup save DIR/backup.tar", "backup.save 200"),
        (ADMIN, "snapshot save DIR/snapshot", "snapshot.save 200"),
        (ADMIN, "encryption rotate", "encryption.rotate 200"),
        (ADMIN, "certificate rotate-ca start", "certificate.rotate-ca.start 200"),
    ];
    for (user, line, expected) in commands {
        let kubeconfig = if user == ADMIN { admin } else { &team };
        run(kubeconfig, line, !expected.ends_with("Failure"));
        log.expect(user, expected).await;
    }

    let join_token = std::fs::read_to_string(site.token("server")).unwrap();
    let text = leader_log.text() + &log.text();
    for secret in [DATA, &token, join_token.trim(), "PRIVATE KEY"] {
        assert_eq!(text.lines().find(|line| line.contains(secret)), None);
    }
}

/// The actions in the first column of the audit page's table of exemptions.
fn documented_exemptions() -> BTreeSet<&'static str> {
    let page = include_str!("../../docs/operations/audit.md");
    let mut sections = page.split("\n## ");
    let section = sections
        .find(|text| text.starts_with("Exemptions"))
        .unwrap();
    let cells = section
        .lines()
        .filter_map(|line| line.strip_prefix("| ")?.split_once(" | "));
    cells
        .flat_map(|(actions, _)| actions.split('`').skip(1).step_by(2))
        .collect()
}

#[tokio::test]
async fn every_route_is_audited_or_a_documented_exemption() {
    let site = Site::new();
    let (server, log) = start(&site, 1, &[]);
    let routes = route_table::read(&server.client().await).await;
    let pki = site.data("s1").join("pki");
    let authority = euston_tls::Authority::load_or_create(&pki).unwrap();
    let [admin, node] = [
        ("tester", "system:masters"),
        ("system:node:other", "system:nodes"),
    ]
    .map(|(name, group)| {
        let identity =
            authority.ensure_client(site.dir.path(), &name.replace(':', "-"), name, &[group]);
        HttpsClient::new(authority.ca_pem(), Some(&identity.unwrap())).unwrap()
    });

    // Refusals are recorded also for exempt routes, so each request must be admitted.
    let mut unaudited = BTreeSet::new();
    for route in &routes {
        let send = async |client: &HttpsClient| {
            let url = site.url(1) + &route.example();
            let request = Request::builder().method(route.method.as_str()).uri(url);
            let request = request.body(Empty::new().map_err(Into::into).boxed_unsync());
            client.send(request.unwrap()).await.unwrap().into_parts().0
        };
        let mut response = send(&admin).await;
        if response.status == 403 {
            response = send(&node).await;
        }
        assert!(!matches!(response.status.as_u16(), 401 | 403), "{route:?}");
        match response.headers.get("audit-id") {
            Some(id) => {
                log.event(id.to_str().unwrap(), |event| {
                    event["requestURI"] == route.example()
                })
                .await;
            }
            None => {
                unaudited.insert(route.action.as_str());
            }
        }
    }
    assert_eq!(unaudited, documented_exemptions());
    assert_eq!(
        route_table::read(&server.client().await).await,
        routes,
        "requests add no labels"
    );
}
