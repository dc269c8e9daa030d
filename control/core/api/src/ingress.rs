//! Decides which Ingresses the built-in gateway serves. Used by nodes, by the API server to
//! authorize Secret reads, and by the controller that writes Ingress addresses.

use k8s_openapi::api::networking::v1::{Ingress, IngressClass};

/// The built-in default IngressClass.
pub const CLASS: &str = "euston";
/// What an IngressClass has to name in `spec.controller` for its Ingresses to be served by the nodes.
pub const CONTROLLER: &str = "euston.dev/gateway";
/// The annotation that named the class before `spec.ingressClassName` did.
pub const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";
/// Annotation on a Node: the ports of its gateway, as in `http=80,https=443`.
pub const GATEWAY_PORTS: &str = "euston.dev/gateway";
/// Annotation on an Ingress: `true` asks for its certificates to be obtained through ACME.
pub const TLS_ACME: &str = "kubernetes.io/tls-acme";
/// Header of `OPTIONS *` at a node port or gateway: the UID of the Service that the client expects there. In the node's
/// response it is [`SERVICE_MATCH`], [`SERVICE_OTHER`] or `none`.
pub const SERVICE_HEADER: &str = "euston-service";
/// Requests reach that Service.
pub const SERVICE_MATCH: &str = "match";
/// Requests reach another Service.
pub const SERVICE_OTHER: &str = "other";
/// The API group of [`ACME_CHALLENGE_KIND`].
pub const ACME_CHALLENGE_GROUP: &str = "euston.dev";
/// The kind of a `resource` backend whose name is the response to an HTTP-01 challenge. No such object exists.
pub const ACME_CHALLENGE_KIND: &str = "AcmeChallenge";

/// An Ingress's class, if it names one. The field takes precedence over the annotation.
pub fn class_of(ingress: &Ingress) -> Option<&str> {
    let spec = ingress.spec.as_ref();
    let field = spec.and_then(|spec| spec.ingress_class_name.as_deref());
    let annotations = ingress.metadata.annotations.as_ref();
    let annotation = || annotations?.get(CLASS_ANNOTATION).map(String::as_str);
    field.or_else(annotation)
}

/// Whether the nodes' gateway serves the Ingresses of a class.
pub fn is_ours(class: &IngressClass) -> bool {
    let spec = class.spec.as_ref();
    spec.and_then(|spec| spec.controller.as_deref()) == Some(CONTROLLER)
}

/// The Secrets that an Ingress takes its certificates from.
pub fn secrets_of(ingress: &Ingress) -> impl Iterator<Item = &str> {
    let spec = ingress.spec.iter();
    let tls = spec.flat_map(|spec| spec.tls.iter().flatten());
    tls.filter_map(|tls| tls.secret_name.as_deref())
        .filter(|name| !name.is_empty())
}

/// Writes [`GATEWAY_PORTS`].
pub fn write_ports(http: Option<u16>, https: Option<u16>) -> String {
    let ports = [("http", http), ("https", https)];
    let ports = ports
        .iter()
        .filter_map(|(name, port)| Some(format!("{name}={}", (*port)?)));
    ports.collect::<Vec<_>>().join(",")
}

/// Parses that annotation into the HTTP and HTTPS ports.
pub fn read_ports(text: &str) -> (Option<u16>, Option<u16>) {
    let port = |wanted: &str| {
        let mut pairs = text.split(',').filter_map(|pair| pair.split_once('='));
        let (_, port) = pairs.find(|(name, _)| *name == wanted)?;
        port.parse().ok()
    };
    (port("http"), port("https"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_written_and_read() {
        for (http, https, text) in [
            (Some(80), Some(443), "http=80,https=443"),
            (None, Some(8443), "https=8443"),
            (None, None, ""),
        ] {
            assert_eq!(write_ports(http, https), text);
            assert_eq!(read_ports(text), (http, https));
        }
        assert_eq!(read_ports("http=x,https"), (None, None));
    }

    #[test]
    fn the_field_counts_before_the_annotation() {
        for (field, annotation, expect) in [
            (None, None, None),
            (Some("a"), None, Some("a")),
            (None, Some("b"), Some("b")),
            (Some("a"), Some("b"), Some("a")),
        ] {
            let mut ingress = Ingress::default();
            ingress.spec.get_or_insert_default().ingress_class_name = field.map(str::to_owned);
            ingress.metadata.annotations =
                annotation.map(|class| [(CLASS_ANNOTATION.to_owned(), class.to_owned())].into());
            assert_eq!(class_of(&ingress), expect);
        }
    }
}
