//! An agent's persistent heartbeat stream to one server. It is somewhat cheaper than requests, and
//! each end notices immediately when the other's process exits.
//!
//! The agent writes one byte. The server responds with the lease in milliseconds, as four bytes in
//! network order, or 0 if it cannot grant one now. Only then does the agent send the next
//! heartbeat.

use std::io;
use std::time::Duration;

use euston_tls::HttpsClient;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The path that opens a heartbeat stream.
pub(crate) const LINE_PATH: &str = "/euston/v1/heartbeat/line";
/// The protocol name for the HTTP upgrade.
pub(crate) const LINE_PROTOCOL: &str = "euston-heartbeat";
/// The byte that is sent as a heartbeat.
const BEAT: u8 = 1;

/// The agent's end of a heartbeat stream.
#[derive(Debug)]
pub struct HeartbeatStream<S = TokioIo<Upgraded>>(S);

impl HeartbeatStream {
    /// Connects to a server, given as `https://HOST:PORT`. The caller applies the timeout.
    ///
    /// # Errors
    /// Why connecting failed.
    pub async fn open(client: &HttpsClient, server: &str) -> Result<Self, String> {
        match euston_link::dial(client, format!("{server}{LINE_PATH}"), LINE_PROTOCOL).await {
            Ok(Ok(wire)) => Ok(Self(wire)),
            Ok(Err(status)) => Err(format!("{server} answers {status}")),
            Err(error) => Err(error.to_string()),
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> HeartbeatStream<S> {
    /// Sends a heartbeat and returns the lease; `None` if the server grants none. Not cancel-safe:
    /// after a cancellation, drop the stream, or the late response would be matched to the next
    /// heartbeat.
    ///
    /// # Errors
    /// When the connection is broken.
    pub async fn beat(&mut self) -> io::Result<Option<Duration>> {
        self.0.write_all(&[BEAT]).await?;
        self.0.flush().await?;
        let millis = self.0.read_u32().await?;
        Ok((millis > 0).then(|| Duration::from_millis(millis.into())))
    }

    /// Resolves when the stream breaks or the server sends unrequested data. Call it only between
    /// heartbeats.
    pub async fn broken(&mut self) {
        // Reading a single byte is cancel-safe.
        let _ = self.0.read_u8().await;
    }
}

/// On the server: waits for the next heartbeat. Returns `false` if the stream is broken.
pub(crate) async fn beaten(line: &mut (impl AsyncRead + Unpin)) -> bool {
    matches!(line.read_u8().await, Ok(BEAT))
}

/// On the server: responds to a heartbeat. Returns `false` if the stream is broken.
pub(crate) async fn grant(line: &mut (impl AsyncWrite + Unpin), lease: Option<Duration>) -> bool {
    let millis = lease.map_or(0, |lease| {
        u32::try_from(lease.as_millis()).unwrap_or(u32::MAX)
    });
    line.write_u32(millis).await.is_ok() && line.flush().await.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_heartbeat_gets_its_answer_until_the_line_breaks() {
        let (agent, mut server) = tokio::io::duplex(16);
        let answers = [Some(Duration::from_millis(1250)), None];
        let serving = tokio::spawn(async move {
            for lease in answers {
                assert!(beaten(&mut server).await);
                assert!(grant(&mut server, lease).await);
            }
        });
        let mut line = HeartbeatStream(agent);
        for lease in answers {
            assert_eq!(line.beat().await.unwrap(), lease);
        }
        serving.await.unwrap();
        line.broken().await;
        line.beat().await.unwrap_err();
    }

    #[tokio::test]
    async fn what_is_no_heartbeat_ends_the_line() {
        let (mut agent, mut server) = tokio::io::duplex(16);
        agent.write_all(b"GET /").await.unwrap();
        assert!(!beaten(&mut server).await);
    }
}
