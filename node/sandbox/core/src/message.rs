//! Runs a component's handler for one message of any trigger type.

use crate::admission::Ticket;
use crate::container::Shared;
use crate::cpu::meter::Metered;
use crate::cpu::task;
use crate::error::HandleError;
use crate::http::gate::{Fresh, Origin};
use crate::http::serve::{deadline, refused};
use crate::image::Linked;
use crate::image::handlers::Message;
use crate::state::Limited;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::sync::atomic::Ordering;

#[inline(never)]
pub(crate) fn handle(
    shared: &Arc<Shared>,
    message: Message,
) -> BoxFuture<'_, Result<(), HandleError>> {
    Box::pin(async move {
        let token = shared.guests.token();
        if shared.closing.load(Ordering::SeqCst) {
            return Err(HandleError::Stopped);
        }
        let deadline = deadline(shared);
        let Fresh {
            permits, ticket, ..
        } = shared.gate.fresh(shared, Origin::Trigger, deadline).await?;
        shared.requests.fetch_add(1, Ordering::Relaxed);
        let (sender, result) = tokio::sync::oneshot::channel();
        let shared = Arc::clone(shared);
        drop(task::spawn(Arc::clone(&shared.cpu), async move {
            let _held = (permits, token);
            let guest = Metered::new(run(&shared, ticket, message), Arc::clone(&shared.cpu));
            let _ = sender.send(tokio::select! {
            biased;
            () = shared.kill.cancelled() => Err(HandleError::Stopped),
            result = guest => result,
            () = task::watchdog(tokio::time::sleep_until(deadline)) => Err(HandleError::Timeout(shared.request_timeout)),
        });
        }));
        result.await.unwrap_or(Err(HandleError::Stopped))
    })
}

async fn run(shared: &Shared, ticket: Option<Ticket>, message: Message) -> Result<(), HandleError> {
    let no_handler =
        || HandleError::BadRequest("the component exports no handler for this message".to_owned());
    let Linked::Component { handlers, .. } = shared.linked() else {
        return Err(no_handler());
    };
    let engine = handlers.engine.as_ref().ok_or_else(no_handler)?;
    let store = shared.template.component_store(engine).await;
    let mut store = store.map_err(|error| HandleError::Unprepared(error.to_string()))?;
    store.data_mut().limits().admit(ticket);
    let outcome = handlers.call(&mut store, message).await;
    match outcome.ok_or_else(no_handler)? {
        Ok(result) => result
            .map_err(|error| HandleError::BadResponse(format!("the handler returned {error}"))),
        Err(error) => Err(refused(&error, store.data_mut().limits())),
    }
}
