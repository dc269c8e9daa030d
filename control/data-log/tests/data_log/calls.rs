//! Limits, import, deletion and blobs on one server.

use bytes::Bytes;
use euston_data::log::*;
use euston_data::{Error, journal};
use futures::future::ok;
use futures::{StreamExt, stream};

use crate::cluster::{Owner, Site, file_count, name};

fn object(container: &str, object: &str) -> ObjectName {
    ObjectName {
        container: container.into(),
        object: object.into(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_stop_growth_and_nothing_else() {
    let site = Site::new(7);
    let server = site.start(1).await.remove(0);
    let mut first = Owner::take(&server, "a", &name("first")).await;
    let mut second = Owner::take(&server, "a", &name("second")).await;
    first.append(&server, &[1; 600]).await.unwrap();
    server.catalog.limits.lock().unwrap().namespace_bytes = 1000;
    second.append(&server, &[2; 400]).await.unwrap();
    let full = second.append(&server, b"x").await;
    assert!(
        matches!(&full, Err(Error::Full(why)) if why.contains("quota")),
        "{full:?}"
    );

    server.catalog.limits.lock().unwrap().database_bytes = 10;
    first.write(&server, (0, &[3; 500]), true).await.unwrap();
    let full = second.append(&server, b"x").await;
    assert!(
        matches!(&full, Err(Error::Full(why)) if why.contains("maxSize")),
        "{full:?}"
    );
    assert_eq!(server.export(&second.name).await, [2; 400]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_commits_and_imports_change_nothing() {
    let (site, name) = (Site::new(8), name("app.default"));
    let server = site.start(1).await.remove(0);
    let mut owner = Owner::take(&server, "a", &name).await;
    owner.append(&server, b"data").await.unwrap();
    let commit = Commit {
        token: owner.ownership.token.clone(),
        base_version: 1,
        size: 4,
        ..Commit::default()
    };
    let truncated = [&journal::header(0, 4)[..], b"ab"].concat();
    let upload = server
        .upload(&name, &commit.token, &truncated)
        .await
        .unwrap();
    let extents = vec![Extent {
        offset: u64::MAX,
        data: "x".into(),
    }];
    for invalid in [
        Commit {
            upload: upload.clone(),
            ..commit.clone()
        },
        Commit {
            upload: "short".into(),
            ..commit.clone()
        },
        Commit {
            extents,
            ..commit.clone()
        },
        Commit {
            base_version: 5,
            ..commit.clone()
        },
        Commit {
            size: u64::MAX,
            ..commit
        },
    ] {
        assert!(
            server
                .call("a", &name, Call::Commit(invalid))
                .await
                .is_err()
        );
    }
    server
        .call("a", &name, Call::AbortUpload(upload))
        .await
        .unwrap();

    let mut file = b"SQLite format 3\0\x02\x00".to_vec();
    file.resize(1024, 9);
    let import = |size, content: &[u8]| {
        let content = stream::iter([Ok(Bytes::copy_from_slice(content))]);
        server.data.import(&name, true, size, content.boxed())
    };
    for (size, content) in [
        (1024, &file[..512]),
        (512, &file),
        (1000, &file[..1000]),
        (512, &[0; 512]),
    ] {
        assert!(matches!(
            import(size, content).await,
            Err(Error::Invalid(_))
        ));
    }
    let content = stream::iter([Ok(file.clone().into())]).boxed();
    let refused = server.data.import(&name, false, 1024, content).await;
    assert!(matches!(refused, Err(Error::Invalid(why)) if why.contains("has content")));
    owner.append(&server, b"!").await.unwrap();
    assert_eq!(server.export(&name).await, b"data!");

    import(1024, &file).await.unwrap();
    assert_eq!(
        owner.append(&server, b"?").await.unwrap_err(),
        Error::Fenced
    );
    assert_eq!(server.export(&name).await, file);
    assert_eq!(file_count(&site.dir(0)), 1);

    // While one caller is paused, another deletes the database, and it is created again.
    let paused = async {
        server.data.delete_if(&name, ok(true)).await?;
        import(1024, &file).await.map(|()| true)
    };
    server.data.delete_if(&name, paused).await.unwrap();
    server.data.delete_if(&name, ok(false)).await.unwrap();
    assert_eq!(server.export(&name).await, file);
    server.data.delete_if(&name, ok(true)).await.unwrap();
    assert_eq!(
        (server.data.list().await.unwrap(), file_count(&site.dir(0))),
        (vec![], 0)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn objects_are_stored_listed_moved_and_deleted() {
    let (site, name) = (Site::new(9), name("app.wasi.blobstore"));
    let server = site.start(1).await.remove(0);
    let call = |call| server.call("a", &name, call);
    let put = |name, data: &str, upload| {
        let data = data.to_owned().into();
        call(Call::PutObject(PutObject { name, data, upload }))
    };
    let missing = put(object("a", "b"), "", Bytes::new()).await;
    assert!(matches!(missing, Err(Error::NotFound(_))));
    // The names of the containers and objects overlap.
    for container in ["a", "ab"] {
        call(Call::CreateContainer(container.into())).await.unwrap();
    }
    let upload = server
        .upload(&name, &Bytes::new(), &vec![5; CHUNK_BYTES + 2])
        .await
        .unwrap();
    for _ in 0..2 {
        put(object("a", "bc"), "", upload.clone()).await.unwrap();
    }
    for number in 0..=NAMES_MAX {
        put(object("ab", &format!("c{number:03}")), "x", Bytes::new())
            .await
            .unwrap();
    }
    let list = |container: &str, after: &str| {
        let (container, after) = (container.into(), after.into());
        call(Call::ListObjects(ListObjects { container, after }))
    };
    assert_eq!(list("a", "").await.unwrap().names, ["bc"]);
    assert!(list("ab", "").await.unwrap().more);
    assert_eq!(list("ab", "c255").await.unwrap().names, ["c256"]);

    let (from, to) = (object("ab", "c000"), object("a", "bc"));
    let replaced = call(Call::StatObject(to.clone()))
        .await
        .unwrap()
        .info
        .unwrap();
    call(Call::MoveObject(MoveObject { from, to }))
        .await
        .unwrap();
    let read = Call::ReadObject(ReadObject {
        content: replaced.content,
        offset: CHUNK_BYTES as u64,
        length: 10,
    });
    assert_eq!(call(read.clone()).await.unwrap().data[..], [5, 5]);
    // Access to another store does not give access to the content.
    let other = crate::cluster::name("other.wasi.blobstore");
    let create = Call::CreateContainer("a".into());
    server.call("a", &other, create).await.unwrap();
    let through_other = server.call("a", &other, read.clone()).await;
    assert!(matches!(through_other, Err(Error::NotFound(_))));
    assert!(matches!(
        server.call("stranger", &name, read).await,
        Err(Error::Forbidden(_))
    ));
    assert_eq!(
        server.data.get(&name).await.unwrap().unwrap().size,
        NAMES_MAX as u64 + 1
    );

    // Two containers and 257 objects, however small.
    server.catalog.limits.lock().unwrap().database_bytes = 260 * 4096;
    put(object("a", "last"), "", Bytes::new()).await.unwrap();
    let full = put(object("a", "more"), "", Bytes::new()).await;
    assert!(matches!(full, Err(Error::Full(_))), "{full:?}");

    server.data.delete_if(&name, ok(true)).await.unwrap();
    // Only the replaced content is left, until it expires.
    assert!(file_count(&site.dir(0)) <= 1);
    assert_eq!(
        call(Call::StatContainer("a".into())).await.unwrap().info,
        None
    );
}
