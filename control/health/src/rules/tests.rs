//! Each case changes a healthy cluster of three servers, an agent and one application.

mod containers;
mod general;

use serde_json::{Value, json};

use super::*;
use crate::certificates::Usable;
use crate::facts::{
    Backups, Damage, Images, Local, Member, NodeReport, Response, Server, Traffic, View,
};
use crate::report::Subject;

const NOW: &str = "2030-01-01T00:01:00Z";
const EARLIER: &str = "2030-01-01T00:00:45Z";

type Case = (fn(&mut Facts), &'static str);

fn healthy() -> Facts {
    let member = |server| Member {
        server,
        is_voter: true,
        is_leader: server == 1,
        is_reachable: true,
        is_full: false,
        lag: Some(0),
    };
    let view = View {
        is_current: true,
        voters: 3,
        members: [1, 2, 3].map(member).into(),
        ..View::default()
    };
    let local = Local {
        store: view.clone(),
        data_log: Some(view),
        images: Some(Images::default()),
        backups: Some(Backups::default()),
        ..Local::default()
    };
    let server = |id| Server {
        id,
        name: format!("s{id}"),
        url: None,
        version: None,
        response: Response::Reported(local.clone().into()),
    };
    let node = |name: &str| Node {
        object: euston_json::from_value(
            &json!({"metadata": {"name": name}, "status": condition("Ready", "True")}),
        )
        .unwrap(),
        report: Some(Ok(NodeReport::default())),
    };
    let mut facts = Facts {
        servers: Servers {
            all: [1, 2, 3].map(server).into(),
            ..Servers::default()
        },
        nodes: ["s1", "w1"].map(node).into(),
        objects: Objects::default(),
        candidates: Vec::new(),
        now: NOW.parse().unwrap(),
    };
    let template = json!({"metadata": {"labels": {"app": "shop"}, "annotations": {"euston.dev/replicated-data": "shop"}}});
    facts.add(
        "Deployment",
        "shop",
        json!({"spec": {"replicas": 2, "template": template}}),
    );
    facts.add(
        "Service",
        "front",
        json!({"spec": {"selector": {"app": "shop"}}}),
    );
    facts.pods(&[("s1", "True"), ("w1", "True")], EARLIER);
    facts
}

fn condition(name: &str, status: &str) -> Value {
    json!({"conditions": [{"type": name, "status": status}]})
}

impl Facts {
    fn add(&mut self, kind: &'static str, name: &str, mut object: Value) {
        object["metadata"]["namespace"] = json!("team");
        object["metadata"]["name"] = json!(name);
        self.objects
            .by_kind
            .entry(kind)
            .or_default()
            .push(euston_json::from_value(&object).unwrap());
    }

    fn pods(&mut self, pods: &[(&str, &str)], created: &str) {
        self.objects.by_kind.remove("Pod");
        for (node, ready) in pods {
            let owner = json!({"kind": "ReplicaSet", "name": "shop-1", "controller": true});
            let metadata = json!({"creationTimestamp": created, "labels": {"pod-template-hash": "1"}, "ownerReferences": [owner]});
            let spec = json!({"nodeName": node, "volumes": [{"persistentVolumeClaim": {"claimName": "files"}}]});
            self.add(
                "Pod",
                node,
                json!({"metadata": metadata, "spec": spec, "status": condition("Ready", ready)}),
            );
        }
    }

    fn scale_to_zero(&mut self) -> &mut Self {
        let shop = &mut self.objects.by_kind.get_mut("Deployment").unwrap()[0];
        shop.metadata
            .annotations
            .insert(euston_api::scaling::SCALE_TO_ZERO.into(), "60s".into());
        self
    }

    fn local(&mut self, server: usize) -> &mut Local {
        let Response::Reported(local) = &mut self.servers.all[server - 1].response else {
            panic!()
        };
        local
    }

    fn data(&mut self, server: usize) -> &mut View {
        self.local(server).data_log.as_mut().unwrap()
    }

    fn silent(&mut self, server: usize) -> &mut Self {
        self.servers.all[server - 1].response = Response::Failed(String::new());
        self
    }

    fn down(&mut self, server: usize) {
        self.silent(server).data(1).members[server - 1].is_reachable = false;
        (1..=3).for_each(|from| self.cut(from, server));
    }

    fn cut(&mut self, from: usize, to: usize) {
        if let Response::Reported(local) = &mut self.servers.all[from - 1].response {
            local.store.members[to - 1].is_reachable = false;
        }
    }

    fn outdated(&mut self, server: usize) -> &mut Self {
        self.servers.all[server - 1].response = Response::Outdated(None);
        self
    }

    fn lack(&mut self, blobs: &[(usize, &str)]) {
        for (server, digest) in blobs {
            self.local(*server).images = Some(Images {
                missing: 1,
                digests: vec![(*digest).to_owned()],
            });
        }
    }

    fn damage(&mut self, servers: &[usize], is_lost: bool) {
        for server in servers {
            self.local(*server).damage.push(Damage {
                subject: Subject::new("team", "Database", "shop.default"),
                is_lost,
            });
        }
    }

    fn traffic(&mut self, [requests, errors, shed, unanswered, outlier_failures]: [u64; 5]) {
        let of = |kind: &str, name: &str| Traffic {
            namespace: "team".into(),
            kind: kind.into(),
            name: name.into(),
            ..Traffic::default()
        };
        let workloads = vec![
            Traffic {
                requests,
                errors,
                shed,
                ..of("Deployment", "shop")
            },
            Traffic {
                unanswered,
                outlier_failures,
                ..of("Service", "front")
            },
        ];
        self.nodes[0].report = Some(Ok(NodeReport {
            workloads,
            ..NodeReport::default()
        }));
    }

    fn trigger(&mut self, oldest: &str, error: Option<&str>) {
        let spec = json!({"subscriber": {"ref": {"kind": "Service", "name": "front"}}});
        self.add("Trigger", "t", json!({"spec": spec, "status": {"queue": {"backlog": 1, "oldestTime": oldest, "lastError": error}}}));
    }

    fn full_broker(&mut self, subscriber: &str) {
        self.add("Broker", "b", json!({}));
        let spec =
            json!({"broker": "b", "subscriber": {"ref": {"kind": "Service", "name": subscriber}}});
        self.add(
            "Trigger",
            "t",
            json!({"spec": spec, "status": {"queue": {"bytes": 1 << 30}}}),
        );
    }

    /// Its event is not queued for the subscriber.
    fn idle_trigger(&mut self, state: &str) {
        let metadata = json!({"annotations": {"euston.dev/paused": "true"}});
        let queue = json!({"state": state, "queued": 0, "backlog": 1, "oldestTime": EARLIER});
        let spec = json!({"subscriber": {"ref": {"kind": "Service", "name": "front"}}});
        let trigger = json!({"metadata": metadata, "spec": spec, "status": {"queue": queue}});
        self.add("Trigger", "t", trigger);
    }

    /// An Ingress with this annotation. The Secret `empty` has no users, and a value with `bypassed` gives the Service a node port.
    fn protect(&mut self, key: &str, value: &str) {
        let class =
            json!({"metadata": {"name": "euston"}, "spec": {"controller": "euston.dev/gateway"}});
        let metadata = json!({"namespace": "team", "name": "web", "annotations": {format!("euston.dev/{key}"): value}});
        let path = json!({"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "back", "port": {"number": 80}}}});
        let kind = if value.contains("bypassed") {
            "NodePort"
        } else {
            "ClusterIP"
        };
        self.add("Service", "back", json!({"spec": {"type": kind}}));
        let ingress = json!({"metadata": metadata, "spec": {"ingressClassName": "euston", "rules": [{"http": {"paths": [path]}}]}});
        self.objects
            .ingresses
            .push(euston_json::from_value(&ingress).unwrap());
        let routing = &mut self.objects.routing;
        routing
            .classes
            .push(euston_json::from_value(&class).unwrap());
        if value == "empty" {
            routing
                .passwords
                .insert(Subject::new("team", "Ingress", "web"), Some(String::new()));
        }
    }

    fn certificate(&mut self, not_after: &str) {
        let spec = json!({"defaultBackend": {"service": {"name": "front"}}, "tls": [{"secretName": "tls"}]});
        let ingress = json!({"metadata": {"namespace": "team", "name": "web"}, "spec": spec});
        self.objects
            .ingresses
            .push(euston_json::from_value(&ingress).unwrap());
        let usable = Usable {
            not_before: Timestamp::UNIX_EPOCH,
            not_after: not_after.parse().unwrap(),
        };
        self.objects
            .certificates
            .insert(Subject::new("team", "Secret", "tls"), Ok(usable));
    }
}

/// The reasons, with a question mark after a warning's.
fn reasons(problems: &[Problem]) -> String {
    let words = problems
        .iter()
        .map(|one| format!("{}{}", one.reason, if one.is_failure() { "" } else { "?" }));
    Vec::from_iter(words).join(" ")
}

fn check(observe: impl Fn(&Facts) -> String, cases: &[Case]) {
    for (row, (change, expect)) in cases.iter().enumerate() {
        let mut facts = healthy();
        change(&mut facts);
        assert_eq!(observe(&facts).trim(), *expect, "row {row}");
    }
}

#[test]
fn a_server_is_healthy_only_with_both_logs_and_its_images() {
    let observe = |facts: &Facts| {
        let Survey {
            cluster, problems, ..
        } = survey(facts, None);
        let margins = [cluster.store.tolerates, cluster.data_log.unwrap().tolerates];
        format!(
            "{} {margins:?} {}",
            cluster.servers[2].health,
            reasons(&problems)
        )
    };
    #[rustfmt::skip]
    check(observe, &[
        (|_| {}, "healthy [1, 1]"),
        (|f| f.down(3), "unreachable [0, 0] ServerUnreachable"),
        (|f| f.cut(2, 3), "healthy [1, 1]"),
        (|f| { f.cut(2, 3); f.cut(3, 2) }, "healthy [1, 1] LinkDown"),
        (|f| f.silent(3).cut(1, 3), "unreachable [0, 0] LinkDown ServerUnreachable"),
        (|f| _ = f.silent(3), "unknown [0, 0] ServerUnresponsive"),
        (|f| f.local(1).history_off = Some(String::new()), "healthy [1, 1] HistoryOff?"),
        (|f| f.local(3).is_history_shortened = true, "healthy [1, 1] HistoryShortened?"),
        (|f| f.local(3).undo = serde_json::from_str(r#"{"evicted": [{"namespace": "team", "kind": "Database", "name": "a"}]}"#).ok(), "healthy [1, 1] DeletedDatabaseErased?"),
        (|f| f.data(3).failure = Some(String::new()), "data-log-down [1, 0] DataLogDown"),
        (|f| f.data(3).is_current = false, "data-log-lagging [1, 0] DataLogLagging"),
        (|f| { f.down(2); f.data(3).is_current = false }, "data-log-lagging [0, 0] DataLogNoQuorum ServerUnreachable DataLogLagging"),
        (|f| f.data(1).members[2].is_full = true, "disk-full [1, 1] DiskFull"),
        (|f| f.damage(&[3], false), "damaged [1, 1] CopyDamaged"),
        (|f| f.lack(&[(3, "a")]), "images-missing [1, 1] ImagesMissing?"),
        (|f| f.outdated(3).data(1).members[2].is_reachable = false, "data-log-down [1, 0] DataLogDown ServerOutdated?"),
        (|f| (1..=3).for_each(|n| f.local(n).backups = None), "healthy [1, 1] NoBackupSchedule?"),
        (|f| f.local(2).backups.as_mut().unwrap().newest = Some(Timestamp::UNIX_EPOCH), "healthy [1, 1] BackupStale"),
        (|f| f.local(2).certificates_expire = EARLIER.parse().ok(), "healthy [1, 1] CertificateExpiring"),
        (|f| f.nodes[1].report = Some(Err(String::new())), "healthy [1, 1] NodeUnresponsive"),
        (|f| f.nodes[1].report = serde_json::from_str(r#"{"unreachableOwners": ["a"]}"#).ok().map(Ok), "healthy [1, 1] DatabaseOwnerUnreachable"),
    ]);
}

#[test]
fn a_machine_may_stop_only_if_the_others_are_known_to_have_everything() {
    let stop =
        |name| move |facts: &Facts| reasons(&survey(facts, Some(name)).verdict.unwrap().reasons);
    #[rustfmt::skip]
    check(stop("s1"), &[
        (|_| {}, ""),
        (|f| f.down(3), "StoreQuorum DataLogQuorum"),
        (|f| _ = f.silent(3), "StoreQuorum DataLogQuorum"),
        (|f| f.data(3).is_current = false, "DataLogQuorum"),
        (|f| f.data(3).is_joining = true, "DataLogQuorum"),
        (|f| f.data(1).voters = 4, "DataLogQuorum"),
        (|f| f.data(1).failure = Some(String::new()), ""),
        (|f| f.local(2).store.members[2].is_reachable = false, "StoreQuorum"),
        (|f| f.local(1).store.members[2].is_full = true, "StoreQuorum DataLogQuorum"),
        (|f| f.data(1).members[2].is_full = true, "DataLogQuorum"),
        (|f| f.local(1).store.is_current = false, "Unconfirmed"),
        (|f| f.lack(&[(2, "a"), (3, "b")]), ""),
        (|f| f.lack(&[(2, "a"), (3, "a")]), "LastImageCopy"),
        (|f| f.lack(&[(1, "a"), (2, "a"), (3, "a")]), ""),
        (|f| f.damage(&[2], false), ""),
        (|f| f.damage(&[2, 3], false), "LastIntactCopy"),
        (|f| f.damage(&[1, 2, 3], true), ""),
        (|f| _ = f.outdated(3), ""),
        (|f| f.outdated(3).data(1).members[2].lag = Some(150), "DataLogQuorum"),
        (|f| f.outdated(3).data(1).members[2].lag = None, "DataLogQuorum"),
        (|f| f.outdated(3).damage(&[2], false), "LastIntactCopy"),
        (|f| _ = f.outdated(2).outdated(3), "LastImageCopy"),
        (|f| f.nodes[1].report = Some(Err(String::new())), "SoleReplica"),
    ]);
    check(stop("s3"), &[(|f| f.down(3), "")]);
    check(stop("s4"), &[(|_| {}, "NotFound")]);
    check(
        stop("w1"),
        &[
            (|f| f.down(3), ""),
            (
                |f| f.pods(&[("s1", "False"), ("w1", "True")], NOW),
                "SoleReplica",
            ),
        ],
    );
}

#[test]
fn an_application_has_the_problems_of_its_pods_requests_and_dependencies() {
    let scope = Scope {
        namespace: Some("team"),
        application: Some("Deployment/shop"),
        may_list: &|_, _, _| true,
    };
    #[rustfmt::skip]
    check(|facts| reasons(&scope.report(&survey(facts, None)).problems), &[
        (|f| f.pods(&[("s1", "False")], NOW), "Starting?"),
        (|f| f.scale_to_zero().pods(&[("s1", "False")], NOW), ""),
        (|f| f.scale_to_zero().pods(&[("s1", "False")], EARLIER), "Unavailable"),
        (|f| f.pods(&[("s1", "False")], EARLIER), "Unavailable"),
        (|f| f.pods(&[("s1", "False"), ("w1", "True")], EARLIER), "Degraded?"),
        (|f| { f.pods(&[], NOW); f.objects.by_kind.get_mut("Deployment").unwrap()[0].spec.replicas = 0 }, ""),
        (|f| f.traffic([10, 1, 0, 0, 0]), ""),
        (|f| f.traffic([1000, 10, 0, 0, 0]), "RequestsFailing?"),
        (|f| f.traffic([100, 10, 0, 0, 0]), "RequestsFailing"),
        (|f| f.traffic([100, 10, 9, 0, 0]), "RequestsShed"),
        (|f| f.traffic([0, 0, 0, 1, 0]), "RequestsUnanswered"),
        (|f| f.traffic([1000, 1, 0, 0, 1]), "ReplicaEjected?"),
        (|f| f.traffic([u64::MAX; 5]), "RequestsShed ReplicaEjected?"),
        (|f| f.trigger(NOW, Some("500")), ""),
        (|f| f.trigger(EARLIER, None), "DeliveryStalled?"),
        (|f| f.idle_trigger("Paused"), "DeliveryPaused?"),
        (|f| f.idle_trigger("Active"), ""),
        (|f| f.trigger(EARLIER, Some("500")), "DeliveryStalled"),
        (|f| f.full_broker("front"), "BrokerFull"),
        (|f| f.full_broker("other"), ""),
        (|f| f.damage(&[1, 2, 3], true), "DataDamaged"),
        (|f| f.damage(&[1, 2], false), ""),
        (|f| { f.damage(&[1, 2], false); f.down(3) }, "DataDamaged"),
        (|f| f.add("Database", "shop.default", json!({"status": condition("Ready", "False")})), "DatabaseNotReady"),
        (|f| f.add("Database", "bank.default", json!({"status": condition("Ready", "False")})), ""),
        (|f| f.add("PersistentVolumeClaim", "files", json!({"status": condition("VolumeFull", "True")})), "ClaimFull"),
        (|f| f.certificate(EARLIER), "CertificateInvalid"),
        (|f| f.certificate("2031-01-01T00:00:00Z"), "CertificateExpiring?"),
        (|f| f.certificate("2050-01-01T00:00:00Z"), ""),
    ]);
}

#[test]
fn a_team_sees_its_own_problems_and_outages_but_no_machine() {
    let mut facts = healthy();
    facts.trigger(EARLIER, Some("500"));
    facts.down(2);
    facts.down(3);
    let survey = survey(&facts, None);
    for (own, denied, expect) in [
        ("team", "", "NoQuorum DataLogNoQuorum DeliveryStalled"),
        ("team", "triggers", "NoQuorum"),
        ("other", "", "NoQuorum"),
    ] {
        let scope = Scope {
            namespace: None,
            application: None,
            may_list: &|_, resource, namespace| namespace == own && resource != denied,
        };
        let report = scope.report(&survey);
        assert_eq!(reasons(&report.problems), expect);
        assert_eq!(report.counts.applications.total, usize::from(own == "team"));
        assert!(!json!(report).to_string().contains("s2"));
    }
}

#[test]
fn a_protection_that_closes_paths_or_is_ignored_is_a_failure() {
    #[rustfmt::skip]
    check(|facts| reasons(&survey(facts, None).problems), &[
        (|f| f.protect("auth-url", "http://front/"), ""),
        (|f| f.protect("auth-url", "https://login.example/"), ""),
        (|f| f.protect("auth-url", "http://gone/"), "PathsClosed"),
        (|f| f.protect("auth-url", "http://gone.team/"), "PathsClosed"),
        (|f| f.protect("auth-url", "http://gone.bank.svc/"), "PathsClosed TeamIsolation?"),
        (|f| f.protect("auth-url", "https://bypassed.example/"), "ProtectionBypassed?"),
        (|f| f.protect("auth-uri", "http://front/"), "PathsClosed"),
        (|f| f.protect("basic-auth-secret", "gone"), "PathsClosed"),
        (|f| f.protect("basic-auth-secret", "empty"), "PasswordsInvalid"),
        (|f| f.add("Service", "a", json!({"metadata": {"annotations": {"euston.dev/auth-url": "a"}}})), "ProtectionIgnored"),
    ]);
}
