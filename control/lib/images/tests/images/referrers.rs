//! The referrers API.

use euston_images::{Digest, Limits};
use http::Request;
use serde_json::{Value, json};

use crate::support::{
    Cluster, Fault, MANIFEST, attach, delete, get, manifest, push, put_manifest, until,
};

const INDEX: &str = "application/vnd.oci.image.index.v1+json";

async fn start(servers: usize, limits: Limits) -> (Cluster, Digest, String) {
    let cluster = Cluster::start(servers, limits).await;
    let pushed = push(cluster.router(0), "app", "v1", b"app").await;
    assert!(!pushed.headers.contains_key("oci-subject"));
    let image = Digest::of(manifest(b"app").to_string().as_bytes());
    (cluster, image, format!("/v2/app/referrers/{image}"))
}

/// The descriptors of one page, and the path of the next.
async fn list(cluster: &Cluster, server: usize, path: &str) -> (Vec<Value>, Option<String>) {
    let answer = cluster.send(server, get(path)).await;
    assert_eq!(answer.status, 200, "{answer:?}");
    assert_eq!(answer.headers["content-type"], INDEX);
    let is_filtered = answer.headers.contains_key("oci-filters-applied");
    assert_eq!(is_filtered, path.contains("artifactType="));
    let index: Value = serde_json::from_str(&answer.text()).unwrap();
    let next = answer.headers.get("link").map(|link| {
        let link = link.to_str().unwrap();
        link[1..]
            .strip_suffix(">; rel=\"next\"")
            .unwrap()
            .to_owned()
    });
    (index["manifests"].as_array().unwrap().clone(), next)
}

#[tokio::test]
async fn referrers_are_described_filtered_and_deleted() {
    let (cluster, image, path) = start(1, Limits::default()).await;
    let subject = json!({"mediaType": MANIFEST, "digest": image, "size": 1});
    let mut untyped = manifest(b"app");
    untyped["subject"] = subject.clone();
    untyped["annotations"] = json!({"key": "value"});
    cluster.send(0, put_manifest("app", "a", &untyped)).await;
    let index = json!({"schemaVersion": 2, "manifests": [], "subject": subject}).to_string();
    let put = Request::put("/v2/app/manifests/b").body(index.clone().into());
    cluster.send(0, put.unwrap()).await;
    let sbom = attach(cluster.router(0), "app", image, "sbom").await;
    attach(cluster.router(0), "app", sbom, "signature").await;
    attach(cluster.router(0), "other", image, "signature").await;

    let (all, next) = list(&cluster, 0, &path).await;
    assert_eq!((all.len(), next), (3, None));
    let untyped = untyped.to_string();
    for expected in [
        json!({"mediaType": MANIFEST, "digest": Digest::of(untyped.as_bytes()), "size": untyped.len(),
            "artifactType": "application/vnd.wasm.config.v0+json", "annotations": {"key": "value"}}),
        json!({"mediaType": INDEX, "digest": Digest::of(index.as_bytes()), "size": index.len()}),
    ] {
        assert!(all.contains(&expected), "{expected} in {all:?}");
    }
    let filtered = |plus| format!("{path}?artifactType=application/sbom{plus}json");
    for plus in ["%2B", "+"] {
        let (sboms, _) = list(&cluster, 0, &filtered(plus)).await;
        assert_eq!((sboms.len(), &sboms[0]["digest"]), (1, &json!(sbom)));
    }
    let request = delete(format!("/v2/app/manifests/{sbom}"));
    assert_eq!(cluster.send(0, request).await.status, 202);
    for empty in [filtered("+"), path.replace("app", "none")] {
        assert!(list(&cluster, 0, &empty).await.0.is_empty(), "{empty}");
    }
    let invalid = cluster.send(0, get("/v2/app/referrers/sha256:1")).await;
    assert_eq!(invalid.status, 400);
}

#[tokio::test]
async fn a_long_list_has_pages_that_keep_the_filter() {
    let limits = Limits {
        manifest_bytes_max: 700,
        ..Limits::default()
    };
    let (cluster, image, path) = start(1, limits).await;
    for number in 0..12 {
        let mut referrer = manifest(b"app");
        referrer["subject"] = json!({"digest": image, "size": number});
        referrer["artifactType"] = json!(format!("a/{}+json", number % 2));
        let request = put_manifest("app", &format!("r{number}"), &referrer);
        assert_eq!(cluster.send(0, request).await.status, 201);
    }
    let (mut next, mut pages) = (Some(format!("{path}?artifactType=a/1%2Bjson")), Vec::new());
    while let Some(path) = next {
        let page;
        (page, next) = list(&cluster, 0, &path).await;
        pages.push(page);
        assert!(pages.len() <= 6, "{pages:?}");
    }
    let all = pages.concat();
    assert!(pages.len() > 1 && all.len() == 6, "{pages:?}");
    assert!(all.iter().all(|one| one["artifactType"] == "a/1+json"));
    assert!(all.is_sorted_by(|a, b| a["digest"].as_str() < b["digest"].as_str()));
}

#[tokio::test]
async fn referrers_are_replicated_and_exported_and_never_listed_in_part() {
    let (mut cluster, image, path) = start(3, Limits::default()).await;
    cluster.kill(2);
    let sbom = attach(cluster.router(0), "app", image, "sbom").await;
    cluster.set_net(|_, _, _| Some(Fault::Refuse));
    cluster.revive(2).await;
    let answer = cluster.send(2, get(&path)).await;
    assert_eq!(answer.status, 503, "{answer:?}");

    cluster.set_net(|_, _, _| None);
    let blobs = [sbom, Digest::of(b"sbom")];
    let everywhere = || blobs.iter().all(|blob| cluster.copies(blob) == 3);
    until("every server has the referrer", everywhere).await;
    assert_eq!(list(&cluster, 2, &path).await.0[0]["digest"], json!(sbom));
    let registry = cluster.servers[2].registry.as_ref().unwrap();
    let exported = registry.retain_referenced().await.unwrap();
    assert!(blobs.iter().all(|blob| exported.contains(blob)));
}
