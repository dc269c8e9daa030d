//! The interfaces of `wasi:keyvalue@0.2.0-draft2` over [`KeyValue`].
//! Follows <https://github.com/WebAssembly/wasi-keyvalue> at that version.
//!
//! A sandbox does one call at a time, so what it makes the host hold is one call's keys and values; and its handles, which
//! are bounded with all others of the sandbox.

use super::{KeyValue, KeyValueError, Swapped, Versioned};
use crate::state::Guest;
use bytes::Bytes;
use std::future::Future;
use std::sync::Arc;
use wasmtime::component::{ComponentType, Linker, LinkerInstance, Lower, Resource, ResourceType};
use wasmtime::{Result, StoreContextMut};
use wasmtime_wasi::WasiView;

const STORE: &str = "wasi:keyvalue/store@0.2.0-draft2";
const ATOMICS: &str = "wasi:keyvalue/atomics@0.2.0-draft2";
const BATCH: &str = "wasi:keyvalue/batch@0.2.0-draft2";

/// A value up to this size stays with the handle that was made by reading it, so that `current` need not read it again.
/// With all the handles that a sandbox may have, that is 16 MiB.
const KEPT_BYTES_MAX: usize = 4 << 10;

/// Whether this interface, with its version, is one of them.
pub(crate) fn provides(import: &str) -> bool {
    [STORE, ATOMICS, BATCH].contains(&import)
}

/// A bucket that a guest has opened.
pub(crate) struct Bucket(Arc<str>);

/// A compare-and-swap that a guest has begun.
pub(crate) struct Cas {
    bucket: Arc<str>,
    key: String,
    /// What is to be replaced; 0 for nothing.
    version: u64,
    /// That very value, if it is small and was not asked for yet.
    kept: Option<Option<Bytes>>,
}

impl Cas {
    fn new(bucket: Arc<str>, key: String, found: Option<Versioned>) -> Self {
        let version = found.as_ref().map_or(0, |found| found.version);
        let value = found.map(|found| found.value);
        let is_small = value.as_ref().is_none_or(|v| v.len() <= KEPT_BYTES_MAX);
        // A copy: a slice would keep alive the whole answer that it came in.
        let kept = is_small.then(|| value.map(|value| Bytes::copy_from_slice(&value)));
        Self {
            bucket,
            key,
            version,
            kept,
        }
    }
}

#[derive(Debug, ComponentType, Lower)]
#[component(variant)]
enum Failure {
    #[component(name = "no-such-store")]
    NoSuchStore,
    #[component(name = "access-denied")]
    AccessDenied,
    #[component(name = "other")]
    Other(String),
}

impl From<KeyValueError> for Failure {
    fn from(error: KeyValueError) -> Self {
        match error {
            KeyValueError::NoSuchStore => Self::NoSuchStore,
            KeyValueError::AccessDenied => Self::AccessDenied,
            KeyValueError::Other(why) => Self::Other(why),
        }
    }
}

#[derive(ComponentType, Lower)]
#[component(variant)]
enum CasFailure {
    #[component(name = "store-error")]
    Store(Failure),
    #[component(name = "cas-failed")]
    Failed(Resource<Cas>),
}

#[derive(ComponentType, Lower)]
#[component(record)]
struct KeyResponse {
    keys: Vec<String>,
    cursor: Option<String>,
}

type Answer<T> = std::result::Result<T, Failure>;
type Pending<'a, T> = Box<dyn Future<Output = Result<(T,)>> + Send + 'a>;
/// What `get-many` answers for each key.
type Pair = Option<(String, Vec<u8>)>;

/// Links all of them.
pub(crate) fn add_to_linker(linker: &mut Linker<Guest>) -> Result<()> {
    store(&mut linker.instance(STORE)?)?;
    atomics(&mut linker.instance(ATOMICS)?)?;
    batch(&mut linker.instance(BATCH)?)
}

/// The container's buckets; a container without any may open none.
fn buckets(guest: &StoreContextMut<'_, Guest>) -> Answer<Arc<dyn KeyValue>> {
    guest.data().key_value.clone().ok_or(Failure::AccessDenied)
}

/// The buckets, and which of them the handle stands for.
fn opened(
    guest: &mut StoreContextMut<'_, Guest>,
    bucket: &Resource<Bucket>,
) -> Result<(Arc<dyn KeyValue>, Arc<str>)> {
    let name = Arc::clone(&guest.data_mut().ctx().table.get(bucket)?.0);
    let buckets = guest.data().key_value.clone();
    // Nothing is opened without them.
    let buckets = buckets.ok_or_else(|| wasmtime::format_err!("the container has no buckets"))?;
    Ok((buckets, name))
}

fn store(linker: &mut LinkerInstance<'_, Guest>) -> Result<()> {
    linker.resource(
        "bucket",
        ResourceType::host::<Bucket>(),
        |mut guest, rep| {
            let bucket = Resource::<Bucket>::new_own(rep);
            guest.data_mut().ctx().table.delete(bucket)?;
            Ok(())
        },
    )?;
    linker.func_wrap(
        "open",
        |mut guest: StoreContextMut<'_, Guest>, (name,): (String,)| {
            let name = buckets(&guest).and_then(|buckets| Ok(buckets.open(&name)?));
            let bucket = match name {
                Ok(name) => Ok(guest.data_mut().ctx().table.push(Bucket(name.into()))?),
                Err(error) => Err(error),
            };
            Ok((bucket,))
        },
    )?;
    linker.func_wrap_async(
        "[method]bucket.get",
        |mut guest,
         (bucket, key): (Resource<Bucket>, String)|
         -> Pending<'_, Answer<Option<Vec<u8>>>> {
            Box::new(async move {
                let (buckets, name) = opened(&mut guest, &bucket)?;
                let found = buckets.get(&name, vec![key], true).await;
                let found = found.map(|found| first(found).map(|found| found.value.to_vec()));
                Ok((found.map_err(Failure::from),))
            })
        },
    )?;
    linker.func_wrap_async(
        "[method]bucket.set",
        |mut guest,
         (bucket, key, value): (Resource<Bucket>, String, Vec<u8>)|
         -> Pending<'_, Answer<()>> {
            Box::new(async move {
                let (buckets, name) = opened(&mut guest, &bucket)?;
                let done = buckets.set(&name, vec![(key, value.into())]).await;
                Ok((done.map_err(Failure::from),))
            })
        },
    )?;
    linker.func_wrap_async(
        "[method]bucket.delete",
        |mut guest, (bucket, key): (Resource<Bucket>, String)| -> Pending<'_, Answer<()>> {
            Box::new(async move {
                let (buckets, name) = opened(&mut guest, &bucket)?;
                let done = buckets.delete(&name, vec![key]).await;
                Ok((done.map_err(Failure::from),))
            })
        },
    )?;
    linker.func_wrap_async(
        "[method]bucket.exists",
        |mut guest, (bucket, key): (Resource<Bucket>, String)| -> Pending<'_, Answer<bool>> {
            Box::new(async move {
                let (buckets, name) = opened(&mut guest, &bucket)?;
                let found = buckets.get(&name, vec![key], false).await;
                Ok((found
                    .map(|found| first(found).is_some())
                    .map_err(Failure::from),))
            })
        },
    )?;
    linker.func_wrap_async(
        "[method]bucket.list-keys",
        |mut guest,
         (bucket, cursor): (Resource<Bucket>, Option<String>)|
         -> Pending<'_, Answer<KeyResponse>> {
            Box::new(async move {
                let (buckets, name) = opened(&mut guest, &bucket)?;
                let page = buckets.list(&name, cursor).await.map(|(keys, more)| {
                    let cursor = keys.last().filter(|_| more).cloned();
                    KeyResponse { keys, cursor }
                });
                Ok((page.map_err(Failure::from),))
            })
        },
    )
}

fn first(found: Vec<Option<Versioned>>) -> Option<Versioned> {
    found.into_iter().next().flatten()
}

fn atomics(linker: &mut LinkerInstance<'_, Guest>) -> Result<()> {
    linker.resource("cas", ResourceType::host::<Cas>(), |mut guest, rep| {
        let cas = Resource::<Cas>::new_own(rep);
        guest.data_mut().ctx().table.delete(cas)?;
        Ok(())
    })?;
    linker.func_wrap_async(
        "[static]cas.new",
        |mut guest,
         (bucket, key): (Resource<Bucket>, String)|
         -> Pending<'_, Answer<Resource<Cas>>> {
            Box::new(async move {
                let (buckets, name) = opened(&mut guest, &bucket)?;
                let found = match buckets.get(&name, vec![key.clone()], true).await {
                    Ok(found) => first(found),
                    Err(error) => return Ok((Err(error.into()),)),
                };
                let cas = Cas::new(name, key, found);
                Ok((Ok(guest.data_mut().ctx().table.push(cas)?),))
            })
        },
    )?;
    linker.func_wrap_async(
        "[method]cas.current",
        |mut guest, (cas,): (Resource<Cas>,)| -> Pending<'_, Answer<Option<Vec<u8>>>> {
            Box::new(async move {
                let begun = guest.data_mut().ctx().table.get_mut(&cas)?;
                if let Some(value) = begun.kept.take() {
                    return Ok((Ok(value.map(|value| value.to_vec())),));
                }
                let (name, key) = (Arc::clone(&begun.bucket), begun.key.clone());
                let buckets = match buckets(&guest) {
                    Ok(buckets) => buckets,
                    Err(error) => return Ok((Err(error),)),
                };
                let found = match buckets.get(&name, vec![key], true).await {
                    Ok(found) => first(found),
                    Err(error) => return Ok((Err(error.into()),)),
                };
                // What the guest decides by is what must still be there when it swaps.
                let begun = guest.data_mut().ctx().table.get_mut(&cas)?;
                begun.version = found.as_ref().map_or(0, |found| found.version);
                Ok((Ok(found.map(|found| found.value.to_vec())),))
            })
        },
    )?;
    linker.func_wrap_async(
        "increment",
        |mut guest,
         (bucket, key, delta): (Resource<Bucket>, String, i64)|
         -> Pending<'_, Answer<i64>> {
            Box::new(async move {
                let (buckets, name) = opened(&mut guest, &bucket)?;
                let sum = buckets.increment(&name, key, delta).await;
                Ok((sum.map_err(Failure::from),))
            })
        },
    )?;
    linker.func_wrap_async(
        "swap",
        |mut guest,
         (cas, value): (Resource<Cas>, Vec<u8>)|
         -> Pending<'_, std::result::Result<(), CasFailure>> {
            Box::new(async move {
                let Cas {
                    bucket,
                    key,
                    version,
                    ..
                } = guest.data_mut().ctx().table.delete(cas)?;
                let buckets = match buckets(&guest) {
                    Ok(buckets) => buckets,
                    Err(error) => return Ok((Err(CasFailure::Store(error)),)),
                };
                let swapped = buckets
                    .swap(&bucket, key.clone(), version, value.into())
                    .await;
                let answer = match swapped {
                    Ok(Swapped::Done) => Ok(()),
                    Ok(Swapped::Moved(found)) => {
                        let again = Cas::new(bucket, key, found);
                        let again = guest.data_mut().ctx().table.push(again)?;
                        Err(CasFailure::Failed(again))
                    }
                    Err(error) => Err(CasFailure::Store(error.into())),
                };
                Ok((answer,))
            })
        },
    )
}

fn batch(linker: &mut LinkerInstance<'_, Guest>) -> Result<()> {
    linker.func_wrap_async(
        "get-many",
        |mut guest,
         (bucket, keys): (Resource<Bucket>, Vec<String>)|
         -> Pending<'_, Answer<Vec<Pair>>> {
            Box::new(async move {
                let (buckets, name) = opened(&mut guest, &bucket)?;
                let found = buckets.get(&name, keys.clone(), true).await.map(|found| {
                    let pairs = keys.into_iter().zip(found);
                    pairs
                        .map(|(key, found)| Some((key, found?.value.to_vec())))
                        .collect()
                });
                Ok((found.map_err(Failure::from),))
            })
        },
    )?;
    linker.func_wrap_async(
        "set-many",
        |mut guest,
         (bucket, pairs): (Resource<Bucket>, Vec<(String, Vec<u8>)>)|
         -> Pending<'_, Answer<()>> {
            Box::new(async move {
                let (buckets, name) = opened(&mut guest, &bucket)?;
                let pairs = pairs.into_iter().map(|(key, value)| (key, value.into()));
                let done = buckets.set(&name, pairs.collect()).await;
                Ok((done.map_err(Failure::from),))
            })
        },
    )?;
    linker.func_wrap_async(
        "delete-many",
        |mut guest, (bucket, keys): (Resource<Bucket>, Vec<String>)| -> Pending<'_, Answer<()>> {
            Box::new(async move {
                let (buckets, name) = opened(&mut guest, &bucket)?;
                let done = buckets.delete(&name, keys).await;
                Ok((done.map_err(Failure::from),))
            })
        },
    )
}
