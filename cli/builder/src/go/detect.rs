//! Finds the main package of a Go service.

use euston_project::Adapter;

use super::listen;
use super::programs::BuildSettings;
use super::source::Packages;
use crate::handler::{Build, Handler, Limit, code_warnings};
use crate::launch::Launch;
use crate::tree::{Tree, depth, file_name, join, parent};

const LIMITS: &[Limit] = &[
    (&["import \"C\""], "Wasm has no cgo; use code in pure Go"),
    (
        &[
            "/go-sqlite3\"",
            "\"modernc.org/sqlite\"",
            "/driver/sqlite\"",
            "/glebarez/sqlite\"",
            "/glebarez/go-sqlite\"",
        ],
        "this driver opens only a replicated database; name its file under [stores], as in `sqlite-files = { \"FILE\" = \"default\" }`",
    ),
    (&["exec.Command"], "a sandbox cannot start other programs"),
];
/// Directories of programs that are not the service.
const SECONDARY: &[&str] = &["example", "examples", "tools", "hack", "scripts"];

pub(super) fn find(tree: &Tree) -> Option<Handler> {
    let (packages, launch) = (Packages::of(tree), Launch::read(tree, Adapter::Go, ""));
    let (words, started) = (launch.words(), started_package(&launch));
    let mut programs = Vec::from_iter(packages.mains().map(|main| {
        let (files, directory) = (packages.program(main), parent(main));
        let names_it = |word: &String| {
            let word = join("", word);
            word == main || !word.is_empty() && file_name(&word) == file_name(directory)
        };
        let is_secondary = main.split('/').any(|name| SECONDARY.contains(&name));
        let is_worker = listen::protocol(&files).0.is_none();
        // The last mention is usually the command that starts the container.
        let mention = words.iter().rev().position(names_it).unwrap_or(usize::MAX);
        let is_other = started.as_deref() != Some(directory);
        (
            (is_other, mention, is_secondary, is_worker, depth(main)),
            main,
            files,
        )
    }));
    programs.sort_by_key(|(rank, main, _)| (*rank, *main));
    let ((_, main, files), others) = programs.split_first()?;

    let (protocol, about_protocol) = listen::protocol(files);
    let (port, about_port) = protocol.map(|_| listen::port(files)).unwrap_or_default();
    let image = Launch::read(tree, Adapter::Go, main).image;
    let in_image = image.and_then(|one| BuildSettings::of(parent(main), &one.details.programs));
    let in_image = in_image.unwrap_or_default().programs;
    let others = others.iter().map(|(_, main, _)| entry(main));
    let others = others.filter(|other| !in_image.values().any(|entry| entry == other));
    let others = Vec::from_iter(others.take(5)).join(", ");
    let about_others = (!others.is_empty()).then(|| {
        format!("{main}: this program is deployed; for another, such as {others}, change `entry`")
    });
    let warnings = [about_others, about_protocol, about_port]
        .into_iter()
        .flatten();
    Some(Handler {
        kind: "Go",
        path: (*main).to_owned(),
        build: Build::Adapter {
            adapter: Adapter::Go,
            entry: entry(main),
            before: None,
            port,
            protocol,
        },
        warnings: warnings.chain(code_warnings(LIMITS, files)).collect(),
    })
}

/// The package of the program that the Dockerfile's command line starts.
fn started_package(launch: &Launch) -> Option<String> {
    let programs = &launch.image.as_ref()?.details.programs;
    launch.container.iter().rev().find_map(|step| {
        let is_started = |path: &String| file_name(path) == step.program();
        let program = programs
            .iter()
            .find(|one| one.path.as_ref().is_some_and(is_started))?;
        Some(program.package.clone())
    })
}

fn entry(main: &str) -> String {
    entry_of(parent(main))
}

pub(super) fn entry_of(directory: &str) -> String {
    match directory {
        "" => ".".to_owned(),
        directory => format!("./{directory}"),
    }
}
