//! A resident server in a pod: its probes, its restart and a reload.

use std::time::Duration;

use euston_tests::wait::until;
use serde_json::{Value, json};

use crate::harness::events::{get, until_object};
use crate::harness::installation::Installation;
use crate::harness::web::get_once;

const PODS: &str = "/api/v1/namespaces/default/pods";

fn status(pods: &Value) -> &Value {
    &pods["items"][0]["status"]["containerStatuses"][0]
}

#[tokio::test]
async fn a_slow_request_fails_no_probe_but_a_hung_process_restarts() {
    let host = Installation::new();
    let server = host.server(&json!({}));
    let api = server.client().await;
    let probe = json!({"httpGet": {"port": 80}, "periodSeconds": 1, "timeoutSeconds": 2, "failureThreshold": 2});
    let container = json!({"ports": [{"containerPort": 80}], "livenessProbe": probe});
    let pod = json!({"terminationGracePeriodSeconds": 1});
    host.run(("web", "resident"), 30_001, pod, container).await;
    let url = host.url(1, 30_001).await;
    let ask = async |path: &str| get_once(&format!("{url}{path}")).await;
    assert_eq!(ask("/count").await.unwrap(), "1");
    assert!(ask("/head").await.unwrap().starts_with("127."));

    let held = tokio::time::timeout(Duration::from_secs(9), ask("/hold"));
    assert!(held.await.is_err());
    assert_eq!(ask("/count").await.unwrap(), "2");
    assert_eq!(status(&get(&api, PODS).await)["restartCount"], 0);

    let abandoned = tokio::time::timeout(Duration::from_secs(3), ask("/spin"));
    assert!(abandoned.await.is_err());
    until_object(&api, PODS, |pods| status(pods)["restartCount"] == 1).await;
    assert_eq!(until("it responds", || ask("/count")).await, "1");
}

#[tokio::test]
async fn a_reload_fails_no_request_and_a_trap_is_a_counted_restart() {
    let host = Installation::new();
    let server = host.server(&json!({}));
    let container = json!({"ports": [{"containerPort": 80}]});
    host.run(("web", "resident"), 30_001, json!({}), container)
        .await;
    let url = host.url(1, 30_001).await;
    let ask = async |path: &str| get_once(&format!("{url}{path}")).await;
    assert_eq!(ask("/count").await.unwrap(), "1");
    let until_replaced = tokio::time::timeout(Duration::from_secs(150), async {
        while ask("/count").await.unwrap() != "1" {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    let (reloaded, replaced) = tokio::join!(host.reload("s1"), until_replaced);
    assert_eq!((reloaded, replaced), (Ok(()), Ok(())));

    let api = server.client().await;
    let before = status(&get(&api, PODS).await)["restartCount"].as_u64();
    assert!(ask("/trap").await.unwrap_err().starts_with("500"));
    until_object(&api, PODS, |pods| {
        let status = status(pods);
        status["restartCount"].as_u64() > before
            && status["lastState"]["terminated"]["exitCode"] == 134
    })
    .await;
    assert_eq!(until("it responds", || ask("/count")).await, "1");
}
