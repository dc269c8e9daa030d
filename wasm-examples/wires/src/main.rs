//! What connections and datagrams can do, one thing at a time:
//!
//! - `wires count PORT`: answers each connection, when it has said all, with how many bytes that were;
//! - `wires deaf PORT`: accepts connections and reads nothing;
//! - `wires udp PORT`: sends datagrams back in capitals;
//! - `wires switch PORT`: agrees to every request for another protocol, and sends back in capitals what it is told then;
//! - `wires web HOST`: responds to HTTP requests on `$PORT` with `$STATUS` and `$NAME`;
//! - `wires relay PORT HOST:PORT`: relays each connection to another address;
//! - `wires get HOST:PORT`: prints the response to an HTTP request;
//! - `wires tell HOST:PORT BYTES`: sends so many bytes, says that this was all, and prints the answer;
//! - `wires push HOST:PORT`: writes without waiting until nothing more is taken, and prints how much was;
//! - `wires ask HOST:PORT TEXT`: sends a datagram until an answer comes, and prints it;
//! - `wires crowd HOST:PORT N`: opens so many connections to a pantry, asks on each, and closes them;
//! - `wires greedy`: takes ports until it is refused, and connects to itself as often as it may;
//! - `wires name NAME`: prints the addresses of a name.

mod relay;
mod web;

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream, ToSocketAddrs, UdpSocket};
use std::time::Duration;

const USAGE: &str = "usage: wires count|deaf|udp|switch PORT, wires web HOST, wires relay PORT HOST:PORT, wires get|tell|push|ask|crowd HOST:PORT [..], wires greedy, wires name NAME";

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let result = match words.as_slice() {
        ["count", port] => count(port),
        ["deaf", port] => deaf(port),
        ["udp", port] => echo(port),
        ["switch", port] => switch(port),
        ["web", host] => web::serve(host),
        ["relay", port, to] => listen(port).and_then(|listener| relay::serve(&listener, to)),
        ["get", to] => web::get(to),
        ["tell", to, bytes] => tell(to, bytes),
        ["push", to] => push(to),
        ["ask", to, text] => ask(to, text),
        ["crowd", to, many] => crowd(to, many),
        ["greedy"] => greedy(),
        ["name", name] => addresses(name),
        _ => Err(io::Error::other(USAGE)),
    };
    if let Err(error) = result {
        eprintln!("wires: {error}");
        std::process::exit(1);
    }
}

fn number(text: &str) -> io::Result<usize> {
    text.parse()
        .map_err(|_| io::Error::other(format!("{text:?} is no number; {USAGE}")))
}

fn listen(port: &str) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(format!("0.0.0.0:{port}"))?;
    println!("listening on {}", listener.local_addr()?);
    Ok(listener)
}

fn count(port: &str) -> io::Result<()> {
    for stream in listen(port)?.incoming() {
        let mut stream = stream?;
        let bytes = io::copy(&mut stream, &mut io::sink())?;
        // The client may have closed the connection without waiting for this.
        let _ = write!(stream, "{bytes}");
    }
    Ok(())
}

fn deaf(port: &str) -> io::Result<()> {
    let streams: Vec<_> = listen(port)?.incoming().collect();
    println!("{} connections", streams.len());
    Ok(())
}

fn echo(port: &str) -> io::Result<()> {
    let socket = UdpSocket::bind(format!("0.0.0.0:{port}"))?;
    println!("listening on {}", socket.local_addr()?);
    let mut buffer = vec![0; 64 << 10];
    loop {
        let (length, from) = socket.recv_from(&mut buffer)?;
        buffer[..length].make_ascii_uppercase();
        socket.send_to(&buffer[..length], from)?;
    }
}

fn switch(port: &str) -> io::Result<()> {
    for stream in listen(port)?.incoming() {
        let mut stream = stream?;
        // A client that goes in the middle is no reason to stop.
        if let Err(error) = shout(&mut stream) {
            eprintln!("wires: {error}");
        }
    }
    Ok(())
}

fn shout(stream: &mut TcpStream) -> io::Result<()> {
    let (mut head, mut byte) = (Vec::new(), [0]);
    while !head.ends_with(b"\r\n\r\n") {
        stream.read_exact(&mut byte)?;
        head.push(byte[0]);
    }
    let head = String::from_utf8_lossy(&head).into_owned();
    println!("{}", head.lines().next().unwrap_or_default());
    let mut lines = head.lines().filter_map(|line| line.split_once(": "));
    let wanted = lines.find(|(name, _)| name.eq_ignore_ascii_case("upgrade"));
    let Some((_, protocol)) = wanted else {
        return stream.write_all(b"HTTP/1.1 426 Upgrade Required\r\nContent-Length: 0\r\n\r\n");
    };
    write!(
        stream,
        "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: {protocol}\r\n\r\n"
    )?;
    let mut buffer = [0; 1024];
    loop {
        let length = stream.read(&mut buffer)?;
        if length == 0 {
            return Ok(());
        }
        buffer[..length].make_ascii_uppercase();
        stream.write_all(&buffer[..length])?;
    }
}

fn tell(to: &str, bytes: &str) -> io::Result<()> {
    let mut left = number(bytes)?;
    let mut stream = TcpStream::connect(to)?;
    let piece = vec![7; 60_000];
    while left > 0 {
        left -= stream.write(&piece[..left.min(piece.len())])?;
    }
    stream.shutdown(std::net::Shutdown::Write)?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    println!("{answer}");
    Ok(())
}

fn push(to: &str) -> io::Result<()> {
    let mut stream = TcpStream::connect(to)?;
    stream.set_nonblocking(true)?;
    let piece = vec![7; 10_000];
    let (mut taken, mut full) = (0, 0);
    // Require the buffer to stay full for a while, not just until the host next forwards data.
    while full < 20 {
        match stream.write(&piece) {
            Ok(length) => {
                taken += length;
                full = 0;
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                full += 1;
                std::thread::sleep(Duration::from_millis(10));
            }
            Err(error) => return Err(error),
        }
    }
    println!("{taken}");
    Ok(())
}

fn ask(to: &str, text: &str) -> io::Result<()> {
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    socket.connect(to)?;
    socket.set_nonblocking(true)?;
    let mut buffer = vec![0; 64 << 10];
    // A datagram may be lost, as everywhere.
    for round in 0..1000 {
        if round % 50 == 0 {
            socket.send(text.as_bytes())?;
        }
        match socket.recv(&mut buffer) {
            Ok(length) => {
                println!("{}", String::from_utf8_lossy(&buffer[..length]));
                return Ok(());
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                std::thread::sleep(Duration::from_millis(10));
            }
            Err(error) => return Err(error),
        }
    }
    Err(io::Error::other("no answer"))
}

fn crowd(to: &str, many: &str) -> io::Result<()> {
    let to: Vec<_> = to.to_socket_addrs()?.collect();
    let mut streams = Vec::new();
    for _ in 0..number(many)? {
        streams.push(TcpStream::connect(&*to)?);
    }
    for stream in &mut streams {
        stream.write_all(b"INCR crowd\r\n")?;
    }
    let mut answer = [0; 64];
    let mut answered = 0;
    for stream in &mut streams {
        let length = stream.read(&mut answer)?;
        answered += usize::from(answer[..length].starts_with(b":"));
    }
    println!("{answered} answered");
    Ok(())
}

fn greedy() -> io::Result<()> {
    let mut kept = Vec::new();
    let why = loop {
        match UdpSocket::bind("0.0.0.0:0") {
            Ok(socket) => kept.push(socket),
            Err(error) => break error,
        }
    };
    println!("refused after {} sockets: {why}", kept.len());
    drop(kept);
    // These connections are never accepted or read.
    let listener = TcpListener::bind("0.0.0.0:0")?;
    let to = ("127.0.0.1", listener.local_addr()?.port());
    let mut kept = Vec::new();
    for _ in 0..100 {
        kept.push(TcpStream::connect(to)?);
    }
    for stream in &mut kept {
        stream.set_nonblocking(true)?;
        while stream.write(&[7; 10_000]).is_ok() {}
    }
    println!("{} connections full of what nobody reads", kept.len());
    Ok(())
}

fn addresses(name: &str) -> io::Result<()> {
    for address in (name, 0).to_socket_addrs()? {
        println!("{}", address.ip());
    }
    Ok(())
}
