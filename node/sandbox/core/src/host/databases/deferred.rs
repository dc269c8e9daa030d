//! SQLite statements whose caller runs other threads while they wait, for `defer-next-statement` of `euston:process/readiness`.

use crate::host::process::Notifier;
use euston_databases::Error;
use euston_databases::sqlite::Rows;
use futures::future::BoxFuture;
use std::collections::HashMap;
use std::task::{Context, Poll};

pub(super) type Statement = BoxFuture<'static, Result<Rows, Error>>;

#[derive(Default)]
pub(crate) struct DeferredStatements {
    /// The token for the next statement.
    pub(crate) next: Option<u32>,
    /// At most one for each connection, by its handle.
    pending: HashMap<u32, (Statement, u32)>,
}

impl DeferredStatements {
    /// Whether the connection's next `execute` must call [`Self::poll`].
    pub(super) fn applies(&self, connection: u32) -> bool {
        self.next.is_some() || self.pending.contains_key(&connection)
    }

    /// Continues the connection's pending statement, or else starts one.
    pub(super) fn poll(
        &mut self,
        connection: u32,
        notifier: &Notifier,
        start: impl FnOnce() -> Statement,
    ) -> Poll<Result<Rows, Error>> {
        let next = self.next.take().unwrap_or_default();
        let (mut statement, token) =
            (self.pending.remove(&connection)).unwrap_or_else(|| (start(), next));
        let polled = (statement.as_mut()).poll(&mut Context::from_waker(&notifier.waker(token)));
        if polled.is_pending() {
            self.pending.insert(connection, (statement, token));
        }
        polled
    }

    pub(super) fn forget(&mut self, connection: u32) {
        self.pending.remove(&connection);
    }
}
