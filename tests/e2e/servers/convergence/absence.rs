//! Parts of a data directory are missing or empty, as when a disk is not mounted, and then come back.

use std::collections::BTreeMap;
use std::time::SystemTime;

use super::*;

/// A file or directory that has been moved away.
struct Absent {
    path: PathBuf,
    away: PathBuf,
}

impl Absent {
    fn new(site: &Site, entry: &str, leave_empty: bool) -> Self {
        let (path, away) = (
            site.data(entry),
            site.data(&format!("{}.away", entry.replace('/', "-"))),
        );
        fs::rename(&path, &away).unwrap();
        match (leave_empty, away.is_dir()) {
            (true, true) => fs::create_dir(&path).unwrap(),
            (true, false) => fs::write(&path, "").unwrap(),
            (false, _) => {}
        }
        Self { path, away }
    }

    /// Discards what was written in its place, which a mount would hide.
    fn put_back(self) {
        if self.path.is_dir() {
            let hidden = tempfile::tempdir_in(self.away.parent().unwrap()).unwrap();
            fs::rename(&self.path, hidden.path()).unwrap();
        }
        fs::rename(self.away, self.path).unwrap();
    }
}

/// When each file and directory below `dir` was last changed.
fn changes(dir: &Path) -> BTreeMap<PathBuf, SystemTime> {
    let mut all = BTreeMap::new();
    for entry in dir.read_dir().unwrap().map(Result::unwrap) {
        let found = entry.metadata().unwrap();
        all.insert(entry.path(), found.modified().unwrap());
        if found.is_dir() {
            all.extend(changes(&entry.path()));
        }
    }
    all
}

/// Kills a machine, and waits until its node has stopped writing too.
async fn kill(machine: Machine) {
    let nodes = machine.node_processes();
    drop(machine);
    for node in nodes {
        let program = format!("/proc/{}/exe", node.as_raw_nonzero());
        until("the node has exited", || async {
            fs::read_link(&program).err().ok_or(String::new())
        })
        .await;
    }
}

impl Site {
    /// Checks that `command` does not start without the store in `dir`, and changes nothing there.
    async fn needs_store(&self, dir: &str, command: &mut Command) {
        let before = changes(&self.data(dir));
        Logged::start(self, command)
            .fails("Mount the store's disk")
            .await;
        assert_eq!(changes(&self.data(dir)), before);
    }

    async fn status_has(&self, words: &str) {
        until(&format!("the status has {words:?}"), || async {
            let text = String::from_utf8(self.euston("s1", &["status"]).stdout).unwrap();
            text.contains(words).then_some(()).ok_or(text)
        })
        .await;
    }

    /// Waits for a pod's event that says so, and checks that no empty volume has taken the place.
    async fn misses_volume(&self, node: &str) {
        let kubectl = self.kubectl("s1");
        kubectl
            .until("get events", |text| text.contains("Put the directory back"))
            .await;
        let volumes = self
            .data(&format!("{node}/nodes/{node}/volumes"))
            .read_dir();
        assert_eq!(volumes.map_or(0, Iterator::count), 0);
        kubectl.until("delete events --all", |_| true).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_server_loses_nothing_while_any_entry_is_absent() {
    let site = Site::new();
    let server = site.server(1, None, &[]);
    site.deploy("s1").await;
    site.create_notes().await;
    kill(server).await;
    let entries = site.data("s1").read_dir().unwrap();
    let entries =
        Vec::from_iter(entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()));
    for (entry, is_empty) in entries
        .iter()
        .flat_map(|entry| [(entry, false), (entry, true)])
    {
        // A refused start removes the record of the last process.
        if !site.data("s1").join(entry).exists() {
            kill(site.server(1, None, &[])).await;
        }
        let absent = Absent::new(&site, &format!("s1/{entry}"), is_empty);
        let mut command = site.command("server", "s1", 1);
        match entry.as_str() {
            "store" => {
                site.needs_store("s1", &mut command).await;
                let mut dev = Command::new(binary());
                site.needs_store("s1", dev.args(["dev", "--data-dir"]).arg(site.data("s1")))
                    .await;
            }
            "pki" => drop(
                Logged::start(&site, &mut command)
                    .fails("copy pki/ca.*")
                    .await,
            ),
            _ => {
                let server = Machine::spawn(&mut command);
                match entry.as_str() {
                    "data-log" => site.status_has("put it back").await,
                    "images" => site.status_has("toolbox:v1").await,
                    "nodes" => site.misses_volume("s1").await,
                    _ => {}
                }
                kill(server).await;
            }
        }
        absent.put_back();
    }
    let _server = site.server(1, None, &[]);
    site.has_data("s1").await;
    site.has_notes("s1").await;
    // It reads every image.
    site.ask("s1", &["backup", "save", &site.backups()]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_three_servers_needs_its_store_and_fetches_the_rest() {
    let site = Site::new();
    let _others = [
        site.server(1, None, &[]),
        site.server(2, Some(1), &["--no-agent"]),
    ];
    let start = || site.server(3, Some(1), &["--no-agent"]);
    let third = start();
    site.voters("s1", 3).await;
    site.ask(
        "s1",
        &["image", "push", &guest("toolbox.wasm"), "toolbox:v1"],
    );
    site.create_notes().await;
    site.has_notes("s3").await;
    drop(third);
    for is_empty in [false, true] {
        let absent = Absent::new(&site, "s3/store", is_empty);
        let command = || site.command("server", "s3", 3);
        site.needs_store("s3", &mut command()).await;
        site.needs_store(
            "s3",
            command()
                .args(["--join", &site.url(1), "--token"])
                .arg(site.token("server")),
        )
        .await;
        absent.put_back();
    }
    let has_everything = async |file: &str| {
        let _third = start();
        site.has_notes("s3").await;
        site.eventually("s3", &["backup", "save", site.data(file).to_str().unwrap()])
            .await;
    };
    let absent = ["s3/data-log", "s3/images"].map(|entry| Absent::new(&site, entry, true));
    has_everything("fetched.tar").await;
    absent.into_iter().for_each(Absent::put_back);
    has_everything("returned.tar").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_keeps_its_data_without_its_disk_and_beside_a_new_cluster() {
    let site = Site::new();
    let server = site.server(1, None, &["--no-agent"]);
    let agent = site.agent(1);
    site.deploy("w1").await;
    kill(agent).await;
    for (entry, is_empty) in [("w1", true), ("w1/pki", false), ("w1/nodes", true)] {
        let absent = Absent::new(&site, entry, is_empty);
        let agent = Logged::start(&site, &mut site.agent_command("w1", 101, &site.url(1)));
        if entry == "w1/nodes" {
            site.misses_volume("w1").await;
            kill(agent.machine).await;
        } else {
            agent.fails("the cluster refuses").await;
        }
        absent.put_back();
    }

    let mut agent = site.agent_command("w1", 101, &site.url(1));
    drop(server);
    let absent = Absent::new(&site, "s1", true);
    let other = site.server(1, None, &["--no-agent"]);
    let agent = Logged::start(&site, &mut agent);
    agent.logs("certificate").await;
    assert_eq!(site.data("w1/nodes/w1/pods").read_dir().unwrap().count(), 1);
    drop(other);
    absent.put_back();
    let _server = site.server(1, None, &["--no-agent"]);
    site.has_data("s1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_server_acknowledges_no_write_to_a_lost_directory() {
    let site = Site::new();
    let server = Logged::start(&site, &mut site.command("server", "s1", 1));
    site.create_notes().await;
    let absent = Absent::new(&site, "s1/data-log", true);
    server.logs("put it back").await;
    absent.put_back();
    site.has_notes("s1").await;

    site.ask("s1", &["kv", "put", "note", "acknowledged"]);
    fs::remove_dir_all(site.data("s1/store")).unwrap();
    assert!(
        !site
            .euston("s1", &["kv", "put", "note", "refused"])
            .status
            .success()
    );
    let log = server.fails("was deleted, moved or unmounted while").await;
    site.needs_store("s1", &mut site.command("server", "s1", 1))
        .await;
    let remedy = log
        .split('`')
        .find_map(|part| part.strip_prefix("euston snapshot "))
        .unwrap();
    site.ask(
        "s1",
        &Vec::from_iter(["snapshot"].into_iter().chain(remedy.split(' '))),
    );
    let _server = site.server(1, None, &[]);
    assert!(
        site.ask("s1", &["kv", "get", "note"])
            .to_string()
            .contains("acknowledged")
    );
    site.has_notes("s1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_server_without_its_store_is_not_restored_again() {
    let site = Site::new();
    let server = site.server(1, None, &["--no-agent"]);
    site.ask("s1", &["backup", "save", &site.backups()]);
    drop(server);
    drop(site.restore(1));
    for is_empty in [false, true] {
        let absent = Absent::new(&site, "s1/store", is_empty);
        site.needs_store(
            "s1",
            site.command("server", "s1", 1)
                .args(["--restore-from", &site.backups()]),
        )
        .await;
        absent.put_back();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_without_a_lost_image_restores_and_displaces_no_complete_one() {
    let site = Site::new();
    let (scheduled, manual) = (
        site.backups(),
        site.data("manual.tar").display().to_string(),
    );
    let server = site.server(
        1,
        None,
        &[
            "--no-agent",
            "--backup-to",
            &scheduled,
            "--backup-interval",
            "1s",
            "--backup-keep",
            "1",
        ],
    );
    let push = ["image", "push", &guest("toolbox.wasm"), "toolbox:v1"];
    site.ask("s1", &push);
    // Waits for archives that lack so many blobs, of which the newest is not `before`.
    let listed = async |lost: &[usize], before: Value| {
        until("the scheduled backups", || async {
            let out = site.euston("s1", &["backup", "list", &scheduled]);
            let mut all: Vec<Value> = serde_json::from_slice(&out.stdout).unwrap_or_default();
            let found = Vec::from_iter(
                all.iter()
                    .map(|one| one["lostBlobs"].as_array().unwrap().len()),
            );
            all.pop()
                .filter(|newest| found == lost && *newest != before)
                .ok_or(format!("{out:?}"))
        })
        .await
    };
    listed(&[0], Value::Null).await;
    let blobs = changes(&site.data("s1/images/blobs/sha256")).into_keys();
    fs::remove_file(
        blobs
            .max_by_key(|path| path.metadata().unwrap().len())
            .unwrap(),
    )
    .unwrap();
    for command in ["save", "verify"] {
        assert_fails(
            &site.euston("s1", &["backup", command, &manual]),
            "these images: toolbox:v1 (",
        );
    }
    listed(&[0, 1], listed(&[0, 1], Value::Null).await).await;
    drop(server);
    let _restored = site.server(2, None, &["--no-agent", "--restore-from", &manual]);
    site.ask("s2", &push);
    site.ask("s2", &["backup", "save", &format!("{manual}.complete")]);
}
