//! A server that responds to each line with a line: `read PATH`, `write PATH`, `work MILLIS`, or an echo.
//!
//! After the stop signal it sends `bye`, or `bye after hook`, to each client.

use crate::{HOOK_MARK, Result, readiness, signals};
use std::collections::HashMap;
use std::fs;
use std::time::{Duration, Instant};
use wasip2::io::streams::{InputStream, OutputStream};
use wasip2::sockets::instance_network::instance_network;
use wasip2::sockets::network::{IpAddressFamily, IpSocketAddress, Ipv4SocketAddress};
use wasip2::sockets::tcp::TcpSocket;
use wasip2::sockets::tcp_create_socket::create_tcp_socket;

const STOP: u32 = 0;
const LISTENER: u32 = 1;
/// The limit of `blocking-write-and-flush`.
const WRITE_BYTES_MAX: usize = 4096;

/// The streams are dropped before their socket.
pub struct Connection {
    pub input: InputStream,
    pub output: OutputStream,
    pub _socket: TcpSocket,
}

impl Connection {
    pub fn accept(listener: &TcpSocket) -> Result<Self> {
        let (_socket, input, output) = listener.accept()?;
        Ok(Self {
            input,
            output,
            _socket,
        })
    }

    pub fn send(&self, line: &str) -> Result {
        for part in format!("{line}\n").as_bytes().chunks(WRITE_BYTES_MAX) {
            self.output.blocking_write_and_flush(part)?;
        }
        Ok(())
    }
}

pub fn port_80(address: (u8, u8, u8, u8)) -> IpSocketAddress {
    IpSocketAddress::Ipv4(Ipv4SocketAddress { port: 80, address })
}

pub fn listen(backlog: u64) -> Result<TcpSocket> {
    let listener = create_tcp_socket(IpAddressFamily::Ipv4)?;
    listener.set_listen_backlog_size(backlog)?;
    listener.start_bind(&instance_network(), port_80((0, 0, 0, 0)))?;
    listener.finish_bind()?;
    listener.start_listen()?;
    listener.finish_listen()?;
    Ok(listener)
}

pub fn serve() -> Result {
    let (stopping, listener) = (signals::stopping(), listen(128)?);
    readiness::watch(&stopping, STOP);
    readiness::watch(&listener.subscribe(), LISTENER);
    let (mut clients, mut last) = (HashMap::new(), LISTENER);
    let tokens = std::iter::repeat_with(|| readiness::wait(-1, 64)).flatten();
    for token in tokens.take_while(|token| *token != STOP) {
        if token == LISTENER {
            while let Ok(client) = Connection::accept(&listener) {
                last += 1;
                readiness::watch(&client.input.subscribe(), last);
                clients.insert(last, (client, String::new()));
            }
            readiness::watch(&listener.subscribe(), LISTENER);
        } else if let Some((client, received)) = clients.get_mut(&token) {
            match exchange(client, received) {
                Ok(()) => readiness::watch(&client.input.subscribe(), token),
                Err(_) => drop(clients.remove(&token)),
            }
        }
    }
    let bye = fs::metadata(HOOK_MARK).map_or("bye", |_| "bye after hook");
    for (client, _) in clients.values() {
        // The client may have left.
        let _ = client.send(bye);
    }
    Ok(())
}

fn exchange(client: &Connection, received: &mut String) -> Result {
    received.push_str(&String::from_utf8(client.input.read(4096)?)?);
    while let Some((line, rest)) = received.split_once('\n') {
        client.send(&respond(line).unwrap_or_else(|error| format!("error: {error}")))?;
        *received = rest.to_owned();
    }
    Ok(())
}

fn respond(line: &str) -> Result<String> {
    match line.split_once(' ') {
        Some(("read", path)) => return Ok(fs::read(path)?.escape_ascii().to_string()),
        Some(("write", path)) => fs::write(path, "changed")?,
        Some(("work", millis)) => {
            let end = Instant::now() + Duration::from_millis(millis.parse()?);
            while Instant::now() < end {}
        }
        _ => {}
    }
    Ok(line.to_owned())
}
