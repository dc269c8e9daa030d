//! The rules between crates, and the names that only some files may use.

/// A crate, a list of packages, and the reason for the rule. A trailing `*` in a name matches any suffix.
pub type Rule = (&'static str, &'static [&'static str], &'static str);

/// Each crate, and the workspace crates that it may depend on.
pub const ALLOWED: &[Rule] = &[
    (
        "test-features",
        &[],
        "it only selects features of external packages",
    ),
    (
        "euston-checks",
        &["test-features"],
        "the checks compile no product code",
    ),
    ("euston-auto-traits", &[], "it has only a macro"),
    ("test-support", &[], "the tests of every crate may use it"),
    (
        "euston-interfaces",
        &[],
        "nodes, the registry client and the CLI share this table",
    ),
    ("fuzz-support", &[], "every fuzz target may use it"),
    (
        "raft-store",
        &["euston-platform", "fuzz-support"],
        "the store is a generic key-value store",
    ),
    (
        "raft-store-peer",
        &["raft-store", "fuzz-support"],
        "the peer protocol is independent of Kubernetes",
    ),
    (
        "raft-store-etcd",
        &[
            "euston-platform",
            "raft-store",
            "raft-store-peer",
            "fuzz-support",
        ],
        "the store is usable alone, by clients of etcd",
    ),
    (
        "euston-api",
        &["fuzz-support"],
        "the API vocabulary is the lowest layer",
    ),
    (
        "euston-data",
        &[],
        "servers and nodes share the messages of the data log",
    ),
    (
        "euston-data-log",
        &[
            "euston-data",
            "euston-events",
            "euston-platform",
            "fuzz-support",
            "raft-store",
            "raft-store-peer",
        ],
        "the data log gets its authorization and limits through a trait",
    ),
    (
        "euston-events",
        &["euston-link", "fuzz-support"],
        "the dispatcher, the controllers and the nodes share the types of events",
    ),
    (
        "euston-dispatcher",
        &["euston-data", "euston-data-log", "euston-events"],
        "the dispatcher gets its configuration from the controllers, and its links from the caller",
    ),
    (
        "euston-access",
        &["euston-api", "euston-data"],
        "authorization is a pure function of its inputs",
    ),
    (
        "euston-spin",
        &["euston-interfaces", "fuzz-support"],
        "Spin's formats are shared by nodes, controllers and the CLI",
    ),
    (
        "euston-site",
        &["fuzz-support"],
        "nodes and the CLI read a site's rules in the same way",
    ),
    (
        "euston-sql",
        &[],
        "nodes and the CLI split SQL in the same way",
    ),
    (
        "euston-project",
        &[
            "euston-gateway",
            "euston-api",
            "euston-knative",
            "euston-spin",
            "euston-sql",
            "fuzz-support",
        ],
        "euston.toml is parsed without a cluster",
    ),
    (
        "euston-gateway",
        &["euston-api", "fuzz-support"],
        "nodes, admission, the controllers and the CLI share one translation of routes",
    ),
    (
        "euston-knative",
        &["euston-api", "euston-json", "fuzz-support"],
        "Knative's rules are shared by admission and the controllers",
    ),
    (
        "euston-platform",
        &[],
        "the platform layer is the lowest layer",
    ),
    ("euston-allocator", &[], "it runs below all other code"),
    ("euston-trust", &[], "every TLS client may use it"),
    (
        "euston-clock",
        &["euston-platform"],
        "every crate that dates or expires something may use it",
    ),
    ("euston-retry", &[], "every crate that retries may use it"),
    ("euston-shares", &[], "every crate with a pool may use it"),
    (
        "euston-link",
        &["euston-tls"],
        "links are independent of the messages that they carry",
    ),
    (
        "euston-tls",
        &["euston-platform", "euston-trust"],
        "TLS is independent of the API and the store",
    ),
    (
        "euston-images",
        &[
            "euston-api",
            "euston-interfaces",
            "euston-platform",
            "euston-tls",
            "euston-spin",
            "fuzz-support",
        ],
        "the registry is useful without the API server",
    ),
    (
        "euston-protobuf",
        &["fuzz-support"],
        "the protobuf codec converts only between JSON and bytes",
    ),
    (
        "euston-streams",
        &["fuzz-support"],
        "the streaming protocols are independent of their users",
    ),
    (
        "euston-custom",
        &["euston-api", "fuzz-support"],
        "custom resource schemas are evaluated without I/O",
    ),
    (
        "euston-fields",
        &[],
        "field management needs only values and a schema",
    ),
    (
        "euston-json",
        &[],
        "every crate that decodes a built-in kind may use it",
    ),
    (
        "euston-types",
        &["euston-fields", "fuzz-support"],
        "decoding and patching need only type information",
    ),
    (
        "euston-model",
        &[
            "euston-access",
            "euston-api",
            "euston-json",
            "euston-fields",
            "euston-protobuf",
            "euston-types",
            "raft-store",
        ],
        "the model is independent of the built-in kinds, and converts the store's errors only with the feature `store`",
    ),
    (
        "euston-kinds",
        &[
            "euston-access",
            "euston-api",
            "euston-json",
            "euston-custom",
            "euston-data",
            "euston-model",
        ],
        "defaults and validation are independent of the store and the network",
    ),
    (
        "euston-apiserver",
        &[
            "euston-release",
            "euston-gateway",
            "fuzz-support",
            "euston-api",
            "euston-json",
            "euston-access",
            "euston-custom",
            "euston-data",
            "euston-fields",
            "euston-interfaces",
            "euston-kinds",
            "euston-knative",
            "euston-model",
            "euston-protobuf",
            "euston-streams",
            "euston-types",
            "euston-link",
            "euston-tls",
            "euston-images",
            "raft-store",
        ],
        "the API server fronts the store and depends on none of its clients",
    ),
    (
        "euston-client",
        &["euston-api", "euston-json", "euston-tls"],
        "clients reach the control plane only through the API",
    ),
    (
        "euston-acme",
        &[
            "euston-gateway",
            "euston-api",
            "euston-client",
            "euston-tls",
        ],
        "the ACME controller is an ordinary API client",
    ),
    (
        "euston-join",
        &["euston-api", "euston-client", "euston-tls"],
        "joining needs certificates and the API; cluster membership is behind a trait",
    ),
    (
        "euston-heartbeat",
        &["euston-link", "euston-api", "euston-platform", "euston-tls"],
        "liveness depends only on timestamps; cluster membership is behind a trait",
    ),
    (
        "euston-controllers",
        &[
            "euston-release",
            "euston-gateway",
            "euston-tls",
            "euston-api",
            "euston-json",
            "euston-access",
            "euston-client",
            "euston-data",
            "euston-events",
            "euston-heartbeat",
            "euston-knative",
            "euston-spin",
        ],
        "controllers are ordinary API clients",
    ),
    (
        "euston-scheduler",
        &["euston-api", "euston-client"],
        "the scheduler is an ordinary API client",
    ),
    (
        "euston-telemetry",
        &["euston-tls"],
        "the exporters are independent of the API, the sandbox and the pod network",
    ),
    (
        "euston-dashboard",
        &["euston-images", "fuzz-support"],
        "the dashboard is an ordinary API client",
    ),
    (
        "euston-cloud",
        &[
            "euston-api",
            "euston-client",
            "euston-join",
            "euston-platform",
            "euston-scheduler",
            "fuzz-support",
        ],
        "the cloud controllers are ordinary API clients, and plan with the scheduler's filters",
    ),
    (
        "euston-databases",
        &[
            "euston-platform",
            "euston-sql",
            "euston-trust",
            "fuzz-support",
        ],
        "database clients get their network and limits through traits",
    ),
    (
        "euston-data-node",
        &[
            "euston-link",
            "euston-data",
            "euston-databases",
            "euston-events",
            "euston-platform",
            "fuzz-support",
        ],
        "a database's owner reaches the servers and other nodes through traits",
    ),
    (
        "euston-sandbox",
        &["euston-sandbox-core"],
        "it only compiles the rarely used bindings, and re-exports the rest",
    ),
    (
        "euston-sandbox-core",
        &[
            "euston-databases",
            "euston-interfaces",
            "euston-platform",
            "euston-trust",
            "fuzz-support",
        ],
        "the sandbox is independent of Kubernetes and network policy",
    ),
    (
        "euston-volumes",
        &["euston-platform", "fuzz-support"],
        "volume archives are independent of Kubernetes and wasmtime",
    ),
    (
        "euston-code",
        &["euston-platform", "euston-sandbox", "euston-tls"],
        "servers compile with the engine that nodes run",
    ),
    (
        "euston-network",
        &[
            "euston-gateway",
            "euston-site",
            "euston-link",
            "euston-trust",
            "euston-api",
            "euston-platform",
            "euston-telemetry",
            "euston-tls",
            "fuzz-support",
        ],
        "the pod network is independent of the sandbox; the runtime connects the two",
    ),
    (
        "euston-events-node",
        &["euston-events", "euston-interfaces", "euston-network"],
        "a node's end of the event link knows no informer and no sandbox",
    ),
    (
        "euston-runtime",
        &[
            "euston-api",
            "euston-client",
            "euston-data",
            "euston-data-node",
            "euston-databases",
            "euston-events",
            "euston-events-node",
            "euston-interfaces",
            "euston-link",
            "euston-network",
            "euston-sandbox",
            "euston-site",
            "euston-spin",
            "euston-telemetry",
        ],
        "the runtime runs one container as it is told, and knows no informer, image store or pod lifecycle",
    ),
    (
        "euston-agent",
        &[
            "euston-gateway",
            "euston-link",
            "euston-interfaces",
            "euston-api",
            "euston-json",
            "euston-client",
            "euston-code",
            "euston-data",
            "euston-data-node",
            "euston-events",
            "euston-events-node",
            "euston-volumes",
            "euston-heartbeat",
            "euston-tls",
            "euston-images",
            "euston-streams",
            "euston-sandbox",
            "euston-network",
            "euston-platform",
            "euston-telemetry",
            "euston-runtime",
        ],
        "the agent is an API client, independent of the store and the API server",
    ),
    (
        "euston-machine",
        &[
            "euston-api",
            "euston-client",
            "euston-join",
            "euston-json",
            "euston-platform",
            "euston-telemetry",
            "euston-tls",
            "euston-types",
        ],
        "commands, servers and nodes share it, so it depends on no component",
    ),
    (
        "euston-management",
        &["euston-apiserver", "euston-machine", "euston-tls"],
        "every service on the API port may use it",
    ),
    (
        "euston-backup",
        &[
            "euston-api",
            "euston-apiserver",
            "euston-client",
            "euston-data-log",
            "euston-heartbeat",
            "euston-images",
            "euston-json",
            "euston-machine",
            "euston-management",
            "euston-tls",
            "euston-volumes",
            "fuzz-support",
            "raft-store",
        ],
        "backups reach nodes only through their API",
    ),
    (
        "euston-database-service",
        &[
            "euston-access",
            "euston-api",
            "euston-apiserver",
            "euston-client",
            "euston-data",
            "euston-data-log",
            "euston-events",
            "euston-heartbeat",
            "euston-kinds",
            "euston-knative",
            "euston-machine",
            "euston-management",
            "euston-tls",
        ],
        "it connects the data log to the API server, and contains no code of a node",
    ),
    (
        "euston-event-service",
        &[
            "euston-api",
            "euston-apiserver",
            "euston-client",
            "euston-data-log",
            "euston-dispatcher",
            "euston-events",
            "euston-heartbeat",
            "euston-link",
            "euston-machine",
            "euston-management",
            "euston-tls",
        ],
        "it connects the dispatcher to the API server, and contains no code of a node",
    ),
    (
        "euston-health",
        &[
            "euston-release",
            "euston-gateway",
            "euston-access",
            "euston-api",
            "euston-apiserver",
            "euston-backup",
            "euston-data",
            "euston-data-log",
            "euston-heartbeat",
            "euston-images",
            "euston-json",
            "euston-knative",
            "euston-machine",
            "euston-management",
            "euston-tls",
            "raft-store",
        ],
        "it only reads a server's parts, and reaches nodes through their API",
    ),
    (
        "euston-supervisor",
        &[
            "euston-agent",
            "euston-client",
            "euston-join",
            "euston-machine",
            "euston-platform",
            "euston-sandbox",
            "euston-tls",
        ],
        "a node's process is independent of the store and the API server",
    ),
    (
        "euston-plane",
        &["euston-*", "raft-store", "raft-store-peer"],
        "it assembles the parts of a server",
    ),
    (
        "euston-release",
        &["euston-api", "euston-gateway"],
        "the controller, admission and the CLI share these decisions",
    ),
    (
        "euston-builder",
        &[
            "euston-api",
            "euston-machine",
            "euston-project",
            "euston-site",
            "euston-spin",
            "fuzz-support",
        ],
        "a build needs neither a sandbox nor the control plane",
    ),
    (
        "euston",
        &["euston-*", "raft-store*", "fuzz-support"],
        "the binary configures all parts; no crate depends on the tests",
    ),
    (
        "euston-tests",
        &["euston-*", "raft-store*"],
        "the tests use every part through its public interface",
    ),
];

/// Workspace crates that need no entry in a row of [`ALLOWED`]. [`NEVER`] still applies.
pub const SHARED: &[&str] = &[
    "euston-auto-traits",
    "euston-clock",
    "euston-retry",
    "euston-shares",
    "test-support",
];

/// A crate, and further workspace crates that it may have as dev-dependencies.
pub const ALLOWED_IN_TESTS: &[Rule] = &[
    (
        "*",
        &["test-features"],
        "all tests share one build of the dependencies",
    ),
    (
        "euston",
        &["euston-checks", "euston-tests"],
        "the end-to-end tests are targets of the binary's package",
    ),
    (
        "euston-data-node",
        &["euston-data-log", "raft-store"],
        "its tests use the real data log",
    ),
    (
        "euston-sandbox",
        &["fuzz-support"],
        "its tests run fuzz targets that need an engine",
    ),
    (
        "euston-kinds",
        &["euston-tls"],
        "its tests validate real certificates",
    ),
    (
        "euston-join",
        &["euston-apiserver", "euston-images", "raft-store"],
        "its tests join a real cluster",
    ),
];

/// An external package, and the only crates that may depend on it.
pub const ONLY: &[Rule] = &[
    (
        "euston-allocator",
        &["euston"],
        "linking it sets the allocator of the whole program",
    ),
    (
        "clap*",
        &["euston", "euston-tests", "test-features"],
        "libraries take plain configuration, and no flags",
    ),
    (
        "wasmtime*",
        &["euston-sandbox-core", "test-features"],
        "one crate controls what a guest may do",
    ),
    (
        "raft",
        &["raft-store", "raft-store-peer"],
        "consensus is internal to the store",
    ),
    (
        "raft-engine",
        &["raft-store"],
        "the Raft log is internal to the store",
    ),
    (
        "tonic*",
        &[
            "raft-store-peer",
            "raft-store-etcd",
            "euston-agent",
            "euston-tests",
        ],
        "gRPC is for the store's protocols and for probes; the Kubernetes API does not use it",
    ),
];

const IO_PACKAGES: &[&str] = &[
    "tokio*",
    "hyper*",
    "http*",
    "axum",
    "tower",
    "kube*",
    "euston-retry",
];

/// A crate, and packages that it must not depend on.
pub const NEVER: &[Rule] = &[
    (
        "euston-checks",
        &["euston-*"],
        "the checks compile no product code",
    ),
    ("raft-store", &["euston-retry"], "the store knows no HTTP"),
    (
        "raft-store*",
        &[
            "kube*",
            "k8s-openapi",
            "serde_json",
            "serde-saphyr",
            "json-patch",
        ],
        "the store contains no Kubernetes type and no JSON",
    ),
    ("euston-api", IO_PACKAGES, "the vocabulary does no I/O"),
    (
        "euston-fields",
        &[
            "tokio*",
            "hyper*",
            "http*",
            "axum",
            "tower",
            "kube*",
            "k8s-openapi",
        ],
        "field management is pure and independent of kinds",
    ),
    (
        "euston-release",
        IO_PACKAGES,
        "the plans of a release do no I/O",
    ),
    ("euston-json", IO_PACKAGES, "the decoders do no I/O"),
    ("euston-knative", IO_PACKAGES, "Knative's rules do no I/O"),
    ("euston-model", IO_PACKAGES, "the model does no I/O"),
    ("euston-kinds", IO_PACKAGES, "the built-in kinds do no I/O"),
    (
        "euston-spin",
        &["tokio*", "kube*", "k8s-openapi"],
        "Spin's formats need no runtime and no Kubernetes type",
    ),
    (
        "euston-sandbox",
        &["kube*", "k8s-openapi", "schemars"],
        "the sandbox contains no Kubernetes type",
    ),
    (
        "euston-controllers",
        &["hyper*", "axum"],
        "controllers connect only to the API, through kube::Client",
    ),
    (
        "euston-scheduler",
        &["hyper*", "axum", "http*"],
        "the scheduler connects only to the API, through kube::Client",
    ),
];

/// Rules within a crate: a folder, a text, the only files and subfolders that may contain it, and the reason.
pub const WITHIN: &[(&str, &str, &[&str], &str)] = &[
    (
        "control/plane/src",
        ".router()",
        &["library_routes.rs"],
        "only ApiServer::serve combines the API with other routes, so that none bypasses its filters",
    ),
    (
        "control/apiserver/src",
        "raft_store::",
        &["storage", "server.rs"],
        "all reads and writes go through storage; server.rs only passes the handle on",
    ),
    (
        "control/apiserver/src/endpoints",
        "euston_kinds::",
        &["usage", "subresources", "workload_logs"],
        "verbs, codecs and discovery are generic over kinds",
    ),
    (
        "node/agent/src",
        "ContainerSpec",
        &[],
        "only the runtime configures sandboxes, so that it alone grants their backends",
    ),
    (
        "cli/src",
        "raft_store::",
        &[
            "machine/dev/boot.rs",
            "common/logging.rs",
            "machine/server/args.rs",
            "machine/server/cloud.rs",
            "machine/server/launch.rs",
            "machine/store",
            "operator/snapshot",
        ],
        "only commands that run a store member or read its files use the store; the others are API clients",
    ),
];

/// A crate, texts that only its product code may contain, and the reason.
pub const EXCLUSIVE: &[Rule] = &[
    (
        "euston-platform",
        LINUX_ONLY,
        "it provides portable fallbacks",
    ),
    (
        "euston-tls",
        &[
            "reqwest::Client::builder",
            "reqwest::Client::new",
            "reqwest::ClientBuilder::new",
        ],
        "it builds every client for outside services",
    ),
];

/// Calls and path literals that work only on Linux.
const LINUX_ONLY: &[&str] = &[
    "\"/proc/self",
    "\"/proc/stat",
    "\"/proc/sys",
    "\"/proc/meminfo",
    "\"/sys/",
    "Boottime",
    "transparent_huge_pages",
    "rustix::thread",
    "fallocate",
];

/// A crate, and dependencies that it needs although its sources do not mention them.
pub const UNNAMED: &[Rule] = &[
    ("*", &["test-features"], "only selects features"),
    ("test-features", &["*"], "only selects features"),
    (
        "euston-images",
        &["k8s-openapi"],
        "selects the API version that kube is built for",
    ),
    (
        "raft-store-*",
        &["prost", "tonic-prost"],
        "used by the code that build.rs generates from .proto files",
    ),
];
