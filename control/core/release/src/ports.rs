//! The ports of an application's Service.

use euston_api::release::annotate;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// On a Service: the ports whose requests the nodes read, although the pods listen on sockets.
pub const HTTP_PORTS: &str = "euston.dev/http-ports";
/// The names of such a server's own port, and of port 80 if that is another.
const OWN: &str = "server";
const ALIAS: &str = "http";
const H2C: &str = "kubernetes.io/h2c";

/// How nodes send requests to a server that listens on a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum HttpProtocol {
    /// HTTP/2 for gRPC calls, and HTTP/1.1 for other requests.
    Http,
    /// Always HTTP/2.
    Grpc,
}

impl HttpProtocol {
    /// The one that a release has given this Service.
    pub fn of(service: &Value) -> Option<Self> {
        let first = &service["spec"]["ports"][0];
        let protocol = if first["appProtocol"] == H2C {
            Self::Grpc
        } else {
            Self::Http
        };
        (first["name"] == OWN && lists_own_port(service)).then_some(protocol)
    }
}

fn lists_own_port(service: &Value) -> bool {
    let listed = service["metadata"]["annotations"][HTTP_PORTS].as_str();
    listed.is_some_and(|all| all.split(',').any(|name| name == OWN))
}

/// Whether a port of the Service only offers its first one as port 80.
pub fn is_alias(service: &Value, port: &Value) -> bool {
    port["name"] == ALIAS && HttpProtocol::of(service).is_some()
}

/// Replaces the ports. The first is the pods' own, and has no node port yet.
pub(crate) fn set(service: &mut Value, port: u16, protocol: Option<HttpProtocol>) {
    let mut own = json!({"protocol": "TCP", "port": port, "targetPort": port});
    let Some(protocol) = protocol else {
        service["spec"]["ports"] = json!([own]);
        if lists_own_port(service) {
            annotate(service, HTTP_PORTS, None);
        }
        return;
    };
    own["name"] = json!(OWN);
    if protocol == HttpProtocol::Grpc {
        own["appProtocol"] = json!(H2C);
    }
    let mut alias = own.clone();
    (alias["name"], alias["port"]) = (json!(ALIAS), json!(80));
    // Every port of a published Service gets one.
    if let Some(number) = service.pointer("/spec/ports/1/nodePort") {
        alias["nodePort"] = number.clone();
    }
    let (ports, listed) = match port {
        80 => (json!([own]), OWN.to_owned()),
        _ => (json!([own, alias]), format!("{OWN},{ALIAS}")),
    };
    service["spec"]["ports"] = ports;
    annotate(service, HTTP_PORTS, Some(&listed));
}
