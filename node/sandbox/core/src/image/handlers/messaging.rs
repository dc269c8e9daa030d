//! The handler of `wasmcloud:messaging`. Version 0.3 is preferred if a component exports both.

use crate::host::messaging::{BrokerMessage, streamed};
use crate::image::inspect::ImageInfo;
use crate::state::Guest;
use euston_interfaces::{Export, split};
use std::future::poll_fn;
use wasmtime::component::{Accessor, ComponentExportIndex, ComponentType, InstancePre, Lift};
use wasmtime::{Store, format_err};

const FUNCTION: &str = "handle-message";

/// `handle-message-error` of 0.3.
#[derive(ComponentType, Lift)]
#[component(variant)]
enum Disposition {
    #[component(name = "reject")]
    Reject,
    #[component(name = "retry")]
    Retry,
    #[component(name = "other")]
    Other(String),
}

pub(super) struct MessagingHandler {
    pre: InstancePre<Guest>,
    function: ComponentExportIndex,
    is_concurrent: bool,
}

impl MessagingHandler {
    pub(super) fn link(info: &ImageInfo, pre: InstancePre<Guest>) -> wasmtime::Result<Box<Self>> {
        let is_handler = |name: &&String| Export::MESSAGING.is_in(std::slice::from_ref(*name));
        let missing = || format_err!("{} has no {FUNCTION}", Export::MESSAGING.name);
        let newest = info.exports.iter().filter(is_handler).max();
        let name = newest.ok_or_else(missing)?.as_str();
        let interface = pre.component().get_export_index(None, name);
        let function = pre
            .component()
            .get_export_index(Some(&interface.ok_or_else(missing)?), FUNCTION);
        Ok(Box::new(Self {
            function: function.ok_or_else(missing)?,
            is_concurrent: split(name).1.starts_with("0.3."),
            pre,
        }))
    }

    /// Instantiates the component and passes it one message. The inner error is the handler's own.
    pub(super) async fn call(
        &self,
        store: &mut Store<Guest>,
        message: BrokerMessage,
    ) -> wasmtime::Result<Result<(), String>> {
        let instance = self.pre.instantiate_async(&mut *store).await?;
        if !self.is_concurrent {
            let function = instance.get_typed_func(&mut *store, self.function)?;
            let (result,): (Result<(), String>,) = function.call_async(store, (message,)).await?;
            return Ok(result.map_err(|message| format!("{message:?}")));
        }
        let function = instance.get_typed_func(&mut *store, self.function)?;
        let accounts = store.data().limits.accounts();
        let message = streamed(&mut *store, &accounts, message)?;
        let call = async |accessor: &Accessor<Guest>| {
            let (result,): (Result<(), Disposition>,) =
                function.call_concurrent(accessor, (message,)).await?;
            poll_fn(|cx| accessor.poll_no_interesting_tasks(cx)).await;
            Ok(result.map_err(|disposition| match disposition {
                Disposition::Reject => "reject".to_owned(),
                Disposition::Retry => "retry, but messages are not delivered again".to_owned(),
                Disposition::Other(message) => format!("{message:?}"),
            }))
        };
        store.run_concurrent(call).await?
    }
}
