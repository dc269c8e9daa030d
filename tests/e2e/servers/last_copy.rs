//! `member remove` and `force-new` do not give up the last copy of an image, a database or a volume.

use std::fs;

use super::*;
use crate::harness::site::assert_fails;

const NOTE: &str = "the only row";

impl Site {
    pub(super) async fn eventually(&self, server: &str, args: &[&str]) {
        until(&args.join(" "), || async {
            let output = self.euston(server, args);
            let error = String::from_utf8_lossy(&output.stderr).into_owned();
            output.status.success().then_some(()).ok_or(error)
        })
        .await;
    }

    pub(super) async fn create_notes(&self) {
        let sql = format!("CREATE TABLE IF NOT EXISTS notes AS SELECT '{NOTE}'");
        self.eventually("s1", &["db", "execute", "--create", "notes", &sql])
            .await;
    }

    pub(super) async fn has_notes(&self, server: &str) {
        let file = self.data("notes.db");
        self.eventually(server, &["db", "export", "notes", file.to_str().unwrap()])
            .await;
        assert!(String::from_utf8_lossy(&fs::read(&file).unwrap()).contains(NOTE));
        fs::remove_file(file).unwrap();
    }

    /// Changes the last byte of each file in a directory, except for checksums.
    fn damage_files(&self, dir: &str) {
        let paths = self
            .data(dir)
            .read_dir()
            .unwrap()
            .map(|entry| entry.unwrap().path());
        let paths = Vec::from_iter(
            paths.filter(|path| path.extension().is_none_or(|end| end == "snapshot")),
        );
        assert!(!paths.is_empty(), "{dir}");
        for path in paths {
            let mut bytes = fs::read(&path).unwrap();
            *bytes.last_mut().unwrap() ^= 0xff;
            fs::write(path, bytes).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_moves_to_a_server_whose_copies_were_damaged() {
    let site = Site::new();
    let first = site.server(1, None, &[]);
    site.deploy("s1").await;
    site.create_notes().await;
    let remove = ["member", "remove", "s1"];
    assert_fails(&site.euston("s1", &remove), "it is the last server");

    let _second = site.server(2, Some(1), &["--no-agent"]);
    site.voters("s2", 2).await;
    site.has_notes("s2").await;
    until("the second server has everything", || async {
        let list = site.ask("s2", &["member", "list"]);
        let is_complete = |one: &Value| one["imagesMissing"] == 0 && one["dataLog"]["lag"] == 0;
        let mut members = list["members"].as_array().unwrap().iter();
        members
            .all(is_complete)
            .then_some(())
            .ok_or(list.to_string())
    })
    .await;

    let claim = "s1 has the only copy of the claim default/data-app-0";
    assert_fails(&site.euston("s2", &remove), claim);
    // The request of earlier clients.
    let request = http::Request::delete("/euston/v1/members/s1").body(Vec::new());
    let refusal = first
        .client()
        .await
        .request_text(request.unwrap())
        .await
        .unwrap_err();
    assert!(refusal.to_string().contains(claim), "{refusal}");

    site.damage_files("s2/images/blobs/sha256");
    site.damage_files("s2/data-log/store/files");
    site.eventually("s2", &["member", "remove", "s1", "--leave-volumes"])
        .await;
    drop(first);
    site.voters("s2", 1).await;
    site.has_notes("s2").await;
    for blob in site.data("s1/images/blobs/sha256").read_dir().unwrap() {
        let blob = blob.unwrap();
        let copy = site.data("s2/images/blobs/sha256").join(blob.file_name());
        assert!(fs::read(blob.path()).unwrap() == fs::read(copy).unwrap());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_learns_of_a_new_server_before_its_periodic_refresh() {
    let site = Site::new();
    let first = site.server(1, None, &["--no-agent"]);
    let _agent = site.agent(1);
    let nodes: Api<k8s_openapi::api::core::v1::Node> = Api::all(first.client().await);
    until("the agent has an address", || async {
        let node = nodes.get("w1").await.map_err(|error| error.to_string())?;
        node.status
            .and_then(|status| status.daemon_endpoints)
            .ok_or(String::new())
    })
    .await;
    let _second = site.server(2, Some(1), &["--no-agent"]);
    let learned = until("the agent has stored the new server", || async {
        let list = fs::read_to_string(site.data("w1/pki/servers")).unwrap();
        list.contains(&format!("{}:", site.address(2)))
            .then_some(())
            .ok_or(list)
    });
    tokio::time::timeout(std::time::Duration::from_secs(40), learned)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn force_new_gives_up_a_data_log_only_when_told_to() {
    let site = Site::new();
    let servers = [
        site.server(1, None, &[]),
        site.server(2, Some(1), &["--no-agent"]),
    ];
    site.voters("s1", 2).await;
    site.create_notes().await;
    site.has_notes("s1").await;
    drop(servers);
    let force = |server: &str, flags: &[&str]| {
        let dir = site.data(server);
        let command = ["snapshot", "force-new", "--data-dir", dir.to_str().unwrap()];
        site.euston(server, &[&command, flags].concat())
    };
    let identity = || fs::read(site.data("s2/store/MEMBER")).unwrap();
    let before = identity();
    site.damage_files("s2/data-log/store/snapshots");
    assert_fails(&force("s2", &[]), "cannot be read");
    assert_eq!(identity(), before);

    // The store of one server continues with the data log of another.
    fs::rename(site.data("s2/data-log"), site.data("unreadable")).unwrap();
    assert_fails(&force("s2", &[]), "has no copy");
    fs::rename(site.data("s1/data-log"), site.data("s2/data-log")).unwrap();
    assert!(force("s2", &[]).status.success());
    let _alone = site.server(2, None, &["--no-agent"]);
    site.has_notes("s2").await;

    fs::rename(site.data("unreadable"), site.data("s1/data-log")).unwrap();
    assert!(force("s1", &["--accept-data-loss"]).status.success());
    assert!(site.data("s1/data-log.old/store").is_dir());
}
