//! Checks the annotation that makes nodes read HTTP on a Service's ports.

use super::{EXTERNAL_NAME, is_headless, type_of};
use k8s_openapi::api::core::v1::{Service, ServicePort};

const HTTP_PORTS: &str = "euston.dev/http-ports";

/// Names the first part of it that has no effect.
pub(super) fn warning(service: &Service) -> Option<String> {
    let list = service.metadata.annotations.as_ref()?.get(HTTP_PORTS)?;
    let spec = service.spec.as_ref()?;
    let problem = if is_headless(spec) || type_of(spec) == EXTERNAL_NAME {
        "does not apply to pods' connections, because the Service has no cluster IP".to_owned()
    } else {
        let names = |entry: &str, port: &ServicePort| {
            port.protocol
                .as_deref()
                .is_none_or(|protocol| protocol == "TCP")
                && (port.name.as_deref() == Some(entry) || entry.parse() == Ok(port.port))
        };
        let mut entries = list.split(',').map(str::trim).filter(|one| !one.is_empty());
        let entry =
            entries.find(|entry| !spec.ports.iter().flatten().any(|port| names(entry, port)))?;
        format!(
            "has {entry:?}, which is neither the `name` nor the `port` of a TCP port in spec.ports"
        )
    };
    Some(format!("metadata.annotations[{HTTP_PORTS}] {problem}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_entry_without_an_effect_causes_a_warning() {
        let ports = json!([{"name": "web", "port": 80, "targetPort": 8080}, {"port": 53, "protocol": "UDP"}]);
        for (list, address, expected) in [
            ("web, 80,", "", None),
            ("80,8080", "", Some("has \"8080\"")),
            ("53", "", Some("has \"53\"")),
            ("web", "None", Some("no cluster IP")),
        ] {
            let service = json!({"metadata": {"annotations": {HTTP_PORTS: list}}, "spec": {"clusterIP": address, "ports": ports}});
            let found = warning(&serde_json::from_value(service).unwrap());
            assert_eq!(found.is_some(), expected.is_some(), "{list}");
            assert!(
                found
                    .unwrap_or_default()
                    .contains(expected.unwrap_or_default()),
                "{list}"
            );
        }
    }
}
