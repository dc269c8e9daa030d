//! Probes by gRPC's health protocol: <https://github.com/grpc/grpc/blob/master/doc/health-checking.md>.
//!
//! A `wasi:http` component can serve gRPC: it sees the request's message in the body, and sends the
//! status in trailers. There is no connection between node and container, so none has to speak
//! HTTP/2.

use euston_network::{Body, BoxError, PodNet, SendError, Undelivered};
use futures::future::BoxFuture;
use http::uri::PathAndQuery;
use http::{Request, Response, Uri};
use http_body_util::BodyExt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tonic::{Code, Status};

const CHECK: &str = "/grpc.health.v1.Health/Check";
/// `ServingStatus.SERVING`.
const SERVING: i32 = 1;

/// `grpc.health.v1.HealthCheckRequest`.
#[derive(Clone, PartialEq, prost::Message)]
struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

/// `grpc.health.v1.HealthCheckResponse`.
#[derive(Clone, PartialEq, prost::Message)]
struct HealthCheckResponse {
    #[prost(int32, tag = "1")]
    status: i32,
}

/// Asks whether a service is serving; the empty name is the whole server.
///
/// # Errors
/// What was wrong, in the kubelet's words.
pub(super) async fn check(
    net: &Arc<PodNet>,
    to: SocketAddr,
    service: &str,
    timeout: Duration,
) -> Result<(), String> {
    if !net.is_listening(to) {
        return Err(format!(
            "timeout: failed to connect service \"{to}\" within {timeout:?}: connection refused"
        ));
    }
    let ask: BoxFuture<'static, _> = Box::pin(ask(net.clone(), to, service.to_owned()));
    let status = match tokio::time::timeout(timeout, ask).await {
        Ok(answer) => answer.map_err(|status| explain(&status))?,
        Err(_) => {
            return Err(format!(
                "timeout: health rpc did not complete within {timeout:?}"
            ));
        }
    };
    if status == SERVING {
        return Ok(());
    }
    let name = match status {
        0 => "UNKNOWN",
        2 => "NOT_SERVING",
        3 => "SERVICE_UNKNOWN",
        _ => "an unknown status",
    };
    Err(format!("service unhealthy (responded with {name:?})"))
}

async fn ask(net: Arc<PodNet>, to: SocketAddr, service: String) -> Result<i32, Status> {
    let origin: Uri = format!("http://{to}")
        .parse()
        .map_err(|error| Status::internal(format!("{error}")))?;
    let mut client = tonic::client::Grpc::with_origin(Local { net, to }, origin);
    let request = tonic::Request::new(HealthCheckRequest { service });
    let codec = tonic_prost::ProstCodec::<HealthCheckRequest, HealthCheckResponse>::default();
    let answer = client
        .unary(request, PathAndQuery::from_static(CHECK), codec)
        .await?;
    Ok(answer.into_inner().status)
}

/// A port of a local pod, as a transport for tonic's client.
struct Local {
    net: Arc<PodNet>,
    to: SocketAddr,
}

impl tower::Service<Request<tonic::body::Body>> for Local {
    type Response = Response<Body>;
    type Error = SendError;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<tonic::body::Body>) -> Self::Future {
        let mut request = request.map(|body| body.map_err(BoxError::from).boxed_unsync());
        request.extensions_mut().insert(euston_sandbox::Probe);
        let (net, to) = (self.net.clone(), self.to);
        Box::pin(async move {
            let delivered = net.deliver_local(to, request).await;
            delivered.map_err(|undelivered| match undelivered {
                Undelivered::Failed(error) => error,
                Undelivered::Refused { why, .. } => SendError::Refused {
                    to: to.to_string(),
                    why: why.into(),
                },
            })
        })
    }
}

fn explain(status: &Status) -> String {
    match status.code() {
        Code::Unimplemented => format!(
            "error: this server does not implement the grpc health protocol (grpc.health.v1.Health): {}",
            status.message()
        ),
        code => format!(
            "error: health rpc probe failed: rpc error: code = {code:?} desc = {}",
            status.message()
        ),
    }
}
