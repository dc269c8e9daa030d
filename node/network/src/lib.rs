//! The user-space pod network.
//!
//! Guests reach the network only through host calls, so addresses, ports, Services and names need
//! no kernel interface and no privilege: they are tables in this process.
//!
//! - [`ServiceTable`] is the level-driven view of Services and EndpointSlices. One writer applies
//!   events, each at a cost that depends only on its Service; readers take no lock.
//! - [`names`] resolves a host name in a pod's namespace.
//! - [`PodNet`] owns the pods of this node (address, ports, handlers) and routes a request: into a
//!   pod of this node by a function call, to another node through [`RemoteTransport`], through a
//!   Service to a ready endpoint, or outside under [`policy`].
//! - [`netpolicy`] evaluates NetworkPolicies; `enforcement` enforces them on requests.
//! - `activator` counts the requests of Services that scale with them; `waiting` holds those
//!   requests until there is a pod.
//! - `standby` has the warm standbys, which serve requests while a pod starts.
//! - [`Dns`] resolves cluster names for programs outside pods.
//! - [`NodePorts`] serves the node ports of Services on the node's own address.
//! - [`Gateway`] serves Ingresses, on the node's own address too.
//! - `wire` is HTTP on connections from outside, for node ports and for forwarded ports of pods.
//! - `message` has the rules for forwarding a message, and `protocol` selects the HTTP version to a
//!   backend.
//! - [`sockets`] provides TCP, UDP and name lookup to guests that use sockets.
//! - [`traffic`] counts and traces requests per workload.
//! - [`tunnel`] is the wire form of a request that travels between two nodes.
//!
//! This crate does not depend on wasmtime, the cluster's TLS certificates or the API client. The
//! agent connects those through its traits.

mod accept;
mod activator;
mod body;
mod cidr;
mod compat;
mod dns;
mod enforcement;
mod error;
mod gateway;
mod handler;
mod ipam;
mod lend;
mod message;
pub mod names;
pub mod netpolicy;
mod nodeport;
mod outside;
mod podnet;
pub mod policy;
mod protocol;
mod route;
pub mod sockets;
mod standby;
mod table;
pub mod traffic;
mod traffic_split;
pub mod tunnel;
mod waiting;
mod wire;

pub use activator::{Demand, Load};
pub use body::{Body, BoxError, empty, full, plain};
pub use cidr::{Cidr, CidrError};
pub use compat::*;
pub use dns::Dns;
pub use enforcement::{sent_by, source_address};
pub use error::SendError;
pub use gateway::{
    Backend as IngressBackend, BadCertificate, Certificates, FORCE_TLS, Gateway, GatewayConfig,
    IngressDef, ListenPort, PortRef, Route, Routes,
};
pub use handler::{HttpHandler, RemoteTransport, Undelivered};
pub use ipam::{IpPool, PoolExhausted};
pub use message::restore_scheme;
pub use nodeport::{NodePortEvent, NodePorts, NodePortsConfig};
pub use outside::{EgressClient, OutsideConfig, PodRoots, PodTls, TlsSetupError};
pub use podnet::{PodNet, PodNetConfig, PortInUse};
pub use protocol::BackendProtocol;
pub use route::{Caller, SendOptions};
pub use standby::{SetKey, WarmStandby, WarmStandbys};
pub use table::{
    Backend, Endpoint, EndpointSet, Hints, HostPort, LastEndpoint, Place, PortDef, Scope, Service,
    ServiceDef, ServiceTable, SliceDef, Tried,
};
