//! Relays connections to another address. WASI has no threads, so it polls.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

const IDLE_PAUSE: Duration = Duration::from_millis(5);

pub fn serve(listener: &TcpListener, to: &str) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    let mut pairs = Vec::new();
    loop {
        match listener.accept() {
            Ok((client, _)) => pairs.push((client, TcpStream::connect(to)?)),
            Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::sleep(IDLE_PAUSE),
            Err(error) => return Err(error),
        }
        pairs.retain(|(client, server)| copy(client, server).and(copy(server, client)).is_ok());
    }
}

/// Copies what has arrived. The end of the stream is an error.
fn copy(mut from: &TcpStream, mut to: &TcpStream) -> io::Result<()> {
    let mut buffer = [0; 16 << 10];
    from.set_nonblocking(true)?;
    to.set_nonblocking(false)?;
    loop {
        match from.read(&mut buffer) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(length) => to.write_all(&buffer[..length])?,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            Err(error) => return Err(error),
        }
    }
}
