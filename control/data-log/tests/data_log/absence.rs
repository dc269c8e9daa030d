//! The data log's directory is away for a time.

use std::fs;

use crate::cluster::{Owner, Site, name, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_server_keeps_a_copy_that_it_does_not_expect() {
    let (site, name) = (Site::new(163), name("app.default"));
    let [store, dir, away] = ["store", "data-log", "away"].map(|entry| site.dir(0).join(entry));
    let server = site.start(1).await.remove(0);
    let mut owner = Owner::take(&server, "a", &name).await;
    owner.append(&server, b"the last copy").await.unwrap();
    server.stop().await;

    // A recovered cluster starts without the directory, and creates another.
    raft_store::force_new_group(&store).unwrap();
    fs::rename(&dir, &away).unwrap();
    let server = site.restart(0).await;
    Owner::take(&server, "a", &name).await;
    server.stop().await;
    fs::remove_dir_all(&dir).unwrap();
    fs::rename(away, dir).unwrap();

    let server = site.restart(0).await;
    until("the remedy", async || {
        let health = format!("{:?}", server.data.health());
        health.contains("force-new").then_some(()).ok_or(health)
    })
    .await;
    server.stop().await;
    raft_store::force_new_group(&store).unwrap();
    assert_eq!(site.restart(0).await.export(&name).await, b"the last copy");
}
