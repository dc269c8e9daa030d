//! States and error codes of `wasi:sockets` 0.2.

use crate::Outcome;
use wasip2::sockets::instance_network::instance_network;
use wasip2::sockets::ip_name_lookup::resolve_addresses;
use wasip2::sockets::network::IpAddressFamily::{Ipv4, Ipv6};
use wasip2::sockets::network::{IpSocketAddress, Ipv4SocketAddress, Ipv6SocketAddress};
use wasip2::sockets::tcp::ShutdownType;
use wasip2::sockets::tcp_create_socket::create_tcp_socket;
use wasip2::sockets::udp_create_socket::create_udp_socket;

define_at!();

pub fn check() -> Outcome {
    let (net, any) = (&instance_network(), at("127.0.0.1:0"));
    for (family, address) in [
        (Ipv4, "[::1]:1"),
        (Ipv4, "224.0.0.1:1"),
        (Ipv4, "255.255.255.255:1"),
        (Ipv6, "[::ffff:127.0.0.1]:1"),
    ] {
        check!(
            create_tcp_socket(family)?.start_bind(net, at(address)),
            "invalid-argument"
        );
    }
    check!(
        create_tcp_socket(Ipv4)?.start_connect(net, any),
        "invalid-argument"
    );
    check!(resolve_addresses(net, "localhost:80"), "invalid-argument");

    let server = create_tcp_socket(Ipv4)?;
    check!(server.start_listen(), "invalid-state");
    check!(server.finish_bind(), "not-in-progress");
    check!(
        server.start_bind(net, at("192.0.2.1:0")),
        "address-not-bindable"
    );
    server.start_bind(net, any)?;
    check!(server.local_address(), "invalid-state");
    server.finish_bind()?;
    check!(server.start_bind(net, any), "invalid-state");
    let address = server.local_address()?;

    let refused = create_tcp_socket(Ipv4)?;
    refused.start_connect(net, address)?;
    refused.subscribe().block();
    check!(refused.finish_connect(), "connection-refused");
    check!(refused.remote_address(), "invalid-state");
    check!(refused.shutdown(ShutdownType::Both), "invalid-state");

    server.start_listen()?;
    check!(server.is_listening(), "false");
    server.finish_listen()?;
    check!(server.accept(), "would-block");
    check!(server.start_connect(net, address), "invalid-state");
    let client = create_tcp_socket(Ipv4)?;
    client.start_connect(net, address)?;
    check!(client.remote_address(), "invalid-state");
    // The connection proceeds although the client does not poll.
    let timeout = wasip2::clocks::monotonic_clock::subscribe_duration(5_000_000_000);
    check!(
        wasip2::io::poll::poll(&[&server.subscribe(), &timeout]),
        "0"
    );

    let udp = create_udp_socket(Ipv4)?;
    udp.start_bind(net, any)?;
    check!(udp.stream(None), "invalid-state");
    udp.finish_bind()?;
    check!(udp.start_bind(net, any), "invalid-state");
    check!(udp.stream(Some(any)), "invalid-argument");
    check!(udp.remote_address(), "invalid-state");
    Ok(())
}
