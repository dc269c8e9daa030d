//! Chooses the type of workload for a guest, and refuses the settings that would have no effect on it. No I/O.

use anyhow::{bail, ensure};
use euston_project::{Adapter, Events, Protocol};
use euston_release::HttpProtocol;
use euston_spin::App;

use crate::developer::deploy::settings::Settings;

#[derive(Clone, Copy)]
pub(crate) enum Guest<'a> {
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
pub(crate) enum Workload {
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
    pub(crate) fn new(settings: &Settings, guest: Guest) -> anyhow::Result<Self> {
        let workload = match guest {
            Guest::Spin(app) if !app.command.is_empty() => Self::Job,
            Guest::Spin(app) if !app.trigger_types().contains(&euston_spin::HTTP) => Self::Worker,
            Guest::Resident if settings.worker => Self::Daemon,
            // A Python script can run its own server.
            Guest::Resident
                if settings.protocol.is_some() && settings.adapter == Some(Adapter::Python) =>
            {
                return Self::new(settings, Guest::Command);
            }
            Guest::Spin(_) | Guest::HttpHandler | Guest::Resident | Guest::Site => {
                Self::Http(settings.port.unwrap_or(80))
            }
            Guest::MessageHandler => Self::Worker,
            Guest::Command => match (
                settings.port,
                settings.protocol.or(settings.defaults.protocol),
            ) {
                (Some(port), Some(Protocol::Http)) => Self::Server(port, HttpProtocol::Http),
                (Some(port), Some(Protocol::Grpc)) => Self::Server(port, HttpProtocol::Grpc),
                (Some(port), _) => Self::Tcp(port),
                (None, _) if settings.worker => Self::Daemon,
                (None, _) => Self::Job,
            },
        };
        workload.check_address(settings)?;
        workload.check_requests(settings)?;
        workload.check_triggers(settings, guest)?;
        Ok(workload)
    }

    pub(crate) fn port(self) -> Option<u16> {
        match self {
            Self::Http(port) => Some(port),
            _ => self.socket_port(),
        }
    }

    /// The port that the guest opens itself.
    pub(crate) fn socket_port(self) -> Option<u16> {
        match self {
            Self::Server(port, _) | Self::Tcp(port) => Some(port),
            _ => None,
        }
    }

    pub(crate) fn protocol(self) -> Option<HttpProtocol> {
        match self {
            Self::Server(_, protocol) => Some(protocol),
            _ => None,
        }
    }

    /// Whether the nodes see each request to its Service.
    pub(crate) fn has_requests(self) -> bool {
        matches!(self, Self::Http(_) | Self::Server(..))
    }

    /// Whether the rollout check has calls to count.
    pub(crate) fn can_be_checked(self) -> bool {
        self.has_requests() || self == Self::Worker
    }

    /// With the edition's default. During a check, most requests under `--watch` would still get the previous edit.
    pub(crate) fn has_rollout_check(self, settings: &Settings) -> bool {
        settings.rollout_check
            || settings.defaults.rollout_check && !settings.is_watched && self.can_be_checked()
    }

    /// With the edition's default.
    pub(crate) fn protects_event_paths(self, settings: &Settings) -> bool {
        settings.protect_event_paths
            || settings.defaults.protect_event_paths && matches!(self, Self::Http(_))
    }

    /// The warning if that default cannot apply.
    pub(crate) fn unprotected_paths(self, settings: &Settings) -> Option<String> {
        let has_paths = |all: &Events| !all.subscriptions.is_empty() || !all.schedules.is_empty();
        let is_wanted = settings.defaults.protect_event_paths
            && settings.events.as_ref().is_some_and(has_paths);
        (is_wanted && !matches!(self, Self::Http(_))).then(|| {
            "any client can call the paths in [events], because the guest listens on its own socket; \
             set `protect-event-paths = false` to accept that"
                .to_owned()
        })
    }

    pub(crate) fn kind(self) -> &'static str {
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

    fn check_address(self, settings: &Settings) -> anyhow::Result<()> {
        ensure!(
            self != Self::Daemon || (settings.port.is_none() && !settings.has_site),
            "`worker` serves nothing, so it takes no port and no [static]"
        );
        ensure!(
            self.port().is_some() || settings.port.or(settings.node_port).is_none(),
            "the guest has no port to expose; it must handle HTTP, or be a command with --port"
        );
        ensure!(
            settings.domains.is_empty() || self.port().is_some(),
            "a domain requires a guest that serves HTTP{}",
            self.remedy()
        );
        ensure!(
            settings.protocol.is_none() || self.socket_port().is_some(),
            "a protocol requires a command that listens on a socket, and its --port"
        );
        ensure!(
            !settings.worker || self == Self::Daemon,
            "`worker` requires a command without a port; remove it from euston.toml"
        );
        Ok(())
    }

    fn check_requests(self, settings: &Settings) -> anyhow::Result<()> {
        let is_server = self.protocol().is_some();
        let is_http_handler = matches!(self, Self::Http(_));
        let http = (is_http_handler, "HTTP requests");
        let calls = (
            is_http_handler || self == Self::Worker,
            "HTTP requests, messages or cron events",
        );
        for (setting, is_set, (applies, subject)) in [
            (
                "--sandbox-requests",
                settings.sandbox_requests.is_some(),
                http,
            ),
            // A server on a socket also gets connections that no node reads.
            (
                "protect-event-paths",
                settings.protect_event_paths && self.port().is_some(),
                http,
            ),
            (
                "limits.request-timeout",
                settings.limits.request_timeout.is_some(),
                calls,
            ),
            (
                "limits.requests-at-once",
                settings.limits.requests_at_once.is_some() && !is_server,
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
            !is_server
                || settings.limits.requests_at_once.is_none()
                || settings.scaling.to_zero.is_some(),
            "limits.requests-at-once applies to a server only with `to-zero` under [scaling]"
        );
        ensure!(
            !settings.rollout_check || self.can_be_checked(),
            "rollout-check requires a guest that handles HTTP requests, messages or cron events{}",
            self.remedy()
        );
        Ok(())
    }

    fn check_triggers(self, settings: &Settings, guest: Guest) -> anyhow::Result<()> {
        match (guest, settings.subjects.is_empty()) {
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
            _ => self.has_requests() && settings.subjects.is_empty(),
        };
        ensure!(
            settings.scaling.to_zero.is_none() || can_wake,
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
    fn a_default_applies_only_to_the_workloads_that_support_it() {
        let events = "[[events.subscriptions]]\nname = 'a'";
        let accepted = format!("protect-event-paths = false\n{events}");
        for (workload, keys, expected) in [
            (Workload::Http(80), events, (true, true, false)),
            (Workload::Http(80), &accepted, (true, false, false)),
            (Workload::Worker, "", (true, false, false)),
            (Workload::Daemon, "", (false, false, false)),
            (
                Workload::Server(80, HttpProtocol::Http),
                events,
                (true, false, true),
            ),
            (Workload::Job, "[events]", (false, false, false)),
            (Workload::Tcp(80), events, (false, false, true)),
            (Workload::Tcp(80), &accepted, (false, false, false)),
        ] {
            let settings = &Settings::example(&format!("edition = 2\n{keys}"), "").unwrap();
            let warns = workload.unprotected_paths(settings).is_some();
            let found = (
                workload.has_rollout_check(settings),
                workload.protects_event_paths(settings),
                warns,
            );
            assert_eq!(found, expected, "{workload:?} {keys}");
        }
    }

    #[test]
    fn a_python_process_with_a_protocol_opens_its_own_socket() {
        for (adapter, keys, expected) in [
            ("python", "port = 81", "Http(81)"),
            ("python", "port = 81\nprotocol = 'http'", "Server(81, Http)"),
            ("python", "port = 81\nprotocol = 'tcp'", "Tcp(81)"),
            ("python", "protocol = 'http'", "its --port"),
            ("typescript", "port = 81\nprotocol = 'http'", "requires a"),
        ] {
            let text = format!("build = {{ adapter = '{adapter}', entry = 'a' }}\n{keys}");
            let settings = Settings::example(&format!("edition = 2\n{text}"), "").unwrap();
            let found = format!("{:?}", Workload::new(&settings, Guest::Resident));
            assert!(found.contains(expected), "{text}: {found}");
        }
    }

    #[test]
    fn a_command_gets_its_workload_or_an_error_for_a_setting_without_effect() {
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
            let found =
                match Workload::new(&Settings::example(&text, flags).unwrap(), Guest::Command) {
                    Ok(workload) => format!("{workload:?}"),
                    Err(error) => error.to_string(),
                };
            assert!(found.contains(expected), "{keys} {flags}: {found}");
        }
    }
}
