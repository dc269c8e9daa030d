//! Scheduler, kubelets and garbage collector, as far as controllers notice them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until};

use super::api::{Key, State, Target, at, text};
use super::random::Random;
use super::serve::Server;

/// An image of which no pod ever becomes ready.
pub(super) const BROKEN: &str = "broken";

struct Nodes {
    random: Random,
    /// The UID of the pod that is running under each name.
    running: BTreeMap<Key, String>,
    /// The revision up to which garbage has been collected.
    collected: u64,
    /// Each pod's current step and its completion time, by UID.
    due: BTreeMap<String, (&'static str, Instant)>,
}

pub(super) async fn run(server: Server) {
    let seed = server.0.random.lock().next();
    let mut nodes = Nodes {
        random: Random::new(seed),
        running: BTreeMap::new(),
        collected: 0,
        due: BTreeMap::new(),
    };
    loop {
        let changed = server.0.changed.notified();
        let halted = server.0.halted.lock().clone();
        let seen = server.with(|state| {
            nodes.tick(state, &halted);
            let news = usize::try_from(nodes.collected).unwrap();
            nodes.collected = state.log.len() as u64;
            if state.log[news..]
                .iter()
                .any(|change| change.event == "DELETED")
            {
                collect(state);
            }
            state.revision()
        });
        // Changes made by this pass may require another.
        if server.with(|state| state.revision()) != seen {
            continue;
        }
        let next = nodes.due.values().map(|(_, due)| *due).min();
        let next = next.unwrap_or_else(|| Instant::now() + Duration::from_secs(60));
        tokio::select! {
            () = changed => {}
            () = sleep_until(next) => {}
        }
    }
}

fn target(pod: &Value) -> Target {
    Target {
        resource: "pods".into(),
        namespace: text(pod, "/metadata/namespace").into(),
        name: Some(text(pod, "/metadata/name").into()),
        sub: None,
    }
}

fn change(state: &mut State, pod: &Value, act: impl FnOnce(&mut Value)) {
    state.update(&target(pod), &Value::Null, act).unwrap();
}

impl Nodes {
    /// Whether a step of a pod that takes up to `most_ms` is done.
    fn is_done(&mut self, pod: &Value, step: &'static str, most_ms: u64) -> bool {
        let uid = text(pod, "/metadata/uid").to_owned();
        let begun = self.due.get(&uid).filter(|(doing, _)| *doing == step);
        let due = match begun {
            Some((_, due)) => *due,
            None => Instant::now() + Duration::from_millis(1 + self.random.below(most_ms)),
        };
        let done = due <= Instant::now();
        if done {
            self.due.remove(&uid);
        } else {
            self.due.insert(uid, (step, due));
        }
        done
    }

    fn tick(&mut self, state: &mut State, halted: &BTreeSet<String>) {
        let names: Vec<String> = state
            .list("nodes")
            .map(|node| text(node, "/metadata/name").to_owned())
            .collect();
        let open: Vec<String> = state
            .list("nodes")
            .filter(|node| at(node, "/spec/taints/0").is_none())
            .map(|node| text(node, "/metadata/name").to_owned())
            .collect();
        let pods: Vec<Arc<Value>> = state.list("pods").cloned().collect();
        let uids: BTreeSet<&str> = pods.iter().map(|pod| text(pod, "/metadata/uid")).collect();
        self.due.retain(|uid, _| uids.contains(uid.as_str()));
        for pod in &pods {
            let node = text(pod, "/spec/nodeName");
            let is_ending = pod["metadata"]["deletionTimestamp"].is_string();
            if node.is_empty() {
                if !is_ending {
                    self.place(state, pod, &open);
                }
            } else if !names.iter().any(|name| name == node) {
                // Pods on a deleted node are removed.
                self.end(pod);
                state
                    .delete(&target(pod), &json!({"gracePeriodSeconds": 0}))
                    .unwrap();
            } else if halted.contains(node) {
                self.end(pod);
            } else if is_ending {
                if self.is_done(pod, "end", 300) {
                    self.end(pod);
                    state
                        .delete(&target(pod), &json!({"gracePeriodSeconds": 0}))
                        .unwrap();
                }
            } else if text(pod, "/status/phase") == "Pending" && self.is_done(pod, "start", 100) {
                self.begin(state, pod);
            } else if text(pod, "/status/conditions/0/reason") == "NodeNotReady" {
                // The node has recovered and reports its pods again.
                self.begin(state, pod);
            } else if text(pod, "/status/phase") == "Running"
                && text(pod, "/spec/restartPolicy") == "Never"
                && self.is_done(pod, "work", 5000)
            {
                self.finish(state, pod);
            }
        }
    }

    fn place(&mut self, state: &mut State, pod: &Value, nodes: &[String]) {
        let wanted = "/spec/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution\
            /nodeSelectorTerms/0/matchFields/0/values/0";
        let node = match text(pod, wanted) {
            "" if nodes.is_empty() => return,
            "" => self.random.pick(nodes),
            node if nodes.iter().any(|name| name == node) => node.to_owned(),
            _ => return,
        };
        change(state, pod, |pod| pod["spec"]["nodeName"] = node.into());
    }

    fn begin(&mut self, state: &mut State, pod: &Value) {
        let key = (target(pod).namespace, target(pod).name.unwrap());
        let uid = text(pod, "/metadata/uid").to_owned();
        let before = self.running.insert(key.clone(), uid.clone());
        assert!(
            before.is_none_or(|before| before == uid),
            "a pod called {key:?} runs already: two of one identity"
        );
        let works = text(pod, "/spec/containers/0/image") != BROKEN;
        let ready = if works { "True" } else { "False" };
        let now = euston_api::time::whole_seconds(state.truth + state.node_skew);
        change(state, pod, |pod| {
            pod["status"] = json!({"phase": "Running", "conditions": [
                {"type": "Ready", "status": ready, "lastTransitionTime": now},
            ]});
        });
    }

    /// Finishes a pod. About one in seven fails.
    fn finish(&mut self, state: &mut State, pod: &Value) {
        self.end(pod);
        let phase = if self.random.percent(15) {
            "Failed"
        } else {
            "Succeeded"
        };
        let now = euston_api::time::whole_seconds(state.truth + state.node_skew);
        change(state, pod, |pod| {
            pod["status"] = json!({"phase": phase, "conditions": [
                {"type": "Ready", "status": "False", "lastTransitionTime": now},
            ]});
        });
    }

    fn end(&mut self, pod: &Value) {
        // Drop any pending step. A deadline in the past would stop simulated time from advancing.
        self.due.remove(text(pod, "/metadata/uid"));
        let key = (target(pod).namespace, target(pod).name.unwrap());
        if self.running.get(&key).map(String::as_str) == Some(text(pod, "/metadata/uid")) {
            self.running.remove(&key);
        }
    }
}

/// Deletes objects whose owners no longer exist.
fn collect(state: &mut State) {
    let mut uids: BTreeSet<String> = BTreeSet::new();
    for objects in state.objects.values() {
        uids.extend(
            objects
                .values()
                .map(|object| text(object, "/metadata/uid").to_owned()),
        );
    }
    let is_orphan = |object: &Value| {
        let owners = at(object, "/metadata/ownerReferences").and_then(Value::as_array);
        owners.is_some_and(|owners| {
            !owners.is_empty()
                && owners
                    .iter()
                    .all(|owner| !uids.contains(text(owner, "/uid")))
        }) && !object["metadata"]["deletionTimestamp"].is_string()
    };
    let mut gone = Vec::new();
    for (resource, objects) in &state.objects {
        for ((namespace, name), _) in objects.iter().filter(|(_, object)| is_orphan(object)) {
            gone.push(Target {
                resource: resource.clone(),
                namespace: namespace.clone(),
                name: Some(name.clone()),
                sub: None,
            });
        }
    }
    for target in gone {
        state.delete(&target, &Value::Null).unwrap();
    }
}
