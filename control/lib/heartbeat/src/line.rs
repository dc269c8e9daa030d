//! A connection that an agent keeps to one server for its heartbeats. It costs somewhat less than requests, and either end
//! notices at once when the other's process is gone.
//!
//! The agent writes one byte, and the server answers with the milliseconds of the lease, in four bytes of network order;
//! 0 if the group of servers gives none just now. The next heartbeat comes after that.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use euston_tls::HttpsClient;
use http::{HeaderValue, Request, StatusCode, header};
use http_body_util::{BodyExt, Empty};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Where servers take such connections.
pub(crate) const LINE_PATH: &str = "/euston/v1/heartbeat/line";
/// What they are upgraded to.
pub(crate) const LINE_PROTOCOL: &str = "euston-heartbeat";
/// What a heartbeat is.
const BEAT: u8 = 1;

/// An agent's end.
#[derive(Debug)]
pub struct Line<S = TokioIo<Upgraded>>(S);

impl Line {
    /// Connects to a server, given as `https://HOST:PORT`. For how long is for the caller to bound.
    ///
    /// # Errors
    /// Why there is no connection.
    pub async fn open(client: &HttpsClient, server: &str) -> Result<Self, String> {
        let body = Empty::<Bytes>::new().map_err(|never| match never {});
        let request = Request::get(format!("{server}{LINE_PATH}"))
            .header(header::CONNECTION, HeaderValue::from_static("upgrade"))
            .header(header::UPGRADE, HeaderValue::from_static(LINE_PROTOCOL))
            .body(body.boxed_unsync())
            .map_err(|e| e.to_string())?;
        let answer = client.upgrade(request).await.map_err(|e| e.to_string())?;
        if answer.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(format!("{server} answers {}", answer.status()));
        }
        let upgraded = hyper::upgrade::on(answer).await;
        let upgraded = upgraded.map_err(|e| e.to_string())?;
        Ok(Self(TokioIo::new(upgraded)))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Line<S> {
    /// Sends a heartbeat, and returns the lease that it is answered with; `None` if the server has none to give. Whoever
    /// does not wait for the answer must drop the line: the next one would be taken for it.
    ///
    /// # Errors
    /// When the connection is broken.
    pub async fn beat(&mut self) -> io::Result<Option<Duration>> {
        self.0.write_all(&[BEAT]).await?;
        self.0.flush().await?;
        let millis = self.0.read_u32().await?;
        Ok((millis > 0).then(|| Duration::from_millis(millis.into())))
    }

    /// Returns when the line is broken, which it is too when the server speaks without having been asked. Between
    /// heartbeats only.
    pub async fn broken(&mut self) {
        // Of one byte none is lost when this is dropped.
        let _ = self.0.read_u8().await;
    }
}

/// A server's end: waits for the next heartbeat. False if the line is broken.
pub(crate) async fn beaten(line: &mut (impl AsyncRead + Unpin)) -> bool {
    matches!(line.read_u8().await, Ok(BEAT))
}

/// A server's end: answers a heartbeat. False if the line is broken.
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
        let mut line = Line(agent);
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
