//! Shares and threads of the gateway's connections.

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

/// Responds with the name of its thread, and a full stop.
struct ThreadName;

#[async_trait]
impl HttpHandler for ThreadName {
    async fn handle(&self, request: Request<Body>) -> Result<Response<Body>, Undelivered> {
        let name = format!("{}.", std::thread::current().name().unwrap());
        let mut response = Response::builder();
        match request.uri().path() {
            "/shed" => response = response.status(503).header("retry-after", "1"),
            "/file" => response = response.extension(euston_network::internal::WithoutGuest),
            _ => {}
        }
        Ok(response.body(full(name)).unwrap())
    }
}

/// Whether the handler runs on the overflow runtime.
async fn overflows(stream: &mut TcpStream, path: &str) -> bool {
    let request = format!("GET {path} HTTP/1.1\r\nhost: a\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    while !response.ends_with(b".") {
        assert!(stream.read_buf(&mut response).await.unwrap() > 0);
    }
    response.ends_with(b"\r\noverflow.")
}

/// A connection moves when its task next waits, which a quick client's next request can precede.
async fn until_served(stream: &mut TcpStream, path: &str, on_overflow: bool) {
    let moved = async { while overflows(stream, path).await != on_overflow {} };
    let moved = tokio::time::timeout(Duration::from_secs(60), moved).await;
    moved.unwrap();
}

#[tokio::test]
async fn connections_are_on_other_threads_while_they_are_new_in_a_flood_or_reach_no_guest() {
    let overflow = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("overflow")
        .enable_all()
        .build()
        .unwrap();
    let at: SocketAddr = "10.128.0.2:8080".parse().unwrap();
    let shop = shop_with(at, true, 1000, overflow.handle().clone()).await;
    // Dropping a runtime in a task would panic.
    std::mem::forget(overflow);
    shop.net
        .listen(at.ip(), at.port(), Arc::new(ThreadName))
        .unwrap();
    let connect = || std::net::TcpStream::connect(shop.http).unwrap();
    let until = async |expect: bool| loop {
        (0..10).for_each(|_| drop(connect()));
        let mut stream = TcpStream::connect(shop.http).await.unwrap();
        if overflows(&mut stream, "/").await == expect {
            return stream;
        }
    };
    let scenario = async {
        for _ in 0..2 {
            let mut crowd = Vec::new();
            for _ in 0..130 {
                crowd.push(TcpStream::connect(shop.http).await.unwrap());
            }
            let mut kept = until(true).await;
            until_served(&mut kept, "/", false).await;
            // Connections that have had a response are no crowd.
            for stream in &mut crowd {
                overflows(stream, "/").await;
            }
            until(false).await;
            // The namespace has no neighbour.
            for _ in 0..3 {
                assert!(!overflows(&mut kept, "/shed").await);
            }
            // The gateway itself responds to this.
            while !overflows(&mut kept, "/").await {
                let request = b"OPTIONS * HTTP/1.1\r\nhost: a\r\n\r\n";
                kept.write_all(request).await.unwrap();
                assert!(kept.read(&mut [0; 1024]).await.unwrap() > 0);
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(120), scenario)
        .await
        .unwrap();
    shop.gateway.shutdown(Duration::from_secs(60)).await;
    assert!(std::net::TcpStream::connect(shop.http).is_err());
}
