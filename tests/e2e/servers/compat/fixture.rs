//! Runs a server on a fixture of format 4 or later.
//!
//! History and events expire, so the server runs on a clock that is set to the fixture's date. Its certificates are valid only
//! on that clock, which kubectl and this process do not have. All API calls therefore use the `euston` command.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use euston_tests::wait::{PATIENCE, until};
use http_body_util::{BodyExt, Empty};
use serde_json::{Value, json};

use super::{Machine, Site, unpack_format};
use crate::cluster::{binary, finish};
use crate::web;

pub(super) const HOUR_SECONDS: i64 = 3600;
/// The header for `admin:sample`.
pub(super) const LOGIN: (&str, &str) = ("authorization", "Basic YWRtaW46c2FtcGxl");

/// The unpacked fixture, and the clock of the processes that use it.
pub(super) struct Fixture {
    pub(super) site: Site,
    libfaketime: PathBuf,
    pub(super) offset_seconds: i64,
}

impl Fixture {
    /// Sets the clock to an hour after the last entry of the file `times`.
    pub(super) fn unpack(format: u8) -> Option<Self> {
        let architecture = std::env::consts::ARCH;
        let library = format!("/usr/lib/{architecture}-linux-gnu/faketime/libfaketimeMT.so.1");
        if !Path::new(&library).exists() {
            test_support::missing("Debian's package libfaketime");
            return None;
        }
        let site = Site::new();
        unpack_format(&site, format);
        let mut fixture = Self {
            site,
            libfaketime: library.into(),
            offset_seconds: 0,
        };
        let start = fixture.times("times").last().unwrap().0 + HOUR_SECONDS;
        fixture.offset_seconds = start - jiff::Timestamp::now().as_second();
        Some(fixture)
    }

    /// Reads a file of Unix seconds, each with the value that a database had at that time.
    pub(super) fn times(&self, file: &str) -> Vec<(i64, i64)> {
        let text = fs::read_to_string(self.site.data(file)).unwrap();
        let parse = |line: &str| -> (i64, i64) {
            let (time, value) = line.split_once(' ').unwrap();
            (time.parse().unwrap(), value.parse().unwrap())
        };
        text.lines().map(parse).collect()
    }

    fn set_clock(&self, command: &mut Command) {
        command
            .env("LD_PRELOAD", &self.libfaketime)
            .env("FAKETIME", format!("{:+}", self.offset_seconds))
            .env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    }

    pub(super) fn start(&self) -> Machine {
        let mut command = self.site.command("server", "s1", 1);
        self.set_clock(&mut command);
        Machine::spawn(command.args(["--ingress-http", "8080"]))
    }

    /// Runs `euston` in the fixture's directory, and returns its output.
    pub(super) fn run(&self, args: &[&str]) -> Result<String, String> {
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
    pub(super) fn ask(&self, line: &str) -> Value {
        let args = Vec::from_iter(line.split(' ').chain(["-o", "json"]));
        serde_json::from_str(&self.run(&args).unwrap()).unwrap()
    }

    pub(super) async fn rows(&self, database: &str, table: &str) -> Value {
        let sql = format!("SELECT * FROM {table}");
        let args = ["db", "execute", database, sql.as_str(), "-o", "json"];
        let output = until(&sql, || async { self.run(&args) }).await;
        serde_json::from_str::<Value>(&output).unwrap()["rows"].clone()
    }

    /// Waits for a response that contains `expect`, in the form `STATUS BODY`, and returns its headers. `target` is a port and a path.
    pub(super) async fn responds(
        &self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        expect: &str,
    ) -> http::HeaderMap {
        let url = format!("http://{}:{target}", self.site.address(1));
        until(&format!("{url} responds with {expect}"), || async {
            let mut request = http::Request::builder().method(method).uri(url.as_str());
            for &(name, value) in headers {
                request = request.header(name, value);
            }
            let exchange = async {
                let request = request.body(Empty::new())?;
                let (head, body) = web::client().request(request).await?.into_parts();
                anyhow::Ok((head, body.collect().await?.to_bytes()))
            };
            let result = tokio::time::timeout(PATIENCE, exchange).await.unwrap();
            let (head, body) = result.map_err(|e| e.to_string())?;
            let status = head.status.as_u16();
            let text = format!("{status} {}", String::from_utf8_lossy(&body));
            text.contains(expect).then_some(head.headers).ok_or(text)
        })
        .await
    }

    /// Waits until the queues of `packer` are `expect`: by name, the backlog, its delayed part and the dead letters.
    pub(super) async fn has_queues(&self, expect: Value) {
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
    pub(super) async fn delivers(&self, ids: &[&str]) -> String {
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
