//! Calls the asynchronous packages of wasmCloud 2 and prints their results.

use std::error::Error;

// The host's files all name their world alike, so each gets a world of its own here.
macro_rules! bindings {
    ($module:ident, $path:literal, $world:literal, $text:literal) => {
        mod $module {
            wit_bindgen::generate!({ path: $path, inline: $text, world: $world, generate_all });
        }
    };
}

bindings!(
    kv,
    "../../node/sandbox/wit/keyvalue-wasmcloud.wit",
    "probe:kv/kv",
    "package probe:kv; world kv { include euston:host/imports; }"
);
bindings!(
    blobs,
    "../../node/sandbox/wit/blobstore-wasmcloud.wit",
    "probe:blobs/blobs",
    "package probe:blobs; world blobs { include euston:host/imports; }"
);
bindings!(
    secrets,
    "../../node/sandbox/wit/secrets.wit",
    "probe:secrets/secrets",
    "package probe:secrets; world secrets { include euston:host/imports; }"
);

struct Probe;

wasip3::cli::command::export!(Probe);

impl wasip3::exports::cli::run::Guest for Probe {
    async fn run() -> Result<(), ()> {
        use secrets::wasmcloud::secrets::{reveal::reveal, store::get};
        for key in ["db-password", "absent"] {
            match get(key.into()).await {
                Ok(secret) => println!("{:?}", reveal(&secret).await),
                Err(error) => println!("{error:?}"),
            }
        }
        use_bucket().await.map_err(|error| eprintln!("{error}"))?;
        use_blobs().await.map_err(|error| eprintln!("{error}"))
    }
}

async fn use_bucket() -> Result<(), Box<dyn Error>> {
    use kv::wasmcloud::keyvalue::{atomics, batch, cas, store, types::SetOptions};
    let bucket = store::open("default".into()).await?;
    let pairs = ["a", "b", "c", "d", "da"].map(|key| (key.to_owned(), vec![1]));
    batch::set_many(&bucket, pairs.into()).await?;
    batch::delete_many(&bucket, vec!["b".into()]).await?;
    println!(
        "{:?}",
        batch::get_many(&bucket, vec!["a".into(), "b".into()]).await?
    );
    println!("{:?}", bucket.list_keys(Some("d".into()), None).await?.keys);
    println!("{}", atomics::increment(&bucket, "n".into(), -2).await?);
    for (key, ttl_ms) in [("a", None), ("b", None), ("e", Some(1))] {
        let options = SetOptions {
            ttl_ms,
            if_not_exists: true,
        };
        println!("{:?}", bucket.set(key.into(), vec![2], Some(options)).await);
    }
    let first = cas::current(&bucket, "a".into())
        .await?
        .map(|entry| entry.version);
    for (require_version, require_value) in [
        (None, None),
        (first.clone(), Some(vec![9])),
        (first.clone(), None),
        (first, None),
        (None, Some(vec![3])),
    ] {
        let options = cas::CasOptions {
            require_version,
            require_value,
        };
        match cas::swap(&bucket, "a".into(), vec![3], options).await {
            Ok(cas::CasResult::Stale(entry)) => println!("stale {:?}", entry.map(|one| one.value)),
            other => println!("{other:?}"),
        }
    }
    Ok(())
}

async fn use_blobs() -> Result<(), Box<dyn Error>> {
    use blobs::wasmcloud::blobstore::{blobstore, types::ObjectId};
    let jar = blobstore::create_container("jar".into()).await?;
    println!(
        "{:?}",
        blobstore::create_container("jar".into()).await.err()
    );
    let content: Vec<u8> = (0..300_000_u32).map(|n| (n % 251) as u8).collect();
    let (mut writer, reader) = blobs::wit_stream::new();
    let copy = content.clone();
    wasip3::wit_bindgen::spawn_local(async move { drop(writer.write_all(copy).await) });
    jar.write_data("a/b".into(), reader).await?;
    let id = |container: &str, object: &str| ObjectId {
        container: container.into(),
        object: object.into(),
    };
    println!(
        "{:?}",
        blobstore::copy_object(id("jar", "a/b"), id("tin", "c")).await
    );
    println!(
        "{:?}",
        blobstore::copy_object(id("jar", "x"), id("jar", "c")).await
    );
    blobstore::move_object(id("jar", "a/b"), id("jar", "c")).await?;
    println!(
        "{:?}",
        jar.get_data("c".into(), 2, 4).await?.collect().await
    );
    let whole = jar.get_data("c".into(), 0, u64::MAX).await?.collect().await;
    println!("intact {}", whole == content);
    println!("{:?}", jar.list_objects().await?.collect().await);
    Ok(())
}
