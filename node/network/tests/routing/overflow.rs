//! The threads of a node port's connections, and of requests between nodes.

use super::*;
use euston_network::internal::WithoutGuest;
use euston_network::sockets::Wire;
use euston_network::tunnel::{Connector, Tunnel, WireError};
use futures::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::Handle;

/// Responds with the name of its thread, and a full stop.
struct ThreadName;

#[async_trait]
impl HttpHandler for ThreadName {
    async fn handle(&self, request: Request<Body>) -> Result<Response<Body>, Undelivered> {
        let name = format!("{}.", std::thread::current().name().unwrap());
        let mut response = Response::builder();
        match request.uri().path() {
            "/shed" => response = response.status(503).header("retry-after", "1"),
            "/file" => response = response.extension(WithoutGuest),
            "/held" => std::future::pending().await,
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

fn overflow_runtime() -> Handle {
    let overflow = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("overflow")
        .enable_all()
        .build()
        .unwrap();
    let handle = overflow.handle().clone();
    // Dropping a runtime in a task would panic.
    std::mem::forget(overflow);
    handle
}

#[tokio::test]
async fn a_flood_of_connections_refusals_or_files_moves_to_other_threads_and_back() {
    let (net, address) = (net(), ip("127.80.0.2"));
    let free = [(); 2].map(|()| std::net::TcpListener::bind((address, 0)).unwrap());
    let [web, neighbour] = free.map(|listener| listener.local_addr().unwrap());
    let config = NodePortsConfig {
        addresses: vec![address],
        connections_max: 1000,
        not: Vec::new(),
    };
    let events = tokio::sync::mpsc::channel(1).0;
    let node_ports = NodePorts::with_overflow(config, net.clone(), events, overflow_runtime());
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

/// Another node, and the runtime on which it serves links.
struct Agent(Arc<PodNet>, Handle);

#[async_trait]
impl Connector for Agent {
    async fn upgrade(&self) -> std::io::Result<Option<Box<dyn Wire>>> {
        let (near, far) = tokio::io::duplex(1 << 16);
        self.1
            .spawn(self.0.serve_tunnel(Box::new(far), Default::default()));
        Ok(Some(Box::new(near)))
    }

    async fn post(&self, _: Request<Body>) -> Result<Response<Body>, WireError> {
        panic!("a request did not use a link")
    }
}

struct Transport(Tunnel);

#[async_trait]
impl RemoteTransport for Transport {
    async fn send(
        &self,
        _: &str,
        to: SocketAddr,
        request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        self.0.send(to, request).await
    }
}

#[tokio::test]
async fn a_flood_of_another_node_moves_to_other_links_and_back() {
    let (other, overflow) = (net(), overflow_runtime());
    other
        .listen(ip("10.128.64.2"), 8080, Arc::new(ThreadName))
        .unwrap();
    let agent = |runtime| Arc::new(Agent(other.clone(), runtime));
    let tunnel = Tunnel::new(agent(Handle::current()), Handle::current());
    let tunnel = tunnel.with_overflow(agent(overflow.clone()), overflow);
    let net = net_with(Arc::new(Transport(tunnel)));
    let [busy, quiet] = [("busy", "10.128.0.2"), ("quiet", "10.128.0.3")].map(|(name, address)| {
        let pod = PodIdentity::new((name, "a"), ip(address), [], Vec::new());
        net.policies().enter(pod);
        Caller {
            namespace: name.into(),
            ip: ip(address),
            hosts: Default::default(),
        }
    });
    let overflows = async |caller, path| {
        let request = Request::get(format!("http://10.128.64.2:8080{path}"));
        let request = request.body(full("")).unwrap();
        let sent = Box::pin(net.send(caller, request, SendOptions::default()));
        let (head, body) = sent.await.unwrap().into_parts();
        let overflows = body.collect().await.unwrap().to_bytes() == "overflow.";
        // The client's connection moves too.
        assert_eq!(head.extensions.get::<WithoutGuest>().is_some(), overflows);
        overflows
    };
    let until = async |expect| {
        let reached = async {
            loop {
                let batch = join_all((0..100).map(|_| overflows(&busy, "/"))).await;
                assert!(!overflows(&quiet, "/").await);
                if batch == [expect; 100] {
                    return;
                }
            }
        };
        tokio::time::timeout(Duration::from_secs(60), reached)
            .await
            .unwrap();
    };
    for _ in 0..2 {
        tokio::select! {
            _ = join_all((0..128).map(|_| overflows(&busy, "/held"))) => panic!("they are held"),
            () = until(true) => {}
        }
        until(false).await;
    }
}
