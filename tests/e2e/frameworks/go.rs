//! Go's template, and tests/frameworks/go/probe beside its native build.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use euston_tests::wait::until;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, DeleteParams, ListParams, PostParams};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use test_support::databases::{PASSWORD, Server};
use test_support::loopback::free_port;

use super::system::{Comparison, add_interpreter};
use super::{Deployed, Project, body, output, succeed, texts};
use crate::cluster::{Cluster, binary};
use crate::harness::web;
use crate::templates::in_repository;

/// Has the vendor folder, and the programs as tests/frameworks/go/fetch.sh has built them.
const FETCHED: &str = "target/tools/frameworks/go";

/// The checks that have no native counterpart, and their lines.
const POD_CHECKS: &[(&str, &[&str])] = &[
    ("roots", &["true true"]),
    (
        "names",
        &[
            "200 OK",
            "lookup absent.default.svc.cluster.local: no such host",
            "[my-app.default.svc.cluster.local.]",
            "_https._tcp.kubernetes.default.svc.cluster.local. kubernetes.default.svc.cluster.local. 443 <nil>",
        ],
    ),
    (
        "sql-values",
        &[
            "-9223372036854775808",
            "1.5",
            r#""é\x00""#,
            r#""""#,
            "[]byte{0xff}",
            "[]byte{}",
            "<nil>",
            "1",
            "true 2024-02-29 00:02:03 +0000 UTC",
            "ba 21",
            "5000000 argument 1 is not valid UTF-8; pass it as []byte",
            "cannot open the database \"other\": no such database, or the pod may not use it",
        ],
    ),
    (
        "sql-transactions",
        &[
            "7 1 UNIQUE constraint failed: counts.id",
            "<nil> 70",
            "context deadline exceeded 70",
            "attempt to write a readonly database <nil> 71",
            "FOREIGN KEY constraint failed 0",
            "FOREIGN KEY constraint failed 0",
        ],
    ),
    (
        "refused-sql",
        &[
            r#"unable to open database file: add "other.db" = "default" to sqlite-files under [stores] in euston.toml"#,
            "unable to open database file: the option _fk, or its value, is not available for a replicated database (14)",
            "RegisterFunc is not available for a replicated database",
        ],
    ),
    (
        "refused-maps",
        &[
            "mmap, except for reading a file, is not available in a Wasm sandbox",
            "mmap with MAP_SHARED of a volume's file without flock is not available in a Wasm sandbox",
            "true",
        ],
    ),
    (
        "refused-calls",
        &[
            "unix.Mount is not available in a Wasm sandbox true",
            "-1 syscall.EpollCreate1 is not available in a Wasm sandbox",
            "unix.Sync is not available in a Wasm sandbox",
            "-1 true",
            "open with a flag such as O_DIRECT, O_PATH or O_TMPFILE is not available in a Wasm sandbox",
            "anonymous mmap, except for plain reading and writing, is not available in a Wasm sandbox",
            "read-only file system",
        ],
    ),
    ("tls-cipher", &["TLS_AES_128_GCM_SHA256"]),
    ("too-many-files", &["too many open files"]),
    ("user", &["root /"]),
    ("memory", &["kept 150 MiB"]),
];

/// Killed on drop.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A module with the probe and its libraries, after `euston init`.
fn probe() -> Option<Project> {
    let project = Project::empty("go")?;
    fs::create_dir(&project.path).unwrap();
    let module = in_repository(FETCHED).join("module");
    let sources = [
        module.join("go.mod"),
        module.join("vendor"),
        in_repository("tests/frameworks/go/probe"),
    ];
    succeed(project.command("cp").arg("-R").args(sources).arg("."));
    add_interpreter(&project, "interpreter", ".");
    succeed(project.command(binary()).arg("init"));
    let file = project.path.join("euston.toml");
    let settings = fs::read_to_string(&file).unwrap()
        + "[limits]\nmemory = '256Mi'\n"
        + "[stores.sqlite-files]\n'mattn.db' = 'mattn'\n'modernc.db' = 'modernc'\n";
    fs::write(file, settings).unwrap();
    Some(project)
}

fn comparison() -> Comparison {
    Comparison {
        language: "go",
        deployment: "my-app",
        native: format!("'{}/probe' interpret", in_repository(FETCHED).display()),
        pod: "probe interpret",
    }
}

fn variables([postgres, mysql, redis]: &[Server; 3], host: &str) -> [(&'static str, String); 6] {
    [
        ("POSTGRES", postgres.tls_url(host, postgres.port)),
        (
            "MYSQL",
            format!("app:{PASSWORD}@tcp({host}:{})/app", mysql.port),
        ),
        ("REDIS", redis.url(host, redis.port)),
        ("REDIS_TLS", format!("{host}:{}", redis.tls_port)),
        ("SSL_CERT_FILE", "probe/pages/ca.crt".to_owned()),
        ("TZ", "Europe/Berlin".to_owned()),
    ]
}

/// The rest of a response that is under way when the server is told to stop.
async fn response_through(app: &Deployed, stop: impl Future) -> Vec<String> {
    let mut curl = Command::new("curl");
    curl.args(["-sSN", "-m120", &format!("{}/until-stopped", app.url)]);
    let mut curl = Process(curl.stdout(Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(curl.0.stdout.take().unwrap())
        .lines()
        .map(Result::unwrap);
    assert_eq!(lines.next().as_deref(), Some("waiting"));
    stop.await;
    lines.collect()
}

async fn exit_code(pods: &Api<Pod>, image: &str, argument: &str) -> i32 {
    let containers = json!([{ "name": "probe", "image": image, "args": [argument] }]);
    let pod = json!({ "metadata": { "name": argument }, "spec": { "restartPolicy": "Never", "containers": containers } });
    let pod = serde_json::from_value(pod).unwrap();
    pods.create(&PostParams::default(), &pod).await.unwrap();
    until("the container ends", || async {
        let status = pods.get(argument).await.unwrap().status;
        let code = || {
            Some(
                status
                    .clone()?
                    .container_statuses?
                    .pop()?
                    .state?
                    .terminated?
                    .exit_code,
            )
        };
        code().ok_or_else(|| format!("{status:?}"))
    })
    .await
}

#[tokio::test]
async fn a_service_behaves_as_its_native_build() {
    let (Some(project), Some(postgres), Some(mysql), Some(redis)) = (
        probe(),
        Server::postgres(),
        Server::mysql(),
        Server::redis(),
    ) else {
        return;
    };
    fs::write(project.path.join("probe/pages/ca.crt"), &redis.ca_pem).unwrap();
    let (servers, port) = ([postgres, mysql, redis], free_port());
    let native_command = || project.command(in_repository(FETCHED).join("probe"));
    let mut command = native_command();
    command
        .envs(variables(&servers, "127.0.0.1"))
        .env("PORT", port.to_string());
    let process = Process(command.stdin(Stdio::null()).spawn().unwrap());
    let native = Deployed {
        url: format!("http://127.0.0.1:{port}"),
        stderr: String::new(),
    };

    let cluster = Cluster::start(&[]);
    let flags = variables(&servers, "host.euston.internal")
        .map(|(name, value)| format!("--env={name}={value}"));
    let app = project.deploy(&cluster, &flags.each_ref().map(String::as_str));
    for (name, lines) in POD_CHECKS {
        assert_eq!(
            Vec::from_iter(body(&app, &format!("/checks/{name}")).lines()),
            *lines
        );
    }
    for driver in ["mattn", "modernc"] {
        let recorded = project.path.join(format!("probe/drivers/{driver}.txt"));
        assert_eq!(
            body(&app, &format!("/checks/{driver}")).trim_end(),
            fs::read_to_string(recorded).unwrap().trim_end()
        );
    }
    let list = format!("{}/checks", native.url);
    for name in until("the native build listens", || web::get_once(&list))
        .await
        .split(' ')
    {
        let path = format!("/checks/{name}");
        let expected = web::get_once(&format!("{}{path}", native.url)).await;
        assert_eq!(body(&app, &path), expected.expect(name), "{name}");
    }

    let pods = Api::<Pod>::default_namespaced(cluster.client().await);
    let pod = pods
        .list(&ListParams::default())
        .await
        .unwrap()
        .items
        .remove(0);
    let (name, address) = (
        pod.metadata.name.unwrap(),
        pod.status.unwrap().pod_ip.unwrap(),
    );
    assert_eq!(body(&app, "/checks/hostname"), format!("{name}\n"));
    assert_eq!(body(&app, "/checks/address"), format!("[{address}/32]\n"));

    let image = pod.spec.unwrap().containers.remove(0).image.unwrap();
    for argument in ["return", "exit", "panic"] {
        let expected = output(native_command().arg(argument)).status.code();
        assert_eq!(
            Some(exit_code(&pods, &image, argument).await),
            expected,
            "{argument}"
        );
    }

    comparison().run_quick(&project, &cluster);

    let signal = async { kill_process(Pid::from_child(&process.0), Signal::TERM).unwrap() };
    let delete = async { pods.delete(&name, &DeleteParams::default()).await.unwrap() };
    for rest in [
        response_through(&native, signal).await,
        response_through(&app, delete).await,
    ] {
        assert_eq!(rest, ["terminated signal received"]);
    }

    let library = project.path.join("library");
    fs::create_dir(&library).unwrap();
    fs::write(library.join("c.go"), "package library\nimport \"C\"\n").unwrap();
    let import = "package main\nimport _ \"services/library\"\n";
    fs::write(project.path.join("probe/cgo.go"), import).unwrap();
    let refused = project.euston(&cluster, &["deploy"]);
    crate::harness::site::assert_fails(&refused, "package services/library needs cgo");
}

#[test]
fn the_template_counts_visits_and_takes_flags_and_further_programs() {
    let Some(project) = Project::template("go") else {
        return;
    };
    succeed(project.command("go").args(["test", "-vet=off", "./..."]));
    let tool =
        "//go:build extra\n\npackage main\n\nvar word string\n\nfunc main() { println(word) }\n";
    fs::create_dir(project.path.join("tool")).unwrap();
    fs::write(project.path.join("tool/main.go"), tool).unwrap();
    let file = project.path.join("euston.toml");
    let keys = "[build]\nflags = ['-tags=extra', '-ldflags=-X main.word=linked']\nprograms.'/usr/local/bin/tool' = './tool'";
    fs::write(
        &file,
        fs::read_to_string(&file).unwrap().replace("[build]", keys),
    )
    .unwrap();
    let cluster = Cluster::start(&[]);
    project.deploy(&cluster, &[]).check_template_routes();
    let mut exec = project.command("kubectl");
    exec.args(["exec", "deploy/my-app", "--", "tool"]);
    let (_, stderr) = texts(&output(exec.env("KUBECONFIG", cluster.kubeconfig())));
    assert_eq!(stderr, "linked\n");
}

mod nightly {
    use super::*;

    #[test]
    fn files_locks_and_sockets_behave_as_on_linux() {
        let Some(project) = probe() else { return };
        let cluster = Cluster::start(&[]);
        project.deploy(&cluster, &[]);
        comparison().run_long(&project, &cluster);
    }

    #[test]
    fn the_previous_release_builds_the_template() {
        let Some(mut project) = Project::template("go") else {
            return;
        };
        let bin = in_repository(FETCHED).join("previous/bin");
        let path = format!("{}:/usr/bin:/bin", bin.display());
        project.env.push(("PATH".to_owned(), path));
        assert!(succeed(project.command("go").arg("version")).contains(" go1.26."));
        let cluster = Cluster::start(&[]);
        project.deploy(&cluster, &[]).check_template_routes();
    }

    fn check(package: &str) {
        let Some(project) = Project::application("go") else {
            return;
        };
        let cluster = Cluster::start(&["--allow-host-path"]);
        let mut script = project.command(in_repository("tests/frameworks/go/conformance.py"));
        script
            .env("KUBECONFIG", cluster.kubeconfig())
            .arg("--euston")
            .arg(binary());
        succeed(script.args(["results", package]));
    }

    #[test]
    fn only_the_listed_tests_of_os_fail() {
        check("os");
    }

    #[test]
    fn only_the_listed_tests_of_net_fail() {
        check("net");
    }

    #[test]
    fn only_the_listed_tests_of_net_http_fail() {
        check("net/http");
    }

    #[test]
    fn only_the_listed_tests_of_crypto_tls_fail() {
        check("crypto/tls");
    }
}
