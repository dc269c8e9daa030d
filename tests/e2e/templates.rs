//! Projects of `euston new` are built with their own commands, and deployed. The quick start's test does so for Rust.

use std::ffi::OsString;
use std::fs;
use std::io::Write;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use euston_tests::wait::until;

use crate::cluster::{Cluster, binary, finish};
use crate::web::get_once;

fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

fn toolchains() -> PathBuf {
    let given = std::env::var_os("EUSTON_TOOLCHAINS").map(PathBuf::from);
    given.unwrap_or_else(|| in_repository("target/tools/toolchains"))
}

/// Environment variables that keep the package managers off the network, also with another `HOME`.
pub fn offline() -> Vec<(&'static str, OsString)> {
    let home = |variable, default| {
        let default = || std::env::home_dir().unwrap().join(default).into_os_string();
        (variable, std::env::var_os(variable).unwrap_or_else(default))
    };
    let mut variables = vec![
        home("CARGO_HOME", ".cargo"),
        home("RUSTUP_HOME", ".rustup"),
        ("CARGO_NET_OFFLINE", "true".into()),
        ("npm_config_offline", "true".into()),
        ("npm_config_update_notifier", "false".into()),
        ("PIP_NO_INDEX", "1".into()),
        ("PIP_FIND_LINKS", toolchains().join("wheels").into()),
    ];
    let toolchain = std::env::var_os("RUSTUP_TOOLCHAIN");
    variables.extend(toolchain.map(|name| ("RUSTUP_TOOLCHAIN", name)));
    variables
}

/// Gives a Rust project the versions that `wasm-examples/build.sh` has fetched, and the crates that it has compiled.
pub fn share_rust_cache(project: &Path) {
    let lock = in_repository("wasm-examples/Cargo.lock");
    fs::copy(lock, project.join("Cargo.lock")).unwrap();
    let target = in_repository("wasm-examples/target");
    symlink(target, project.join("target")).unwrap();
}

/// Returns stdout of a command that must succeed.
fn run(command: &mut Command) -> String {
    let command = command.envs(offline()).stdin(Stdio::null());
    let child = command.stdout(Stdio::piped()).spawn().unwrap();
    let output = finish(child, &format!("{command:?}"));
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{command:?}: {stdout}");
    stdout
}

fn curl(args: &[&str]) -> String {
    run(Command::new("curl").args(["-sS", "-m60"]).args(args))
}

/// Creates a project, lets `prepare` change it, deploys it and checks the routes that all templates have.
fn deploy(cluster: &Cluster, template: &str, port: u16, prepare: impl Fn(&Path)) -> String {
    let dir = tempfile::tempdir().unwrap();
    let new = ["new", "my-app", "--template", template];
    run(Command::new(binary()).args(new).current_dir(&dir));
    let project = dir.path().join("my-app");
    prepare(&project);
    let url = run(Command::new(binary())
        .args(["deploy", "--node-port", &port.to_string()])
        .env("KUBECONFIG", cluster.kubeconfig())
        .current_dir(project));
    let url = url.trim().to_owned();
    assert_eq!(curl(&[&url]), "Hello, world!\n");
    for expected in ["Visit 1\n", "Visit 2\n"] {
        assert_eq!(curl(&["-XPOST", &format!("{url}/visits")]), expected);
    }
    assert!(curl(&["-i", &format!("{url}/other")]).starts_with("HTTP/1.1 404"));
    url
}

#[test]
fn the_python_template_is_built_and_deployed() {
    if !toolchains().join("wheels").exists() {
        return test_support::missing("Python's packages; run tests/fetch-toolchains.sh all");
    }
    deploy(&Cluster::start(&[]), "python", 31_833, |_| {});
}

const MORE_ROUTES: &str = r#"
let served = 0;
app.get("/served", (c) => c.text(String(++served)));
app.get("/empty", (c) => c.body(null, 204));
app.post("/echo", (c) => new Response(c.req.raw.body, { headers: { "x-agent": c.req.header("user-agent") ?? "" } }));
app.get("/fetch", () => fetch("http://my-app/"));
"#;

#[tokio::test]
async fn the_typescript_template_runs_hono_in_reused_sandboxes() {
    let modules = toolchains().join("node/node_modules");
    if !modules.join("hono").exists() {
        return test_support::missing("Hono; run tests/fetch-toolchains.sh all");
    }
    let cluster = Cluster::start(&[]);
    let url = deploy(&cluster, "typescript", 31_834, |project| {
        symlink(&modules, project.join("node_modules")).unwrap();
        let source = project.join("src/index.ts");
        let mut source = fs::File::options().append(true).open(source).unwrap();
        source.write_all(MORE_ROUTES.as_bytes()).unwrap();
    });
    assert!(curl(&["--head", &url]).starts_with("HTTP/1.1 200"));
    let served = format!("{url}/served");
    until("a sandbox serves its third request", || async {
        let count = get_once(&served).await.unwrap();
        (count == "3").then_some(()).ok_or(count)
    })
    .await;
    assert!(curl(&["-i", &format!("{url}/empty")]).starts_with("HTTP/1.1 204"));
    assert_eq!(curl(&[&format!("{url}/fetch")]), "Hello, world!\n");
    let body = String::from_iter((0..20_000).map(|number| format!("{number:05}")));
    let echo = format!("{url}/echo");
    let echoed = curl(&["-i", "-Atest", "--data-binary", &body, &echo]);
    assert!(echoed.contains("x-agent: test\r\n") && echoed.ends_with(&body));
    let mut logs = Command::new(binary());
    logs.args(["app", "logs", "my-app"]);
    let logs = run(logs.env("KUBECONFIG", cluster.kubeconfig()));
    assert!(logs.contains("visit 2") && !logs.contains("trap"), "{logs}");
}

#[test]
fn a_missing_toolchain_gets_the_command_that_installs_it() {
    let dir = tempfile::tempdir().unwrap();
    for (template, expected) in [
        ("rust", "sh.rustup.rs"),
        ("typescript", "nvm install"),
        ("python", " install python"),
    ] {
        let output = Command::new(binary())
            .args(["new", template, "--template", template])
            .env("PATH", dir.path().join("empty"))
            .current_dir(&dir)
            .output()
            .unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        let is_helpful = output.status.success() && stderr.contains(expected);
        assert!(is_helpful, "{template}: {stderr}");
        assert!(dir.path().join(template).join("euston.toml").exists());
    }
}
