//! Servers and agents as processes, each with its own loopback address.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use euston_tests::wait::{PATIENCE, until};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, PostParams};
use serde_json::{Value, json};

use super::cluster::{binary, guest};
use super::web;

/// As for `euston dev`, so that tests do not depend on how full the machine's disk is.
pub const EVICTION: &str = "memory.available<100Mi,nodefs.available<100Mi";

/// A server or agent process, killed on drop.
pub struct Machine {
    pub child: Child,
    /// Its `-o json` output at startup.
    pub said: Value,
}

impl Machine {
    pub fn start(args: &[&str]) -> Self {
        Self::spawn(Command::new(binary()).args(args))
    }

    /// Starts `command`, which runs a server or an agent in its own process.
    pub fn spawn(command: &mut Command) -> Self {
        let mut child = command
            .args(["--eviction-hard", EVICTION, "-o", "json"])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::inherit())
            .spawn()
            .unwrap();
        let out = BufReader::new(child.stdout.take().unwrap());
        let (tell, told) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            for line in out.lines().map_while(Result::ok) {
                let _ = tell.send(line);
            }
        });
        match told.recv_timeout(PATIENCE) {
            Ok(line) => Machine {
                child,
                said: serde_json::from_str(&line).unwrap(),
            },
            Err(error) => {
                let _ = child.kill();
                panic!("{command:?} is not up: {error}");
            }
        }
    }

    pub fn said(&self, field: &str) -> &str {
        self.said[field].as_str().unwrap()
    }

    /// The children that run its node. During a reload there are two.
    pub fn node_processes(&self) -> Vec<rustix::process::Pid> {
        let parent = self.child.id().to_string();
        let of_node = |entry: std::fs::DirEntry| {
            let stat = std::fs::read_to_string(entry.path().join("stat")).ok()?;
            let (pid, rest) = stat.split_once(" (euston-node) ")?;
            let pid = rustix::process::Pid::from_raw(pid.parse().ok()?);
            pid.filter(|_| rest.split(' ').nth(1) == Some(&parent))
        };
        let entries = std::fs::read_dir("/proc").unwrap().flatten();
        entries.filter_map(of_node).collect()
    }

    pub fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    pub async fn client(&self) -> kube::Client {
        client(Path::new(self.said("kubeconfig"))).await
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub async fn client(kubeconfig: &Path) -> kube::Client {
    let config = kube::config::Kubeconfig::read_from(kubeconfig).unwrap();
    let options = kube::config::KubeConfigOptions::default();
    let config = kube::Config::from_custom_kubeconfig(config, &options).await;
    kube::Client::try_from(config.unwrap()).unwrap()
}

/// Where the machines of one test are: an address for each, in a network of the test's own.
pub struct Site {
    pub dir: tempfile::TempDir,
    pub network: u8,
}

impl Site {
    pub fn new() -> Self {
        Site {
            dir: tempfile::tempdir().unwrap(),
            network: test_support::loopback::free_subnet(),
        }
    }

    pub fn address(&self, number: u8) -> String {
        format!("127.0.{}.{number}", self.network)
    }

    pub fn url(&self, number: u8) -> String {
        format!("https://{}:6443", self.address(number))
    }

    pub fn data(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn token(&self, role: &str) -> PathBuf {
        self.data("s1").join("tokens").join(role)
    }

    pub fn kubeconfig(&self, name: &str) -> PathBuf {
        self.data(name).join("kubeconfig")
    }

    /// The server `sN`, which joins the server `through`.
    pub fn server(&self, number: u8, through: Option<u8>, more: &[&str]) -> Machine {
        let name = format!("s{number}");
        let (data, address) = (self.data(&name), self.address(number));
        let mut args = vec![
            "server",
            "--name",
            &name,
            "--address",
            &address,
            "--data-dir",
        ];
        args.push(data.to_str().unwrap());
        let (url, token) = (self.url(through.unwrap_or_default()), self.token("server"));
        if through.is_some() {
            args.extend(["--join", &url, "--token", token.to_str().unwrap()]);
        }
        args.extend(more);
        Machine::start(&args)
    }

    /// The command for `euston ROLE` with the name, address and data directory of machine `number`.
    pub fn command(&self, role: &str, name: &str, number: u8) -> Command {
        let mut command = Command::new(binary());
        command.args([role, "--name", name, "--address", &self.address(number)]);
        command.arg("--data-dir").arg(self.data(name));
        command
    }

    /// Pushes a guest as `hello:v1`, and returns its URL on the first server once it responds.
    pub async fn serve_guest(&self, client: &kube::Client, file: &str) -> String {
        self.ask("s1", &["image", "push", &guest(file), "hello:v1"]);
        let deployments = Api::default_namespaced(client.clone());
        deployments
            .create(&PostParams::default(), &deployment("hello", 1))
            .await
            .unwrap();
        web::node_port(client, "hello", 30_080).await;
        let url = format!("http://{}:30080/", self.address(1));
        let probe = format!("{url}?header=host");
        until("the guest responds", || web::get_once(&probe)).await;
        url
    }

    /// A copy of `wasm-examples/spin-bank`, built.
    pub fn bank_project(&self) -> PathBuf {
        let (example, project) = (
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../wasm-examples/spin-bank"),
            self.data("bank"),
        );
        fs::create_dir(&project).unwrap();
        let manifest = fs::read_to_string(example.join("spin.toml")).unwrap();
        fs::write(project.join("spin.toml"), manifest.replace("../dist/", "")).unwrap();
        fs::copy(guest("spin-bank.wasm"), project.join("spin-bank.wasm")).unwrap();
        fs::copy(example.join("schema.sql"), project.join("schema.sql")).unwrap();
        project
    }

    /// Deploys it with its database, on the node port 30080.
    pub fn deploy_bank(&self) {
        let project = self.bank_project();
        let schema = format!("@{}", project.join("schema.sql").display());
        let deploy = ["deploy", project.to_str().unwrap(), "--sqlite", &schema];
        let flags = ["--name", "bank", "--replicas", "2", "--node-port", "30080"];
        self.ask("s1", &[&deploy[..], &flags].concat());
    }

    /// The agent `wN`, which knows the server 1.
    pub fn agent(&self, number: u8) -> Machine {
        let name = format!("w{number}");
        let (data, address) = (self.data(&name), self.address(100 + number));
        let (url, token) = (self.url(1), self.token("agent"));
        Machine::start(&[
            "agent",
            "--name",
            &name,
            "--address",
            &address,
            "--data-dir",
            data.to_str().unwrap(),
            "--server",
            &url,
            "--token",
            token.to_str().unwrap(),
        ])
    }

    pub fn euston(&self, server: &str, args: &[&str]) -> Output {
        Command::new(binary())
            .args(args)
            .args(["-o", "json", "--kubeconfig"])
            .arg(self.kubeconfig(server))
            .output()
            .unwrap()
    }

    /// What a command prints, which must succeed.
    pub fn ask(&self, server: &str, args: &[&str]) -> Value {
        let out = self.euston(server, args);
        let error = String::from_utf8_lossy(&out.stderr);
        assert!(out.status.success(), "euston {args:?}: {error}");
        serde_json::from_slice(&out.stdout).unwrap()
    }

    /// Waits until so many servers have a vote.
    pub async fn voters(&self, server: &str, count: usize) -> Value {
        until(&format!("{count} servers vote"), || async {
            let out = self.euston(server, &["member", "list"]);
            if !out.status.success() {
                return Err(String::from_utf8_lossy(&out.stderr).into_owned());
            }
            let list: Value = serde_json::from_slice(&out.stdout).unwrap();
            let members = list["members"].as_array().unwrap();
            let voting = members.iter().filter(|m| m["learner"] == json!(false));
            if voting.count() == count && members.len() == count {
                Ok(list)
            } else {
                Err(list.to_string())
            }
        })
        .await
    }
}

/// The name of the member that leads.
pub fn leader(list: &Value) -> String {
    let members = list["members"].as_array().unwrap();
    let leader = members.iter().find(|m| m["id"] == list["leader"]);
    leader.unwrap()["name"].as_str().unwrap().to_owned()
}

pub fn config_map(name: &str) -> ConfigMap {
    serde_json::from_value(json!({ "metadata": { "name": name }, "data": { "a": "b" } })).unwrap()
}

pub fn deployment(name: &str, replicas: i32) -> Deployment {
    let labels = json!({ "app": name });
    serde_json::from_value(json!({
        "metadata": { "name": name },
        "spec": {
            "replicas": replicas,
            "selector": { "matchLabels": labels },
            "template": {
                "metadata": { "labels": labels },
                "spec": { "containers": [{
                    "name": name,
                    "image": "hello:v1",
                    "ports": [{ "containerPort": 80 }],
                }] },
            },
        },
    }))
    .unwrap()
}

pub async fn available(client: &kube::Client, name: &str, replicas: i32) {
    let deployments: Api<Deployment> = Api::namespaced(client.clone(), "default");
    until(&format!("{name} has {replicas} available"), || async {
        let found = deployments.get(name).await.map_err(|e| e.to_string())?;
        let status = found.status.unwrap_or_default();
        if status.available_replicas == Some(replicas) {
            Ok(())
        } else {
            Err(format!("{status:?}"))
        }
    })
    .await;
}

#[track_caller]
pub fn assert_fails(output: &Output, words: &str) {
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains(words), "{error}");
}
