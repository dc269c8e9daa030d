//! Runs the case that its argument names. The output and exit code must not depend on the platform.

// rustls deprecates ring, which most projects still use.
#![allow(deprecated)]

mod protocols;
mod runtime;
mod shutdown;
mod sockets;

use std::process::ExitCode;

use service::Outcome;

fn main() -> Outcome<ExitCode> {
    let case = std::env::args().nth(1).unwrap_or_default();
    let _ = tokio_rustls::rustls::crypto::ring::default_provider().install_default();
    if case == "runtime" {
        runtime::without_io()?;
    }
    run(&case)
}

#[tokio::main(worker_threads = 2)]
async fn run(case: &str) -> Outcome<ExitCode> {
    match case {
        "runtime" => runtime::run().await?,
        "sockets" => sockets::run().await?,
        "http" => protocols::http().await?,
        "https" => protocols::https().await?,
        "grpc" => protocols::grpc().await?,
        "exit" => std::process::exit(3),
        "return" => return Ok(ExitCode::from(42)),
        "error" => return Err("no luck".into()),
        "panic" => panic!("no luck"),
        "thread" => std::thread::spawn(|| ()).join().unwrap(),
        _ => shutdown::run(case).await?,
    }
    Ok(ExitCode::SUCCESS)
}
