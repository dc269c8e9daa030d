//! A TCP probe that distinguishes a slow node from a dead one.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use tokio::net::TcpStream;

/// For a connection: twice the longest supported round trip. The kernel responds however busy the agent is, and a lost SYN
/// is retransmitted only after a second.
pub(crate) const TIMEOUT: Duration = Duration::from_millis(600);

/// Where a node's agent listens, as the Node says.
pub fn agent_address(node: &Node) -> Option<SocketAddr> {
    let status = node.status.as_ref()?;
    let mut addresses = status.addresses.iter().flatten();
    let address = addresses.find(|address| address.type_ == "InternalIP")?;
    let endpoints = status.daemon_endpoints.as_ref()?;
    let port = endpoints.kubelet_endpoint.as_ref()?.port;
    let ip: IpAddr = address.address.parse().ok()?;
    Some(SocketAddr::new(ip, u16::try_from(port).ok()?))
}

/// The result of a TCP probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeResult {
    /// The connection was accepted: the agent's process is alive, though it may hang.
    Opened,
    /// The machine is up, but nothing listens: the agent's process is gone.
    Refused,
    /// No response: the machine is down or unreachable.
    Unanswered,
}

/// Tries to connect, and sends nothing. It does not verify that the listener is the agent, and need
/// not.
pub async fn probe_agent(agent: SocketAddr) -> ProbeResult {
    tcp_probe(agent, TIMEOUT).await
}

/// The same with a timeout, such as [`HeartbeatService::probe_timeout`](crate::HeartbeatService::probe_timeout).
pub async fn tcp_probe(agent: SocketAddr, timeout: Duration) -> ProbeResult {
    match tokio::time::timeout(timeout, TcpStream::connect(agent)).await {
        Ok(Ok(_)) => ProbeResult::Opened,
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => ProbeResult::Refused,
        _ => ProbeResult::Unanswered,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn the_address_is_the_internal_one_with_the_port_of_the_agent() {
        let check = |status: Value, expect: Option<&str>| {
            let node = serde_json::from_value(json!({ "status": status })).unwrap();
            let address = agent_address(&node).map(|address| address.to_string());
            assert_eq!(address.as_deref(), expect);
        };
        let addresses = json!([{"type": "Hostname", "address": "a"}, {"type": "InternalIP", "address": "10.0.0.7"}]);
        let port = |port: i32| json!({"kubeletEndpoint": {"Port": port}});
        check(
            json!({"addresses": addresses, "daemonEndpoints": port(10250)}),
            Some("10.0.0.7:10250"),
        );
        check(
            json!({"addresses": addresses, "daemonEndpoints": port(-1)}),
            None,
        );
        check(json!({"daemonEndpoints": port(10250)}), None);
        check(json!({ "addresses": addresses }), None);
    }

    #[tokio::test]
    async fn who_listens_is_there_though_it_takes_nobody_in() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        assert_eq!(probe_agent(address).await, ProbeResult::Opened);
        // Nothing listens on this port.
        let nobody = ([127, 0, 0, 1], 1).into();
        assert_eq!(probe_agent(nobody).await, ProbeResult::Refused);
    }
}
