//! The data log's members follow the servers.

use std::fs;

use euston_data::Error;
use euston_data::log::{Acquire, Call, Confirm};
use euston_data_log::Departure;

use crate::cluster::{Owner, Site, name, retried, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_outlives_every_server_that_first_had_it() {
    let (site, name) = (Site::new(2), name("app.default"));
    let first = site.start(1).await.remove(0);
    let mut owner = Owner::take(&first, "a", &name).await;
    owner.append(&first, &vec![7; 3 << 20]).await.unwrap();
    let second = site.join(1, &first).await;
    let third = site.join(2, &first).await;

    // A server is lost, and removed afterwards.
    let id = first.control.status().member_id;
    first.stop().await;
    owner.append(&second, b"without the first").await.unwrap();
    until("the removal", async || {
        second.control.member_remove(id).await
    })
    .await;
    let fourth = site.join(3, &second).await;

    // A server loses only its copy of the data.
    third.stop().await;
    fs::remove_dir_all(site.dir(2).join("data-log")).unwrap();
    let third = site.restart(2).await;
    third.joined().await;
    assert!(third.export(&name).await == owner.content);

    // The cluster shrinks to one server.
    for server in [second, third] {
        let id = server.control.status().member_id;
        retried(async || fourth.data.remove_server(id).await)
            .await
            .unwrap();
        until("the removal", async || {
            fourth.control.member_remove(id).await
        })
        .await;
        server.stop().await;
    }
    owner.append(&fourth, b"alone").await.unwrap();
    assert!(fourth.export(&name).await == owner.content);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_quorum_calls_fail_and_a_survivor_continues_with_the_data() {
    let (site, name) = (Site::new(3), name("app.default"));
    let mut servers = site.start(3).await;
    // The log is created although a server is down.
    servers.pop().unwrap().stop().await;
    let mut owner = Owner::take(&servers[0], "a", &name).await;
    owner.append(&servers[0], b"acknowledged").await.unwrap();
    servers.pop().unwrap().stop().await;

    let survivor = servers.pop().unwrap();
    let token = owner.ownership.token.clone();
    let log = survivor.data.for_node("a");
    let error = log.call(&name, Call::Confirm(Confirm { token })).await;
    assert!(
        error
            .as_ref()
            .unwrap_err()
            .to_string()
            .contains("no quorum"),
        "{error:?}"
    );
    survivor.stop().await;

    raft_store::force_new_group(&site.dir(0).join("store")).unwrap();
    let revision = |number| euston_data_log::force_new(&site.dir(number)).unwrap();
    assert!(revision(0) > Some(1) && revision(2).is_none());
    let survivor = site.restart(0).await;
    assert!(survivor.data.is_created());
    let mut owner = Owner::take(&survivor, "a", &name).await;
    owner.append(&survivor, b" and more").await.unwrap();
    // A former member's copy must not come back.
    fs::remove_dir_all(site.dir(1).join("store")).unwrap();
    let joined = site.join(1, &survivor).await;
    assert_eq!(joined.export(&name).await, b"acknowledged and more");
    assert!(site.dir(1).join("data-log.old").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_has_the_data_of_one_moment() {
    let (site, other, name) = (Site::new(4), Site::new(5), name("app.default"));
    let server = site.start(1).await.remove(0);
    assert!(server.data.backup().await.unwrap().is_none());
    let mut owner = Owner::take(&server, "a", &name).await;
    owner.append(&server, b"before").await.unwrap();
    let backup = server.data.backup().await.unwrap().unwrap();
    owner.write(&server, (0, b"after"), true).await.unwrap();
    let bytes = backup.map(Result::unwrap).collect::<Vec<_>>().concat();

    assert!(euston_data_log::restore(&bytes[..bytes.len() - 1], &other.dir(1)).is_err());
    euston_data_log::restore(&bytes[..], &other.dir(0)).unwrap();
    let restored = other.start(1).await.remove(0);
    assert_eq!(restored.export(&name).await, b"before");
    // The owner is ahead of the backup.
    let token = owner.ownership.token;
    let confirm = restored.call("a", &name, Call::Confirm(Confirm { token }));
    assert_eq!(confirm.await, Err(Error::Fenced));
    assert_eq!(restored.export(&name).await, b"before");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_is_not_created_during_an_upgrade_or_for_a_stranger() {
    let (site, name) = (Site::new(6), name("app.default"));
    let server = site.start(1).await.remove(0);
    let acquire = |node| server.call(node, &name, Call::Acquire(Acquire::default()));
    assert!(matches!(
        acquire("stranger").await,
        Err(Error::Forbidden(_))
    ));
    server.catalog.outdated.lock().unwrap().push("w1".into());
    assert!(matches!(acquire("a").await, Err(Error::Disabled(why)) if why.contains("w1")));
    assert!(!server.data.is_created() && !site.dir(0).join("data-log").exists());

    server.catalog.outdated.lock().unwrap().clear();
    retried(async || server.data.grant(&name, "stranger").await)
        .await
        .unwrap();
    assert!(
        !acquire("stranger")
            .await
            .unwrap()
            .ownership
            .unwrap()
            .must_wait
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_server_leaves_at_a_time_and_gets_no_new_member() {
    let (site, name) = (Site::new(41), name("app.default"));
    let servers = site.start(3).await;
    let (control, data) = (&servers[0].control, &servers[0].data);
    let [second, third] = [1, 2].map(|index| servers[index].control.status().member_id);
    let begin = async |id| until("a response", async || Departure::begin(control, id).await).await;
    let departure = begin(third).await.unwrap();
    assert!(begin(second).await.is_none());

    Owner::take(&servers[0], "a", &name).await;
    // Without the record, the leader would add the third server during this join.
    let _fourth = site.join(3, &servers[0]).await;
    assert!(!data.has_joined(third));
    departure.cancel(control).await;
    servers[2].joined().await;
}
