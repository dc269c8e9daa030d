//! SQLite on a claim and replicated, on three servers and two agents, beside dqlite.
//!
//! The guest is `spin-bank`. `--data dumps` needs `sqlite3`, and Debian's package `go-dqlite` has the program for `--dqlite`.

mod dqlite;
mod dumps;
mod group;
mod history;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::ensure;
use clap::ValueEnum;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use kube::api::PostParams;
use tokio::time::sleep;

use crate::cluster::{Setting, call};
use crate::load::{self, INSERT_PATH};
use crate::rows::{Figure, Row, Rows, latency};
use crate::servers::{Agent, until};
use group::{BANK, Group, SQL, Storage};

const SCHEMA: &str = include_str!("../../../wasm-examples/spin-bank/schema.sql");
const READ_PATH: &str = "/account?id=1";
const CONNECTIONS: usize = 32;
/// Between the reads that keep a database in use on its owner.
const OWNER_PACE: Duration = Duration::from_millis(20);
/// Databases whose first query is measured.
const IDLE_DATABASES: usize = 3;
/// 2,560 rows that take one page of 4 KiB each.
const FILL: &str = "CREATE TABLE pages (data BLOB);
    WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 2560)
    INSERT INTO pages SELECT randomblob(4000) FROM n";
const FAILOVER_MAX: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(10);

/// What the part `data` measures.
#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct Selection {
    /// Rows of the part `data`
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "claim,owner,remote,api,idle,failover"
    )]
    data: Vec<Case>,

    /// A `dqlite-benchmark` to compare with in the part `data`, from the package go-dqlite
    #[arg(long, value_name = "PATH")]
    dqlite: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Case {
    /// Inserts and reads on a claim; also works with release 0.1.0
    Claim,
    /// Inserts and reads on a replicated database's owner
    Owner,
    /// The same from another node
    Remote,
    /// API writes with and without a flood of inserts
    Api,
    /// The first query of an idle 10 MiB database on another node
    Idle,
    /// The time without writes after the owner is killed
    Failover,
    /// Inserts with and without history
    History,
    /// The size of history, and the restore of 100 MiB
    Restore,
    /// The history that small updates add
    Updates,
    /// The CPU time of `db execute` and `db import` for a dump, beside `sqlite3`
    Dumps,
}

pub(crate) async fn measure(
    at: &Setting<'_>,
    selection: &Selection,
    seconds: Duration,
) -> anyhow::Result<Vec<Row>> {
    let wants = |case| selection.data.contains(&case);
    let mut rows = Rows(Vec::new());
    if let Some(program) = &selection.dqlite {
        // Concurrent workers get "database is locked", so one worker may be faster.
        for workers in [1, CONNECTIONS] {
            let load = async {
                Ok(Figure::Load(
                    dqlite::measure(at, program, workers, seconds).await?,
                ))
            };
            rows.add("inserts, dqlite", load).await;
        }
    }
    let mut group = Box::pin(Group::start(at)).await?;
    let flood = |address, path| load::run(address, path, CONNECTIONS, seconds, None);
    let operations = [("inserts", INSERT_PATH), ("reads", READ_PATH)];

    if wants(Case::Dumps) {
        Box::pin(dumps::measure(at, &group.servers, &mut rows)).await?;
    }
    // First, so that they become idle during the other rows.
    let mut idle = Vec::new();
    for number in (0..IDLE_DATABASES).filter(|_| wants(Case::Idle)) {
        let name = format!("idle-{number}");
        let storage = Storage::Replicated(&name);
        Box::pin(group.create(storage, FILL)).await?;
        let address = Box::pin(group.serve(SQL, Agent::Second, storage)).await?;
        idle.push((name, address));
    }
    if wants(Case::History) {
        Box::pin(history::inserts(
            &mut group,
            SCHEMA,
            CONNECTIONS,
            seconds,
            &mut rows,
        ))
        .await?;
    }
    if wants(Case::Updates) {
        Box::pin(history::updates(&mut group, &mut rows)).await?;
    }
    if wants(Case::Restore) {
        Box::pin(history::restore(&mut group, &mut rows)).await?;
    }
    if wants(Case::Claim) {
        Box::pin(group.create(Storage::Claim, SCHEMA)).await?;
        let address = Box::pin(group.serve(BANK, Agent::First, Storage::Claim)).await?;
        for (operation, path) in operations {
            let load = async { Ok(Figure::Load(flood(address, path).await?)) };
            rows.add(&format!("{operation}, claim"), load).await;
        }
    }
    if selection
        .data
        .iter()
        .all(|case| matches!(case, Case::Claim | Case::Dumps))
    {
        return Ok(rows.0);
    }

    let bank = Storage::Replicated("bank");
    Box::pin(group.create(bank, SCHEMA)).await?;
    let owner = Box::pin(group.serve(BANK, Agent::First, bank)).await?;
    let remote = Box::pin(group.serve(BANK, Agent::Second, bank)).await?;
    Box::pin(move_to_first(&group, owner)).await?;
    for (operation, path) in operations.into_iter().filter(|_| wants(Case::Owner)) {
        let load = async {
            let load = flood(owner, path).await?;
            group.wait_for_owner("bank", Some(Agent::First)).await?;
            Ok(Figure::Load(load))
        };
        rows.add(&format!("{operation}, owner"), load).await;
    }
    if wants(Case::Api) {
        rows.add("API writes, alone", api_writes(&group, seconds))
            .await;
        let flooded = async {
            let writes = async {
                sleep(load::WARM_UP).await;
                api_writes(&group, seconds).await
            };
            Ok(futures::try_join!(writes, flood(owner, INSERT_PATH))?.0)
        };
        rows.add("API writes, flood", flooded).await;
    }
    for (operation, path) in operations.into_iter().filter(|_| wants(Case::Remote)) {
        let load = async {
            let in_use = load::run(owner, READ_PATH, 1, seconds, Some(OWNER_PACE));
            let (load, _) = futures::try_join!(flood(remote, path), in_use)?;
            let is_remote = group.owner("bank").await?.as_deref() != Some(Agent::Second.name());
            ensure!(is_remote, "the database moved to the node under load");
            Ok(Figure::Load(load))
        };
        rows.add(&format!("{operation}, remote"), load).await;
    }
    if wants(Case::Idle) {
        rows.add("first query", first_queries(&group, &idle)).await;
    }
    if wants(Case::Failover) {
        rows.add("failover", failover(&mut group, [owner, remote]))
            .await;
    }
    Ok(rows.0)
}

/// Reads from the first agent until it owns the bank's database. Ownership follows demand.
async fn move_to_first(group: &Group, first: SocketAddr) -> anyhow::Result<()> {
    until("the first agent to own the database", async || {
        load::get_once(first, READ_PATH).await?;
        let owner = group.owner("bank").await.unwrap_or_default();
        Ok(owner.as_deref() == Some(Agent::First.name()))
    })
    .await
}

/// Creates ConfigMaps, one at a time.
async fn api_writes(group: &Group, seconds: Duration) -> anyhow::Result<Figure> {
    let maps: Api<ConfigMap> = Api::default_namespaced(group.client.clone());
    let (mut map, params) = (ConfigMap::default(), PostParams::default());
    map.metadata.generate_name = Some("write-".to_owned());
    let (end, mut times) = (Instant::now() + seconds, Vec::new());
    while Instant::now() < end {
        let sent = Instant::now();
        call("creating a ConfigMap", maps.create(&params, &map)).await?;
        times.push(sent.elapsed());
        sleep(POLL).await;
    }
    latency(&times)
}

async fn first_queries(group: &Group, idle: &[(String, SocketAddr)]) -> anyhow::Result<Figure> {
    let mut times = Vec::new();
    for (name, address) in idle {
        group.wait_for_owner(name, None).await?;
        let sent = Instant::now();
        group::execute(
            *address,
            "SELECT length(data) FROM pages WHERE rowid = 2000",
        )
        .await?;
        times.push(sent.elapsed());
    }
    latency(&times)
}

/// From SIGKILL of the owner's process until an insert on the other agent is acknowledged.
async fn failover(group: &mut Group, [first, survivor]: [SocketAddr; 2]) -> anyhow::Result<Figure> {
    move_to_first(group, first).await?;
    load::get_once(survivor, INSERT_PATH).await?;
    let killed = Instant::now();
    group.kill(Agent::First).await?;
    while let Err(error) = load::get_once(survivor, INSERT_PATH).await {
        ensure!(
            killed.elapsed() < FAILOVER_MAX,
            "no write within {FAILOVER_MAX:?}: {error:#}"
        );
        sleep(POLL).await;
    }
    latency(&[killed.elapsed()])
}
