//! The controllers and the scheduler work without `system:masters`.

use serde_json::Value;

use crate::cloud::Kubectl;
use crate::cluster::Cluster;

#[tokio::test]
async fn controllers_have_only_their_own_rights_and_need_no_others() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("audit.log");
    let policy = dir.path().join("policy.yaml");
    // kube-apiserver accepts keys without values.
    std::fs::write(
        &policy,
        "apiVersion: audit.k8s.io/v1\nkind: Policy\nomitStages:\nrules:\n- level: Metadata\n  verbs:\n",
    )
    .unwrap();
    let (log_flag, policy_flag) = (
        format!("--audit-log-path={}", log.display()),
        format!("--audit-policy-file={}", policy.display()),
    );
    // After a restart, the controllers also update the definitions that they installed.
    let first = Cluster::start(&["--cloud-provider=local"]);
    Kubectl(first.kubeconfig())
        .until("get kservice,spinapp,nodepool", |_| true)
        .await;
    let cluster = first.kill_and_restart_with(&["--cloud-provider=local", &log_flag, &policy_flag]);
    let kubectl = Kubectl(cluster.kubeconfig());
    cluster.push_guests(&["hello"]);
    kubectl
        .run("create deployment hello --image hello:v1 --port 80", "")
        .unwrap();
    kubectl.run("expose deployment hello", "").unwrap();
    kubectl.run("rollout status deployment/hello", "").unwrap();

    let as_deployment =
        "--as system:kube-controller-manager --as-group system:euston:controller:deployment";
    for (line, allowed) in [
        (format!("create replicasets {as_deployment}"), true),
        (format!("create pods {as_deployment}"), false),
        (format!("create clusterrolebindings {as_deployment}"), false),
        ("get secrets --as system:kube-scheduler".to_owned(), false),
        ("get secrets -n kube-system --as system:euston:cloud-controller --as-group system:euston:controller:cloud".to_owned(), false),
    ] {
        assert_eq!(kubectl.run(&format!("auth can-i {line}"), "").is_ok(), allowed, "{line}");
    }

    assert!(cluster.interrupt().0);
    let log = std::fs::read_to_string(log).unwrap();
    let events: Vec<Value> = log
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    for user in [
        "system:kube-controller-manager",
        "system:kube-scheduler",
        "system:euston:cloud-controller",
    ] {
        let own: Vec<&Value> = events
            .iter()
            .filter(|event| event["user"]["username"] == user)
            .collect();
        assert!(!own.is_empty(), "{user}");
        for event in own {
            assert!(
                !event["user"]["groups"]
                    .to_string()
                    .contains("system:masters"),
                "{event}"
            );
            assert_ne!(event["responseStatus"]["code"], 403, "{event}");
        }
    }
}
