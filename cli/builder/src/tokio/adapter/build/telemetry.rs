//! Warns of OpenTelemetry's exporters that start a thread, and so panic when the program starts.

use std::collections::BTreeSet;
use std::path::PathBuf;

use crate::system;
use crate::version::Package;

const SDK: &str = "opentelemetry_sdk";
/// Before this release, the caller chose an asynchronous runtime.
const FIRST_WITH_THREADS: (u64, u64) = (0, 28);

/// The calls that start a thread, and the module and the feature of the alternative.
#[rustfmt::skip]
const EXPORTERS: &[(&[&str], &str)] = &[
    (
        &["with_batch_exporter(", "BatchSpanProcessor::", "BatchLogProcessor::"],
        "`trace::span_processor_with_async_runtime` or `logs::log_processor_with_async_runtime`",
    ),
    (&["with_periodic_exporter(", "PeriodicReader::"], "`metrics::periodic_reader_with_async_runtime`"),
];

/// Searches the sources beside the workspace's manifests.
pub fn warn(packages: &BTreeSet<Package>, manifests: &[PathBuf]) {
    let has_threads =
        |one: &Package| one.name == SDK && (one.version.0, one.version.1) >= FIRST_WITH_THREADS;
    if !packages.iter().any(has_threads) {
        return;
    }
    for directory in BTreeSet::from_iter(manifests.iter().map(|path| path.with_file_name("src"))) {
        let files = system::files(&directory).unwrap_or_default();
        for path in files.iter().map(|file| directory.join(file)) {
            for (call, modules) in find(&system::read_text(&path).unwrap_or_default()) {
                eprintln!(
                    "warning: {}: `{call}` of {SDK} starts a thread, which panics in WebAssembly. Use its module {modules}; \
                     see \"Rust services on tokio\" in the manual",
                    path.display()
                );
            }
        }
    }
}

/// The alternative's types have the same names, so a file that imports them is not reported.
pub fn find(source: &str) -> Vec<(&'static str, &'static str)> {
    let is_found = |call: &&&str| {
        source.contains(**call) && (call.ends_with('(') || !source.contains("_with_async_runtime"))
    };
    let found = EXPORTERS.iter().filter_map(|(calls, modules)| {
        Some((
            calls.iter().find(is_found)?.trim_end_matches(['(', ':']),
            *modules,
        ))
    });
    found.collect()
}
