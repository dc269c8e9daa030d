//! Logs go to stderr; results go to stdout.

mod fold;

use std::backtrace::Backtrace;
use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;

use euston_platform::stdio::{STDERR, STDOUT};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::{EnvFilter, Layer};

#[derive(clap::Args, Debug, Clone)]
pub(crate) struct LoggingArgs {
    /// Format of the log on stderr
    #[arg(long, global = true, value_enum, value_name = "FORMAT", default_value_t = LogFormat::Text)]
    log_format: LogFormat,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum LogFormat {
    Text,
    Json,
}

/// The end of the message that a server or agent prints when it is ready. A systemd service has no terminal.
pub(crate) fn stop_hint() -> &'static str {
    match std::env::var_os("NOTIFY_SOCKET") {
        Some(_) => "",
        None => "\nCtrl-C stops it.\n",
    }
}

/// Starts logging: warnings, leader changes and reloads with repeats folded, unless `-v` or `RUST_LOG` asks for more.
pub(crate) fn start(options: &LoggingArgs, verbose: u8) {
    // "euston" is a prefix of the names of all our crates but one. kube warns of each rejected
    // watch, which is routine when a node watches objects of pods that were just deleted. Our
    // informers log failures that persist. kube also logs failed requests, which their callers report.
    let asked = match verbose {
        0 => {
            "warn,kube_runtime::watcher=error,kube_client::client::builder=off,raft_store::leader=info,euston_supervisor::reload=info"
        }
        1 => "warn,kube_runtime::watcher=error,euston=info,raft_store=info",
        2 => "info,euston=debug,raft_store=debug",
        _ => "debug,euston=trace,raft_store=trace",
    };
    let custom = EnvFilter::try_from_default_env().ok();
    let fold = (verbose == 0 && custom.is_none()).then_some(fold::Fold);
    let filter = custom.unwrap_or_else(|| EnvFilter::new(asked));
    // See <https://no-color.org>.
    let is_plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    let output = tracing_subscriber::fmt::layer().with_writer(|| Log);
    let output = match options.log_format {
        LogFormat::Text => output
            .with_ansi(!is_plain && io::stderr().is_terminal())
            .boxed(),
        LogFormat::Json => output.json().boxed(),
    };
    let subscriber = tracing_subscriber::registry()
        .with(output)
        .with(fold)
        .with(filter);
    // Fails only if logging was started before, which nothing else in this program does.
    let _ = tracing::subscriber::set_global_default(subscriber);
}

/// From now on, no log line, panic or result waits for its reader. A stalled journal would otherwise stop any thread.
pub(crate) fn never_block() {
    let report = |lines| {
        tracing::warn!(
            lines,
            "dropped log lines, because they could not be written"
        )
    };
    // On a terminal, results must stay in order with progress messages.
    let stdout = (!io::stdout().is_terminal()).then(|| STDOUT.start(io::stdout(), drop));
    if let Err(error) = STDERR.start(io::stderr(), report).and(stdout.transpose()) {
        return tracing::warn!(%error, "cannot start the log's thread, so logging may block");
    }
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let mut text = format!(
            "thread '{}' {panic}\n",
            thread.name().unwrap_or("<unnamed>")
        );
        if std::env::var_os("RUST_BACKTRACE").is_some_and(|value| value != "0") {
            text += &Backtrace::force_capture().to_string();
        }
        STDERR.push(text.as_bytes());
        // The process may end next.
        STDERR.flush();
    }));
}

/// Gets one write for each event.
struct Log;

impl Write for Log {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if !STDERR.push(line) {
            io::stderr().write_all(line)?;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Logs the remaining counts of folded messages, and writes what is queued.
pub(crate) fn flush() {
    fold::flush();
    STDOUT.flush();
    STDERR.flush();
}

/// Ends the process with the exit code of a guest, and without a message.
#[derive(Debug, thiserror::Error)]
#[error("exit code {0}")]
pub(crate) struct ExitWith(pub(crate) u8);

/// As [`flush`], and logs the error that ends the process.
pub(crate) fn finish(options: &LoggingArgs, result: anyhow::Result<()>) -> ExitCode {
    flush();
    let Err(error) = result else {
        return ExitCode::SUCCESS;
    };
    if let Some(ExitWith(code)) = error.downcast_ref() {
        return ExitCode::from(*code);
    }
    let message = crate::common::output::sentence(&error);
    if options.log_format == LogFormat::Json && tracing::enabled!(tracing::Level::ERROR) {
        tracing::error!("{message}");
    } else {
        print_error(&message);
    }
    flush();
    ExitCode::FAILURE
}

pub(crate) fn print_error(message: &str) {
    let line = format!("error: {message}\n");
    // There is no other place to report a failure.
    let _ = Log.write_all(super::terminal::for_stream(&io::stderr(), &line).as_bytes());
    STDERR.flush();
}
