//! Probes, hooks, termination messages, debugging and resizing of pods, through kubectl.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::sync::mpsc;

use euston_tests::wait::PATIENCE;

use super::steps::Step;
use super::{Kubectl, at_hand};
use crate::cluster::{Cluster, finish};

/// `careful` is Ready only after its hook and its probe; `ailing` always fails its probe; `remote`
/// speaks gRPC's health protocol and reports its second probed service as not serving.
const PODS: &str = r#"
apiVersion: v1
kind: Pod
metadata: { name: careful }
spec:
  terminationGracePeriodSeconds: 2
  containers:
    - name: main
      image: toolbox:v1
      args: [sleep]
      lifecycle: { postStart: { exec: { command: [write, /data/ready, "yes"] } } }
      # On a busy machine the hook takes its time, and so does an answer: neither is a failure here.
      startupProbe: { exec: { command: [cat, /data/ready] }, periodSeconds: 1, timeoutSeconds: 60, failureThreshold: 60 }
      readinessProbe: { exec: { command: [cat, /data/ready] }, periodSeconds: 1 }
      resources: { requests: { cpu: 100m, memory: 64Mi }, limits: { cpu: 500m, memory: 128Mi } }
      volumeMounts: [{ name: data, mountPath: /data }]
  volumes: [{ name: data, emptyDir: {} }]
---
apiVersion: v1
kind: Pod
metadata: { name: ailing }
spec:
  containers:
    - name: main
      image: toolbox:v1
      args: [sleep]
      livenessProbe: { exec: { command: [cat, /none] }, periodSeconds: 1, failureThreshold: 1 }
---
apiVersion: v1
kind: Pod
metadata: { name: remote }
spec:
  containers:
    - name: main
      image: hello:v1
      ports: [{ containerPort: 5000 }]
      startupProbe: { grpc: { port: 5000 }, periodSeconds: 1, timeoutSeconds: 60 }
      livenessProbe: { exec: { command: [cat] }, periodSeconds: 1, failureThreshold: 1 }
      readinessProbe: { httpGet: { port: 5000, path: /healthz, scheme: HTTPS }, periodSeconds: 1 }
---
apiVersion: v1
kind: Pod
metadata: { name: asleep }
spec:
  containers:
    - name: main
      image: hello:v1
      readinessProbe: { grpc: { port: 80, service: asleep }, periodSeconds: 1 }
"#;

const STEPS: &[Step] = &[
    ("apply -f -", PODS, true, "pod/careful created"),
    (
        "wait pod/careful pod/remote --for=condition=Ready --timeout=50s",
        "",
        true,
        "pod/remote condition met",
    ),
    (
        "wait pod/ailing --for=jsonpath={.status.containerStatuses[0].lastState.terminated.finishedAt} --timeout=50s",
        "",
        true,
        "condition met",
    ),
    (
        "events --for=pod/ailing",
        "",
        true,
        "Liveness probe failed: cat /none: ",
    ),
    (
        "events --for=pod/ailing",
        "",
        true,
        "Container main failed liveness probe, will be restarted",
    ),
    (
        "events --for=pod/asleep",
        "",
        true,
        "Readiness probe failed: service unhealthy (responded with \"NOT_SERVING\")",
    ),
    // A probe that cannot run does not count as a failure.
    (
        "events --for=pod/remote",
        "",
        true,
        "Liveness probe errored and resulted in unknown state: the image cannot be run as a command",
    ),
    (
        "get pod remote -o jsonpath={.status.containerStatuses[0].restartCount}",
        "",
        true,
        "0",
    ),
    // The termination message.
    (
        "run last --image=toolbox:v1 --restart=Never -- write /dev/termination-log so long",
        "",
        true,
        "created",
    ),
    (
        "wait pod/last --for=jsonpath={.status.phase}=Succeeded --timeout=50s",
        "",
        true,
        "condition met",
    ),
    (
        "get pod last -o jsonpath={.status.containerStatuses[0].state.terminated.message}",
        "",
        true,
        "so long",
    ),
    // A debug container reads the files of its target.
    (
        "debug careful --image=toolbox:v1 --target=main -c look -- cat /proc/1/root/data/ready",
        "",
        true,
        "Targeting container \"main\"",
    ),
    (
        "wait pod/careful --for=jsonpath={.status.ephemeralContainerStatuses[0].state.terminated.exitCode}=0 --timeout=50s",
        "",
        true,
        "condition met",
    ),
    ("logs careful -c look", "", true, "yes"),
    (
        "debug careful --image=toolbox:v1 -i -c talk",
        "hello\nbye\n",
        true,
        "you said \"bye\"",
    ),
    // More memory, without a restart.
    (
        r#"patch pod careful --subresource=resize -p {"spec":{"containers":[{"name":"main","resources":{"limits":{"memory":"256Mi"}}}]}}"#,
        "",
        true,
        "patched",
    ),
    (
        "wait pod/careful --for=jsonpath={.status.containerStatuses[0].resources.limits.memory}=256Mi --timeout=50s",
        "",
        true,
        "condition met",
    ),
    (
        r#"patch pod careful --subresource=resize -p {"spec":{"containers":[{"name":"main","resources":{"requests":{"cpu":"999"},"limits":{"cpu":"999"}}}]}}"#,
        "",
        true,
        "patched",
    ),
    (
        "wait pod/careful --for=condition=PodResizePending --timeout=50s",
        "",
        true,
        "condition met",
    ),
    (
        "get pod careful -o jsonpath={.status.conditions[*].reason}{.status.containerStatuses[0].restartCount}",
        "",
        true,
        "Infeasible",
    ),
    (
        "get pod careful -o jsonpath={.status.containerStatuses[0].restartCount}{.status.containerStatuses[0].resources.limits.cpu}",
        "",
        true,
        "0500m",
    ),
    // The image of a running pod.
    (
        "set image pod/careful main=toolbox:v2",
        "",
        true,
        "image updated",
    ),
    (
        "wait pod/careful --for=jsonpath={.status.containerStatuses[0].restartCount}=1 --timeout=50s",
        "",
        true,
        "condition met",
    ),
    (
        "events --for=pod/careful",
        "",
        true,
        "Container main definition changed, will be restarted",
    ),
];

fn pods_are_asked_told_debugged_and_resized(kubectl: &Kubectl) {
    let cluster = Cluster::start(&[]);
    cluster.push_guests(&["toolbox", "hello"]);
    let again = cluster.push(&crate::cluster::guest("toolbox.wasm"), "toolbox:v2");
    assert!(again.status.success());
    let namespace = "life";
    let create = format!("create namespace {namespace}");
    kubectl.expect(&cluster, "default", &create, "", (true, "created"));
    for (line, input, succeeds, prints) in STEPS {
        kubectl.expect(&cluster, namespace, line, input, (*succeeds, prints));
    }
}
test_with_each_kubectl!(pods_are_asked_told_debugged_and_resized);

#[test]
fn somebody_types_at_a_terminal() {
    let cluster = Cluster::start(&[]);
    cluster.push_guests(&["toolbox"]);
    for kubectl in &at_hand() {
        types(kubectl, &cluster);
    }
}

/// kubectl wants a real terminal; `script` makes one.
fn types(kubectl: &Kubectl, cluster: &Cluster) {
    let run = "run talk -it --rm --restart=Never --image=toolbox:v1";
    let inner = kubectl.command(cluster, "default", run);
    let words: Vec<_> = std::iter::once(inner.get_program())
        .chain(inner.get_args())
        .map(|word| word.to_string_lossy())
        .collect();
    let child = Command::new("script")
        .args(["-qec", &words.join(" "), "/dev/null"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn();
    let Ok(mut child) = child else {
        return test_support::missing("`script` from util-linux, to give kubectl a terminal");
    };
    let (tell, lines) = mpsc::channel();
    let mut screen = BufReader::new(child.stdout.take().unwrap());
    std::thread::spawn(move || {
        let mut line = Vec::new();
        while screen.read_until(b'\n', &mut line).is_ok_and(|n| n > 0) {
            if tell
                .send(String::from_utf8_lossy(&line).into_owned())
                .is_err()
            {
                return;
            }
            line.clear();
        }
    });
    let mut keys = child.stdin.take().unwrap();
    for (expected, typed) in [
        ("try pressing enter", "one\r"),
        // Two wrong letters are taken back.
        ("you said \"one\"", "xx\x7f\x7fbye\r"),
        ("you said \"bye\"", ""),
    ] {
        let mut seen = Vec::new();
        while !seen
            .last()
            .is_some_and(|line: &String| line.contains(expected))
        {
            match lines.recv_timeout(PATIENCE) {
                Ok(line) => seen.push(line),
                Err(error) => panic!("{}: {expected:?}: {error} after {seen:?}", kubectl.version),
            }
        }
        keys.write_all(typed.as_bytes()).unwrap();
    }
    drop(keys);
    assert!(finish(child, run).status.success());
}
