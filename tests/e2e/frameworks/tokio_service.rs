//! The services of tests/frameworks/tokio. A pod must print what the native program prints, and exit with its code.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use euston_tests::wait::{PATIENCE, until};
use futures::{AsyncBufReadExt, AsyncReadExt};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, DeleteParams, LogParams};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use test_support::Identity;
use test_support::databases::Server;

use super::{Project, output};
use crate::cluster::Cluster;
use crate::spin::{create, expose};
use crate::templates::in_repository;

type Variables<'a> = &'a [(&'a str, &'a str)];

/// A file that tests/frameworks/tokio/fetch.sh builds.
fn built(name: &str) -> Option<PathBuf> {
    let path = in_repository("target/tools/frameworks/tokio").join(name);
    if !path.exists() {
        test_support::missing(&format!("tokio's {name}; run tests/fetch-tools.sh"));
        return None;
    }
    Some(path)
}

/// Runs cases of the program `probe`. On both sides, the working directory has `ca/private.pem`.
struct Probe {
    native: PathBuf,
    directory: tempfile::TempDir,
    /// The node trusts its CA.
    public: Identity,
    private: Identity,
    postgres: Server,
    client: kube::Client,
    pods: Api<Pod>,
    _cluster: Cluster,
}

impl Probe {
    async fn start(guest: &str) -> Option<Self> {
        let (native, guest, postgres) = (built("probe")?, built(guest)?, Server::postgres()?);
        let [public, private] =
            ["public", "private"].map(|name| Identity::new(&["localhost", name]));
        let directory = tempfile::tempdir().unwrap();
        let (system, ca) = (
            directory.path().join("system.pem"),
            directory.path().join("ca"),
        );
        fs::write(&system, format!("{}{}", public.ca, postgres.ca_pem)).unwrap();
        fs::create_dir(&ca).unwrap();
        fs::write(ca.join("private.pem"), &private.ca).unwrap();
        let cluster = Cluster::start_with_env(&[], &[("SSL_CERT_FILE", system.to_str().unwrap())]);
        let pushed = cluster.push(guest.to_str().unwrap(), "probe:v1");
        assert!(pushed.status.success(), "{pushed:?}");
        let client = cluster.client().await;
        expose(&client, "db", 5432, &postgres).await;
        let files = json!({ "metadata": { "name": "ca" }, "data": { "private.pem": private.ca } });
        create(&client, "/api/v1/namespaces/default/configmaps", files).await;
        let pods = Api::namespaced(client.clone(), "default");
        Some(Self {
            native,
            directory,
            public,
            private,
            postgres,
            client,
            pods,
            _cluster: cluster,
        })
    }

    fn database_url(&self, host: &str, port: u16) -> String {
        self.postgres
            .url(host, port)
            .replace("=disable", "=verify-full")
    }

    fn command(&self, case: &str) -> Command {
        let mut command = Command::new(&self.native);
        command.arg(case).current_dir(&self.directory).env_clear();
        command
            .env("PWD", self.directory.path())
            .env("SSL_CERT_FILE", "system.pem");
        command.env(
            "DATABASE_URL",
            self.database_url("localhost", self.postgres.port),
        );
        command
    }

    /// `name` is the case, with an optional suffix after a dot.
    async fn create_pod(&self, name: &str, variables: Variables<'_>) {
        let url = self.database_url("db", 5432);
        let env = [variables, &[("DATABASE_URL", &url)]].concat();
        let container = json!({
            "name": "probe", "image": "probe:v1", "args": [case(name)], "workingDir": "/srv",
            "env": Vec::from_iter(env.iter().map(|(name, value)| json!({ "name": name, "value": value }))),
            "volumeMounts": [{ "name": "ca", "mountPath": "/srv/ca" }],
        });
        let volume = json!({ "name": "ca", "configMap": { "name": "ca" } });
        let spec =
            json!({ "restartPolicy": "Never", "containers": [container], "volumes": [volume] });
        let pod = json!({ "metadata": { "name": name }, "spec": spec });
        create(&self.client, "/api/v1/namespaces/default/pods", pod).await;
    }

    /// Without the node's hints about failed calls and optimised code.
    async fn log(&self, name: &str) -> String {
        let log = self.pods.logs(name, &LogParams::default()).await;
        let log = log.unwrap_or_else(|error| error.to_string());
        let hints = ["WARN network: ", "euston: optimised code is ready"];
        let is_own = |line: &&str| !hints.iter().any(|hint| line.starts_with(hint));
        log.split_inclusive('\n').filter(is_own).collect()
    }

    /// The exit code and the log.
    async fn run_pod(&self, name: &str, variables: Variables<'_>) -> (i64, String) {
        self.create_pod(name, variables).await;
        let code = until(name, || async {
            let status = json!(self.pods.get(name).await.unwrap().status);
            let state = &status["containerStatuses"][0]["state"];
            let code = state["terminated"]["exitCode"].as_i64();
            code.ok_or(format!("{state}: {}", self.log(name).await))
        });
        (code.await, self.log(name).await)
    }

    /// `part` of the output shows that the case has not failed on both sides.
    async fn check(&self, name: &str, variables: Variables<'_>, code: i32, part: &str) {
        let native = output(self.command(case(name)).envs(variables.iter().copied()));
        let text = String::from_utf8([native.stdout, native.stderr].concat()).unwrap();
        assert!(
            native.status.code() == Some(code) && text.contains(part),
            "{name}: {text}"
        );
        assert_eq!(
            self.run_pod(name, variables).await,
            (code.into(), text),
            "{name}"
        );
    }

    async fn check_shutdown(&self, form: &str, signal: Signal) {
        let log = self.directory.path().join(form);
        let mut native = tokio::process::Command::from(self.command(form));
        let native = native
            .stdout(File::create(&log).unwrap())
            .kill_on_drop(true);
        let mut native = native.spawn().unwrap();
        self.create_pod(form, &[]).await;
        until("both have a request in flight", || async {
            let logs = fs::read_to_string(&log).unwrap() + &self.log(form).await;
            (logs == "waiting\nwaiting\n").then_some(()).ok_or(logs)
        })
        .await;
        let pid = Pid::from_raw(native.id().unwrap().cast_signed());
        kill_process(pid.unwrap(), signal).unwrap();
        let mut text = String::new();
        let stop = async {
            let follow = LogParams {
                follow: true,
                ..LogParams::default()
            };
            let mut stream = self.pods.log_stream(form, &follow).await.unwrap();
            stream.fill_buf().await.unwrap();
            self.pods
                .delete(form, &DeleteParams::default())
                .await
                .unwrap();
            stream.read_to_string(&mut text).await.unwrap();
            assert!(native.wait().await.unwrap().success(), "{form}");
        };
        tokio::time::timeout(PATIENCE, stop).await.unwrap();
        assert_eq!(text, fs::read_to_string(log).unwrap(), "{form}");
    }
}

fn case(name: &str) -> &str {
    name.split('.').next().unwrap()
}

async fn compare_with_native(guest: &str) {
    let Some(probe) = Probe::start(guest).await else {
        return;
    };
    probe.check("exit", &[], 3, "").await;
    probe.check("return", &[], 42, "").await;
    probe.check("error", &[], 1, "no luck").await;
    probe
        .check("runtime", &[("TZ", "Europe/Paris")], 0, "+02:00")
        .await;
    probe.check("sockets", &[], 0, "equal: true").await;
    probe.check("http", &[], 0, "10000000").await;
    probe.check("grpc", &[], 0, "Serving").await;

    let own_file = ("SSL_CERT_FILE", "ca/private.pem");
    for (name, server, trust, expected) in [
        ("https.system", &probe.public, None, "hello"),
        ("https.unknown", &probe.private, None, "UnknownIssuer"),
        ("https.file", &probe.private, Some(own_file), "hello"),
        (
            "https.only-file",
            &probe.public,
            Some(own_file),
            "UnknownIssuer",
        ),
        (
            "https.directory",
            &probe.private,
            Some(("SSL_CERT_DIR", "none:ca")),
            "hello",
        ),
    ] {
        let mut variables = vec![("CERTIFICATE", &*server.certificate), ("KEY", &*server.key)];
        variables.extend(trust);
        probe.check(name, &variables, 0, expected).await;
    }

    for (name, message) in [("panic", "no luck"), ("thread", "failed to spawn thread")] {
        let (code, log) = probe.run_pod(name, &[]).await;
        let is_explained = log.contains(message) && log.contains("ends the container");
        assert!(code == 101 && is_explained, "{code}: {log}");
    }

    for form in ["portable", "terminate", "unix-only"] {
        probe.check_shutdown(form, Signal::TERM).await;
    }
    probe.check_shutdown("ctrl-c", Signal::INT).await;
}

#[test]
fn a_workspace_is_recognised_and_deployed_and_keeps_its_files() {
    let Some(project) = Project::application("tokio") else {
        return;
    };
    let (cluster, path) = (Cluster::start(&[]), |name| project.path.join(name));
    fs::write(path("Dockerfile"), "FROM scratch\nCMD [\"/hello\"]\n").unwrap();
    // Unix code that cannot be kept.
    let main = fs::read_to_string(path("hello/src/main.rs")).unwrap();
    let unix = "#[cfg(unix)]\npub use tokio::{net::UnixStream, signal::unix::SignalKind};\n";
    fs::write(path("hello/src/main.rs"), main + unix).unwrap();
    let lock = fs::read(path("Cargo.lock")).unwrap();

    project.stdout(&cluster, &["init"]);
    let app = project.deploy(&cluster, &[]);
    app.check(&[("/", &[], 200, "Hello, World!\n")]);
    assert!(
        app.stderr.contains("code of hello needs more than signals"),
        "{}",
        app.stderr
    );
    assert!(fs::read(path("Cargo.lock")).unwrap() == lock);

    let modified = || {
        fs::metadata(path(".euston/build/app.wasm"))
            .unwrap()
            .modified()
            .unwrap()
    };
    let first = modified();
    project.deploy(&cluster, &[]);
    assert_eq!(modified(), first);
}

mod nightly {
    use super::*;

    #[tokio::test]
    async fn a_pod_behaves_like_the_native_program() {
        compare_with_native("probe.wasm").await;
    }

    #[tokio::test]
    async fn older_crates_behave_the_same() {
        compare_with_native("probe-older.wasm").await;
    }

    #[tokio::test]
    async fn the_newest_crates_behave_the_same_with_aws_lc_and_lto() {
        compare_with_native("probe-newest.wasm").await;
    }
}
