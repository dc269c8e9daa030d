//! The exports that Spin's Redis trigger calls.

use crate::image::inspect::ImageInfo;
use crate::state::Guest;
use std::future::poll_fn;
use wasmtime::Store;
use wasmtime::component::{Accessor, InstancePre};

mod blocking {
    wasmtime::component::bindgen!({ path: "../wit/redis-trigger.wit", world: "blocking", exports: { default: async } });
}

mod concurrent {
    wasmtime::component::bindgen!({ path: "../wit/redis-trigger.wit", world: "concurrent" });
}

const CONCURRENT: &str = "spin:redis/inbound-redis@3.";

pub(super) enum RedisHandler {
    Blocking(blocking::BlockingPre<Guest>),
    Concurrent(concurrent::ConcurrentPre<Guest>),
}

impl RedisHandler {
    pub(super) fn link(info: &ImageInfo, pre: InstancePre<Guest>) -> wasmtime::Result<Self> {
        if info.exports.iter().any(|name| name.starts_with(CONCURRENT)) {
            concurrent::ConcurrentPre::new(pre).map(Self::Concurrent)
        } else {
            blocking::BlockingPre::new(pre).map(Self::Blocking)
        }
    }

    /// Instantiates the component and passes it one message. The inner error is the handler's own.
    pub(super) async fn call(
        &self,
        store: &mut Store<Guest>,
        payload: Vec<u8>,
    ) -> wasmtime::Result<Result<(), String>> {
        match self {
            Self::Blocking(pre) => {
                let instance = pre.instantiate_async(&mut *store).await?;
                let result = instance
                    .fermyon_spin_inbound_redis()
                    .call_handle_message(store, &payload)
                    .await?;
                Ok(result.map_err(|_| "an error".to_owned()))
            }
            Self::Concurrent(pre) => {
                let instance = pre.instantiate_async(&mut *store).await?;
                let call = async |accessor: &Accessor<Guest>| {
                    let result = instance
                        .spin_redis_inbound_redis()
                        .call_handle_message(accessor, payload)
                        .await?;
                    poll_fn(|cx| accessor.poll_no_interesting_tasks(cx)).await;
                    Ok(result.map_err(|error| error.to_string()))
                };
                store.run_concurrent(call).await?
            }
        }
    }
}
