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

const FAULTS: &str = "
{apiVersion: v1, kind: Namespace, metadata: {name: old}}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.gone.example.com}
spec: {group: gone.example.com, version: v1, groupPriorityMinimum: 1, versionPriority: 1, service: {namespace: gone, name: gone}}
";

const DEAD_WEBHOOK: &str = "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: policy}
webhooks:
- name: policy.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {service: {namespace: policy, name: policy}}
  rules: [{operations: [CREATE, UPDATE], apiGroups: ['*'], apiVersions: ['*'], resources: ['*']}]
";

#[tokio::test(flavor = "multi_thread")]
async fn status_reports_symptoms_until_they_are_repaired() {
    let Some(site) = Site::start(2, "ingress-http: 18080").await else {
        return;
    };
    let kubectl = |lines: &[&str]| {
        for line in lines {
            site.kubectl(1, line, "").unwrap();
        }
    };
    let other_program = std::net::TcpListener::bind((site.address(2), 30080)).unwrap();
    site.deploy(&["web"]).await;
    site.kubectl(1, "create -f -", &format!("---{FAULTS}"))
        .unwrap();
    site.shows(1, "get apiservices", |text| {
        text.contains("ServiceNotFound")
    })
    .await;
    kubectl(&[
        "delete namespace old --wait=false",
        "create quota none -n kube-public --hard=pods=0",
        "create ingress typo --class=typo --rule=/typo=web:80",
        "create ingress port --rule=/port=web:81",
        "create ingress login --rule=/login=web:80 --annotation=euston.dev/auth-url=http://web/status/404",
        "create ingress denied --rule=/denied=web:80 --annotation=euston.dev/auth-url=http://web/status/401",
        "create ingress garbled --rule=/garbled=web:80 --annotation=euston.dev/auth-url=http://web/status/400",
        "create job refused -n kube-public --image=hello:v1",
    ]);
    let (key, moved) = (site.data(2).join("pki/ca.key"), site.dir.path().join("key"));
    std::fs::rename(&key, &moved).unwrap();
    let (url, mut clients) = (
        format!("http://{}:18080", site.address(1)),
        tokio::task::JoinSet::new(),
    );
    clients.spawn(async move {
        let http = crate::web::client();
        for path in ["port", "login", "denied", "garbled", "unknown"]
            .iter()
            .cycle()
        {
            let _ = crate::web::get(&http, &format!("{url}/{path}")).await;
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    });
    let found = [
        "pki/ca.key is missing",
        "Service default/web: the node s2 cannot listen",
        "its class typo does not exist",
        "Service or port does not exist [RequestsFailing]",
        "its authentication service fails",
        "exceeded quota: none",
        "APIService v1.gone.example.com: Available has been False",
        "Namespace old: its deletion has not finished",
    ];
    let text = prints(&site, "status", false, &found).await;
    assert_eq!(text.matches("FAILURE").count(), found.len(), "{text}");

    drop(other_program);
    std::fs::rename(moved, key).unwrap();
    kubectl(&[
        "delete apiservice v1.gone.example.com",
        "delete ingress typo port",
        "annotate ingress login euston.dev/auth-url-",
        "delete job refused -n kube-public",
    ]);
    prints(&site, "status", true, &[]).await;

    site.kubectl(1, "create -f -", DEAD_WEBHOOK).unwrap();
    let remedy = "delete validatingwebhookconfiguration policy";
    prints(&site, "status", false, &["policy.example.com", remedy]).await;
    kubectl(&[remedy]);
    prints(&site, "status", true, &[]).await;
}
