//! Host interfaces: one module for each [`Provider`] in the table of `euston-interfaces`.

mod arguments;
pub(crate) mod blobstore;
mod ciphers;
mod config;
pub mod databases;
pub(crate) mod environment;
mod file_reads;
pub(crate) mod file_writes;
mod http_client;
pub(crate) mod keyvalue;
pub mod llm;
mod logging;
pub mod messaging;
pub(crate) mod mount;
pub(crate) mod open_files;
pub(crate) mod outbound;
pub(crate) mod process;
pub(crate) mod rare;
mod secrets;
pub(crate) mod services;
pub mod sockets;
#[doc(hidden)]
pub mod space;
pub(crate) mod spin1;
pub(crate) mod stdio;
mod tls;
mod unavailable;
pub(crate) mod unix;
mod unix_calls;
mod variables;
mod wasi;
mod wasi_2023;
pub(crate) mod wasip1;

use crate::error::{SandboxError, wasmtime_chain};
use crate::state::{Guest, ModuleGuest};
use euston_interfaces::{Provider, TABLE};
use rare::RareBindings;
use std::borrow::Cow;
use std::collections::BTreeSet;
use wasmtime::component::{Component, HasSelf, InstancePre, Linker};
use wasmtime::{Engine, Module};

/// Makes generated bindings call the sandbox's data directly.
type HasGuest = HasSelf<Guest>;

fn link(provider: Provider, linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    match provider {
        Provider::Wasi => [wasi::link, process::link, ciphers::link]
            .iter()
            .try_for_each(|link| link(linker)),
        Provider::Sockets => sockets::add_to_linker(linker),
        Provider::Config => config::link(linker),
        Provider::Messaging => messaging::link(linker),
        Provider::Variables => variables::link(linker),
        Provider::Logging => logging::link(linker),
        Provider::KeyValue => keyvalue::link(linker),
        Provider::Blobstore => blobstore::link(linker),
        Provider::Sqlite => databases::sqlite::link(linker),
        // See `RareBindings`.
        Provider::Tls
        | Provider::Secrets
        | Provider::Llm
        | Provider::Postgres
        | Provider::Mysql
        | Provider::Mqtt
        | Provider::Redis => Ok(()),
        // Linked for each component, from the types that it imports.
        Provider::Unsupported => Ok(()),
    }
}

/// Every name of a provider's rows at every version. A range stands for its first release.
pub fn imports_of(provider: Provider) -> Vec<String> {
    let mut imports = Vec::new();
    for row in TABLE.iter().filter(|row| row.provider == provider) {
        for version in row.versions {
            let version = match version.strip_suffix(".x") {
                None if version.is_empty() => String::new(),
                None => format!("@{version}"),
                Some(minor) if minor.contains('.') => format!("@{minor}.0"),
                Some(major) => format!("@{major}.0.0"),
            };
            imports.extend(row.names.iter().map(|name| format!("{name}{version}")));
        }
    }
    imports
}

/// The providers that the table names.
pub fn providers() -> BTreeSet<Provider> {
    TABLE.iter().map(|row| row.provider).collect()
}

/// The host functions, linked once per process.
pub struct Linkers {
    component: Linker<Guest>,
    pub(crate) module: wasmtime::Linker<ModuleGuest>,
}

impl Linkers {
    /// Links all host functions for `engine`.
    pub fn new(engine: &Engine, rare: RareBindings) -> Result<Self, SandboxError> {
        Self::build(engine, rare).map_err(|error| SandboxError::Engine {
            reason: format!("linking the host functions: {}", wasmtime_chain(&error)),
        })
    }

    fn build(engine: &Engine, rare: RareBindings) -> wasmtime::Result<Self> {
        let mut component = Linker::new(engine);
        for provider in providers() {
            link(provider, &mut component)?;
        }
        rare.link(&mut component)?;
        let mut module = wasmtime::Linker::new(engine);
        wasip1::link(&mut module)?;
        Ok(Self { component, module })
    }

    /// Fails unless the definitions that all components share satisfy the imports of this one.
    pub fn check(&self, component: &Component) -> wasmtime::Result<()> {
        self.component.instantiate_pre(component).map(drop)
    }

    /// Resolves a component's imports. The linker is copied only for a component that needs definitions of its own.
    pub(crate) fn resolve(
        &self,
        component: &Component,
        modules: &[(&str, Module)],
    ) -> wasmtime::Result<InstancePre<Guest>> {
        let mut linker = Cow::Borrowed(&self.component);
        for (name, module) in modules {
            module.initialize_copy_on_write_image()?;
            linker.to_mut().root().module(name, module)?;
        }
        unavailable::link(&mut linker, component)?;
        keyvalue::link_spin_batch(&mut linker, component)?;
        linker.instantiate_pre(component)
    }
}
