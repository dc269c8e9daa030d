//! The cost of a call between two pods of one node: in process, and as HTTP over loopback, as
//! between two ordinary servers. Both use the same handler, so only the transport differs.
//!
//! Both run inside this program, so it must be a release build.

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bytes::Bytes;
use euston_network::{
    Body, Caller, EgressClient, HttpHandler, OutsideConfig, PodNet, PodNetConfig, RemoteTransport,
    SendOptions, ServiceTable, Undelivered, full,
};
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde::Serialize;
use serde_json::json;
use tokio::net::TcpListener;

use crate::load::Connection;

/// The number of calls between two clock readings, and of warm-up calls.
const BATCH: u32 = 1_000;
/// The size of a small API response.
const ANSWER: [u8; 1024] = [b'x'; 1024];

#[derive(Serialize)]
pub(crate) struct Calls {
    /// The mean time of one call, in microseconds.
    pub(crate) in_process_micros: f64,
    pub(crate) loopback_micros: f64,
}

struct Answers;

#[async_trait::async_trait]
impl HttpHandler for Answers {
    async fn handle(&self, _: Request<Body>) -> Result<Response<Body>, Undelivered> {
        Ok(answer())
    }
}

fn answer() -> Response<Body> {
    Response::new(full(Bytes::from_static(&ANSWER)))
}

struct OneNode;

#[async_trait::async_trait]
impl RemoteTransport for OneNode {
    async fn send(
        &self,
        _: &str,
        _: SocketAddr,
        request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        Err(Undelivered::Refused {
            request: Box::new(request),
            why: "there is one node",
        })
    }
}

pub(crate) async fn measure(seconds: Duration) -> anyhow::Result<Calls> {
    Ok(Calls {
        in_process_micros: in_process(seconds).await?,
        loopback_micros: loopback(seconds).await?,
    })
}

/// Calls a pod of the same node through the name of a Service.
async fn in_process(seconds: Duration) -> anyhow::Result<f64> {
    let pod: IpAddr = "10.128.0.2".parse()?;
    let net = PodNet::new(
        PodNetConfig {
            node_name: "node".to_owned(),
            cluster_cidr: "10.128.0.0/9".parse()?,
            service_cidr: "10.96.0.0/16".parse()?,
        },
        Arc::new(ServiceTable::new("node")),
        EgressClient::new(OutsideConfig::default()),
        Arc::new(OneNode),
    );
    net.set_node("node", "10.128.0.0/18".parse()?);
    net.table().apply_service(&serde_json::from_value(json!({
        "metadata": {"namespace": "default", "name": "backend"},
        "spec": {"clusterIP": "10.96.0.7", "ports": [{"port": 80}]},
    }))?);
    net.table().apply_slice(&serde_json::from_value(json!({
        "metadata": {"namespace": "default", "name": "backend-1",
            "labels": {"kubernetes.io/service-name": "backend"}},
        "addressType": "IPv4", "ports": [{"port": 8080}],
        "endpoints": [{"addresses": [pod], "nodeName": "node", "targetRef": {"kind": "Pod"}}],
    }))?);
    net.listen(pod, 8080, Arc::new(Answers))?;
    let caller = Caller {
        namespace: "default".into(),
        ip: "10.128.0.3".parse()?,
        hosts: Arc::default(),
    };
    timed(seconds, async || {
        let request = Request::get("http://backend/").body(euston_network::empty())?;
        let response = net.send(&caller, request, SendOptions::default()).await?;
        let body = response.into_body().collect().await;
        Ok(body.map_err(|error| anyhow::anyhow!(error))?.to_bytes())
    })
    .await
}

/// Calls over one persistent connection.
async fn loopback(seconds: Duration) -> anyhow::Result<f64> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let server = tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let _ = stream.set_nodelay(true);
            let service =
                service_fn(|_: Request<Incoming>| async { Ok::<_, Infallible>(answer()) });
            let serving = hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(stream), service);
            // It ends when its only client disconnects.
            let _ = serving.await;
        }
    });
    let mut connection = Connection::open(address).await?;
    let taken = timed(seconds, async || connection.get("backend", "/").await).await;
    server.abort();
    taken
}

/// The mean time of sequential calls, in microseconds.
async fn timed(
    seconds: Duration,
    mut call: impl AsyncFnMut() -> anyhow::Result<Bytes>,
) -> anyhow::Result<f64> {
    let mut begun = Instant::now();
    let mut calls = 0;
    loop {
        for _ in 0..BATCH {
            let body = call().await.context("a call failed")?;
            if body.len() != ANSWER.len() {
                bail!("an answer has {} bytes", body.len());
            }
        }
        if calls == 0 {
            begun = Instant::now();
        }
        let taken = begun.elapsed();
        if taken >= seconds {
            return Ok(taken.as_secs_f64() * 1e6 / f64::from(calls));
        }
        calls += BATCH;
    }
}
