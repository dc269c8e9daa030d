//! A complete result as the stream of an asynchronous interface. The connection is free for other
//! statements while the guest reads it.

use super::bindings::{Outcome, convert_all};
use crate::host::HasGuest;
use euston_databases::{Charge, Error, Rows};
use std::pin::Pin;
use std::task::{Context, Poll};
use wasmtime::StoreContextMut;
use wasmtime::component::{
    Accessor, Destination, FutureReader, Lift, Lower, StreamProducer, StreamReader, StreamResult,
    VecBuffer,
};

/// Columns, rows, and the status after the last row.
pub(super) type Streamed<C, R, E> = (Vec<C>, StreamReader<R>, FutureReader<Result<(), E>>);

pub(super) fn stream<T, V, C, R, E>(
    store: &Accessor<T, HasGuest>,
    result: Result<Rows<impl Into<C>, V>, Error>,
    convert_row: fn(Vec<V>) -> R,
) -> Outcome<Streamed<C, R, E>, E>
where
    R: Lower + Lift + Unpin + 'static,
    E: From<Error> + Lower + Lift + 'static,
{
    let Rows {
        columns,
        rows,
        charge,
    } = match result {
        Ok(result) => result,
        Err(error) => return Ok(Err(error.into())),
    };
    let rows: Vec<R> = rows.into_iter().map(convert_row).collect();
    store.with(|mut store| {
        let rows = StreamReader::new(
            &mut store,
            Producer {
                rows: rows.into_iter(),
                _charge: charge,
            },
        )?;
        let status = FutureReader::new(
            &mut store,
            std::future::ready(Ok::<_, wasmtime::Error>(Ok(()))),
        )?;
        Ok(Ok((convert_all(columns), rows, status)))
    })
}

struct Producer<R> {
    rows: std::vec::IntoIter<R>,
    _charge: Charge,
}

impl<T, R: Send + Sync + Unpin + 'static> StreamProducer<T> for Producer<R> {
    type Item = R;
    type Buffer = VecBuffer<R>;

    fn poll_produce<'a>(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        mut store: StoreContextMut<'a, T>,
        mut to: Destination<'a, R, VecBuffer<R>>,
        _: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        if self.rows.len() == 0 {
            return Poll::Ready(Ok(StreamResult::Dropped));
        }
        let wanted = to.remaining(&mut store).unwrap_or(1);
        to.set_buffer(self.rows.by_ref().take(wanted).collect::<Vec<_>>().into());
        Poll::Ready(Ok(StreamResult::Completed))
    }
}
