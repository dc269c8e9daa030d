//! The storages of `wasi:blobstore` behave alike: a directory, and the data log.

use std::io::ErrorKind;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use euston_data::log::{CHUNK_BYTES, NAMES_MAX};
use euston_data::{Error, Kind, Name};
use euston_data_log::{Catalog, Limits, Service};
use euston_runtime::ReplicatedBlobs;
use euston_sandbox::{BlobName, BlobStorage, Blobstore};
use futures::TryStreamExt;
use futures::future::try_join_all;
use raft_store::{Config, Store};
use tokio::io::AsyncReadExt;

/// Allows every call, and this many bytes.
struct Quota(u64);

#[async_trait]
impl Catalog for Quota {
    async fn authorize(&self, _: &str, _: &Name) -> Result<(), Error> {
        Ok(())
    }

    async fn admit(&self, _: &Name, _: Kind) -> Result<(), Error> {
        Ok(())
    }

    async fn limits(&self, _: &Name) -> Result<Limits, Error> {
        Ok(Limits {
            database_bytes: u64::MAX,
            namespace_bytes: self.0,
        })
    }

    async fn outdated_nodes(&self) -> Result<Vec<String>, Error> {
        Ok(Vec::new())
    }
}

async fn with_log(quota: u64, test: impl AsyncFnOnce(&dyn BlobStorage)) {
    let dir = tempfile::tempdir().unwrap();
    let config = Config {
        files: true,
        ..Config::new("s1", dir.path())
    };
    let store = Store::open(config).await.unwrap();
    let log = Service::alone(store.clone(), Arc::new(Quota(quota))).for_node("node");
    let name = Name::new("default", "app.wasi.blobstore").unwrap();
    test(&ReplicatedBlobs::new(log, name)).await;
    store.shutdown().await;
}

fn name(path: &str) -> BlobName {
    let (container, object) = path.split_once('/').unwrap();
    BlobName {
        container: container.to_owned(),
        object: object.to_owned(),
    }
}

/// Stores `content`, in writes that do not end where chunks do.
async fn put(store: &dyn BlobStorage, paths: &[&str], content: &[u8]) -> std::io::Result<()> {
    let mut upload = store.upload().await?;
    for part in content.chunks(60_001) {
        upload.write(Bytes::copy_from_slice(part)).await?;
    }
    let copies = paths[1..].iter().map(|path| name(path)).collect();
    upload.finish(name(paths[0]), copies).await
}

async fn get(store: &dyn BlobStorage, path: &str, range: Range<u64>) -> Vec<u8> {
    let mut content = store.read(name(path), range).await.unwrap();
    let mut bytes = Vec::new();
    content.bytes.read_to_end(&mut bytes).await.unwrap();
    assert_eq!(content.size, bytes.len() as u64);
    bytes
}

async fn list(store: &dyn BlobStorage, container: &str) -> Vec<String> {
    let names = store.list(container.to_owned()).await.unwrap();
    let mut names: Vec<String> = names.try_collect().await.unwrap();
    names.sort();
    names
}

async fn objects_keep_their_content(store: &dyn BlobStorage) {
    let large: Vec<u8> = (0..2 * CHUNK_BYTES + 7).map(|i| (i % 251) as u8).collect();
    for _ in 0..2 {
        store.create_container("a".to_owned()).await.unwrap();
    }
    for size in [0, 1, CHUNK_BYTES, CHUNK_BYTES + 1, large.len()] {
        put(store, &["a/one", "a/../two"], &large[..size])
            .await
            .unwrap();
        assert_eq!(store.info(name("a/one")).await.unwrap().size, size as u64);
        assert!(
            get(store, "a/../two", 0..u64::MAX).await == large[..size],
            "{size}"
        );
    }
    let end = CHUNK_BYTES + 9;
    assert!(get(store, "a/one", 5..end as u64).await == large[5..end]);
    assert!(get(store, "a/one", u64::MAX - 1..u64::MAX).await.is_empty());

    store.copy(name("a/one"), name("a/copy")).await.unwrap();
    store.rename(name("a/copy"), name("a/copy")).await.unwrap();
    store
        .rename(name("a/copy"), name("a/../two"))
        .await
        .unwrap();
    let mut abandoned = store.upload().await.unwrap();
    abandoned.write(large.clone().into()).await.unwrap();
    drop(abandoned);
    assert_eq!(list(store, "a").await, ["../two", "one"]);

    // A reader keeps the version that it opened.
    let mut reader = store.read(name("a/../two"), 0..u64::MAX).await.unwrap();
    put(store, &["a/../two"], b"new").await.unwrap();
    let mut former = Vec::new();
    reader.bytes.read_to_end(&mut former).await.unwrap();
    assert!(former == large);
    assert_eq!(get(store, "a/../two", 0..9).await, b"new");
}

async fn missing_things_are_not_found(store: &dyn BlobStorage) {
    let none = || "none".to_owned();
    let results = [
        store.container_created_at(none()).await.err(),
        store.list(none()).await.err(),
        store.clear(none()).await.err(),
        store.delete(none(), vec![none()]).await.err(),
        put(store, &["none/x"], b"x").await.err(),
        store.info(name("a/none")).await.err(),
        store.read(name("a/none"), 0..1).await.err(),
        store.copy(name("a/none"), name("a/x")).await.err(),
        store.rename(name("a/none"), name("a/x")).await.err(),
        store.rename(name("a/one"), name("none/x")).await.err(),
    ];
    let kinds = results.map(|error| error.map(|error| error.kind()));
    assert_eq!(kinds, [Some(ErrorKind::NotFound); 10]);
    store.delete_container(none()).await.unwrap();
    store.delete("a".to_owned(), vec![none()]).await.unwrap();
    assert_eq!(list(store, "a").await, ["../two", "one"]);
}

async fn containers_exceed_a_page(store: &dyn BlobStorage) {
    let many = || "many".to_owned();
    store.create_container(many()).await.unwrap();
    let names: Vec<_> = (0..NAMES_MAX + 2).map(|i| format!("{i:03}")).collect();
    let fill = async || {
        for names in names.chunks(32) {
            let puts = names
                .iter()
                .map(|name| async move { put(store, &[&format!("many/{name}")], b"x").await });
            try_join_all(puts).await.unwrap();
        }
    };
    fill().await;
    assert_eq!(list(store, "many").await, names);
    store.delete(many(), names[1..].to_vec()).await.unwrap();
    assert_eq!(list(store, "many").await, ["000"]);
    fill().await;
    store.clear(many()).await.unwrap();
    assert!(list(store, "many").await.is_empty());
    store.delete_container("a".to_owned()).await.unwrap();
    assert!(store.info(name("a/one")).await.is_err());
}

async fn all_cases(store: &dyn BlobStorage) {
    objects_keep_their_content(store).await;
    missing_things_are_not_found(store).await;
    containers_exceed_a_page(store).await;
}

#[tokio::test]
async fn a_directory_stores_blobs() {
    let dir = tempfile::tempdir().unwrap();
    all_cases(Blobstore::new(dir.path().into(), "", false).storage()).await;
}

#[tokio::test]
async fn the_data_log_stores_blobs() {
    with_log(u64::MAX, all_cases).await;
}

#[tokio::test]
async fn an_object_beyond_the_quota_leaves_the_former_one() {
    with_log(CHUNK_BYTES as u64, async |store| {
        store.create_container("a".to_owned()).await.unwrap();
        put(store, &["a/one"], b"former").await.unwrap();
        let refused = put(store, &["a/one"], &vec![0; 2 * CHUNK_BYTES])
            .await
            .unwrap_err();
        let cause = refused.get_ref().and_then(|error| error.downcast_ref());
        assert!(matches!(cause, Some(Error::Full(_))), "{refused}");
        assert_eq!(get(store, "a/one", 0..9).await, b"former");
    })
    .await;
}
