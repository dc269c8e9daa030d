//! A namespace that fills a pool of a node leaves a part to others.

use crate::cluster::{Cluster, Node};
use euston_data::Name;
use euston_databases::{Error, Unlimited};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::sync::Arc;
use std::time::Duration;

async fn assert_serves_another_namespace(node: &Node) {
    let name = Name::new("quiet", "db").unwrap();
    let db = node.manager.connect(name, Arc::new(Unlimited));
    db.execute("SELECT 1".into(), Vec::new()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn owned_databases() {
    let cluster = Cluster::start().await;
    let node = cluster.node_with("a", |config| {
        (config.owned_max, config.retry_timeout) = (2, Duration::from_secs(2))
    });
    let busy = ["one", "two"].map(|name| node.open(name));
    for db in &busy {
        db.run("BEGIN IMMEDIATE").await;
    }
    node.open("three")
        .fails("SELECT 1", "2 of them in this namespace")
        .await;
    assert_serves_another_namespace(&node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_on_a_link_and_sessions_of_an_owner() {
    let cluster = Cluster::start().await;
    let [owner, caller] = ["a", "b"].map(|name| cluster.node(name));
    assert_serves_another_namespace(&owner).await;
    let writer = owner.open("db");
    writer.run("CREATE TABLE t (a); BEGIN IMMEDIATE").await;
    let insert = |_| async { caller.open("db").try_run("INSERT INTO t VALUES (1)").await };
    let mut waiting: FuturesUnordered<_> = (0..4200).map(insert).collect();
    assert!(matches!(
        waiting.next().await,
        Some(Err(Error::TooManyConnections))
    ));
    assert_serves_another_namespace(&caller).await;
    // A timeout would have freed a session.
    while let Some(Some(ended)) = futures::FutureExt::now_or_never(waiting.next()) {
        assert!(matches!(ended, Err(Error::TooManyConnections)));
    }
}
