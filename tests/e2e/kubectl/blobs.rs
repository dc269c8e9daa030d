//! `wasi:blobstore` without a volume.

use super::session::Session;

/// Runs the guest to its end in a pod of `application`, checks its log, and deletes the pod.
fn run(session: &Session, application: &str, node: &str, existed: bool) {
    let pod = format!("{application}-{node}");
    session.apply(&format!(
        "
apiVersion: v1
kind: Pod
metadata: {{name: {pod}, annotations: {{euston.dev/replicated-data: {application}}}}}
spec:
  restartPolicy: Never
  nodeSelector: {{kubernetes.io/hostname: {node}}}
  containers: [{{name: main, image: wasmcloud-probe:v1}}]
"
    ));
    for line in [
        r#"objects (["moved"], true)"#,
        &format!("container existed {existed}"),
        "visible before finish false",
        "range 234 of 200000",
        "intact true",
    ] {
        session.prints(&format!("logs {pod}"), line);
    }
    session.prints(&format!("delete pod {pod}"), "deleted");
}

#[test]
fn an_applications_pods_share_blobs_across_nodes_and_restarts() {
    let Some(session) = Session::start(&["--nodes", "2"]) else {
        return;
    };
    session.cluster.push_guests(&["wasmcloud-probe"]);
    run(&session, "jar", "node-1", false);
    let session = session.restart(&["--nodes", "2"]);
    run(&session, "jar", "node-2", true);
    run(&session, "other", "node-2", false);
    session.prints(
        "get database jar.wasi.blobstore -o jsonpath={.spec.type}",
        "Blobs",
    );
}
