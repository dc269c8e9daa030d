//! The keys `sandbox.mode`, `sandbox.workers` and `sandbox.threads`.

use crate::content::Adapter;
use crate::reader::{Invalid, Reader};

const WORKERS_MAX: i64 = 32;
const THREADS_MAX: i64 = 256;

/// What the adapter of an interpreted language builds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mode {
    /// A guest whose sandbox lasts as long as its container.
    Process,
    /// A guest whose sandboxes start and end with the requests.
    Handler,
}

impl Mode {
    /// Its value of `sandbox.mode`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Process => "process",
            Self::Handler => "handler",
        }
    }

    fn parse(text: &str) -> Result<Self, String> {
        let mut all = [Self::Process, Self::Handler].into_iter();
        all.find(|mode| mode.name() == text)
            .ok_or_else(|| "expected process or handler".to_owned())
    }
}

/// The content of `[sandbox]`, except `requests`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sandbox {
    /// Without the edition's default.
    pub mode: Option<Mode>,
    /// The number of sandboxes of a resident guest in each pod.
    pub workers: Option<u8>,
    /// The number of WSGI requests that each of those serves at once. `None` means 1.
    pub threads: Option<u16>,
}

impl Sandbox {
    pub(crate) fn read(keys: &mut Reader) -> Result<Self, Invalid> {
        Ok(Self {
            mode: keys.string("sandbox.mode", Mode::parse)?,
            workers: keys.number("sandbox.workers", 1..=WORKERS_MAX)?,
            threads: keys.number("sandbox.threads", 1..=THREADS_MAX)?,
        })
    }
}

/// Refuses what needs no build to be refused. `mode` includes the default.
pub(crate) fn check_combinations(
    keys: &mut Reader,
    adapter: Option<Adapter>,
    mode: Option<Mode>,
    is_worker: bool,
) -> Result<(), Invalid> {
    let (is_handler, needs_process) = (
        mode == Some(Mode::Handler),
        "requires `mode = \"process\"` under [sandbox]",
    );
    let needs_interpreter = "requires the adapter python or typescript";
    let needs_server = "has no effect without requests; use `replicas` under [scaling]";
    for (key, applies, why) in [
        ("sandbox.mode", mode.is_some(), needs_interpreter),
        (
            "sandbox.requests",
            mode != Some(Mode::Process),
            "has no effect in process mode, where one sandbox serves all requests; remove it, or set `mode = \"handler\"`",
        ),
        (
            "sandbox.workers",
            !adapter.is_some_and(Adapter::builds_command),
            needs_interpreter,
        ),
        ("sandbox.workers", !is_handler, needs_process),
        ("sandbox.workers", !is_worker, needs_server),
        (
            "sandbox.threads",
            adapter == Some(Adapter::Python),
            "requires the adapter python",
        ),
        ("sandbox.threads", !is_handler, needs_process),
        ("sandbox.threads", !is_worker, needs_server),
        ("release", !is_handler, needs_process),
        ("workers", !is_handler, needs_process),
        ("worker", !(is_worker && is_handler), needs_process),
    ] {
        keys.require(key, applies, why)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::Settings;

    #[test]
    fn a_project_gets_its_mode_or_an_error_for_a_key_without_effect() {
        for (adapter, keys, expected) in [
            ("python", "", "Some(Handler)"),
            (
                "python",
                "sandbox.requests = 5\nworker = false",
                "Some(Handler)",
            ),
            (
                "python",
                "edition = 2\nsandbox.workers = 32",
                "Some(Process)",
            ),
            ("typescript", "edition = 2\nworker = true", "Some(Process)"),
            ("typescript", "sandbox.mode = 'process'", "Some(Process)"),
            (
                "python",
                "edition = 2\nsandbox = { mode = 'handler', requests = 5 }",
                "Some(Handler)",
            ),
            ("go", "edition = 2", "None"),
            (
                "go",
                "sandbox.mode = 'process'",
                "sandbox.mode: requires the adapter",
            ),
            (
                "tokio",
                "sandbox.workers = 2",
                "sandbox.workers: requires the adapter",
            ),
            (
                "python",
                "sandbox.mode = 'resident'",
                "expected process or handler",
            ),
            (
                "python",
                "edition = 2\nsandbox.requests = 5",
                "line 3: sandbox.requests: has no effect",
            ),
            (
                "python",
                "sandbox.workers = 2",
                "sandbox.workers: requires `mode",
            ),
            (
                "python",
                "edition = 2\nsandbox.workers = 33",
                "from 1 to 32",
            ),
            (
                "python",
                "edition = 2\nworker = true\nsandbox.workers = 2",
                "use `replicas`",
            ),
            ("python", "worker = true", "worker: requires `mode"),
            (
                "python",
                "edition = 2\nsandbox.threads = 256",
                "Some(Process)",
            ),
            (
                "python",
                "edition = 2\nsandbox.threads = 0",
                "from 1 to 256",
            ),
            (
                "python",
                "sandbox.threads = 2",
                "sandbox.threads: requires `mode",
            ),
            (
                "typescript",
                "edition = 2\nsandbox.threads = 2",
                "requires the adapter python",
            ),
            (
                "python",
                "edition = 2\nworker = true\nsandbox.threads = 2",
                "use `replicas`",
            ),
        ] {
            let text = format!("build = {{ adapter = '{adapter}', entry = 'a' }}\n{keys}");
            let found = Settings::parse(&text).map_or_else(
                |error| error.to_string(),
                |file| format!("{:?}", file.mode()),
            );
            assert!(found.contains(expected), "{text}: {found}");
        }
    }
}
