//! `euston deploy`.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};

use super::Watching;
use super::session::{Session, spin_project};
use crate::cluster::{binary, finish, guest};
use crate::web;

/// Runs in `directory`, which holds the kubeconfig if there is a cluster.
fn command(directory: &Path, path: &str, flags: &str) -> Command {
    let mut command = Command::new(binary());
    command
        .args(["deploy", path, "--kubeconfig", "kubeconfig"])
        .args(flags.split_whitespace())
        .current_dir(directory)
        .env("XDG_CACHE_HOME", directory)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

#[track_caller]
fn deploy(directory: &Path, path: &str, flags: &str) -> String {
    let out = finish(command(directory, path, flags).spawn().unwrap(), flags);
    assert!(out.status.success(), "{out:?}");
    String::from_utf8(out.stdout).unwrap().trim().to_owned()
}

#[track_caller]
fn fails(directory: &Path, path: &str, flags: &str, message: &str) {
    let out = finish(command(directory, path, flags).spawn().unwrap(), flags);
    let is_explained = String::from_utf8_lossy(&out.stderr).contains(message);
    assert!(!out.status.success() && is_explained, "{flags}: {out:?}");
}

/// No retry: the URL must serve the new version as soon as it is printed.
#[track_caller]
pub(super) fn serves(url: &str, text: &str) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let body = runtime.block_on(web::get_once(url)).unwrap();
    assert!(body.contains(text), "{url}: {body}");
}

#[test]
fn a_spin_project_gets_its_variables_and_stores() {
    let Some(session) = Session::start(&[]) else {
        return;
    };
    let dir = &session.cluster.dir;
    spin_project(dir);
    session.prints("create namespace team", "created");
    fs::write(
        dir.join("config.toml"),
        "key_value_store.user_data.type = 'spin'",
    )
    .unwrap();
    for (token, count) in [("oat", "1"), ("rye", "2")] {
        let flags = format!(
            "-n team --node-port 30062 --runtime-config-file config.toml --variable token={token}"
        );
        let url = deploy(dir, "project", &flags);
        serves(&format!("{url}/token"), &format!("<{token}>"));
        serves(&format!("{url}/bake?bucket=user_data"), count);
    }
    // These values are not strings in YAML 1.1 unless they are quoted.
    let yaml = deploy(
        dir,
        "project/spin.toml",
        "--dry-run --node-port 30064 --variable token=hidden -e A=on -e B=1_000 -e C=0o7 -e N=~",
    );
    assert!(!yaml.contains("hidden"), "{yaml}");
    session.prints("get deployments", "No resources");
    session.apply(&yaml);
    session.prints(
        "get --raw /api/v1/namespaces/default/services/corner-shop/proxy/token",
        "<hidden>",
    );
}

#[test]
fn instance_reuse_is_suggested_for_large_guests_and_works() {
    let Some(session) = Session::start(&[]) else {
        return;
    };
    let (dir, hello) = (&session.cluster.dir, &*guest("hello.wasm"));
    let mut large = fs::read(hello).unwrap();
    // A custom section of 2^22 bytes.
    large.extend([0, 0x80, 0x80, 0x80, 2]);
    large.resize(large.len() + (1 << 22), 0);
    fs::write(dir.join("large.wasm"), large).unwrap();
    for (path, flags, hints) in [
        ("large.wasm", "--dry-run", true),
        ("large.wasm", "--dry-run --sandbox-requests 1", false),
        (hello, "--dry-run", false),
    ] {
        let output = finish(command(dir, path, flags).spawn().unwrap(), "euston deploy");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(
            stderr.contains("--sandbox-requests 128"),
            hints,
            "{path} {flags}: {stderr}"
        );
    }
    let url = deploy(dir, hello, "--sandbox-requests 8 --node-port 30069");
    let url = format!("{}/count", url.trim_end_matches(['/', '\n']));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(euston_tests::wait::until("a sandbox is reused", || async {
        let count = web::get_once(&url).await?;
        (count == "8\n").then_some(()).ok_or(count)
    }));
}

#[test]
fn a_rejected_deployment_changes_nothing() {
    let Some(session) = Session::start(&[]) else {
        return;
    };
    let (dir, hello) = (&session.cluster.dir, &*guest("hello.wasm"));
    spin_project(dir);
    let imports_env_f = b"\0asm\x01\0\0\0\x01\x04\x01\x60\0\0\x02\x09\x01\x03env\x01f\0\0";
    fs::write(dir.join("alien.wasm"), imports_env_f).unwrap();
    for (path, flags, message) in [
        ("alien.wasm", "", "cannot deploy alien.wasm"),
        ("project", "", "token (SPIN_VARIABLE_TOKEN)"),
        ("project", "--variable tokn=1", "declares only [\"token\"]"),
        (hello, "--scale-to-zero 1s", "from 2s to 1h"),
        (hello, "--sandbox-requests 0", "not in 1..=1000000"),
        (hello, "-n absent", "\"absent\" not found"),
        (hello, "--node-port 80", "nodePort"),
        (hello, "--volume absent:/data", "absent does not exist"),
        (hello, "--name kubernetes", "was not created by"),
    ] {
        fails(dir, path, flags, message);
    }
    session.prints(
        "get deploy,svc,jobs,secrets -l euston.dev/deploy",
        "No resources",
    );
    session.prints("get --raw /v2/_catalog", "[]");
    session.prints("cordon node-1", "cordoned");
    fails(dir, hello, "--node-port 30065", "Unschedulable");
}

#[test]
fn a_command_runs_as_a_job() {
    let Some(session) = Session::start(&[]) else {
        return;
    };
    let (dir, toolbox) = (&session.cluster.dir, &guest("toolbox.wasm"));
    session.apply(
        "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {name: data}\n\
         spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}",
    );
    assert_eq!(
        deploy(dir, toolbox, "--volume data:/a -- write /a/note crumbs"),
        ""
    );
    deploy(dir, toolbox, "--volume data:/b -- cat /b/note");
    session.prints("logs job/toolbox", "crumbs");
    fails(dir, toolbox, "-- exit 7", "exit code 7");
}

#[test]
fn watch_survives_a_broken_build_and_streams_logs() {
    let Some(session) = Session::start(&[]) else {
        return;
    };
    let file = session.cluster.dir.join("app.wasm");
    fs::copy(guest("tally.wasm"), &file).unwrap();
    let errors = session.cluster.dir.join("stderr");
    let mut command = command(
        &session.cluster.dir,
        "app.wasm",
        "--watch --node-port 30063 --bucket user_data",
    );
    command.stderr(fs::File::create(&errors).unwrap());
    let watching = Watching::start(command);
    // Log lines, which begin with the pod's name, can come at any time.
    let next_url = |what| {
        let mut lines = std::iter::repeat_with(|| watching.next(what));
        lines.find(|line| !line.starts_with('[')).unwrap()
    };
    let url = next_url("the first URL");
    serves(&format!("{url}/?bucket=user_data"), "1");

    fs::write(&file, "half a build").unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(euston_tests::wait::until("an error", || async {
        let text = fs::read_to_string(&errors).unwrap();
        text.find("error: cannot deploy").ok_or(text)
    }));
    fs::copy(guest("hello.wasm"), &file).unwrap();
    assert_eq!(next_url("the second URL"), url);
    serves(&url, "Hello");
    runtime
        .block_on(web::get_once(&format!("{url}/panic")))
        .unwrap_err();
    while !watching.next("the guest's log").contains("asked to") {}
    watching.interrupt();
    serves(&url, "Hello");
}

#[test]
fn a_url_source_is_verified_and_cached() {
    let temp = tempfile::tempdir().unwrap();
    let wasm = fs::read(guest("hello.wasm")).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, digest) = (
        listener.local_addr().unwrap(),
        euston_images::Digest::of(&wasm),
    );
    let manifest = format!(
        "spin_manifest_version = 2\napplication.name = 'remote'\n[[trigger.http]]\nroute = '/'\n\
         component.source = {{ url = 'http://{address}/a.wasm', digest = '{digest}' }}"
    );
    fs::write(temp.path().join("spin.toml"), manifest).unwrap();
    // Serves two requests and closes the port.
    std::thread::spawn(move || {
        for body in [&b"something else"[..], &wasm] {
            let (mut stream, _) = listener.accept().unwrap();
            BufReader::new(&stream)
                .lines()
                .map(Result::unwrap)
                .find(String::is_empty)
                .unwrap();
            write!(
                stream,
                "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n",
                body.len()
            )
            .unwrap();
            stream.write_all(body).unwrap();
        }
    });
    fails(temp.path(), ".", "--dry-run", "the manifest expects");
    let downloaded = deploy(temp.path(), ".", "--dry-run");
    assert!(downloaded.contains("remote@sha256:"), "{downloaded}");
    assert_eq!(deploy(temp.path(), ".", "--dry-run"), downloaded);
}
