//! Converts cached objects with a conversion webhook.
//!
//! An object is stored in the version in which it was written. It is converted when it is first read in another version,
//! in batches, and the result is kept until the object changes. A thousand watchers therefore cause one webhook call,
//! and the cache can be updated while the webhook is down.

use std::sync::Arc;

use bytes::Bytes;
use euston_model::convert::Convert;
use euston_model::error::{ApiError, Result};
use euston_model::managed_fields::{join, split};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::{Entry, ResourceCache};

/// The number of objects, and roughly their bytes, in one webhook request.
const BATCH_MAX: usize = 500;
const BATCH_BYTES_MAX: usize = 2 << 20;

/// The time and error of the last failed conversion. The lock serializes calls to a kind's webhook, because concurrent
/// readers mostly need the same objects.
pub(super) type ConversionLock = Mutex<Option<(Instant, ApiError)>>;

impl ResourceCache {
    /// Converts `entries` to the version of this cache's kind, if that needs a webhook.
    ///
    /// # Errors
    /// 500 if the webhook fails.
    pub async fn convert(&self, entries: &[Arc<Entry>]) -> Result<()> {
        match &self.kind().conversion {
            Some(webhook) => Box::pin(self.convert_with(webhook.as_ref(), entries)).await,
            None => Ok(()),
        }
    }

    async fn convert_with(&self, webhook: &dyn Convert, entries: &[Arc<Entry>]) -> Result<()> {
        let asked = Instant::now();
        let mut foreign: Vec<&Arc<Entry>> = entries.iter().filter(|e| e.is_foreign()).collect();
        // The new object of one change is the old object of the next, so remove duplicates.
        foreign.sort_unstable_by_key(|entry| Arc::as_ptr(entry));
        foreign.dedup_by(|a, b| Arc::ptr_eq(a, b));
        while !foreign.is_empty() {
            let mut failed = self.conversion.lock().await;
            // An earlier holder of the lock may have converted these entries, or failed to.
            foreign.retain(|entry| entry.is_foreign());
            if let Some((_, why)) = failed.as_ref().filter(|(at, _)| *at >= asked) {
                return Err(why.clone());
            }
            let some = foreign.split_off(foreign.len() - batch_size(&foreign));
            if some.is_empty() {
                break;
            }
            let stored = some.iter().map(|entry| lean(entry)).collect();
            match webhook.to_served(stored).await {
                Ok(served) => {
                    for (entry, served) in some.into_iter().zip(served) {
                        let owners = split(entry.stored()).owners;
                        let served = Bytes::from(join(served, owners));
                        let shown = self.kind().rules.present(&served).unwrap_or(served);
                        entry.convert(shown);
                    }
                }
                Err(error) => {
                    *failed = Some((Instant::now(), error.clone()));
                    return Err(error);
                }
            }
        }
        Ok(())
    }
}

fn lean(entry: &Entry) -> Bytes {
    Bytes::copy_from_slice(&split(entry.stored()).lean)
}

/// How many entries from the end form the next batch: at least one, if there is any.
fn batch_size(entries: &[&Arc<Entry>]) -> usize {
    let mut bytes = 0;
    let sizes = entries.iter().rev().map(|entry| entry.stored().len());
    let fitting = sizes.take(BATCH_MAX).take_while(|size| {
        let fits = bytes < BATCH_BYTES_MAX;
        bytes += size;
        fits
    });
    fitting.count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::ObjectKey;

    #[test]
    fn many_small_objects_go_together_and_large_ones_do_not() {
        for (bytes, count, expect) in [
            (10, 0, 0),
            (10, 3, 3),
            (10, 501, 500),
            (3 << 20, 2, 1),
            (1 << 20, 5, 2),
        ] {
            let value = Bytes::from(vec![b'x'; bytes]);
            let key = ObjectKey::new(None, "a");
            let entry = Arc::new(Entry::new(key, 1, value));
            assert_eq!(batch_size(&vec![&entry; count]), expect, "{bytes} {count}");
        }
    }
}
