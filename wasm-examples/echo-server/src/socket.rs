//! TCP sockets of WASI 0.3 for hyper. Tokio's own sockets need an unstable compiler flag on this target.

use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use wasip3::sockets::types::{
    ErrorCode, IpAddressFamily, IpSocketAddress, Ipv4SocketAddress, TcpSocket,
};
use wasip3::wit_bindgen::{StreamReader, StreamResult, spawn_local};
use wasip3::wit_stream;

const BUFFER_BYTES: usize = 16 << 10;

pub fn listen(port: u16) -> Result<StreamReader<TcpSocket>, ErrorCode> {
    let address = (0, 0, 0, 0);
    let socket = TcpSocket::create(IpAddressFamily::Ipv4)?;
    socket.bind(IpSocketAddress::Ipv4(Ipv4SocketAddress { port, address }))?;
    socket.listen()
}

/// Copies between the socket and a pipe, and returns the pipe's other end.
pub fn adapt(socket: TcpSocket) -> TokioIo<DuplexStream> {
    let (server, client) = tokio::io::duplex(BUFFER_BYTES);
    let (mut responses, mut requests) = tokio::io::split(client);
    let (mut incoming, _) = socket.receive();
    let mut receiving = spawn_local(async move {
        loop {
            let (result, chunk) = incoming.read(Vec::with_capacity(BUFFER_BYTES)).await;
            if requests.write_all(&chunk).await.is_err() || result == StreamResult::Dropped {
                break;
            }
        }
        requests.shutdown().await
    });
    spawn_local(async move {
        let (mut outgoing, reader) = wit_stream::new();
        let sent = socket.send(reader);
        let mut buffer = vec![0; BUFFER_BYTES];
        while let Ok(length @ 1..) = responses.read(&mut buffer).await {
            let unsent = outgoing.write_all(buffer[..length].to_vec()).await;
            if !unsent.is_empty() {
                break;
            }
        }
        drop((outgoing, responses));
        // An error means only that the client has left.
        let _ = sent.await;
        receiving.cancel();
    });
    TokioIo::new(server)
}
