//! Addresses that are rejected before any connection is opened.

use crate::common::{assert_fails, pod};

#[tokio::test]
async fn invalid_and_denied_addresses_open_no_connection() {
    let (pools, pod) = pod("");
    let allow = |_: &str, host: &str, _| host == "db";
    for (address, expected) in [
        ("host=/nonexistent user=a", "Unix sockets"),
        ("postgres://a@%2Fnonexistent/d", "Unix sockets"),
        ("host=db user=a sslrootcert=/nonexistent", "sslrootcert"),
        ("host=db", "user is missing"),
        ("user=a", "host is missing"),
        ("host=db port=1,2 user=a", "numbers of entries"),
        (
            "host=db,other user=a password=hidden",
            "Denied(\"postgres://other:5432",
        ),
        (
            "host=db hostaddr=::1 port=7 user=a",
            "Denied(\"postgres://[::1]:7",
        ),
    ] {
        assert_fails(
            pools.postgres(address, None, &allow, pod.clone()).await,
            expected,
        );
    }
    for (address, expected) in [
        ("mysql://a@db/d?socket=/nonexistent", "socket"),
        ("mysql://a@db/d?verify_ca=false", "verify_ca"),
        ("mysql://a%00b@db/d", "not valid text"),
        ("mysql://db:hidden@other/d", "Denied(\"mysql://other:3306"),
    ] {
        assert_fails(pools.mysql(address, &allow, pod.clone()).await, expected);
    }
    for (address, expected) in [
        ("redis+unix:///nonexistent", "scheme"),
        ("rediss://db#insecure", "fragments"),
        ("redis://db/first", "database number"),
        ("rediss://:hidden@other", "Denied(\"rediss://other:6379"),
        (&"x".repeat(20_000), "longer than"),
    ] {
        assert_fails(pools.redis(address, &allow, pod.clone()).await, expected);
    }
    assert_eq!(*pod.dials.lock(), 0);
    let log = pod.log.lock();
    assert_eq!(log.matches("not permitted").count(), 4);
    assert!(!log.contains("hidden"), "{log}");
}
