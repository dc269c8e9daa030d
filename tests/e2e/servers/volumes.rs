//! The data of claims through the runbooks of docs/guides/volumes.md and docs/operations/backup.md.

mod archives;
mod pools;
mod restore;

use std::fs;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use super::certificates::assert_fails;
use super::runbook::{NOTE, stateful_set, toolbox, toolbox_on};
use super::*;
use crate::web::get_once;

impl Site {
    fn run(&self, line: &str) -> String {
        self.kubectl("s1").run(line, "").unwrap()
    }

    /// The node and the directory of a claim's volume.
    fn directory(&self, claim: &str) -> (String, PathBuf) {
        let volume = self.run(&format!("get pvc {claim} -o jsonpath={{.spec.volumeName}}"));
        let csi = self.run(&format!("get pv {volume} -o jsonpath={{.spec.csi}}"));
        let csi: Value = serde_json::from_str(&csi).unwrap();
        let node = csi["volumeAttributes"]["node"].as_str().unwrap();
        let path = format!(
            "nodes/{node}/volumes/{}",
            csi["volumeHandle"].as_str().unwrap()
        );
        (node.to_owned(), self.data(node).join(path))
    }

    async fn reads(&self, pod: &str, file: &str, text: &str) {
        let read = format!("exec {pod} -- cat {file}");
        self.kubectl("s1").until(&read, |found| found == text).await;
    }

    async fn has_event(&self, words: &str) {
        self.kubectl("s1").shows("get events -A", words).await;
    }

    async fn label(&self, node: &str, label: &str) {
        let line = format!("label node {node} {label}");
        self.kubectl("s1").until(&line, |_| true).await;
    }

    fn file(&self, name: &str) -> String {
        self.data(name).display().to_string()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_claim_is_exported_imported_moved_and_restored_alone() {
    let site = Site::new();
    let _server = site.server(1, None, &["--no-agent"]);
    let mut first = site.agent(1);
    site.deploy_with(toolbox(json!({}))).await;
    let mut second = site.agent(2);
    site.follow("s1", "export and import", &[]);
    site.has_data("s1").await;

    site.write("app-0", "/data/note", "changed").await;
    let (archive, cut) = (site.file("data.tar"), site.file("cut.tar"));
    fs::write(&cut, &fs::read(&archive).unwrap()[..1100]).unwrap();
    let import =
        |more: &[&str]| site.euston("s1", &[&["volume", "import", "data-app-0"], more].concat());
    let pod = || site.run("get pod app-0 -o jsonpath={.metadata.uid}");
    let (before, backup) = (pod(), site.back_up());
    assert_fails(&import(&[&archive]), "give --replace");
    assert_fails(&import(&[&cut, "--replace"]), "not a complete");
    assert_fails(&import(&[&archive, "--replace", "--to", "w9"]), "no node");
    assert_fails(
        &import(&[backup["archive"].as_str().unwrap()]),
        "--from-backup",
    );
    assert_eq!(pod(), before);
    site.reads("app-0", "/data/note", "changed").await;
    assert!(import(&[&archive, "--replace"]).status.success());
    site.has_data("s1").await;

    let (_, old) = site.directory("data-app-0");
    site.follow("s1", "retire a node", &[]);
    first.kill();
    site.has_data("s1").await;
    assert!(!old.exists());
    assert_eq!(site.run("get pv -o name").lines().count(), 1);

    fs::remove_dir_all(site.data("backups")).unwrap();
    site.follow("s1", "save a backup", &[]);
    let (_, directory) = site.directory("data-app-0");
    fs::remove_dir_all(&directory).unwrap();
    site.run("delete pod app-0");
    site.has_event("is missing").await;
    assert!(!directory.exists());
    site.follow("s1", "restore one claim", &[]);
    site.has_data("s1").await;

    let _third = site.agent(3);
    second.kill();
    site.kubectl("s1").shows("get node w2", "NotReady").await;
    assert_fails(&import(&[&archive]), "kubectl delete node w2");
    site.run("delete node w2");
    site.follow("s1", "restore one claim", &[]);
    site.has_data("s1").await;
    site.kubectl("s1")
        .shows("get pv -l kubernetes.io/hostname=w2", "Released")
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_team_reaches_only_its_own_claims() {
    let site = Site::new();
    let _server = site.server(1, None, &[]);
    site.deploy("s1").await;
    site.run("create namespace shop");
    site.run("-n shop create serviceaccount dev");
    site.run("-n shop create rolebinding dev --clusterrole edit --serviceaccount shop:dev");
    let token = site.run("-n shop create token dev");
    fs::create_dir(site.data("team")).unwrap();
    fs::copy(site.kubeconfig("s1"), site.kubeconfig("team")).unwrap();
    let team = site.kubectl("team");
    team.run(
        &format!("config set-credentials dev --token {}", token.trim()),
        "",
    )
    .unwrap();
    team.run(
        "config set-context --current --user dev --namespace shop",
        "",
    )
    .unwrap();
    let claim = |name: &str, volume: &str| {
        let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}, "volumeName": volume});
        json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec}).to_string()
    };
    team.apply(&claim("data-new-0", ""));
    team.apply(&claim(
        "stolen",
        &site.run("get pvc data-app-0 -o jsonpath={.spec.volumeName}"),
    ));

    let (archive, copy) = (site.file("data.tar"), site.file("copy.tar"));
    site.ask("s1", &["volume", "export", "data-app-0", &archive]);
    for (args, expect) in [
        (
            &["export", "data-app-0", &copy, "-n", "default"][..],
            "requires the right",
        ),
        (
            &["import", "data-app-0", &archive, "-n", "default"],
            "requires the right",
        ),
        (&["export", "stolen", &copy], "not bound"),
        (&["import", "stolen", &archive, "--replace"], "not bound"),
        (&["move", "data-new-0"], "update persistentvolumes"),
    ] {
        assert_fails(&site.euston("team", &[&["volume"], args].concat()), expect);
    }
    site.ask("team", &["volume", "import", "data-new-0", &archive]);
    team.apply(&stateful_set("new", toolbox(json!({})), &["data"]));
    team.shows("exec new-0 -- cat /data/note", NOTE).await;
    assert_eq!(
        site.ask("team", &["volume", "export", "data-new-0", &copy])["files"],
        1
    );
    let typo = team.run("annotate pvc data-new-0 euston.dev/backup=no", "");
    assert!(typo.unwrap_err().contains("Unsupported value"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copied_data_directory_uses_its_own_volumes() {
    let site = Site::new();
    let mut server = site.server(1, None, &[]);
    site.deploy("s1").await;
    let (_, directory) = site.directory("data-app-0");
    server.kill();
    let mut command = site.command("server", "s1", 1);
    let mut copy = Command::new("cp");
    assert!(
        copy.arg("-a")
            .args([site.data("s1"), site.data("copy")])
            .status()
            .unwrap()
            .success()
    );
    let mut args: Vec<_> = command.get_args().map(ToOwned::to_owned).collect();
    *args.last_mut().unwrap() = site.data("copy").into();
    command = Command::new(binary());
    let _server = Machine::spawn(command.args(args));
    site.write("app-0", "/data/note", "in the copy").await;
    site.run("delete pod app-0");
    site.reads("app-0", "/data/note", "in the copy").await;
    assert_eq!(fs::read_to_string(directory.join("note")).unwrap(), NOTE);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_under_load_is_exported_with_every_acknowledged_row() {
    let site = Site::new();
    let _server = site.server(1, None, &[]);
    let spec =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "db"}, "spec": spec});
    site.kubectl("s1").apply(&claim.to_string());
    let module = guest("spin-probe.wasip1.wasm");
    site.ask(
        "s1",
        &[
            "deploy",
            &module,
            "--name=db",
            "--volume=db:/.spin",
            "--node-port=30203",
        ],
    );
    let url = format!("http://{}:30203/sqlite?default", site.address(1));
    let insert = async || -> Result<usize, String> {
        let text = get_once(&url).await?;
        let rows = text
            .strip_prefix("Ok(")
            .and_then(|rest| rest.trim_end_matches(')').parse().ok());
        rows.ok_or(text)
    };
    until("the database works", insert).await;

    let (acknowledged, stop) = (AtomicUsize::new(0), AtomicBool::new(false));
    let archive = site.file("db.tar");
    let load = async || {
        while !stop.load(Ordering::Relaxed) {
            acknowledged.fetch_max(insert().await.unwrap(), Ordering::Relaxed);
        }
    };
    let export = async {
        until("rows are inserted", || async {
            (acknowledged.load(Ordering::Relaxed) > 20)
                .then_some(())
                .ok_or_else(String::new)
        })
        .await;
        let before = acknowledged.load(Ordering::Relaxed);
        let mut command = tokio::process::Command::new(binary());
        command
            .args(["volume", "export", "db", &archive])
            .env("KUBECONFIG", site.kubeconfig("s1"));
        assert!(command.kill_on_drop(true).status().await.unwrap().success());
        stop.store(true, Ordering::Relaxed);
        before
    };
    let (before, ..) = tokio::join!(export, load(), load(), load(), load());
    for _ in 0..10 {
        acknowledged.store(insert().await.unwrap(), Ordering::Relaxed);
    }
    site.ask("s1", &["volume", "import", "db", &archive, "--replace"]);
    let rows = until("the database works again", insert).await;
    let last = acknowledged.load(Ordering::Relaxed);
    assert!(before < rows && rows < last, "{before} {rows} {last}");
}
