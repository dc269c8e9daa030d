//! `euston image files`

use std::fmt::Write;
use std::path::{Path, PathBuf};

use anyhow::Context;
use euston_builder::project::{self, FILE, Project};
use serde::Serialize;

use super::files::Files;
use crate::common::output::{self, Format, printable};

#[derive(Default, Serialize)]
struct Report {
    files: Vec<File>,
    excluded: Vec<Excluded>,
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct File {
    /// In the image, or in the site's URLs.
    path: PathBuf,
    source: PathBuf,
    /// Whether every client can download it.
    published: bool,
}

#[derive(Serialize)]
struct Excluded {
    source: PathBuf,
    reason: String,
}

pub(super) fn run(path: &Path, format: Format) -> anyhow::Result<()> {
    let files = match Project::find(path)? {
        Some(project) => Some(Files::of_project(&project)),
        None => project::is_site(path)
            .then(|| Files::of_site(path))
            .transpose()?,
    };
    let files =
        files.with_context(|| format!("{} has no {FILE} and no index.html", path.display()))?;
    let mut report = Report::default();
    for (place, listing) in files.listings()? {
        for entry in listing.entries.into_iter().filter(|one| !one.is_dir) {
            report.files.push(File {
                path: Path::new(place.unwrap_or("/"))
                    .join(entry.name)
                    .components()
                    .collect(),
                source: entry
                    .path
                    .strip_prefix(".")
                    .unwrap_or(&entry.path)
                    .components()
                    .collect(),
                published: place.is_none(),
            });
        }
        let excluded = listing.excluded.into_iter();
        report
            .excluded
            .extend(excluded.map(|(source, reason)| Excluded { source, reason }));
        report.warnings.extend(listing.warnings);
    }
    if format == Format::Json {
        return output::json(&report);
    }
    output::warnings(&report.warnings);
    let mut text = String::new();
    for File {
        path, published, ..
    } in &report.files
    {
        let mark = if *published { " (published)" } else { "" };
        writeln!(text, "{}{mark}", printable(&path.to_string_lossy()))?;
    }
    output::text(&text)?;
    for Excluded { source, reason } in &report.excluded {
        eprintln!("Left out: {source:?}, because {reason}");
    }
    Ok(())
}
