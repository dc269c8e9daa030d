//! Blobs that are damaged on disk.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use euston_images::{Digest, ImageClient, Limits};
use http::StatusCode;
use tokio::io::AsyncReadExt;

use crate::support::{Cluster, Fault, delete, get, head, manifest, push, until};

const LAYER: &[u8] = b"\0asm\x01\0\0\0";
/// Other bytes of the same length, a truncated file, and an empty one.
const DAMAGE: [&[u8]; 3] = [b"\0asm\x02\0\0\0", b"\0asm", b""];

fn limits() -> Limits {
    Limits {
        sibling_idle: Duration::from_secs(60),
        ..Limits::default()
    }
}

/// Servers that all have the image `app:v1`.
async fn replicated(servers: usize, limits: Limits) -> Cluster {
    let cluster = Cluster::start(servers, limits).await;
    let pushed = push(cluster.router(0), "app", "v1", LAYER).await;
    assert_eq!(pushed.status, StatusCode::CREATED);
    let all = cluster.catalog.references();
    let everywhere = || all.iter().all(|digest| cluster.copies(digest) == servers);
    until("every server has the image", everywhere).await;
    cluster
}

fn client(cluster: &Cluster, index: usize) -> ImageClient {
    ImageClient::new(kube::Client::new(cluster.router(index), "default"))
}

#[tokio::test]
async fn a_read_replaces_a_damaged_copy_with_the_only_intact_one() {
    let (cluster, digest) = (replicated(3, limits()).await, Digest::of(LAYER));
    for damage in DAMAGE {
        for index in [0, 1] {
            std::fs::write(cluster.blob(index, &digest), damage).unwrap();
        }
        let answer = cluster
            .send(0, get(format!("/v2/app/blobs/{digest}")))
            .await;
        assert_eq!(answer.body.unwrap(), LAYER);
        let found = cluster
            .send(1, head(format!("/v2/app/blobs/{digest}")))
            .await;
        assert_eq!(found.headers["content-length"], "8");
        until("all copies are intact", || cluster.copies(&digest) == 3).await;
    }
}

#[tokio::test]
async fn a_copy_that_cannot_be_read_is_served_from_another_server() {
    let (cluster, digest) = (replicated(3, limits()).await, Digest::of(LAYER));
    let path = cluster.blob(0, &digest);
    // Opening it succeeds and reading fails, as with a bad sector.
    std::os::unix::fs::symlink(path.parent().unwrap(), cluster.servers[0].dir.join("link"))
        .unwrap();
    std::fs::rename(cluster.servers[0].dir.join("link"), &path).unwrap();
    let answer = cluster
        .send(0, get(format!("/v2/app/blobs/{digest}")))
        .await;
    assert_eq!(answer.body.unwrap(), LAYER);
    assert_eq!(cluster.copies(&digest), 3);
}

#[tokio::test]
async fn the_scrub_repairs_what_no_client_reads() {
    let scrub_every = Duration::from_millis(50);
    let cluster = replicated(
        3,
        Limits {
            scrub_every,
            ..limits()
        },
    )
    .await;
    let all = cluster.catalog.references();
    for (index, digest) in all.iter().enumerate() {
        std::fs::write(cluster.blob(index, digest), DAMAGE[index]).unwrap();
    }
    let intact = || all.iter().all(|digest| cluster.copies(digest) == 3);
    until("all copies are intact", intact).await;
}

#[tokio::test]
async fn a_push_replaces_a_blob_that_is_damaged_on_every_running_server() {
    for (servers, running) in [(1, 1), (3, 3), (3, 2)] {
        let (mut cluster, digest) = (replicated(servers, limits()).await, Digest::of(LAYER));
        (running..servers).for_each(|index| cluster.kill(index));
        for damage in DAMAGE {
            for index in 0..running {
                std::fs::write(cluster.blob(index, &digest), damage).unwrap();
            }
            let (client, wasm) = (client(&cluster, 0), Bytes::from_static(LAYER));
            client.push("app:v1", wasm).await.unwrap();
            assert_eq!(client.pull("app:v1").await.unwrap().wasm, LAYER);
            until("all copies are intact", || {
                cluster.copies(&digest) == servers
            })
            .await;
        }
    }
}

#[tokio::test]
async fn a_backup_reads_intact_content_or_learns_which_images_are_lost() {
    let (cluster, digest) = (replicated(3, limits()).await, Digest::of(LAYER));
    let registry = cluster.servers[0].registry.as_ref().unwrap();
    std::fs::write(cluster.blob(0, &digest), DAMAGE[0]).unwrap();
    let (mut file, size) = registry.open_blob(digest).await.unwrap();
    let mut content = Vec::new();
    file.read_to_end(&mut content).await.unwrap();
    assert_eq!((&content[..], size), (LAYER, 8));

    push(cluster.router(1), "team/copy", "v2", LAYER).await;
    push(cluster.router(1), "other", "v1", b"other").await;
    for (index, damage) in DAMAGE.iter().enumerate() {
        std::fs::write(cluster.blob(index, &digest), damage).unwrap();
    }
    assert!(
        registry
            .retain_referenced()
            .await
            .unwrap()
            .contains(&digest)
    );
    let error = registry.open_blob(digest).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotFound);
    let expect = "of the images app:v1, team/copy:v2: no server has an intact copy";
    assert!(error.to_string().contains(expect), "{error}");
}

#[tokio::test]
async fn an_image_whose_manifest_is_lost_can_be_listed_and_deleted() {
    let cluster = replicated(1, limits()).await;
    let digest = Digest::of(manifest(LAYER).to_string().as_bytes());
    std::fs::write(cluster.blob(0, &digest), "").unwrap();
    let client = client(&cluster, 0);
    assert_eq!(client.list().await.unwrap()[0].digest, digest);
    client.delete("app:v1").await.unwrap();
    assert!(cluster.catalog.contents().is_empty());
}

#[tokio::test]
async fn a_damaged_copy_is_missing_once_it_was_verified() {
    let (cluster, digest) = (replicated(2, limits()).await, Digest::of(LAYER));
    cluster.set_net(|_, method, _| (method == "GET").then_some(Fault::Refuse));
    let [first, second] = [0, 1].map(|index| cluster.servers[index].registry.as_ref().unwrap());
    std::fs::write(cluster.blob(1, &digest), DAMAGE[0]).unwrap();
    assert_eq!(first.verify_copy(None, digest).await.unwrap(), Some(8));
    let there = first.verify_copy(Some("http://s1"), digest).await;
    assert_eq!(there.unwrap(), None);
    assert_eq!(first.inventory().await.unwrap().missing, []);
    let inventory = second.inventory().await.unwrap();
    assert_eq!((inventory.referenced, inventory.missing), (3, vec![digest]));
    let all = cluster.catalog.references();
    assert_eq!(second.describe_images(&all), "the image app:v1");
}

#[tokio::test]
async fn a_push_does_not_count_a_copy_on_a_server_that_was_removed_meanwhile() {
    let mut cluster = Cluster::start(3, limits()).await;
    cluster.kill(2);
    let (net, copy) = (cluster.net.clone(), cluster.blob(1, &Digest::of(LAYER)));
    *cluster.catalog.faults.lock().unwrap() = Arc::new(move |_, _, _| {
        if copy.exists() {
            net.remove("http://s1");
        }
        None
    });
    let pushed = push(cluster.router(0), "app", "v1", LAYER).await;
    assert_eq!(pushed.status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(pushed.text().contains("1 of 2 servers"), "{pushed:?}");
}

#[tokio::test]
async fn an_unknown_blob_stays_for_the_grace_period_whatever_its_date() {
    let mut cluster = replicated(2, limits()).await;
    cluster.kill(0);
    let (now, month) = (
        std::time::SystemTime::now(),
        Duration::from_secs(30 * 86_400),
    );
    let files = [(b"a", now - month), (b"b", now + month)].map(|(content, date)| {
        let path = cluster.blob(0, &Digest::of(content));
        std::fs::File::create(&path)
            .unwrap()
            .set_modified(date)
            .unwrap();
        path
    });
    // A round repairs after it has collected.
    let layer = cluster.blob(0, &Digest::of(LAYER));
    std::fs::remove_file(&layer).unwrap();
    cluster.revive(0).await;
    until("a round has run", || layer.exists()).await;
    assert!(files.iter().all(|file| file.exists()));
    cluster.age().await;
    cluster.catalog.nudge();
    until("both are removed", || {
        !files.iter().any(|file| file.exists())
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_scrub_does_not_fetch_the_blobs_that_were_deleted_during_its_pass() {
    let limits = Limits {
        grace: Duration::from_secs(10),
        scrub_every: Duration::from_secs(20),
        ..limits()
    };
    let cluster = Cluster::start(2, limits).await;
    let layers = Vec::from_iter((0..10).map(|number| number.to_string()));
    for layer in &layers {
        push(cluster.router(0), "app", layer, layer.as_bytes()).await;
    }
    // The first pass has begun, and takes 15 ms for each blob.
    tokio::time::sleep(limits.scrub_every + Duration::from_millis(5)).await;
    for layer in layers.iter().map(String::as_bytes) {
        let blob = format!("/v2/app/blobs/{}", Digest::of(layer));
        assert_eq!(cluster.send(1, head(&blob)).await.status, StatusCode::OK);
        let image = Digest::of(manifest(layer).to_string().as_bytes());
        let request = delete(format!("/v2/app/manifests/{image}"));
        assert_eq!(cluster.send(0, request).await.status, StatusCode::ACCEPTED);
    }
    tokio::time::sleep(limits.grace / 2).await;
    for layer in &layers {
        assert_eq!(cluster.copies(&Digest::of(layer.as_bytes())), 1, "{layer}");
    }
}

#[tokio::test]
async fn a_range_is_served_from_an_intact_copy() {
    let (cluster, digest) = (replicated(2, limits()).await, Digest::of(LAYER));
    std::fs::write(cluster.blob(0, &digest), DAMAGE[0]).unwrap();
    for (range, status, content_range, part) in [
        ("bytes=1-4", 206, Some("bytes 1-4/8"), Some(1..5)),
        ("bytes=3-", 206, Some("bytes 3-7/8"), Some(3..8)),
        ("bytes=7-99", 206, Some("bytes 7-7/8"), Some(7..8)),
        ("bytes=-5", 206, Some("bytes 3-7/8"), Some(3..8)),
        ("bytes=-99", 206, Some("bytes 0-7/8"), Some(0..8)),
        ("bytes=8-", 416, Some("bytes */8"), None),
        ("bytes=5-2", 416, Some("bytes */8"), None),
        ("bytes=0-1,4-5", 200, None, Some(0..8)),
        ("lines=1-2", 200, None, Some(0..8)),
    ] {
        let mut request = get(format!("/v2/app/blobs/{digest}"));
        request
            .headers_mut()
            .insert("range", range.parse().unwrap());
        let response = cluster.send(0, request).await;
        let found = response
            .headers
            .get("content-range")
            .map(|value| value.to_str().unwrap());
        assert_eq!(
            (response.status.as_u16(), found),
            (status, content_range),
            "{range}"
        );
        if let Some(part) = part {
            assert_eq!(response.body.unwrap(), LAYER[part], "{range}");
        }
    }
}
