//! One component of a container that has several, as a Spin application does.

use crate::container::{Container, Shared};
use crate::error::HandleError;
use crate::http::body::Body;
use crate::http::gate::Origin;
use crate::http::serve;
use crate::image::handlers::Message;
use crate::limits::{MemoryAccounts, Reservation};
use crate::message;
use std::sync::Arc;

/// A handle to a component. It does not keep its container running.
#[derive(Clone)]
pub struct Component(Arc<Shared>);

impl Container {
    /// Its components, in the order in which [`Runtime::start_components`](crate::Runtime::start_components) got them.
    pub fn components(&self) -> Vec<Component> {
        let all = std::iter::once(&self.shared).chain(&self.shared.others);
        all.cloned().map(Component).collect()
    }
}

impl Component {
    /// Handles a request from outside the container.
    ///
    /// # Errors
    /// As [`Container::handle`].
    pub async fn handle(
        &self,
        request: http::Request<Body>,
    ) -> Result<http::Response<Body>, HandleError> {
        serve::yield_to_batch(&self.0).await;
        let mut response = serve::handle(&self.0, request, Origin::External).await;
        serve::conclude(&self.0, &mut response);
        serve::yield_to_batch(&self.0).await;
        response
    }

    /// Handles a request from a component of the same container. It does not queue behind external requests for memory, and
    /// is accepted while the container drains.
    ///
    /// # Errors
    /// As [`Container::handle`].
    pub async fn handle_internal(
        &self,
        request: http::Request<Body>,
    ) -> Result<http::Response<Body>, HandleError> {
        serve::handle(&self.0, request, Origin::Internal).await
    }

    /// Runs its handler for the message in a fresh sandbox, within the limits of a request.
    ///
    /// # Errors
    /// As [`Container::handle`]; [`HandleError::BadResponse`] if the handler returns an error. The caller logs it.
    pub async fn deliver(&self, message: Message) -> Result<(), HandleError> {
        message::handle(&self.0, message).await
    }

    /// Charges host memory to its container, if half of the limit stays free for sandboxes.
    #[doc(hidden)]
    pub fn reserve_spare(&self, bytes: u64) -> Option<Reservation> {
        let accounts = MemoryAccounts {
            container: Arc::clone(&self.0.memory),
            node: Arc::clone(&self.0.host.node_memory),
        };
        let container = &accounts.container;
        let is_spare = container.used().saturating_add(bytes) <= container.limit() / 2;
        is_spare.then(|| accounts.reserve(bytes).ok())?
    }

    /// Delivers a [`Message::Redis`].
    ///
    /// # Errors
    /// As [`Component::deliver`].
    pub async fn handle_message(&self, payload: Vec<u8>) -> Result<(), HandleError> {
        self.deliver(Message::Redis(payload)).await
    }
}
