//! A read-only stream over a WebSocket, used for logs.
//!
//! Follows `k8s.io/apiserver/pkg/util/wsstream` (`Reader`).

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;

use crate::SessionError;
use crate::mux::{Gone, Outbox};
use crate::negotiate::{NegotiatedProtocol, Wire};
use crate::ws::connection as ws;

/// One output stream to a connected client.
#[derive(Debug)]
pub struct ReadingSession {
    out: Outbox,
    ended: CancellationToken,
}

impl ReadingSession {
    /// Starts a session on an upgraded connection, served by tasks of the current runtime.
    ///
    /// # Errors
    /// If `agreed` was negotiated for another purpose.
    pub fn begin(
        io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        agreed: NegotiatedProtocol,
    ) -> Result<Self, SessionError> {
        let ended = CancellationToken::new();
        let Wire::Channels(dialect) = agreed.wire else {
            return Err(SessionError::Lost);
        };
        let streams = ws::serve(io, dialect, 1, ended.clone());
        let (_, out) = streams.into_iter().next().ok_or(SessionError::Lost)?;
        Ok(Self { out, ended })
    }

    /// Sends bytes; waits until the client takes them.
    ///
    /// # Errors
    /// When the client is gone.
    pub async fn send(&self, bytes: Bytes) -> Result<(), Gone> {
        self.out.send(bytes).await
    }

    /// Resolves when the client is gone. The token outlives the session.
    pub fn gone(&self) -> CancellationToken {
        self.ended.clone()
    }

    /// Ends it after what was sent. Returns when the connection is over, which the client may delay
    /// by some seconds.
    pub async fn finish(self) {
        let Self { out, ended } = self;
        drop(out);
        ended.cancelled().await;
    }
}
