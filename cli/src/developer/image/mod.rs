//! `euston image`

mod args;
mod check;
mod docker_login;
mod files;
mod inspect;
mod layer_cache;
mod listing;
mod previous;
mod prune;
mod report;
mod rules;
mod source;

use std::path::Path;

use anyhow::{Context, bail};
use euston_builder::project::Project;
use euston_builder::run::Build;
use euston_images::{ImageClient, Listed, Pushed, Reference, names_server};
use serde::Serialize;
use serde_json::json;

use crate::common::destination::{self, Access};
use crate::common::global::Global;
use crate::common::output;
use crate::common::output::Format;
use crate::common::signals::Signals;
pub(crate) use args::ImageCommand;
pub(crate) use previous::Previous;
pub(crate) use rules::RuleKinds;
pub(crate) use source::Source;

/// The output of `image push`.
#[derive(Serialize)]
struct PushReport {
    #[serde(flatten)]
    pushed: Pushed,
    #[serde(flatten)]
    verdict: check::Verdict,
}

/// Runs an image command against the cluster that is found.
///
/// # Errors
/// When there is no cluster, or the registry refuses.
pub(crate) async fn run(command: ImageCommand, global: &Global) -> anyhow::Result<()> {
    if let ImageCommand::Inspect { name } = &command {
        return inspect(name, global).await;
    }
    let access = match &command {
        ImageCommand::Push { file, .. } => Access::cluster().for_path(file),
        ImageCommand::Delete { .. } => Access::cluster().destructive(true),
        ImageCommand::Prune { dry_run, .. } => Access::cluster().destructive(!dry_run),
        ImageCommand::Files { path } => return listing::run(path, global.output),
        ImageCommand::List | ImageCommand::Inspect { .. } => Access::cluster(),
    };
    let (client, url) = destination::connect(global, access).await?;
    let images = ImageClient::new(client);
    let build = match &command {
        ImageCommand::Push {
            file,
            name,
            build: true,
        } => Some(build_of(file, name)?),
        _ => None,
    };
    let work = Box::pin(async {
        if let Some(build) = &build {
            build.run().await?;
        }
        let done = execute(command, &images, &url, global.output).await;
        done.map_err(|e| in_cluster(&e, &url))
    });
    if build.is_none() {
        return work.await;
    }
    // Dropping the build ends its processes.
    let mut signals = Signals::new()?;
    tokio::select! {
        result = work => result,
        () = signals.next() => bail!("interrupted"),
    }
}

/// Checks the image's `name` first, because a build can take minutes.
fn build_of(path: &Path, name: &str) -> anyhow::Result<Build> {
    name.parse::<Reference>()?;
    let build = Project::find(path)?.map(|project| Build::of(&project, Vec::new()));
    build
        .transpose()?
        .flatten()
        .context("--build requires an euston.toml with a build; `euston init` writes one")
}

/// An image name without its host, if that host is the cluster at `url`.
fn local_name<'a>(name: &'a str, url: &str) -> &'a str {
    let host = name.parse::<Reference>().ok().and_then(|name| name.host);
    match name.split_once('/') {
        Some((_, rest)) if host.is_some_and(|host| names_server(&host, url)) => rest,
        _ => name,
    }
}

/// Appends the cluster's URL to an error message.
fn in_cluster(error: &anyhow::Error, url: &str) -> anyhow::Error {
    anyhow::anyhow!("{} (cluster {url})", output::sentence(error))
}

async fn inspect(name: &str, global: &Global) -> anyhow::Result<()> {
    let report = if let Some(file) = inspect::file(name) {
        inspect::of_file(&file).await?
    } else {
        let cluster = destination::connect(global, Access::cluster()).await;
        let name = cluster
            .as_ref()
            .map_or(name, |(_, url)| local_name(name, url));
        let reference: Reference = name.parse()?;
        if reference.host.is_some() {
            // The cluster is optional here; it only adds information.
            inspect::of_image(&reference, cluster.ok().map(|(client, _)| client)).await?
        } else {
            let (client, url) = cluster?;
            let report = inspect::of_image(&reference, Some(client)).await;
            report.map_err(|e| in_cluster(&e, &url))?
        }
    };
    match global.output {
        Format::Json => output::json(&report),
        Format::Text => output::text(&report.text()),
    }
}

async fn execute(
    command: ImageCommand,
    images: &ImageClient,
    url: &str,
    format: Format,
) -> anyhow::Result<()> {
    match command {
        ImageCommand::Push { file, name, .. } => {
            let report = check_and_push(images, &file, local_name(&name, url)).await?;
            let pushed = &report.pushed;
            match format {
                Format::Json => output::json(&report),
                Format::Text => output::text(&format!(
                    "{} pushed: {}, {}\n",
                    pushed.reference,
                    output::size(pushed.size),
                    pushed.digest
                )),
            }
        }
        ImageCommand::List => {
            let listed = images.list_all().await?;
            match format {
                Format::Json => output::json(&listed),
                Format::Text => output::text(&list(&listed)),
            }
        }
        // Handled earlier, because it may need no cluster.
        ImageCommand::Inspect { .. } | ImageCommand::Files { .. } => Ok(()),
        ImageCommand::Prune {
            repositories,
            dry_run,
        } => {
            let names = repositories
                .iter()
                .map(|name| local_name(name, url).to_owned());
            prune::run(images, names.collect(), dry_run, format).await
        }
        ImageCommand::Delete { name } => {
            for warning in images.delete_with_warnings(local_name(&name, url)).await? {
                eprintln!("warning: {name}: {warning}");
            }
            match format {
                Format::Json => output::json(&json!({"deleted": name})),
                Format::Text => output::text(&format!("{name} deleted\n")),
            }
        }
    }
}

/// Pushes a Wasm binary, a built project or a site. One that cannot run is pushed with a warning on stderr.
///
/// # Errors
/// When it cannot be read or is malformed, or the registry refuses.
pub(crate) async fn push(images: &ImageClient, path: &Path, name: &str) -> anyhow::Result<Pushed> {
    Ok(check_and_push(images, path, name).await?.pushed)
}

async fn check_and_push(
    images: &ImageClient,
    path: &Path,
    name: &str,
) -> anyhow::Result<PushReport> {
    let failed = || format!("cannot push {} as {name}", path.display());
    name.parse::<Reference>().with_context(failed)?;
    let Source {
        package, verdict, ..
    } = Source::load(path).await.with_context(failed)?;
    let pushed = images.push_package(name, &package.dated()).await;
    let pushed = pushed.with_context(|| format!("{} was not pushed", path.display()))?;
    for problem in &verdict.problems {
        eprintln!("warning: {name} cannot run: {}", output::printable(problem));
    }
    for warning in &verdict.warnings {
        eprintln!("warning: {name}: {}", output::printable(warning));
    }
    Ok(PushReport { pushed, verdict })
}

fn list(listed: &[Listed]) -> String {
    if listed.is_empty() {
        return "No images; push one with `euston image push FILE NAME:TAG`.\n".to_owned();
    }
    let rows: Vec<Vec<String>> = listed
        .iter()
        .map(|l| {
            let digest = l.digest.hex();
            vec![
                l.name.clone(),
                if l.tag.is_empty() { "<none>" } else { &l.tag }.to_owned(),
                digest.get(..12).unwrap_or(&digest).to_owned(),
                output::size(l.size),
                l.created.clone().unwrap_or_else(|| "<unknown>".to_owned()),
            ]
        })
        .collect();
    output::table(&["NAME", "TAG", "DIGEST", "SIZE", "CREATED"], &rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn pushed() -> (tempfile::TempDir, ImageClient, std::path::PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let registry = euston_images::Registry::open(&dir.path().join("registry")).unwrap();
        let images = ImageClient::new(kube::Client::new(registry.router(), "default"));
        let file = dir.path().join("app.wasm");
        std::fs::write(&file, b"\0asm\x0d\0\x01\0").unwrap();
        (dir, images, file)
    }

    #[tokio::test]
    async fn a_pushed_file_is_listed() {
        let (_dir, images, file) = pushed().await;
        assert!(list(&images.list().await.unwrap()).starts_with("No images"));
        push(&images, &file, "app:v1").await.unwrap();
        let listed = list(&images.list().await.unwrap());
        assert!(
            listed.starts_with("NAME   TAG   DIGEST") && listed.contains("\napp    v1"),
            "{listed}"
        );
    }

    #[tokio::test]
    async fn what_cannot_be_pushed_is_named() {
        let (dir, images, file) = pushed().await;
        std::fs::write(&file, "#!/bin/sh").unwrap();
        for (path, name, expect) in [
            (file.clone(), "app:v1", "a script, not a Wasm binary"),
            (file, "Up:v1", "is not an image reference"),
            (dir.path().to_path_buf(), "app:v1", "it is not a file"),
            (
                dir.path().join("none.wasm"),
                "app:v1",
                "none.wasm as app:v1: No such file",
            ),
        ] {
            let error = push(&images, &path, name).await.unwrap_err();
            let error = output::sentence(&error);
            assert!(error.contains(expect), "{error}");
        }
    }
}
