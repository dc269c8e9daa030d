//! Shares of the gateway's connections.

use super::*;

/// Begins a response, and never ends it.
struct Events;

#[async_trait]
impl HttpHandler for Events {
    async fn handle(&self, _: Request<Body>) -> Result<Response<Body>, Undelivered> {
        Ok(Response::new(
            http_body_util::StreamBody::new(futures::stream::pending()).boxed_unsync(),
        ))
    }
}

#[tokio::test]
async fn silent_connections_are_closed_for_requests_and_streams_end_at_their_share() {
    let at: SocketAddr = "10.128.0.2:8080".parse().unwrap();
    let shop = shop(at, true).await;
    shop.net
        .listen(at.ip(), at.port(), Arc::new(Events))
        .unwrap();
    let (mut open, mut statuses) = (Vec::new(), Vec::new());
    for _ in 0..16 {
        open.push(TcpStream::connect(shop.http).await.unwrap());
    }
    for _ in 0..13 {
        let (mut stream, mut line) = (TcpStream::connect(shop.http).await.unwrap(), [0; 12]);
        stream
            .write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n")
            .await
            .unwrap();
        tokio::time::timeout(Duration::from_secs(30), stream.read_exact(&mut line))
            .await
            .unwrap()
            .unwrap();
        statuses.push(String::from_utf8_lossy(&line[9..]).into_owned());
        open.push(stream);
    }
    assert_eq!(statuses, [&["200"; 11][..], &["503"; 2]].concat());
    assert_eq!(open[0].read(&mut [0]).await.unwrap(), 0);
}
