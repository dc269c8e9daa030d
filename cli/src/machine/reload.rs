//! `euston reload`: sends SIGHUP, and waits for the result.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use euston_machine::text_file;
use euston_supervisor::reload::status::Status;
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use serde::Deserialize;

use crate::common::output::{self, Format};
use crate::common::parse::duration;

const POLL: Duration = Duration::from_millis(50);

#[derive(Args, Debug)]
pub(crate) struct ReloadArgs {
    /// Data directory of the server or agent [default: that of --config, or euston-data]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Its configuration file
    #[arg(id = "config_of_service", long = "config", value_name = "FILE")]
    config: Option<PathBuf>,
    /// How long to wait for the result. The reload continues after that
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "20m")]
    timeout: Duration,
}

#[derive(Deserialize)]
struct Config {
    #[serde(rename = "data-dir")]
    data_dir: Option<PathBuf>,
}

impl ReloadArgs {
    fn data_dir(&self) -> anyhow::Result<PathBuf> {
        let mut dir = self.data_dir.clone();
        if let Some(file) = self.config.as_ref().filter(|_| dir.is_none()) {
            let config: Option<Config> = serde_saphyr::from_str(&text_file::read(file)?)
                // A rendered error would quote lines of the file, which can hold a token.
                .map_err(|error| anyhow::anyhow!("{}", error.without_snippet()))
                .with_context(|| format!("cannot use the configuration file {}", file.display()))?;
            dir = config.and_then(|config| config.data_dir);
        }
        Ok(dir.unwrap_or_else(|| "euston-data".into()))
    }
}

/// # Errors
/// When nothing runs in the data directory, or the reload fails.
pub(crate) async fn run(args: &ReloadArgs, format: Format) -> anyhow::Result<()> {
    let status = tokio::time::timeout(args.timeout, reload(&args.data_dir()?)).await;
    let status = status
        .ok()
        .context("the reload has not ended yet; see the log of the server or agent")??;
    if let Some(failure) = &status.failure {
        bail!("{failure}; Euston {} keeps running", status.version);
    }
    output::text(&match format {
        Format::Json => format!(
            "{}\n",
            serde_json::json!({"pid": status.pid, "version": status.version})
        ),
        Format::Text => format!(
            "Reloaded: process {} runs Euston {}.\n",
            status.pid, status.version
        ),
    })
}

async fn reload(dir: &Path) -> anyhow::Result<Status> {
    let shown = dir.display();
    let opened =
        File::open(dir).with_context(|| format!("cannot open the data directory {shown}"))?;
    let first = Status::read(dir)?;
    // The pid of a process that was killed may be another's by now. A reload releases the lock for a moment.
    let is_locked = matches!(opened.try_lock_shared(), Err(TryLockError::WouldBlock));
    drop(opened);
    ensure!(
        is_locked || first.as_ref().is_some_and(|first| first.is_reloading),
        "no server or agent runs in {shown}; name its directory with --data-dir"
    );
    let first = first.with_context(|| {
        format!("the process in {shown} is not ready yet, or of a release that must be restarted instead")
    })?;
    let pid = i32::try_from(first.pid)
        .ok()
        .and_then(Pid::from_raw)
        .context("invalid pid")?;
    let before = until(dir, pid, |status| !status.is_reloading).await?;
    kill_process(pid, Signal::HUP)
        .with_context(|| format!("cannot signal the process {}", first.pid))?;
    until(dir, pid, |status| status.reloads > before.reloads).await
}

async fn until(
    dir: &Path,
    pid: Pid,
    is_reached: impl Fn(&Status) -> bool,
) -> anyhow::Result<Status> {
    loop {
        let status =
            Status::read(dir)?.filter(|_| test_kill_process(pid) != Err(rustix::io::Errno::SRCH));
        let status = status.context("the process has exited; see its log")?;
        if is_reached(&status) {
            return Ok(status);
        }
        tokio::time::sleep(POLL).await;
    }
}
