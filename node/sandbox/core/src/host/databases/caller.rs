//! A sandbox as the caller of the database clients: its permissions, limits and handles.

use super::bindings::Outcome;
use super::config::Databases;
use crate::cpu::account::CpuAccount;
use crate::host::HasGuest;
use crate::host::services::HostServices;
use crate::host::space::{Growth, Space};
use crate::limits::MemoryAccounts;
use crate::state::Guest;
use crate::trace::StoreSpan;
use euston_databases::{Error, FileWrite, Limits, Reservation};
use euston_shares::Tenant;
use std::sync::Arc;
use std::time::{Duration, Instant};
use wasmtime::component::{Accessor, Resource};

/// What opening a connection needs, without a borrow of the store.
pub(super) struct Caller {
    pub(super) services: Arc<HostServices>,
    pub(super) limits: Arc<dyn Limits>,
    /// The same value.
    container: Arc<ContainerLimits>,
}

impl Caller {
    pub(super) fn of(guest: &mut Guest) -> Self {
        let container = container_limits(guest);
        Self {
            services: guest.services.clone(),
            limits: container.clone(),
            container,
        }
    }

    /// Its limits for a SQLite file in `space`.
    pub(super) fn limits_in(&self, space: Option<Arc<dyn Space>>) -> Arc<dyn Limits> {
        Arc::new(ContainerLimits {
            space,
            ..ContainerLimits::clone(&self.container)
        })
    }

    pub(super) fn databases(&self) -> Result<&Databases, Error> {
        let databases = self.services.databases.as_deref();
        databases
            .ok_or_else(|| Error::Connection("this container has no access to databases".into()))
    }
}

/// The guest's accounts, for a client in the host.
pub(crate) fn limits_of(guest: &mut Guest) -> Arc<dyn Limits> {
    container_limits(guest)
}

fn container_limits(guest: &mut Guest) -> Arc<ContainerLimits> {
    Arc::new(ContainerLimits {
        space: None,
        memory: guest.limits.accounts(),
        cpu: guest.cpu.clone(),
    })
}

#[derive(Clone)]
struct ContainerLimits {
    space: Option<Arc<dyn Space>>,
    memory: MemoryAccounts,
    cpu: Arc<CpuAccount>,
}

impl Limits for ContainerLimits {
    fn reserve(&self, bytes: u64) -> Result<Reservation, String> {
        Ok(Box::new(
            self.memory
                .reserve(bytes)
                .map_err(|error| error.to_string())?,
        ))
    }

    fn reserve_disk(&self, write: &FileWrite<'_>) -> Option<Reservation> {
        let Some(space) = &self.space else {
            return Some(Box::new(()));
        };
        let mut growth = Growth::of_write(write.file, Some(write.offset), write.bytes).ok()?;
        space.try_reserve(growth).or_else(|| {
            growth.is_overhead = (write.is_journal)();
            space.blocking_reserve(growth).ok()
        })
    }

    fn tenant(&self) -> Tenant {
        self.cpu.tenant.clone()
    }

    fn charge_cpu(&self, used: Duration) {
        self.cpu.charge_host(used);
    }

    fn pause(&self) -> Option<Duration> {
        self.cpu.pause(Instant::now())
    }
}

pub(super) fn with_guest<T, R>(
    store: &Accessor<T, HasGuest>,
    action: impl FnOnce(&mut Guest) -> R,
) -> R {
    store.with(|mut store| action(store.get()))
}

pub(super) fn begin_span<T>(
    store: &Accessor<T, HasGuest>,
    system: &'static str,
    statement: &str,
) -> StoreSpan {
    with_guest(store, |guest| {
        guest.trace_scope().statement(system, statement)
    })
}

/// Makes a handle for a connection that was opened.
pub(super) fn insert<C: Send + Sync + 'static, E>(
    guest: &mut Guest,
    opened: Result<C, impl Into<E>>,
) -> Outcome<Resource<Arc<C>>, E> {
    Ok(match opened {
        Ok(connection) => Ok(guest.table.push(Arc::new(connection))?),
        Err(error) => Err(error.into()),
    })
}

pub(super) fn get<T, C: Clone + 'static>(
    store: &Accessor<T, HasGuest>,
    handle: &Resource<C>,
) -> wasmtime::Result<C> {
    with_guest(store, |guest| Ok(guest.table.get(handle)?.clone()))
}

pub(super) fn remove<C: 'static>(guest: &mut Guest, handle: Resource<C>) -> wasmtime::Result<()> {
    guest.table.delete(handle)?;
    Ok(())
}
