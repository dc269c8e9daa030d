//! `euston:process/server`. A sandbox that is not a worker gets no requests.

use crate::host::outbound::TraceContext;
use crate::http::resident::{Flow, Worker, headers};
use crate::state::Guest;
use http::HeaderMap;
use wasmtime::component::Linker;

#[derive(Debug, thiserror::Error)]
#[error("euston:process/server cannot send upgrades to the port: {0}")]
struct NoUpgrades(std::io::Error);

/// Traps if the guest does not collect its tokens.
fn worker(guest: &Guest) -> wasmtime::Result<Option<&Worker>> {
    let worker = guest.worker.as_deref();
    worker.map(|one| one.notifier.check_room()).transpose()?;
    Ok(worker)
}

fn write(
    guest: &Guest,
    id: u32,
    head: Option<(u16, &str)>,
    data: Vec<u8>,
    is_last: bool,
) -> wasmtime::Result<(Flow,)> {
    let flow = worker(guest)?.map(|one| one.write(id, head, data, is_last));
    Ok((flow.transpose()?.unwrap_or(Flow::Cancelled),))
}

fn trace(guest: &Guest, id: u32) -> TraceContext {
    let worker = guest.worker.as_ref();
    worker.and_then(|one| one.trace(id)).unwrap_or_default()
}

pub(super) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    let mut server = linker.instance("euston:process/server@0.1.0")?;
    server.func_wrap("listen", |mut store, (): ()| {
        Ok((store.data_mut().worker.as_deref_mut().map(Worker::listen),))
    })?;
    server.func_wrap("upgrades", |mut store, (port,): (u16,)| {
        let guest = store.data_mut();
        if guest.worker.is_some() {
            let taken = guest.socket_view().net().take_upgrades(port);
            taken.map_err(NoUpgrades)?;
        }
        Ok(())
    })?;
    server.func_wrap("accept", |store, (): ()| {
        Ok((worker(store.data())?.and_then(Worker::accept),))
    })?;
    server.func_wrap("read", |store, (id,): (u32,)| {
        Ok((worker(store.data())?.and_then(|one| one.read(id)),))
    })?;
    server.func_wrap(
        "respond",
        |store, (id, status, headers, data, is_last): (u32, u16, String, Vec<u8>, bool)| {
            write(store.data(), id, Some((status, &headers)), data, is_last)
        },
    )?;
    server.func_wrap(
        "write",
        |store, (id, data, is_last): (u32, Vec<u8>, bool)| {
            write(store.data(), id, None, data, is_last)
        },
    )?;
    server.func_wrap("status", |store, (id,): (u32,)| {
        let flow = store.data().worker.as_ref().and_then(|one| one.status(id));
        Ok((flow.unwrap_or(Flow::Cancelled),))
    })?;
    server.func_wrap("finish", |store, (id,): (u32,)| {
        if let Some(worker) = &store.data().worker {
            worker.finish(id);
        }
        Ok(())
    })?;
    server.func_wrap("enter", |mut store, (id,): (u32,)| {
        let trace = trace(store.data(), id);
        store.data_mut().hooks().enter(trace);
        Ok(())
    })?;
    server.func_wrap("trace-headers", |store, (id,): (u32,)| {
        let mut all = HeaderMap::new();
        trace(store.data(), id).inject(&mut all);
        Ok((headers::encode(&all),))
    })
}
