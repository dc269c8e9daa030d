//! Where an image has the project's files.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::Path;

use crate::docker::Image;
use crate::tree::{depth, file_name, is_within, join, parent};

/// Where the platforms that read a Procfile put the project.
pub(super) const BUILDPACK_ROOT: &str = "/app";

/// Absolute paths of an image, each with its path in the project. Of equal ones, the later counts.
#[derive(Clone, Debug, Default)]
pub(super) struct Paths(Vec<(String, String)>);

impl Paths {
    pub(super) fn of(image: &Image) -> Self {
        let copies = image
            .file
            .files
            .iter()
            .map(|one| (one.line, &one.destination, Some(&one.source)));
        let products = image.details.products.iter();
        let products = products.map(|one| (one.line, &one.destination, one.source.as_ref()));
        let mut copies = Vec::from_iter(copies.chain(products));
        copies.sort();
        let known = copies
            .into_iter()
            .filter_map(|(_, to, from)| Some((to.clone(), from?.clone())));
        let mut paths = Vec::from_iter(known);
        let working_dir = image.file.config.working_dir.as_deref().unwrap_or("/");
        // Without a copy of a whole directory, it stands for the one from which it has the most files.
        let mut counts = BTreeMap::<&str, usize>::new();
        for (to, from) in &paths {
            if Path::new(to).parent() == Some(Path::new(working_dir))
                && file_name(to) == file_name(from)
            {
                *counts.entry(parent(from)).or_default() += 1;
            }
        }
        let root = counts
            .into_iter()
            .max_by_key(|(from, count)| (*count, Reverse(from.len())));
        let root = root.map_or(&*image.context, |(from, _)| from).to_owned();
        let is_copied = paths.iter().any(|(to, _)| is_within(working_dir, to));
        if !is_copied {
            paths.insert(0, (working_dir.to_owned(), root));
        }
        Self(paths)
    }

    pub(super) fn with_project_at(&self, path: &str) -> Self {
        let others = self
            .0
            .iter()
            .filter(|(to, _)| !is_within(to, path))
            .cloned();
        Self(others.chain([(path.to_owned(), String::new())]).collect())
    }

    pub(super) fn in_project(&self, path: &str) -> Option<String> {
        // The root of an image has more than the project.
        let covers = |to: &str| is_within(path, to) && (to != "/" || depth(path) == 1);
        let (to, from) = self
            .0
            .iter()
            .filter(|(to, _)| covers(to))
            .max_by_key(|(to, _)| to.len())?;
        Some(join(from, Path::new(path).strip_prefix(to).ok()?.to_str()?))
    }
}

/// The absolute form of `path`.
pub(super) fn resolve(directory: &str, path: &str) -> String {
    let directory = if path.starts_with('/') { "" } else { directory };
    format!("/{}", join(directory, path).trim_start_matches("../"))
}
