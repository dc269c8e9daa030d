//! A seeded simulation: after any sequence of events, the table equals one built from the final
//! state.

use super::{Scope, ServiceTable, Tried};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::IpAddr;

const SEEDS: u64 = 20;
const STEPS: usize = 60;
const SERVICES: [&str; 4] = ["bread", "cake", "jam", "tea"];
const SLICES: [&str; 5] = ["1", "2", "3", "4", "5"];
const ZONES: [Option<&str>; 3] = [None, Some("east"), Some("west")];

/// What the API server has.
#[derive(Default)]
struct Objects {
    services: BTreeMap<&'static str, Value>,
    slices: BTreeMap<&'static str, Value>,
    zone: Option<&'static str>,
}

fn pod(number: usize) -> IpAddr {
    [10, 128, 0, number as u8 + 2].into()
}

fn service(dice: &mut StdRng, name: &str) -> Value {
    let number = SERVICES.iter().position(|one| *one == name).unwrap();
    let ip = format!("10.96.{number}.{}", dice.random_range(0..2));
    let port = |name: &str, protocol: &str, port: u16| json!({"name": name, "port": port, "protocol": protocol, "nodePort": 30_000 + port});
    let mut ports = vec![port("a", "TCP", 80), port("b", "UDP", 80)];
    ports.push(port("c", "TCP", 81 + number as u16));
    ports.truncate(dice.random_range(1..=3));
    let kind = *["ClusterIP", "NodePort", "LoadBalancer"]
        .choose(dice)
        .unwrap();
    let policy = *["Local", "Cluster"].choose(dice).unwrap();
    let ip = if dice.random_ratio(1, 4) { "None" } else { &ip };
    json!({
        "metadata": {"namespace": "shop", "name": name},
        "spec": {"type": kind, "clusterIP": ip, "ports": ports, "externalTrafficPolicy": policy,
            "externalIPs": if dice.random_ratio(1, 3) { json!(["192.0.2.1"]) } else { Value::Null },
            "healthCheckNodePort": 30_100 + number},
    })
}

fn slice(dice: &mut StdRng, name: &str) -> Value {
    let mut pods: Vec<usize> = (0..6).collect();
    pods.shuffle(dice);
    pods.truncate(dice.random_range(0..=4));
    let endpoints = pods.into_iter().map(|number| {
        let node = ["n1", "n2"][number % 2];
        let mut hints = json!({});
        if dice.random_ratio(2, 3) {
            hints["forZones"] = json!([{"name": ZONES[1 + number % 2]}]);
        }
        json!({
            "addresses": [pod(number)], "nodeName": node, "targetRef": {"kind": "Pod"}, "hints": hints,
            "hostname": (number < 3).then(|| format!("pod-{number}")),
            "conditions": {"ready": dice.random_ratio(2, 3), "serving": true, "terminating": dice.random_ratio(1, 2)},
        })
    });
    let endpoints: Vec<Value> = endpoints.collect();
    json!({
        "metadata": {"namespace": "shop", "name": name, "labels": {"kubernetes.io/service-name": SERVICES.choose(dice)}},
        "addressType": "IPv4", "endpoints": endpoints,
        "ports": [{"name": "a", "port": 8080}, {"name": "b", "port": 5353, "protocol": "UDP"}, {"name": "c", "port": 8081}],
    })
}

impl Objects {
    /// Changes one thing, here and in the table.
    fn step(&mut self, dice: &mut StdRng, table: &ServiceTable) {
        let name = *SERVICES.choose(dice).unwrap();
        let part = *SLICES.choose(dice).unwrap();
        match dice.random_range(0..10) {
            0..=2 => {
                let object = service(dice, name);
                table.apply_service(&serde_json::from_value(object.clone()).unwrap());
                self.services.insert(name, object);
            }
            3 => {
                table.remove_service("shop", name);
                self.services.remove(name);
            }
            4..=7 => {
                let object = slice(dice, part);
                table.apply_slice(&serde_json::from_value(object.clone()).unwrap());
                self.slices.insert(part, object);
            }
            8 => {
                table.remove_slice("shop", part);
                self.slices.remove(part);
            }
            _ => {
                self.zone = *ZONES.choose(dice).unwrap();
                table.set_zone(self.zone);
            }
        }
    }

    /// A table built from the current objects alone.
    fn fresh(&self) -> ServiceTable {
        let table = ServiceTable::new("n1");
        table.set_zone(self.zone);
        for slice in self.slices.values() {
            table.apply_slice(&serde_json::from_value(slice.clone()).unwrap());
        }
        for service in self.services.values().rev() {
            table.apply_service(&serde_json::from_value(service.clone()).unwrap());
        }
        table
    }
}

/// The table's observable state, as text.
fn shown(table: &ServiceTable) -> Vec<String> {
    let mut lines = Vec::new();
    let mut say = |what: String, mut all: Vec<String>| {
        all.sort();
        all.dedup();
        lines.push(format!("{what}: {}", all.join(" ")));
    };
    for name in SERVICES {
        let Some(service) = table.by_name("shop", name) else {
            say(format!("no {name}"), Vec::new());
            continue;
        };
        for port in (0..service.def.ports.len()).map(Some).chain([None]) {
            for scope in [Scope::Internal, Scope::External] {
                // Enough picks to reach every endpoint.
                let picked =
                    (0..12).filter_map(|_| service.pick(port, scope, None, &Tried::default()));
                let picked =
                    picked.map(|endpoint| format!("{}@{:?}", endpoint.addr, endpoint.place));
                say(format!("{name} {port:?} {scope:?}"), picked.collect());
            }
        }
        for ip in &service.def.cluster_ips {
            let found = table.by_cluster_ip(*ip).map(|found| found.id());
            say(format!("{ip}"), found.into_iter().collect());
        }
    }
    let owner = |found: Option<(std::sync::Arc<super::Service>, usize)>| {
        found.map_or_else(
            || "nobody".into(),
            |(one, port)| format!("{} {port}", one.id()),
        )
    };
    let ports = table.all_node_ports().into_iter();
    let ports = ports.map(|port| format!("{port:?} {}", owner(table.behind(&port))));
    say("node ports".into(), ports.collect());
    for ip in (0..6).map(pod) {
        let named = table.headless_of(ip).into_iter().map(|one| one.id());
        let taken = table.takes_requests(ip);
        say(format!("{ip} {taken}"), named.collect());
    }
    lines
}

#[test]
fn only_how_things_are_now_matters() {
    for seed in 0..SEEDS {
        let mut dice = StdRng::seed_from_u64(seed);
        let table = ServiceTable::new("n1");
        let mut objects = Objects::default();
        for step in 0..STEPS {
            objects.step(&mut dice, &table);
            assert_eq!(
                shown(&table),
                shown(&objects.fresh()),
                "seed {seed}, step {step}"
            );
        }
    }
}
