//! Servers as child processes on loopback addresses of the test's own, with their logs in files.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use euston_tests::process::Process;
use euston_tests::wait::until;
use serde_json::Value;

use crate::cluster::{binary, finish, guest};

const HELLO: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: NAME}
spec:
  replicas: 2
  selector: {matchLabels: {app: NAME}}
  template:
    metadata: {labels: {app: NAME}}
    spec:
      containers: [{name: hello, image: 'hello:v1', ports: [{containerPort: 80}]}]
      topologySpreadConstraints:
      - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {app: NAME}}}
";

/// A path relative to the repository.
pub(super) fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// A program in `target/tools`; reports it if it is missing.
pub(super) fn tool(path: &str, script: &str) -> Option<PathBuf> {
    let found = Some(in_repository("target/tools").join(path)).filter(|path| path.exists());
    if found.is_none() {
        test_support::missing(&format!("{path}; run tests/{script}"));
    }
    found
}

/// Runs a command to its end. Returns its stdout, or on failure all output.
pub(super) fn run(command: &mut Command, input: &str) -> Result<String, String> {
    let mut stdin = tempfile::tempfile().unwrap();
    std::io::Write::write_all(&mut stdin, input.as_bytes()).unwrap();
    std::io::Seek::rewind(&mut stdin).unwrap();
    command
        .stdin(stdin)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let Output {
        status,
        stdout,
        stderr,
    } = finish(command.spawn().unwrap(), &format!("{command:?}"));
    let stdout = String::from_utf8_lossy(&stdout).into_owned();
    match status.success() {
        true => Ok(stdout),
        false => Err(stdout + &String::from_utf8_lossy(&stderr)),
    }
}

/// The servers `s1`, `s2` and so on.
pub(super) struct Site {
    pub(super) servers: Vec<Process>,
    pub(super) dir: tempfile::TempDir,
    network: u8,
    kubectl: PathBuf,
}

impl Site {
    /// Starts the servers with this `--config` file, in which `DATA` stands for the data directory.
    pub(super) async fn start(count: usize, config: &str) -> Option<Self> {
        let mut site = Self {
            kubectl: tool("kubectl-1.37/kubectl", "fetch-kubectl.sh")?,
            servers: Vec::new(),
            dir: tempfile::tempdir().unwrap(),
            network: test_support::loopback::free_subnet(),
        };
        for number in 1..=count {
            let (name, data) = (format!("s{number}"), site.data(number));
            let file = data.with_extension("yaml");
            std::fs::write(&file, config.replace("DATA", data.to_str().unwrap())).unwrap();
            let mut command = Command::new(binary());
            command.args([
                "server",
                "--name",
                &name,
                "--address",
                &site.address(number),
            ]);
            command.args([
                "--eviction-hard",
                "memory.available<100Mi,nodefs.available<100Mi",
            ]);
            command
                .arg("--data-dir")
                .arg(&data)
                .arg("--config")
                .arg(file);
            command.env_remove("RUST_LOG");
            if number > 1 {
                command.args(["--join", &format!("https://{}:6443", site.address(1))]);
                command
                    .arg("--token")
                    .arg(site.data(1).join("tokens/server"));
            }
            let mut server =
                Process::start(command.into(), &name, &data.with_extension("log")).unwrap();
            until("the server votes", || {
                server.still_runs().unwrap();
                std::future::ready(site.votes(number))
            })
            .await;
            site.servers.push(server);
        }
        Some(site)
    }

    fn votes(&self, number: usize) -> Result<(), String> {
        if !self.data(number).join("kubeconfig").exists()
            || !self.data(1).join("tokens/server").exists()
        {
            return Err("no kubeconfig or token yet".to_owned());
        }
        let list = self.euston(number, &["member", "list", "-o", "json"])?;
        let list: Value = serde_json::from_str(&list).unwrap();
        let members = list["members"].as_array().unwrap().iter();
        let voters = members.filter(|member| member["learner"] == false).count();
        (voters == number).then_some(()).ok_or(list.to_string())
    }

    pub(super) fn address(&self, number: usize) -> String {
        format!("127.0.{}.{number}", self.network)
    }

    pub(super) fn data(&self, number: usize) -> PathBuf {
        self.dir.path().join(format!("s{number}"))
    }

    pub(super) fn euston(&self, number: usize, args: &[&str]) -> Result<String, String> {
        let mut command = Command::new(binary());
        command.args(args).arg("--kubeconfig");
        run(command.arg(self.data(number).join("kubeconfig")), "")
    }

    pub(super) fn kubectl(&self, number: usize, line: &str, input: &str) -> Result<String, String> {
        let mut command = Command::new(&self.kubectl);
        command
            .arg("--kubeconfig")
            .arg(self.data(number).join("kubeconfig"));
        command
            .arg("--cache-dir")
            .arg(self.dir.path().join("cache"));
        run(command.args(line.split(' ')), input)
    }

    /// Waits until the output of a command on a server satisfies a condition, and returns it.
    pub(super) async fn shows(
        &self,
        number: usize,
        line: &str,
        holds: impl Fn(&str) -> bool,
    ) -> String {
        until(line, || async {
            let text = self.kubectl(number, line, "")?;
            if holds(&text) { Ok(text) } else { Err(text) }
        })
        .await
    }

    /// Runs two replicas of the guest `hello` under each name, one on each of two nodes. The first gets a node port.
    pub(super) async fn deploy(&self, names: &[&str]) {
        self.shows(1, "get nodes", |text| text.matches(" Ready ").count() == 2)
            .await;
        let push = ["image", "push", &guest("hello.wasm"), "hello:v1"];
        self.euston(1, &push).unwrap();
        for name in names {
            self.kubectl(1, "create -f -", &HELLO.replace("NAME", name))
                .unwrap();
        }
        let expose = format!(
            "create service nodeport {} --tcp=80 --node-port=30080",
            names[0]
        );
        self.kubectl(1, &expose, "").unwrap();
        self.shows(1, "get deployments", |text| {
            text.matches("2/2").count() == names.len()
        })
        .await;
    }
}

/// Requests paths in turn through the node ports of both nodes, until the result is dropped.
pub(super) fn load(site: &Site, paths: &'static [&'static str]) -> tokio::task::JoinSet<()> {
    let mut tasks = tokio::task::JoinSet::new();
    for url in [1, 2].map(|number| format!("http://{}:30080", site.address(number))) {
        tasks.spawn(async move {
            let http = crate::web::client();
            for path in paths.iter().cycle() {
                let _ = crate::web::get(&http, &format!("{url}{path}")).await;
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            }
        });
    }
    tasks
}
