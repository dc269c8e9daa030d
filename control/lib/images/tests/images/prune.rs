//! Untagged images: listing and pruning them, also during pushes.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use axum::Extension;
use bytes::Bytes;
use euston_images::{
    AutoPruner, Digest, ImageClient, ImageNames, Limits, Listed, Package, Usage, UsageError,
};
use futures::future::BoxFuture;
use http::Request;
use serde_json::json;

use crate::support::{Cluster, MANIFEST, attach, get, manifest, put_manifest};

/// The digests in use, or `None` if they cannot be read.
#[derive(Default)]
struct Workloads {
    used: Mutex<Option<HashSet<Digest>>>,
    /// Runs once, after the digests were read.
    meanwhile: Mutex<Option<BoxFuture<'static, ()>>>,
}

impl Workloads {
    fn set(&self, used: &[&Package]) {
        *self.used.lock().unwrap() = Some(used.iter().map(|one| one.digest()).collect());
    }
}

#[async_trait]
impl Usage for Workloads {
    async fn digests(&self) -> Result<HashSet<Digest>, UsageError> {
        let used = self.used.lock().unwrap().clone();
        let meanwhile = self.meanwhile.lock().unwrap().take();
        if let Some(meanwhile) = meanwhile {
            meanwhile.await;
        }
        used.ok_or_else(|| UsageError("no quorum".to_owned()))
    }

    async fn users(&self, image: &ImageNames) -> Result<Option<String>, UsageError> {
        let used = self.digests().await?;
        let is_used = image.digest.is_some_and(|digest| used.contains(&digest));
        Ok(is_used.then(|| format!("users of {}", image.tags.join(" "))))
    }
}

async fn start() -> (Cluster, Arc<Workloads>, ImageClient) {
    let cluster = Cluster::start(1, Limits::default()).await;
    let workloads = Arc::new(Workloads::default());
    workloads.set(&[]);
    let usage: Arc<dyn Usage> = workloads.clone();
    let router = cluster.router(0).layer(Extension(usage));
    let client = ImageClient::new(kube::Client::new(router, "default"));
    (cluster, workloads, client)
}

fn build(number: u8) -> Package {
    Package::wasm(
        &format!("{number}.wasm"),
        Bytes::from_static(b"\0asm\x01\0\0\0"),
    )
    .unwrap()
}

fn digests(listed: Vec<Listed>) -> HashSet<Digest> {
    listed.iter().map(|image| image.digest).collect()
}

fn of(packages: &[&Package]) -> HashSet<Digest> {
    packages.iter().map(|package| package.digest()).collect()
}

#[tokio::test]
async fn pruning_removes_exactly_the_untagged_images_that_are_unused() {
    let (_cluster, workloads, client) = start().await;
    let [old, used, tagged] = [0, 1, 2].map(build);
    for package in [&old, &used, &tagged] {
        client.push_package("app:v1", package).await.unwrap();
    }
    let listed = client.list_all().await.unwrap();
    let tags: Vec<_> = listed.iter().map(|image| image.tag.as_str()).collect();
    assert_eq!(tags, ["v1", "", ""]);
    assert_eq!(digests(client.list().await.unwrap()), of(&[&tagged]));

    *workloads.used.lock().unwrap() = None;
    let error = client.prune("app", false).await.unwrap_err().to_string();
    assert!(error.contains("no quorum"), "{error}");
    workloads.set(&[&used]);
    for dry_run in [true, false] {
        assert_eq!(
            digests(client.prune("app", dry_run).await.unwrap()),
            of(&[&old])
        );
    }
    assert_eq!(
        digests(client.list_all().await.unwrap()),
        of(&[&used, &tagged])
    );

    workloads.set(&[&tagged]);
    let warnings = client.delete_with_warnings("app:v1").await.unwrap();
    assert!(
        warnings[0].contains("in use by users of v1;"),
        "{warnings:?}"
    );
    client.prune("app", false).await.unwrap();
    assert!(client.repositories().await.unwrap().is_empty());
}

#[tokio::test]
async fn an_image_that_is_deployed_while_the_workloads_are_read_stays() {
    let (_cluster, workloads, client) = start().await;
    let [again, current] = [0, 1].map(build);
    for package in [&again, &current] {
        client.push_package("app:deploy", package).await.unwrap();
    }
    let deploy = {
        let (client, workloads) = (client.clone(), workloads.clone());
        let (again, current) = (again.clone(), current.clone());
        async move {
            client.push_untagged("app:deploy", &again).await.unwrap();
            workloads.set(&[&again]);
            client.push_tag("app:deploy", &again).await.unwrap();
            // The repository is now as it was before.
            client.push_tag("app:deploy", &current).await.unwrap();
        }
    };
    *workloads.meanwhile.lock().unwrap() = Some(Box::pin(deploy));
    assert_eq!(client.prune("app", false).await.unwrap(), []);
}

#[tokio::test]
async fn a_push_by_digest_survives_pruning_and_a_restart_until_its_index_arrives() {
    let (mut cluster, workloads, client) = start().await;
    let part = build(0);
    let index = json!({"schemaVersion": 2, "manifests": [{"mediaType": MANIFEST, "digest": part.digest(), "size": 1}]});
    let put_index = || {
        Request::put("/v2/app/manifests/v1")
            .body(index.to_string().into())
            .unwrap()
    };
    client.push_package("app:v1", &part).await.unwrap();
    client.push_package("app:v1", &build(1)).await.unwrap();
    client.prune("app", false).await.unwrap();
    let refused = cluster.send(0, put_index()).await;
    assert!(
        refused.text().contains("MANIFEST_BLOB_UNKNOWN"),
        "{refused:?}"
    );

    client.push_untagged("app:v1", &part).await.unwrap();
    cluster.revive(0).await;
    let usage: Arc<dyn Usage> = workloads;
    let router = cluster.router(0).layer(Extension(usage));
    let client = ImageClient::new(kube::Client::new(router, "default"));
    assert_eq!(client.prune("app", false).await.unwrap(), []);
    let tags = cluster.send(0, get("/v2/app/tags/list")).await;
    assert!(tags.text().contains(r#"["v1"]"#), "{tags:?}");
    assert_eq!(cluster.send(0, put_index()).await.status, 201);
    assert_eq!(
        digests(client.prune("app", false).await.unwrap()),
        of(&[&build(1)])
    );
    assert_eq!(client.list_all().await.unwrap().len(), 1);
    assert_eq!(client.pull("app:v1").await.unwrap().wasm.len(), 8);

    let reserved = format!("_pushed.1.{}", part.digest().hex());
    let refused = cluster
        .send(0, put_manifest("app", &reserved, &manifest(b"")))
        .await;
    assert!(refused.text().contains("is reserved"), "{refused:?}");
}

#[tokio::test]
async fn only_annotated_images_are_pruned_automatically_and_only_after_the_delay() {
    let (cluster, workloads, client) = start().await;
    let [old, revision, current] = [0, 1, 2].map(|number| build(number).auto_pruned());
    let pushed = build(3);
    for package in [&pushed, &old, &revision, &current] {
        client.push_package("app:deploy", package).await.unwrap();
    }
    workloads.set(&[&revision]);
    let registry = cluster.servers[0].registry.clone().unwrap();
    let mut patient = AutoPruner::new(registry.clone(), Duration::from_secs(3600));
    for _ in 0..2 {
        assert_eq!(patient.round(&*workloads).await.unwrap(), 0);
    }
    let mut pruner = AutoPruner::new(registry, Duration::from_nanos(1));
    assert_eq!(pruner.round(&*workloads).await.unwrap(), 0);
    assert_eq!(pruner.round(&*workloads).await.unwrap(), 1);
    let left = digests(client.list_all().await.unwrap());
    assert_eq!(left, of(&[&pushed, &revision, &current]));
}

#[tokio::test]
async fn referrers_are_pruned_with_their_subject_and_not_before() {
    for automatically in [false, true] {
        let (cluster, workloads, client) = start().await;
        let [old, used, tagged] = [0, 1, 2].map(|number| build(number).auto_pruned());
        let mut families = Vec::new();
        for package in [&old, &used, &tagged] {
            client.push_package("app:v1", package).await.unwrap();
            let sbom = attach(cluster.router(0), "app", package.digest(), "sbom").await;
            let signature = attach(cluster.router(0), "app", sbom, "signature").await;
            families.push([package.digest(), sbom, signature]);
        }
        let listed = digests(client.list_all().await.unwrap());
        assert_eq!(listed, of(&[&old, &used, &tagged]));

        workloads.set(&[&used]);
        if automatically {
            let registry = cluster.servers[0].registry.clone().unwrap();
            let mut pruner = AutoPruner::new(registry, Duration::from_nanos(1));
            assert_eq!(pruner.round(&*workloads).await.unwrap(), 0);
            assert_eq!(pruner.round(&*workloads).await.unwrap(), 3);
        } else {
            let pruned = digests(client.prune("app", false).await.unwrap());
            assert_eq!(pruned, HashSet::from(families[0]));
        }
        for (family, status) in families.iter().zip([404, 200, 200]) {
            for digest in family {
                let request = get(format!("/v2/app/manifests/{digest}"));
                assert_eq!(cluster.send(0, request).await.status, status);
            }
        }
    }
}

#[tokio::test]
async fn a_referrer_survives_pruning_until_its_subject_arrives() {
    let (cluster, _workloads, client) = start().await;
    let image = build(0);
    let signature = attach(cluster.router(0), "app", image.digest(), "signature").await;
    assert_eq!(client.prune("app", false).await.unwrap(), []);
    let listed = digests(client.list_all().await.unwrap());
    assert_eq!(listed, HashSet::from([signature]));
    client.push_package("app:v1", &image).await.unwrap();
    assert_eq!(digests(client.list_all().await.unwrap()), of(&[&image]));
}
