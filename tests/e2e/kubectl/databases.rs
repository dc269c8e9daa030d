//! Database objects, `euston db` and `euston deploy --sqlite`, as a user with the rights of one team.

mod undo;

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use euston_tests::wait::until;
use kube::config::Kubeconfig;
use serde_json::{Value, json};

use super::at_hand;
use super::session::Session;
use crate::cluster::{binary, finish, guest};
use crate::web;

const TEAM: &str = "---
{apiVersion: v1, kind: List, items: [
  {apiVersion: v1, kind: ServiceAccount, metadata: {name: editor}},
  {apiVersion: v1, kind: ServiceAccount, metadata: {name: viewer}},
  {apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: editor},
   roleRef: {kind: ClusterRole, name: edit}, subjects: [{kind: ServiceAccount, name: editor, namespace: default}]},
  {apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: viewer},
   roleRef: {kind: ClusterRole, name: view}, subjects: [{kind: ServiceAccount, name: viewer, namespace: default}]},
  {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: editor},
   roleRef: {kind: ClusterRole, name: 'euston:image-pusher'}, subjects: [{kind: ServiceAccount, name: editor, namespace: default}]}]}";

/// Its group sorts after `data.euston.dev`.
const OPERATOR: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: { name: databases.postgresql.example.com }
spec:
  group: postgresql.example.com
  scope: Namespaced
  names: { kind: Database, plural: databases }
  versions: [{ name: v1, served: true, storage: true, schema: { openAPIV3Schema: { type: object } } }]
";

/// The `euston` command with a service account's token.
struct User<'a> {
    dir: &'a Path,
    name: &'static str,
}

impl<'a> User<'a> {
    fn new(session: &'a Session, name: &'static str) -> Self {
        let (cluster, kubectl) = (&session.cluster, at_hand().pop().unwrap());
        let (_, token) = kubectl.run(cluster, "default", &format!("create token {name}"), "");
        let mut config = json!(Kubeconfig::read_from(cluster.kubeconfig()).unwrap());
        config["users"][0]["user"] = json!({"token": token.trim()});
        fs::write(cluster.dir.join(name), config.to_string()).unwrap();
        Self {
            dir: &cluster.dir,
            name,
        }
    }

    /// The standard output, or the standard error of a failure.
    fn run(&self, line: &str, input: &str) -> Result<String, String> {
        let mut command = Command::new(binary());
        command
            .args(line.split(' '))
            .args(["--kubeconfig", self.name])
            .current_dir(self.dir);
        let piped = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = piped.spawn().unwrap();
        // A command that reads nothing may have ended already.
        let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
        let output = finish(child, line);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        match output.status.success() {
            true => Ok(text(&output.stdout)),
            false => Err(text(&output.stderr)),
        }
    }

    #[track_caller]
    fn fails(&self, line: &str, input: &str, message: &str) {
        let error = self.run(line, input).unwrap_err();
        assert!(error.contains(message), "{line}: {error}");
    }

    /// The first value of the result.
    #[track_caller]
    fn query(&self, database: &str, sql: &str) -> Value {
        let result = self.run(&format!("db execute {database} - -o json"), sql);
        serde_json::from_str::<Value>(&result.unwrap()).unwrap()["rows"][0][0].take()
    }
}

#[test]
fn a_team_deploys_migrates_exports_imports_and_deletes_a_database() {
    let Some(session) = Session::start(&["--nodes", "2"]) else {
        return;
    };
    let (dir, runtime) = (
        &session.cluster.dir,
        tokio::runtime::Runtime::new().unwrap(),
    );
    session.apply(TEAM);
    session.prints(
        "auth can-i create databases --subresource=data --as system:serviceaccount:default:editor",
        "yes",
    );
    session.prints(
        "auth can-i list databases --as system:serviceaccount:default:viewer",
        "yes",
    );
    let (editor, viewer) = (User::new(&session, "editor"), User::new(&session, "viewer"));
    let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("../wasm-examples/spin-bank");
    fs::copy(example.join("schema.sql"), dir.join("schema.sql")).unwrap();
    let manifest = fs::read_to_string(example.join("spin.toml")).unwrap();
    fs::create_dir(dir.join("bank")).unwrap();
    fs::write(dir.join("bank/spin.toml"), manifest.replace("../dist/", "")).unwrap();
    fs::copy(guest("spin-bank.wasm"), dir.join("bank/spin-bank.wasm")).unwrap();

    let deploy = "deploy bank --name bank --replicas 3 --node-port 30071 --sqlite @schema.sql";
    let url = editor.run(deploy, "").unwrap();
    let url = url.trim_end_matches('/');
    // Each request has a connection of its own, so that they reach all replicas.
    let transfers = || {
        runtime
            .block_on(web::get_once(&format!("{url}/transfers")))
            .unwrap()
            .lines()
            .count()
    };
    for id in 0..12 {
        let request = http::Request::post(format!("{url}/transfer?from=1&to=2&amount=1&id={id}"));
        let response = runtime.block_on(async {
            web::client()
                .request(request.body(Default::default()).unwrap())
                .await
        });
        assert_eq!(response.unwrap().status(), 200);
        assert_eq!(transfers(), id + 1);
    }
    editor.run(&format!("{deploy} -e VERSION=2"), "").unwrap();
    assert_eq!(transfers(), 12);

    fs::write(
        dir.join("broken.sql"),
        "DELETE FROM transfers; DROP TABLE absent;",
    )
    .unwrap();
    let error = editor
        .run(&format!("{deploy} -e VERSION=3 --sqlite @broken.sql"), "")
        .unwrap_err();
    assert!(
        error.contains("@broken.sql") && error.contains("no such table: absent"),
        "{error}"
    );
    session.prints(
        "get deployment bank -o jsonpath={.spec.template.spec.containers[0].env}",
        r#"{"name":"VERSION","value":"2"}"#,
    );
    assert_eq!(editor.query("bank", "SELECT count(*) FROM transfers"), 12);

    session.prints(
        "get database bank.default -o jsonpath={.spec.type}/{.status.conditions[0].status}",
        "SQLite/True",
    );
    assert!(
        viewer
            .run("db list", "")
            .unwrap()
            .contains("bank.default   SQLite")
    );
    viewer.fails(
        "db execute bank -",
        "SELECT 1",
        "right to create databases/data",
    );
    viewer.fails("db export bank a.db", "", "right to get databases/data");
    editor.fails(
        "db execute bank - -n kube-system --create",
        "SELECT 1",
        "right to create databases/data",
    );
    editor.fails("db execute bnak -", "SELECT 1", "does not exist");

    editor.run("db export bank bank.db", "").unwrap();
    let exported = fs::read(dir.join("bank.db")).unwrap();
    fs::write(dir.join("damaged.db"), &exported[..exported.len() - 4096]).unwrap();
    editor
        .run("db execute bank -", "DELETE FROM transfers WHERE id != '0'")
        .unwrap();
    editor.fails("db import bank damaged.db --replace", "", "damaged");
    editor.fails("db import bank bank.db", "", "use --replace");
    assert_eq!(transfers(), 1);
    editor.run("db import bank bank.db --replace", "").unwrap();
    assert_eq!(editor.query("bank", "SELECT count(*) FROM transfers"), 12);
    assert_eq!(transfers(), 12);

    session.prints(
        "create quota data --hard=data.euston.dev/bytes=256Ki,count/databases.data.euston.dev=2",
        "created",
    );
    editor.run("db import copy bank.db", "").unwrap();
    let used = format!(
        "\"data.euston.dev/bytes\":\"{}Ki\"",
        exported.len() * 2 / 1024
    );
    session.prints("get quota data -o jsonpath={.status.used}", &used);
    editor.fails("db execute third - --create", "SELECT 1", "exceeded quota");
    // The server's cache of quotas may trail the write.
    runtime.block_on(until("the quota applies", || async {
        match editor.run(
            "db execute copy -",
            "INSERT INTO notes (text) VALUES (zeroblob(300000))",
        ) {
            Err(error) if error.contains("database or disk is full") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    }));

    session.prints("delete deployment bank", "deleted");
    assert_eq!(editor.query("bank", "SELECT count(*) FROM transfers"), 12);
    editor.run("db delete copy", "").unwrap();
    let tables = editor.run(
        "db execute copy - --create",
        "SELECT count(*) AS tables FROM sqlite_schema",
    );
    assert_eq!(tables.unwrap(), "tables\n0");

    session.apply(OPERATOR);
    session.prints("get databases.postgresql.example.com", "No resources");
    session.prints("get databases", "No resources");
    session.prints("get databases.data.euston.dev", "bank.default");
}
