//! `euston status`

use euston_tests::wait::until;
use serde_json::Value;

use super::site::{Site, load};

/// Waits until a command succeeds or fails, with all of `words` in its output.
async fn prints(site: &Site, line: &str, succeeds: bool, words: &[&str]) -> String {
    until(line, || async {
        let result = site.euston(1, &Vec::from_iter(line.split(' ')));
        let is_expected = result.is_ok() == succeeds;
        let (Ok(text) | Err(text)) = result;
        if is_expected && words.iter().all(|word| text.contains(word)) {
            Ok(text)
        } else {
            Err(text)
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn status_follows_the_loss_of_one_server_after_another() {
    let Some(mut site) = Site::start(3, "no-agent: true").await else {
        return;
    };
    let broker = "{apiVersion: eventing.knative.dev/v1, kind: Broker, metadata: {name: default}}";
    until("a Broker creates the data log", || async {
        site.kubectl(1, "apply -f -", &format!("---\n{broker}"))
    })
    .await;
    let redundant = "Data log:      3 of 3 voters current, 1 may fail";
    prints(
        &site,
        "status",
        true,
        &[redundant, "no backup is scheduled"],
    )
    .await;
    site.shows(2, "get --raw /readyz/replication", |text| text == "ok")
        .await;
    site.euston(1, &["status", "--can-stop", "s3", "--wait", "1m"])
        .unwrap();

    site.servers.pop();
    prints(
        &site,
        "status",
        false,
        &["none may fail", "euston member remove s3"],
    )
    .await;
    prints(
        &site,
        "status --can-stop s2 --wait 1s",
        false,
        &["the data log would have no quorum", "s3 is down"],
    )
    .await;
    prints(&site, "status --can-stop s3", true, &[]).await;
    let series =
        r#"euston_health_problems{level="failure",reason="ServerUnreachable",scope="cluster"} 1"#;
    site.shows(1, "get --raw /metrics", |text| text.contains(series))
        .await;

    site.servers.pop();
    prints(
        &site,
        "status",
        false,
        &["the store has no quorum", "Server s2", "Server s3"],
    )
    .await;
    site.kubectl(1, "get --raw /readyz/replication", "")
        .unwrap_err();

    site.servers.pop();
    prints(
        &site,
        "status --can-stop s2 -o json",
        false,
        &["NoResponse", r#""allowed": false"#],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn status_names_what_fails_behind_ready_pods_to_their_team_only() {
    let Some(site) = Site::start(2, "").await else {
        return;
    };
    site.deploy(&["web"]).await;
    prints(&site, "status -n default", true, &["Applications:  1\n"]).await;
    for line in [
        "create secret generic tls --from-literal=tls.crt=wrong",
        "create ingress web --rule=own.example/*=web:80,tls=tls --rule=taken.example/*=web:80",
        "annotate ingressclass euston euston.dev/reserved-hosts=taken.example=other",
        "create rolebinding ann --clusterrole=view --user=ann",
        "create rolebinding bob --clusterrole=view --user=bob -n kube-public",
    ] {
        site.kubectl(1, line, "").unwrap();
    }
    let _load = load(&site, &["/status/500"]);
    let problems = [
        "requests failed",
        "has no certificate",
        "taken.example is reserved",
    ];
    prints(&site, "status", false, &problems).await;
    let text = prints(&site, "app status web", true, &problems).await;
    assert!(
        text.contains("://own.example") && !text.contains("://taken.example"),
        "{text}"
    );

    for (user, is_healthy) in [("ann", false), ("bob", true)] {
        let line = format!("get --as={user} --raw /euston/v1/status");
        let text = site
            .shows(1, &line, |text| {
                text.contains(&format!(r#""healthy":{is_healthy}"#))
            })
            .await;
        assert_eq!(text.contains("web"), !is_healthy, "{text}");
        assert!(serde_json::from_str::<Value>(&text).unwrap()["cluster"].is_null());
    }
    for query in ["namespace=default", "canStop=s1"] {
        let refusal = site.kubectl(
            1,
            &format!("get --as=bob --raw /euston/v1/status?{query}"),
            "",
        );
        assert!(refusal.unwrap_err().contains("requires the right"));
    }
}
