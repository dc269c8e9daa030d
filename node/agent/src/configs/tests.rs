use super::*;
use kube::client::Body;
use serde_json::json;
use std::sync::atomic::{AtomicUsize, Ordering};

fn online() -> Offline {
    Offline(tokio::sync::watch::channel(false).1)
}

fn key(namespace: &str, number: usize) -> ConfigKey {
    ConfigKey::new(ConfigKind::ConfigMap, namespace, &number.to_string())
}

/// The position of the request that returned the object.
fn position(found: Found) -> usize {
    str::from_utf8(found.unwrap().get("position").unwrap())
        .unwrap()
        .parse()
        .unwrap()
}

/// A server without the stream of changes, whose objects change with every request.
fn released_server() -> Configs {
    let count = Arc::new(AtomicUsize::new(0));
    let server = tower::service_fn(move |request: http::Request<Body>| {
        let position = count.fetch_add(1, Ordering::Relaxed).to_string();
        let (code, body) = match request.uri().path().starts_with("/api/") {
            true => (200, json!({"metadata": {}, "data": {"position": position}})),
            false => (403, json!({"kind": "Status", "code": 403})),
        };
        async move {
            tokio::time::sleep(Duration::from_millis(10)).await;
            http::Response::builder()
                .status(code)
                .body(Body::from(body.to_string().into_bytes()))
        }
    });
    Configs::new(
        kube::Client::new(server, "default"),
        LastKnown::new(None),
        online(),
    )
}

#[tokio::test(start_paused = true)]
async fn a_namespace_with_many_objects_delays_no_other_and_released_servers_are_polled() {
    let configs = released_server();
    let _greedy = Vec::from_iter((0..10_000).map(|number| configs.watch(&key("greedy", number))));
    let quiet = configs.watch(&key("quiet", 0));
    assert!(position(quiet.get().await.unwrap()) < 20);
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert!(position(quiet.get().await.unwrap()) > 1_000);
    drop(quiet);
    assert!(!configs.is_watched(&key("quiet", 0)));
}

#[tokio::test(start_paused = true)]
async fn the_variables_of_one_namespace_leave_fetches_for_the_others() {
    let configs = released_server();
    let get = async |key| configs.get(&key, Instant::now()).await.unwrap();
    let greedy = futures::future::join_all((0..400).map(|number| get(key("greedy", number))));
    let quiet = async {
        tokio::time::sleep(Duration::from_millis(1)).await;
        get(key("quiet", 0)).await
    };
    assert!(position(tokio::join!(greedy, quiet).1) < FETCHES_MAX);
}

#[tokio::test]
async fn one_namespace_leaves_memory_for_the_others() {
    let cache = Arc::new(Cache::new(
        Arc::new(LastKnown::new(None)),
        online(),
        100_000,
    ));
    let data = |bytes| {
        Some(Arc::new(ConfigData::of([(
            "a".to_owned(),
            vec![0; bytes].into(),
        )])))
    };
    let greedy = Vec::from_iter((0..100).map(|number| cache.watch(&key("greedy", number))));
    let loaded = greedy
        .iter()
        .take_while(|one| one.set(data(2_000)).is_ok())
        .count();
    assert!(
        greedy[loaded]
            .get()
            .await
            .unwrap_err()
            .contains("its share")
    );
    assert!(greedy[0].set(data(9_000)).is_err());
    assert_eq!(greedy[0].get().await.unwrap(), data(2_000));
    assert!(cache.watch(&key("quiet", 0)).set(data(9_000)).is_ok());
}
