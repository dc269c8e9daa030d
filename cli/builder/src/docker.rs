//! Finds and reads a project's Dockerfile.

use std::collections::BTreeMap;

use euston_project::dockerfile::{Dockerfile, Entry};
use euston_project::internal::{Details, read_dockerfile};
use euston_project::{Adapter, Invalid};

use crate::tree::{Tree, depth, file_name, is_dockerfile, is_within, join, parent};

/// Parts of the path of a Dockerfile that does not build the service's release.
const SECONDARY: &[&str] = &[
    "dev",
    "development",
    "local",
    "debug",
    "test",
    "ci",
    "example",
    "examples",
    "docs",
];
/// Parts of the path of the one that does, among several.
const PRIMARY: &[&str] = &["prod", "production", "default", "release"];

/// The sources of its files and programs, and the directories of its steps, are relative to the project.
#[derive(Debug)]
pub(crate) struct Image {
    pub(crate) path: String,
    /// The directory from which it copies.
    pub(crate) context: String,
    pub(crate) file: Dockerfile,
    pub(crate) details: Details,
}

/// The manifests of a language, and the signs of its tools in a Dockerfile.
fn marks(adapter: Adapter) -> [&'static [&'static str]; 2] {
    match adapter {
        Adapter::Go => [&["go.mod"], &["go build", "go install", "golang"]],
        Adapter::Tokio => [&["Cargo.toml"], &["cargo ", "rust:"]],
        Adapter::Python => [
            &["requirements.txt", "pyproject.toml", "Pipfile"],
            &["python", "pip "],
        ],
        _ => [&["package.json"], &["node:", "npm ", "yarn "]],
    }
}

fn has_part(path: &str, parts: &[&str]) -> bool {
    path.split(['/', '.', '-', '_'])
        .any(|part| parts.contains(&part))
}

pub(crate) fn has_start(text: &str) -> bool {
    text.contains("\nCMD") || text.contains("\nENTRYPOINT")
}

/// The Dockerfiles that may build the service with the file `code`, the most likely first.
pub(crate) fn candidates<'a>(tree: &'a Tree, adapter: Adapter, code: &str) -> Vec<&'a str> {
    let [_, tools] = marks(adapter);
    let is_above = |path: &str| !file_name(path).contains('.') && is_within(code, parent(path));
    let mut files = tree.named(is_dockerfile);
    files.retain(|(path, text)| {
        // A Makefile or a script may hide the tools.
        let is_own = tools.iter().any(|tool| text.contains(tool))
            || ["", "docker", ".docker"].contains(&parent(path));
        is_above(path) || !has_part(path, SECONDARY) && is_own
    });
    files.sort_by_key(|(path, text)| {
        let nearness = is_above(path).then(|| depth(path));
        (
            std::cmp::Reverse(nearness),
            !has_part(path, PRIMARY),
            !text.contains("\nEXPOSE"),
            !has_start(text),
            depth(path),
            path.len(),
        )
    });
    files.into_iter().map(|(path, _)| path).collect()
}

pub(crate) fn read(tree: &Tree, adapter: Adapter, path: &str) -> Result<Image, Invalid> {
    // Only the command of `docker build` names the context, which must have the manifest.
    let [manifests, _] = marks(adapter);
    let has_manifest = |directory: &&str| {
        manifests
            .iter()
            .any(|name| tree.has(&join(directory, name)))
    };
    let directories = path.rmatch_indices('/').map(|(end, _)| &path[..end]);
    let nearest = directories
        .into_iter()
        .find(has_manifest)
        .unwrap_or_default();
    // A member of a workspace names itself in its copies.
    let is_member = tree
        .text(path)
        .lines()
        .any(|line| line.starts_with("COPY") && line.contains(&format!(" {nearest}/")));
    let context = if is_member { "" } else { nearest };
    let mut entries = BTreeMap::from([(String::new(), Entry::Directory)]);
    for file in tree.below(context) {
        let file = file[context.len()..].trim_start_matches('/');
        let directories = file.match_indices('/').map(|(end, _)| &file[..end]);
        entries.extend(directories.map(|path| (path.to_owned(), Entry::Directory)));
        entries.insert(file.to_owned(), Entry::File);
    }
    let (mut file, mut details) = read_dockerfile(tree.text(path), &entries)?;
    let paths = (file.files.iter_mut().map(|one| &mut one.source))
        .chain(details.programs.iter_mut().map(|one| &mut one.package))
        .chain(
            details
                .products
                .iter_mut()
                .filter_map(|one| one.source.as_mut()),
        )
        .chain(details.steps.values_mut().map(|one| &mut one.directory));
    let overlays = details
        .overlays
        .iter_mut()
        .flat_map(|(_, source, target)| [source, target]);
    paths
        .chain(overlays)
        .for_each(|path| *path = join(context, path));
    Ok(Image {
        path: path.to_owned(),
        context: context.to_owned(),
        file,
        details,
    })
}

impl Image {
    /// `FILE:LINE`.
    pub(crate) fn place(&self, line: usize) -> String {
        format!("{}:{line}", self.path)
    }
}
