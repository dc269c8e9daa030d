//! Simulates deployments, failures and rollbacks of one application. After every write, no private pod may be reachable without
//! authentication; after the faults, the objects must be those of one release.
//!
//! A client commits with one write, so a killed client is one that wrote or did not, and concurrent ones write in some order.

use std::collections::BTreeMap;
use std::time::Duration;

use euston_api::labels::POD_TEMPLATE_HASH;
use euston_api::release::{APPLICATION, RELEASE};
use euston_gateway::annotations::{AUTH_URL, BASIC_AUTH_SECRET, CLIENT_RATE_LIMIT};
use euston_release::{Exposure, Objects, REQUEST, carry_over};
use k8s_openapi::api::apps::v1::Deployment;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::api::{State, text};
use super::cluster::Cluster;
use super::nodes::BROKEN;
use super::random::Random;
use super::serve::{FaultRates, Server};
use super::story::{create, seeds, target};

const NAME: &str = "shop";
/// Further seeds that have found a bug.
const FOUND: [u64; 3] = [21, 76, 105];
const STEPS: usize = 25;
/// Longer than the back-off after the faults of one step.
const SETTLES_IN: Duration = Duration::from_secs(120);
/// On a pod: the release that it belongs to, also if that does not declare it.
const TRUTH: &str = "truth";

fn random_exposure(random: &mut Random) -> Value {
    let gateway = random.pick(&[
        json!({}),
        json!({}),
        json!({CLIENT_RATE_LIMIT: "3/s"}),
        json!({BASIC_AUTH_SECRET: "one"}),
        json!({BASIC_AUTH_SECRET: "two", CLIENT_RATE_LIMIT: "9/s"}),
        json!({AUTH_URL: "http://login"}),
        json!({AUTH_URL: "http://other"}),
    ]);
    let mut all = json!({"port": random.pick(&[80, 80, 3000]), "domains": [random.pick(&["a.test", "b.test"])], "gateway": gateway});
    if gateway == json!({}) {
        all["nodePort"] = json!("any");
        all["domains"] = random.pick(&[all["domains"].clone(), json!([])]);
    }
    all
}

fn template(image: &str, exposure: &Value) -> Value {
    json!({
        "metadata": {"labels": {APPLICATION: NAME}, "annotations": {RELEASE: exposure.to_string(), TRUTH: exposure.to_string()}},
        "spec": {"containers": [{"name": NAME, "image": image, "ports": [{"containerPort": exposure["port"]}]}]},
    })
}

fn truth(template: &Value) -> Exposure {
    serde_json::from_str(text(template, "/metadata/annotations/truth")).unwrap()
}

fn object(state: &State, resource: &str) -> Value {
    json!(state.get(resource, "default", NAME).map(|one| &**one))
}

fn live(server: &Server) -> Exposure {
    server.with(|state| {
        Objects::new(NAME, object(state, "services"), object(state, "ingresses")).exposure()
    })
}

/// Half of the applications begin as 0.3.0 created them.
fn set_up(server: &Server, random: &mut Random) {
    create(
        server,
        "nodes",
        json!({"apiVersion": "v1", "kind": "Node"}),
        "n",
    );
    let mut template = template("first", &random_exposure(random));
    if random.percent(50) {
        euston_api::release::annotate(&mut template, RELEASE, None);
        let objects =
            Objects::new(NAME, Value::Null, Value::Null).with(&truth(&template), true, None);
        create(server, "services", objects.service, NAME);
        if !objects.ingress.is_null() {
            create(server, "ingresses", objects.ingress, NAME);
        }
    }
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"labels": {APPLICATION: NAME}},
        "spec": {
            "replicas": 2, "selector": {"matchLabels": {APPLICATION: NAME}}, "template": template, "revisionHistoryLimit": 4,
            "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "100%", "maxUnavailable": 0}},
        },
    });
    create(server, "deployments", deployment, NAME);
}

/// A user's write, as admission passes it on.
fn write(server: &Server, change: impl FnOnce(&mut Value)) {
    let admit = |object: &mut Value| {
        let typed = |object: &Value| serde_json::from_value::<Deployment>(object.clone()).unwrap();
        let old = typed(object);
        change(object);
        let mut new = typed(object);
        carry_over(&mut new, Some(&old));
        *object = json!(new);
    };
    server.with(|state| {
        state
            .update(&target("deployments", NAME), &Value::Null, admit)
            .unwrap()
    });
}

/// Returns a description, and whether it may remove authentication.
fn step(server: &Server, random: &mut Random) -> (String, bool) {
    let sets = server.with(|state| Vec::from_iter(state.list("replicasets").cloned()));
    match random.below(10) {
        0..=2 if !sets.is_empty() => {
            let (set, is_kubectl) = (random.pick(&sets), random.percent(50));
            let mut template = set["spec"]["template"].clone();
            template["metadata"]["labels"]
                .as_object_mut()
                .unwrap()
                .remove(POD_TEMPLATE_HASH);
            let told = format!("roll back to {template}");
            write(server, |deployment| {
                deployment["spec"]["template"] = template;
                if is_kubectl {
                    deployment["metadata"]["annotations"] = set["metadata"]["annotations"].clone();
                }
            });
            (told, false)
        }
        3 => {
            let replicas = random.below(3);
            write(server, |deployment| {
                deployment["spec"]["replicas"] = json!(replicas)
            });
            (format!("scale to {replicas}"), false)
        }
        4 => {
            write(server, |deployment| {
                deployment["spec"]["template"]["metadata"]["annotations"]["restart"] =
                    json!(random.next().to_string())
            });
            ("restart".to_owned(), false)
        }
        _ => {
            let (image, exposure) = (random.pick(&["v1", "v2", BROKEN]), random_exposure(random));
            let (may_open, template) = (random.percent(70), template(image, &exposure));
            let opens = may_open && image != BROKEN && !truth(&template).authenticates();
            write(server, |deployment| {
                deployment["spec"]["template"] = template;
                deployment["spec"]["replicas"] = json!(2);
                let request = json!({"id": random.next().to_string(), "mayOpen": may_open});
                deployment["metadata"]["annotations"][REQUEST] = json!(request.to_string());
            });
            (
                format!("deploy {image} {exposure}, which may open: {may_open}"),
                opens,
            )
        }
    }
}

/// Replays every write. `permits` has the revision of each deployment that may remove authentication, with its template.
fn check_history(state: &State, permits: &[(u64, Value)]) -> Result<(), String> {
    let (mut service, mut ingress, mut pods) = (&Value::Null, &Value::Null, BTreeMap::new());
    let mut private_since = None;
    for change in &state.log {
        let (revision, name) = (change.revision, text(&change.object, "/metadata/name"));
        let now = if change.event == "DELETED" {
            &Value::Null
        } else {
            &*change.object
        };
        match &*change.resource {
            "services" => service = now,
            "ingresses" => ingress = now,
            "pods" if now.is_null() => drop(pods.remove(name)),
            "pods" => drop(pods.insert(name, truth(now))),
            _ => continue,
        }
        let has = |key: &str| ingress["metadata"]["annotations"][key].is_string();
        for (pod, key) in pods
            .iter()
            .flat_map(|(pod, its)| its.gateway.keys().map(move |key| (pod, key)))
        {
            if service["spec"]["type"] == "NodePort" || !ingress.is_null() && !has(key) {
                return Err(format!(
                    "at {revision}, {pod} is reachable without {key}: {service} {ingress}"
                ));
            }
        }
        if has(BASIC_AUTH_SECRET) || has(AUTH_URL) {
            private_since.get_or_insert(revision);
        } else if private_since.take().is_some() {
            let permit = permits.iter().rev().filter(|(at, _)| *at < revision);
            if !permit
                .take(2)
                .any(|(_, template)| pods.values().all(|pod| *pod == truth(template)))
            {
                return Err(format!(
                    "at {revision}, authentication was removed without a successful deployment"
                ));
            }
        }
    }
    Ok(())
}

/// `before` is the exposure at the last check, and `steps` what has happened since.
fn check_result(server: &Server, before: &Exposure, steps: &[bool]) -> Result<(), String> {
    let (spec, now) = (
        server.with(|state| object(state, "deployments"))["spec"].take(),
        live(server),
    );
    let mut wanted = truth(&spec["template"]);
    let serving = server.with(|state| {
        let working = state
            .list("pods")
            .filter(|pod| text(pod, "/spec/containers/0/image") != BROKEN);
        Vec::from_iter(working.map(|pod| truth(pod)))
    });
    if !serving.is_empty() && serving.iter().all(|pod| pod.conflicts_with(&now)) {
        return Err(format!(
            "the pods have {serving:?}\nand the objects {now:?}"
        ));
    }
    let is_right = if before.authenticates() && !now.authenticates() && !steps.contains(&true) {
        false
    } else if spec["replicas"] == 0 {
        true
    } else if text(&spec, "/template/spec/containers/0/image") == BROKEN {
        let keeps_settings = before
            .gateway
            .iter()
            .all(|(key, value)| now.gateway.get(key) == Some(value));
        steps.len() > 1
            || (keeps_settings || serving.is_empty())
                && (before.domains.is_empty() || now.domains == before.domains)
    } else {
        if steps.last() != Some(&true) {
            wanted.keep_authentication(&now);
        }
        now == wanted
    };
    is_right.then_some(()).ok_or(format!(
        "the release has {wanted:?}\nthe objects had {before:?}\nand have {now:?}"
    ))
}

async fn play(seed: u64, trouble: FaultRates) {
    let (server, mut random) = (Server::new(seed), Random::new(seed ^ 0xface));
    set_up(&server, &mut random);
    let _cluster = Cluster::start(&server, None);
    sleep(Duration::from_secs(5)).await;
    let (mut before, mut steps, mut permits) = (live(&server), Vec::new(), Vec::new());
    let mut told = vec![format!("seed {seed}, from {before:?}:")];
    for number in 1..=STEPS {
        *server.0.trouble.lock() = trouble;
        if random.percent(30) {
            *server.0.writes_left.lock() = Some(1 + random.below(25));
        }
        let (what, opens) = step(&server, &mut random);
        let (revision, mut spec) = server.with(|state| {
            (
                state.revision(),
                object(state, "deployments")["spec"].take(),
            )
        });
        told.push(format!("{revision}: {what}"));
        permits.extend(opens.then(|| (revision, spec["template"].take())));
        steps.push(opens);
        let pause_max = random.pick(&[1, 100, 1000, 4000]);
        sleep(Duration::from_millis(random.below(pause_max))).await;
        if number == STEPS || random.percent(35) && spec["replicas"] != 0 {
            *server.0.trouble.lock() = FaultRates::default();
            sleep(SETTLES_IN).await;
            if let Err(why) = check_result(&server, &before, &steps) {
                panic!("{}\n{why}", told.join("\n  "));
            }
            told.push("settled".to_owned());
            (before, steps) = (live(&server), Vec::new());
        }
    }
    if let Err(why) = server.with(|state| check_history(state, &permits)) {
        panic!("{}\n{why}", told.join("\n  "));
    }
}

#[tokio::test(start_paused = true)]
async fn every_sequence_ends_in_one_release_and_never_exposes_a_private_pod() {
    for seed in FOUND.into_iter().chain(seeds()) {
        let trouble = FaultRates {
            writes: seed % 4 * 4,
            watches: seed % 3 * 5,
            lag_ms: seed % 5 * 100,
        };
        play(seed, trouble).await;
    }
}
