//! Chooses the type of workload for a guest, and refuses the settings that would have no effect on it. No I/O.

use anyhow::{bail, ensure};
use euston_builder::project::File;
use euston_project::Protocol;
use euston_release::HttpProtocol;
use euston_spin::App;

use super::args::DeployArgs;

#[derive(Clone, Copy)]
pub(super) enum Guest<'a> {
    Spin(&'a App),
    HttpHandler,
    /// A command that takes its requests from the node.
    Resident,
    /// No guest: the node serves files.
    Site,
    MessageHandler,
    Command,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Workload {
    /// A Deployment with a Service.
    Http(u16),
    /// The same for a command that opens its own socket, and whose requests the nodes read.
    Server(u16, HttpProtocol),
    /// The same if they only carry its bytes.
    Tcp(u16),
    /// A Deployment that only handles messages and cron events.
    Worker,
    /// A Deployment for a command without a port.
    Daemon,
    /// A command that runs to completion.
    Job,
}

impl Workload {
    pub(super) fn new(args: &DeployArgs, guest: Guest) -> anyhow::Result<Self> {
        let no_file = File::default();
        let file = args.project.as_ref().map_or(&no_file, |one| &one.file);
        let workload = match guest {
            Guest::Spin(app) if !app.command.is_empty() => Self::Job,
            Guest::Spin(app) if !app.trigger_types().contains(&euston_spin::HTTP) => Self::Worker,
            Guest::Resident if file.worker => Self::Daemon,
            Guest::Spin(_) | Guest::HttpHandler | Guest::Resident | Guest::Site => {
                Self::Http(args.port.unwrap_or(80))
            }
            Guest::MessageHandler => Self::Worker,
            Guest::Command => match (args.port, args.protocol.or(file.defaults.protocol)) {
                (Some(port), Some(Protocol::Http)) => Self::Server(port, HttpProtocol::Http),
                (Some(port), Some(Protocol::Grpc)) => Self::Server(port, HttpProtocol::Grpc),
                (Some(port), _) => Self::Tcp(port),
                (None, _) if file.worker => Self::Daemon,
                (None, _) => Self::Job,
            },
        };
        workload.check_address(args, file)?;
        workload.check_requests(args, file)?;
        workload.check_triggers(args, file, guest)?;
        Ok(workload)
    }

    pub(super) fn port(self) -> Option<u16> {
        match self {
            Self::Http(port) => Some(port),
            _ => self.socket_port(),
        }
    }

    /// The port that the guest opens itself.
    pub(super) fn socket_port(self) -> Option<u16> {
        match self {
            Self::Server(port, _) | Self::Tcp(port) => Some(port),
            _ => None,
        }
    }

    pub(super) fn protocol(self) -> Option<HttpProtocol> {
        match self {
            Self::Server(_, protocol) => Some(protocol),
            _ => None,
        }
    }

    /// Whether the nodes see each request to its Service.
    pub(super) fn has_requests(self) -> bool {
        matches!(self, Self::Http(_) | Self::Server(..))
    }

    /// Whether the rollout check has calls to count.
    pub(super) fn can_be_checked(self) -> bool {
        self.has_requests() || self == Self::Worker
    }

    pub(super) fn kind(self) -> &'static str {
        match self {
            Self::Job => "Job",
            _ => "Deployment",
        }
    }

    /// The end of an error about a setting that applies to HTTP servers.
    fn remedy(self) -> &'static str {
        match self {
            Self::Tcp(_) => "; for such a server, use --protocol http or grpc",
            Self::Job | Self::Daemon => "; for such a server, use --port and --protocol",
            _ => "",
        }
    }

    fn check_address(self, args: &DeployArgs, file: &File) -> anyhow::Result<()> {
        ensure!(
            self != Self::Daemon || (args.port.is_none() && file.site.is_none()),
            "`worker` serves nothing, so it takes no port and no [static]"
        );
        ensure!(
            self.port().is_some() || args.port.or(args.node_port).is_none(),
            "the guest has no port to expose; it must handle HTTP, or be a command with --port"
        );
        ensure!(
            args.domain.is_empty() || self.port().is_some(),
            "a domain requires a guest that serves HTTP{}",
            self.remedy()
        );
        ensure!(
            args.protocol.is_none() || self.socket_port().is_some(),
            "a protocol requires a command that listens on a socket, and its --port"
        );
        ensure!(
            !file.worker || self == Self::Daemon,
            "`worker` requires a command without a port; remove it from euston.toml"
        );
        Ok(())
    }

    fn check_requests(self, args: &DeployArgs, file: &File) -> anyhow::Result<()> {
        let is_server = self.protocol().is_some();
        let is_http_handler = matches!(self, Self::Http(_));
        let http = (is_http_handler, "HTTP requests");
        let calls = (
            is_http_handler || self == Self::Worker,
            "HTTP requests, messages or cron events",
        );
        for (setting, is_set, (applies, subject)) in [
            ("--sandbox-requests", args.sandbox_requests.is_some(), http),
            // A server on a socket also gets connections that no node reads.
            (
                "protect-event-paths",
                file.protect_event_paths && self.port().is_some(),
                http,
            ),
            (
                "limits.request-timeout",
                file.request_timeout.is_some(),
                calls,
            ),
            (
                "limits.requests-at-once",
                file.requests_at_once.is_some() && !is_server,
                calls,
            ),
        ] {
            ensure!(
                !is_set || !is_server,
                "{setting} has no effect on a server that listens on its own socket"
            );
            ensure!(
                !is_set || applies,
                "{setting} requires a guest that handles {subject}"
            );
        }
        ensure!(
            !is_server || file.requests_at_once.is_none() || args.scale_to_zero.is_some(),
            "limits.requests-at-once applies to a server only with `to-zero` under [scaling]"
        );
        ensure!(
            !file.rollout_check || self.can_be_checked(),
            "rollout-check requires a guest that handles HTTP requests, messages or cron events{}",
            self.remedy()
        );
        Ok(())
    }

    fn check_triggers(self, args: &DeployArgs, file: &File, guest: Guest) -> anyhow::Result<()> {
        match (guest, file.subjects.is_empty()) {
            (Guest::MessageHandler, true) => bail!(
                "a message handler needs subjects; set `subscriptions` in [messaging] of euston.toml"
            ),
            (Guest::Spin(_) | Guest::Site | Guest::Resident | Guest::Command, false) => {
                bail!("[messaging] requires a component that exports a wasmcloud:messaging handler")
            }
            _ => {}
        }
        let can_wake = match guest {
            Guest::Spin(app) => !app.needs_pod(),
            _ => self.has_requests() && file.subjects.is_empty(),
        };
        ensure!(
            args.scale_to_zero.is_none() || can_wake,
            "--scale-to-zero requires a guest that handles only HTTP requests and cron events{}",
            self.remedy()
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_gets_its_workload_or_an_error_for_a_setting_without_effect() {
        let dir = tempfile::tempdir().unwrap();
        let server = "--port 81 --protocol http";
        for (keys, flags, expected) in [
            ("", "--port 81", "Tcp(81)"),
            ("edition = 2", "--port 81", "Server(81, Http)"),
            ("edition = 2", "--port 81 --protocol tcp", "Tcp(81)"),
            ("edition = 2", "", "Job"),
            (
                "protocol = 'grpc'\nrollout-check = true",
                "--port 81 --scale-to-zero",
                "Server(81, Grpc)",
            ),
            ("worker = true", "", "Daemon"),
            ("worker = true", "--port 81", "without a port"),
            (
                "worker = true\nrollout-check = true",
                "",
                "rollout-check requires",
            ),
            ("protocol = 'http'", "", "its --port"),
            ("", "--port 81 --scale-to-zero", "use --protocol"),
            ("sandbox.requests = 2", server, "no effect"),
            ("protect-event-paths = true", server, "no effect"),
            ("limits.request-timeout = '1s'", server, "no effect"),
            ("limits.requests-at-once = 1", server, "only with `to-zero`"),
        ] {
            let text = format!("build = {{ adapter = 'go', entry = '.' }}\n{keys}");
            std::fs::write(dir.path().join("euston.toml"), text).unwrap();
            let mut args = DeployArgs::parse_flags(flags.split_whitespace()).unwrap();
            args.path = dir.path().to_owned();
            let found = match Workload::new(&args.with_project().unwrap(), Guest::Command) {
                Ok(workload) => format!("{workload:?}"),
                Err(error) => error.to_string(),
            };
            assert!(found.contains(expected), "{keys} {flags}: {found}");
        }
    }
}
