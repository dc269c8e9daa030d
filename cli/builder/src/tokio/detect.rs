//! Finds a program on tokio, and what in it cannot work.

use euston_project::{Adapter, Protocol};

use super::listener;
use crate::handler::{Build, Handler, Limit, code_warnings, package_warnings};
use crate::launch::Launch;
use crate::rust::package::{Binary, Package};
use crate::tree::{self, Tree, file_name, is_within, join, parent};

/// `CRATE/FEATURE` stands for a feature.
const PACKAGES: &[Limit] = &[
    (
        &["actix-web", "ntex"],
        "its workers are threads, which do not exist; use a server such as axum",
    ),
    (
        &[
            "openssl",
            "native-tls",
            "hyper-tls",
            "postgres-native-tls",
            "reqwest/native-tls",
            "sqlx/tls-native-tls",
            "sqlx/runtime-tokio-native-tls",
        ],
        "OpenSSL does not compile for WebAssembly; use rustls",
    ),
    (
        &[
            "reqwest/blocking",
            "sqlx/sqlite",
            "r2d2",
            "tracing-appender",
            "rdkafka",
            "notify",
        ],
        "it starts a thread, and there are none",
    ),
    (
        &["diesel/postgres", "diesel/mysql"],
        "its C library is not available; use diesel-async or sqlx",
    ),
    (&["signal-hook", "ctrlc"], "use `tokio::signal`"),
    (
        &["nix", "jemallocator", "tikv-jemallocator"],
        "it needs Unix; move it to [target.'cfg(unix)'.dependencies]",
    ),
];
const CODE: &[Limit] = &[
    (
        &["thread::spawn", "thread::Builder", "thread::scope"],
        "there are no threads; use `tokio::spawn`",
    ),
    (
        &["process::Command", "tokio::process"],
        "there are no child processes",
    ),
    (
        &["UnixListener", "UnixStream", "os::unix"],
        "this does not compile unless it is under `#[cfg(unix)]`, which leaves it out",
    ),
    (
        &["spawn_blocking", "block_in_place"],
        "there is one thread, so all other tasks wait for this work",
    ),
    (
        &[
            "blocking_recv(",
            "blocking_send(",
            "blocking_lock(",
            "current().block_on(",
        ],
        "this panics, because no other thread can end the wait; use `.await`",
    ),
    (
        &["process::id(", "temp_dir("],
        "this function panics in WebAssembly",
    ),
    (
        &["catch_unwind", "CatchPanic", ".is_panic("],
        "a panic cannot be caught, and ends the container",
    ),
    (
        &["target_os = \"linux\""],
        "the target is not Linux, so this condition is false",
    ),
];
const TLS_SERVERS: &[&str] = &["bind_rustls", "TlsAcceptor", "ServerTlsConfig"];

struct Program<'a> {
    package: &'a Package<'a>,
    binary: Binary,
    /// Its root file comes first.
    sources: Vec<(&'a str, &'a str)>,
    dependencies: Vec<String>,
}

pub(super) fn find(tree: &Tree) -> Option<Handler> {
    let (packages, docker_words) = (
        Package::all(tree),
        Launch::read(tree, Adapter::Tokio, "").words(),
    );
    let (mut programs, files) = (Vec::new(), tree.sources(&["rs"]));
    for package in &packages {
        let binaries = package.tokio_binaries(tree).into_iter();
        programs.extend(binaries.map(|binary| Program::new(&files, &packages, package, binary)));
    }
    programs.sort_by_cached_key(|program| {
        let name = program.binary.name.as_str();
        let is_named = |word: &String| file_name(word.trim_start_matches("--bin=")) == name;
        // The start command comes last.
        let in_dockerfile = docker_words.iter().rposition(is_named);
        let root = program.sources.get(..1).unwrap_or_default();
        std::cmp::Reverse((
            in_dockerfile,
            !program.package.path.contains("examples/"),
            program.protocol().is_some(),
            program.package.setting("default-run") == Some(name),
            listener::protocol(root, &program.dependencies).is_some(),
        ))
    });
    let (program, others) = programs.split_first()?;
    let (protocol, mut warnings) = (program.protocol(), program.warnings());
    let selects_features = |word: &&String| word.starts_with("--") && word.contains("-features");
    if let Some(flag) = docker_words.iter().find(selects_features) {
        warnings.push(format!(
            "Dockerfile: the build does not pass {flag}; set `default` under [features] in {}",
            program.package.path
        ));
    }
    if !others.is_empty() {
        let others = Vec::from_iter(others.iter().take(10).map(Program::entry)).join(", ");
        warnings.push(format!(
            "only {} is deployed; `entry` can also be {others}",
            program.binary.name
        ));
    }
    Some(Handler {
        kind: "tokio",
        path: program.package.path.to_owned(),
        build: Build::Adapter {
            adapter: Adapter::Tokio,
            entry: program.entry(),
            before: None,
            port: protocol.and_then(|_| listener::port(&program.sources)),
            protocol,
        },
        warnings,
    })
}

impl<'a> Program<'a> {
    fn new(
        files: &[(&'a str, &'a str)],
        all: &'a [Package<'a>],
        package: &'a Package<'a>,
        binary: Binary,
    ) -> Self {
        let (mut sources, mut dependencies) = (Vec::new(), Vec::new());
        let own = match binary.root.strip_suffix("/main.rs") {
            Some(directory) if file_name(directory) != "src" => directory,
            _ => &binary.root,
        };
        sources.extend(
            files
                .iter()
                .filter(|(path, _)| is_within(path, own))
                .copied(),
        );
        sources.sort_by_key(|(path, _)| *path != binary.root);
        for package in with_libraries(all, package) {
            let [source, bin, main] =
                ["src", "src/bin", "src/main.rs"].map(|path| join(parent(package.path), path));
            let is_shared =
                |path| is_within(path, &source) && !is_within(path, &bin) && path != main;
            sources.extend(files.iter().filter(|(path, _)| is_shared(path)).copied());
            for name in package.dependencies() {
                let features = package.features_of(name, all);
                dependencies.extend(features.map(|feature| format!("{name}/{feature}")));
                dependencies.push(name.clone());
            }
        }
        sources.retain(|(path, _)| file_name(path) != "tests.rs");
        for (_, text) in &mut sources {
            *text = text.split("\nmod tests {").next().unwrap_or_default();
        }
        Self {
            package,
            binary,
            sources,
            dependencies,
        }
    }

    fn entry(&self) -> String {
        format!(
            "{}{}",
            self.package.path.trim_end_matches("Cargo.toml"),
            self.binary.name
        )
    }

    fn protocol(&self) -> Option<Protocol> {
        listener::protocol(&self.sources, &self.dependencies)
    }

    fn warnings(&self) -> Vec<String> {
        let mut warnings = package_warnings(PACKAGES, &self.dependencies);
        warnings.extend(code_warnings(CODE, &self.sources));
        let Some(protocol) = self.protocol() else {
            return warnings;
        };
        if let Some(place) = listener::loopback_only(&self.sources) {
            warnings.push(format!("{place}: a server on this address is reachable only inside its pod; listen on 0.0.0.0"));
        }
        if let Some(place) =
            tree::find(&self.sources, TLS_SERVERS).filter(|_| protocol != Protocol::Tcp)
        {
            warnings.push(format!(
                "{place}: if the server handles TLS itself, set `protocol = \"tcp\"`"
            ));
        }
        warnings
    }
}

/// A package, and those of the project on which it depends.
fn with_libraries<'a>(all: &'a [Package<'a>], package: &'a Package<'a>) -> Vec<&'a Package<'a>> {
    let (mut found, mut next) = (vec![package], 0);
    while let Some(user) = found.get(next).copied() {
        for library in all {
            let is_used = library
                .setting("name")
                .is_some_and(|name| user.depends_on(&[name]));
            if is_used && found.iter().all(|one| one.path != library.path) {
                found.push(library);
            }
        }
        next += 1;
    }
    found
}
