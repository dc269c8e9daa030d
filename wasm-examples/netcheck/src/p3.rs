//! States and error codes of `wasi:sockets` 0.3.

use crate::Outcome;
use wasip3::sockets::ip_name_lookup::resolve_addresses;
use wasip3::sockets::types::IpAddressFamily::Ipv4;
use wasip3::sockets::types::{
    IpSocketAddress, Ipv4SocketAddress, Ipv6SocketAddress, TcpSocket, UdpSocket,
};

define_at!();

pub async fn check() -> Outcome {
    let address = at("127.0.0.1:7003");
    check!(resolve_addresses("a b".into()).await, "InvalidArgument");
    check!(resolve_addresses("::ffff:127.0.0.1".into()).await, "Ipv4");

    let refused = TcpSocket::create(Ipv4)?;
    check!(refused.connect(address).await, "ConnectionRefused");
    check!(refused.receive().1.await, "InvalidState");

    let (server, client) = (TcpSocket::create(Ipv4)?, TcpSocket::create(Ipv4)?);
    server.bind(address)?;
    check!(server.bind(address), "InvalidState");
    let mut connections = server.listen()?;
    check!(server.listen().map(drop), "InvalidState");
    client.connect(address).await?;
    check!(client.connect(address).await, "InvalidState");
    drop(connections.next().await);
    let (mut writer, reader) = wasip3::wit_stream::new();
    let sent = client.send(reader);
    writer.write_all(vec![0; 1 << 20]).await;
    drop(writer);
    check!(sent.await, "ConnectionBroken");

    let udp = UdpSocket::create(Ipv4)?;
    check!(udp.receive().await, "InvalidState");
    check!(udp.disconnect(), "InvalidState");
    check!(udp.send(vec![], None).await, "InvalidArgument");
    udp.connect(address)?;
    check!(udp.get_local_address(), "(127, 0, 0, 1)");
    check!(
        udp.send(vec![], Some(at("127.0.0.1:1"))).await,
        "InvalidArgument"
    );
    check!(udp.send(vec![0; 65_535], None).await, "DatagramTooLarge");
    udp.send(vec![], None).await?;
    check!(udp.receive().await, "ConnectionRefused");
    udp.disconnect()?;
    check!(udp.get_local_address(), "(0, 0, 0, 0)");
    Ok(())
}
