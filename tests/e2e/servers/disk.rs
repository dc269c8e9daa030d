//! A server whose disk is a small tmpfs, in a mount namespace of its own.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;

use euston_tests::wait::until;
use kube::Api;
use serde_json::{Value, json};

use super::{Machine, Site, binary, guest};
use crate::cloud::Kubectl;
use crate::harness::site::assert_fails;

/// The data log's reserve, which is never written, and about 100 MiB for pods.
const MOUNT: &str = r#"mount -t tmpfs -o size=700m,nr_inodes=14000 none "$0" && mkdir "$0/host" && mount -t tmpfs -o size=16m none /dev/shm && exec "$@""#;
const CLASS: &str = "
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: sized}
provisioner: local-path.euston.dev
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
parameters: {enforceSize: 'true'}";
const GUESTS: [(&str, &str); 5] = [
    ("p1", "toolbox.wasip1.wasm"),
    ("p2", "toolbox.wasm"),
    ("p3", "toolbox-p3.wasm"),
    ("sql", "spin-databases.wasip1.wasm"),
    ("blobs", "wasmcloud-probe.wasm"),
];
const NO_SPACE: [&str; 2] = ["No space left on device", "InsufficientSpace"];
const METRICS: &str = "get --raw /api/v1/nodes/s1/proxy/metrics";

struct Server {
    machine: Machine,
    kubectl: Kubectl,
    /// The data directory, as this process sees it.
    disk: PathBuf,
    site: Site,
}

impl Server {
    async fn start() -> Option<Self> {
        let site = Site::new();
        let data = site.data("s1");
        fs::create_dir(&data).unwrap();
        let confined = || {
            let mut command = Command::new("unshare");
            command
                .args(["--mount", "sh", "-c", MOUNT])
                .arg(site.dir.path());
            command
        };
        if !confined()
            .arg("true")
            .status()
            .is_ok_and(|status| status.success())
        {
            test_support::missing("root, to mount a tmpfs");
            return None;
        }
        let server = site.command("server", "s1", 1);
        let machine = Machine::spawn(
            confined()
                .arg(binary())
                .args(server.get_args())
                .arg("--allow-host-path"),
        );
        let disk = PathBuf::from(format!(
            "/proc/{}/root{}",
            machine.child.id(),
            data.display()
        ));
        fs::copy(disk.join("kubeconfig"), site.kubeconfig("s1")).unwrap();
        for (name, file) in GUESTS {
            site.ask(
                "s1",
                &["image", "push", &guest(file), &format!("{name}:v1")],
            );
        }
        let kubectl = site.kubectl("s1");
        kubectl.apply(CLASS);
        kubectl.run("create namespace quiet", "").unwrap();
        kubectl
            .shows("-n quiet get serviceaccounts", "default")
            .await;
        Some(Self {
            machine,
            kubectl,
            disk,
            site,
        })
    }

    #[track_caller]
    fn run(&self, line: &str) -> String {
        self.kubectl.run(line, "").expect(line)
    }

    #[track_caller]
    fn fails(&self, line: &str, any: [&str; 2]) {
        let error = self.kubectl.run(line, "").expect_err(line);
        assert!(
            any.iter().any(|text| error.contains(text)),
            "{line}: {error}"
        );
    }

    /// Creates a claim, and returns a pod's volume for it.
    fn claim(&self, name: &str, class: &str, size: &str) -> Value {
        let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": {
            "storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}});
        self.kubectl.apply(&claim.to_string());
        json!({"name": name, "persistentVolumeClaim": {"claimName": name}})
    }

    /// Creates a pod with a container for each image. A volume is mounted at `/NAME`, and the one named `root` at `/`.
    fn pod(&self, (namespace, name): (&str, &str), images: &[&str], volumes: &[Value]) {
        let mounts = volumes.iter().map(|volume| {
            let name = volume["name"].as_str().unwrap();
            json!({"name": name, "mountPath": format!("/{}", name.replace("root", ""))})
        });
        let mounts: Vec<_> = mounts.collect();
        let container = |image| json!({"name": image, "image": format!("{image}:v1"), "args": ["sleep"], "volumeMounts": mounts});
        // The guest `blobs` takes its argument for the name of a bucket.
        let annotations = json!({euston_api::keyvalue::ANNOTATION: "sleep"});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": namespace, "annotations": annotations}, "spec": {
            "restartPolicy": "Never", "terminationGracePeriodSeconds": 1, "volumes": volumes,
            "containers": Vec::from_iter(images.iter().map(container))}});
        self.kubectl.apply(&pod.to_string());
    }

    fn free_mib(&self) -> u64 {
        let found = rustix::fs::statvfs(&self.disk).unwrap();
        (found.f_bavail * found.f_frsize) >> 20
    }

    fn sql(&self, statements: &str) -> std::process::Output {
        self.site.euston(
            "s1",
            &[
                "db", "execute", "-n", "quiet", "--create", "notes", statements,
            ],
        )
    }

    /// Writes as another program of the machine would, until `free_mib` are left or the disk is full.
    fn fill_until(&self, free_mib: u64) {
        let mut file = File::options()
            .create(true)
            .append(true)
            .open(self.disk.join("filler"))
            .unwrap();
        while self.free_mib() >= free_mib && file.write_all(&[0; 1 << 18]).is_ok() {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_write_stops_at_the_size_of_a_claim() {
    let Some(s) = Server::start().await else {
        return;
    };
    s.pod(
        ("default", "w"),
        &["p1", "p2", "p3"],
        &[s.claim("data", "sized", "256Ki")],
    );
    s.pod(
        ("default", "sql"),
        &["sql"],
        &[s.claim("root", "sized", "256Ki")],
    );
    s.pod(
        ("default", "blobs"),
        &["blobs"],
        &[s.claim("blobstore", "sized", "300Ki")],
    );
    s.run("wait pod/w pod/sql --for=condition=Ready --timeout=50s");
    let volume = s.run("get pvc data -o jsonpath={.spec.volumeName}");
    let volume = s.disk.join("nodes/s1/volumes").join(volume);
    let clear = || {
        for entry in fs::read_dir(&volume).unwrap() {
            let path = entry.unwrap().path();
            fs::remove_file(&path)
                .or_else(|_| fs::remove_dir(path))
                .unwrap();
        }
    };
    for version in ["p1", "p2", "p3"] {
        let exec = |line: &str| format!("exec w -c {version} -- {line}");
        for how in ["files", "dirs", "links", "append", "write"] {
            clear();
            s.fails(&exec(&format!("grow {how} /data/a 100")), NO_SPACE);
            let found = (
                fs::read_dir(&volume).unwrap().count(),
                fs::read(volume.join("a")).unwrap().len(),
            );
            assert_eq!(
                found,
                if how.ends_with('s') {
                    (64, 0)
                } else {
                    (1, 256 << 10)
                },
                "{version} {how}"
            );
        }
        // Overwriting needs no space.
        s.run(&exec("grow write /data/a 4"));
        s.fails(&exec("grow size /data/a 5"), NO_SPACE);
        s.fails(
            &exec("mv /etc/hosts /data/b"),
            ["Cross-device", "CrossDevice"],
        );
    }
    let large = s.site.data("large");
    fs::write(&large, vec![1; 1 << 20]).unwrap();
    s.fails(&format!("cp -c p2 {} w:/data/b", large.display()), NO_SPACE);
    let archive = s.site.data("large.tar");
    let packed = Command::new("tar")
        .current_dir(s.site.dir.path())
        .args(["cf", "large.tar", "large"])
        .status();
    assert!(packed.unwrap().success());
    s.claim("imported", "sized", "256Ki");
    assert_fails(
        &s.site.euston(
            "s1",
            &["volume", "import", "imported", archive.to_str().unwrap()],
        ),
        NO_SPACE[0],
    );
    s.kubectl.shows("logs blobs", NO_SPACE[0]).await;

    let sql = |lines: &str| {
        let post = "create --raw /api/v1/namespaces/default/pods/sql/proxy/sqlite -f -";
        s.kubectl.run(post, &format!("default\n{lines}")).unwrap()
    };
    let insert = "INSERT INTO t VALUES (zeroblob(4000))\n";
    let filled = sql(&format!("CREATE TABLE t (a)\n{}", insert.repeat(100)));
    assert!(filled.ends_with("DatabaseFull"), "{filled}");
    let reused = sql(&format!(
        "DELETE FROM t WHERE rowid < 5\n{insert}PRAGMA integrity_check"
    ));
    assert!(reused.contains("\"ok\""), "{reused}");

    s.fails("exec w -c p2 -- grow append /data/a 1", NO_SPACE);
    let conditions = "get pvc data -o jsonpath={.status.conditions}";
    s.kubectl
        .shows(conditions, "on the node s1 has reached the claim's size")
        .await;
    let series = r#"kubelet_volume_stats_used_bytes{namespace="default",persistentvolumeclaim="data"} 262144"#;
    s.kubectl.shows(METRICS, series).await;
    s.claim("data", "sized", "1Mi");
    s.kubectl
        .shows("exec w -c p2 -- grow append /data/a 1", "")
        .await;
    s.kubectl
        .until(conditions, |text| !text.contains("VolumeFull"))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_cannot_fill_the_disk_and_deleting_works_when_another_program_does() {
    let Some(s) = Server::start().await else {
        return;
    };
    let empty = json!({"name": "empty", "emptyDir": {}});
    let memory = json!({"name": "memory", "emptyDir": {"medium": "Memory"}});
    let host = json!({"name": "host", "hostPath": {"path": s.site.data("host")}});
    let claim = s.claim("data", "local-path", "10Mi");
    s.pod(
        ("default", "w"),
        &["p1"],
        &[claim, host, empty.clone(), memory.clone()],
    );
    s.pod(("quiet", "q"), &["p1"], &[empty, memory]);
    assert!(s.sql("CREATE TABLE t (a)").status.success());
    s.run("wait pod --all -A --for=condition=Ready --timeout=50s");
    let assert_others_work = || {
        s.run("-n quiet exec q -- grow append /empty/a 8");
        s.run("-n quiet exec q -- grow append /memory/a 1");
        let grown = s.sql("INSERT INTO t VALUES (zeroblob(100000))");
        assert!(grown.status.success(), "{grown:?}");
    };
    for dir in ["empty", "memory", "host", "tmp", "data"] {
        s.fails(&format!("exec w -- grow write /{dir}/a 20000"), NO_SPACE);
        assert!(s.free_mib() > 512, "{dir}");
        assert_others_work();
        s.run(&format!("exec w -- rm /{dir}/a"));
    }
    s.run("exec w -- grow write /data/a 200");
    s.run("exec w -- grow write /empty/a 600");
    s.fails("exec w -- grow files /empty/b 20000", NO_SPACE);
    s.run("-n quiet exec q -- grow files /empty/b 100");
    assert_others_work();
    s.kubectl
        .shows("describe pvc data", "the node s1 has no more disk space")
        .await;
    assert_eq!(s.run("get node s1 -o jsonpath={.spec.taints}"), "");

    s.kubectl.apply(
        r#"{"apiVersion": "eventing.knative.dev/v1", "kind": "Broker", "metadata": {"name": "b"}}"#,
    );
    s.kubectl.shows("get broker b", "True").await;
    s.fill_until(90);
    s.kubectl
        .shows("get pod w -o jsonpath={.status.reason}", "Evicted")
        .await;
    until("the evicted pod's space is free", || async {
        if s.free_mib() > 110 {
            Ok(())
        } else {
            Err(s.free_mib().to_string())
        }
    })
    .await;
    s.kubectl
        .shows(
            "-n quiet describe database notes.default",
            "free disk space on s1",
        )
        .await;
    assert_eq!(
        s.site.ask("s1", &["member", "list"])["members"][0]["health"],
        "disk-full"
    );

    s.kubectl
        .shows("describe broker b", "more free disk space on s1")
        .await;
    let status = s.site.euston("s1", &["status"]);
    assert!(
        String::from_utf8_lossy(&status.stdout).contains("\"DiskFull\""),
        "{status:?}"
    );

    s.fill_until(0);
    super::members::fill(&Api::default_namespaced(s.machine.client().await)).await;
    s.run("-n quiet delete database notes.default --timeout=50s");
    s.run("delete pod/w pvc/data --timeout=50s");
    s.kubectl.shows("get pv", "No resources found").await;
    assert!(s.free_mib() >= 5);
    s.run("-n quiet exec q -- echo it was not evicted");
    s.run("-n quiet delete pod q --timeout=50s");
}
