//! `wasi:keyvalue@0.2.0-draft`, as wasmCloud has it: numeric cursors, unsigned counters, no compare-and-swap.

use super::bucket::{Bucket, Reply, bucket_methods, convert_error, draft_functions, reply};
use crate::state::Guest;
use wasi::keyvalue::store::{Error, KeyResponse};
use wasi::keyvalue::{atomics, batch, store};
use wasmtime::component::Resource;

wasmtime::component::bindgen!({
    path: "../wit/keyvalue-draft.wit",
    imports: { default: async | trappable },
    with: { "wasi:keyvalue/store.bucket": crate::host::keyvalue::bucket::Bucket },
});

convert_error!(Error);
draft_functions!();

impl store::HostBucket for Guest {
    bucket_methods!(Error);

    async fn list_keys(
        &mut self,
        bucket: Resource<Bucket>,
        cursor: Option<u64>,
    ) -> Reply<KeyResponse, Error> {
        let page = self.table.get_mut(&bucket)?.page_at(cursor.unwrap_or(0));
        reply(
            page.await
                .map(|(keys, cursor)| KeyResponse { keys, cursor }),
        )
    }
}

impl atomics::Host for Guest {
    async fn increment(
        &mut self,
        bucket: Resource<Bucket>,
        key: String,
        delta: u64,
    ) -> Reply<u64, Error> {
        let Ok(delta) = i64::try_from(delta) else {
            return Ok(Err(Error::Other(format!(
                "a counter holds at most {}",
                i64::MAX
            ))));
        };
        let sum = self.table.get(&bucket)?.increment(key, delta).await;
        Ok(sum.map_err(Error::from).and_then(|sum| {
            u64::try_from(sum)
                .map_err(|_| Error::Other(format!("the counter is now {sum}, which is negative")))
        }))
    }
}
