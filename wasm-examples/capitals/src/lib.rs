//! Sockets of WASI 0.3, where connections come as a stream and are streams:
//!
//! - `capitals serve PORT` answers connections and datagrams with what they say, in capitals;
//! - `capitals tell NAME PORT TEXT` connects to one, and prints the answer;
//! - `capitals send NAME PORT TEXT` does the same with a datagram.

use wasip3::sockets::ip_name_lookup::resolve_addresses;
use wasip3::sockets::types::{
    IpAddress, IpAddressFamily, IpSocketAddress, Ipv4SocketAddress, TcpSocket, UdpSocket,
};
use wasip3::wit_bindgen::{self, StreamResult};
use wasip3::wit_stream;

/// Bytes that are read at once.
const CHUNK: usize = 64 << 10;

struct Capitals;

wasip3::cli::command::export!(Capitals);

impl wasip3::exports::cli::run::Guest for Capitals {
    async fn run() -> Result<(), ()> {
        let arguments: Vec<String> = std::env::args().skip(1).collect();
        let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let done = match words.as_slice() {
            ["serve", port] => serve(port).await,
            ["tell", name, port, text] => tell(name, port, text).await,
            ["send", name, port, text] => send(name, port, text).await,
            _ => Err("usage: capitals serve PORT | tell|send NAME PORT TEXT".to_owned()),
        };
        done.map_err(|error| eprintln!("capitals: {error}"))
    }
}

/// Puts what was tried in front of an error.
fn named<E: std::fmt::Debug>(what: &str) -> impl Fn(E) -> String + '_ {
    move |error| format!("{what}: {error:?}")
}

fn at(address: (u8, u8, u8, u8), port: &str) -> Result<IpSocketAddress, String> {
    let port = port.parse().map_err(|_| format!("{port:?} is no port"))?;
    Ok(IpSocketAddress::Ipv4(Ipv4SocketAddress { port, address }))
}

async fn find(name: &str, port: &str) -> Result<IpSocketAddress, String> {
    let found = resolve_addresses(name.to_owned())
        .await
        .map_err(named(name))?;
    let v4 = found.iter().find_map(|address| match address {
        IpAddress::Ipv4(address) => Some(*address),
        IpAddress::Ipv6(_) => None,
    });
    at(
        v4.ok_or_else(|| format!("{name} has no IPv4 address"))?,
        port,
    )
}

async fn serve(port: &str) -> Result<(), String> {
    let any = at((0, 0, 0, 0), port)?;
    let udp = UdpSocket::create(IpAddressFamily::Ipv4).map_err(named("create"))?;
    udp.bind(any).map_err(named("bind"))?;
    wit_bindgen::spawn_local(async move {
        while let Ok((mut text, from)) = udp.receive().await {
            text.make_ascii_uppercase();
            // Its sender may be gone.
            let _ = udp.send(text, Some(from)).await;
        }
    });
    let tcp = TcpSocket::create(IpAddressFamily::Ipv4).map_err(named("create"))?;
    tcp.bind(any).map_err(named("bind"))?;
    let mut connections = tcp.listen().map_err(named("listen"))?;
    println!("listening");
    while let Some(connection) = connections.next().await {
        wit_bindgen::spawn_local(answer(connection));
    }
    Ok(())
}

async fn answer(connection: TcpSocket) {
    let (mut incoming, _) = connection.receive();
    let (mut outgoing, reader) = wit_stream::new();
    let sent = connection.send(reader);
    loop {
        let (result, mut chunk) = incoming.read(Vec::with_capacity(CHUNK)).await;
        chunk.make_ascii_uppercase();
        if !chunk.is_empty() && !outgoing.write_all(chunk).await.is_empty() {
            break;
        }
        if result == StreamResult::Dropped {
            break;
        }
    }
    drop(outgoing);
    // It does not matter here whether the client received everything.
    let _ = sent.await;
}

async fn tell(name: &str, port: &str, text: &str) -> Result<(), String> {
    let to = find(name, port).await?;
    let socket = TcpSocket::create(IpAddressFamily::Ipv4).map_err(named("create"))?;
    socket.connect(to).await.map_err(named("connect"))?;
    let (mut outgoing, reader) = wit_stream::new();
    let sent = socket.send(reader);
    outgoing.write_all(text.as_bytes().to_vec()).await;
    drop(outgoing);
    sent.await.map_err(named("send"))?;
    let (mut incoming, ended) = socket.receive();
    let mut answer = Vec::new();
    loop {
        let (result, chunk) = incoming.read(Vec::with_capacity(CHUNK)).await;
        answer.extend_from_slice(&chunk);
        if result == StreamResult::Dropped {
            break;
        }
    }
    ended.await.map_err(named("receive"))?;
    println!("{}", String::from_utf8_lossy(&answer));
    Ok(())
}

async fn send(name: &str, port: &str, text: &str) -> Result<(), String> {
    let to = find(name, port).await?;
    let socket = UdpSocket::create(IpAddressFamily::Ipv4).map_err(named("create"))?;
    socket.connect(to).map_err(named("connect"))?;
    let text = text.as_bytes().to_vec();
    socket.send(text, None).await.map_err(named("send"))?;
    let (answer, _) = socket.receive().await.map_err(named("receive"))?;
    println!("{}", String::from_utf8_lossy(&answer));
    Ok(())
}
