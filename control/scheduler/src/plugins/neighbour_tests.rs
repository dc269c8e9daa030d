//! Tests inter-pod affinity and topology spread through complete scheduling cycles.

use std::sync::Arc;

use euston_api::field::{ErrorList, Path};
use k8s_openapi::api::core::v1::{Node, Pod};
use serde_json::{Value, json};

use super::{default_plugins, plugins};
use crate::cache::Cache;
use crate::cycle::{Decision, Scheduler};
use crate::framework::Events;
use crate::node::NodeFacts;
use crate::pod::PodInfo;
use crate::settings::Settings;

/// Two nodes in each of two zones, and one without a zone: `a1 a2 b1 b2 x`. Only `a2` is in a rack.
fn zones() -> Cache {
    let mut cache = Cache::new();
    for name in ["a1", "a2", "b1", "b2", "x"] {
        let mut labels = json!({"host": name});
        if name != "x" {
            labels["zone"] = json!(&name[..1]);
        }
        if name == "a2" {
            labels["rack"] = json!("r");
        }
        let node: Node = serde_json::from_value(json!({
            "metadata": {"name": name, "labels": labels},
            "status": {"allocatable": {"cpu": "8", "memory": "8Gi", "pods": "100"}},
        }))
        .unwrap();
        cache.set_node(NodeFacts::new(&node));
    }
    cache
}

/// `app` is a label; a name before a slash is the namespace.
fn pod(name: &str, app: &str, mut spec: Value) -> PodInfo {
    let (namespace, name) = name.split_once('/').unwrap_or(("default", name));
    spec["containers"] = json!([{"name": "c"}]);
    let meta = json!({"name": name, "namespace": namespace, "uid": name, "labels": {"app": app}});
    let pod: Pod = serde_json::from_value(json!({"metadata": meta, "spec": spec})).unwrap();
    PodInfo::new(&pod)
}

fn term(app: &str, domain: &str) -> Value {
    json!({"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": domain})
}

fn required(kind: &str, terms: Value) -> Value {
    json!({"affinity": {kind: {"requiredDuringSchedulingIgnoredDuringExecution": terms}}})
}

fn near(app: &str, domain: &str) -> Value {
    required("podAffinity", json!([term(app, domain)]))
}

fn apart(app: &str, domain: &str) -> Value {
    required("podAntiAffinity", json!([term(app, domain)]))
}

fn spread(domain: &str, more: Value) -> Value {
    let mut constraint = json!({
        "maxSkew": 1, "topologyKey": domain, "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": "web"}},
    });
    for (key, value) in more.as_object().into_iter().flatten() {
        constraint[key] = value.clone();
    }
    json!({"topologySpreadConstraints": [constraint]})
}

/// The names of the feasible nodes.
fn suiting(cache: &mut Cache, pod: &PodInfo) -> String {
    let mut scheduler = Scheduler::new(default_plugins(), 3);
    cache.look_around(pod);
    let cache = &*cache;
    let views = scheduler.views(pod, cache);
    let mut names: Vec<&str> = Vec::new();
    for node in cache.nodes() {
        if scheduler.objection(pod, node, &[], &views).is_none() {
            names.push(&node.facts.name);
        }
    }
    names.join(" ")
}

#[test]
fn pods_go_where_others_are_or_are_not() {
    let none = || json!({});
    let all = "a1 a2 b1 b2 x";
    let both = |first: Value, second: Value| required("podAffinity", json!([first, second]));
    check(&[], none(), all);
    check(&[], near("db", "zone"), "");
    // The first pod of a group can go to any node that has the topology key.
    check(&[], near("web", "zone"), "a1 a2 b1 b2");
    check(&[], apart("web", "zone"), all);
    check(&[("a1", "p", "db", none())], near("db", "zone"), "a1 a2");
    check(&[("a1", "p", "db", none())], near("db", "host"), "a1");
    check(&[("a1", "p", "db", none())], apart("db", "zone"), "b1 b2 x");
    check(&[("a1", "other/p", "db", none())], near("db", "zone"), "");
    check(&[("a1", "other/p", "db", none())], apart("db", "zone"), all);
    check(&[("x", "p", "db", none())], near("db", "zone"), "");
    check(&[("b1", "p", "web", none())], near("web", "zone"), "b1 b2");
    // The anti-affinity of existing pods applies to incoming ones.
    check(
        &[("a1", "p", "db", apart("web", "zone"))],
        none(),
        "b1 b2 x",
    );
    check(&[("a1", "p", "db", apart("api", "zone"))], none(), all);
    // A single pod must satisfy all terms.
    let there = [("a1", "p", "db", none()), ("b1", "q", "cache", none())];
    check(&there, both(term("db", "zone"), term("cache", "zone")), "");
    check(&there, both(term("db", "zone"), term("db", "host")), "a1");
    // A pod is not the first of its group if any of its terms has a match.
    let racked = both(term("web", "rack"), term("web", "zone"));
    check(&[], racked.clone(), "a2");
    check(&[("a1", "p", "web", none())], racked.clone(), "");
    check(&[("a2", "p", "web", none())], racked, "a2");
}

/// Node, name, app and spec of an existing pod.
type There<'a> = (&'a str, &'a str, &'a str, Value);

fn check(there: &[There<'_>], spec: Value, expect: &str) {
    let mut cache = zones();
    // Incrementally updated counts must equal counts computed from scratch.
    let new = pod("new", "web", spec.clone());
    suiting(&mut cache, &new);
    for (node, name, app, spec) in there {
        cache.set_pod(pod(name, app, spec.clone()), node);
    }
    let case = || format!("{there:?} {spec}");
    assert_eq!(suiting(&mut cache, &new), expect, "{}", case());
    let mut cache = zones();
    for (node, name, app, spec) in there {
        cache.set_pod(pod(name, app, spec.clone()), node);
    }
    assert_eq!(suiting(&mut cache, &new), expect, "{}", case());
    for (_, name, ..) in there {
        cache.remove_pod(&pod(name, "", json!({})).key);
    }
    let empty = suiting(&mut zones(), &new);
    assert_eq!(suiting(&mut cache, &new), empty, "emptied: {}", case());
}

#[test]
fn pods_are_spread_over_domains() {
    let web = |node, name| (node, name, "web", json!({}));
    let one = [web("a1", "p")];
    let two = [web("a1", "p"), web("a2", "q")];
    let even = [web("a1", "p"), web("b1", "q")];
    for (there, more, expect) in [
        (&[][..], json!({}), "a1 a2 b1 b2"),
        (&one[..], json!({}), "b1 b2"),
        (&one[..], json!({"maxSkew": 2}), "a1 a2 b1 b2"),
        (&two[..], json!({"maxSkew": 2}), "b1 b2"),
        (&even[..], json!({}), "a1 a2 b1 b2"),
        (&even[..], json!({"minDomains": 3}), ""),
        (&even[..], json!({"minDomains": 2}), "a1 a2 b1 b2"),
        (
            &one[..],
            json!({"whenUnsatisfiable": "ScheduleAnyway"}),
            "a1 a2 b1 b2 x",
        ),
        // A constraint that does not select the pod itself only excludes domains already over the
        // skew.
        (
            &one[..],
            json!({"labelSelector": {"matchLabels": {"app": "db"}}}),
            "a1 a2 b1 b2",
        ),
        (&one[..], json!({"labelSelector": null}), "a1 a2 b1 b2"),
    ] {
        check(there, spread("zone", more), expect);
    }
    check(&one, spread("host", json!({})), "a2 b1 b2 x");
    // Nodes excluded by node affinity are not domains, unless the policy is `Ignore`.
    let mut only_a = spread("zone", json!({}));
    only_a["nodeSelector"] = json!({"zone": "a"});
    check(&one, only_a, "a1 a2");
    let mut only_a = spread("zone", json!({"nodeAffinityPolicy": "Ignore"}));
    only_a["nodeSelector"] = json!({"zone": "a"});
    check(&one, only_a, "");
}

#[test]
fn an_ending_pod_is_not_counted_for_spreading() {
    let mut cache = zones();
    let mut old = pod("p", "web", json!({}));
    cache.set_pod(old.clone(), "a1");
    let new = pod("new", "web", spread("zone", json!({})));
    assert_eq!(suiting(&mut cache, &new), "b1 b2");
    old.leaving = true;
    let events = cache.set_pod(old, "a1");
    assert!(events.intersects(Events::POD_LEAVING) && !events.intersects(Events::POD_GONE));
    assert_eq!(suiting(&mut cache, &new), "a1 a2 b1 b2");
}

#[test]
fn counts_follow_nodes_and_namespaces() {
    let mut cache = zones();
    cache.set_pod(pod("shop/p", "db", json!({})), "a1");
    let like = json!([{
        "labelSelector": {}, "topologyKey": "zone",
        "namespaceSelector": {"matchLabels": {"team": "sweets"}},
    }]);
    let new = pod("new", "web", required("podAffinity", like));
    assert_eq!(suiting(&mut cache, &new), "");
    let team = [("team".to_owned(), "sweets".to_owned())];
    cache.set_namespace("shop", Some(team.into()));
    assert_eq!(suiting(&mut cache, &new), "a1 a2");
    let moved: Node = serde_json::from_value(json!({
        "metadata": {"name": "a1", "labels": {"zone": "b"}},
        "status": {"allocatable": {"cpu": "8", "memory": "8Gi", "pods": "100"}},
    }))
    .unwrap();
    cache.set_node(NodeFacts::new(&moved));
    assert_eq!(suiting(&mut cache, &new), "a1 b1 b2");
    cache.remove_node("a1");
    assert_eq!(suiting(&mut cache, &new), "");
}

#[test]
fn preferences_decide_where_all_suit() {
    let preferred = |kind: &str, app: &str| {
        json!({"affinity": {kind: {"preferredDuringSchedulingIgnoredDuringExecution": [
            {"weight": 100, "podAffinityTerm": term(app, "zone")},
        ]}}})
    };
    for (spec, there, expect) in [
        (preferred("podAffinity", "db"), json!({}), "a"),
        (preferred("podAntiAffinity", "db"), json!({}), "b"),
        // The preferences of existing pods count too.
        (json!({}), preferred("podAffinity", "web"), "a"),
        (json!({}), near("web", "zone"), "a"),
        (
            spread(
                "zone",
                json!({"whenUnsatisfiable": "ScheduleAnyway", "labelSelector": {}}),
            ),
            json!({}),
            "b",
        ),
    ] {
        let mut cache = zones();
        cache.remove_node("x");
        cache.set_pod(pod("p", "db", there.clone()), "a1");
        let new = pod("new", "web", spec.clone());
        let decision = Scheduler::new(default_plugins(), 3).decide(&new, &mut cache);
        let Decision::Node(at) = decision else {
            panic!("{spec}: {decision:?}")
        };
        let zone = &cache.nodes()[at].facts.labels["zone"];
        assert_eq!(zone, expect, "{spec} {there}");
    }
}

/// A scheduler whose profile passes `args` to one plugin.
fn told(plugin: &str, args: Value) -> Scheduler {
    let (mut settings, mut errors) = (Settings::default(), ErrorList::new());
    settings.take(plugin, args, &Path::new("args"), &mut errors);
    assert!(errors.is_empty(), "{errors}");
    Scheduler::new(plugins(&settings), 3)
}

#[test]
fn a_profile_says_how_much_the_wishes_of_others_count() {
    let prefers = |app: &str| {
        json!({"affinity": {"podAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [
            {"weight": 20, "podAffinityTerm": term(app, "zone")},
        ]}}})
    };
    let nothing = || json!({});
    let ignores = json!({"ignorePreferredTermsOfExistingPods": true});
    for (args, there, own, expect) in [
        (nothing(), near("web", "zone"), nothing(), 1),
        (
            json!({"hardPodAffinityWeight": 7}),
            near("web", "zone"),
            nothing(),
            7,
        ),
        (
            json!({"hardPodAffinityWeight": 0}),
            near("web", "zone"),
            nothing(),
            0,
        ),
        (
            json!({"hardPodAffinityWeight": 0}),
            prefers("web"),
            nothing(),
            20,
        ),
        (ignores.clone(), prefers("web"), nothing(), 0),
        // For a pod with its own preferences, those of existing pods still count.
        (ignores, prefers("web"), prefers("db"), 40),
    ] {
        let case = format!("{args} {there} {own}");
        let scheduler = told("InterPodAffinity", args);
        let mut cache = zones();
        cache.set_pod(pod("p", "db", there), "a1");
        let new = pod("new", "web", own);
        cache.look_around(&new);
        let node = &cache.nodes()[cache.position("a2").unwrap()];
        let views = scheduler.views(&new, &cache);
        let score: i64 = views.iter().map(|(_, view)| view.score(node)).sum();
        assert_eq!(score, expect, "{case}");
    }
}

#[test]
fn a_profile_demands_and_prefers_nodes_for_every_pod() {
    let zone = |zone: &str| json!({"matchExpressions": [{"key": "zone", "operator": "In", "values": [zone]}]});
    let demanded = json!({"addedAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [zone("a")]}}});
    let preferred = json!({"addedAffinity": {
        "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "preference": zone("b")}]}});
    for (args, selector, expect) in [
        (demanded.clone(), json!({}), "a"),
        (
            demanded,
            json!({"zone": "b"}),
            "0/5 nodes are available: 2 node(s) didn't match Pod's node affinity/selector, \
             3 node(s) didn't match scheduler-enforced node affinity.",
        ),
        (preferred.clone(), json!({}), "b"),
        (preferred, json!({"zone": "a"}), "a"),
    ] {
        let case = format!("{args} {selector}");
        let mut cache = zones();
        let new = pod("new", "web", json!({"nodeSelector": selector}));
        let found = match told("NodeAffinity", args).decide(&new, &mut cache) {
            Decision::Node(at) => cache.nodes()[at].facts.labels["zone"].clone(),
            Decision::None(diagnosis) => diagnosis.message(),
        };
        assert_eq!(found, expect, "{case}");
    }
}

/// Each replica needs its own node. At this size, counts must be updated incrementally.
#[test]
fn replicas_that_want_to_be_apart_fill_a_large_cluster_one_by_one() {
    let mut cache = Cache::new();
    for i in 0..1000 {
        let node: Node = serde_json::from_value(json!({
            "metadata": {"name": format!("n{i}"), "labels": {"host": format!("n{i}")}},
            "status": {"allocatable": {"cpu": "8", "memory": "8Gi", "pods": "100"}},
        }))
        .unwrap();
        cache.set_node(NodeFacts::new(&node));
    }
    let mut scheduler = Scheduler::new(default_plugins(), 3);
    let template = pod("p", "web", apart("web", "host"));
    for i in 0..=1000 {
        let mut pod = template.clone();
        pod.key = euston_client::ObjectKey::new("default", &format!("p{i}"));
        match scheduler.decide(&pod, &mut cache) {
            Decision::Node(at) => {
                let name = Arc::clone(&cache.nodes()[at].facts.name);
                cache.assume(Arc::new(pod), &name);
            }
            Decision::None(diagnosis) => {
                assert_eq!(i, 1000, "{}", diagnosis.message());
                assert_eq!(
                    diagnosis.message(),
                    "0/1000 nodes are available: 1000 node(s) didn't match pod anti-affinity rules."
                );
            }
        }
    }
}
