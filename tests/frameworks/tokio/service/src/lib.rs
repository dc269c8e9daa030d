//! A gRPC health service over PostgreSQL, and the usual shutdown code.

use sqlx::PgPool;
use tokio::signal;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

pub type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

pub struct Database(PgPool);

/// Connects to `DATABASE_URL` at the first call.
pub fn health() -> Outcome<HealthServer<Database>> {
    let pool = PgPool::connect_lazy(&std::env::var("DATABASE_URL")?)?;
    Ok(HealthServer::new(Database(pool)))
}

#[tonic::async_trait]
impl Health for Database {
    type WatchStream = tonic::codegen::BoxStream<HealthCheckResponse>;

    /// A `service` that is a number makes the query take as many milliseconds. Status 1 is SERVING.
    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        let milliseconds: f64 = request.get_ref().service.parse().unwrap_or_default();
        let query = sqlx::query_scalar("SELECT 1 FROM pg_sleep($1)").bind(milliseconds / 1000.0);
        let status = query.fetch_one(&self.0).await;
        let status = status.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(HealthCheckResponse { status }))
    }

    async fn watch(
        &self,
        _: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        Err(Status::unimplemented("use Check"))
    }
}

/// Returns the name of the signal.
pub async fn shutdown_signal() -> &'static str {
    #[cfg(unix)]
    let mut terminate = signal::unix::signal(signal::unix::SignalKind::terminate()).unwrap();
    #[cfg(unix)]
    let terminated = terminate.recv();
    #[cfg(not(unix))]
    let terminated = std::future::pending::<()>();
    tokio::select! {
        biased;
        _ = signal::ctrl_c() => "SIGINT",
        _ = terminated => "SIGTERM",
    }
}
