//! The IPAddress object that records a Service's cluster IP (KEP-1880).

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use bytes::Bytes;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::{IPAddress, IPAddressSpec, ParentReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::held_by;

const FAMILY: (&str, &str) = ("ipaddress.kubernetes.io/ip-family", "IPv4");
/// The label of IPAddresses that the allocator created.
const MANAGED_BY: (&str, &str) = ("ipaddress.kubernetes.io/managed-by", "ipallocator.k8s.io");

/// The IPAddress for a Service with this metadata.
fn address(ip: Ipv4Addr, service: &ObjectMeta) -> IPAddress {
    let labels = [FAMILY, MANAGED_BY].map(|(key, value)| (key.to_owned(), value.to_owned()));
    IPAddress {
        metadata: ObjectMeta {
            name: Some(ip.to_string()),
            labels: Some(labels.into()),
            ..ObjectMeta::default()
        },
        spec: IPAddressSpec {
            parent_ref: ParentReference {
                group: None,
                resource: "services".to_owned(),
                namespace: service.namespace.clone(),
                name: service.name.clone().unwrap_or_default(),
            },
        },
    }
}

/// Encodes a new IPAddress, with a new UID and the current time.
pub(super) fn stored(ip: Ipv4Addr, service: &ObjectMeta) -> Bytes {
    let mut object = address(ip, service);
    let now = euston_api::time::whole_seconds(euston_clock::now());
    object.metadata.creation_timestamp = Some(now);
    object.metadata.uid = Some(uuid::Uuid::new_v4().to_string());
    // Serializing strings and string maps cannot fail.
    serde_json::to_vec(&object).unwrap_or_default().into()
}

/// The differences between Services and IPAddresses.
#[derive(Debug, Default, PartialEq)]
pub struct AddressDrift {
    /// Addresses of Services without an object.
    pub missing: Vec<IPAddress>,
    /// Names and UIDs of allocator-created IPAddresses whose Service was deleted or has another
    /// address.
    pub orphaned: Vec<(String, Option<String>)>,
}

/// Compares Services with IPAddresses. The IPAddresses must have been read first.
pub fn address_drift<'a>(
    services: impl Iterator<Item = &'a Service>,
    addresses: impl Iterator<Item = &'a IPAddress>,
) -> AddressDrift {
    let mut held = BTreeMap::new();
    for service in services {
        for ip in held_by(service).ips {
            held.insert(Ipv4Addr::from(ip).to_string(), &service.metadata);
        }
    }
    let mut there = BTreeSet::new();
    let mut drift = AddressDrift::default();
    for address in addresses {
        let meta = &address.metadata;
        let name = meta.name.clone().unwrap_or_default();
        let labels = meta.labels.as_ref();
        let ours = labels.and_then(|l| l.get(MANAGED_BY.0)).map(String::as_str);
        let parent = &address.spec.parent_ref;
        let fits = held.get(&name).is_some_and(|service| {
            service.namespace == parent.namespace && service.name.as_ref() == Some(&parent.name)
        });
        if ours == Some(MANAGED_BY.1) && !fits {
            drift.orphaned.push((name, meta.uid.clone()));
        } else {
            there.insert(name);
        }
    }
    let missing = held.iter().filter(|(name, _)| !there.contains(*name));
    drift.missing = missing
        .filter_map(|(name, service)| Some(address(name.parse().ok()?, service)))
        .collect();
    drift
}

#[cfg(test)]
mod tests {
    use std::slice::from_ref;

    use serde_json::json;

    use super::*;

    fn service(name: &str, ip: &str) -> Service {
        serde_json::from_value(json!({
            "metadata": {"namespace": "a", "name": name}, "spec": {"clusterIP": ip},
        }))
        .unwrap()
    }

    #[test]
    fn an_address_says_whose_it_is() {
        let bytes = stored(Ipv4Addr::new(10, 96, 1, 0), &service("web", "").metadata);
        let object: serde_json::Value = serde_json::from_slice(&bytes).unwrap();
        assert_eq!(object["kind"], "IPAddress");
        assert_eq!(object["metadata"]["name"], "10.96.1.0");
        assert!(object["metadata"]["uid"].is_string());
        let parent = json!({"resource": "services", "namespace": "a", "name": "web"});
        assert_eq!(object["spec"]["parentRef"], parent);
    }

    #[test]
    fn what_is_missing_or_left_over_is_found() {
        let of = |name: &str, ip: &str| address(ip.parse().unwrap(), &service(name, ip).metadata);
        let services = [
            service("web", "10.96.1.0"),
            service("db", "10.96.1.1"),
            service("headless", "None"),
        ];
        let check = |addresses: &[IPAddress], missing: &[IPAddress], orphaned: &[&str]| {
            let got = address_drift(services.iter(), addresses.iter());
            assert_eq!(got.missing, missing);
            let names: Vec<&str> = got.orphaned.iter().map(|(name, _)| name.as_str()).collect();
            assert_eq!(names, orphaned);
        };
        let (web, db) = (of("web", "10.96.1.0"), of("db", "10.96.1.1"));
        check(&[web.clone(), db.clone()], &[], &[]);
        check(from_ref(&web), from_ref(&db), &[]);
        check(
            &[web.clone(), db.clone(), of("gone", "10.96.1.9")],
            &[],
            &["10.96.1.9"],
        );
        // The address belongs to another Service.
        check(
            &[of("db", "10.96.1.0"), db.clone()],
            from_ref(&web),
            &["10.96.1.0"],
        );
        // A user created this IPAddress.
        let mut own = of("gone", "10.96.1.9");
        own.metadata.labels = None;
        check(&[web, db, own], &[], &[]);
    }
}
