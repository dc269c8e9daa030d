//! `euston:process`, as `wit/process.wit` defines it. Linked by hand, because generated bindings would need a copy of `wasi:io`.

mod readiness;
mod server;
mod stacks;
pub(super) mod tls;

pub(crate) use readiness::{Notifier, Readiness};
pub(crate) use stacks::Stacks;

use crate::process::Subscription;
use crate::state::Guest;
use std::future::poll_fn;
use std::time::Duration;
use wasmtime::component::{Linker, LinkerInstance, Resource};
use wasmtime_wasi::clocks::WasiClocksView;
use wasmtime_wasi::p2::bindings::clocks::monotonic_clock::Host as _;
use wasmtime_wasi::p2::bindings::io::poll::HostPollable;
use wasmtime_wasi::p2::{DynPollable, Pollable, subscribe};

pub(super) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    let mut signals = linker.instance("euston:process/signals@0.1.0")?;
    signals.func_wrap("stopping", |mut store, (): ()| {
        let guest = store.data_mut();
        // A handler's sandbox is drained instead, so its pollable never becomes ready.
        let process = guest.process.clone().unwrap_or_default();
        let subscription = guest.table.push(process.subscribe())?;
        Ok((subscribe(&mut guest.table, subscription)?,))
    })?;

    let mut terminal = linker.instance("euston:process/terminal@0.1.0")?;
    terminal.func_wrap("set-echo", |store, (is_on,): (bool,)| {
        if let Some(echo) = &store.data().echo {
            echo.set(is_on);
        }
        Ok(())
    })?;
    server::link(linker)?;
    stacks::link(linker)?;
    link_readiness(linker)
}

/// Replaces `subscribe-duration` of a monotonic clock, for `wake-next-timer`.
pub(super) fn link_timer(clock: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    clock.func_wrap("subscribe-duration", |mut store, (nanos,): (u64,)| {
        let guest = store.data_mut();
        let readiness = guest.readiness.as_mut();
        let Some(timer) = readiness.and_then(|one| one.timer(Duration::from_nanos(nanos))) else {
            return Ok((guest.clocks().subscribe_duration(nanos)?,));
        };
        let timer = guest.table.push(timer)?;
        Ok((subscribe(&mut guest.table, timer)?,))
    })
}

fn link_readiness(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    let mut readiness = linker.instance("euston:process/readiness@0.1.0")?;
    readiness.func_wrap("subscribe", |mut store, (): ()| {
        let guest = store.data_mut();
        let tokens = guest
            .table
            .push(guest.readiness.get_or_insert_default().subscribe())?;
        Ok((subscribe(&mut guest.table, tokens)?,))
    })?;
    readiness.func_wrap("wake-next-timer", |mut store, (): ()| {
        store
            .data_mut()
            .readiness
            .get_or_insert_default()
            .wakes_next_timer = true;
        Ok(())
    })?;
    readiness.func_wrap("defer-next-statement", |mut store, (token,): (u32,)| {
        let readiness = store.data_mut().readiness.get_or_insert_default();
        readiness.statements.next = Some(token);
        Ok(())
    })?;
    readiness.func_wrap(
        "watch",
        |mut store, (source, token): (Resource<DynPollable>, u32)| {
            let guest = store.data_mut();
            let ready = HostPollable::block(&mut guest.table, source);
            guest.readiness.get_or_insert_default().watch(ready, token)
        },
    )?;
    readiness.func_wrap_async("wait", |mut store, (nanos, max): (i64, u32)| {
        Box::new(async move {
            let timeout = u64::try_from(nanos).ok().map(Duration::from_nanos);
            let readiness = store.data_mut().readiness.get_or_insert_default();
            Ok((readiness.wait(timeout, max as usize).await,))
        })
    })
}

#[async_trait::async_trait]
impl Pollable for Subscription {
    async fn ready(&mut self) {
        poll_fn(|cx| self.poll(cx)).await;
    }
}
