//! Environment variables for the Services of a namespace, computed once for all of its containers.

use ahash::{AHashMap, AHashSet};
use euston_client::{Informer, ObjectKey};
use euston_network::{ServiceDef, ServiceTable};
use euston_sandbox::SharedEnv;
use k8s_openapi::api::core::v1::Service;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Namespaces whose variables are cached, at about 1 KiB per Service. Evicted ones are rebuilt for
/// the next container.
const NAMESPACES_MAX: usize = 1024;
/// A namespace with more changed Services since its last container is evicted.
const CHANGED_MAX: usize = 4096;
/// The namespace and name of the API's Service, whose variables every container gets.
const API: (&str, &str) = ("default", "kubernetes");

/// The variables of each namespace.
#[derive(Default, Clone)]
pub(crate) struct ServiceLinks(Arc<Mutex<AHashMap<String, CachedLinks>>>);

/// Variables by Service name. Versions share the unchanged ones, which saves memory: applications are usually created one by
/// one, each with a Service, and every pod keeps the variables from its start.
struct CachedLinks {
    links: SharedEnv,
    changed: AHashSet<Arc<str>>,
}

impl ServiceLinks {
    /// Notes the changes of Services. The table must already follow the informer, so that it has each change first.
    pub(crate) fn follow(&self, services: &Informer<Service>) {
        let links = self.clone();
        services.on_change(move |delta| {
            if let Some(service) = delta.latest() {
                links.changed(ObjectKey::of(&service.metadata));
            }
        });
    }

    fn changed(&self, service: ObjectKey) {
        let mut known = self.0.lock();
        if (&*service.namespace, &*service.name) == API {
            known.clear();
        } else if let Some(cached) = known.get_mut(&*service.namespace)
            && cached.changed.insert(service.name)
            && cached.changed.len() > CHANGED_MAX
        {
            known.remove(&*service.namespace);
        }
    }

    /// The variables for a pod with `enableServiceLinks: false`.
    pub(crate) fn of_api(&self, table: &ServiceTable) -> SharedEnv {
        // No Service has an empty namespace.
        self.of("", table)
    }

    /// The current variables of a namespace. Its own Service `kubernetes` hides that of the API.
    pub(crate) fn of(&self, namespace: &str, table: &ServiceTable) -> SharedEnv {
        let mut known = self.0.lock();
        if known.len() >= NAMESPACES_MAX && !known.contains_key(namespace) {
            known.clear();
        }
        let cached = known
            .entry(namespace.to_owned())
            .or_insert_with(|| CachedLinks {
                links: SharedEnv::default(),
                changed: table
                    .of_namespace(namespace)
                    .iter()
                    .map(|one| one.def.name.clone())
                    .collect(),
            });
        for name in std::mem::take(&mut cached.changed) {
            match table.by_name(namespace, &name) {
                Some(service) => cached.links.insert(name, variables(&service.def)),
                None => cached.links.remove(&name),
            };
        }
        if !cached.links.contains_key(API.1)
            && let Some(api) = table.by_name(API.0, API.1)
        {
            cached.links.insert(API.1.into(), variables(&api.def));
        }
        cached.links.clone()
    }
}

/// `REDIS_SERVICE_HOST`, `REDIS_SERVICE_PORT`, and the variables that Docker links had, as
/// <https://kubernetes.io/docs/concepts/services-networking/service/#environment-variables> lists.
fn variables(def: &ServiceDef) -> Arc<[(String, String)]> {
    let (Some(ip), Some(first)) = (def.cluster_ips.first(), def.ports.first()) else {
        return Arc::default();
    };
    let mut links = BTreeMap::new();
    let mut set = |name: String, value: String| links.insert(name, value);
    let name = def.name.to_ascii_uppercase().replace('-', "_");
    set(format!("{name}_SERVICE_HOST"), ip.to_string());
    set(format!("{name}_SERVICE_PORT"), first.port.to_string());
    set(format!("{name}_PORT"), format!("tcp://{ip}:{}", first.port));
    for port in &def.ports {
        if !port.name.is_empty() {
            let port_name = port.name.to_ascii_uppercase().replace('-', "_");
            set(
                format!("{name}_SERVICE_PORT_{port_name}"),
                port.port.to_string(),
            );
        }
        let (upper, lower) = match port.udp {
            true => ("UDP", "udp"),
            false => ("TCP", "tcp"),
        };
        let link = format!("{name}_PORT_{}_{upper}", port.port);
        set(link.clone(), format!("{lower}://{ip}:{}", port.port));
        set(format!("{link}_PROTO"), lower.into());
        set(format!("{link}_PORT"), port.port.to_string());
        set(format!("{link}_ADDR"), ip.to_string());
    }
    links.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_service_is_known_by_its_variables() {
        let table = ServiceTable::new("n1");
        let links = ServiceLinks::default();
        let service = |name: &str, port: u16| {
            let service = json!({
                "metadata": {"namespace": "shop", "name": name},
                "spec": {"clusterIP": "10.96.0.7", "ports": [{"name": "http", "port": port}]},
            });
            table.apply_service(&serde_json::from_value(service).unwrap());
            links.changed(ObjectKey::new("shop", name));
            &table
        };
        let first = links.of("shop", service("cookie-jar", 80));
        let text: Vec<_> = first["cookie-jar"]
            .iter()
            .map(|(k, v)| format!("{k}={v}"))
            .collect();
        assert_eq!(
            text,
            [
                "COOKIE_JAR_PORT=tcp://10.96.0.7:80",
                "COOKIE_JAR_PORT_80_TCP=tcp://10.96.0.7:80",
                "COOKIE_JAR_PORT_80_TCP_ADDR=10.96.0.7",
                "COOKIE_JAR_PORT_80_TCP_PORT=80",
                "COOKIE_JAR_PORT_80_TCP_PROTO=tcp",
                "COOKIE_JAR_SERVICE_HOST=10.96.0.7",
                "COOKIE_JAR_SERVICE_PORT=80",
                "COOKIE_JAR_SERVICE_PORT_HTTP=80",
            ]
        );
        let same = |a: &SharedEnv, b: &SharedEnv, name: &str| Arc::ptr_eq(&a[name], &b[name]);
        let second = links.of("shop", service("a-tin", 81));
        assert_eq!((first.len(), second.len()), (1, 2));
        assert!(same(&first, &second, "cookie-jar"), "made once");
        let third = links.of("shop", service("cookie-jar", 82));
        assert!(same(&second, &third, "a-tin"));
        assert_eq!(&*third["cookie-jar"][0].1, "tcp://10.96.0.7:82");
        assert_eq!(links.of("shop", &table), third);
        table.remove_service("shop", "cookie-jar");
        links.changed(ObjectKey::new("shop", "cookie-jar"));
        let left = links.of("shop", &table);
        assert_eq!(
            left.keys().map(|name| &**name).collect::<Vec<_>>(),
            ["a-tin"]
        );
        assert!(links.of("other", &table).is_empty());
    }

    #[test]
    fn every_container_gets_the_address_of_the_api() {
        let (table, links) = (ServiceTable::new("n1"), ServiceLinks::default());
        let apply = |namespace: &str, name: &str, ip: &str| {
            let service = json!({
                "metadata": {"namespace": namespace, "name": name},
                "spec": {"clusterIP": ip, "ports": [{"port": 443}]},
            });
            table.apply_service(&serde_json::from_value(service).unwrap());
            links.changed(ObjectKey::new(namespace, name));
        };
        let hosts = |env: SharedEnv| -> Vec<String> {
            let all = env.values().flat_map(|variables| variables.iter());
            all.filter(|(name, _)| name.ends_with("_HOST"))
                .map(|(name, ip)| format!("{name}={ip}"))
                .collect()
        };
        let check = |in_shop: &str, without_links: &str| {
            let expect = |ip| [format!("KUBERNETES_SERVICE_HOST={ip}")];
            assert_eq!(hosts(links.of("shop", &table)), expect(in_shop));
            assert_eq!(hosts(links.of_api(&table)), expect(without_links));
        };
        assert!(links.of("shop", &table).is_empty());
        apply("default", "web", "10.96.0.9");
        apply("default", "kubernetes", "10.96.0.1");
        check("10.96.0.1", "10.96.0.1");
        apply("shop", "kubernetes", "10.96.0.7");
        check("10.96.0.7", "10.96.0.1");
        table.remove_service("shop", "kubernetes");
        links.changed(ObjectKey::new("shop", "kubernetes"));
        check("10.96.0.1", "10.96.0.1");
    }
}
