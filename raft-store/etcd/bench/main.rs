//! Benchmarks of the store, as processes on this machine that clients of etcd's API call.
//!
//! ```text
//! tests/fetch-etcd.sh && cargo build --release -p raft-store-etcd --bins
//!
//! bench-store beside-etcd [SECONDS [DATA_DIR]]    this store and etcd 3.4, three members each, in one run
//! bench-store alone       [SECONDS [DATA_DIR]]    the same without etcd
//! bench-store fill        [KEYS [DATA_DIR]]       one member with a million keys: its memory, and how soon it is back
//! ```
//! The program `store` is looked for beside this one. Every write is synced before it is acknowledged; put DATA_DIR on a disk,
//! not into memory. What is there is deleted.

#![allow(clippy::unwrap_used, reason = "a benchmark that cannot go on ends")]

#[path = "../tests/common/mod.rs"]
mod common;
mod fill;
#[path = "../tests/common/group.rs"]
mod group;
mod meter;
mod side;

use std::path::{Path, PathBuf};
use std::time::Duration;

use group::{Group, Kind};
use meter::{memory, rows, title};
use side::{FILL_PUTS, RANGE_KEYS, Side, WATCHERS};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const USAGE: &str = "bench-store beside-etcd [SECONDS [DATA_DIR]] | alone [SECONDS [DATA_DIR]] | fill [KEYS [DATA_DIR]]";

#[tokio::main]
async fn main() -> Result<()> {
    let mut args = std::env::args().skip(1);
    let what = args.next().ok_or(USAGE)?;
    let number: Option<u64> = args.next().map(|number| number.parse()).transpose()?;
    let dir = args.next().map_or_else(
        || Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/bench-store"),
        PathBuf::from,
    );
    // Remove the data of an earlier run.
    let _ = std::fs::remove_dir_all(&dir);
    let time = Duration::from_secs(number.unwrap_or(5));
    match what.as_str() {
        "beside-etcd" => compare(&[Kind::Etcd, Kind::Store], time, &dir).await?,
        "alone" => compare(&[Kind::Store], time, &dir).await?,
        "fill" => fill::run(number.unwrap_or(1_000_000), &dir).await?,
        _ => return Err(USAGE.into()),
    }
    std::fs::remove_dir_all(&dir)?;
    Ok(())
}

/// Alternates between the stores for each workload, so that background load affects all alike.
async fn compare(kinds: &[Kind], time: Duration, dir: &Path) -> Result<()> {
    let start = |(at, kind): (usize, &Kind)| Group::start(*kind, dir, 90 + at as u8, 3);
    let groups: Vec<Group> = kinds.iter().enumerate().map(start).collect();
    let mut sides = Vec::new();
    for group in &groups {
        sides.push(Side::of(group).await?);
    }
    title(kinds);
    for side in &sides {
        side.fill(1024).await?;
    }
    let what = format!("after {FILL_PUTS} puts of 1 KiB");
    memory(&what, &groups);
    for bytes in [256, 1024] {
        for clients in [1, 64, 512] {
            let mut figures = Vec::new();
            for side in &sides {
                figures.push(side.puts(clients, bytes, time).await?);
            }
            let what = format!("puts, {bytes} B, {clients} clients");
            rows(&what, "puts/s", &figures);
        }
    }
    let mut figures = Vec::new();
    for side in &sides {
        figures.push(side.ranges(time).await?);
    }
    let what = format!("range of {RANGE_KEYS} keys, 256 B");
    rows(&what, "/s", &figures);
    let mut figures = Vec::new();
    for side in &sides {
        figures.push(side.fan_out(time).await?);
    }
    rows(
        &format!("a change to {WATCHERS} watchers"),
        "changes/s",
        &figures,
    );
    memory("after all that", &groups);
    Ok(())
}
