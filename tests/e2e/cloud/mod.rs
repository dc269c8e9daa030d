//! Cloud providers and the node autoscaler, driven by stock kubectl.

mod aws;
mod balancers;
mod external;
mod local;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use euston_tests::wait::until;

use crate::cluster::finish;

pub const POOL_IS_SERVED: &str = "get nodepools --ignore-not-found -o name";

pub fn repository() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
}

/// kubectl with this kubeconfig.
pub struct Kubectl(pub PathBuf);

impl Kubectl {
    /// What the command printed, as the error if it failed.
    pub fn run(&self, line: &str, input: &str) -> Result<String, String> {
        let mut child = Command::new(repository().join("target/tools/kubectl-1.37/kubectl"))
            .env("KUBECONFIG", &self.0)
            .env("KUBECACHEDIR", self.0.with_file_name("kubectl-cache"))
            .args(line.split(' '))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("kubectl is missing; run tests/fetch-kubectl.sh");
        let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
        let output = finish(child, line);
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() {
            Ok(text)
        } else {
            Err(text)
        }
    }

    pub fn apply(&self, manifest: &str) {
        self.run("apply -f -", manifest).unwrap();
    }

    /// Repeats the command until it succeeds with an output that is `wanted`, and returns that.
    pub async fn until(&self, line: &str, wanted: impl Fn(&str) -> bool) -> String {
        until(line, || async {
            let text = self.run(line, "")?;
            if wanted(&text) { Ok(text) } else { Err(text) }
        })
        .await
    }

    pub async fn shows(&self, line: &str, part: &str) {
        self.until(line, |text| text.contains(part)).await;
    }
}

pub fn pool(name: &str, spec: &str) -> String {
    format!(
        "apiVersion: cloud.euston.dev/v1\nkind: NodePool\nmetadata: {{name: {name}}}\nspec: {{{spec}}}"
    )
}

/// The Service `hello`. All development clusters have a node on 127.0.0.1, so each test needs its own node port.
fn load_balancer(node_port: u16) -> String {
    format!(
        "apiVersion: v1\nkind: Service\nmetadata: {{name: hello}}\n\
         spec: {{type: LoadBalancer, selector: {{app: hello}}, ports: [{{port: 8000, targetPort: 80, nodePort: {node_port}}}]}}"
    )
}
