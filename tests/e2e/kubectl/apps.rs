//! What Kubernetes' conformance tests of workloads and scheduling look at (sig-apps, sig-scheduling), with Wasm guests.
//!
//! Each part has a namespace of its own and runs beside the others, as nearly all their time is waiting.

mod jobs;
mod mistakes;
mod places;
mod replicas;
mod schedules;
mod sets;

use super::steps::Step;
use super::{Kubectl, at_hand};
use crate::cluster::Cluster;

const PARTS: &[(&str, &[Step])] = &[
    ("conformance-jobs", jobs::STEPS),
    ("conformance-mistakes", mistakes::STEPS),
    ("conformance-places", places::STEPS),
    ("conformance-replicas", replicas::STEPS),
    ("conformance-schedules", schedules::STEPS),
    ("conformance-sets", sets::STEPS),
];

/// Runs the steps of a part. What a line `NAME=get ...` prints stands for `$NAME` in the lines after it, and `$NS` for the
/// part's namespace.
fn play(kubectl: &Kubectl, cluster: &Cluster, namespace: &str, steps: &[Step]) {
    let create = format!("create namespace {namespace}");
    kubectl.expect(cluster, "default", &create, "", (true, "created"));
    let mut known = vec![("$NS".to_owned(), namespace.to_owned())];
    for (line, input, succeeds, prints) in steps {
        let filled = |text: &str| {
            let fill = |text: String, (name, value): &(String, String)| text.replace(name, value);
            known.iter().fold(text.to_owned(), fill)
        };
        let (line, input, wanted) = (filled(line), filled(input), (*succeeds, *prints));
        match line.split_once("=get ") {
            Some((name, rest)) if name.bytes().all(|byte| byte.is_ascii_uppercase()) => {
                let look = format!("get {rest}");
                let value = kubectl.does(cluster, namespace, &look, "", wanted, true);
                // Inserted first, so that it shadows an older variable of that name.
                known.insert(0, (format!("${name}"), value));
            }
            _ => kubectl.expect(cluster, namespace, &line, &input, wanted),
        }
    }
}

mod nightly {
    use super::*;

    #[test]
    fn workloads_do_what_conformance_tests_look_for() {
        let Some(kubectl) = at_hand().pop() else {
            return;
        };
        let cluster = Cluster::start(&["--nodes", "2"]);
        cluster.push_guests(&["counter", "crasher", "hello", "toolbox"]);
        std::thread::scope(|scope| {
            for (namespace, steps) in PARTS {
                let (kubectl, cluster) = (&kubectl, &cluster);
                scope.spawn(move || play(kubectl, cluster, namespace, steps));
            }
        });
    }
}
