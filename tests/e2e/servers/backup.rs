//! Scheduled backups.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use euston_tests::wait::until;
use serde_json::Value;

use super::{Machine, Site};
use crate::cluster::{binary, guest};
use crate::harness::site::assert_fails;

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
    let site = Site::new();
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
