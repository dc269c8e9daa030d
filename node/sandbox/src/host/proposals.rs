//! Interfaces that WASI has not released yet and that guests use all the same: `wasi:config`,
//! `wasi:logging`, and `wasi:keyvalue`, which is in a file of its own.
//!
//! Their versions are drafts, which are not compatible with one another by their names alone. Those
//! that are listed here have the same functions.

use crate::host::keyvalue;
use crate::spec::{LogLevel, Settings};
use crate::state::Guest;
use std::sync::Arc;
use wasmtime::StoreContextMut;
use wasmtime::component::{ComponentType, Lift, Linker, Lower};

/// Where guests read settings. The last was its first name.
const CONFIG: [&str; 3] = [
    "wasi:config/store@0.2.0-rc.1",
    "wasi:config/store@0.2.0-draft",
    "wasi:config/runtime@0.2.0-draft",
];
/// Where guests log with a level.
const LOGGING: [&str; 2] = ["wasi:logging/logging@0.1.0-draft", "wasi:logging/logging"];

/// Whether this interface, with its version, is one of them.
pub(crate) fn provides(import: &str) -> bool {
    CONFIG.contains(&import) || LOGGING.contains(&import) || keyvalue::link::provides(import)
}

/// Why a setting cannot be read; the `error` of `wasi:config/store`.
#[derive(Debug, Clone, ComponentType, Lift, Lower)]
#[component(variant)]
enum ConfigError {
    #[component(name = "upstream")]
    Upstream(String),
    #[component(name = "io")]
    Io(String),
}

/// Links all of them.
pub(crate) fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    let settings = |store: &StoreContextMut<'_, Guest>| Arc::clone(&store.data().settings);
    for name in CONFIG {
        let mut store = linker.instance(name)?;
        store.func_wrap_async("get", move |guest, (key,): (String,)| {
            let settings: Arc<dyn Settings> = settings(&guest);
            Box::new(async move { Ok((settings.get(&key).await.map_err(ConfigError::Upstream),)) })
        })?;
        store.func_wrap_async("get-all", move |guest, (): ()| {
            let settings: Arc<dyn Settings> = settings(&guest);
            Box::new(async move { Ok((settings.all().await.map_err(ConfigError::Upstream),)) })
        })?;
    }
    for name in LOGGING {
        linker.instance(name)?.func_wrap(
            "log",
            |guest: StoreContextMut<'_, Guest>,
             (level, context, message): (LogLevel, String, String)| {
                guest.data().output.log(level, &context, &message);
                Ok(())
            },
        )?;
    }
    keyvalue::link::add_to_linker(linker)
}
