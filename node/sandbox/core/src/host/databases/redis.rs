//! `fermyon:spin/redis` 2 and `spin:redis` 3, and the Redis types that the node itself uses.

pub use euston_databases::redis::{Connection, Message, Reply, Subscription, check_address};

use super::bindings::fermyon::spin::redis as v2;
use super::bindings::spin::redis::redis as v3;
use super::bindings::{Outcome, Redis, convert_all, convert_enum};
use super::caller::{Caller, begin_span, get, insert, remove, with_guest};
use crate::host::HasGuest;
use crate::state::Guest;
use euston_databases::Error;
use wasmtime::component::{Accessor, Linker, Resource};

/// The value of `db.system.name`.
const SYSTEM: &str = "redis";

type Handle = Resource<Redis>;

#[inline]
pub(crate) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    v2::add_to_linker::<_, HasGuest>(linker, |guest| guest)?;
    v3::add_to_linker::<_, HasGuest>(linker, |guest| guest)
}

convert_enum!(Error => v3::Error, units [TooManyConnections]
    Source::Address(_) | Source::Denied(_) => Self::InvalidAddress,
    other => Self::Other(other.to_string()),
);
convert_enum!(v3::Error => v2::Error, units [InvalidAddress TooManyConnections TypeError]
    Source::Other(message) => Self::Other(message),
);
convert_enum!(v2::RedisParameter => v3::RedisParameter, values [Int64 Binary]);
convert_enum!(v3::RedisResult => v2::RedisResult, values [Status Int64 Binary] Source::Nil => Self::Nil);

async fn open(caller: Caller, address: &str) -> Result<Connection, v3::Error> {
    let databases = caller.databases()?;
    Ok(databases
        .pools
        .0
        .redis(address, &*databases.allow, caller.limits.clone())
        .await?)
}

async fn send(
    connection: &Connection,
    name: &str,
    arguments: Vec<Vec<u8>>,
) -> Result<Reply, v3::Error> {
    let mut words = vec![name.as_bytes()];
    words.extend(arguments.iter().map(Vec::as_slice));
    Ok(connection.command(&words).await?)
}

/// Implements both versions from one table: method, command, arguments, and the decoder of the reply.
macro_rules! commands {
    ($($method:ident($($name:ident: $type:ty),*) -> $output:ty = $command:literal, $arguments:expr, $decode:expr;)*) => {
        impl v2::HostConnection for Guest {
            $(async fn $method(&mut self, handle: Handle, $($name: $type),*) -> Outcome<$output, v2::Error> {
                let connection = self.table.get(&handle)?;
                let span = self.trace_scope().statement(SYSTEM, $command);
                Ok(span.end(send(connection, $command, $arguments).await).and_then($decode).map_err(Into::into))
            })*

            async fn open(&mut self, address: String) -> Outcome<Handle, v2::Error> {
                let opened = open(Caller::of(self), &address).await;
                insert(self, opened)
            }

            async fn execute(
                &mut self,
                handle: Handle,
                command: String,
                arguments: Vec<v2::RedisParameter>,
            ) -> Outcome<Vec<v2::RedisResult>, v2::Error> {
                let connection = self.table.get(&handle)?;
                let span = self.trace_scope().statement(SYSTEM, &command);
                let results = span.end(execute(connection, &command, convert_all(arguments)).await);
                Ok(results.map(convert_all).map_err(Into::into))
            }

            async fn drop(&mut self, handle: Handle) -> wasmtime::Result<()> {
                remove(self, handle)
            }
        }

        impl<T> v3::HostConnectionWithStore<T> for HasGuest {
            $(async fn $method(store: &Accessor<T, Self>, handle: Handle, $($name: $type),*) -> Outcome<$output, v3::Error> {
                let span = begin_span(store, SYSTEM, $command);
                Ok(span.end(send(&*get(store, &handle)?, $command, $arguments).await).and_then($decode))
            })*

            async fn open(store: &Accessor<T, Self>, address: String) -> Outcome<Handle, v3::Error> {
                let opened = open(with_guest(store, Caller::of), &address).await;
                with_guest(store, |guest| insert(guest, opened))
            }

            async fn execute(
                store: &Accessor<T, Self>,
                handle: Handle,
                command: String,
                arguments: Vec<v3::RedisParameter>,
            ) -> Outcome<Vec<v3::RedisResult>, v3::Error> {
                let span = begin_span(store, SYSTEM, &command);
                Ok(span.end(execute(&*get(store, &handle)?, &command, arguments).await))
            }
        }
    };
}

commands! {
    publish(channel: String, payload: Vec<u8>) -> () = "PUBLISH", vec![channel.into(), payload], |_| Ok(());
    get(key: String) -> Option<Vec<u8>> = "GET", vec![key.into()], optional_bytes;
    set(key: String, value: Vec<u8>) -> () = "SET", vec![key.into(), value], |_| Ok(());
    incr(key: String) -> i64 = "INCR", vec![key.into()], integer;
    del(keys: Vec<String>) -> u32 = "DEL", convert_all(keys), integer;
    sadd(key: String, members: Vec<String>) -> u32 = "SADD", prepend(key, members), integer;
    smembers(key: String) -> Vec<String> = "SMEMBERS", vec![key.into()], strings;
    srem(key: String, members: Vec<String>) -> u32 = "SREM", prepend(key, members), integer;
}

impl v2::Host for Guest {}

impl v3::Host for Guest {}

impl v3::HostConnection for Guest {
    async fn drop(&mut self, handle: Handle) -> wasmtime::Result<()> {
        remove(self, handle)
    }
}

async fn execute(
    connection: &Connection,
    command: &str,
    arguments: Vec<v3::RedisParameter>,
) -> Result<Vec<v3::RedisResult>, v3::Error> {
    let arguments = arguments.into_iter().map(|argument| match argument {
        v3::RedisParameter::Int64(number) => number.to_string().into(),
        v3::RedisParameter::Binary(bytes) => bytes,
    });
    // The interface has no arrays, so they are flattened in order.
    let (mut pending, mut results) = (
        vec![send(connection, command, arguments.collect()).await?],
        Vec::new(),
    );
    while let Some(reply) = pending.pop() {
        match reply {
            Reply::Nil => results.push(v3::RedisResult::Nil),
            Reply::Status(text) => results.push(v3::RedisResult::Status(text)),
            Reply::Int(number) => results.push(v3::RedisResult::Int64(number)),
            Reply::Bytes(bytes) => results.push(v3::RedisResult::Binary(bytes)),
            Reply::Array(items) => pending.extend(items.into_iter().rev()),
        }
    }
    Ok(results)
}

fn prepend(key: String, members: Vec<String>) -> Vec<Vec<u8>> {
    std::iter::once(key)
        .chain(members)
        .map(Into::into)
        .collect()
}

fn optional_bytes(reply: Reply) -> Result<Option<Vec<u8>>, v3::Error> {
    match reply {
        Reply::Nil => Ok(None),
        Reply::Bytes(bytes) => Ok(Some(bytes)),
        _ => Err(v3::Error::TypeError),
    }
}

fn integer<N: TryFrom<i64>>(reply: Reply) -> Result<N, v3::Error> {
    match reply {
        Reply::Int(number) => number.try_into().map_err(|_| v3::Error::TypeError),
        _ => Err(v3::Error::TypeError),
    }
}

fn strings(reply: Reply) -> Result<Vec<String>, v3::Error> {
    let Reply::Array(items) = reply else {
        return Err(v3::Error::TypeError);
    };
    let text = |item| {
        optional_bytes(item)?
            .and_then(|bytes| String::from_utf8(bytes).ok())
            .ok_or(v3::Error::TypeError)
    };
    items.into_iter().map(text).collect()
}
