//! PostgreSQL connection strings.

use super::describe;
use crate::Error;
use crate::network::Endpoint;
use crate::url::{check_length, unsupported_option};
use tokio_postgres::Config;
use tokio_postgres::config::{Host, LoadBalanceHosts};

pub(crate) struct Address {
    pub(super) config: Config,
    /// Tried in order; never empty.
    pub(crate) servers: Vec<Server>,
}

#[derive(Clone)]
pub(crate) struct Server {
    pub(crate) endpoint: Endpoint,
    /// The name on its certificate. Differs from the endpoint's host if `hostaddr` is set.
    pub(super) name: String,
}

impl Address {
    pub(crate) fn parse(address: &str) -> Result<Self, Error> {
        check_length(address)?;
        let invalid = |message: &str| Error::Address(message.to_owned());
        // The library lacks the verifying modes, but `require` always verifies here.
        let as_require = |_| {
            address
                .replace("sslmode=verify-full", "sslmode=require")
                .replace("sslmode=verify-ca", "sslmode=require")
                .parse()
        };
        let config: Config = address
            .parse()
            .or_else(as_require)
            .map_err(|error| Error::Address(describe(&error)))?;
        // The library's default is the user that runs the node.
        if config.get_user().is_none() {
            return Err(invalid("the user is missing"));
        }
        if config.get_load_balance_hosts() != LoadBalanceHosts::Disable {
            return Err(unsupported_option("load_balance_hosts"));
        }
        let names = config.get_hosts().iter().map(|host| match host {
            Host::Tcp(name) => Ok(name.to_ascii_lowercase()),
            Host::Unix(_) => Err(invalid("Unix sockets are not supported")),
        });
        let names = names.collect::<Result<Vec<_>, _>>()?;
        let ips: Vec<_> = config
            .get_hostaddrs()
            .iter()
            .map(ToString::to_string)
            .collect();
        let hosts = if ips.is_empty() { &names } else { &ips };
        let ports = config.get_ports();
        if hosts.is_empty() {
            return Err(invalid("the host is missing"));
        }
        if ![0, hosts.len()].contains(&names.len()) || ![0, 1, hosts.len()].contains(&ports.len()) {
            return Err(invalid(
                "host, hostaddr and port have different numbers of entries",
            ));
        }
        let servers = hosts.iter().enumerate().map(|(at, host)| Server {
            endpoint: Endpoint {
                host: host.clone(),
                port: *ports.get(at).or(ports.first()).unwrap_or(&5432),
            },
            name: names.get(at).unwrap_or(host).clone(),
        });
        Ok(Self {
            servers: servers.collect(),
            config,
        })
    }
}
