//! A resident server that takes upgrade requests on the loopback port 8100 plus its worker's index.
//!
//! It switches to any protocol but `refused`, sends the request's head and `worker: INDEX`, and then echoes. After the stop signal it
//! sends `going away`. Other requests get their headers back.

use euston::process::{server, signals};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

wit_bindgen::generate!({
    path: ["../../node/sandbox/wit/poll.wit", "../../node/sandbox/wit/process.wit"],
    inline: "package examples:upgrader; world upgrader { import euston:process/signals@0.1.0; import euston:process/server@0.1.0; }",
    world: "examples:upgrader/upgrader",
    with: { "wasi:io/poll@0.2.12": wasip2::io::poll },
    generate_all,
});

fn main() -> io::Result<()> {
    let stopping = signals::stopping();
    let index = std::env::var("EUSTON_WORKER_INDEX").map_or(Ok(0), |text| text.parse());
    let index: u16 = index.map_err(io::Error::other)?;
    let listener = TcpListener::bind(("127.0.0.1", 8100 + index))?;
    listener.set_nonblocking(true)?;
    server::upgrades(8100 + index);
    server::listen();
    let mut open = Vec::new();
    while !stopping.ready() {
        while let Some(request) = server::accept() {
            server::respond(request.id, 200, "", request.headers.as_bytes(), true);
            server::finish(request.id);
        }
        while let Ok((stream, _)) = listener.accept() {
            open.extend(handshake(stream, index).ok());
        }
        open.retain_mut(echo);
        std::thread::sleep(Duration::from_millis(10));
    }
    for mut stream in open {
        let _ = stream.write_all(b"going away\r\n\r\n");
    }
    Ok(())
}

fn handshake(mut stream: TcpStream, index: u16) -> io::Result<TcpStream> {
    stream.set_nonblocking(false)?;
    let (mut head, mut byte) = (String::new(), [0]);
    while !head.ends_with("\r\n\r\n") {
        stream.read_exact(&mut byte)?;
        head.push(byte[0].into());
    }
    let protocol = head.lines().find_map(|line| line.strip_prefix("upgrade: "));
    let Some(protocol) = protocol.filter(|name| *name != "refused") else {
        stream
            .write_all(b"HTTP/1.1 426 Upgrade Required\r\ncontent-length: 6\r\n\r\nno\r\n\r\n")?;
        return Err(ErrorKind::Unsupported.into());
    };
    write!(
        stream,
        "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: {protocol}\r\n\r\nworker: {index}\r\n{head}"
    )?;
    stream.set_nonblocking(true)?;
    Ok(stream)
}

/// Returns whether the connection is still open.
fn echo(stream: &mut TcpStream) -> bool {
    let mut buffer = [0; 1024];
    match stream.read(&mut buffer) {
        Ok(length) => length > 0 && stream.write_all(&buffer[..length]).is_ok(),
        Err(error) => error.kind() == ErrorKind::WouldBlock,
    }
}
