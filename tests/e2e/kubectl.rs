//! Stock kubectl 1.32 and 1.37, from `tests/fetch-kubectl.sh`.
//! Both run the same table of commands (`steps.rs`).

/// Makes a test of a long function for each kubectl. That of the oldest one is in the extended set.
macro_rules! test_with_each_kubectl {
    ($function:ident) => {
        mod $function {
            #[test]
            fn newest() {
                if let Some(kubectl) = $crate::kubectl::at_hand().last() {
                    super::$function(kubectl);
                }
            }

            mod nightly {
                #[test]
                fn oldest() {
                    if let Some(kubectl) = $crate::kubectl::at_hand().first() {
                        super::super::$function(kubectl);
                    }
                }
            }
        }
    };
}

mod access;
mod apps;
mod batch;
mod blobs;
mod conformance;
mod custom;
mod databases;
mod deletion;
mod deploy;
mod drain;
mod keyvalue;
mod knative;
mod knative_contract;
mod life;
mod objects;
mod placing;
mod project;
mod protection;
mod seldom;
mod services;
pub(crate) mod session;
mod sockets;
mod spinkube;
mod steps;
mod streams;
mod top;
mod volumes;
mod workloads;

use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::Instant;

use euston_tests::wait::{PATIENCE, pause_after_command};

use crate::cluster::{Cluster, finish};
use steps::STEPS;

/// What `kubectl edit` runs on the object's file, and what it changes.
const EDITOR: &str = "sed -i -e s/note:.fresh/note:\\ stale/";

/// Read-only commands, which are retried: statuses and events are written asynchronously.
const LOOKS: &[&str] = &[
    "auth ",
    "describe ",
    "diff ",
    "events",
    "get ",
    "logs ",
    "rollout history ",
    "top ",
];

/// A kubectl: its version, and where it is.
#[derive(Clone)]
struct Kubectl {
    version: String,
    path: PathBuf,
    /// Environment variables to override.
    envs: &'static [(&'static str, &'static str)],
}

/// The oldest and the newest supported kubectl; reports those that are missing.
fn at_hand() -> Vec<Kubectl> {
    let tools = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../target/tools");
    let mut found = Vec::new();
    for name in ["kubectl-1.32", "kubectl-1.37"] {
        let path = tools.join(name).join("kubectl");
        match path.is_file() {
            true => found.push(Kubectl {
                version: name.to_owned(),
                path,
                envs: &[],
            }),
            false => test_support::missing(&format!("{name}; run tests/fetch-kubectl.sh")),
        }
    }
    found
}

impl Kubectl {
    fn command(&self, cluster: &Cluster, namespace: &str, line: &str) -> Command {
        let mut command = Command::new(&self.path);
        command
            .arg("--kubeconfig")
            .arg(cluster.kubeconfig())
            .args(["-n", namespace, "--cache-dir"])
            .arg(cluster.dir.join(format!("cache-{namespace}")))
            .args(line.split(' '))
            .env("KUBE_EDITOR", EDITOR)
            .envs(self.envs.iter().copied())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    /// Runs to the end; whether it succeeded and all that it printed.
    fn run(&self, cluster: &Cluster, namespace: &str, line: &str, input: &str) -> (bool, String) {
        let mut child = self.command(cluster, namespace, line).spawn().unwrap();
        // A command that reads nothing may be gone already.
        let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
        let out = finish(child, line);
        let text = format!(
            "{}{}",
            String::from_utf8_lossy(&out.stdout),
            String::from_utf8_lossy(&out.stderr)
        );
        (out.status.success(), text)
    }

    /// As [`run`](Self::run), and fails unless the result is as expected. Read-only commands are
    /// retried.
    fn expect(
        &self,
        cluster: &Cluster,
        namespace: &str,
        line: &str,
        input: &str,
        wanted: (bool, &str),
    ) {
        let may_come = LOOKS.iter().any(|look| line.starts_with(look));
        self.does(cluster, namespace, line, input, wanted, may_come);
    }

    /// As [`expect`](Self::expect), but retries any command.
    fn comes(&self, cluster: &Cluster, namespace: &str, line: &str, wanted: (bool, &str)) {
        self.does(cluster, namespace, line, "", wanted, true);
    }

    /// Returns what it printed.
    fn does(
        &self,
        cluster: &Cluster,
        namespace: &str,
        line: &str,
        input: &str,
        (succeeds, prints): (bool, &str),
        may_come: bool,
    ) -> String {
        let version = &self.version;
        let start = Instant::now();
        let (success, text) = loop {
            let (success, text) = self.run(cluster, namespace, line, input);
            let is_as_expected = success == succeeds && text.contains(prints);
            if is_as_expected || !may_come || start.elapsed() > PATIENCE {
                break (success, text);
            }
            std::thread::sleep(pause_after_command(start.elapsed()));
        };
        assert_eq!(success, succeeds, "{version}: kubectl {line}\n{text}");
        assert!(
            text.contains(prints),
            "{version}: kubectl {line}: {prints:?} is not in\n{text}"
        );
        text
    }
}

fn stock_kubectl_does_what_its_users_expect(kubectl: &Kubectl) {
    let cluster = Cluster::start(&[]);
    cluster.push_guests(&["hello", "counter"]);
    let namespace = "test";
    let object = format!("apiVersion: v1\nkind: Namespace\nmetadata: {{name: {namespace}}}\n");
    kubectl.expect(
        &cluster,
        "default",
        "apply -f -",
        &object,
        (true, "created"),
    );
    for (line, input, succeeds, prints) in STEPS {
        kubectl.expect(&cluster, namespace, line, input, (*succeeds, prints));
    }
    too_large(kubectl, &cluster, namespace);
    let delete = format!("delete namespace {namespace} --timeout=50s");
    kubectl.expect(&cluster, "default", &delete, "", (true, "deleted"));
}
test_with_each_kubectl!(stock_kubectl_does_what_its_users_expect);

fn stock_kubectl_runs_jobs_and_scales(kubectl: &Kubectl) {
    let cluster = Cluster::start(&[]);
    cluster.push_guests(&["counter", "crasher", "envprint", "hello"]);
    let namespace = "test";
    let create = format!("create namespace {namespace}");
    kubectl.expect(&cluster, "default", &create, "", (true, "created"));
    for (line, input, succeeds, prints) in batch::STEPS {
        kubectl.expect(&cluster, namespace, line, input, (*succeeds, prints));
    }
    // Pods that a Job has not counted must not block the deletion of the namespace.
    let delete = format!("delete namespace {namespace} --timeout=50s");
    kubectl.expect(&cluster, "default", &delete, "", (true, "deleted"));
}
test_with_each_kubectl!(stock_kubectl_runs_jobs_and_scales);

#[test]
fn stock_kubectl_asks_and_says_who_may_do_what() {
    let cluster = Cluster::start(&[]);
    for (i, kubectl) in at_hand().iter().enumerate() {
        let namespace = format!("v{i}");
        let create = format!("create namespace {namespace}");
        kubectl.expect(&cluster, "default", &create, "", (true, "created"));
        let requests = access::requests();
        kubectl.expect(
            &cluster,
            &namespace,
            "apply -f -",
            &requests,
            (true, "created"),
        );
        for (line, input, succeeds, prints) in access::STEPS {
            kubectl.expect(&cluster, &namespace, line, input, (*succeeds, prints));
        }
        bearer(kubectl, &cluster, &namespace);
    }
}

/// A token alone authenticates a user, and an invalid one is rejected.
fn bearer(kubectl: &Kubectl, cluster: &Cluster, namespace: &str) {
    let (made, token) = kubectl.run(cluster, namespace, "create token robot", "");
    assert!(made, "{token}");
    let (_, config) = kubectl.run(cluster, namespace, "config view --raw -o json", "");
    let config: serde_json::Value = serde_json::from_str(&config).unwrap();
    let mut config = config.clone();
    config["users"][0]["user"] = serde_json::json!({ "token": token.trim() });
    let file = cluster.dir.join(format!("token-{namespace}"));
    std::fs::write(&file, config.to_string()).unwrap();
    let file = file.to_string_lossy().into_owned();
    let check = |line: &str, succeeds: bool, prints: &str| {
        let line = format!("{line} --kubeconfig {file}");
        kubectl.expect(cluster, namespace, &line, "", (succeeds, prints));
    };
    let name = format!("system:serviceaccount:{namespace}:robot");
    check("auth whoami", true, &name);
    check(
        "get pods",
        false,
        &format!("User \"{name}\" cannot list resource \"pods\""),
    );
    config["users"][0]["user"] = serde_json::json!({ "token": "eyJhbGciOiJub25lIn0.e30." });
    std::fs::write(&file, config.to_string()).unwrap();
    check("get pods", false, "You must be logged in to the server");
}

fn kinds_without_a_controller_are_checked_listed_and_described(kubectl: &Kubectl) {
    let cluster = Cluster::start(&[]);
    let namespace = "objects";
    let create = format!("create namespace {namespace}");
    kubectl.expect(&cluster, "default", &create, "", (true, "created"));
    for (line, input, succeeds, prints) in objects::STEPS.iter().chain(seldom::STEPS) {
        kubectl.expect(&cluster, namespace, line, input, (*succeeds, prints));
    }
}
test_with_each_kubectl!(kinds_without_a_controller_are_checked_listed_and_described);

fn workloads_are_kept_rolled_out_and_rolled_back(kubectl: &Kubectl) {
    let cluster = Cluster::start(&["--nodes", "2"]);
    cluster.push_guests(&["hello"]);
    let namespace = "workloads";
    let create = format!("create namespace {namespace}");
    kubectl.expect(&cluster, "default", &create, "", (true, "created"));
    for (line, input, succeeds, prints) in workloads::STEPS {
        kubectl.expect(&cluster, namespace, line, input, (*succeeds, prints));
    }
}
test_with_each_kubectl!(workloads_are_kept_rolled_out_and_rolled_back);

fn kinds_that_users_define_are_kinds_like_any_other(kubectl: &Kubectl) {
    let cluster = Cluster::start(&[]);
    for (line, input, succeeds, prints) in custom::STEPS {
        kubectl.expect(&cluster, "default", line, input, (*succeeds, prints));
    }
}
test_with_each_kubectl!(kinds_that_users_define_are_kinds_like_any_other);

#[test]
fn helm_installs_upgrades_and_removes_a_chart_with_a_kind_of_its_own() {
    let cluster = Cluster::start(&[]);
    let chart = cluster.dir.join("wardrobe");
    for (file, text) in custom::CHART {
        let file = chart.join(file);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, text).unwrap();
    }
    let mut ran = false;
    for kubectl in &at_hand() {
        let helm = kubectl.path.with_file_name("helm");
        if !helm.is_file() {
            continue;
        }
        ran = true;
        let run = |line: &str, prints: &str| {
            let mut command = Command::new(&helm);
            command.args(line.split(' ')).current_dir(&cluster.dir);
            for home in ["HELM_CACHE_HOME", "HELM_CONFIG_HOME", "HELM_DATA_HOME"] {
                command.env(home, cluster.dir.join(home));
            }
            let child = command
                .env("KUBECONFIG", cluster.kubeconfig())
                .stdout(Stdio::piped())
                .stderr(Stdio::piped())
                .spawn();
            let out = finish(child.unwrap(), line);
            let text = String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned();
            assert!(out.status.success(), "helm {line}\n{text}");
            assert!(
                text.contains(prints),
                "helm {line}: {prints:?} is not in\n{text}"
            );
        };
        run("install one ./wardrobe --timeout 50s", "STATUS: deployed");
        run(
            "upgrade one ./wardrobe --set color=blue --timeout 50s",
            "REVISION: 2",
        );
        let color = "get shirt one -o jsonpath={.spec.color}";
        kubectl.expect(&cluster, "default", color, "", (true, "blue"));
        run("rollback one 1 --timeout 50s", "Rollback was a success");
        kubectl.expect(&cluster, "default", color, "", (true, "red"));
        run("uninstall one --timeout 50s", "uninstalled");
        kubectl.expect(
            &cluster,
            "default",
            "get shirts",
            "",
            (true, "No resources found"),
        );
    }
    if !ran {
        test_support::missing("Helm; run tests/fetch-kubectl.sh");
    }
}

/// A 10 MB object is rejected with a short message, and nothing is stored.
fn too_large(kubectl: &Kubectl, cluster: &Cluster, namespace: &str) {
    let object = format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: huge}}\ndata: {{a: {}}}\n",
        "x".repeat(10 << 20)
    );
    let refused = (false, "limit is 3145728");
    kubectl.expect(cluster, namespace, "create -f -", &object, refused);
    let absent = (false, "NotFound");
    kubectl.expect(cluster, namespace, "get configmap huge", "", absent);
}

/// A `kubectl get -w` under way.
struct Watching {
    child: Child,
    lines: mpsc::Receiver<String>,
}

impl Watching {
    fn start(mut command: Command) -> Self {
        let mut child = command.stdin(Stdio::null()).spawn().unwrap();
        let out = BufReader::new(child.stdout.take().unwrap());
        let (tell, lines) = mpsc::channel();
        std::thread::spawn(move || {
            for line in out.lines().map_while(Result::ok) {
                let words: Vec<&str> = line.split_whitespace().collect();
                if tell.send(words.join(" ")).is_err() {
                    return;
                }
            }
        });
        Self { child, lines }
    }

    fn next(&self, what: &str) -> String {
        match self.lines.recv_timeout(PATIENCE) {
            Ok(line) => line,
            Err(error) => panic!("{what}: {error}"),
        }
    }

    /// Sends Ctrl-C, and returns the lines that were not read yet.
    fn interrupt(mut self) -> Vec<String> {
        let pid = rustix::process::Pid::from_child(&self.child);
        rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
        let end = Instant::now() + PATIENCE;
        let mut rest = Vec::new();
        loop {
            match self
                .lines
                .recv_timeout(end.saturating_duration_since(Instant::now()))
            {
                Ok(line) => rest.push(line),
                Err(mpsc::RecvTimeoutError::Disconnected) => break,
                Err(mpsc::RecvTimeoutError::Timeout) => panic!("kubectl get -w does not end"),
            }
        }
        self.child.wait().unwrap();
        rest
    }
}

impl Drop for Watching {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn get_w_prints_every_change_in_order_until_it_is_stopped() {
    let cluster = Cluster::start(&[]);
    cluster.push_guests(&["counter"]);
    for kubectl in at_hand() {
        let watch = "get configmaps -l walk=yes -w --output-watch-events --no-headers";
        let watching = Watching::start(kubectl.command(&cluster, "default", watch));
        let object =
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: walk, labels: {walk: \"yes\"}}\n";
        let steps = [
            ("create -f -", "ADDED walk 0"),
            (
                "patch configmap walk -p {\"data\":{\"a\":\"1\"}}",
                "MODIFIED walk 1",
            ),
            ("annotate configmap walk seen=yes", "MODIFIED walk 1"),
            // No longer selected: to this watcher it is gone.
            ("label configmap walk walk-", "DELETED walk 1"),
            ("label configmap walk walk=yes", "ADDED walk 1"),
            ("delete configmap walk", "DELETED walk 1"),
        ];
        for (line, prints) in steps {
            kubectl.expect(&cluster, "default", line, object, (true, "walk"));
            let printed = watching.next(line);
            assert!(
                printed.starts_with(prints),
                "{}: {line}: {prints:?}, not {printed:?}",
                kubectl.version
            );
        }
        let rest = watching.interrupt();
        assert!(
            rest.is_empty(),
            "{}: more than happened: {rest:?}",
            kubectl.version
        );

        // A pod's life cycle, as a user watches it.
        let watch = "get pods -l run=walker -w --no-headers";
        let watching = Watching::start(kubectl.command(&cluster, "default", watch));
        let run = "run walker --image=counter:v1 --restart=Never -- 3";
        kubectl.expect(&cluster, "default", run, "", (true, "created"));
        let mut seen: Vec<String> = Vec::new();
        while !seen.last().is_some_and(|last| last.contains(" Completed ")) {
            seen.push(watching.next(&format!("the pod completes after {seen:?}")));
        }
        let order = ["Pending", "ContainerCreating", "Running", "Completed"];
        let places: Vec<_> = seen
            .iter()
            .map(|line| order.iter().position(|state| line.contains(state)))
            .collect();
        assert!(
            places.iter().all(Option::is_some) && places.is_sorted(),
            "{}: {seen:#?}",
            kubectl.version
        );
        kubectl.expect(
            &cluster,
            "default",
            "delete pod walker",
            "",
            (true, "deleted"),
        );
        watching.interrupt();
    }
}

fn applications_of_knative_run_unchanged_and_sleep_when_nobody_asks(kubectl: &Kubectl) {
    let cluster = Cluster::start(&[]);
    cluster.push_guests(&["hello"]);
    let namespace = "test";
    let run = |steps: &[steps::Step]| {
        for (line, input, succeeds, prints) in steps {
            kubectl.expect(&cluster, namespace, line, input, (*succeeds, prints));
        }
    };
    let create = format!("create namespace {namespace}");
    kubectl.expect(&cluster, "default", &create, "", (true, "created"));
    run(knative::DEPLOY);
    let url = "get ksvc hello -o jsonpath={.status.url}";
    let (_, url) = kubectl.run(&cluster, namespace, url, "");
    knative::answers(&url, "Hello, blue!");
    let mapped = url.replace(&format!("hello.{namespace}."), "shop.");
    knative::answers(&mapped, "Hello, blue!");
    run(knative::CHANGE);
    // Once the node has the change, any two consecutive responses come from different
    // revisions.
    let end = Instant::now() + PATIENCE;
    loop {
        let both = [knative::ask(&url), knative::ask(&url)].concat();
        if both.contains("Hello, blue!") && both.contains("Hello, green!") {
            break;
        }
        assert!(Instant::now() < end, "{both}");
    }
    knative::answers(&url.replace("hello.", "new-hello."), "Hello, green!");
    run(knative::SLEEP);
    let woken = [knative::ask(&url), knative::ask(&url)].concat();
    assert_eq!(woken.matches("HTTP/1.1 200 ").count(), 2, "{woken}");
    run(knative::END);
}
test_with_each_kubectl!(applications_of_knative_run_unchanged_and_sleep_when_nobody_asks);
