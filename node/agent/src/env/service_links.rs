//! Environment variables for the Services of a namespace, computed once for all of its containers.

use ahash::AHashMap;
use euston_network::{Service, ServiceDef};
use euston_sandbox::SharedEnv;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Namespaces whose variables are cached, at about 1 KiB per Service. Evicted ones are rebuilt for
/// the next container.
const NAMESPACES_MAX: usize = 1024;

/// The variables of each namespace.
#[derive(Default)]
pub(crate) struct ServiceLinks(Mutex<AHashMap<String, CachedLinks>>);

/// Variables by Service name, and the Service definitions that they came from.
#[derive(Default)]
struct CachedLinks {
    defs: Vec<Arc<ServiceDef>>,
    links: SharedEnv,
}

impl CachedLinks {
    /// Updates the variables for these Services, and shares the unchanged ones with earlier
    /// versions. That saves memory: applications are usually created one by one, each with a
    /// Service, and every pod keeps the variables from its start.
    fn follow(&mut self, services: &[Arc<Service>]) {
        let pairs = self.defs.iter().zip(services);
        let same = pairs.filter(|(old, new)| Arc::ptr_eq(old, &new.def));
        if self.defs.len() == services.len() && same.count() == services.len() {
            return;
        }
        let old = self.defs.drain(..).map(|def| (def.name.clone(), def));
        let mut old: AHashMap<Arc<str>, Arc<ServiceDef>> = old.collect();
        for service in services {
            let def = &service.def;
            let known = old.remove(&*def.name);
            if known.is_none_or(|known| !Arc::ptr_eq(&known, def)) {
                self.links.insert(def.name.clone(), variables(def));
            }
            self.defs.push(def.clone());
        }
        for gone in old.keys() {
            self.links.remove(gone);
        }
    }
}

impl ServiceLinks {
    /// The variables of a namespace that has these Services now.
    pub(crate) fn of(&self, namespace: &str, services: &[Arc<Service>]) -> SharedEnv {
        let mut known = self.0.lock();
        if !known.contains_key(namespace) {
            if known.len() >= NAMESPACES_MAX {
                known.clear();
            }
            known.insert(namespace.to_owned(), CachedLinks::default());
        }
        let Some(made) = known.get_mut(namespace) else {
            return SharedEnv::default();
        };
        made.follow(services);
        made.links.clone()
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
    use euston_network::ServiceTable;
    use serde_json::json;

    #[test]
    fn a_service_is_known_by_its_variables() {
        let table = ServiceTable::new("n1");
        let service = |name: &str, port: u16| {
            let service = json!({
                "metadata": {"namespace": "shop", "name": name},
                "spec": {"clusterIP": "10.96.0.7", "ports": [{"name": "http", "port": port}]},
            });
            table.apply_service(&serde_json::from_value(service).unwrap());
            table.of_namespace("shop")
        };
        let links = ServiceLinks::default();
        let first = links.of("shop", &service("cookie-jar", 80));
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
        let second = links.of("shop", &service("a-tin", 81));
        assert_eq!((first.len(), second.len()), (1, 2));
        assert!(same(&first, &second, "cookie-jar"), "made once");
        let third = links.of("shop", &service("cookie-jar", 82));
        assert!(same(&second, &third, "a-tin"));
        assert_eq!(&*third["cookie-jar"][0].1, "tcp://10.96.0.7:82");
        assert_eq!(links.of("shop", &table.of_namespace("shop")), third);
        table.remove_service("shop", "cookie-jar");
        let left = links.of("shop", &table.of_namespace("shop"));
        assert_eq!(
            left.keys().map(|name| &**name).collect::<Vec<_>>(),
            ["a-tin"]
        );
        assert!(links.of("other", &[]).is_empty());
    }
}
