//! No failure of the CA, the API or the server wastes a certificate.

use euston_tests::wait::until;
use http::StatusCode;
use k8s_openapi::api::core::v1::{ResourceQuota, Secret};
use k8s_openapi::api::networking::v1::Ingress;
use kube::api::{Api, DeleteParams, ListParams, PostParams};
use serde_json::{Value, json};

use super::proxy::{CERTIFICATE, FINALIZE, Fault, NEW_ORDER, ORDER, RENEWAL_INFO};
use super::{Setup, ingress, setup, solvers_are_gone, warned};
use crate::network::create;

const EXPIRY: &str = "expiration";
const FAILURE: &str = "last_failure";

fn orders() -> ListParams {
    ListParams::default().labels("euston.dev/acme-order-for=default")
}

impl Setup {
    async fn request_shop(&self) {
        create::<Ingress>(&self.client, ingress("shop", "shop.example", "shop-tls")).await;
    }

    /// The new process knows only what is in the store, like a new leader.
    async fn kill_and_restart(mut self) -> Self {
        let flags: Vec<_> = self.flags.iter().map(String::as_str).collect();
        self.cluster = self.cluster.kill_and_restart_with(&flags);
        self.client = self.cluster.client().await;
        self
    }

    /// Waits until a metric of `shop-tls` is a time, or is 0.
    async fn exports(&self, metric: &str, is_set: bool) {
        let series = format!(
            r#"euston_acme_certificate_{metric}_timestamp_seconds{{namespace="default",secret="shop-tls"}} "#
        );
        until(&series, || async {
            let request = http::Request::get("/metrics").body(Vec::new()).unwrap();
            let text = self.client.request_text(request).await;
            let text = text.map_err(|error| error.to_string())?;
            match text.lines().find_map(|line| line.strip_prefix(&series)) {
                Some(value) if (value != "0") == is_set => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
    }

    async fn requested(&self, path: &str, count: usize) {
        until(path, || async {
            let seen = self.proxy.requests(path);
            (seen.len() >= count)
                .then_some(())
                .ok_or(format!("{seen:?}"))
        })
        .await;
    }

    /// Waits until no order is left, and checks that the CA has received and finalized `count`.
    async fn ends_with(&self, count: usize) {
        let secrets: Api<Secret> = Api::namespaced(self.client.clone(), "kube-system");
        until("no order is stored", || async {
            let left = secrets.list(&orders()).await.unwrap().items.len();
            (left == 0).then_some(()).ok_or(left.to_string())
        })
        .await;
        solvers_are_gone(&self.client).await;
        let counts = [NEW_ORDER, FINALIZE].map(|path| self.proxy.requests(path).len());
        assert_eq!(counts, [count; 2]);
    }

    async fn limit_secrets(&self, namespace: &str, more: usize) {
        let quotas: Api<ResourceQuota> = Api::namespaced(self.client.clone(), namespace);
        let secrets: Api<Secret> = Api::namespaced(self.client.clone(), namespace);
        let used = secrets
            .list(&ListParams::default())
            .await
            .unwrap()
            .items
            .len();
        let limit = (used + more).to_string();
        let quota = json!({"metadata": {"name": namespace}, "spec": {"hard": {"secrets": limit}}});
        let quota = serde_json::from_value(quota).unwrap();
        quotas.create(&PostParams::default(), &quota).await.unwrap();
        until("the quota is in force", || async {
            let status = quotas.get(namespace).await.unwrap().status;
            status.and_then(|status| status.used).ok_or(String::new())
        })
        .await;
    }

    async fn allow_secrets(&self, namespace: &str) {
        let quotas: Api<ResourceQuota> = Api::namespaced(self.client.clone(), namespace);
        quotas
            .delete(namespace, &DeleteParams::default())
            .await
            .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_secret_quota_costs_no_certificate() {
    let Some(setup) = setup(3600, true).await else {
        return;
    };
    // The one Secret is the account.
    setup.limit_secrets("kube-system", 1).await;
    setup.limit_secrets("default", 0).await;
    setup.request_shop().await;
    warned(&setup.client, "shop", "cannot store the order").await;
    assert_eq!(setup.proxy.requests(FINALIZE).len(), 0);

    setup.allow_secrets("kube-system").await;
    warned(&setup.client, "shop", "exceeded quota: default").await;
    let setup = setup.kill_and_restart().await;
    setup.exports(FAILURE, true).await;
    setup.exports(EXPIRY, false).await;

    setup.allow_secrets("default").await;
    setup.served("shop.example", None).await;
    setup.exports(FAILURE, false).await;
    setup.exports(EXPIRY, true).await;
    setup.ends_with(1).await;
    assert_eq!(setup.proxy.requests(CERTIFICATE).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_order_survives_lost_responses_slow_processing_and_a_restart() {
    let Some(setup) = setup(3600, true).await else {
        return;
    };
    let fault = |path, status, is_forwarded| Fault {
        path,
        status,
        retry_after: None,
        is_forwarded,
    };
    setup.proxy.state().hold = Some(1);
    setup.proxy.state().faults = vec![
        fault(FINALIZE, StatusCode::BAD_GATEWAY, true),
        fault(CERTIFICATE, StatusCode::SERVICE_UNAVAILABLE, false),
    ];
    setup.request_shop().await;
    setup.requested(FINALIZE, 1).await;
    setup
        .requested(ORDER, setup.proxy.requests(ORDER).len() + 2)
        .await;
    let setup = setup.kill_and_restart().await;

    // A wait that is longer than an attempt is stored, and the same order is polled after it.
    setup.proxy.state().hold = Some(15);
    let secrets: Api<Secret> = Api::namespaced(setup.client.clone(), "kube-system");
    until("the order is postponed", || async {
        let secret = secrets.list(&orders()).await.unwrap().items.remove(0);
        let order: Value = serde_json::from_slice(&secret.data.unwrap()["order.json"].0).unwrap();
        assert!(order["failedAt"].is_null());
        order["retryAt"].as_object().map(drop).ok_or(String::new())
    })
    .await;
    setup.proxy.state().hold = None;
    setup.served("shop.example", None).await;
    setup.ends_with(1).await;
    assert_eq!(setup.proxy.requests(CERTIFICATE).len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rate_limit_is_obeyed_across_a_restart() {
    let Some(setup) = setup(3600, true).await else {
        return;
    };
    setup.proxy.state().faults.push(Fault {
        path: NEW_ORDER,
        status: StatusCode::TOO_MANY_REQUESTS,
        retry_after: Some("86400"),
        is_forwarded: false,
    });
    setup.request_shop().await;
    warned(&setup.client, "shop", "retrying in 24h").await;
    let setup = setup.kill_and_restart().await;
    setup.exports(FAILURE, true).await;
    // A repeated order would precede this one.
    create::<Ingress>(&setup.client, ingress("blog", "blog.example", "blog-tls")).await;
    setup.served("blog.example", None).await;
    assert_eq!(setup.proxy.requests(NEW_ORDER).len(), 2);

    // The manual's way to retry at once.
    let secrets: Api<Secret> = Api::namespaced(setup.client.clone(), "kube-system");
    secrets
        .delete_collection(&DeleteParams::default(), &orders())
        .await
        .unwrap();
    setup.served("shop.example", None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_is_renewed_once_when_the_ca_says_so() {
    let Some(setup) = setup(86_400 * 90, true).await else {
        return;
    };
    let past = json!({"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z"});
    setup.proxy.state().window = Some(past);
    setup.request_shop().await;
    setup.requested(RENEWAL_INFO, 2).await;
    // The window of the second certificate has passed too. Its renewal would precede these orders.
    create::<Ingress>(&setup.client, ingress("blog", "blog.example", "blog-tls")).await;
    setup.requested(RENEWAL_INFO, 4).await;
    setup.ends_with(4).await;
    let ids = setup.proxy.requests(RENEWAL_INFO);
    assert_eq!(setup.proxy.state().replaced, [&*ids[0], &*ids[2]]);
}
