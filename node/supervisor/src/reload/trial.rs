//! Starts a new binary's control plane on an empty store, because nothing can undo a crash after the `exec`.

use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use std::{fs, io};

use anyhow::bail;
use euston_platform::process;
use tokio::io::AsyncReadExt;
use tokio::process::Command;

/// In the data directory, where the node cannot read its keys.
const DIRECTORY: &str = "reload-trial";
const START_MAX: Duration = Duration::from_secs(120);
/// With less, the trial could take the space that the running store needs.
const FREE_BYTES_MIN: u64 = 256 << 20;

/// # Errors
/// If `program` crashes or hangs. An error that it reports may be the trial's own, such as a port in use, and after the `exec` it
/// would lead back to this binary.
pub(super) async fn run(program: &Path, data_dir: &Path) -> anyhow::Result<()> {
    let inode = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
    if inode(program) == inode(&process::executable()) {
        return Ok(());
    }
    let dir = data_dir.join(DIRECTORY);
    // Left by a process that was killed.
    let _ = fs::remove_dir_all(&dir);
    let ended = tokio::time::timeout(START_MAX, start(program, data_dir)).await;
    let _ = fs::remove_dir_all(&dir);
    let cause = match ended {
        Ok(Ok(None)) => return Ok(()),
        Ok(Ok(Some(status))) if status.code() == Some(1) => status.to_string(),
        Ok(Err(error)) => error.to_string(),
        Ok(Ok(Some(status))) => bail!("in a trial, its control plane ended with {status}"),
        Err(_) => bail!("in a trial, its control plane did not start within {START_MAX:?}"),
    };
    tracing::warn!(cause, "reloading without a trial of the new control plane");
    Ok(())
}

/// How it has ended, unless it became ready. Uses only flags that every release has.
#[allow(unsafe_code)] // see SAFETY
async fn start(program: &Path, data_dir: &Path) -> io::Result<Option<ExitStatus>> {
    let disk = rustix::fs::statvfs(data_dir)?;
    if disk.f_bavail.saturating_mul(disk.f_frsize) < FREE_BYTES_MIN {
        return Err(io::ErrorKind::StorageFull.into());
    }
    let mut command = Command::new(program);
    command.args([
        "server",
        "--no-agent",
        "--name=trial",
        "--address=127.0.0.1",
    ]);
    let ports = ["api", "peer"].map(|flag| (flag, TcpListener::bind((Ipv4Addr::LOCALHOST, 0))));
    for (flag, free) in ports {
        command.arg(format!("--{flag}-port={}", free?.local_addr()?.port()));
    }
    command
        .arg("--data-dir")
        .arg(data_dir.join(DIRECTORY))
        .env_remove("NOTIFY_SOCKET")
        .env_remove("EUSTON_TOKEN")
        .envs([("OTEL_SDK_DISABLED", "true"), ("RUST_LOG", "error")])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .kill_on_drop(true);
    if cfg!(target_os = "linux") {
        // SAFETY: there it is a single system call.
        unsafe { command.pre_exec(process::exit_with_parent) };
    }
    let mut child = command.spawn()?;
    // A server prints nothing before its summary.
    let mut summary = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
    match summary.read(&mut [0]).await? {
        0 => child.wait().await.map(Some),
        _ => child.kill().await.map(|()| None),
    }
}
