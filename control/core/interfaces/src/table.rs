//! The rows.

use crate::Provider::{self, *};
use crate::Scope::{self, *};
use crate::{Interface, WASI_P2_CANDIDATES, WASI_P3_CANDIDATE};
use capability::*;

/// The capabilities that core modules can have too.
#[allow(missing_docs, reason = "each value describes itself")]
pub mod capability {
    pub const TCP: &str = "open TCP connections and listen for them";
    pub const FILES: &str = "read and write files, in the volumes that are mounted";
    pub const ENVIRONMENT: &str = "read its arguments and its environment";
    pub const STDIN: &str = "read what is typed or sent to it (standard input)";
    pub const LOG: &str = "write to its log";
    pub const CLOCKS: &str = "read clocks, and wait";
    pub const RANDOM: &str = "get random numbers";
}

const HTTP: &str = "send HTTP requests";
const TLS: &str = "secure its connections with TLS";
const CONFIG: &str = "read its configuration (wasi:config)";
const VARIABLES: &str = "read its Spin variables";
const KEY_VALUE: &str = "keep data in a key-value store";
const SQLITE: &str = "keep data in SQLite databases";
const POSTGRES: &str = "connect to PostgreSQL";
const MYSQL: &str = "connect to MySQL";
const REDIS: &str = "connect to Redis";
const MQTT: &str = "publish MQTT messages";

const HOSTS: &str = "allowed_outbound_hosts";

const P2: &[&str] = &["0.2.x", WASI_P2_CANDIDATES[0], WASI_P2_CANDIDATES[1]];
const P3: &[&str] = &["0.3.x", WASI_P3_CANDIDATE];
const BOTH: &[&str] = &[P2[0], P2[1], P2[2], P3[0], P3[1]];

/// Every interface that a component can import.
#[rustfmt::skip]
pub const TABLE: &[Interface] = &[
    row(Wasi, Sandbox, P2, &["wasi:io/error", "wasi:io/poll", "wasi:io/streams"]),
    row(Wasi, Sandbox, BOTH, &["wasi:cli/environment"])
        .can(ENVIRONMENT).inherited_as("environment"),
    row(Wasi, Sandbox, BOTH, &["wasi:cli/stdin"])
        .can(STDIN),
    row(Wasi, Sandbox, BOTH, &["wasi:cli/stdout", "wasi:cli/stderr"])
        .can(LOG),
    row(Wasi, Sandbox, BOTH, &["wasi:cli/exit", "wasi:cli/terminal-input", "wasi:cli/terminal-output"]),
    row(Wasi, Sandbox, BOTH, &["wasi:cli/terminal-stdin", "wasi:cli/terminal-stdout", "wasi:cli/terminal-stderr"]),
    row(Wasi, Sandbox, P3, &["wasi:cli/types"]),
    row(Wasi, Sandbox, P2, &["wasi:clocks/monotonic-clock", "wasi:clocks/wall-clock"])
        .can(CLOCKS),
    row(Wasi, Sandbox, P3, &["wasi:clocks/monotonic-clock", "wasi:clocks/system-clock", "wasi:clocks/types"])
        .can(CLOCKS),
    row(Wasi, Sandbox, BOTH, &["wasi:random/random", "wasi:random/insecure", "wasi:random/insecure-seed"])
        .can(RANDOM),
    row(Wasi, Sandbox, BOTH, &["wasi:filesystem/types"])
        .can(FILES),
    row(Wasi, Sandbox, BOTH, &["wasi:filesystem/preopens"])
        .can(FILES).inherited_as("files"),
    row(Wasi, Sandbox, BOTH, &["wasi:http/types"]),
    row(Wasi, Network, P2, &["wasi:http/outgoing-handler"])
        .can(HTTP).inherited_as(HOSTS),
    row(Wasi, Network, P3, &["wasi:http/client"])
        .can(HTTP).inherited_as(HOSTS),
    row(Sockets, Network, P2, &["wasi:sockets/network", "wasi:sockets/instance-network"]),
    row(Sockets, Network, BOTH, &["wasi:sockets/ip-name-lookup"])
        .can("look up host names").inherited_as(HOSTS),
    row(Sockets, Network, P2, &["wasi:sockets/tcp", "wasi:sockets/tcp-create-socket"])
        .can(TCP).inherited_as(HOSTS),
    row(Sockets, Network, P2, &["wasi:sockets/udp", "wasi:sockets/udp-create-socket"])
        .can("send and receive UDP packets").inherited_as(HOSTS),
    row(Sockets, Network, P3, &["wasi:sockets/types"])
        .can(TCP).inherited_as(HOSTS),
    row(Wasi, Sandbox, &["0.1.x"], &["euston:process/signals", "euston:process/readiness", "euston:process/server", "euston:process/terminal", "euston:process/tls", "euston:process/stacks"]),
    row(Wasi, Sandbox, &["0.1.x"], &["euston:files/unix"]),
    row(Wasi, Sandbox, &["0.1.x"], &["euston:ciphers/aes-gcm"]),
    row(Tls, Network, &["0.2.0-draft"], &["wasi:tls/types"])
        .can(TLS),
    row(Tls, Network, &["0.3.0-draft"], &["wasi:tls/types", "wasi:tls/client"])
        .can(TLS),
    row(Logging, Sandbox, &["0.1.0-draft", ""], &["wasi:logging/logging"])
        .can("write log lines that have levels"),
    row(Config, Pod, &["0.2.0-rc.1", "0.2.0-draft", "0.2.0-draft-2024-09-27"], &["wasi:config/store"])
        .can(CONFIG).inherited_as("variables"),
    row(Config, Pod, &["0.2.0-draft"], &["wasi:config/runtime"])
        .can(CONFIG).inherited_as("variables"),
    row(KeyValue, Pod, &["0.2.0-draft", "0.2.0-draft2"], &["wasi:keyvalue/store", "wasi:keyvalue/atomics", "wasi:keyvalue/batch"])
        .can(KEY_VALUE).inherited_as("key_value_stores"),
    row(Blobstore, Pod, &["0.2.0-draft"], &["wasi:blobstore/blobstore", "wasi:blobstore/container", "wasi:blobstore/types"])
        .can("keep files in an object store").inherited_as("files"),
    row(KeyValue, Pod, &["0.2.x"], &["wasmcloud:keyvalue/types", "wasmcloud:keyvalue/store", "wasmcloud:keyvalue/atomics", "wasmcloud:keyvalue/batch", "wasmcloud:keyvalue/cas"])
        .can(KEY_VALUE).inherited_as("key_value_stores"),
    row(Blobstore, Pod, &["0.1.x"], &["wasmcloud:blobstore/types", "wasmcloud:blobstore/container", "wasmcloud:blobstore/blobstore"])
        .can("keep files in an object store").inherited_as("files"),
    row(Secrets, Pod, &["2.x"], &["wasmcloud:secrets/store", "wasmcloud:secrets/reveal"])
        .can("read its secrets").inherited_as("variables"),
    row(Messaging, Sandbox, &["0.2.x", "0.3.x"], &["wasmcloud:messaging/types"]),
    row(Messaging, Pod, &["0.2.x", "0.3.x"], &["wasmcloud:messaging/consumer"])
        .can("send messages to the pods of its namespace").inherited_as(HOSTS),
    row(Llm, Pod, &["", "2.x"], &["fermyon:spin/llm"])
        .can("call language models").inherited_as("ai_models"),
    row(Wasi, Network, &[""], &["fermyon:spin/http"])
        .can(HTTP).inherited_as(HOSTS),
    row(Variables, Pod, &[""], &["fermyon:spin/config"])
        .can(VARIABLES).inherited_as("variables"),
    row(Variables, Pod, &["2.x"], &["fermyon:spin/variables"])
        .can(VARIABLES).inherited_as("variables"),
    row(Variables, Pod, &["3.x"], &["spin:variables/variables"])
        .can(VARIABLES).inherited_as("variables"),
    row(KeyValue, Pod, &["", "2.x"], &["fermyon:spin/key-value"])
        .can(KEY_VALUE).inherited_as("key_value_stores"),
    row(KeyValue, Pod, &["3.x"], &["spin:key-value/key-value"])
        .can(KEY_VALUE).inherited_as("key_value_stores"),
    row(Sqlite, Pod, &["", "2.x"], &["fermyon:spin/sqlite"])
        .can(SQLITE).inherited_as("sqlite_databases"),
    row(Sqlite, Pod, &["3.x"], &["spin:sqlite/sqlite"])
        .can(SQLITE).inherited_as("sqlite_databases"),
    row(Postgres, Pod, &["", "2.x"], &["fermyon:spin/postgres"])
        .can(POSTGRES).inherited_as(HOSTS),
    row(Postgres, Pod, &["3.x", "4.x"], &["spin:postgres/postgres"])
        .can(POSTGRES).inherited_as(HOSTS),
    row(Mysql, Pod, &["", "2.x"], &["fermyon:spin/mysql"])
        .can(MYSQL).inherited_as(HOSTS),
    row(Mysql, Pod, &["3.x"], &["spin:mysql/mysql"])
        .can(MYSQL).inherited_as(HOSTS),
    row(Redis, Pod, &["", "2.x"], &["fermyon:spin/redis"])
        .can(REDIS).inherited_as(HOSTS),
    row(Redis, Pod, &["3.x"], &["spin:redis/redis"])
        .can(REDIS).inherited_as(HOSTS),
    row(Postgres, Sandbox, &["", "2.x"], &["fermyon:spin/rdbms-types"]),
    row(Redis, Sandbox, &[""], &["fermyon:spin/redis-types"]),
    row(Wasi, Sandbox, &[""], &["fermyon:spin/http-types"]),
    row(Unsupported, Sandbox, &[WASI_P2_CANDIDATES[0]], &["wasi:clocks/timezone"]),
    row(Mqtt, Pod, &["2.x"], &["fermyon:spin/mqtt"])
        .can(MQTT).inherited_as(HOSTS),
    row(Mqtt, Pod, &["3.x"], &["spin:mqtt/mqtt"])
        .can(MQTT).inherited_as(HOSTS),
    row(Unsupported, Sandbox, &["0.2.0-rc.2"], &["wasi:otel/types", "wasi:otel/tracing", "wasi:otel/metrics", "wasi:otel/logs"]),
];

const fn row(
    provider: Provider,
    scope: Scope,
    versions: &'static [&'static str],
    names: &'static [&'static str],
) -> Interface {
    Interface {
        names,
        versions,
        provider,
        scope,
        capability: None,
        inherited_as: None,
    }
}

impl Interface {
    const fn can(mut self, capability: &'static str) -> Self {
        self.capability = Some(capability);
        self
    }

    const fn inherited_as(mut self, name: &'static str) -> Self {
        self.inherited_as = Some(name);
        self
    }
}
