//! Takes over what an application's Procfile and Dockerfile do, or names it in a warning.

use euston_project::Adapter;
use serde_json::json;

use super::application::Application;
use super::draft::Draft;
use super::{commands, copies, process, service, steps, variables};
use crate::docker::{self, Image};
use crate::tree::{self, is_dockerfile};

/// Calls with which code learns whether it runs as root.
const USER_CHECKS: &[&str] = &["getuid(", "geteuid(", "Getuid(", "Geteuid("];

pub(super) fn apply(app: &Application<'_>, draft: &mut Draft) {
    let launch = &app.launch;
    draft.warnings.extend(launch.warnings.clone());
    let started = match app.adapter.builds_command() {
        true => service::take_over(app, draft),
        false => process::take_over(app, draft),
    };
    variables::take_over(app, &started, draft);
    commands::take_over(app, &started, draft);
    steps::name_directories(app, &started, draft);
    if let Some(image) = &launch.image {
        copies::take_over(app, image, &started, draft);
        steps::name_lost(app, draft);
        name_other_instructions(app, image, draft);
    }
    if app.adapter.builds_command() {
        service::complete(app, &started, draft);
    }
    name_other_dockerfiles(app, draft);
}

fn name_other_instructions(app: &Application<'_>, image: &Image, draft: &mut Draft) {
    let details = &image.details;
    // A deployment fails without the claim, so the user adds the line.
    for (line, path) in &details.volumes {
        let (path, claim) = (app.pod_path(path), tree::file_name(path).to_lowercase());
        let claim = format!(
            "{}-{}",
            draft.name,
            claim.replace(|c: char| !c.is_ascii_alphanumeric(), "")
        );
        let entry = format!("{} = {}", json!(path), json!(claim.trim_end_matches('-')));
        draft.warn(format!("{}: files in this volume are lost with the pod; create a PersistentVolumeClaim, and add `{entry}` under [volumes]", image.place(*line)));
    }
    for (line, text) in &image.file.warnings {
        draft.warn(format!("{}: {text}", image.place(*line)));
    }
    let mut sources = app.sources();
    // The other packages of a Cargo workspace are often other programs.
    sources.retain(|(path, _)| {
        app.adapter != Adapter::Tokio || tree::is_within(path, tree::parent(&app.handler.path))
    });
    if let Some((line, check)) = details
        .user_line
        .and_then(|line| Some((line, tree::find(&sources, USER_CHECKS)?)))
    {
        draft.warn(format!("{}: USER does not apply, so {check} sees root; a Deployment's `runAsUser` changes that", image.place(line)));
    }
    let is_plain = |base: &str| {
        [
            "python", "node", "golang", "rust", "alpine", "debian", "ubuntu", "scratch",
        ]
        .contains(&base.split([':', '@']).next().unwrap_or_default())
    };
    if details.start_line.is_none() && !is_plain(&details.base) && app.launch.web.is_empty() {
        draft.warn(format!(
            "{}: it has no CMD, and what its base image starts is not known; check `entry`",
            image.path
        ));
    }
}

fn name_other_dockerfiles(app: &Application<'_>, draft: &mut Draft) {
    let mut candidates = docker::candidates(app.tree, app.adapter, &app.handler.path);
    let first = candidates.first().copied();
    candidates.retain(|path| Some(*path) == first || docker::has_start(app.tree.text(path)));
    match candidates.split_first() {
        Some((_, [])) => {}
        Some((first, others)) => {
            let others = others[..others.len().min(5)].join(", ");
            draft.warn(format!("{first}: only this Dockerfile was read; if you deploy another, such as {others}, compare it with euston.toml"));
        }
        None => {
            if let Some((path, _)) = app.tree.named(is_dockerfile).first() {
                draft.warn(format!("{path}: it was not read; if it builds this service, copy its settings to euston.toml"));
            }
        }
    }
}
