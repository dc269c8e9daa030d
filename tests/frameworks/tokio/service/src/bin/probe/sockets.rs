//! TCP, UDP and name lookups. Both ends run in this process, so a call that blocks never returns.

use std::io::IoSlice;

use service::Outcome;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket, lookup_host};

pub async fn run() -> Outcome {
    let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    listener.set_nonblocking(true)?;
    let listener = TcpListener::from_std(listener)?;
    let address = listener.local_addr()?;
    println!(
        "{:?}",
        TcpListener::bind(address)
            .await
            .err()
            .map(|error| error.kind())
    );
    println!(
        "{:?}",
        TcpStream::connect("127.0.0.1:1")
            .await
            .err()
            .map(|error| error.kind())
    );
    for name in ["localhost", "localhost:http", "a..b:80"] {
        println!(
            "{:?}",
            lookup_host(name).await.err().map(|error| error.to_string())
        );
    }
    println!(
        "{:?}",
        lookup_host("localhost:80").await?.find(|one| one.is_ipv4())
    );
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut input, mut output) = stream.split();
                tokio::io::copy(&mut input, &mut output).await
            });
        }
    });
    let connect = || TcpStream::connect(("localhost", address.port()));
    peek(connect().await?).await?;
    bulk(connect().await?).await?;
    // The second round reuses the descriptors of the first.
    for _ in 0..2 {
        let (mut streams, mut sum) = (Vec::new(), 0);
        for number in 0..200 {
            let mut stream = connect().await?;
            stream.write_u32(number).await?;
            sum += stream.read_u32().await?;
            streams.push(stream);
        }
        for stream in &mut streams {
            stream.write_u32(1).await?;
        }
        for stream in &mut streams {
            sum += stream.read_u32().await?;
        }
        println!("sum {sum}");
    }
    udp().await
}

async fn peek(mut stream: TcpStream) -> Outcome {
    let mut seen = [0; 4];
    let written = stream
        .write_vectored(&[b"abc", b"def"].map(|part| IoSlice::new(part)))
        .await?;
    stream.peek(&mut seen).await?;
    let mut stream = TcpStream::from_std(stream.into_std()?)?;
    let (first, mut rest) = (stream.read_u8().await?, String::new());
    stream.shutdown().await?;
    stream.read_to_string(&mut rest).await?;
    println!("{written} {seen:?} {first} {rest}");
    Ok(())
}

async fn bulk(mut stream: TcpStream) -> Outcome {
    let (sent, mut received) = (Vec::from_iter(0..251).repeat(80_000), Vec::new());
    let (mut input, mut output) = stream.split();
    let write = async {
        let mut parts = Vec::from_iter(sent.chunks(20_000).map(IoSlice::new));
        let mut parts = &mut parts[..];
        while !parts.is_empty() {
            let count = output.write_vectored(&parts[..parts.len().min(8)]).await?;
            IoSlice::advance_slices(&mut parts, count);
        }
        output.shutdown().await
    };
    tokio::try_join!(write, input.read_to_end(&mut received))?;
    println!("{} bytes, equal: {}", received.len(), sent == received);
    Ok(())
}

async fn udp() -> Outcome {
    let (server, client) = (
        UdpSocket::bind("127.0.0.1:0").await?,
        UdpSocket::bind("127.0.0.1:0").await?,
    );
    let (address, mut buffer) = (server.local_addr()?, [0; 8]);
    tokio::spawn(async move {
        while let Ok((length, from)) = server.recv_from(&mut buffer).await {
            server.send_to(&buffer[..length], from).await.unwrap();
        }
    });
    client.send_to(b"one", address).await?;
    let (first, _) = client.recv_from(&mut buffer).await?;
    client.connect(address).await?;
    client.send(b"second").await?;
    println!(
        "datagrams of {first} and {}",
        client.recv(&mut buffer).await?
    );
    Ok(())
}
