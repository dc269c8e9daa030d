//! The flags for the ports on which nodes serve Ingresses and DNS.

use std::net::{IpAddr, SocketAddr};

use anyhow::bail;
use clap::Args;
use euston_agent::{AgentConfig, ListenPort};
use euston_supervisor::protocol::Port;

/// The ports of a node that are for the world outside.
#[derive(Args, Debug, Clone)]
pub(crate) struct GatewayArgs {
    /// HTTP port for Ingresses on each node's address, or `off` [default: 80 if permitted, else the first free port
    /// from 8080]
    #[arg(long, value_name = "PORT", value_parser = wish)]
    pub(crate) ingress_http: Option<ListenPort>,
    /// HTTPS port for Ingresses, or `off` [default: 443 if permitted, else the first free port from 8443]
    #[arg(long, value_name = "PORT", value_parser = wish)]
    pub(crate) ingress_https: Option<ListenPort>,
    /// Additional local address, such as an IPv6 one, for node ports, Ingresses and DNS; may be repeated
    #[arg(long, value_name = "IP")]
    pub(crate) also_at: Vec<IpAddr>,
    /// Port on each node's address that serves the cluster's DNS names to clients outside the cluster [default: off]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) dns_port: Option<u16>,
}

impl GatewayArgs {
    /// The ports that the flags require of a node at `address`.
    pub(crate) fn ports(&self, address: IpAddr) -> anyhow::Result<Vec<Port>> {
        let fixed = |port| match port {
            Some(ListenPort::Fixed(port)) => Some(port),
            _ => None,
        };
        let wanted = [
            ("also-at", self.also_at.first().map(|_| 0), false),
            ("ingress-http", fixed(self.ingress_http), false),
            ("ingress-https", fixed(self.ingress_https), false),
            ("dns-port", self.dns_port, false),
            ("dns-port", self.dns_port, true),
        ];
        let mut ports: Vec<Port> = Vec::new();
        for (flag, port, is_udp) in wanted {
            let Some(port) = port else { continue };
            let conflicts = |other: &&Port| other.address.port() == port && other.flag != flag;
            if let Some(other) = ports.iter().find(conflicts) {
                bail!("--{} and --{flag} are both {port}", other.flag);
            }
            ports.extend([&address].into_iter().chain(&self.also_at).map(|ip| Port {
                flag: flag.to_owned(),
                address: SocketAddr::new(*ip, port),
                is_udp,
            }));
        }
        Ok(ports)
    }

    /// Applies the flags to a node's configuration.
    pub(crate) fn settle(&self, config: &mut AgentConfig) {
        config.ingress_http = self.ingress_http.unwrap_or_default();
        config.ingress_https = self.ingress_https.unwrap_or_default();
        config.dns_port = self.dns_port;
        config.more_addresses.clone_from(&self.also_at);
    }
}

fn wish(text: &str) -> Result<ListenPort, String> {
    if text == "off" {
        return Ok(ListenPort::Off);
    }
    match text.parse() {
        Ok(port) if port > 0 => Ok(ListenPort::Fixed(port)),
        _ => Err("a port from 1 to 65535 is expected, or off".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_numbers_or_off() {
        for (text, expect) in [
            ("80", Some(ListenPort::Fixed(80))),
            ("off", Some(ListenPort::Off)),
            ("0", None),
            ("70000", None),
            ("auto", None),
        ] {
            assert_eq!(wish(text).ok(), expect, "{text}");
        }
    }
}
