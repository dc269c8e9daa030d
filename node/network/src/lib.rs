//! The user-space pod network.
//!
//! Guests reach the network only through host calls, so addresses, ports, Services and names need
//! no kernel interface and no privilege: they are tables in this process.
//!
//! The main modules, from the highest layer to the lowest. A module uses only lower ones, which
//! `tests/checks` enforces.
//!
//! | Modules | Role |
//! | --- | --- |
//! | `nodeport`, `gateway`, `dns` | Listeners on the node's addresses: [`NodePorts`], the [`Gateway`] for Ingresses and routes, and [`Dns`] |
//! | `podnet` | [`PodNet`], the public interface to everything below |
//! | `routing` | Routes an HTTP request to a pod, through a Service, or outside |
//! | [`sockets`] | Routes TCP and UDP, and resolves names for guests |
//! | [`tunnel`] | Carries requests between two nodes |
//! | `broker` | The address of Brokers, and the identities of Brokers and event deliveries |
//! | `delivery`, `egress` | Pass a request to a pod of this node or to an external host, subject to NetworkPolicies |
//! | `http_port` | The connections to a guest that listens behind an HTTP port of a Service |
//! | `upgrades` | Passes upgrade requests from an HTTP handler to the sockets of its workers |
//! | `activator` | Holds the requests of a Service that is scaled to zero |
//! | [`traffic`] | Counts and traces requests per workload |
//! | `server`, `stream_client`, `outside` | HTTP servers and clients; `message` has the rules for forwarding, and `identify` confirms which Service an address leads to |
//! | `table` | [`ServiceTable`]: Services and endpoints, with one writer and lock-free readers. [`names`] resolves host names in it |
//! | `event` | The timeout and the result of an event delivery |
//! | `handler`, `standby`, `socket_table`, `topology` | Tables of HTTP handlers, warm standbys, sockets and nodes |
//! | `listeners`, `migration` | The sockets and pods that pass from one process of the node to the next |
//! | `host` | Shares of the host's file descriptors and resolver |
//! | [`netpolicy`], [`policy`] | Evaluate NetworkPolicies, and the rules for external addresses |
//!
//! This crate does not depend on wasmtime, the cluster's TLS certificates or the API client. The
//! agent connects those through its traits.

mod activator;
mod body;
mod broker;
mod caller;
mod cidr;
mod compat;
mod delivery;
mod dns;
mod egress;
mod error;
mod event;
mod extensions;
mod framing;
mod gateway;
mod handler;
mod host;
mod hostname;
mod http_port;
mod identify;
mod ipam;
mod listeners;
mod message;
mod migration;
mod name_server;
pub mod netpolicy;
mod nodeport;
mod outside;
mod podnet;
pub mod policy;
mod protocol;
mod relay;
mod remote;
mod routing;
mod server;
mod socket_table;
pub mod sockets;
mod standby;
mod stream_client;
mod table;
mod topology;
pub mod traffic;
pub mod tunnel;
mod upgrades;
mod workload;

#[doc(hidden)]
pub mod internal {
    pub use crate::delivery::Listener;
    pub use crate::event::{
        DELIVERY_WAIT_MAX, EVENT_OPTIONS, EVENT_WAIT_MAX, EventDelivery, EventOutcome, EventRole,
    };
    pub use crate::extensions::WithoutGuest;
    pub use crate::gateway::{
        AccessLog, ExactPaths, PasswordSlot, RouteKey, Sockets, update_routes,
    };
    pub use crate::podnet::{add_upgrade_port, listener_of};
    pub use crate::table::{CallClass, FIRST_CALLS, FirstCalls};
    pub use crate::upgrades::{UpgradePorts, strip_client_headers};
}

#[doc(hidden)]
pub use activator::CPU_BOUND;
pub use body::{Body, BoxError, empty, full, plain};
pub use broker::{BrokerIngress, EventSender};
pub use caller::{Caller, SendOptions};
pub use cidr::{Cidr, CidrError};
pub use compat::*;
pub use dns::Dns;
pub use error::SendError;
pub use extensions::{Held, sent_by, source_address};
#[doc(hidden)]
pub use gateway::CertificateSlot;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub use gateway::fuzz::{gateway_paths, proxy_header};
pub use gateway::{
    Backend as IngressBackend, BadCertificate, Certificates, FORCE_TLS, Gateway, GatewayConfig,
    IngressDef, ListenPort, Route, Routes,
};
pub use handler::{HttpHandler, PortInUse, Undelivered};
pub use ipam::{IpPool, PoolExhausted};
pub use listeners::{Listeners, SocketKey, SocketStore};
pub use message::restore_scheme;
pub use migration::Migration;
pub use nodeport::{NodePortEvent, NodePorts, NodePortsConfig};
pub use outside::{EgressClient, OutsideConfig, PodRoots, PodTls, TlsSetupError};
pub use podnet::PodNet;
pub use protocol::BackendProtocol;
pub use remote::RemoteTransport;
pub use socket_table::Drain;
pub use standby::{SetKey, WarmStandby, WarmStandbys};
pub use table::{
    ActivitySampler, Backend, Demand, Endpoint, EndpointSet, Hints, HostPort, LastEndpoint, Load,
    Location, PortDef, PortRef, Scope, Service, ServiceDef, ServiceTable, SliceDef, Tried, names,
};
pub use topology::PodNetConfig;
