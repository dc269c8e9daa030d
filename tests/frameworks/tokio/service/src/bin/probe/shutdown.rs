//! The usual ways to wait for a signal. A request is in flight when it arrives.

use std::time::Duration;

use axum::routing::get;
use service::Outcome;
use tokio::signal::ctrl_c;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

const MOMENT: Duration = Duration::from_millis(300);

pub async fn run(form: &str) -> Outcome {
    let (stop, mut stopping) = tokio::sync::watch::channel(());
    let mut in_handler = stopping.clone();
    let handler = move || async move {
        println!("waiting");
        let _ = in_handler.changed().await;
        sleep(MOMENT).await;
        "completed"
    };
    let (listener, address) = crate::protocols::listen().await?;
    let server = axum::serve(listener, axum::Router::new().route("/", get(handler)));
    let server = server.with_graceful_shutdown(async move { stopping.changed().await.unwrap() });
    let signal = async {
        println!("{}", wait(form).await.unwrap());
        stop.send(()).unwrap();
    };
    let request = async {
        reqwest::get(format!("http://{address}/"))
            .await?
            .text()
            .await
    };
    let ((), served, body) = tokio::join!(signal, server.into_future(), request);
    println!("{served:?} {}", body?);
    Ok(())
}

async fn wait(form: &str) -> Outcome<&'static str> {
    match form {
        "portable" => Ok(service::shutdown_signal().await),
        "terminate" => {
            let (mut first, mut second) = (
                signal(SignalKind::terminate())?,
                signal(SignalKind::terminate())?,
            );
            let mut hangup = signal(SignalKind::hangup())?;
            tokio::select! {
                biased;
                _ = hangup.recv() => Ok("SIGHUP"),
                _ = async { tokio::join!(first.recv(), second.recv()) } => Ok("SIGTERM"),
            }
        }
        #[cfg(all(unix, target_family = "unix"))]
        "unix-only" => Ok(signal(SignalKind::terminate())?
            .recv()
            .await
            .map_or("", |()| "SIGTERM")),
        "ctrl-c" => {
            ctrl_c().await?;
            Ok(timeout(MOMENT, ctrl_c())
                .await
                .map_or("SIGINT", |_| "SIGINT twice"))
        }
        _ => Err(format!("no case {form}").into()),
    }
}
