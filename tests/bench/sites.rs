//! Many applications on one node, each with a Deployment, a mounted Secret, a Service and a TLS host.
//!
//! An application counts once it responds with its own certificate. Its pod has no service links. At a tenth of `--sites` and at all,
//! the last 100 are added one at a time. Memory is the growth of the resident size.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use euston_tls::Authority;
use futures::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::core::v1::Node;
use kube::Api;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

use crate::apart::{Apart, NODE};
use crate::cluster::{self, IMAGE, Setting, call};
use crate::machine::{children, cpu_ticks};
use crate::progress;
use crate::rows::{Figure, Row, Rows, latency};

/// Applications that are added one at a time, at each size.
const SINGLES: u32 = 100;
const CONCURRENCY: usize = 64;
const SERVE_MAX: Duration = Duration::from_secs(120);
/// The longest wait for both processes to use under a tenth of a core.
const SETTLE_SECONDS_MAX: u32 = 15;

struct Sites {
    apart: Apart,
    authority: Authority,
    tls: TlsConnector,
    gateway: SocketAddr,
}

#[allow(clippy::cast_precision_loss)] // bytes and ticks
pub(crate) async fn measure(
    at: &Setting<'_>,
    count: u32,
    idle: Duration,
) -> anyhow::Result<Vec<Row>> {
    let sites = Sites::start(at).await?;
    let (mut rows, mut added) = (Rows(Vec::new()), 1);
    let amount = |value, unit| Figure::Amount { value, unit };
    sites.add_all(0..1).await?;
    sites.settle().await?;
    let empty = sites.apart.resident_bytes()?;
    let singles = SINGLES.min(count / 20);
    for size in [count / 10, count] {
        progress(&format!("{size} sites"));
        sites.add_all(added..size - singles).await?;
        sites.settle().await?;
        let (before, mut times) = (sites.ticks()?, Vec::new());
        for number in size - singles..size {
            let began = Instant::now();
            sites.create(number).await?;
            sites.served(number, Duration::from_millis(5)).await?;
            times.push(began.elapsed());
        }
        rows.push(&format!("add one of {size}"), latency(&times)?);
        for ((name, after), before) in ["node", "server"]
            .into_iter()
            .zip(sites.ticks()?)
            .zip(before)
        {
            let millis = after.saturating_sub(before) as f64 * 10.0 / f64::from(singles);
            rows.push(&format!("  CPU of the {name}"), amount(millis, "ms"));
        }
        added = size;
    }
    sites.settle().await?;
    sleep(idle).await;
    let full = sites.apart.resident_bytes()?;
    rows.push("sites that served", amount(f64::from(added), "sites"));
    for (name, before, after) in [("node", empty.0, full.0), ("server", empty.1, full.1)] {
        let kib = (after as f64 - before as f64) / 1024.0 / f64::from(count - 1);
        rows.push(&format!("idle site, {name}"), amount(kib, "KiB"));
    }
    Ok(rows.0)
}

fn host(number: u32) -> String {
    format!("site-{number}.test")
}

impl Sites {
    async fn start(at: &Setting<'_>) -> anyhow::Result<Self> {
        let apart = Apart::start(at, "sites").await?;
        cluster::push(at, &apart.kubeconfig, at.guest, IMAGE).await?;
        let node = call(
            "reading the node",
            Api::<Node>::all(apart.client.clone()).get(NODE),
        )
        .await?;
        let annotations = node.metadata.annotations.unwrap_or_default();
        let ports = annotations
            .get("euston.dev/gateway")
            .and_then(|ports| ports.split_once("https="));
        let (_, port) = ports.context("the node has no HTTPS port")?;
        let authority = Authority::load_or_create(&at.scratch.join("sites/ca"))?;
        let tls = Arc::new(euston_tls::client_config(authority.ca_pem(), None)?).into();
        Ok(Self {
            apart,
            authority,
            tls,
            gateway: ([127, 0, 0, 1], port.parse()?).into(),
        })
    }

    async fn add_all(&self, numbers: Range<u32>) -> anyhow::Result<()> {
        let add = |number| async move {
            self.create(number).await?;
            sleep(Duration::from_millis(300)).await;
            self.served(number, Duration::from_millis(100)).await
        };
        stream::iter(numbers)
            .map(Ok)
            .try_for_each_concurrent(CONCURRENCY, add)
            .await
    }

    async fn create(&self, number: u32) -> anyhow::Result<()> {
        let (name, host) = (format!("site-{number}"), host(number));
        let identity = self
            .authority
            .issue_server(&name, &[], std::slice::from_ref(&host))?;
        let labels = json!({"app": name});
        let pod = json!({
            "enableServiceLinks": false,
            "volumes": [{"name": "secret", "secret": {"secretName": name}}],
            "containers": [{"name": "web", "image": IMAGE, "volumeMounts": [{"name": "secret", "mountPath": "/secret"}]}],
        });
        let template = json!({"metadata": {"labels": labels}, "spec": pod});
        let path = json!({"path": "/", "pathType": "Prefix", "backend": {"service": {"name": name, "port": {"number": 80}}}});
        let ingress = json!({"tls": [{"hosts": [host], "secretName": name}], "rules": [{"host": host, "http": {"paths": [path]}}]});
        for (group, plural, mut object) in [
            (
                "api",
                "secrets",
                json!({"stringData": {"tls.crt": identity.cert_pem, "tls.key": identity.key_pem}}),
            ),
            (
                "api",
                "services",
                json!({"spec": {"selector": labels, "ports": [{"port": 80}]}}),
            ),
            (
                "apis/networking.k8s.io",
                "ingresses",
                json!({"spec": ingress}),
            ),
            (
                "apis/apps",
                "deployments",
                json!({"spec": {"selector": {"matchLabels": labels}, "template": template}}),
            ),
        ] {
            object["metadata"] = json!({"name": name});
            let request = http::Request::post(format!("/{group}/v1/namespaces/default/{plural}"))
                .header("content-type", "application/json")
                .body(object.to_string().into_bytes())?;
            call(
                &format!("creating {plural}/{name}"),
                self.apart.client.request_text(request),
            )
            .await?;
        }
        Ok(())
    }

    /// Waits for a 200 over a connection with the site's own certificate.
    async fn served(&self, number: u32, pause: Duration) -> anyhow::Result<()> {
        let (began, host) = (Instant::now(), host(number));
        while let Err(error) = timeout(SERVE_MAX, self.get(&host)).await? {
            ensure!(
                began.elapsed() < SERVE_MAX,
                "{host} does not serve: {error:#}"
            );
            sleep(pause).await;
        }
        Ok(())
    }

    async fn get(&self, host: &str) -> anyhow::Result<()> {
        let stream = TcpStream::connect(self.gateway).await?;
        stream.set_nodelay(true)?;
        let mut stream = self
            .tls
            .connect(host.to_owned().try_into()?, stream)
            .await?;
        let request = format!("GET / HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        ensure!(response.starts_with("HTTP/1.1 200 "), "{response}");
        Ok(())
    }

    /// The CPU time of the node and of the server.
    fn ticks(&self) -> anyhow::Result<[u64; 2]> {
        let of = |pid| {
            children(pid)
                .into_iter()
                .chain([pid])
                .filter_map(|pid| cpu_ticks(pid).ok())
                .sum()
        };
        Ok([of(self.apart.agent.id()?), of(self.apart.server.id()?)])
    }

    async fn settle(&self) -> anyhow::Result<()> {
        for _ in 0..SETTLE_SECONDS_MAX {
            let before: u64 = self.ticks()?.iter().sum();
            sleep(Duration::from_secs(1)).await;
            if self.ticks()?.iter().sum::<u64>() < before + 10 {
                break;
            }
        }
        Ok(())
    }
}
