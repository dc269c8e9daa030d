//! Redis commands and subscriptions.

use crate::common::{ANY, assert_fails, pod, reused};
use euston_databases::Error;
use euston_databases::redis::Connection;
use euston_databases::redis::Reply::{self, *};
use std::time::Duration;
use test_support::databases::{PASSWORD, Server};

async fn send(db: &Connection, line: &str) -> Result<Reply, Error> {
    db.command(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>())
        .await
}

#[tokio::test]
async fn connection_state_never_reaches_the_next_user() {
    let Some(server) = Server::redis() else {
        return;
    };
    let ((pools, pod), url) = (pod(""), server.url("db", server.port) + "/2");
    let open = async || pools.redis(&url, ANY, pod.clone()).await.unwrap();
    let db = open().await;
    for line in ["MULTI", "SET key a\r\nb", "EXEC"] {
        send(&db, line).await.unwrap();
    }
    assert_fails(send(&db, "SADD key 1").await, "WRONGTYPE");
    drop(db);
    let admin = reused(&pod, &open).await;
    let value = Ok(Array(vec![Bytes(b"a\r\nb".into()), Nil]));
    for line in ["multi", "SELECT 0", "SUBSCRIBE a", "RESET", "QUIT"] {
        send(&open().await, line).await.unwrap();
        tokio::task::yield_now().await;
        assert_eq!(
            send(&open().await, "MGET key other").await,
            value,
            "after {line}"
        );
    }
    assert_ne!(
        send(&admin, "CLIENT KILL TYPE normal").await.unwrap(),
        Int(0)
    );
    assert_eq!(send(&open().await, "MGET key other").await, value);
}

#[tokio::test]
async fn replies_are_bounded() {
    let Some(server) = Server::redis() else {
        return;
    };
    let (pools, pod) = pod("");
    for (script, expected) in [
        ("return string.rep('x', 9000000)", "pod's limit"),
        (
            "local t = {} for i = 1, 300000 do t[i] = 1 end return t",
            "pod's limit",
        ),
        (
            "local t = {} for i = 1, 500 do t = {t} end return t",
            "recursion depth",
        ),
    ] {
        let db = pools
            .redis(&server.url("db", server.port), ANY, pod.clone())
            .await
            .unwrap();
        assert_fails(
            db.command(&[b"EVAL", script.as_bytes(), b"0"]).await,
            expected,
        );
        assert_fails(send(&db, "PING").await, "was closed");
    }
    pod.releases_all_memory().await;
}

#[tokio::test]
async fn a_subscription_delivers_in_order_and_detects_a_stalled_server() {
    let Some(server) = Server::redis() else {
        return;
    };
    let ((pools, limits), url) = (pod(&server.ca_pem), server.tls_url("db", server.tls_port));
    let channels = ["a", "b"].map(String::from);
    assert_fails(pod("").0.subscribe(&url, &channels).await, "UnknownIssuer");
    assert_fails(
        pools
            .subscribe(&url.replace(PASSWORD, "wrong"), &channels)
            .await,
        "WRONGPASS",
    );
    let mut subscription = pools.subscribe(&url, &channels).await.unwrap();
    let db = pools.redis(&url, ANY, limits).await.unwrap();
    for (channel, payload) in [
        ("b", "1".repeat(100_000)),
        ("a", "2".into()),
        ("a", "3".into()),
    ] {
        // Long enough for one ping, which must not appear as a message.
        tokio::time::pause();
        assert!(
            tokio::time::timeout(Duration::from_secs(16), subscription.next())
                .await
                .is_err()
        );
        tokio::time::resume();
        assert_eq!(
            send(&db, &format!("PUBLISH {channel} {payload}")).await,
            Ok(Int(1))
        );
        let message = tokio::time::timeout(Duration::from_secs(30), subscription.next())
            .await
            .unwrap()
            .unwrap();
        assert_eq!(
            (&*message.channel, message.payload),
            (channel, payload.into())
        );
    }
    send(&db, "CLIENT PAUSE 100000").await.unwrap();
    tokio::time::pause();
    assert_fails(subscription.next().await, "does not respond");
}
