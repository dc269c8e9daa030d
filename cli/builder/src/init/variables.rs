//! Takes over the variables of a Dockerfile and of the commands that start a server.

use std::collections::BTreeMap;

use euston_project::values;

use super::application::{Application, Started};
use super::draft::Draft;
use crate::credentials::is_credential;
use crate::launch::{Variable, Variables};
use crate::python;

/// The variables that only an image's tools need. A name that ends with `_` is a prefix.
const OF_TOOLS: &[&str] = &[
    "PATH",
    "LD_LIBRARY_PATH",
    "DEBIAN_",
    "PYTHONUNBUFFERED",
    "PYTHONDONTWRITEBYTECODE",
    "PYTHONFAULTHANDLER",
    "PIP_",
    "POETRY_",
    "PIPENV_",
    "UV_",
    "VIRTUAL_ENV",
    "NPM_CONFIG_",
    "npm_config_",
    "YARN_",
    "PNPM_",
    "COREPACK_",
    "HUSKY",
    "NEXT_TELEMETRY_DISABLED",
    "CGO_",
    "GOOS",
    "GOARCH",
    "GOARM",
    "GOPATH",
    "GOPROXY",
    "GOCACHE",
    "GOMODCACHE",
    "GOBIN",
    "GO111MODULE",
    "GOTOOLCHAIN",
    "GOFLAGS",
    "GOEXPERIMENT",
    "CARGO_",
    "RUSTUP_",
    "RUSTFLAGS",
    "CC",
    "CXX",
    "PKG_CONFIG_",
    "CI",
];
/// Prefixes of the variables that a build puts into its output, or that change how it compiles.
const OF_BUILDS: &[&str] = &["NEXT_PUBLIC_", "VITE_", "PUBLIC_", "REACT_APP_", "SQLX_"];
/// The variables that configure a server for which the node stands.
const OF_SERVERS: &[&str] = &["GUNICORN_CMD_ARGS", "UVICORN_", "UWSGI_", "NODE_OPTIONS"];

fn is_among(name: &str, list: &[&str]) -> bool {
    list.iter()
        .any(|one| name == *one || one.ends_with('_') && name.starts_with(one))
}

/// Whether a pod behaves the same without it.
pub(super) fn is_unneeded(name: &str, value: Option<&str>) -> bool {
    is_among(name, OF_TOOLS) || (name, value) == ("NODE_ENV", Some("production"))
}

pub(super) fn take_over(app: &Application<'_>, started: &Started, draft: &mut Draft) {
    let mut all = app.launch.variables.clone();
    for step in started.servers.iter().rev() {
        let own = step
            .variables
            .iter()
            .filter(|(name, one)| app.launch.variables.get(*name) != Some(one));
        all.extend(own.map(|(name, one)| (name.clone(), one.clone())));
    }
    draft.server_variables.clone_from(&all);
    all.retain(|name, one| {
        let is_unset = !started.servers.is_empty() && started.servers.iter().all(|step| !step.variables.contains_key(name));
        if is_unset && !is_unneeded(name, one.value.as_deref()) {
            draft.warn(format!("{}: {} is left out, because the start script unsets it; if a command needs it, set it under [env]", one.place, name.escape_debug()));
        }
        !is_unset
    });
    if !app.adapter.builds_command() {
        // These have become settings.
        let is_option = |name: &str| {
            started
                .servers
                .iter()
                .any(|step| python::start::is_option_variable(step, name))
        };
        all.retain(|name, one| {
            one.value.is_none()
                || !(["PORT", "WEB_CONCURRENCY"].contains(&name.as_str()) || is_option(name))
        });
    }
    let mut unknown = BTreeMap::<&str, Vec<&str>>::new();
    for (name, Variable { place, value }) in &all {
        match value {
            None if !is_unneeded(name, None) => {
                unknown.entry(file_of(place)).or_default().push(name)
            }
            _ => set(app, place, name, value.as_deref(), draft),
        }
    }
    for (file, names) in unknown {
        let names = names.join(", ");
        draft.warn(format!("{file}: the values of these variables depend on the build or on a script: {}. Set those that the service reads under [env]", names.escape_debug()));
    }
    name_build_variables(app, &all, draft);
}

fn file_of(place: &str) -> &str {
    place.rsplit_once(':').map_or(place, |(file, _)| file)
}

/// Adds one variable to the draft, or a warning.
pub(super) fn set(
    app: &Application<'_>,
    place: &str,
    name: &str,
    value: Option<&str>,
    draft: &mut Draft,
) {
    let Some(value) = value.filter(|_| !is_unneeded(name, value)) else {
        return;
    };
    let (shown, secret) = (name.escape_debug(), &draft.name);
    if values::env(name, value).is_err() {
        draft.warn(format!(
            "{place}: \"{shown}\" is not a valid name of a variable, so it is left out"
        ));
    } else if is_credential(name, value) {
        draft.warn(format!("{place}: {shown} looks like a credential, so it is left out; run `euston secret set {secret} {shown}`, and add `{shown} = \"{secret}\"` under [secrets]"));
    } else if app.adapter.builds_command() {
        draft.image.env.insert(name.to_owned(), value.to_owned());
    } else if is_among(name, OF_SERVERS) {
        draft.warn(format!("{place}: {shown} has no effect, because the node is the server; see `workers` under [sandbox], and [limits]"));
    } else {
        draft.env.insert(name.to_owned(), moved(app, value));
    }
}

/// A value with the paths that a pod has: a path, a list of them, or a URL such as `sqlite:////app/a.db`.
fn moved(app: &Application<'_>, value: &str) -> String {
    let path = |text: &str| match text.starts_with('/') && !text.starts_with("//") {
        true => {
            app.pod_path(text)
                + if text.ends_with('/') && app.pod_path(text) != text {
                    "/"
                } else {
                    ""
                }
        }
        false => text.to_owned(),
    };
    match value.split_once(":///") {
        Some((scheme, rest)) if rest.starts_with('/') => format!("{scheme}:///{}", path(rest)),
        _ => Vec::from_iter(value.split(':').map(path)).join(":"),
    }
}

/// A build runs in the user's shell, without the deployment's variables.
fn name_build_variables(app: &Application<'_>, at_run_time: &Variables, draft: &mut Draft) {
    let Some(image) = &app.launch.image else {
        return;
    };
    let of_stages = image
        .details
        .build_variables
        .iter()
        .map(|(name, one)| (name, one.value.as_deref()));
    let of_stages = of_stages.filter(|(name, _)| !at_run_time.contains_key(*name));
    let of_steps = app
        .launch
        .build
        .iter()
        .flat_map(|(step, _)| step.variables.iter());
    let of_image = at_run_time
        .iter()
        .chain(of_steps)
        .filter(|(name, _)| is_among(name, OF_BUILDS));
    let all = BTreeMap::from_iter(
        of_stages.chain(of_image.map(|(name, one)| (name, one.value.as_deref()))),
    );
    let needed = all
        .into_iter()
        .filter(|(name, value)| !is_unneeded(name, *value));
    let mut names = Vec::from_iter(needed.map(|(name, value)| match value {
        Some(value) if !is_credential(name, value) && value.len() < 40 => format!("{name}={value}"),
        _ => name.clone(),
    }));
    let text = app.tree.text(&image.path);
    let of_compilers = ["GOFLAGS", "GOEXPERIMENT", "RUSTFLAGS"].into_iter();
    names.extend(
        of_compilers
            .filter(|name| app.adapter.builds_command() && text.contains(name))
            .map(str::to_owned),
    );
    if !names.is_empty() {
        let names = names.join(", ").replace(char::is_control, " ");
        draft.warn(format!(
            "{}: the build does not get {names}; if it needs that, set it in your shell",
            image.path
        ));
    }
}
