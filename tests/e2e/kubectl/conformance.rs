//! What Kubernetes' conformance tests of nodes and volumes look at, with Wasm guests. docs/reference/conformance.md says which of
//! them that is, and what differs.

use super::at_hand;
use super::steps::Step;
use crate::cluster::Cluster;

const PODS: &str = include_str!("conformance.yaml");

/// A pod, and lines that it prints.
const PRINTED: &[(&str, &[&str])] = &[
    (
        "given",
        &[
            "arg 0: run",
            "arg 1: foo-value",
            "env p-map.data-1=value-1",
            "env p-map.1-data=digit",
            "env p_secret_data-1=secret-1",
            "env CPU_LIMIT=2",
            "env MEMORY_LIMIT=67108864",
            "env CPU_REQUEST=250",
            "env HOST_IPS=127.0.0.1",
            "env HOSTNAME=busy",
            "env FOOBAR=foo-value;;$(NONE) $(FOO)",
            "file /etc/hosts: # Kubernetes-managed hosts file.",
            "123.45.67.89\tfoo\tbar",
            "busy.bees.conformance.svc.cluster.local\tbusy",
            "file /volumes/map/path/to/data-2: value-2",
            "file /volumes/map/raw: stream did not contain valid UTF-8",
            "file /volumes/again/path/to/data-2: value-2",
            "file /volumes/secret/data-1: secret-1",
            "file /volumes/downward/podname: given",
            "file /volumes/downward/labels: app=\"a\"\ntier=\"b\"",
            "note=\"\\\"x\\\"\"",
            "file /volumes/downward/cpu_limit: 2",
            "file /volumes/downward/memory_request: 33554432",
            "file /volumes/projected/map/data-1: value-1",
            "file /volumes/projected/secret/data-1: secret-1",
            "file /volumes/projected/podname: given",
            "file /volumes/projected/token: ey",
        ],
    ),
    ("filled", &["env DB=address", "env HOSTNAME=db.example"]),
];

const STEPS: &[Step] = &[
    // Volumes follow changes of their sources.
    (
        "wait pod/follows --for=condition=Ready --timeout=50s",
        "",
        true,
        "condition met",
    ),
    (
        "exec follows -- cat /downward/labels",
        "",
        true,
        "key1=\"value1\"",
    ),
    ("label pod follows key2=value2", "", true, "labeled"),
    (
        r#"patch configmap changes -p {"data":{"data-1":"value-2","data-2":"new"}}"#,
        "",
        true,
        "patched",
    ),
    ("delete configmap goes", "", true, "deleted"),
    (
        "create configmap comes --from-literal=data-1=late",
        "",
        true,
        "created",
    ),
    // Paths that lead nowhere until the pod says more.
    (
        "get pod climbs expands -o jsonpath={.items[*].status.containerStatuses[0].state.waiting.reason}",
        "",
        true,
        "CreateContainerConfigError CreateContainerConfigError",
    ),
    ("annotate pod expands part=mine", "", true, "annotated"),
    (
        "wait pod/expands --for=condition=Ready --timeout=50s",
        "",
        true,
        "condition met",
    ),
    ("exec -i expands -- put /part/file", "x", true, ""),
    ("exec expands -- cat /whole/mine/sub/file", "", true, "x"),
    // Pods that end.
    (
        "wait pod/fails-to-begin --for=jsonpath={.status.phase}=Failed --timeout=50s",
        "",
        true,
        "condition met",
    ),
    (
        "get pod fails-to-begin -o jsonpath={.status.containerStatuses[0].state.waiting.reason}",
        "",
        true,
        "PodInitializing",
    ),
    (
        "get pod last-words -o jsonpath={.status.containerStatuses[*].state.terminated.message}",
        "",
        true,
        "DONE OWN crasher: about to exit 3",
    ),
    (
        "wait pod/read-only --for=jsonpath={.status.phase}=Failed --timeout=50s",
        "",
        true,
        "condition met",
    ),
    // The generation counts changes of the spec, and the deletion.
    (
        "get pod follows -o jsonpath={.metadata.generation}{.status.observedGeneration}",
        "",
        true,
        "11",
    ),
    (
        "patch pod follows -p {\"spec\":{\"activeDeadlineSeconds\":1000}}",
        "",
        true,
        "patched",
    ),
    (
        "wait pod/follows --for=jsonpath={.status.observedGeneration}=2 --timeout=50s",
        "",
        true,
        "condition met",
    ),
    (
        "patch pod follows -p {\"spec\":{\"activeDeadlineSeconds\":1}}",
        "",
        true,
        "patched",
    ),
    (
        "wait pod/follows --for=jsonpath={.status.reason}=DeadlineExceeded --timeout=50s",
        "",
        true,
        "condition met",
    ),
    (
        "events --for=pod/follows",
        "",
        true,
        "Pod was active on the node longer than the specified deadline",
    ),
];

/// Files that come, change and go while their pod runs; what a volume shows takes a moment.
const FOLLOWS: &[(&str, bool, &str)] = &[
    ("/downward/labels", true, "key2=\"value2\""),
    ("/changes/data-1", true, "value-2"),
    ("/changes/data-2", true, "new"),
    ("/goes/data-1", false, ""),
    ("/comes/data-1", true, "late"),
];

mod nightly {
    use super::*;

    #[test]
    fn pods_are_given_what_conformance_tests_look_for() {
        let Some(kubectl) = at_hand().pop() else {
            return;
        };
        let cluster = Cluster::start(&[]);
        cluster.push_guests(&["envprint", "toolbox", "crasher"]);
        let namespace = "conformance";
        let create = format!("create namespace {namespace}");
        kubectl.expect(&cluster, "default", &create, "", (true, "created"));
        kubectl.expect(&cluster, namespace, "apply -f -", PODS, (true, "created"));
        for (pod, lines) in PRINTED {
            for line in *lines {
                let logs = format!("logs {pod}");
                kubectl.expect(&cluster, namespace, &logs, "", (true, line));
            }
        }
        let (before, after) = STEPS.split_at(6);
        for (line, input, succeeds, prints) in before {
            kubectl.expect(&cluster, namespace, line, input, (*succeeds, prints));
        }
        for (file, is_there, says) in FOLLOWS {
            let read = format!("exec follows -- cat {file}");
            kubectl.comes(&cluster, namespace, &read, (*is_there, says));
        }
        for (line, input, succeeds, prints) in after {
            kubectl.expect(&cluster, namespace, line, input, (*succeeds, prints));
        }
    }
}
