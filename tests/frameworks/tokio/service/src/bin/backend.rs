//! Serves `grpc.health.v1.Health` on `PORT`. Each call runs a query.

#[tokio::main]
async fn main() -> service::Outcome {
    tracing_subscriber::fmt::init();
    let port = std::env::var("PORT").unwrap_or("50051".into());
    let signal = async {
        let name = service::shutdown_signal().await;
        tracing::info!("received {name}");
    };
    let server = tonic::transport::Server::builder().add_service(service::health()?);
    server
        .serve_with_shutdown(format!("0.0.0.0:{port}").parse()?, signal)
        .await?;
    println!("shut down");
    Ok(())
}
