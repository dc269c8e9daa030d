//! Locks and elections that the server holds for its clients.

use bytes::Bytes;
use raft_store::KeyRange;
use raft_store_etcd::v3electionpb::{
    CampaignRequest, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest, ResignRequest,
};
use raft_store_etcd::v3lockpb::{LockRequest, UnlockRequest};

use super::*;

async fn lease(client: &mut Client) -> i64 {
    let grant = LeaseGrantRequest { ttl: 600, id: 0 };
    client
        .lease
        .lease_grant(grant)
        .await
        .unwrap()
        .into_inner()
        .id
}

fn lock(name: &str, lease: i64) -> LockRequest {
    let name = Bytes::copy_from_slice(name.as_bytes());
    LockRequest { name, lease }
}

async fn keys_under(server: &Server, prefix: &str, count: usize) {
    until("the line is as long as it should be", async || {
        let keys = raft_store::RangeRequest::new(KeyRange::prefix(prefix.to_owned()));
        let found = server.store.range(keys).await.unwrap().count;
        (found == count).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_is_held_by_one_at_a_time_in_the_order_in_which_they_came() {
    let server = Server::start().await;
    let mut client = server.client().await;
    let mut leases = Vec::new();
    for _ in 0..4 {
        leases.push(lease(&mut client).await);
    }
    let first = client.lock.lock(lock("l", leases[0])).await.unwrap();
    let first = first.into_inner().key;
    assert_eq!(first, format!("l/{:x}", leases[0]), "as etcd names it");
    // The holder gets the lock again.
    let again = client.lock.lock(lock("l", leases[0])).await.unwrap();
    assert_eq!(again.into_inner().key, first);
    let mut waiting = Vec::new();
    for (at, lease) in leases[1..].iter().enumerate() {
        let (mut client, lease) = (client.clone(), *lease);
        waiting.push(tokio::spawn(async move {
            client.lock.lock(lock("l", lease)).await
        }));
        keys_under(&server, "l/", at + 2).await;
    }
    // A waiter cancels its call, while its connection stays open.
    waiting.remove(0).abort();
    keys_under(&server, "l/", 3).await;
    // Another's lease ends.
    server.store.lease_revoke(leases[2]).await.unwrap();
    client
        .lock
        .unlock(UnlockRequest { key: first })
        .await
        .unwrap();
    let lost = soon("a lock without a lease", waiting.remove(0)).await;
    says(
        lost.unwrap(),
        Code::NotFound,
        "etcdserver: requested lease not found",
    );
    let last = soon("the next one's lock", waiting.remove(0))
        .await
        .unwrap();
    assert_eq!(last.unwrap().into_inner().key, format!("l/{:x}", leases[3]));
    let none = client.lock.unlock(UnlockRequest::default()).await;
    says(
        none,
        Code::InvalidArgument,
        "etcdserver: key is not provided",
    );
    let unleased = client.lock.lock(lock("other", 0)).await.unwrap();
    assert!(unleased.into_inner().key.starts_with(b"other/"));
}

#[tokio::test(flavor = "multi_thread")]
async fn who_is_elected_is_seen_by_all_until_it_resigns() {
    let server = Server::start().await;
    let mut client = server.client().await;
    let ask = || LeaderRequest { name: "e".into() };
    let shown = |answer: LeaderResponse| answer.kv.unwrap().value;
    says(
        client.election.leader(ask()).await,
        Code::Unknown,
        "election: no leader",
    );
    let observed = client.election.observe(ask()).await.unwrap();
    let mut observed = observed.into_inner();
    let campaign = |lease: i64, value: &'static str| CampaignRequest {
        name: "e".into(),
        lease,
        value: value.into(),
    };
    let (one, two) = (lease(&mut client).await, lease(&mut client).await);
    let elected = client.election.campaign(campaign(one, "one")).await;
    let leader: LeaderKey = elected.unwrap().into_inner().leader.unwrap();
    assert_eq!((&leader.name[..], leader.lease), (&b"e"[..], one));
    let mut next = async || soon("news", observed.message()).await.unwrap().unwrap();
    assert_eq!(shown(next().await), "one");

    let mut other = client.clone();
    let second = tokio::spawn(async move { other.election.campaign(campaign(two, "two")).await });
    keys_under(&server, "e/", 2).await;
    let proclaim = |leader: &LeaderKey| ProclaimRequest {
        leader: Some(leader.clone()),
        value: "more".into(),
    };
    client.election.proclaim(proclaim(&leader)).await.unwrap();
    assert_eq!(shown(next().await), "more");
    let answer = client.election.leader(ask()).await.unwrap().into_inner();
    assert_eq!(shown(answer), "more");

    let resign = || ResignRequest {
        leader: Some(leader.clone()),
    };
    client.election.resign(resign()).await.unwrap();
    soon("the second's turn", second).await.unwrap().unwrap();
    assert_eq!(shown(next().await), "two");
    client.election.resign(resign()).await.unwrap();
    says(
        client.election.proclaim(proclaim(&leader)).await,
        Code::Unknown,
        "election: not leader",
    );
    says(
        client.election.resign(ResignRequest::default()).await,
        Code::Unknown,
        r#""leader" field must be provided"#,
    );
}
