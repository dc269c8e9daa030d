//! Content with sha512 digests, and non-distributable layers.

use std::sync::atomic::Ordering;

use axum::body::Body;
use euston_images::{Algorithm, Digest, ImageClient, Limits};
use http::Request;
use serde_json::json;

use crate::support::{Cluster, get, manifest, post_blob, push, put_manifest, until};

const MODULE: &[u8] = b"\0asm\x01\0\0\0";

#[tokio::test]
async fn a_sha512_image_is_verified_replicated_repaired_and_pulled() {
    let cluster = Cluster::start(3, Limits::default()).await;
    let post = |query: &str| {
        let request = Request::post(format!("/v2/app/blobs/uploads/{query}"));
        cluster.send(0, request.body(Body::empty()).unwrap())
    };
    assert_eq!(post("?digest-algorithm=md5").await.status, 400);
    let layer = Algorithm::Sha512.digest(MODULE);
    for (query, content, status) in [
        ("", &b"other"[..], 400),
        ("", MODULE, 201),
        ("?digest-algorithm=sha512", MODULE, 201),
    ] {
        let begun = post(query).await;
        let location = begun.headers["location"].to_str().unwrap();
        let put = Request::put(format!("{location}?digest={layer}")).body(content.into());
        assert_eq!(cluster.send(1, put.unwrap()).await.status, status);
    }
    cluster.send(0, post_blob("app", "{}")).await;
    let mut image = manifest(MODULE);
    image["layers"][0]["digest"] = json!(layer);
    let digest = Algorithm::Sha512.digest(image.to_string().as_bytes());
    let put = |version: &str| cluster.send(1, put_manifest("app", version, &image));

    cluster.catalog.is_mixed.store(true, Ordering::Relaxed);
    for version in ["v1", &digest.to_string()] {
        let refused = put(version).await;
        assert!(refused.text().contains("is upgraded"), "{refused:?}");
    }
    assert!(cluster.catalog.contents().is_empty());
    let sha256 = push(cluster.router(0), "old", "v1", MODULE).await;
    assert_eq!(sha256.status, 201);

    cluster.catalog.is_mixed.store(false, Ordering::Relaxed);
    assert_eq!(put(&layer.to_string()).await.status, 400);
    let pushed = put(&digest.to_string()).await;
    assert_eq!(pushed.headers["docker-content-digest"], digest.to_string());
    until("every server has the layer", || cluster.copies(&layer) == 3).await;
    std::fs::write(cluster.blob(2, &layer), b"rot").unwrap();
    let client = ImageClient::new(kube::Client::new(cluster.router(2), "default"));
    let pulled = client.pull(&format!("app@{digest}")).await.unwrap();
    assert_eq!((pulled.digest, &pulled.wasm[..]), (digest, MODULE));
    assert_eq!(cluster.copies(&layer), 3);
}

#[tokio::test]
async fn a_non_distributable_layer_may_be_absent_and_is_kept_if_it_was_pushed() {
    let cluster = Cluster::start(3, Limits::default()).await;
    cluster.send(0, post_blob("app", "{}")).await;
    cluster.send(0, post_blob("app", "pushed")).await;
    let [absent, pushed] = [&b"absent"[..], b"pushed"].map(Digest::of);
    let oci = "application/vnd.oci.image.layer.nondistributable.v1.tar+gzip";
    let docker = "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip";
    let ordinary = "application/vnd.oci.image.layer.v1.tar";
    for (layers, status) in [
        ([(ordinary, absent), (oci, pushed)], 404),
        ([(ordinary, absent), (oci, absent)], 404),
        ([(oci, absent), (oci, pushed)], 201),
        ([(docker, absent), (docker, pushed)], 201),
    ] {
        let mut image = manifest(b"");
        image["layers"] = json!(layers.map(|(kind, digest)| {
            json!({"mediaType": kind, "digest": digest, "size": 6, "urls": ["https://example.com/layer"]})
        }));
        let answer = cluster.send(1, put_manifest("app", "v1", &image)).await;
        assert_eq!(answer.status, status, "{layers:?}: {answer:?}");
    }
    // A backup fails if a blob that it is told to export is missing.
    let registry = cluster.servers[0].registry.as_ref().unwrap();
    let exported = registry.retain_referenced().await.unwrap();
    assert!(exported.contains(&pushed) && !exported.contains(&absent));
    let answer = cluster
        .send(2, get(format!("/v2/app/blobs/{absent}")))
        .await;
    assert_eq!(answer.status, 404);
}
