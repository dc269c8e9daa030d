//! `wasi:config`, over the container's [`Settings`](crate::Settings). All its drafts have the same functions.

use super::{HasGuest, imports_of};
use crate::state::Guest;
use euston_interfaces::Provider;
use wasi::config::store::{self, Error};
use wasmtime::component::Linker;

wasmtime::component::bindgen!({ path: "../wit/config.wit", imports: { default: async } });

pub(super) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    for name in imports_of(Provider::Config) {
        store::add_to_linker_instance::<_, HasGuest>(&mut linker.instance(&name)?, |guest| guest)?;
    }
    Ok(())
}

impl store::Host for Guest {
    async fn get(&mut self, key: String) -> Result<Option<String>, Error> {
        self.services
            .settings
            .get(&key)
            .await
            .map_err(Error::Upstream)
    }

    async fn get_all(&mut self) -> Result<Vec<(String, String)>, Error> {
        self.services.settings.all().await.map_err(Error::Upstream)
    }
}
