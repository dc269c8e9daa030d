//! Timers, blocking work, files, logs and the local time.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use chrono::{Local, TimeZone};
use service::Outcome;
use tokio::io::AsyncWriteExt;
use tokio::{fs, task, time};

const MOMENT: Duration = Duration::from_millis(5);

/// The write is still pending when the runtime is dropped.
pub fn without_io() -> Outcome {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_time()
        .build()?;
    runtime.block_on(async {
        time::sleep(MOMENT).await;
        Ok(fs::File::create("note").await?.write_all(b"kept").await?)
    })
}

pub async fn run() -> Outcome {
    tracing_subscriber::fmt()
        .without_time()
        .with_ansi(false)
        .init();
    let note = fs::read_to_string(format!("{}/note", std::env::var("PWD")?)).await?;
    tracing::info!(note, "read");
    println!(
        "{:?}",
        time::timeout(MOMENT, std::future::pending::<()>()).await
    );
    let shared = Arc::new(Mutex::new(1));
    let work = {
        let (mut value, shared) = (shared.lock().unwrap(), shared.clone());
        let work = task::spawn_blocking(move || *shared.lock().unwrap());
        *value = 2;
        work
    };
    println!("{} {}", work.await?, task::block_in_place(|| 3));
    for seconds in [1_700_000_000, 1_720_000_000] {
        println!("{}", Local.timestamp_opt(seconds, 0).unwrap());
    }
    Ok(())
}
