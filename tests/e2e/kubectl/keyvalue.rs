//! Guests that share data through `wasi:keyvalue`, and the administration of that data.

use std::process::{Command, Stdio};

use euston_tests::wait::until;
use futures::future::try_join_all;
use http::Request;

use super::at_hand;
use crate::cluster::{Cluster, binary, finish};

/// Two pods that share what they have, each on a node of its own.
const BAKERS: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: one}
spec:
  nodeSelector: {kubernetes.io/hostname: node-1}
  containers: [{name: main, image: tally:v1, ports: [{containerPort: 80}]}]
---
apiVersion: v1
kind: Pod
metadata: {name: two, annotations: {euston.dev/keyvalue: "default,carts"}}
spec:
  nodeSelector: {kubernetes.io/hostname: node-2}
  containers: [{name: main, image: tally:v1, ports: [{containerPort: 80}]}]
"#;

/// A pod in another namespace, which has a small quota.
const HELD: &str = r#"
apiVersion: v1
kind: ResourceQuota
metadata: {name: small}
spec: {hard: {keyvalue.euston.dev/bytes: "100", keyvalue.euston.dev/keys: "2"}}
---
apiVersion: v1
kind: Pod
metadata: {name: three}
spec:
  containers: [{name: main, image: tally:v1, ports: [{containerPort: 80}]}]
"#;

/// Sends a request to one particular pod, through the API server's proxy.
async fn ask(client: &kube::Client, pod: &str, path: &str) -> Result<String, String> {
    let (namespace, pod) = pod.split_once('/').unwrap_or(("default", pod));
    let path = format!("/api/v1/namespaces/{namespace}/pods/{pod}/proxy{path}");
    let request = Request::get(path).body(Vec::new()).unwrap();
    let answer = client.request_text(request).await;
    answer.map_err(|error| error.to_string())
}

async fn check(client: &kube::Client, pod: &str, path: &str, expect: &str) {
    let got = ask(client, pod, path).await;
    let text = got.as_ref().unwrap_or_else(|why| why);
    assert!(
        text.contains(expect),
        "{pod}{path}: {got:?}, not {expect:?}"
    );
}

/// `euston kv`, and what it printed besides its target.
fn kv(cluster: &Cluster, line: &str) -> (bool, String) {
    let mut command = Command::new(binary());
    command.arg("--kubeconfig").arg(cluster.kubeconfig());
    command.arg("kv").args(line.split(' ')).stdin(Stdio::null());
    let piped = command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let out = finish(piped.spawn().unwrap(), line);
    let errors = out.stderr.split_inclusive(|byte| *byte == b'\n');
    let errors = Vec::from_iter(errors.filter(|line| !line.starts_with(b"Target: ")));
    let text = [out.stdout, errors.concat()].concat();
    (
        out.status.success(),
        String::from_utf8_lossy(&text).into_owned(),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_on_all_nodes_keep_one_count_and_no_more_than_they_may() {
    let Some(kubectl) = at_hand().pop() else {
        return;
    };
    let cluster = Cluster::start(&["--nodes", "2"]);
    cluster.push_guests(&["tally"]);
    let client = cluster.client().await;
    let run = |line: &str, input: &str, prints: &str| {
        kubectl.expect(&cluster, "default", line, input, (true, prints));
    };
    run("apply -f -", BAKERS, "pod/two created");
    run("create namespace other", "", "created");
    run("apply -n other -f -", HELD, "pod/three created");
    run(
        "wait --for=condition=Ready pod/one pod/two --timeout=60s",
        "",
        "two condition met",
    );
    run(
        "wait -n other --for=condition=Ready pod/three --timeout=60s",
        "",
        "condition met",
    );

    // Each of 8 adds 5 by compare-and-swap, and 5 by one call each.
    let bakers = ["one", "two"].into_iter().cycle().take(8).map(|pod| {
        let client = &client;
        async move {
            ask(client, pod, "/bake?key=swapped&times=5").await?;
            for _ in 0..5 {
                ask(client, pod, "/?key=added").await?;
            }
            Ok::<_, String>(())
        }
    });
    try_join_all(bakers).await.unwrap();
    check(&client, "one", "/get?key=swapped", "40\n").await;
    check(&client, "two", "/get?key=added", "40\n").await;
    check(&client, "two", "/keys", "added\nswapped\n").await;
    let shelf = "shelf/oat=36\nnothing\nshelf/ginger=24\n(false, true)\n";
    check(&client, "one", "/shelf", shelf).await;

    // A pod opens what it declares, and sees nothing of other namespaces.
    check(&client, "two", "/?bucket=carts", "1\n").await;
    check(&client, "one", "/?bucket=carts", "access-denied").await;
    check(&client, "one", "/?bucket=No%20name", "no-such-store").await;
    until("the log says what to do", || async {
        let (_, log) = kubectl.run(&cluster, "default", "logs one", "");
        match log.contains("name it in the annotation euston.dev/keyvalue") {
            true => Ok(()),
            false => Err(log),
        }
    })
    .await;
    check(&client, "other/three", "/get?key=added", "nothing").await;

    // 5 bytes of key and value are not 100.
    check(&client, "other/three", "/fill?key=a&bytes=50", "filled").await;
    check(
        &client,
        "other/three",
        "/fill?key=b&bytes=49",
        "exceeded quota",
    )
    .await;
    check(&client, "other/three", "/fill?key=b&bytes=48", "filled").await;
    check(
        &client,
        "other/three",
        "/?key=c",
        "ask for a ResourceQuota with more keyvalue.euston.dev/keys",
    )
    .await;

    // The same image as a command.
    run(
        "run once --image=tally:v1 --restart=Never --command -- tally added 2",
        "",
        "created",
    );
    run(
        "wait --for=jsonpath={.status.phase}=Succeeded pod/once --timeout=60s",
        "",
        "condition met",
    );
    run("logs once", "", "42\n");

    run(
        "get buckets",
        "",
        "NAME      KEYS   SIZE\ncarts     1      8\ndefault   2      16\n",
    );
    run("get buckets -n other", "", "default   2      100\n");
    let value =
        "get --raw /apis/keyvalue.euston.dev/v1/namespaces/default/buckets/default/data?key=added";
    run(value, "", "42");
    run("delete bucket carts", "", "deleted");
    assert_eq!(kv(&cluster, "-b carts list"), (true, String::new()));
    assert_eq!(
        kv(&cluster, "put menu/today shortbread"),
        (true, "menu/today written\n".to_owned())
    );
    assert_eq!(
        kv(&cluster, "list menu/"),
        (true, "menu/today\n".to_owned())
    );
    check(&client, "two", "/get?key=menu/today", "shortbread").await;
    assert_eq!(
        kv(&cluster, "delete menu/today"),
        (true, "menu/today deleted\n".to_owned())
    );
    let (found, said) = kv(&cluster, "get menu/today");
    assert!(
        !found && said.contains("\"menu/today\" not found"),
        "{said}"
    );

    // A guest's writes expire, whereas earlier ones stay.
    assert!(!kv(&cluster, "ttl 1500ms").0);
    assert!(kv(&cluster, "ttl 1s").0);
    assert_eq!(kv(&cluster, "ttl").1, "new entries expire after 1s\n");
    check(&client, "one", "/?key=brief", "1\n").await;
    until("the entry expires", || async {
        let keys = ask(&client, "two", "/keys").await?;
        (keys == "added\nswapped\n").then_some(()).ok_or(keys)
    })
    .await;

    // A new namespace of the same name inherits neither data nor a time to live.
    assert!(kv(&cluster, "-n other -b empty ttl 1h").0);
    run("delete namespace other --timeout=60s", "", "deleted");
    run("create namespace other", "", "created");
    assert_eq!(kv(&cluster, "-n other list"), (true, String::new()));
    let (_, ttl) = kv(&cluster, "-n other -b empty ttl");
    assert_eq!(ttl, "new entries do not expire\n");

    let cluster = cluster.kill_and_restart();
    until("the count outlives the cluster's process", || async {
        match kv(&cluster, "get swapped") {
            (true, count) if count == "40" => Ok(()),
            (_, said) => Err(said),
        }
    })
    .await;
}
