//! Measures how the control plane does with many nodes and pods.
//!
//! ```sh
//! bench-scale scheduler                                  # decisions alone, in memory
//! bench-scale cluster                                    # whole clusters of hollow nodes
//! bench-scale cluster --kubeconfig FILE --pid PID        # one that runs
//! bench-scale heartbeats                                 # what heartbeats cost
//! ```
//!
//! `cluster` stops adding pods after `--seconds`, so a slow machine measures fewer. With a high `--at-once`, the latencies are mostly
//! queueing time.
//!
//! To count work per pod, put uprobes on `PodSpec`'s decoder, encoder and `clone`, and on `__rust_alloc` and `__rust_realloc`, in a
//! binary with symbols. Subtract the counts of `perf stat` for two numbers of pods.

mod cluster;
mod costs;
mod decisions;
mod heartbeats;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Benchmarks with many nodes and pods
#[derive(Parser)]
struct Args {
    /// Print JSON
    #[arg(long, global = true)]
    json: bool,

    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Decide about pods in memory, without any API
    Scheduler(decisions::Args),
    /// Have Deployments place pods on hollow nodes (see `euston agent --hollow`)
    Cluster(cluster::Args),
    /// Send the heartbeats of many agents to a server in this process
    Heartbeats(heartbeats::Args),
}

#[tokio::main]
async fn main() -> ExitCode {
    match Box::pin(run(&Args::parse())).await {
        Ok(report) => {
            println!("{report}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn run(args: &Args) -> anyhow::Result<String> {
    Ok(match &args.command {
        Command::Scheduler(options) => {
            let rows = decisions::measure(options)?;
            match args.json {
                true => serde_json::to_string_pretty(&rows)?,
                false => decisions::report(&rows),
            }
        }
        Command::Cluster(options) => {
            let rows = Box::pin(cluster::measure(options)).await?;
            match args.json {
                true => serde_json::to_string_pretty(&rows)?,
                false => cluster::report(&rows),
            }
        }
        Command::Heartbeats(options) => {
            let rows = Box::pin(heartbeats::measure(options)).await?;
            match args.json {
                true => serde_json::to_string_pretty(&rows)?,
                false => heartbeats::report(&rows),
            }
        }
    })
}
