//! Takes over the `COPY` instructions of a Dockerfile.

use std::collections::BTreeSet;
use std::path::Path;

use euston_project::dockerfile::Copied;
use euston_project::internal::Product;

use super::application::{Application, Started};
use super::draft::Draft;
use crate::docker::Image;
use crate::tree::{extension, file_name, is_within, join};

/// Files that only a build reads.
const BUILD_FILES: &[&str] = &[
    "go.mod",
    "go.sum",
    "Cargo.toml",
    "Cargo.lock",
    "package.json",
    "package-lock.json",
    "yarn.lock",
    "pnpm-lock.yaml",
    "pyproject.toml",
    "poetry.lock",
    "uv.lock",
    "Pipfile",
    "Pipfile.lock",
];
/// Programs that a sandbox does not need.
const TOOLS: &[&str] = &[
    "tini",
    "tini-static",
    "docker-init",
    "dumb-init",
    "catatonit",
    "gosu",
    "su-exec",
    "uv",
    "uvx",
];
/// Parts of the paths of installed packages.
const INSTALLED: &[&str] = &[
    "venv",
    "site-packages",
    "dist-packages",
    "node_modules",
    "wheels",
    ".local",
    "/usr/local",
    "/install",
];

pub(super) fn take_over(
    app: &Application<'_>,
    image: &Image,
    started: &Started,
    draft: &mut Draft,
) {
    let is_compiled = app.adapter.builds_command();
    let is_code = |path: &str| match is_compiled {
        true => {
            matches!(extension(path), "go" | "rs") || BUILD_FILES[..4].contains(&file_name(path))
        }
        false => BUILD_FILES.contains(&file_name(path)) || path.contains("requirements"),
    };
    let copies = &image.file.files;
    let code_matches = copies
        .iter()
        .filter(|one| one.is_match && is_code(&one.source));
    let code_lines = BTreeSet::from_iter(code_matches.map(|one| one.line));
    let mut warnings = Vec::new();
    for Copied {
        line,
        source,
        destination,
        is_match,
    } in copies.iter().rev()
    {
        let is_script = extension(source) == "sh"
            || app.tree.text(source).starts_with("#!") && !source.contains('.');
        if is_code(source)
            || is_script
            || !is_compiled && is_in_place(app, image, source, destination)
        {
            continue;
        }
        if is_compiled && *is_match && code_lines.contains(line) {
            warnings.push((*line, "this copy is left out, because it has source code; list what the service reads from it under [files]".to_owned()));
            continue;
        }
        let reason = if is_compiled && app.tree.below(source).any(is_code) {
            "it has source code; list what the service reads from it under [files]"
        } else if file_name(source).contains(".env") {
            "it may hold secrets; name it in `env-files`"
        } else if !is_compiled
            && is_within(destination, working_dir(image))
            && working_dir(image) != "/"
        {
            warnings.push((*line, renamed(source, destination, image)));
            continue;
        } else if draft.files.contains_key(destination) || is_within(destination, "/.euston") {
            "its destination is taken; list its files under [files]"
        } else {
            draft.files.insert(
                destination.clone(),
                if source.is_empty() {
                    ".".to_owned()
                } else {
                    source.clone()
                },
            );
            let text = "[files] lists the present matches of its pattern; add later ones there";
            warnings.extend(is_match.then(|| (*line, text.to_owned())));
            continue;
        };
        warnings.push((*line, format!("./{source} is left out, because {reason}")));
    }
    let products = image.details.products.iter();
    warnings.extend(
        products.filter_map(|one| Some((one.line, about_product(app, image, one, started)?))),
    );
    for (line, source, target) in &image.details.overlays {
        warnings.push((*line, format!("the build does not get {source:?} as {target:?}; if it needs that, copy it in `command` under [build]")));
    }
    warnings.sort();
    for (line, text) in warnings {
        draft.warn(format!("{}: {text}", image.place(line)));
    }
}

fn working_dir(image: &Image) -> &str {
    image.file.config.working_dir.as_deref().unwrap_or("/")
}

fn renamed(source: &str, destination: &str, image: &Image) -> String {
    let inner = Path::new(destination)
        .strip_prefix(working_dir(image))
        .unwrap_or(Path::new(destination));
    format!(
        "a pod has {:?} under that name, and not as {inner:?}; if the service needs that, copy it in `command` under [build]",
        format!("./{source}")
    )
}

/// Whether a copy keeps a path of the project where it is in relation to the code.
fn is_in_place(app: &Application<'_>, image: &Image, source: &str, destination: &str) -> bool {
    let directory = app
        .launch
        .project_path(working_dir(image))
        .unwrap_or_default();
    let keeps = |root: &str| {
        let inner = Path::new(source)
            .strip_prefix(root)
            .ok()
            .and_then(Path::to_str);
        let expected = inner.map(|inner| format!("/{}", join(working_dir(image), inner)));
        // A directory that a build writes is taken for a file.
        expected.is_some_and(|path| {
            path == destination || format!("{path}/{}", file_name(source)) == destination
        })
    };
    let is_code = match &app.handler.build {
        crate::handler::Build::Adapter { entry, .. } => {
            is_within(entry.split(':').next().unwrap_or_default(), source)
        }
        crate::handler::Build::Command { .. } => false,
    };
    is_code || keeps(&directory) || keeps(&image.context) || keeps("")
}

/// `None` if the build provides it too, or a sandbox does not need it.
fn about_product(
    app: &Application<'_>,
    image: &Image,
    product: &Product,
    started: &Started,
) -> Option<String> {
    let (destination, name) = (&product.destination, file_name(&product.destination));
    let is_program = image
        .details
        .programs
        .iter()
        .filter_map(|one| one.path.as_ref())
        .any(|path| is_within(path, destination))
        || started.servers.iter().any(|step| {
            step.program() == name
                || step
                    .image_path(&step.words[0])
                    .is_some_and(|path| is_within(&path, destination))
                    && product.source.is_none()
                || product.is_match && is_within(destination, "/usr/local/bin")
        });
    if TOOLS.contains(&name) || app.adapter.builds_command() && is_program {
        return None;
    }
    if !app.adapter.builds_command() {
        match &product.source {
            _ if !product.is_foreign && INSTALLED.iter().any(|part| destination.contains(part)) => {
                return None;
            }
            // A pattern may name optional files.
            Some(source) if product.is_match || is_in_place(app, image, source, destination) => {
                return None;
            }
            Some(source) if is_within(destination, working_dir(image)) => {
                return Some(renamed(source, destination, image));
            }
            _ => {}
        }
    }
    Some(match (&product.source, product.is_match) {
        (_, true) => "its pattern matches no files of the project, or too many; list those that the service reads under [files]".to_owned(),
        (Some(source), _) if !source.is_empty() && !source.contains("target/") => format!("{destination:?} is left out, because the project has no {source:?}; if the service reads it, build it and add `{destination:?} = {source:?}` under [files]"),
        _ => format!("{destination:?} is left out, because it is not a file of the project; if the service reads it, list it under [files]"),
    })
}
