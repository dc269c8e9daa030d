//! Runs the manual's runbooks, with an application that has a volume, a bucket and a Secret.

use std::fs;

use super::*;
use crate::cloud::{Kubectl, repository};
use crate::cluster::finish;
use crate::docs::markdown::Page;

pub(super) const NOTE: &str = "written before the recovery";
const PAGES: [&str; 4] = [
    "operations/backup",
    "operations/recovery",
    "operations/servers",
    "guides/volumes",
];

impl Site {
    pub(super) fn kubectl(&self, server: &str) -> Kubectl {
        Kubectl(self.kubeconfig(server))
    }

    /// Runs the manual's block that begins with `# on MACHINE: TITLE`, with this site's directories and addresses.
    /// Returns the server or agent that it starts.
    pub(super) fn follow(
        &self,
        machine: &str,
        title: &str,
        variables: &[(&str, &str)],
    ) -> Option<Machine> {
        let read = |page| fs::read_to_string(repository().join(format!("docs/{page}.md")));
        let pages = PAGES.map(|page| read(page).unwrap());
        let blocks = Page::parse(&pages.join("\n")).blocks;
        let heading = format!("# on {machine}: {title}\n");
        let mut texts = blocks.iter().map(|block| &block.text);
        let block = texts.find_map(|text| text.strip_prefix(&heading));
        let block = block
            .unwrap_or_else(|| panic!("no block begins with {heading}"))
            .replace("/var/lib/euston", self.data(machine).to_str().unwrap())
            .replace("/var/backups/euston", self.backups().trim_end_matches('/'))
            .replace("10.0.0.4", &self.address(101))
            .replace("10.0.0.", &format!("127.0.{}.", self.network));
        let path = format!(
            "{}:{}:{}",
            binary().parent().unwrap().display(),
            repository().join("target/tools/kubectl-1.37").display(),
            std::env::var("PATH").unwrap()
        );
        let shell = |line: &str| {
            let mut command = Command::new("sh");
            command
                .args(["-c", line, "sh"])
                .current_dir(self.dir.path());
            command
                .env("PATH", &path)
                .env("KUBECONFIG", self.kubeconfig(machine));
            command.env("KUBECACHEDIR", self.data("kubectl-cache"));
            command.envs(variables.iter().copied());
            command
        };
        let mut started = None;
        for line in block.lines() {
            if line.starts_with("euston server ") || line.starts_with("euston agent ") {
                started = Some(Machine::spawn(&mut shell(&format!("exec {line} \"$@\""))));
            } else {
                let output = finish(shell(line).spawn().unwrap(), line);
                assert!(output.status.success(), "{line}");
            }
        }
        started
    }

    pub(super) fn backups(&self) -> String {
        format!("{}/", self.data("backups").display())
    }

    pub(super) fn back_up(&self) -> Value {
        self.ask("s1", &["backup", "save", &self.backups()])
    }

    /// Starts the pod `app-0` on `node`, and stores [`NOTE`] in its volume, its Secret and a bucket.
    pub(super) async fn deploy(&self, node: &str) {
        self.deploy_with(toolbox_on(node)).await;
    }

    /// The same with the pod spec `spec`, from [`toolbox`].
    pub(super) async fn deploy_with(&self, mut spec: Value) {
        self.ask(
            "s1",
            &["image", "push", &guest("toolbox.wasm"), "toolbox:v1"],
        );
        self.ask("s1", &["kv", "put", "note", NOTE]);
        let kubectl = self.kubectl("s1");
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "app"}, "stringData": {"note": NOTE}});
        kubectl.apply(&secret.to_string());
        spec["volumes"] = json!([{"name": "secret", "secret": {"secretName": "app"}}]);
        spec["containers"][0]["volumeMounts"] = json!([{"name": "secret", "mountPath": "/secret"}]);
        kubectl.apply(&stateful_set("app", spec, &["data"]));
        self.write("app-0", "/data/note", NOTE).await;
    }

    pub(super) async fn write(&self, pod: &str, file: &str, text: &str) {
        let write = format!("exec {pod} -- write {file} {text}");
        self.kubectl("s1").until(&write, |_| true).await;
    }

    /// Compares the data of [`Self::deploy`], through `server`.
    pub(super) async fn has_data(&self, server: &str) {
        for file in ["/data/note", "/secret/note"] {
            let read = format!("exec app-0 -- cat {file}");
            self.kubectl(server).shows(&read, NOTE).await;
        }
        let value = self.ask(server, &["kv", "get", "note"]).to_string();
        assert!(value.contains(NOTE), "{value}");
    }
}

/// A StatefulSet of one pod, with each of `claims` mounted at `/NAME`.
pub(super) fn stateful_set(name: &str, mut pod: Value, claims: &[&str]) -> String {
    let mounts = &mut pod["containers"][0]["volumeMounts"];
    let mut all = mounts.as_array().cloned().unwrap_or_default();
    all.extend(
        claims
            .iter()
            .map(|name| json!({"name": name, "mountPath": format!("/{name}")})),
    );
    *mounts = all.into();
    let claim =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    let claims = claims
        .iter()
        .map(|name| json!({"metadata": {"name": name}, "spec": claim}));
    let labels = json!({"app": name});
    let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": name}, "spec": {
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod},
        "volumeClaimTemplates": claims.collect::<Vec<_>>(),
    }});
    set.to_string()
}

/// The spec of a pod that sleeps, on a node with the labels of `selector`.
pub(super) fn toolbox(selector: Value) -> Value {
    json!({
        "nodeSelector": selector,
        "terminationGracePeriodSeconds": 1,
        "containers": [{"name": "main", "image": "toolbox:v1", "args": ["sleep", "100000"]}],
    })
}

pub(super) fn toolbox_on(node: &str) -> Value {
    toolbox(json!({"kubernetes.io/hostname": node}))
}
