//! `euston deploy` with an `euston.toml`, and what it reports.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};

use super::Watching;
use super::deploy::serves;
use super::session::{Session, spin_project};
use crate::cluster::{Cluster, binary, finish, guest};
use crate::web;

/// `euston deploy` in `directory`, where it also looks for a running `euston dev`.
pub fn command(directory: &Path, kubeconfig: &Path, flags: &str) -> Command {
    let mut command = Command::new(binary());
    command
        .arg("deploy")
        .args(flags.split_whitespace())
        .current_dir(directory)
        .env("KUBECONFIG", kubeconfig)
        .env("XDG_RUNTIME_DIR", directory)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

/// The result with `-o json`, or stderr.
pub fn deploy(directory: &Path, cluster: &Cluster, flags: &str) -> Result<Value, String> {
    let mut command = command(directory, &cluster.kubeconfig(), flags);
    let out = finish(command.args(["-o", "json"]).spawn().unwrap(), flags);
    match out.status.success() {
        true => Ok(serde_json::from_slice(&out.stdout).unwrap()),
        false => Err(String::from_utf8_lossy(&out.stderr).into_owned()),
    }
}

fn url(result: &Value) -> &str {
    result["url"].as_str().unwrap()
}

#[test]
fn a_project_is_built_and_its_file_decides_the_workload() {
    let Some(session) = Session::start(&[]) else {
        return;
    };
    let temp = tempfile::tempdir().unwrap();
    let (dir, hello) = (temp.path(), guest("hello.wasm"));
    let with = |keys: &str| {
        let base =
            format!("source = 'web.wasm'\nbuild.command = 'echo built; cp {hello} web.wasm'");
        fs::write(dir.join("euston.toml"), format!("{base}\n{keys}")).unwrap();
        deploy(dir, &session.cluster, "")
    };
    let error = with("[limits]\nmemroy = '64Mi'").unwrap_err();
    assert!(
        error.contains("euston.toml: line 4") && error.contains("`memory`"),
        "{error}"
    );
    assert!(!dir.join("web.wasm").exists());
    let error = with("context = 'absent'").unwrap_err();
    assert!(error.contains("no context \"absent\""), "{error}");

    let all = "node-port = 30667\ndomains = ['localhost']\nsecrets.NAME = 'names/first'\nlimits.memory = '64Mi'";
    let error = with(all).unwrap_err();
    assert!(error.contains("euston secret set names first"), "{error}");
    session.prints(
        "create secret generic names --from-literal first=Ada",
        "created",
    );
    let first = with(all).unwrap();
    assert!(url(&first).starts_with("http://localhost"), "{first}");
    serves(url(&first), "Hello, Ada!");
    session.prints("get pods -o jsonpath={..limits.memory}", "64Mi");

    // The gateway prefers an older Ingress of any namespace.
    session.prints("create namespace team", "created");
    let flags = format!("{hello} -n team --domain localhost --node-port 30668");
    let error = deploy(dir, &session.cluster, &flags).unwrap_err();
    assert!(
        error.contains("an older Ingress serves the domain"),
        "{error}"
    );

    let second = with("port = 3000").unwrap();
    let removed = [
        "secret NAME",
        "annotation euston.dev/restart-on-config-change",
        "field resources.limits",
        "domain localhost",
    ];
    assert_eq!(second["removed"], json!(removed));
    assert_eq!(url(&second), "http://127.0.0.1:30667");
    serves(url(&second), "Hello, world!");
    session.prints("get ingress", "No resources");

    // Another field manager now owns the variable and the limit.
    session.prints("rollout undo deployment/web", "rolled back");
    session.prints("get ingress", "localhost");
    session.prints("set env deployment/web EXTRA=1", "updated");
    let third = with("port = 3001").unwrap();
    let removed = [
        removed[0],
        "variable EXTRA",
        removed[1],
        removed[2],
        removed[3],
    ];
    assert_eq!(
        (&third["removed"], url(&third)),
        (&json!(removed), url(&second))
    );
    serves(url(&third), "Hello, world!");
    assert_eq!(with("port = 3001").unwrap()["removed"], json!([]));
}

#[test]
fn without_the_file_variables_come_only_from_flags_and_other_fields_stay() {
    let Some(session) = Session::start(&[]) else {
        return;
    };
    let temp = tempfile::tempdir().unwrap();
    let dir = &spin_project(temp.path());
    fs::write(dir.join(".env"), "SPIN_VARIABLE_TOKEN='oat flakes'").unwrap();
    fs::write(dir.join("token.txt"), "rye").unwrap();
    let error = deploy(dir, &session.cluster, "").unwrap_err();
    assert!(error.contains("pass --env-file .env"), "{error}");
    let first = deploy(dir, &session.cluster, "--env-file .env --node-port 30669").unwrap();
    serves(&format!("{}/token", url(&first)), "<oat flakes>");

    session.prints("set env deployment/corner-shop EXTRA=1", "updated");
    session.prints(
        "set resources deployment/corner-shop --limits memory=99Mi",
        "updated",
    );
    let second = deploy(dir, &session.cluster, "--variable token=@token.txt").unwrap();
    serves(&format!("{}/token", url(&second)), "<rye>");
    assert_eq!(second["removed"], json!(["variable EXTRA"]));
    session.prints("get deployment corner-shop -o jsonpath={..limits}", "99Mi");
}

#[test]
fn a_url_never_leads_to_another_cluster_or_program() {
    let temp = tempfile::tempdir().unwrap();
    let (dir, hello) = (temp.path(), guest("hello.wasm"));
    let recorded = [("XDG_RUNTIME_DIR", dir.to_str().unwrap())];
    let clusters = [Cluster::start_with_env(&[], &recorded), Cluster::start(&[])];
    let to = |cluster, flags: &str| deploy(dir, cluster, &format!("{hello} {flags}"));
    let first = to(&clusters[0], "-e NAME=first").unwrap();
    let (_, port) = url(&first).rsplit_once(':').unwrap();
    let error = to(&clusters[1], &format!("--node-port {port}")).unwrap_err();
    let dev = clusters[0].kubeconfig();
    for part in [
        format!("port {port} "),
        format!("--kubeconfig {}", dev.display()),
    ] {
        assert!(error.contains(&part), "{error}");
    }
    let second = to(&clusters[1], "-e NAME=second").unwrap();
    assert_ne!(first["cluster"], second["cluster"]);
    serves(url(&first), "Hello, first!");
    serves(url(&second), "Hello, second!");

    let _silent = TcpListener::bind("127.0.0.1:30666").unwrap();
    let error = to(&clusters[1], "--node-port 30666").unwrap_err();
    assert!(error.contains("port 30666 "), "{error}");
    serves(url(&second), "Hello, second!");
}

#[test]
fn a_release_that_is_rolled_back_fails_the_command() {
    async fn request(url: &str) {
        let _ = web::get_once(url).await;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    let cluster = Cluster::start(&[]);
    let temp = tempfile::tempdir().unwrap();
    let release = |name: &str| {
        let keys = "name = 'web'\nnode-port = 30663\nrollout-check = true";
        let file = format!("source = '{}'\n{keys}", guest(name));
        fs::write(temp.path().join("euston.toml"), file).unwrap();
        deploy(temp.path(), &cluster, "")
    };
    // Only the second guest fails this request.
    let url = format!("{}/panic", url(&release("tally.wasm").unwrap()));
    serves(&url, "not known");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    // A check passes at once without known traffic. The node needs two samples, a second apart, to report it.
    for _ in 0..200 {
        runtime.block_on(request(&url));
    }
    let load = runtime.spawn(async move {
        loop {
            request(&url).await;
        }
    });
    let error = release("hello.wasm").unwrap_err();
    assert!(error.contains("rollout of web failed. Revision"), "{error}");
    load.abort();
    // The condition of that rollout is still there.
    release("tally.wasm").unwrap();
}

#[test]
fn watch_rebuilds_after_an_error_and_follows_a_replaced_cluster() {
    let cluster = Cluster::start(&[]);
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    let file = "source = 'web.wasm'\nenv-files = ['dist/env']\nbuild.command = 'sh src/build.sh'";
    fs::write(dir.join("euston.toml"), file).unwrap();
    fs::create_dir(dir.join("src")).unwrap();
    let edit = |script: &str| fs::write(dir.join("src/build.sh"), script).unwrap();
    let greet = |name: &str| {
        let hello = guest("hello.wasm");
        edit(&format!(
            "mkdir -p dist; echo NAME={name} > dist/env; cp {hello} web.wasm"
        ));
    };
    edit("echo no such type; exit 1");
    let mut command = command(dir, &cluster.kubeconfig(), "--watch --node-port 30664");
    let errors = tempfile::NamedTempFile::new().unwrap();
    command.stderr(errors.reopen().unwrap());
    let watching = Watching::start(command);
    let next_url = || {
        let mut lines = std::iter::repeat_with(|| watching.next("a URL"));
        lines.find(|line| !line.starts_with('[')).unwrap()
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(euston_tests::wait::until("the build's error", || async {
        let text = fs::read_to_string(errors.path()).unwrap();
        text.find("no such type\nerror: the build failed")
            .ok_or(text)
    }));
    greet("one");
    serves(&next_url(), "Hello, one!");
    greet("two");
    serves(&next_url(), "Hello, two!");
    let _cluster = cluster.kill_and_start_empty();
    serves(&next_url(), "Hello, two!");
    watching.interrupt();
}

#[test]
fn a_protected_project_has_no_node_port_and_keeps_its_users_annotations() {
    let Some(session) = Session::start(&[]) else {
        return;
    };
    let (temp, hello) = (tempfile::tempdir().unwrap(), guest("hello.wasm"));
    let with = |keys: &str| {
        let base = format!("name = 'web'\nsource = '{hello}'\ndomains = ['localhost']");
        fs::write(temp.path().join("euston.toml"), format!("{base}\n{keys}")).unwrap();
        deploy(temp.path(), &session.cluster, "")
    };
    let output = |command: &mut Command| {
        let child = command.stdout(Stdio::piped()).spawn().unwrap();
        String::from_utf8(finish(child, "a client").stdout).unwrap()
    };
    let eventually = |command: &mut Command, text: &str| {
        let has_text = (0..300).any(|_| {
            std::thread::sleep(Duration::from_millis(100));
            output(command).contains(text)
        });
        assert!(has_text, "{text}: {}", output(command));
    };
    let curl = |url: &str, user: &str| {
        let mut command = Command::new("curl");
        command.args(["-si", "--noproxy", "*", "-u", user, url]);
        command
    };
    let open = with("").unwrap();
    session.prints(
        "annotate ingress web euston.dev/compression=true",
        "annotated",
    );
    let protected = "[gateway]\npassword-secret = 'login'\naccess-log = true";
    assert!(
        with(protected)
            .unwrap_err()
            .contains("euston secret set login")
    );
    assert!(
        with(&format!("node-port = 30669\n{protected}"))
            .unwrap_err()
            .contains("would bypass")
    );
    session.prints(
        "create secret generic login --from-literal username=ada --from-literal password=secret",
        "created",
    );
    let removed = with(protected).unwrap()["removed"].to_string();
    assert!(removed.contains("node port"), "{removed}");
    eventually(&mut curl(url(&open), "ada:wrong"), " 401 ");
    eventually(&mut curl(url(&open), "ada:secret"), "Hello");
    let mut logs = Command::new(binary());
    logs.args(["app", "logs", "web", "--access"])
        .env("KUBECONFIG", session.cluster.kubeconfig());
    eventually(&mut logs, r#""status":401"#);

    // Flags alone do not remove the protection.
    let elsewhere = tempfile::tempdir().unwrap();
    deploy(
        elsewhere.path(),
        &session.cluster,
        &format!("{hello} --name web --domain localhost"),
    )
    .unwrap();
    session.prints("get service web", "ClusterIP");
    assert!(output(&mut curl(url(&open), "ada:wrong")).contains(" 401 "));

    let again = with("gateway.https-only = true").unwrap();
    assert!(
        again["warnings"]
            .to_string()
            .contains("without a certificate"),
        "{again}"
    );
    assert!(
        again["removed"].to_string().contains("basic-auth-secret"),
        "{again}"
    );
    eventually(&mut curl(url(&open), "ada:wrong"), "Hello");
    session.prints("get service web", "NodePort");
    session.prints("create secret generic web-tls", "created");
    assert!(url(&with("gateway.https-only = true").unwrap()).starts_with("https://localhost"));
    eventually(&mut curl(url(&open), "ada:wrong"), " 308 ");
    session.prints("get service web", "ClusterIP");
    session.prints("get ingress web -o yaml", "euston.dev/compression");
}
