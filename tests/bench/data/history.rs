//! What history costs, and how long a restore takes.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use http::{Method, Request};
use serde_json::{Value, json};

use super::group::{BANK, Group, SQL, Storage, execute};
use crate::cluster::call;
use crate::load::{self, INSERT_PATH};
use crate::rows::{Figure, Rows, latency};
use crate::servers::Agent;

const DATABASES: &str = "/apis/data.euston.dev/v1/namespaces/default/databases";
const LARGE: &str = "/euston/v1/databases/default/large.default";
/// 10 MiB, in rows of one page each.
const FILL: &str = "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 2560)
    INSERT INTO pages SELECT randomblob(4000) FROM n";
const ROUNDS: usize = 3;

async fn send(group: &Group, method: Method, path: &str, body: Value) -> anyhow::Result<Value> {
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header("content-type", "application/json");
    call(
        path,
        group
            .client
            .request(request.body(body.to_string().into_bytes())?),
    )
    .await
}

async fn history_bytes(group: &Group, application: &str) -> anyhow::Result<Option<u64>> {
    let overview = send(
        group,
        Method::GET,
        "/euston/v1/database-history/default",
        Value::Null,
    )
    .await?;
    let mut all = overview["histories"].as_array().into_iter().flatten();
    let name = format!("{application}.default");
    Ok(all
        .find(|one| one["name"] == name)
        .and_then(|one| one["bytes"].as_u64()))
}

/// Alternates between two databases with the bank's `schema`.
pub(super) async fn inserts(
    group: &mut Group,
    schema: &str,
    connections: usize,
    seconds: Duration,
    rows: &mut Rows,
) -> anyhow::Result<()> {
    let object =
        json!({"metadata": {"name": "off.default", "annotations": {"euston.dev/history": "0"}}});
    send(group, Method::POST, DATABASES, object).await?;
    let mut sides = Vec::new();
    for name in ["off", "on"] {
        Box::pin(group.create(Storage::Replicated(name), schema)).await?;
        sides.push((
            name,
            Box::pin(group.serve(BANK, Agent::First, Storage::Replicated(name))).await?,
        ));
    }
    for &(name, address) in sides.iter().cycle().take(2 * ROUNDS) {
        let load = async {
            let load = load::run(address, INSERT_PATH, connections, seconds, None).await?;
            ensure!(
                history_bytes(group, name).await?.is_some() == (name == "on"),
                "history is not {name}"
            );
            Ok(Figure::Load(load))
        };
        rows.add(&format!("inserts, history {name}"), load).await;
    }
    Ok(())
}

/// The history that an update of one row adds, at about ten commits a second.
pub(super) async fn updates(group: &mut Group, rows: &mut Rows) -> anyhow::Result<()> {
    const UPDATES: u32 = 100;
    let address = Box::pin(group.serve(SQL, Agent::First, Storage::Replicated("updated"))).await?;
    for (table, note) in [
        ("wide", "randomblob(3900)"),
        ("narrow", "hex(randomblob(20))"),
    ] {
        execute(
            address,
            &format!("CREATE TABLE {table} (id INTEGER PRIMARY KEY, price, rank, note)"),
        )
        .await?;
        let fill = format!(
            "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 2000) INSERT INTO {table} SELECT i, 7, random(), {note} FROM n"
        );
        execute(address, &fill).await?;
    }
    execute(address, "CREATE INDEX ranks ON narrow (rank)").await?;
    for (what, change) in [
        (
            "an integer, one row per page",
            "wide SET price = price + 1000",
        ),
        ("an integer, small rows", "narrow SET price = price + 1"),
        ("an indexed integer", "narrow SET rank = random()"),
        ("a text that grows", "narrow SET note = note || 'more'"),
    ] {
        // Pages that are newer than the last point are not saved.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let before = history_bytes(group, "updated").await?.unwrap_or(0);
        for number in 0..UPDATES {
            execute(
                address,
                &format!("UPDATE {change} WHERE id = {}", number * 1237 % 2000 + 1),
            )
            .await?;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let added = history_bytes(group, "updated")
            .await?
            .context("history is off")?
            .saturating_sub(before);
        rows.push(
            &format!("history per update of {what}"),
            Figure::Amount {
                value: added as f64 / f64::from(UPDATES),
                unit: "bytes",
            },
        );
    }
    Ok(())
}

/// Changes 1,024 pages of 100 MiB, and restores the database while it has an owner.
pub(super) async fn restore(group: &mut Group, rows: &mut Rows) -> anyhow::Result<()> {
    let address = Box::pin(group.serve(SQL, Agent::First, Storage::Replicated("large"))).await?;
    execute(address, "CREATE TABLE pages (data BLOB)").await?;
    for _ in 0..10 {
        execute(address, FILL).await?;
    }
    let point = send(
        group,
        Method::POST,
        &format!("{LARGE}/restore-point"),
        Value::Null,
    )
    .await?;
    let path = format!(
        "{LARGE}/restore?to={}",
        point.as_str().context("history is off")?
    );
    let before = history_bytes(group, "large").await?.unwrap_or(0);
    execute(
        address,
        "UPDATE pages SET data = randomblob(4000) WHERE rowid % 25 = 0",
    )
    .await?;
    let added = history_bytes(group, "large")
        .await?
        .unwrap_or(0)
        .saturating_sub(before);
    rows.push(
        "history per changed page",
        Figure::Amount {
            value: added as f64 / 1024.0,
            unit: "bytes",
        },
    );
    let (mut restored, mut queried) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        execute(address, "DROP TABLE pages").await?;
        let began = Instant::now();
        let reply = send(group, Method::POST, &path, Value::Null).await?;
        ensure!(
            reply["done"]["bytes"].as_u64() >= Some(100 << 20),
            "{reply}"
        );
        restored.push(began.elapsed());
        execute(address, "SELECT length(data) FROM pages WHERE rowid = 2000").await?;
        queried.push(began.elapsed());
    }
    rows.push("restore of 100 MiB", latency(&restored)?);
    rows.push("restore and first query", latency(&queried)?);
    Ok(())
}
