//! Where `wasi:sockets` of the 2023 candidates differs from the release.

use super::SocketsView;
use super::p2::trap;
use super::udp::UdpSocket;
use crate::host::wasi_2023::{NOVEMBER, OCTOBER, Store, failing, instance};
use crate::state::Guest;
use wasmtime::component::{
    ComponentNamedList, ComponentType, Lift, Linker, LinkerInstance, Lower, Resource,
};
use wasmtime_wasi::p2::SocketResult;
use wasmtime_wasi::p2::bindings::sockets::ip_name_lookup::Host as _;
use wasmtime_wasi::p2::bindings::sockets::network::{
    ErrorCode, IpAddressFamily, IpSocketAddress, Network,
};
use wasmtime_wasi::p2::bindings::sockets::tcp::HostTcpSocket;
use wasmtime_wasi::p2::bindings::sockets::udp;

type Udp = Resource<udp::UdpSocket>;

#[derive(ComponentType, Lift, Lower)]
#[component(record)]
struct Datagram {
    data: Vec<u8>,
    #[component(name = "remote-address")]
    remote_address: IpSocketAddress,
}

#[inline]
pub(crate) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    for (version, protocol) in [
        (OCTOBER, "tcp"),
        (OCTOBER, "udp"),
        (NOVEMBER, "tcp"),
        (NOVEMBER, "udp"),
    ] {
        let mut instance = instance(linker, &format!("sockets/{protocol}"), version)?;
        let removed = ["ipv6-only", "set-ipv6-only", "no-delay", "set-no-delay"];
        failing(
            &mut instance,
            &format!("{protocol}-socket"),
            &removed,
            "not-supported",
        )?;
    }

    let lookup = &mut instance(linker, "sockets/ip-name-lookup", OCTOBER)?;
    type Query = (Resource<Network>, String, Option<IpAddressFamily>, bool);
    define(
        lookup,
        "resolve-addresses",
        |view, (network, name, family, _): Query| match family {
            None => view.resolve_addresses(network, name),
            Some(_) => Err(ErrorCode::NotSupported.into()),
        },
    )?;

    let tcp = &mut instance(linker, "sockets/tcp", OCTOBER)?;
    define(tcp, "[method]tcp-socket.keep-alive", |view, (socket,)| {
        view.keep_alive_enabled(socket)
    })?;
    define(
        tcp,
        "[method]tcp-socket.set-keep-alive",
        |view, (socket, on)| view.set_keep_alive_enabled(socket, on),
    )?;
    define(
        tcp,
        "[method]tcp-socket.unicast-hop-limit",
        |view, (socket,)| view.hop_limit(socket),
    )?;
    define(
        tcp,
        "[method]tcp-socket.set-unicast-hop-limit",
        |view, (socket, hops)| view.set_hop_limit(socket, hops),
    )?;

    let udp = &mut instance(linker, "sockets/udp", OCTOBER)?;
    define(udp, "[method]udp-socket.start-connect", connect)?;
    define(
        udp,
        "[method]udp-socket.finish-connect",
        |view, (socket,): (Udp,)| {
            let peer = socket_of(view, &socket)?.peer();
            Ok(peer.map(drop).map_err(|_| ErrorCode::NotInProgress)?)
        },
    )?;
    define(udp, "[method]udp-socket.send", send)?;
    define(udp, "[method]udp-socket.receive", receive)
}

fn define<P: ComponentNamedList + Lift + 'static, R: Lower + 'static>(
    instance: &mut LinkerInstance<'_, Guest>,
    name: &str,
    function: fn(&mut SocketsView<'_>, P) -> SocketResult<R>,
) -> wasmtime::Result<()> {
    instance.func_wrap(name, move |mut store: Store<'_>, arguments: P| {
        Ok((
            match function(&mut store.data_mut().socket_view(), arguments) {
                Ok(value) => Ok(value),
                Err(error) => Err(error.downcast()?),
            },
        ))
    })
}

fn socket_of<'a>(view: &'a mut SocketsView<'_>, socket: &Udp) -> SocketResult<&'a mut UdpSocket> {
    view.get(socket).map_err(trap)
}

fn connect(
    view: &mut SocketsView<'_>,
    (socket, _, peer): (Udp, Resource<Network>, IpSocketAddress),
) -> SocketResult<()> {
    let net = view.sockets.net.clone();
    let socket = socket_of(view, &socket)?;
    socket.ensure_bound(&*net)?;
    Ok(socket.connect(Some(peer.into()))?)
}

/// Sends the first datagram. The interface lets the host take fewer than it is given.
fn send(
    view: &mut SocketsView<'_>,
    (socket, datagrams): (Udp, Vec<Datagram>),
) -> SocketResult<u64> {
    let talk = socket_of(view, &socket)?.talk()?;
    let Some(datagram) = datagrams.into_iter().next() else {
        return Ok(0);
    };
    talk.send(Some(datagram.remote_address.into()), datagram.data.into())?;
    Ok(1)
}

/// Returns at most one datagram.
fn receive(view: &mut SocketsView<'_>, (socket, most): (Udp, u64)) -> SocketResult<Vec<Datagram>> {
    let talk = socket_of(view, &socket)?.talk()?;
    talk.check_error()?;
    let next = (most > 0).then(|| talk.receive()).flatten();
    Ok(Vec::from_iter(next.map(|(from, data)| Datagram {
        data: data.into(),
        remote_address: from.into(),
    })))
}
