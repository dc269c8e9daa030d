//! `wasi:logging`, over the container's [`Output`](crate::Output).

use super::{HasGuest, imports_of};
use crate::spec::LogLevel;
use crate::state::Guest;
use euston_interfaces::Provider;
use wasi::logging::logging::{self, Level};
use wasmtime::component::Linker;

wasmtime::component::bindgen!({ path: "../wit/logging.wit" });

pub(super) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    for name in imports_of(Provider::Logging) {
        logging::add_to_linker_instance::<_, HasGuest>(&mut linker.instance(&name)?, |guest| {
            guest
        })?;
    }
    Ok(())
}

impl logging::Host for Guest {
    fn log(&mut self, level: Level, context: String, message: String) {
        let level = match level {
            Level::Trace => LogLevel::Trace,
            Level::Debug => LogLevel::Debug,
            Level::Info => LogLevel::Info,
            Level::Warn => LogLevel::Warn,
            Level::Error => LogLevel::Error,
            Level::Critical => LogLevel::Critical,
        };
        self.services.output.log(level, &context, &message);
    }
}
