//! Measures a full member's memory, and its restart time after a kill.

use std::path::Path;
use std::time::Instant;

use raft_store_etcd::etcdserverpb::{PutRequest, RangeRequest};
use tokio::task::JoinSet;

use crate::Result;
use crate::common::{Client, until};
use crate::group::{Group, Kind};

const VALUE_BYTES: usize = 1024;
const CONNECTIONS: u64 = 4;
const WRITERS: u64 = 256;

/// Fills one member with keys of 1 KiB, a put each, and kills it.
pub async fn run(keys: u64, dir: &Path) -> Result<()> {
    let mut group = Group::start(Kind::Store, dir, 92, 1);
    until("the member serves", async || count(&group).await).await;
    let start = Instant::now();
    put(&group, keys).await?;
    println!(
        "{keys} keys, each put synced, in {:.1} s",
        start.elapsed().as_secs_f64()
    );
    memory("with them", &group);
    group.kill(0);
    let start = Instant::now();
    group.restart(0);
    let found = until("the member is back", async || count(&group).await).await;
    println!(
        "killed, and back with {found} of them in {:.1} s",
        start.elapsed().as_secs_f64()
    );
    memory("then", &group);
    Ok(())
}

async fn put(group: &Group, keys: u64) -> Result<()> {
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS {
        connections.push(Client::connect(group.address(0)).await?.kv);
    }
    let mut tasks = JoinSet::new();
    for (writer, kv) in (0..WRITERS).zip(connections.iter().cycle()) {
        let mut kv = kv.clone();
        tasks.spawn(async move {
            for key in (writer..keys).step_by(WRITERS as usize) {
                // Not compressible, as a stored value may be.
                let mut value = vec![0; VALUE_BYTES];
                rand::fill(&mut value[..]);
                let put = PutRequest {
                    key: format!("/fill/{key:09}").into(),
                    value: value.into(),
                    ..PutRequest::default()
                };
                kv.put(put).await?;
            }
            Result::Ok(())
        });
    }
    while let Some(done) = tasks.join_next().await {
        done??;
    }
    Ok(())
}

/// The number of keys; `None` until the member responds.
async fn count(group: &Group) -> Option<i64> {
    let mut client = Client::connect(group.address(0)).await.ok()?;
    let all = RangeRequest {
        key: "/fill/".into(),
        range_end: "/fill0".into(),
        count_only: true,
        ..RangeRequest::default()
    };
    let found = client.kv.range(all).await.ok()?;
    Some(found.into_inner().count)
}

fn memory(when: &str, group: &Group) {
    let [now, most] = ["VmRSS", "VmHWM"].map(|field| group.memory_mib(field));
    println!("MiB resident, {when}: {now:.0}, at most {most:.0}");
}
