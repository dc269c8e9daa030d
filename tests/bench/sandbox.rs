//! The cost of a fresh sandbox per request. The guest is called in process, without a network.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use euston_sandbox::sockets::NoSockets;
use euston_sandbox::{
    Body, Container, ContainerSpec, Entry, Input, OutboundError, OutboundHttp, OutboundOptions,
    Output, Reuse, Runtime, RuntimeConfig, StdStream,
};
use http::{Request, Response};
use http_body_util::BodyExt;
use serde::Serialize;

use crate::cluster::Setting;
use crate::load::{Latency, cpu_seconds, histogram};

/// Requests that are not measured, while pools and caches fill.
const WARM_UP: u32 = 1_000;
const REQUEST_MAX: Duration = Duration::from_secs(10);

#[derive(Serialize)]
pub(crate) struct Sandboxes {
    /// Sequential requests, each in its own sandbox, until the complete response.
    pub(crate) latency: Latency,
    /// CPU time per request: creating the sandbox, the guest's work, and teardown.
    pub(crate) cpu_micros: f64,
}

struct Nothing;

impl Output for Nothing {
    fn write(&self, _: StdStream, _: &[u8]) {}
}

#[async_trait::async_trait]
impl OutboundHttp for Nothing {
    async fn send(
        &self,
        _: Request<Body>,
        _: OutboundOptions,
    ) -> Result<Response<Body>, OutboundError> {
        Err(OutboundError::Denied("there is no network".to_owned()))
    }
}

pub(crate) async fn measure(at: &Setting<'_>, seconds: Duration) -> anyhow::Result<Sandboxes> {
    let runtime = Runtime::new(RuntimeConfig::new(at.scratch.join("sandbox")))?;
    let wasm = std::fs::read(at.guest).context("cannot read the guest")?;
    let image = runtime.prepare(wasm.into()).await?;
    let container = runtime
        .start(ContainerSpec {
            image,
            entry: Entry::Http,
            args: vec!["guest".to_owned()],
            env: Vec::new(),
            shared_env: euston_sandbox::SharedEnv::default(),
            work_dir: None,
            mounts: Arc::default(),
            memory_limit_bytes: None,
            cpu_request_millis: None,
            cpu_limit_millis: None,
            max_concurrent_requests: 1,
            queue: None,
            reuse: Reuse::default(),
            request_timeout: REQUEST_MAX,
            response_bytes_max: u64::MAX,
            input: Input::default(),
            output: Arc::new(Nothing),
            network: Arc::new(Nothing),
            sockets: Arc::new(NoSockets),
            settings: Arc::new(BTreeMap::new()),
            key_value: None,
            permission: None,
        })
        .await?;
    for _ in 0..WARM_UP {
        ask(&container).await?;
    }
    let mut micros = histogram()?;
    let (begun, cpu) = (Instant::now(), cpu_seconds());
    while begun.elapsed() < seconds {
        let sent = Instant::now();
        ask(&container).await?;
        micros.saturating_record(u64::try_from(sent.elapsed().as_micros())?);
    }
    let cpu = cpu_seconds() - cpu;
    #[allow(clippy::cast_precision_loss)] // far below 2^52
    let cpu_micros = cpu * 1e6 / micros.len() as f64;
    Ok(Sandboxes {
        latency: Latency::of(&micros, 0),
        cpu_micros,
    })
}

async fn ask(container: &Container) -> anyhow::Result<()> {
    let request = Request::get("http://guest/").body(euston_sandbox::empty())?;
    let response = container.handle(request).await?;
    let status = response.status();
    let body = response.into_body().collect().await;
    body.map_err(|error| anyhow::anyhow!(error))?;
    if status != http::StatusCode::OK {
        bail!("the guest answered with {status}");
    }
    Ok(())
}
