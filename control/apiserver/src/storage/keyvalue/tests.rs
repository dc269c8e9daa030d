//! Tests with two servers that share one store.

use euston_api::keyvalue::{Get, Increment, Pair, Set, Swap};
use euston_model::buckets::total;
use futures::future::join_all;
use raft_store::Config;

use super::*;

const GUARD: &str = "/namespace";
const LIMITS: Limits = Limits {
    keys: 100,
    bytes: 1_000,
};

async fn servers(dir: &std::path::Path) -> (Store, [KeyValue; 2]) {
    let store = Store::open(Config::new("s1", dir)).await.unwrap();
    store.txn(Txn::put(GUARD, "")).await.unwrap();
    let both = [KeyValue::new(store.clone()), KeyValue::new(store.clone())];
    (store, both)
}

async fn call(server: &KeyValue, bucket: &str, verb: Verb) -> Result<CallResponse> {
    match verb {
        Verb::Get(get) => server.reader().get("a", bucket, get).await,
        Verb::List(list) => server.reader().list("a", bucket, list).await,
        verb => {
            let write = server.write("a", bucket, verb, LIMITS, GUARD.to_owned());
            write.result().await
        }
    }
}

fn increment(key: &str) -> Verb {
    Verb::Increment(Increment {
        key: key.to_owned(),
        delta: 1,
    })
}

fn set(key: String, bytes: usize) -> Verb {
    let value = vec![0; bytes].into();
    let pairs = vec![Pair { key, value }];
    Verb::Set(Set { pairs })
}

async fn value(server: &KeyValue, key: &str) -> Found {
    let get = Get {
        keys: vec![key.to_owned()],
        without_values: false,
    };
    let mut answer = call(server, "b", Verb::Get(get)).await.unwrap();
    answer.found.pop().unwrap()
}

/// Adds one by compare-and-swap, however often that takes.
async fn swap_in_one_more(server: &KeyValue, key: &str) {
    let mut found = value(server, key).await;
    loop {
        let text = std::str::from_utf8(&found.value).unwrap();
        let number: u32 = text.parse().unwrap_or(0);
        let swap = Swap {
            key: key.to_owned(),
            version: found.version,
            value: (number + 1).to_string().into(),
        };
        let mut answer = call(server, "b", Verb::Swap(swap)).await.unwrap();
        if !answer.moved {
            return;
        }
        found = answer.found.pop().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_update_is_lost_between_servers() {
    let dir = tempfile::tempdir().unwrap();
    let (store, both) = servers(dir.path()).await;
    let writers = (0..40).map(|i| {
        let server = &both[i % 2];
        async move {
            let sum = call(server, "b", increment("added")).await.unwrap();
            swap_in_one_more(server, "swapped").await;
            sum.number
        }
    });
    let mut sums = join_all(writers).await;
    sums.sort_unstable();
    assert!(sums.into_iter().eq(1..=40), "each sum is somebody's");
    for (server, key) in [(&both[0], "added"), (&both[1], "swapped")] {
        assert_eq!(value(server, key).await.value, "40", "{key}");
    }
    let ledgers = both[0].ledgers(None).await.unwrap();
    let all = total(&ledgers[0].1);
    assert_eq!((ledgers.len(), all.keys, all.bytes), (1, 2, 5 + 7 + 2 * 2));
    // A lane ends when its queue is empty.
    let idle = async {
        while both.iter().any(|server| !server.lanes.lock().is_empty()) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), idle)
        .await
        .unwrap();
    store.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quota_is_full_to_the_byte_and_never_more() {
    let dir = tempfile::tempdir().unwrap();
    let (store, both) = servers(dir.path()).await;
    // 30 times 51 bytes, of which 1,000 take 19.
    let writers = (10..40).map(|i| {
        let (server, bucket) = (&both[i % 2], ["b", "c"][i / 2 % 2]);
        call(server, bucket, set(format!("k{i}"), 48))
    });
    let results = join_all(writers).await;
    let done = results.iter().filter(|result| result.is_ok()).count();
    assert_eq!(done, 19);
    for refused in results.into_iter().filter_map(std::result::Result::err) {
        assert_eq!(refused.code, 403);
        assert!(refused.message.contains("hold 969 bytes"), "{refused}");
    }
    // What is deleted makes room at once.
    for bucket in ["b", "c"] {
        both[0].empty("a", bucket, GUARD).await.unwrap();
    }
    assert!(both[1].ledgers(None).await.unwrap().is_empty());
    call(&both[1], "b", set("k".to_owned(), 999)).await.unwrap();
    // Without the namespace nothing is written.
    store.txn(Txn::delete(KeyRange::key(GUARD))).await.unwrap();
    let refused = call(&both[0], "b", increment("n")).await.unwrap_err();
    assert_eq!(refused.code, 404);
    store.shutdown().await;
}

#[tokio::test]
async fn keys_come_in_pages() {
    let dir = tempfile::tempdir().unwrap();
    let (store, [server, _]) = servers(dir.path()).await;
    for key in ["a", "a/1", "a/2", "a/3", "b"] {
        call(&server, "b", increment(key)).await.unwrap();
    }
    call(&server, "bb", increment("other")).await.unwrap();
    let check = async |prefix: &str, after: Option<&str>, limit, expect: &[&str], more| {
        let list = List {
            after: after.map(str::to_owned),
            prefix: prefix.to_owned(),
            limit,
        };
        let page = call(&server, "b", Verb::List(list)).await.unwrap();
        let expect: Vec<String> = expect.iter().map(|&key| key.to_owned()).collect();
        assert_eq!((page.keys, page.more), (expect, more));
    };
    check("", None, 0, &["a", "a/1", "a/2", "a/3", "b"], false).await;
    check("", Some("a/1"), 2, &["a/2", "a/3"], true).await;
    check("a/", None, 2, &["a/1", "a/2"], true).await;
    check("a/", Some("a/2"), 2, &["a/3"], false).await;
    check("a/", Some("A"), 9, &["a/1", "a/2", "a/3"], false).await;
    check("c", None, 0, &[], false).await;
    store.shutdown().await;
}

/// A server whose clock stands at `NOW` milliseconds.
fn at<const NOW: Millis>(store: &Store) -> KeyValue {
    KeyValue {
        clock: || NOW,
        ..KeyValue::new(store.clone())
    }
}

async fn keys(server: &KeyValue, limit: u32) -> (String, bool) {
    let list = List {
        limit,
        ..List::default()
    };
    let page = call(server, "b", Verb::List(list)).await.unwrap();
    (page.keys.join(" "), page.more)
}

async fn usage(server: &KeyValue) -> (u64, u64) {
    let all = total(&server.ledgers(Some("a")).await.unwrap()[0].1);
    (all.keys, all.bytes)
}

#[tokio::test]
async fn an_expired_entry_is_absent_for_every_call() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = servers(dir.path()).await;
    let (start, before, after) = (at::<0>(&store), at::<9_999>(&store), at::<10_000>(&store));
    call(&start, "b", increment("older")).await.unwrap();
    start.set_ttl("a", "b", 10, GUARD).await.unwrap();
    for key in ["a", "b", "c", "renewed"] {
        call(&start, "b", increment(key)).await.unwrap();
    }
    call(&before, "b", increment("renewed")).await.unwrap();
    let last = value(&before, "b").await;
    assert_eq!(last.value, "1");

    assert_eq!(value(&after, "b").await, Found::default());
    assert_eq!(keys(&after, 1).await, ("older".to_owned(), true));
    assert_eq!(keys(&after, 2).await, ("older renewed".to_owned(), false));
    assert_eq!(call(&after, "b", increment("a")).await.unwrap().number, 1);
    for (key, version, moved) in [("b", last.version, true), ("c", 0, false)] {
        let swap = Swap {
            key: key.to_owned(),
            version,
            value: "x".into(),
        };
        let answer = call(&after, "b", Verb::Swap(swap)).await.unwrap();
        assert_eq!(answer.moved, moved, "{key}");
    }
    assert_eq!(keys(&after, 0).await.0, "a c older renewed");
    assert_eq!(usage(&after).await, (4, 2 + 2 + 6 + 8));

    // Without a time to live, a write removes the entry's deadline.
    after.set_ttl("a", "b", 0, GUARD).await.unwrap();
    call(&after, "b", increment("a")).await.unwrap();
    assert_eq!(keys(&at::<99_000>(&store), 0).await.0, "a older");
    store.shutdown().await;
}

#[tokio::test]
async fn expired_entries_and_deleted_buckets_leave_nothing_in_the_store() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = servers(dir.path()).await;
    let (start, later) = (at::<0>(&store), at::<1_000>(&store));
    start.set_ttl("a", "b", 1, GUARD).await.unwrap();
    assert_eq!(usage(&start).await, (0, 0), "the empty bucket is listed");
    // The largest transactions: full batches of the longest keys.
    let writes = (0..2 * BATCH_KEYS_MAX + 1).map(|i| {
        let (keys, bytes) = (u64::MAX, u64::MAX);
        let verb = set(format!("{i:/>1024}"), 2_800);
        start.write("a", "b", verb, Limits { keys, bytes }, GUARD.to_owned())
    });
    for write in writes.collect::<Vec<_>>() {
        write.result().await.unwrap();
    }
    let guard = |_: &str| GUARD.to_owned();
    start.remove_expired(guard).await.unwrap();
    let refused = call(&later, "b", increment("n")).await.unwrap_err();
    assert_eq!(refused.code, 403);
    later.remove_expired(guard).await.unwrap();
    call(&later, "b", increment("n")).await.unwrap();
    assert_eq!(usage(&later).await, (1, 2));

    at::<9_000>(&store).empty("a", "b", GUARD).await.unwrap();
    let left = store.range(RangeRequest::new(KeyRange::prefix("/euston/keyvalue/")));
    assert_eq!(left.await.unwrap().kvs, []);
    store.shutdown().await;
}
