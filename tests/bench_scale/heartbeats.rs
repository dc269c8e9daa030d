//! The cost of the heartbeats of many nodes: over persistent connections, and as one request each.
//! Both ends are in this process, and the group of servers responds at once.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use bytes::Bytes;
use euston_heartbeat::service::{Group, HeartbeatService};
use euston_heartbeat::{BEAT_PATH, EVERY, HeartbeatConfig, Line};
use euston_tests::markdown::{table, thousands};
use euston_tls::{
    Authority, ClientAuth, HttpsClient, ServeLimits, loopback_sans, serve, server_config,
};
use http_body_util::{BodyExt, Empty};
use serde::Serialize;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::costs::cpu_seconds;

#[derive(clap::Args)]
pub struct Args {
    /// Agents that send heartbeats
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=2000))]
    agents: u32,

    /// For how long
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=3600))]
    seconds: u32,
}

/// One line of the report.
#[derive(Serialize)]
pub struct Row {
    how: &'static str,
    agents: u32,
    heartbeats: u32,
    /// CPU time per heartbeat, for both ends together.
    micros_each: f64,
}

/// The rows as a table for the docs.
pub fn report(rows: &[Row]) -> String {
    let rows = rows.iter().map(|row| {
        vec![
            row.how.to_owned(),
            thousands(row.agents.into()),
            thousands(row.heartbeats.into()),
            format!("{:.1} us", row.micros_each),
        ]
    });
    let head = ["", "agents", "heartbeats", "CPU for one, of both ends"];
    table(&head, &rows.collect::<Vec<_>>())
}

/// A group of two in which this server is the leader.
struct Leader;

#[async_trait::async_trait]
impl Group for Leader {
    fn leads(&self) -> Option<u64> {
        Some(1)
    }
    fn leader_url(&self) -> Option<String> {
        None
    }
    fn is_alone(&self) -> bool {
        false
    }
    async fn confirm(&self) -> Result<(), String> {
        Ok(())
    }
}

/// Measures both ways in turn.
///
/// # Errors
/// When a heartbeat gets no response.
pub async fn measure(args: &Args) -> anyhow::Result<Vec<Row>> {
    let dir = tempfile::tempdir()?;
    let authority = Authority::load_or_create(dir.path())?;
    let ca_pem = authority.ca_pem().to_owned();
    let itself = authority.issue_server("server", &["system:masters"], &loopback_sans(1))?;
    let desk = HeartbeatService::start(Arc::new(Leader), HeartbeatConfig::default(), None);
    let tls = server_config(&ca_pem, &itself, ClientAuth::Optional)?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("https://{}", listener.local_addr()?);
    let stop = CancellationToken::new();
    let limits = ServeLimits::default();
    let server = tokio::spawn(serve(listener, tls, desk.router(), limits, stop.clone()));
    let node = authority.issue_client("system:node:n1", &["system:nodes"])?;
    let mut rows = Vec::new();
    for (how, with_line) in [("over lines", true), ("as requests", false)] {
        eprintln!("bench-scale: heartbeats {how}");
        let mut agents = JoinSet::new();
        let begin = Instant::now() + Duration::from_secs(2);
        let end = begin + Duration::from_secs(args.seconds.into());
        for number in 0..args.agents {
            let client = HttpsClient::new(&ca_pem, Some(&node))?;
            // Spread the agents over one heartbeat interval.
            let begin = begin + EVERY * number / args.agents;
            agents.spawn(agent(client, url.clone(), with_line, (begin, end)));
        }
        tokio::time::sleep_until(begin).await;
        let before = cpu_seconds(&[std::process::id()])?;
        tokio::time::sleep_until(end).await;
        let used = cpu_seconds(&[std::process::id()])? - before;
        let mut heartbeats = 0;
        while let Some(sent) = agents.join_next().await {
            heartbeats += sent??;
        }
        rows.push(Row {
            how,
            agents: args.agents,
            heartbeats,
            micros_each: used * 1e6 / f64::from(heartbeats.max(1)),
        });
    }
    stop.cancel();
    server.await??;
    Ok(rows)
}

/// Connects, sends heartbeats from `begin` to `end`, and returns how many.
async fn agent(
    client: HttpsClient,
    url: String,
    with_line: bool,
    (begin, end): (Instant, Instant),
) -> anyhow::Result<u32> {
    let mut line = None;
    if with_line {
        let opened = Line::open(&client, &url).await;
        line = Some(opened.map_err(|why| anyhow!("cannot open a line: {why}"))?);
    } else {
        request(&client, &url).await?;
    }
    let (mut next, mut sent) = (begin, 0);
    while next < end {
        tokio::time::sleep_until(next).await;
        match &mut line {
            Some(line) => {
                let lease = line.beat().await.context("the line broke")?;
                ensure!(lease.is_some(), "a heartbeat got no lease");
            }
            None => request(&client, &url).await?,
        }
        sent += 1;
        next += EVERY;
    }
    Ok(sent)
}

async fn request(client: &HttpsClient, url: &str) -> anyhow::Result<()> {
    let body = Empty::<Bytes>::new().map_err(|never| match never {});
    let request = http::Request::post(format!("{url}{BEAT_PATH}")).body(body.boxed_unsync())?;
    let answer = client.send(request).await?;
    ensure!(
        answer.status().is_success(),
        "a heartbeat was answered with {}",
        answer.status()
    );
    answer.into_body().collect().await?;
    Ok(())
}
