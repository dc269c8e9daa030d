//! The crates that need a certain version or an edit. The manual lists the same.
//!
//! Procedural macros and build scripts use the copies too, so an edit must also suit the host.

use crate::edit::Edit::{self, Append, Insert, Replace, ReplaceOne};
use crate::version::Version as V;

/// A series of compatible versions.
#[derive(Debug, Hash)]
pub struct Series {
    pub name: &'static str,
    pub oldest: V,
    /// Replaces an unsupported version. Later compatible releases are accepted if the edits apply.
    pub tested: V,
    pub edits: Edits,
}

/// The path in the crate, or a directory with a trailing slash, and the change.
type Edits = &'static [(&'static str, Edit)];

const fn series(name: &'static str, oldest: V, tested: V, edits: Edits) -> Series {
    Series {
        name,
        oldest,
        tested,
        edits,
    }
}

/// In the order of updates. A crate's newest series comes first.
#[rustfmt::skip]
pub const SUPPORTED: &[Series] = &[
    series("tokio", V(1, 51, 0), V(1, 55, 1), TOKIO),
    series("mio", V(1, 2, 0), V(1, 2, 6), MIO),
    series("hyper-util", V(0, 1, 22), V(0, 1, 23), HYPER_UTIL),
    series("reqwest", V(0, 13, 5), V(0, 13, 6), &[]),
    series("reqwest", V(0, 12, 28), V(0, 12, 28), REQWEST),
    series("tonic", V(0, 14, 0), V(0, 14, 11), TONIC),
    series("tonic", V(0, 13, 1), V(0, 13, 1), TONIC),
    series("tonic", V(0, 12, 0), V(0, 12, 3), &[]),
    series("socket2", V(0, 6, 3), V(0, 6, 7), &[]),
    series("socket2", V(0, 5, 10), V(0, 5, 10), SOCKET2),
    series("rustls-platform-verifier", V(0, 7, 0), V(0, 7, 1), PLATFORM_VERIFIER),
    series("rustls-platform-verifier", V(0, 6, 2), V(0, 6, 2), PLATFORM_VERIFIER),
    series("rustls-native-certs", V(0, 8, 3), V(0, 8, 5), NATIVE_CERTS),
    series("rustls-native-certs", V(0, 7, 3), V(0, 7, 3), NATIVE_CERTS.split_at(2).0),
    series("chrono", V(0, 4, 38), V(0, 4, 46), CHRONO),
    series("home", V(0, 5, 11), V(0, 5, 12), HOME),
    series("whoami", V(2, 1, 3), V(2, 1, 3), &[]),
    series("whoami", V(1, 6, 1), V(1, 6, 1), WHOAMI),
    series("url", V(2, 5, 8), V(2, 5, 9), &[]),
    series("tempfile", V(3, 24, 0), V(3, 27, 0), &[]),
    series("rustix", V(1, 1, 4), V(1, 1, 7), &[]),
    series("tokio-postgres", V(0, 7, 19), V(0, 7, 19), &[]),
    series("aws-lc-rs", V(1, 20, 0), V(1, 20, 0), &[]),
];

const RUSTLS: &str = "use the rustls feature of the crate that needs TLS";

/// With the remedy.
#[rustfmt::skip]
pub const UNSUPPORTED: &[(&str, &str)] = &[
    ("native-tls", RUSTLS),
    ("openssl-sys", RUSTLS),
    ("actix-server", "its workers are threads; use a server such as axum"),
    ("pq-sys", "use sqlx, tokio-postgres or diesel-async"),
    ("mysqlclient-sys", "use sqlx"),
    ("tikv-jemalloc-sys", "use the default allocator"),
    ("signal-hook", "use `tokio::signal`"),
    ("ctrlc", "use `tokio::signal`"),
];

const MANIFEST: &str = "Cargo.toml";
const USE_RUNTIME: Edit = Append(
    r#"[target.'cfg(target_os = "wasi")'.dependencies.euston-runtime]
path = "../runtime""#,
);

#[rustfmt::skip]
const TOKIO: Edits = &[
    (MANIFEST, USE_RUNTIME),
    (MANIFEST, ReplaceOne("\nbuild = false", "")),
    ("build.rs", Append(include_str!("../overlay/tokio_build.rs"))),
    // Only the I/O driver can wait without another thread.
    (MANIFEST, ReplaceOne("\nrt = []", "\nrt = [\"net\"]")),
    ("src/runtime/builder.rs", ReplaceOne("enable_io: false", r#"enable_io: cfg!(target_os = "wasi")"#)),
    // There are no threads.
    ("src/runtime/builder.rs", Insert(
        "pub fn new_multi_thread() -> Builder {",
        r#"#[cfg(target_os = "wasi")] return Builder::new_current_thread();"#,
    )),
    ("src/runtime/blocking/pool.rs", ReplaceOne("self.spawn_task(", "self.spawn_without_thread(")),
    ("src/runtime/blocking/pool.rs", Append(include_str!("../overlay/tokio_blocking.rs"))),
    ("src/task/blocking.rs", ReplaceOne(
        "crate::runtime::scheduler::block_in_place(f)",
        r#"if cfg!(target_os = "wasi") { f() } else { crate::runtime::scheduler::block_in_place(f) }"#,
    )),
    ("src/net/addr.rs", Insert(
        "let s = self.to_owned();",
        r#"#[cfg(all(target_os = "wasi", feature = "rt"))] return MaybeReady(sealed::State::Blocking(crate::spawn(euston_runtime::lookup::authority(s))));"#,
    )),
    ("src/net/addr.rs", Insert(
        "let host = host.to_owned();",
        r#"#[cfg(all(target_os = "wasi", feature = "rt"))] return MaybeReady(sealed::State::Blocking(crate::spawn(euston_runtime::lookup::host(host, port))));"#,
    )),
    // It omits signals on WASI.
    ("src/lib.rs", Append(r#"#[cfg(all(target_os = "wasi", feature = "signal"))] #[path = "euston.rs"] pub mod signal;"#)),
    ("src/euston.rs", Append(include_str!("../overlay/tokio_signal.rs"))),
];

/// Its selector for WASI passes every socket to each `poll`.
#[rustfmt::skip]
const MIO: Edits = &[
    (MANIFEST, USE_RUNTIME),
    ("src/sys/unix/mod.rs", ReplaceOne(
        "mod selector;",
        r#"#[cfg(not(target_os = "wasi"))] mod selector; #[cfg(target_os = "wasi")] #[path = "selector/euston.rs"] mod selector;"#,
    )),
    ("src/sys/unix/selector/euston.rs", Append(include_str!("../overlay/mio_selector.rs"))),
];

/// It omits its TCP connector on WebAssembly, and resolves names with a blocking call.
#[rustfmt::skip]
const HYPER_UTIL: Edits = &[
    (MANIFEST, Replace(r#"target_family = "wasm""#, BROWSER)),
    ("src/", Replace(r#"target_family = "wasm""#, BROWSER)),
    ("src/client/legacy/connect/dns.rs", Insert(
        "fn call(&mut self, name: Name) -> Self::Future {",
        r#"#[cfg(target_os = "wasi")] return GaiFuture { inner: tokio::spawn(async move { Ok(SocketAddrs::new(tokio::net::lookup_host((&*name.host, 0)).await?.collect())) }) };"#,
    )),
];

const BROWSER: &str = r#"target_os = "unknown""#;
const ONLY_IN_BROWSERS: Edit = Replace(r#"target_arch = "wasm32""#, BROWSER);

/// It calls JavaScript on WebAssembly. Its default is OpenSSL, and rustls from 0.13.
#[rustfmt::skip]
const REQWEST: Edits = &[
    (MANIFEST, ONLY_IN_BROWSERS),
    ("src/", ONLY_IN_BROWSERS),
    (MANIFEST, Replace("default = [\n    \"default-tls\"", "default = [\n    \"rustls-tls-native-roots\"")),
];

/// It expects Unix sockets everywhere but on Windows.
#[rustfmt::skip]
const TONIC: Edits = &[
    ("src/transport/channel/uds_connector.rs", Replace(r#"target_os = "windows""#, "not(unix)")),
];

/// Only 0.6 supports WASI, and it has nearly the same API.
#[rustfmt::skip]
const SOCKET2: Edits = &[
    (MANIFEST, Replace("src/lib.rs", "src/euston.rs")),
    (MANIFEST, Append("[dependencies.next]\npackage = \"socket2\"\nversion = \"0.6.3\"\nfeatures = [\"all\"]")),
    ("src/euston.rs", Append("pub use next::*;")),
];

/// On WebAssembly, it has built-in roots and ignores those of the container.
#[rustfmt::skip]
const PLATFORM_VERIFIER: Edits = &[
    (MANIFEST, ONLY_IN_BROWSERS),
    (MANIFEST, LIKE_LINUX),
    ("src/verification/others.rs", ONLY_IN_BROWSERS),
    ("src/verification/others.rs", Replace("  unix,", r#"  any(unix, target_os = "wasi"),"#)),
];

const LIKE_LINUX: Edit = Replace(
    "all(unix, not(",
    r#"all(any(unix, target_os = "wasi"), not("#,
);

/// It does not compile for WASI, where `split_paths` also panics.
#[rustfmt::skip]
const NATIVE_CERTS: Edits = &[
    (MANIFEST, LIKE_LINUX),
    ("src/lib.rs", LIKE_LINUX),
    ("src/lib.rs", Replace("env::split_paths(&dirs)", "dirs.to_string_lossy().split(':').map(PathBuf::from)")),
];

const LIKE_UNIX: Edit = Replace("(unix)", r#"(any(unix, target_os = "wasi"))"#);

/// On WASI, its local zone is always UTC.
#[rustfmt::skip]
const CHRONO: Edits = &[
    (MANIFEST, Replace(r#""cfg(unix)""#, r#"'cfg(any(unix, target_os = "wasi"))'"#)),
    ("src/offset/local/", LIKE_UNIX),
];

/// It does not compile for WASI, and sqlx 0.8 needs it.
#[rustfmt::skip]
const HOME: Edits = &[
    ("src/lib.rs", Append(r#"#[cfg(target_os = "wasi")] fn home_dir_inner() -> Option<PathBuf> { std::env::var_os("HOME").map(PathBuf::from) }"#)),
];

/// Its code for WASI needs nightly Rust, and sqlx 0.8 needs it.
#[rustfmt::skip]
const WHOAMI: Edits = &[
    ("src/conversions.rs", Replace(r#"target_os = "wasi""#, r#"target_env = "p1""#)),
];
