//! The settings and warnings of a resident guest. No I/O.

use anyhow::ensure;
use euston_builder::adapter;
use euston_builder::project::File;
use euston_project::{Adapter, Mode};

use super::args::DeployArgs;
use super::limits::requests_per_pod;

/// `None` unless the guest is the result of an adapter that has modes.
pub(super) fn of(args: &DeployArgs) -> Option<Mode> {
    let project = args.project.as_ref()?;
    project
        .file
        .mode()
        .filter(|_| project.source == adapter::Output::of(&project.directory).wasm)
}

/// # Errors
/// If the guest was built for the other mode, or a setting has no effect on it.
pub(super) fn check(args: &DeployArgs, is_resident: bool) -> anyhow::Result<()> {
    if let Some(mode) = of(args) {
        ensure!(
            is_resident == (mode == Mode::Process),
            "the guest was not built for {} mode; build it again",
            mode.name()
        );
    }
    ensure!(
        !is_resident || args.sandbox_requests.is_none(),
        "--sandbox-requests has no effect in process mode, where one sandbox serves all requests"
    );
    ensure!(
        is_resident
            || args
                .project
                .iter()
                .all(|one| one.file.sandbox.workers.is_none()),
        "sandbox.workers requires a guest in process mode"
    );
    Ok(())
}

/// The settings under which a resident server differs from a single process.
pub(super) fn warnings(args: &DeployArgs) -> Vec<String> {
    let no_file = File::default();
    let file = args.project.as_ref().map_or(&no_file, |one| &one.file);
    let pods = args.replicas.max(file.replicas_min).max(file.replicas_max);
    let copies = match (pods > Some(1), file.sandbox.workers > Some(1)) {
        (true, true) => Some("replicas and sandbox workers"),
        (true, false) => Some("replicas"),
        (false, true) => Some("sandbox workers"),
        (false, false) => None,
    };
    let mut all = Vec::from_iter(copies.map(|copies| {
        format!("{copies} share no memory, and each runs its own timers; keep sessions and counters in a database or bucket")
    }));
    if args.scale_to_zero.is_some() && file.replicas_min < Some(1) {
        all.push(
            "scaling to zero ends the process, with its state in memory and its timers".to_owned(),
        );
    }
    if file.adapter == Some(Adapter::Python)
        && file.replicas_max > Some(1)
        && requests_per_pod(file).is_none()
    {
        all.push("the default of scaling.requests-per-pod suits only asynchronous code; set it, or sandbox.workers for a blocking application".to_owned());
    }
    all
}

/// For a project that is a handler only because of its edition.
pub(super) fn hint(args: &DeployArgs) -> Option<&'static str> {
    (of(args)? == Mode::Handler && args.project.as_ref()?.file.sandbox.mode.is_none()).then_some(
        "this application runs in short-lived sandboxes, so global variables and timers do not last. Under [sandbox] in euston.toml, \
         `mode = \"process\"` runs it as one process, and `mode = \"handler\"` hides this hint",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args(keys: &str) -> DeployArgs {
        let dir = tempfile::tempdir().unwrap();
        let text = format!("build = {{ adapter = 'python', entry = 'a' }}\n{keys}");
        std::fs::write(dir.path().join("euston.toml"), text).unwrap();
        DeployArgs::parse_flags([dir.path()])
            .unwrap()
            .with_project()
            .unwrap()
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
                "to-zero = '9s', max = 3, requests-per-pod = 9",
                "workers = 4",
                &["replicas", "scaling"],
                Some(9),
            ),
        ] {
            let args = args(&format!(
                "edition = 2\nscaling = {{{scaling}}}\nsandbox = {{{sandbox}}}"
            ));
            let found = warnings(&args);
            assert_eq!(found.len(), starts.len(), "{found:?}");
            assert!(
                found
                    .iter()
                    .zip(starts)
                    .all(|(one, start)| one.starts_with(start)),
                "{found:?}"
            );
            assert_eq!(requests_per_pod(&args.project.unwrap().file), target);
        }
    }

    #[test]
    fn a_build_of_the_other_mode_is_refused_and_only_an_implicit_handler_gets_the_hint() {
        for (keys, is_resident, has_hint) in [
            ("", false, true),
            ("sandbox.mode = 'handler'", false, false),
            ("edition = 2", true, false),
        ] {
            let args = args(keys);
            check(&args, is_resident).unwrap();
            check(&args, !is_resident).unwrap_err();
            assert_eq!(hint(&args).is_some(), has_hint, "{keys}");
        }
    }
}
