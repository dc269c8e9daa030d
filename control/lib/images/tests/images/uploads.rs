//! Uploads behind a load balancer.

use std::time::Duration;

use axum::body::Body;
use euston_images::{Digest, Limits};
use http::{Method, Request, StatusCode};

use crate::support::{
    Cluster, CollectedResponse, Fault, get, manifest, post_blob, push, put_manifest,
};

fn limits() -> Limits {
    Limits {
        sibling_idle: Duration::from_secs(60),
        ..Limits::default()
    }
}

async fn call(
    cluster: &Cluster,
    index: usize,
    method: Method,
    path: &str,
    range: &str,
    body: &'static str,
) -> CollectedResponse {
    let mut request = Request::builder().method(method).uri(path);
    if !range.is_empty() {
        request = request.header("content-range", range);
    }
    cluster
        .send(index, request.body(Body::from(body)).unwrap())
        .await
}

async fn begin(cluster: &Cluster, index: usize, name: &str) -> String {
    let path = format!("/v2/{name}/blobs/uploads/");
    let begun = call(cluster, index, Method::POST, &path, "", "").await;
    assert_eq!(begun.status, StatusCode::ACCEPTED);
    begun.headers["location"].to_str().unwrap().to_owned()
}

#[tokio::test]
async fn an_upload_continues_through_any_server() {
    let cluster = Cluster::start(3, limits()).await;
    let upload = begin(&cluster, 0, "team/app").await;
    let digest = Digest::of(b"abcdef");
    let (finish, foreign) = (
        format!("{upload}?digest={digest}"),
        upload.replace("team/", ""),
    );
    for (index, method, path, range, body, status, received) in [
        (1, Method::PATCH, &upload, "0-1", "ab", 202, Some("0-1")),
        (2, Method::PATCH, &upload, "0-1", "ab", 416, None),
        (2, Method::PATCH, &foreign, "", "xx", 404, None),
        (0, Method::PATCH, &upload, "", "cd", 202, Some("0-3")),
        (1, Method::GET, &upload, "", "", 204, Some("0-3")),
        (2, Method::PUT, &finish, "4-5", "ef", 201, None),
        (1, Method::PUT, &finish, "", "", 404, None),
    ] {
        let answer = call(&cluster, index, method, path, range, body).await;
        assert_eq!(answer.status, status, "{answer:?}");
        assert_eq!(
            answer
                .headers
                .get("range")
                .map(|range| range.to_str().unwrap()),
            received
        );
        if received.is_some() {
            assert_eq!(answer.headers["location"], upload);
        }
    }
    let blob = cluster
        .send(1, get(format!("/v2/team/app/blobs/{digest}")))
        .await;
    assert_eq!(blob.text(), "abcdef");

    let upload = begin(&cluster, 0, "app").await;
    assert_eq!(
        call(&cluster, 1, Method::DELETE, &upload, "", "")
            .await
            .status,
        204
    );
    assert_eq!(
        call(&cluster, 0, Method::GET, &upload, "", "").await.status,
        404
    );
}

#[tokio::test]
async fn an_upload_is_lost_only_with_its_own_server() {
    let mut cluster = Cluster::start(3, limits()).await;
    let (kept, lost) = (
        begin(&cluster, 0, "app").await,
        begin(&cluster, 2, "app").await,
    );
    cluster.kill(2);
    assert_eq!(
        call(&cluster, 1, Method::PATCH, &kept, "", "a")
            .await
            .status,
        202
    );
    let answer = call(&cluster, 1, Method::PATCH, &lost, "", "a").await;
    assert!(answer.text().contains("BLOB_UPLOAD_UNKNOWN"), "{answer:?}");
}

#[tokio::test]
async fn abandoned_uploads_block_no_push_and_stay_bounded() {
    let cluster = Cluster::start(1, limits()).await;
    let pushes = async |name| {
        assert_eq!(push(cluster.router(0), name, "v1", b"x").await.status, 201);
    };
    for _ in 0..100 {
        begin(&cluster, 0, "app").await;
    }
    pushes("app").await;
    let max = Limits::default().uploads_max;
    for number in 0..max {
        begin(&cluster, 0, &format!("abandoned/{number}")).await;
    }
    pushes("app").await;
    let files = std::fs::read_dir(cluster.servers[0].dir.join("uploads")).unwrap();
    assert!(files.count() <= max);
}

#[tokio::test]
async fn a_manifest_waits_for_the_one_slow_server_that_has_its_blobs() {
    let sibling_idle = Duration::from_secs(20);
    let cluster = Cluster::start(
        3,
        Limits {
            sibling_idle,
            ..limits()
        },
    )
    .await;
    cluster.send(0, post_blob("app", &b"layer"[..])).await;
    cluster.send(1, post_blob("app", &b"{}"[..])).await;
    let slow = Fault::Delay(sibling_idle / 8);
    cluster.set_net(move |to, method, _| {
        (to == "http://s0" && method == Method::HEAD).then_some(slow)
    });
    let answer = cluster
        .send(1, put_manifest("app", "v1", &manifest(b"layer")))
        .await;
    assert_eq!(answer.status, StatusCode::CREATED, "{answer:?}");
}
