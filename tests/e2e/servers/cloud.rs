//! Node pools in a cluster of several servers.

use std::path::PathBuf;

use rustix::process::{Pid, Signal, kill_process};

use super::*;
use crate::cloud::{Kubectl, POOL_IS_SERVED, pool};

/// The directory of the local provider. Its agents outlive the servers, so a failed test kills them.
pub(super) struct Instances(pub(super) PathBuf);

impl Instances {
    pub(super) fn list(&self) -> Vec<PathBuf> {
        let entries = |path: PathBuf| {
            std::fs::read_dir(path)
                .into_iter()
                .flatten()
                .map(|entry| entry.unwrap().path())
        };
        entries(self.0.clone()).flat_map(entries).collect()
    }
}

impl Drop for Instances {
    fn drop(&mut self) {
        for instance in self.list() {
            let pid = std::fs::read_to_string(instance.join("pid")).unwrap_or_default();
            if let Some(pid) = pid.trim().parse().ok().and_then(Pid::from_raw) {
                let _ = kill_process(pid, Signal::KILL);
            }
        }
    }
}

#[tokio::test]
async fn a_leader_that_is_killed_during_creation_leaves_no_duplicate() {
    let site = Site::new();
    let instances = Instances(site.data("cloud"));
    let config = site.data("cloud.yaml");
    std::fs::write(
        &config,
        json!({"local": {"directory": instances.0}}).to_string(),
    )
    .unwrap();
    let flags = [
        "--no-agent",
        "--cloud-provider=local",
        "--cloud-config",
        config.to_str().unwrap(),
    ];
    let mut servers: Vec<Machine> = (1..=3)
        .map(|n| site.server(n, (n > 1).then_some(1), &flags))
        .collect();
    let leading = leader(&site.voters("s1", 3).await);
    let kubectl = Kubectl(site.kubeconfig(if leading == "s1" { "s2" } else { "s1" }));
    kubectl.until(POOL_IS_SERVED, |_| true).await;

    kubectl.apply(&pool(
        "workers",
        "minSize: 3, maxSize: 6, scaleDownDelay: 1h",
    ));
    until("a creation has begun", || async {
        instances.list().pop().ok_or_else(String::new)
    })
    .await;
    servers[leading[1..].parse::<usize>().unwrap() - 1].kill();
    kubectl
        .shows(
            "get nodepool workers -o jsonpath={.status.size}/{.status.ready}",
            "3/3",
        )
        .await;
    assert_eq!(instances.list().len(), 3);

    kubectl
        .run("delete nodepool workers --wait=false", "")
        .unwrap();
    kubectl.until(POOL_IS_SERVED, str::is_empty).await;
    assert_eq!(instances.list(), Vec::<PathBuf>::new());
}
