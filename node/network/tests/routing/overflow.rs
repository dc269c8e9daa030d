//! The threads of a node port's connections.

use super::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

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
async fn a_flood_of_connections_refusals_or_files_moves_to_other_threads_and_back() {
    let overflow = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("overflow")
        .enable_all()
        .build()
        .unwrap();
    let handle = overflow.handle().clone();
    // Dropping a runtime in a task would panic.
    std::mem::forget(overflow);
    let (net, address) = (net(), ip("127.80.0.2"));
    let free = [(); 2].map(|()| std::net::TcpListener::bind((address, 0)).unwrap());
    let [web, neighbour] = free.map(|listener| listener.local_addr().unwrap());
    let config = NodePortsConfig {
        addresses: vec![address],
        connections_max: 1000,
        not: Vec::new(),
    };
    let events = tokio::sync::mpsc::channel(1).0;
    let node_ports = NodePorts::with_overflow(config, net.clone(), events, handle);
    let spec = |ip: &str, at: SocketAddr| json!({"type": "NodePort", "clusterIP": ip, "ports": [{"port": 80, "nodePort": at.port()}]});
    service(&net, spec("10.96.0.7", web));
    endpoints(&net, &[("10.128.0.2", "n1")]);
    net.listen(ip("10.128.0.2"), 8080, Arc::new(ThreadName))
        .unwrap();
    node_ports.listening(web).await.unwrap();
    let until = async |expect: bool| {
        let reached = async {
            while overflows(&mut TcpStream::connect(web).await.unwrap(), "/").await != expect {
                (0..10).for_each(|_| drop(std::net::TcpStream::connect(web).unwrap()));
            }
        };
        tokio::time::timeout(Duration::from_secs(60), reached)
            .await
            .unwrap();
    };
    let crowd = || Vec::from_iter((0..130).map(|_| std::net::TcpStream::connect(web).unwrap()));
    let mut kept = TcpStream::connect(web).await.unwrap();
    let mut idle = crowd();
    // The namespace has no neighbour yet.
    for _ in 0..3 {
        assert!(!overflows(&mut kept, "/shed").await);
    }
    let object = json!({"metadata": {"namespace": "quiet", "name": "web"}, "spec": spec("10.96.0.8", neighbour)});
    net.table()
        .apply_service(&serde_json::from_value(object).unwrap());
    node_ports.listening(neighbour).await.unwrap();
    for path in ["/shed", "/file"] {
        until_served(&mut kept, path, true).await;
        until_served(&mut kept, "/", false).await;
        until(true).await;
        idle.clear();
        until(false).await;
        idle = crowd();
    }
    until(true).await;
    drop((idle, kept));
    node_ports.shutdown(Duration::from_secs(60)).await;
    assert!(std::net::TcpStream::connect(web).is_err());
}
