//! The handlers of the cron and MQTT triggers. Each is a top-level function, which may be asynchronous.

use crate::state::Guest;
use euston_interfaces::Export;
use std::future::poll_fn;
use wasmtime::Store;
use wasmtime::component::{Accessor, ComponentNamedList, ComponentType, InstancePre, Lift, Lower};

/// `metadata` of `fermyon:spin-cron`.
#[derive(ComponentType, Lower)]
#[component(record)]
pub(super) struct CronMetadata {
    pub(super) timestamp: u64,
}

/// `metadata` of `spin:mqtt-trigger`.
#[derive(ComponentType, Lower)]
#[component(record)]
pub(super) struct MqttMetadata {
    pub(super) topic: String,
}

#[derive(ComponentType, Lift)]
#[component(variant)]
enum Error {
    #[component(name = "other")]
    Other(String),
}

pub(super) struct Function {
    pub(super) pre: InstancePre<Guest>,
    pub(super) export: Export,
}

impl Function {
    /// Instantiates the component and calls the function. The inner error is the handler's own.
    pub(super) async fn call(
        &self,
        store: &mut Store<Guest>,
        parameters: impl ComponentNamedList + Lower + 'static,
    ) -> wasmtime::Result<Result<(), String>> {
        let instance = self.pre.instantiate_async(&mut *store).await?;
        let function = instance.get_typed_func(&mut *store, self.export.name)?;
        let call = async |accessor: &Accessor<Guest>| {
            let (result,): (Result<(), Error>,) =
                function.call_concurrent(accessor, parameters).await?;
            poll_fn(|cx| accessor.poll_no_interesting_tasks(cx)).await;
            Ok(result.map_err(|Error::Other(message)| format!("{message:?}")))
        };
        store.run_concurrent(call).await?
    }
}
