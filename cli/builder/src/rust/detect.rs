//! Finds a Rust package that serves HTTP, and what keeps it from running as a component.

use toml::{Table, Value};

use super::package::{COMPONENT_SDKS, Package};
use crate::handler::{
    Build, Handler, Limit, NO_THREADS, NO_WEBSOCKETS, code_warnings, package_warnings, shell_word,
};
use crate::tree::{self, Tree, is_within, join, parent};

const OTHER_SERVERS: &[&str] = &["actix-web", "rocket", "warp", "poem", "salvo", "tide"];
/// Those that compile for WASI.
const TOKIO_FEATURES: &[&str] = &["sync", "macros", "io-util", "rt", "time"];

const PACKAGES: &[Limit] = &[
    (
        OTHER_SERVERS,
        "this server needs sockets and threads; move the routes to axum",
    ),
    (
        &["reqwest", "ureq", "hyper-util"],
        "this client does not work in WebAssembly; use `spin_sdk::http::send`",
    ),
    (
        &[
            "sqlx",
            "diesel",
            "diesel-async",
            "sea-orm",
            "tokio-postgres",
            "rusqlite",
            "mysql",
            "redis",
        ],
        "this driver does not work in a handler; use spin-sdk's feature sqlite, pg, mysql or redis",
    ),
    (
        &["openssl", "native-tls", "axum-server"],
        "remove this; the node handles TLS",
    ),
];
const CODE: &[Limit] = &[
    (&["WebSocketUpgrade"], NO_WEBSOCKETS),
    (
        &["thread::spawn", "spawn_blocking", "process::Command"],
        NO_THREADS,
    ),
    (
        &[
            "tokio::spawn",
            "tokio::time",
            "TimeoutLayer",
            ".timeout(Duration",
        ],
        "no tokio runtime runs, so its tasks and timers panic, also in tower's timeouts; remove them, and set `request-timeout` under [limits]",
    ),
    (
        &["ServeDir", "ServeFile"],
        "tower-http cannot read files here; name the directory under [static] in euston.toml",
    ),
    (
        &["Mutex<", "RwLock<", "DashMap<"],
        "state in memory is lost within seconds; keep data in `spin_sdk::sqlite` or `spin_sdk::key_value`",
    ),
];

const ENTRY: &str = r#"Add this to Cargo.toml:

    spin-sdk = { version = "7", default-features = false, features = ["http"] }
    tower-service = "0.3"

  Build the routes in `fn router() -> axum::Router`, and replace `main` with:

    fn main() {}

    #[spin_sdk::http_service]
    async fn handle(request: spin_sdk::http::Request) -> impl spin_sdk::http::IntoResponse {
        static ROUTER: std::sync::LazyLock<axum::Router> = std::sync::LazyLock::new(router);
        tower_service::Service::call(&mut ROUTER.clone(), request).await
    }
"#;

pub(crate) fn find(tree: &Tree) -> Option<Handler> {
    let mut packages = Package::all(tree);
    // A program on tokio has its own adapter, and the packages without an SDK are its parts.
    if packages
        .iter()
        .any(|one| !one.tokio_binaries(tree).is_empty())
    {
        packages.retain(|one| one.depends_on(COMPONENT_SDKS));
    }
    let handlers = packages
        .iter()
        .filter_map(|one| package(tree, one.path, &one.manifest));
    // The libraries of a workspace may use axum too.
    handlers.min_by_key(|handler| !tree.has(&join(parent(&handler.path), "src/main.rs")))
}

fn package(tree: &Tree, path: &str, manifest: &Value) -> Option<Handler> {
    let dependencies = manifest.get("dependencies")?.as_table()?;
    let has = |names: &[&str]| names.iter().any(|name| dependencies.contains_key(*name));
    if !has(&["axum"]) && !has(OTHER_SERVERS) && !has(COMPONENT_SDKS) {
        return None;
    }
    let mut sources = tree.sources(&["rs"]);
    sources.retain(|(file, _)| is_within(file, &join(parent(path), "src")));
    let mut warnings = Vec::new();
    if has(&["axum"]) && !has(COMPONENT_SDKS) {
        let place = tree::find(&sources, &["axum::serve", "Server::bind", "fn main("]);
        let place = place.as_deref().unwrap_or(path);
        warnings.push(format!("{place}: tokio's server cannot run; the node passes each request to a function. {ENTRY}"));
    }
    warnings.extend(feature_warnings(path, dependencies));
    warnings.extend(package_warnings(
        PACKAGES,
        &Vec::from_iter(dependencies.keys().cloned()),
    ));
    warnings.extend(code_warnings(CODE, &sources));
    let (file, target) = output(tree, path, manifest)?;
    let mut command =
        format!("cargo build --release --target wasm32-wasip2 --target-dir target {target}");
    if !parent(path).is_empty() {
        command += &format!(" --manifest-path {}", shell_word(path));
    }
    Some(Handler {
        kind: if has(&["axum"]) { "axum" } else { "Rust" },
        path: path.to_owned(),
        build: Build::Command {
            command,
            source: format!("target/wasm32-wasip2/release/{file}.wasm"),
        },
        warnings,
    })
}

/// The name of the file that Cargo builds, and the flag that selects it.
fn output(tree: &Tree, path: &str, manifest: &Value) -> Option<(String, String)> {
    let name = |table: Option<&Value>| Some(table?.get("name")?.as_str()?.to_owned());
    let (package, library) = (name(manifest.get("package"))?, manifest.get("lib"));
    if strings(library, "crate-type").any(|kind| kind == "cdylib") {
        return Some((
            name(library).unwrap_or(package).replace('-', "_"),
            "--lib".to_owned(),
        ));
    }
    let in_bin = || {
        let (directory, files) = (join(parent(path), "src/bin"), tree.sources(&["rs"]));
        let (file, _) = files
            .into_iter()
            .find(|(file, _)| parent(file) == directory)?;
        let has_main = tree.has(&join(parent(path), "src/main.rs"));
        (!has_main).then(|| tree::file_name(file).trim_end_matches(".rs").to_owned())
    };
    let binary = name(manifest.get("bin").and_then(|list| list.get(0)))
        .or_else(in_bin)
        .unwrap_or(package);
    let flag = format!("--bin {}", shell_word(&binary));
    Some((binary, flag))
}

fn strings<'a>(table: Option<&'a Value>, key: &str) -> impl Iterator<Item = &'a str> {
    let list = table.and_then(|table| table.get(key)?.as_array());
    list.into_iter().flatten().filter_map(Value::as_str)
}

fn feature_warnings(path: &str, dependencies: &Table) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(axum) = dependencies.get("axum")
        && axum.get("default-features").and_then(Value::as_bool) != Some(false)
    {
        warnings.push(format!(
            "{path}: axum's default features do not compile for WebAssembly; set `default-features = false, features = [\"form\", \"json\", \"query\"]`"
        ));
    }
    if strings(dependencies.get("tokio"), "features")
        .any(|feature| !TOKIO_FEATURES.contains(&feature))
    {
        let features = TOKIO_FEATURES.join(", ");
        warnings.push(format!("{path}: remove tokio, or keep only the features that compile for WebAssembly: {features}"));
    }
    warnings
}
