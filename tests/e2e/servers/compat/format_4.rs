//! What format 4 adds; see `tests/compat/format-4/fill.sh`.
//!
//! History and events expire, so the server runs on a clock that is set to the fixture's date. Its certificates are valid only
//! on that clock, which kubectl and this process do not have. All API calls therefore use the `euston` command.

use std::fs::{self, File};
use std::io::read_to_string;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use euston_tests::wait::{PATIENCE, until};
use http_body_util::{BodyExt, Empty};
use serde_json::{Value, json};

use super::{Machine, Site, opens_whole, unpack_format};
use crate::cluster::{binary, finish};
use crate::web;

const HOUR_SECONDS: i64 = 3600;

/// The unpacked fixture, and the clock of the processes that use it.
struct Fixture {
    site: Site,
    libfaketime: PathBuf,
    offset_seconds: i64,
    /// Unix seconds, each with `prices.amount` at that time. The last one is just before the backup.
    times: Vec<(i64, i64)>,
}

impl Fixture {
    /// Sets the clock to an hour after the backup.
    fn unpack() -> Option<Self> {
        let architecture = std::env::consts::ARCH;
        let library = format!("/usr/lib/{architecture}-linux-gnu/faketime/libfaketimeMT.so.1");
        if !Path::new(&library).exists() {
            test_support::missing("Debian's package libfaketime");
            return None;
        }
        let site = Site::new();
        unpack_format(&site, 4);
        let text = fs::read_to_string(site.data("times")).unwrap();
        let parse = |line: &str| -> (i64, i64) {
            let (time, amount) = line.split_once(' ').unwrap();
            (time.parse().unwrap(), amount.parse().unwrap())
        };
        let times = Vec::from_iter(text.lines().map(parse));
        let start = times.last().unwrap().0 + HOUR_SECONDS;
        Some(Self {
            site,
            libfaketime: library.into(),
            offset_seconds: start - jiff::Timestamp::now().as_second(),
            times,
        })
    }

    fn set_clock(&self, command: &mut Command) {
        command
            .env("LD_PRELOAD", &self.libfaketime)
            .env("FAKETIME", format!("{:+}", self.offset_seconds))
            .env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    }

    fn start(&self) -> Machine {
        let mut command = self.site.command("server", "s1", 1);
        self.set_clock(&mut command);
        Machine::spawn(command.args(["--ingress-http", "8080"]))
    }

    /// Runs `euston` in the fixture's directory, and returns its output.
    fn run(&self, args: &[&str]) -> Result<String, String> {
        let mut command = Command::new(binary());
        self.set_clock(&mut command);
        command
            .args(args)
            .current_dir(self.site.dir.path())
            .env("KUBECONFIG", self.site.kubeconfig("s1"))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let output = finish(command.spawn().unwrap(), &args.join(" "));
        match output.status.success() {
            true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            false => Err(format!("euston {args:?}: {output:?}")),
        }
    }

    /// The JSON output of a command that must succeed.
    fn ask(&self, line: &str) -> Value {
        let args = Vec::from_iter(line.split(' ').chain(["-o", "json"]));
        serde_json::from_str(&self.run(&args).unwrap()).unwrap()
    }

    async fn rows(&self, database: &str, table: &str) -> Value {
        let sql = format!("SELECT * FROM {table}");
        let args = ["db", "execute", database, sql.as_str(), "-o", "json"];
        let output = until(&sql, || async { self.run(&args) }).await;
        serde_json::from_str::<Value>(&output).unwrap()["rows"].clone()
    }

    /// Waits for a response that contains `expect`, in the form `STATUS BODY`. `target` is a port and a path.
    async fn responds(&self, method: &str, target: &str, headers: &[(&str, &str)], expect: &str) {
        let url = format!("http://{}:{target}", self.site.address(1));
        until(&format!("{url} responds with {expect}"), || async {
            let mut request = http::Request::builder().method(method).uri(url.as_str());
            for &(name, value) in headers {
                request = request.header(name, value);
            }
            let exchange = async {
                let request = request.body(Empty::new())?;
                let (head, body) = web::client().request(request).await?.into_parts();
                anyhow::Ok((head.status.as_u16(), body.collect().await?.to_bytes()))
            };
            let result = tokio::time::timeout(PATIENCE, exchange).await.unwrap();
            let (status, body) = result.map_err(|e| e.to_string())?;
            let text = format!("{status} {}", String::from_utf8_lossy(&body));
            text.contains(expect).then_some(()).ok_or(text)
        })
        .await;
    }

    /// Waits until the queues of `packer` are `expect`: by name, the backlog, its delayed part and the dead letters.
    async fn has_queues(&self, expect: Value) {
        until(&format!("the queues are {expect}"), || async {
            let status = self.ask("app status packer");
            let mut found = json!({});
            for queue in status["events"].as_array().unwrap() {
                found[queue["name"].as_str().unwrap()] =
                    json!([queue["backlog"], queue["delayed"], queue["deadLetters"]]);
            }
            (found == expect).then_some(()).ok_or(found.to_string())
        })
        .await;
    }

    /// Waits until `packer` has logged the events with these IDs, and returns its log.
    async fn delivers(&self, ids: &[&str]) -> String {
        until(&format!("{ids:?} are delivered"), || async {
            let log = self.run(&["app", "logs", "packer"])?;
            let has_all = ids
                .iter()
                .all(|id| log.contains(&format!(r#"packed order "{id}": "oat""#)));
            if has_all { Ok(log) } else { Err(log) }
        })
        .await
    }
}

async fn has_migrations_and_history(fixture: &Fixture) {
    assert_eq!(fixture.rows("shop", "prices").await, json!([[750]]));
    let migrations = fixture.ask("db migrations list shop --dir migrations");
    assert_eq!(migrations[0]["state"], "applied");
    assert_eq!(migrations[1]["state"], "applied");
    let applied = fixture.ask("db migrations apply shop --dir migrations");
    assert_eq!(applied["applied"], json!([]));

    for (time, amount) in &fixture.times {
        fixture.ask(&format!("db restore shop --yes --to {time}"));
        let rows = fixture.rows("shop", "prices").await;
        assert_eq!(rows, json!([[amount]]), "at {time}");
    }
}

async fn has_blobs_and_deleted_data(fixture: &Fixture) {
    fixture.ask("db undelete gone");
    assert_eq!(fixture.rows("gone", "notes").await, json!([["kept"]]));
    fixture.ask("db undelete gone.wasi.blobstore");
    for store in ["files", "gone"] {
        let file = format!("{store}.tar");
        fixture.ask(&format!("db export {store}.wasi.blobstore {file}"));
        let mut archive = tar::Archive::new(File::open(fixture.site.data(&file)).unwrap());
        let mut entries = archive.entries().unwrap().map(Result::unwrap);
        let note = entries.find(|entry| entry.path().unwrap().ends_with("jar/note"));
        assert_eq!(read_to_string(note.unwrap()).unwrap(), "kept", "{store}");
    }
}

async fn serves_sites_and_routes(fixture: &Fixture) {
    let page = "200 <h1>Cookies</h1>";
    let host = ("host", "site.example.com");
    // admin:sample
    let login = ("authorization", "Basic YWRtaW46c2FtcGxl");
    for (target, headers, expect) in [
        ("30080/", vec![], "200 Hello, cardamom"),
        ("30084/", vec![], page),
        ("8088/shop", vec![("host", "route.example.com")], page),
        ("8080/", vec![host], "401 "),
        (
            "8080/menu",
            vec![host, login, ("accept", "text/html")],
            page,
        ),
        (
            "8080/file?path=/templates/note",
            vec![host, login],
            "200 kept",
        ),
        ("8080/file?path=/data/note", vec![host, login], "200 kept"),
    ] {
        fixture.responds("GET", target, &headers, expect).await;
    }
    let refusal = "403 this path takes only event deliveries";
    fixture.responds("POST", "30085/orders", &[], refusal).await;
}

async fn has_events_and_releases(fixture: &Fixture) {
    let queues = json!({"packer-orders": [1, 1, 1], "packer-restock": [0, 0, 0], "paused": [3, 0, 0], "retries": [3, 3, 0]});
    fixture.has_queues(queues).await;
    fixture.ask("event resume paused");
    let log = fixture
        .delivers(&["paused-1", "paused-2", "paused-3"])
        .await;
    assert!(
        !log.contains("delayed") && !log.contains("retried"),
        "{log}"
    );
    let dead = fixture.ask("event dead-letters list packer-orders");
    assert_eq!(dead[0]["id"], "dead");
    assert_eq!(dead[0]["data"], json!({"cake": "carrot"}));

    fixture.ask("app rollback packer");
    let queues = json!({"packer-orders": [1, 1, 1], "paused": [0, 0, 0], "retries": [3, 3, 0]});
    fixture.has_queues(queues).await;
}

async fn has_everything(mut fixture: Fixture) {
    let server = fixture.start();
    serves_sites_and_routes(&fixture).await;
    assert_eq!(fixture.run(&["kv", "get", "cookies"]).unwrap(), "41");
    has_migrations_and_history(&fixture).await;
    has_blobs_and_deleted_data(&fixture).await;
    has_events_and_releases(&fixture).await;

    drop(server);
    fixture.offset_seconds += 48 * HOUR_SECONDS;
    let _server = fixture.start();
    let due = ["delayed", "retried-1", "retried-2", "retried-3"];
    fixture.delivers(&due).await;
}

#[tokio::test]
async fn a_data_directory_opens_whole() {
    let Some(fixture) = Fixture::unpack() else {
        return;
    };
    fs::rename(fixture.site.data("data"), fixture.site.data("s1")).unwrap();
    has_everything(fixture).await;
}

#[tokio::test]
async fn an_encrypted_backup_restores_whole() {
    let Some(fixture) = Fixture::unpack() else {
        return;
    };
    fixture
        .ask("backup restore backup.tar.age --age-identity backup-key.txt --name s1 --data-dir s1");
    has_everything(fixture).await;
}

#[tokio::test]
async fn data_without_an_expiry_opens_on_the_real_clock() {
    opens_whole(&Site::new(), 4).await;
}
