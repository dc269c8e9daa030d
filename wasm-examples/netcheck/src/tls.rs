//! An HTTP request over each draft of `wasi:tls`.

use crate::{Outcome, p2, p3};
use std::io::{BufRead, BufReader};
use std::net::ToSocketAddrs;
use wasi::tls0_2_0_draft::types::ClientHandshake;
use wasi::tls0_3_0_draft::client::Connector;
use wasip2::sockets::{instance_network, network, tcp_create_socket};
use wasip3::sockets::types::{IpAddressFamily, TcpSocket};

wit_bindgen::generate!({
    with: {
        "wasi:io/error@0.2.1": wasip2::io::error,
        "wasi:io/poll@0.2.1": wasip2::io::poll,
        "wasi:io/streams@0.2.1": wasip2::io::streams,
    },
    generate_all,
});

const REQUEST: &[u8] = b"GET / HTTP/1.0\r\n\r\n";

fn resolve(host: &str) -> Outcome<String> {
    Ok((host, 443)
        .to_socket_addrs()?
        .find(|address| address.is_ipv4())
        .ok_or("no IPv4 address")?
        .to_string())
}

fn first_line(response: impl BufRead) -> Outcome<String> {
    Ok(response.lines().next().ok_or("empty response")??)
}

pub fn status_line_p2(host: &str) -> Outcome<String> {
    let socket = tcp_create_socket::create_tcp_socket(network::IpAddressFamily::Ipv4)?;
    socket.start_connect(
        &instance_network::instance_network(),
        p2::at(&resolve(host)?),
    )?;
    socket.subscribe().block();
    let (input, output) = socket.finish_connect()?;
    let handshake = ClientHandshake::finish(ClientHandshake::new(host, input, output));
    handshake.subscribe().block();
    let finished = handshake.get().and_then(Result::ok).ok_or("not ready")?;
    let (_connection, input, output) = finished.map_err(|error| error.to_debug_string())?;
    output.blocking_write_and_flush(REQUEST)?;
    first_line(BufReader::new(input))
}

pub async fn status_line_p3(host: &str) -> Outcome<String> {
    let socket = TcpSocket::create(IpAddressFamily::Ipv4)?;
    socket.connect(p3::at(&resolve(host)?)).await?;
    let (connector, (mut request, cleartext)) = (Connector::new(), wasip3::wit_stream::new());
    let (ciphertext, _encrypted) = connector.send(cleartext);
    let (_sent, (incoming, _received)) = (socket.send(ciphertext), socket.receive());
    let (response, _decrypted) = connector.receive(incoming);
    Connector::connect(connector, host.into())
        .await
        .map_err(|error| error.to_debug_string())?;
    request.write_all(REQUEST.into()).await;
    first_line(&response.collect().await[..])
}
