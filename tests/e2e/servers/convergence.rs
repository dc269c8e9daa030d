//! After a recovery every machine follows the new cluster. The commands are those of docs/operations/recovery.md.

mod absence;
mod copies;
mod full_store;
mod newer;
mod old_servers;
mod restarting;
mod warnings;

use std::fs;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::AbortOnDropHandle;

use super::certificates::assert_fails;
use super::runbook::toolbox_on;
use super::*;

/// A process whose output goes to a file.
struct Logged {
    machine: Machine,
    log: PathBuf,
}

impl Logged {
    /// Starts `command` without waiting for it.
    fn start(site: &Site, command: &mut Command) -> Self {
        let file = tempfile::NamedTempFile::new_in(site.dir.path()).unwrap();
        let (file, log) = file.keep().unwrap();
        command.args(["--eviction-hard", EVICTION]);
        let command = command.stdout(file.try_clone().unwrap()).stderr(file);
        let machine = Machine {
            child: command.spawn().unwrap(),
            said: Value::Null,
        };
        Self { machine, log }
    }

    async fn logs(&self, words: &str) {
        until(&format!("the log has {words:?}"), || async {
            let text = fs::read_to_string(&self.log).unwrap();
            text.contains(words).then_some(()).ok_or(text)
        })
        .await;
    }

    /// Waits for the process to fail with `words`, and returns its log.
    async fn fails(mut self, words: &str) -> String {
        let status = until("the process exits", || {
            let exited = self.machine.child.try_wait().unwrap();
            let exited = exited.ok_or_else(|| fs::read_to_string(&self.log).unwrap());
            async move { exited }
        })
        .await;
        let text = fs::read_to_string(&self.log).unwrap();
        assert!(!status.success() && text.contains(words), "{text}");
        text
    }
}

impl Site {
    /// Restores the backup as the server `sN`, in place of what that had.
    fn restore(&self, number: u8) -> Machine {
        let data = self.data(&format!("s{number}"));
        if data.exists() {
            fs::remove_dir_all(data).unwrap();
        }
        let from = ["--restore-from", &self.backups()];
        let flags = [&from[..], &["--no-agent", "--restore-node-grace", "1h"]];
        self.server(number, None, &flags.concat())
    }

    /// The command for the agent `name` at the address `number`, with the first agent token.
    fn agent_command(&self, name: &str, number: u8, server: &str) -> Command {
        let mut command = self.command("agent", name, number);
        let token = fs::read_to_string(self.token("agent")).unwrap();
        command.args(["--server", server, "--token", token.trim()]);
        command
    }

    /// Waits until a new pod runs on `node`, and returns its address.
    async fn runs(&self, server: &str, node: &str, name: &str) -> String {
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": toolbox_on(node)});
        let kubectl = self.kubectl(server);
        kubectl.apply(&pod.to_string());
        kubectl
            .shows(&format!("exec {name} -- echo up"), "up")
            .await;
        let address = format!("get pod {name} -o jsonpath={{.status.podIP}}");
        kubectl.until(&address, |text| !text.is_empty()).await
    }

    /// Waits until `node` has removed the pod `name`, which the cluster does not have.
    async fn has_dropped(&self, server: &str, node: &str, name: &str) {
        let summary = format!("get --raw /api/v1/nodes/{node}/proxy/stats/summary");
        let is_gone = |text: &str| text.contains(node) && !text.contains(&format!("\"{name}\""));
        self.kubectl(server).until(&summary, is_gone).await;
    }
}

/// A TCP load balancer with one backend, which can be changed.
struct Balancer {
    url: String,
    backend: Arc<Mutex<SocketAddr>>,
    _task: AbortOnDropHandle<()>,
}

impl Balancer {
    async fn start(site: &Site) -> Self {
        let listener = TcpListener::bind((site.address(200), 6443)).await.unwrap();
        let first = SocketAddr::new(site.address(1).parse().unwrap(), 6443);
        let backend = Arc::new(Mutex::new(first));
        let current = backend.clone();
        let task = tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let backend = *current.lock().unwrap();
                tokio::spawn(async move {
                    let mut server = TcpStream::connect(backend).await?;
                    tokio::io::copy_bidirectional(&mut client, &mut server).await
                });
            }
        });
        Self {
            url: site.url(200),
            backend,
            _task: AbortOnDropHandle::new(task),
        }
    }

    fn send_to(&self, site: &Site, number: u8) {
        let address = site.address(number).parse().unwrap();
        self.backend.lock().unwrap().set_ip(address);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_follows_restores_behind_its_load_balancer() {
    let site = Site::new();
    let first = site.server(1, None, &["--no-agent"]);
    let balancer = Balancer::start(&site).await;
    let command = || site.agent_command("w1", 101, &balancer.url);
    let agent = Machine::spawn(&mut command());
    site.deploy("w1").await;
    let mut spec = toolbox_on("w1");
    spec["volumes"] = json!([{"name": "tmp", "emptyDir": {}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "tmp", "mountPath": "/tmp"}]);
    spec["containers"][0]["readinessProbe"] =
        json!({"exec": {"command": ["cat", "/tmp/ready"]}, "periodSeconds": 1});
    let pod =
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "late"}, "spec": spec});
    let kubectl = site.kubectl("s1");
    kubectl.apply(&pod.to_string());
    kubectl.shows("get pod late", "Running").await;
    site.back_up();
    kubectl
        .run("exec late -- write /tmp/ready yes", "")
        .unwrap();
    kubectl.shows("get pod late", "1/1").await;
    // Makes the agent fetch the list of servers again.
    site.ask("s1", &["certificate", "rotate"]);
    site.runs("s1", "w1", "lost").await;
    drop(first);

    balancer.send_to(&site, 2);
    let second = site.restore(2);
    site.runs("s2", "w1", "lost-again").await;
    site.has_dropped("s2", "w1", "lost").await;
    // The backup has an earlier status.
    site.kubectl("s2").shows("get pod late", "1/1").await;
    drop(second);

    // The same backup once more, which must not repeat the revisions that the agent has seen.
    let third = site.restore(3);
    let others = (0..50).map(
        |n| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("m{n}")}}),
    );
    let others = json!({"apiVersion": "v1", "kind": "List", "items": others.collect::<Vec<_>>()});
    site.kubectl("s3").apply(&others.to_string());
    balancer.send_to(&site, 3);
    site.runs("s3", "w1", "third").await;
    site.has_dropped("s3", "w1", "lost-again").await;
    drop((third, agent));

    let agent = Logged::start(&site, &mut command());
    agent.logs("from the checkpoint").await;
    balancer.send_to(&site, 4);
    let _fourth = site.restore(4);
    site.runs("s4", "w1", "fourth").await;
    site.has_data("s4").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_lists_again_when_the_server_is_behind_it() {
    let site = Site::new();
    let server = site.server(1, None, &["--no-agent"]);
    let _agent = site.agent(1);
    site.deploy("w1").await;
    drop(server);
    copy(&site.data("s1"), &site.data("earlier"));
    let server = site.server(1, None, &["--no-agent"]);
    // Far more revisions than the server writes by itself.
    let maps: Api<ConfigMap> = Api::default_namespaced(server.client().await);
    for n in 0..1000 {
        let (params, map) = (PostParams::default(), config_map(&format!("m{n}")));
        maps.create(&params, &map).await.unwrap();
    }
    site.runs("s1", "w1", "lost").await;
    drop(server);

    // As after the rollback of a virtual machine.
    fs::remove_dir_all(site.data("s1")).unwrap();
    fs::rename(site.data("earlier"), site.data("s1")).unwrap();
    let _server = site.server(1, None, &["--no-agent"]);
    site.runs("s1", "w1", "new").await;
    site.has_dropped("s1", "w1", "lost").await;
}

fn copy(from: &Path, to: &Path) {
    // Files of a running process may vanish meanwhile, which cp reports.
    let _ = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(to.join("pki/ca.crt").exists());
}
