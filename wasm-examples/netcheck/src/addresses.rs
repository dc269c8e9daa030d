//! The addresses that `std::net` reports on Linux with `IPV6_V6ONLY`.

use crate::Outcome;
use std::net::{TcpListener, TcpStream, UdpSocket};

pub fn check(pod: &str) -> Outcome {
    for (bound, to, source) in [
        ("0.0.0.0", "127.0.0.1", "127.0.0.1"),
        ("0.0.0.0", "127.0.0.2", "127.0.0.1"),
        ("127.0.0.3", "127.0.0.1", "127.0.0.3"),
        ("0.0.0.0", pod, pod),
        ("::", "::1", "::1"),
    ] {
        let (own, peer) = (UdpSocket::bind((bound, 0))?, UdpSocket::bind((to, 0))?);
        own.connect(peer.local_addr()?)?;
        check!(own.local_addr()?.ip(), source);
        own.send(b"x")?;
        check!(peer.recv_from(&mut [0])?.1, &own.local_addr()?.to_string());
        drop(peer);
        own.send(b"x")?;
        check!(own.send(b"x"), "ConnectionRefused");
    }
    let _v6 = TcpListener::bind("[::1]:7001")?;
    check!(TcpStream::connect("127.0.0.1:7001"), "ConnectionRefused");
    check!(
        TcpStream::connect("localhost:7001")?.peer_addr(),
        "[::1]:7001"
    );
    let v4 = TcpListener::bind("0.0.0.0:7000")?;
    check!(TcpListener::bind("127.0.0.1:7000"), "AddrInUse");
    check!(TcpStream::connect("[::1]:7000"), "ConnectionRefused");
    let v6 = TcpListener::bind("[::]:7000")?;
    for (listener, to, source) in [
        (&v4, "127.0.0.2", "127.0.0.1"),
        (&v4, pod, pod),
        (&v6, "::1", "::1"),
    ] {
        let client = TcpStream::connect((to, 7000))?;
        let (server, from) = listener.accept()?;
        check!(from.ip(), source);
        check!(client.local_addr()?, &from.to_string());
        check!(server.local_addr()?.ip(), to);
    }
    Ok(())
}
