//! The settings and warnings of a resident guest. No I/O.

use anyhow::ensure;
use euston_project::{Adapter, Mode};

use super::limits::requests_per_pod;
use crate::developer::deploy::settings::Settings;

/// # Errors
/// If the guest was built for the other mode, or a setting has no effect on it.
pub(crate) fn check(settings: &Settings, is_resident: bool) -> anyhow::Result<()> {
    if let Some(mode) = settings.mode {
        ensure!(
            is_resident == (mode == Mode::Process),
            "the guest was not built for {} mode; build it again",
            mode.name()
        );
    }
    ensure!(
        !is_resident || settings.sandbox_requests.is_none(),
        "--sandbox-requests has no effect in process mode, where one sandbox serves all requests"
    );
    ensure!(
        is_resident || settings.sandbox.workers.is_none(),
        "sandbox.workers requires a guest in process mode"
    );
    Ok(())
}

/// # Errors
/// If a setting configures the adapter's server.
pub(crate) fn check_own_socket(settings: &Settings) -> anyhow::Result<()> {
    ensure!(
        settings.sandbox.workers.is_none() && settings.sandbox.threads.is_none(),
        "with `protocol`, the program runs its own server, so sandbox.workers and sandbox.threads have no effect; configure that server, or set `replicas` under [scaling]"
    );
    Ok(())
}

/// The settings under which a resident server differs from a single process.
pub(crate) fn warnings(settings: &Settings) -> Vec<String> {
    let pods = settings
        .scaling
        .replicas
        .max(settings.scaling.min)
        .max(settings.scaling.max);
    let copies = match (pods > Some(1), settings.sandbox.workers > Some(1)) {
        (true, true) => Some("replicas and sandbox workers"),
        (true, false) => Some("replicas"),
        (false, true) => Some("sandbox workers"),
        (false, false) => None,
    };
    let mut all = Vec::from_iter(copies.map(|copies| {
        format!("{copies} share no memory, and each runs its own timers; keep sessions and counters in a database or bucket")
    }));
    if settings.scaling.to_zero.is_some() && settings.scaling.min < Some(1) {
        all.push(
            "scaling to zero ends the process, with its state in memory and its timers".to_owned(),
        );
    }
    if settings.adapter == Some(Adapter::Python)
        && settings.protocol.is_none()
        && settings.scaling.max > Some(1)
        && requests_per_pod(settings).is_none()
    {
        all.push("the default of scaling.requests-per-pod suits only asynchronous code; set it, or sandbox.threads or sandbox.workers for a blocking application".to_owned());
    }
    all
}

/// For a project that is a handler only because of its edition.
pub(crate) fn hint(settings: &Settings) -> Option<&'static str> {
    (settings.mode == Some(Mode::Handler) && settings.sandbox.mode.is_none()).then_some(
        "this application runs in short-lived sandboxes, so global variables and timers do not last. Under [sandbox] in euston.toml, \
         `mode = \"process\"` runs it as one process, and `mode = \"handler\"` hides this hint",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(keys: &str) -> Settings {
        let text = format!("build = {{ adapter = 'python', entry = 'a' }}\n{keys}");
        Settings::example(&text, "").unwrap()
    }

    #[test]
    fn scaling_decides_the_warnings_and_the_target() {
        for (scaling, sandbox, starts, target) in [
            ("replicas = 1", "workers = 1", &[][..], None),
            ("replicas = 2", "", &["replicas share"], None),
            ("", "workers = 4", &["sandbox workers share"], None),
            ("to-zero = '9s'", "", &["scaling to zero"], None),
            (
                "to-zero = '9s', min = 1, max = 3",
                "",
                &["replicas", "the default"],
                None,
            ),
            (
                "to-zero = '9s', min = 1, max = 3",
                "workers = 4",
                &["replicas and"],
                Some(4),
            ),
            (
                "to-zero = '9s', min = 1, max = 3",
                "threads = 8",
                &["replicas share"],
                Some(8),
            ),
            (
                "to-zero = '9s', min = 1, max = 3",
                "workers = 2, threads = 8",
                &["replicas and"],
                Some(16),
            ),
            (
                "to-zero = '9s', max = 3, requests-per-pod = 9",
                "workers = 4",
                &["replicas", "scaling"],
                Some(9),
            ),
        ] {
            let settings = settings(&format!(
                "edition = 2\nscaling = {{{scaling}}}\nsandbox = {{{sandbox}}}"
            ));
            let found = warnings(&settings);
            assert_eq!(found.len(), starts.len(), "{found:?}");
            assert!(
                found
                    .iter()
                    .zip(starts)
                    .all(|(one, start)| one.starts_with(start)),
                "{found:?}"
            );
            assert_eq!(requests_per_pod(&settings), target);
        }
    }

    #[test]
    fn a_build_of_the_other_mode_is_refused_and_only_an_implicit_handler_gets_the_hint() {
        for (keys, is_resident, has_hint) in [
            ("", false, true),
            ("sandbox.mode = 'handler'", false, false),
            ("edition = 2", true, false),
        ] {
            let settings = settings(keys);
            check(&settings, is_resident).unwrap();
            check(&settings, !is_resident).unwrap_err();
            assert_eq!(hint(&settings).is_some(), has_hint, "{keys}");
        }
    }
}
