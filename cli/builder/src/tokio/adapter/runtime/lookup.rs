//! Name lookups during which other tasks run. `getaddrinfo` would block the only thread.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Mutex;
use std::task::{Poll, Waker};
use std::vec::IntoIter;

use crate::host::{ErrorCode, Resolver, lock};

/// By [`Resolver::id`]. The host reuses the ids of cancelled lookups, which bounds their entries.
static WAITING: Mutex<BTreeMap<u32, Waker>> = Mutex::new(BTreeMap::new());

/// Resolves `HOST:PORT`.
pub async fn authority(text: String) -> io::Result<IntoIter<SocketAddr>> {
    let invalid = |message| io::Error::new(ErrorKind::InvalidInput, message);
    let (name, port) = text
        .rsplit_once(':')
        .ok_or_else(|| invalid("invalid socket address"))?;
    let port = port.parse().map_err(|_| invalid("invalid port value"))?;
    host(name.to_owned(), port).await
}

pub async fn host(name: String, port: u16) -> io::Result<IntoIter<SocketAddr>> {
    let resolver = Resolver::start(&name).map_err(error)?;
    let next = || {
        poll_fn(|context| match resolver.next() {
            Err(ErrorCode::WOULD_BLOCK) => {
                lock(&WAITING).insert(resolver.id(), context.waker().clone());
                resolver.watch();
                Poll::Pending
            }
            result => Poll::Ready(result),
        })
    };
    let mut addresses = Vec::new();
    while let Some(address) = next().await.map_err(error)? {
        addresses.push(SocketAddr::new(address, port));
    }
    Ok(addresses.into_iter())
}

pub(crate) fn reported(id: u32) {
    let waker = lock(&WAITING).remove(&id);
    if let Some(waker) = waker {
        waker.wake();
    }
}

/// With the messages of a native program.
fn error(code: ErrorCode) -> io::Error {
    let reason = match code {
        ErrorCode::NAME_UNRESOLVABLE | ErrorCode::INVALID_ARGUMENT => "Name or service not known",
        ErrorCode::TEMPORARY_RESOLVER_FAILURE => "Temporary failure in name resolution",
        ErrorCode::ACCESS_DENIED => "Permission denied",
        _ => "Non-recoverable failure in name resolution",
    };
    io::Error::other(format!("failed to lookup address information: {reason}"))
}
