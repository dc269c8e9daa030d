//! `INSERT INTO euston_events`, and `Idempotency-Key` from a pod.

use euston_tests::wait::until;
use http::Request;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::harness::events::*;

fn insert(id: &str, broker: &str) -> String {
    format!(
        "INSERT INTO euston_events (id, type, data, broker) VALUES ('{id}', 't', json_array(1), '{broker}')"
    )
}

/// Starts a pod that runs the SQL in a request.
async fn application(client: &kube::Client, name: &str, node: &str, annotations: Value) {
    let [mut deployment, service] = relay_objects("shop", name, None);
    let template = &mut deployment["spec"]["template"];
    template["metadata"]["annotations"] = annotations;
    template["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": node});
    template["spec"]["containers"][0]["image"] = json!("spin-databases-async:v1");
    apply(client, service).await;
    apply(client, deployment).await;
}

async fn run(producer: &Producer, pod: &str, sql: &str) -> String {
    producer
        .post(
            &format!("http://{pod}/sqlite"),
            &[],
            format!("default\n{sql}"),
        )
        .await
        .1
}

/// Repeats an insert, which is rolled back, until its result has `part`.
async fn until_insert(producer: &Producer, pod: &str, broker: &str, part: &str) {
    let sql = format!("BEGIN\n{}\nSELECT 'accepted'", insert("probe", broker));
    until(&format!("{pod} gets {part:?} for {broker}"), || async {
        let text = run(producer, pod, &sql).await;
        text.contains(part).then_some(()).ok_or(text)
    })
    .await;
}

/// As `euston db execute` by a user with the right to create these resources.
async fn execute_with_rights(cluster: &Cluster, user: &str, resources: &[&str]) -> String {
    let (client, metadata) = (
        cluster.client().await,
        json!({"namespace": "shop", "name": user}),
    );
    let group = "rbac.authorization.k8s.io";
    let rules = [
        json!({"apiGroups": ["data.euston.dev", "eventing.knative.dev"], "resources": resources, "verbs": ["create"]}),
    ];
    apply(&client, json!({"apiVersion": format!("{group}/v1"), "kind": "Role", "metadata": metadata, "rules": rules})).await;
    let binding = json!({
        "apiVersion": format!("{group}/v1"), "kind": "RoleBinding", "metadata": metadata,
        "roleRef": {"apiGroup": group, "kind": "Role", "name": user}, "subjects": [{"kind": "User", "name": user}],
    });
    apply(&client, binding).await;
    until("the user may run SQL", || async {
        let request = Request::post("/euston/v1/databases/shop/shop.default/execute")
            .header("impersonate-user", user);
        let body = json!({"scripts": [insert(user, "default")]}).to_string();
        client
            .request_text(request.body(body.into()).unwrap())
            .await
            .map_err(|error| error.to_string())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_publishes_what_it_commits_and_may_publish() {
    let cluster = Cluster::start(&["--nodes", "2"]);
    cluster.push_guests(&["relay", "spin-databases-async"]);
    let client = &cluster.client().await;
    apply(client, namespace("shop")).await;
    apply_ready(client, broker("shop", "default")).await;
    for (name, node) in [("one", "node-1"), ("two", "node-2")] {
        application(
            client,
            name,
            node,
            json!({"euston.dev/replicated-data": "shop"}),
        )
        .await;
    }
    application(client, "local", "node-1", json!({})).await;
    let sink = Sink::start(client, "shop", "sink").await;
    apply_ready(client, trigger("shop", "all", "sink")).await;
    let producer = &Producer::start(client, "shop", "127.0.0.1").await;

    for pod in ["one", "two"] {
        until_insert(producer, pod, "default", "accepted").await;
        let (waits, passes) = (
            insert(&format!("late-{pod}"), "late"),
            insert(pod, "default"),
        );
        run(
            producer,
            pod,
            &format!("BEGIN\nCREATE TABLE {pod} (a)\n{waits}\n{passes}\nCOMMIT"),
        )
        .await;
        let event = sink.wait_for_id(pod).await;
        assert_eq!(
            (event.header("ce-source"), &*event.body),
            ("/databases/shop/shop.default", &b"[1]"[..])
        );
    }
    until_insert(producer, "local", "default", "only a replicated database").await;
    until("the status names the missing Broker", || async {
        let (_, text) = euston(&cluster.kubeconfig(), &["status"]);
        text.contains("are waiting (2), because it does not exist")
            .then_some(())
            .ok_or(text)
    })
    .await;
    let mut late = trigger("shop", "late", "sink");
    late["spec"]["broker"] = json!("late");
    apply(client, late).await;
    apply(client, broker("shop", "late")).await;

    for id in ["first", "repeated"] {
        let fields = [event(id, "t"), vec![("idempotency-key".into(), "k".into())]].concat();
        assert_eq!(
            producer
                .post(&broker_url("shop", "default"), &fields, "")
                .await
                .0,
            202
        );
    }
    let refusal = execute_with_rights(&cluster, "writer", &["databases/data"]).await;
    assert!(
        refusal.contains("right to create brokers/events"),
        "{refusal}"
    );
    execute_with_rights(&cluster, "sender", &["databases/data", "brokers/events"]).await;

    for (operator, allowed, denied) in [("In", "other", "late"), ("NotIn", "late", "other")] {
        let closed = json!([
            {"key": "eventing.knative.dev/brokerRole", "operator": "In", "values": ["ingress"]},
            {"key": "eventing.knative.dev/broker", "operator": operator, "values": ["late"]},
        ]);
        let policy = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"namespace": "shop", "name": "brokers"},
            "spec": {"podSelector": {"matchExpressions": closed}},
        });
        apply(client, policy).await;
        for pod in ["one", "two"] {
            until_insert(producer, pod, denied, "no NetworkPolicy allows it").await;
            until_insert(producer, pod, allowed, "accepted").await;
        }
    }
    sink.wait_for(6).await;
    let mut ids = sink.ids();
    ids.sort();
    assert_eq!(
        ids,
        ["first", "late-one", "late-two", "one", "sender", "two"]
    );

    let quota = json!({
        "apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"namespace": "shop", "name": "events"},
        "spec": {"hard": {"events.euston.dev/bytes": "10"}},
    });
    apply(client, quota).await;
    until_insert(producer, "one", "late", "quota").await;
    let mut limited = namespace("shop");
    limited["metadata"]["annotations"] =
        json!({"euston.dev/capabilities": "outgoing-http,files,databases,sockets"});
    apply(client, limited).await;
    until_insert(producer, "two", "late", "does not allow events").await;
}
