//! The CPU time of loading a dump, in all processes of the cluster and its client, beside that of `sqlite3`.

use std::fmt::Write;

use anyhow::{Context, ensure};
use tokio::process::Command;

use crate::cluster::Setting;
use crate::machine;
use crate::rows::{Figure, Rows};
use crate::servers::Servers;

/// The figures are medians.
const RUNS: usize = 3;

pub(super) async fn measure(
    at: &Setting<'_>,
    servers: &Servers,
    rows: &mut Rows,
) -> anyhow::Result<()> {
    let euston = |args: &[&str]| {
        let mut command = Command::new(at.euston);
        command
            .arg("db")
            .args(args)
            .args(["--kubeconfig", "s0/kubeconfig"]);
        command
    };
    let mut cluster = Vec::new();
    for process in servers.processes.iter().chain(&servers.agents) {
        cluster.push(process.id()?);
        cluster.extend(machine::children(process.id()?));
    }
    // The first use creates the data log.
    ticks(
        euston(&["execute", "first", "--create", "SELECT 1"]).current_dir(&servers.data),
        &[],
    )
    .await?;
    for megabytes in [5, 30] {
        std::fs::write(servers.data.join("dump.sql"), dump(megabytes * 1_000_000)?)?;
        for tool in ["sqlite3", "execute", "import"] {
            let median = async {
                let mut times = Vec::new();
                for run in 0..RUNS {
                    let name = format!("{tool}-{megabytes}-{run}");
                    let (mut command, others) = match tool {
                        "execute" => (
                            euston(&[tool, &name, "--create", "@dump.sql"]),
                            &cluster[..],
                        ),
                        "import" => (euston(&[tool, &name, "dump.sql"]), &cluster[..]),
                        _ => {
                            let mut shell = Command::new(tool);
                            shell.args(["-bail", &name, ".read dump.sql"]);
                            (shell, &[][..])
                        }
                    };
                    times.push(ticks(command.current_dir(&servers.data), others).await?);
                }
                times.sort_unstable();
                let (value, unit) = (times[RUNS / 2] as f64 * 10.0, "ms of CPU");
                Ok(Figure::Amount { value, unit })
            };
            rows.add(&format!("{megabytes} MB, {tool}"), median).await;
        }
    }
    Ok(())
}

/// The CPU time of a command, and of `others` while it runs.
async fn ticks(command: &mut Command, others: &[u32]) -> anyhow::Result<u64> {
    let total = || {
        let running = others.iter().map(|pid| machine::cpu_ticks(*pid));
        running
            .chain([machine::ended_children_ticks()])
            .sum::<anyhow::Result<u64>>()
    };
    let before = total()?;
    let output = command.kill_on_drop(true).output().await;
    let output =
        output.with_context(|| format!("cannot run {:?}", command.as_std().get_program()))?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(total()? - before)
}

/// In the form of `sqlite3 .dump`, with rows of about 100 bytes.
fn dump(bytes: usize) -> anyhow::Result<String> {
    let mut text = "PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;
CREATE TABLE orders (id INTEGER PRIMARY KEY, customer TEXT NOT NULL, total REAL, note TEXT);\n"
        .to_owned();
    let mut id = 0_u64;
    while text.len() < bytes {
        id += 1;
        let (customer, total) = (id * 7919 % 10_007, id % 500);
        writeln!(
            text,
            "INSERT INTO orders VALUES({id},'customer-{customer}@example.com',{total}.25,'two boxes; leave them at the door');"
        )?;
    }
    Ok(text + "CREATE INDEX by_customer ON orders (customer);\nCOMMIT;\n")
}
