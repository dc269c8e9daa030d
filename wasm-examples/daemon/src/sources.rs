//! Checks that each kind of source reports its watch, also after a non-blocking call, and that idle ones do not.

use crate::server::{Connection, listen, port_80};
use crate::{Result, readiness};
use wasip2::io::poll::Pollable;
use wasip2::sockets::instance_network::instance_network;
use wasip2::sockets::ip_name_lookup::resolve_addresses;
use wasip2::sockets::network::{ErrorCode, IpAddressFamily};
use wasip2::sockets::tcp::TcpSocket;
use wasip2::sockets::tcp_create_socket::create_tcp_socket;
use wasip2::sockets::udp::OutgoingDatagram;
use wasip2::sockets::udp_create_socket::create_udp_socket;

const LOOPBACK: (u8, u8, u8, u8) = (127, 0, 0, 1);
const TOKEN: u32 = u32::MAX;
/// In nanoseconds. Shorter than the timeout of a connection attempt.
const WAIT_MAX: i64 = 8_000_000_000;

/// Checks that `source` is the only one that reports, and only after `cause`.
fn reports<T>(source: Pollable, cause: impl FnOnce() -> Result<T>) -> Result<T> {
    // Yields, so that the host has no reason for a spurious report.
    while !readiness::wait(1_000_000, 64).is_empty() {}
    readiness::watch(&source, TOKEN);
    assert_eq!(readiness::wait(0, 64), []);
    let result = cause()?;
    assert_eq!(readiness::wait(WAIT_MAX, 64), [TOKEN]);
    Ok(result)
}

fn start_connect() -> Result<TcpSocket> {
    let socket = create_tcp_socket(IpAddressFamily::Ipv4)?;
    socket.start_connect(&instance_network(), port_80(LOOPBACK))?;
    Ok(socket)
}

fn connected(socket: TcpSocket) -> Result<Connection> {
    socket.subscribe().block();
    let (input, output) = socket.finish_connect()?;
    Ok(Connection {
        input,
        output,
        _socket: socket,
    })
}

pub fn check(idle_connections: u32) -> Result {
    let listener = listen(1)?;
    let mut idle = Vec::new();
    for token in 0..idle_connections {
        let ends = [connected(start_connect()?)?, Connection::accept(&listener)?];
        readiness::watch(&ends[1].input.subscribe(), token);
        idle.push(ends);
    }
    let client = reports(listener.subscribe(), || {
        assert!(listener.accept().is_err());
        connected(start_connect()?)
    })?;
    // The backlog is full.
    let waiting = start_connect()?;
    let server = reports(waiting.subscribe(), || {
        assert_eq!(waiting.finish_connect().err(), Some(ErrorCode::WouldBlock));
        Connection::accept(&listener)
    })?;
    reports(server.input.subscribe(), || {
        assert!(server.input.read(1)?.is_empty());
        client.send("hello")
    })?;
    let room = server.output.check_write()?;
    server.output.write_zeroes(room)?;
    reports(server.output.subscribe(), || {
        assert_eq!(server.output.check_write()?, 0);
        Ok(client.input.read(room)?)
    })?;

    let udp = create_udp_socket(IpAddressFamily::Ipv4)?;
    udp.start_bind(&instance_network(), port_80(LOOPBACK))?;
    udp.finish_bind()?;
    let (incoming, outgoing) = udp.stream(None)?;
    reports(incoming.subscribe(), || {
        assert!(incoming.receive(1)?.is_empty() && outgoing.check_send()? > 0);
        let (data, remote_address) = (vec![1], Some(port_80(LOOPBACK)));
        Ok(outgoing.send(&[OutgoingDatagram {
            data,
            remote_address,
        }])?)
    })?;

    let lookup = resolve_addresses(&instance_network(), "localhost")?;
    readiness::watch(&lookup.subscribe(), TOKEN);
    assert_eq!(readiness::wait(WAIT_MAX, 64), [TOKEN]);
    assert!(lookup.resolve_next_address()?.is_some());
    Ok(())
}
