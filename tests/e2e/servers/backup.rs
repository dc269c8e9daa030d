//! Backups and restores.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use euston_tests::wait::until;
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::{ConfigMap, Node, PersistentVolume, Pod};
use kube::ResourceExt;
use kube::api::{Api, ListParams, PostParams};
use serde_json::{Value, json};

use super::{Machine, Site, available, config_map, deployment};
use crate::cluster::{binary, guest};
use crate::web::{get_once, node_port};

#[track_caller]
fn assert_fails(output: &Output, words: &str) {
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains(words), "{error}");
}

/// Waits until the pods of the namespace `default` are `count` ready ones on `nodes`.
async fn running(client: &kube::Client, count: usize, nodes: &[&str]) {
    let pods: Api<Pod> = Api::default_namespaced(client.clone());
    until(&format!("{count} pods run on {nodes:?}"), || async {
        let pods = pods.list(&ListParams::default()).await.unwrap().items;
        let state = |pod: &Pod| {
            let pod = serde_json::to_value(pod).unwrap();
            let ready = pod["status"]["containerStatuses"][0]["ready"] == true;
            let node = pod["spec"]["nodeName"].as_str().unwrap_or_default();
            (
                ready && nodes.contains(&node),
                format!("{} on {node}", pod["metadata"]["name"]),
            )
        };
        let states: Vec<_> = pods.iter().map(state).collect();
        let all = states.len() == count && states.iter().all(|state| state.0);
        all.then_some(()).ok_or(format!("{states:?}"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_command_restores_the_applications_on_another_machine_without_the_old_nodes() {
    const PORT: u16 = 31_793;
    let site = Site::new(93);
    let old = [
        site.server(1, None, &["--no-agent"]),
        site.agent(1),
        site.agent(2),
    ];
    let client = old[0].client().await;
    site.ask("s1", &["image", "push", &guest("hello.wasm"), "hello:v1"]);
    let create = PostParams::default();
    let deployments: Api<Deployment> = Api::default_namespaced(client.clone());
    deployments
        .create(&create, &deployment("web", 2))
        .await
        .unwrap();
    node_port(&client, "web", PORT).await;
    let spec = |mounts: Value| json!({"containers": [{"name": "main", "image": "hello:v1", "volumeMounts": mounts}]});
    let labels = json!({"app": "db"});
    let set = json!({"metadata": {"name": "db"}, "spec": {
        "serviceName": "db", "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": spec(json!([{"name": "data", "mountPath": "/data"}]))},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": {
            "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}},
        }}],
    }});
    let sets: Api<StatefulSet> = Api::default_namespaced(client.clone());
    sets.create(&create, &serde_json::from_value(set).unwrap())
        .await
        .unwrap();
    let bare = json!({"metadata": {"name": "bare"}, "spec": spec(json!([]))});
    let pods: Api<Pod> = Api::default_namespaced(client.clone());
    pods.create(&create, &serde_json::from_value(bare).unwrap())
        .await
        .unwrap();
    running(&client, 4, &["w1", "w2"]).await;

    let backups = format!("{}/", site.data("backups").display());
    let saved = site.ask("s1", &["backup", "save", &backups]);
    let archive = saved["archive"].as_str().unwrap();
    assert_eq!(
        std::fs::metadata(archive).unwrap().permissions().mode() & 0o777,
        0o600
    );
    assert_fails(
        &site.euston("s1", &["backup", "save", archive]),
        "it exists",
    );
    let listed = Command::new("tar").args(["-tf", archive]).output().unwrap();
    assert!(
        listed.status.success() && String::from_utf8_lossy(&listed.stdout).contains("pki/ca.key\n")
    );
    drop(old);

    let whole = std::fs::read(archive).unwrap();
    let mut changed = whole.clone();
    changed[whole.len() / 2] ^= 1;
    let (bad, target) = (site.data("bad.tar"), site.data("s2"));
    let restore = |from: &Path, into: &Path| {
        let (from, into) = (from.to_str().unwrap(), into.to_str().unwrap());
        site.euston(
            "s1",
            &[
                "backup",
                "restore",
                from,
                "--name",
                "s2",
                "--data-dir",
                into,
            ],
        )
    };
    for (bytes, expect) in [
        (&changed[..], "damaged"),
        (&whole[..whole.len() - 600], "truncated"),
    ] {
        std::fs::write(&bad, bytes).unwrap();
        assert_fails(&restore(&bad, &target), expect);
        assert!(!target.exists());
    }
    assert_fails(&restore(archive.as_ref(), &site.data("s1")), "not empty");

    let flags = ["--restore-from", &backups, "--restore-node-grace", "1s"];
    let mut new = site.server(2, None, &flags);
    let client = new.client().await;
    running(&client, 4, &["s2"]).await;
    let url = format!("http://{}:{PORT}/", site.address(2));
    until("the Service responds", || get_once(&url)).await;
    let nodes = Api::<Node>::all(client.clone())
        .list(&ListParams::default())
        .await
        .unwrap();
    assert_eq!(nodes.iter().map(Node::name_any).collect::<Vec<_>>(), ["s2"]);
    let volumes = Api::<PersistentVolume>::all(client.clone())
        .list(&ListParams::default())
        .await
        .unwrap();
    let policy = |volume: PersistentVolume| {
        volume
            .spec
            .unwrap()
            .persistent_volume_reclaim_policy
            .unwrap()
    };
    let mut policies: Vec<_> = volumes.into_iter().map(policy).collect();
    policies.sort();
    assert_eq!(
        policies,
        ["Delete", "Retain"],
        "the lost node's volume is kept"
    );
    let ca = |name: &str| std::fs::read(site.data(name).join("pki/ca.crt")).unwrap();
    assert_eq!(ca("s1"), ca("s2"));

    // The same command line starts the restored server again, and does not restore a second time.
    let maps: Api<ConfigMap> = Api::default_namespaced(client.clone());
    maps.create(&create, &config_map("later")).await.unwrap();
    new.kill();
    let again = site.server(2, None, &flags);
    let client = again.client().await;
    Api::<ConfigMap>::default_namespaced(client.clone())
        .get("later")
        .await
        .unwrap();
    available(&client, "web", 2).await;
}

/// moto's S3 server, which returns two keys per page of a listing. Its certificate is its own CA.
struct S3Server {
    child: Child,
    python: PathBuf,
    endpoint: String,
    certificate: PathBuf,
}

impl S3Server {
    async fn start(site: &Site) -> Option<Self> {
        let address = site.address(200);
        let identity = test_support::Identity::self_signed(&[&address]);
        let (certificate, key) = (site.data("s3.crt"), site.data("s3.key"));
        std::fs::write(&certificate, &identity.certificate).unwrap();
        std::fs::write(&key, &identity.key).unwrap();
        let python = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/tools/s3/bin/python");
        let child = Command::new(&python)
            .args(["-m", "moto.server", "-H", &address, "-p", "9000"])
            .arg("--ssl-cert")
            .arg(&certificate)
            .arg("--ssl-key")
            .arg(key)
            .env("MOTO_S3_DEFAULT_MAX_KEYS", "2")
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .ok()?;
        let endpoint = format!("https://{address}:9000");
        let server = Self {
            child,
            python,
            endpoint,
            certificate,
        };
        until("the S3 server listens", || async {
            let connected = tokio::net::TcpStream::connect((&*address, 9000)).await;
            connected.map_err(|error| error.to_string())
        })
        .await;
        Some(server)
    }

    /// Runs Python with boto3's client as `s3`, and returns what it prints.
    fn boto(&self, code: &str) -> String {
        let endpoint = &self.endpoint;
        let code =
            format!("import boto3\ns3 = boto3.client('s3', endpoint_url='{endpoint}')\n{code}");
        let output = with_credentials(Command::new(&self.python))
            .args(["-c", &code])
            .env("AWS_CA_BUNDLE", &self.certificate)
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).unwrap()
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn with_credentials(mut command: Command) -> Command {
    command.envs([
        ("AWS_ACCESS_KEY_ID", "test"),
        ("AWS_SECRET_ACCESS_KEY", "test"),
        ("AWS_DEFAULT_REGION", "us-east-1"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("NO_PROXY", "*"),
    ]);
    command
}

/// Waits until a schedule has replaced its first archive, and has `keep` of them.
async fn retained(list: impl Fn() -> Value, keep: usize) {
    let scheduled = || -> Vec<Value> {
        let all = list().as_array().unwrap().clone();
        all.into_iter()
            .filter(|one| one["scheduled"] == true)
            .collect()
    };
    let first = until("a backup is taken", || async {
        scheduled().first().cloned().ok_or("none".to_owned())
    })
    .await;
    until("the oldest backup is deleted", || async {
        let now = scheduled();
        (now.len() == keep && !now.contains(&first))
            .then_some(())
            .ok_or(format!("{now:?}"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scheduled_backups_are_retained_in_s3_and_in_a_directory() {
    let site = Site::new(94);
    let Some(s3) = S3Server::start(&site).await else {
        return test_support::missing("moto: tests/fetch-s3.sh");
    };
    s3.boto("s3.create_bucket(Bucket='backups')\ns3.put_object(Bucket='backups', Key='a b/README', Body=b'')");
    let location = "s3://backups/a b";
    let euston = |args: &[&str]| {
        let mut command = with_credentials(Command::new(binary()));
        command.args(args).args(["--s3-endpoint", &s3.endpoint]);
        command.arg("--s3-ca-file").arg(&s3.certificate);
        command.env("KUBECONFIG", site.kubeconfig("s1"));
        command
    };
    let json_of = |args: &[&str]| -> Value {
        let output = euston(args).args(["-o", "json"]).output().unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        serde_json::from_slice(&output.stdout).unwrap()
    };
    let server = |name: &str, host: u8, more: &[&str]| {
        let mut command = euston(&[
            "server",
            "--no-agent",
            "--name",
            name,
            "--address",
            &site.address(host),
        ]);
        Machine::spawn(command.args(more).arg("--data-dir").arg(site.data(name)))
    };
    let schedule = [
        "--backup-interval",
        "1s",
        "--backup-keep",
        "3",
        "--backup-to",
    ];
    let first = server("s1", 1, &[&schedule[..], &[location]].concat());
    retained(|| json_of(&["backup", "list", location]), 3).await;
    let request = http::Request::get("/metrics").body(Vec::new()).unwrap();
    let metrics = first.client().await.request_text(request).await.unwrap();
    assert!(
        metrics.contains("\neuston_backup_failures_total 0\n"),
        "{metrics}"
    );
    assert!(!metrics.contains("\neuston_backup_last_success_timestamp_seconds 0\n"));
    // A bucket with a default retention refuses an object without a checksum.
    s3.boto(
        "s3.create_bucket(Bucket='locked', ObjectLockEnabledForBucket=True)\n\
         s3.put_object_lock_configuration(Bucket='locked', ObjectLockConfiguration={'ObjectLockEnabled': 'Enabled', \
         'Rule': {'DefaultRetention': {'Mode': 'COMPLIANCE', 'Days': 1}}})",
    );
    json_of(&["backup", "save", "s3://locked"]);
    drop(first);

    // A custom section of 2^24 bytes makes an image that needs three parts.
    let mut module = std::fs::read(guest("hello.wasm")).unwrap();
    module.extend([0, 0x80, 0x80, 0x80, 0x08, 1, b'x']);
    module.resize(module.len() + (1 << 24) - 2, 7);
    let file = site.data("large.wasm");
    std::fs::write(&file, module).unwrap();
    let first = site.server(1, None, &["--no-agent"]);
    site.ask("s1", &["image", "push", file.to_str().unwrap(), "large:v1"]);
    let saved = json_of(&["backup", "save", location, "--s3-part-size", "8Mi"]);
    let key = saved["archive"]
        .as_str()
        .unwrap()
        .strip_prefix("s3://backups/")
        .unwrap();
    let head = s3.boto(&format!(
        "head = s3.head_object(Bucket='backups', Key='{key}')\ns3.head_object(Bucket='backups', Key='a b/README')\n\
         print(head['ContentLength'], head['ETag'][-3:-1])"
    ));
    assert_eq!(head, format!("{} -3\n", saved["bytes"]));
    let wrong = euston(&["backup", "save", "s3://absent"]).output().unwrap();
    assert_fails(&wrong, "NoSuchBucket");
    drop(first);

    let dir = site.data("backups");
    let dir = dir.to_str().unwrap();
    let _restored = server(
        "s2",
        2,
        &[&schedule[..], &[dir, "--restore-from", location]].concat(),
    );
    assert!(
        site.ask("s2", &["image", "list"])
            .to_string()
            .contains("large")
    );
    retained(|| site.ask("s2", &["backup", "list", dir]), 3).await;
    assert_eq!(
        site.ask("s2", &["backup", "verify", dir])["imageBlobs"],
        saved["imageBlobs"]
    );
}
