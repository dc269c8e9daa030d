//! Damage in the data log, as users of the commands see it.

use std::fs::File;
use std::os::unix::fs::FileExt;

use super::*;
use crate::harness::site::assert_fails;

const FILL: &str = "CREATE TABLE IF NOT EXISTS t AS SELECT zeroblob(2500000) AS b";

async fn eventually(site: &Site, server: &str, args: &[&str]) -> Value {
    until(&args.join(" "), || async {
        let out = site.euston(server, args);
        let shown = serde_json::from_slice(&out.stdout)
            .ok()
            .filter(|_| out.status.success());
        shown.ok_or(format!("{out:?}"))
    })
    .await
}

/// Overwrites four bytes of the largest file in a directory.
fn damage(dir: &Path, at: u64) {
    let paths = dir.read_dir().unwrap().map(|entry| entry.unwrap().path());
    let largest = paths
        .max_by_key(|path| path.metadata().unwrap().len())
        .unwrap();
    File::options()
        .write(true)
        .open(largest)
        .unwrap()
        .write_all_at(b"rot!", at)
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_servers_node_uses_the_other_servers_until_its_own_has_a_new_copy() {
    let site = Site::new();
    let s1 = site.server(1, None, &[]);
    eventually(&site, "s1", &["db", "execute", "--create", "big", FILL]).await;
    let _others = [2, 3].map(|number| site.server(number, Some(1), &["--no-agent"]));
    site.voters("s1", 3).await;
    drop(s1);
    damage(&site.data("s1/data-log/store/snapshots"), 30);
    // Keeps the member from starting.
    let lock = File::open(site.data("s1/data-log/store/LOCK")).unwrap();
    lock.lock().unwrap();
    let _s1 = site.server(1, None, &[]);
    let read = ["db", "execute", "big", "SELECT length(b) FROM t"];
    assert_eq!(
        eventually(&site, "s2", &read).await["rows"],
        json!([[2_500_000]])
    );
    drop(lock);
    assert_eq!(
        eventually(&site, "s1", &read).await["rows"],
        json!([[2_500_000]])
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_with_a_lost_database_fails_but_restores_and_displaces_no_complete_one() {
    let site = Site::new();
    let path = |name| site.data(name).to_str().unwrap().to_owned();
    let (scheduled, manual, export) = (path("scheduled"), path("manual.tar"), path("big.db"));
    let server = site.server(
        1,
        None,
        &[
            "--backup-to",
            &scheduled,
            "--backup-interval",
            "2s",
            "--backup-keep",
            "1",
        ],
    );
    eventually(&site, "s1", &["db", "execute", "--create", "big", FILL]).await;
    eventually(
        &site,
        "s1",
        &[
            "db",
            "execute",
            "--create",
            "small",
            "CREATE TABLE IF NOT EXISTS t AS SELECT 7",
        ],
    )
    .await;
    // Waits until the location has archives with this damage, and the newest is not `before`.
    let listed = async |damaged: Value, before: Value| {
        until("the scheduled backups", || async {
            let out = site.euston("s1", &["backup", "list", &scheduled]);
            let mut all: Vec<Value> = serde_json::from_slice(&out.stdout).unwrap_or_default();
            let found: Value = all
                .iter()
                .map(|one| one["damagedDatabases"].clone())
                .collect();
            all.pop()
                .filter(|newest| found == damaged && *newest != before)
                .ok_or(format!("{out:?}"))
        })
        .await
    };
    listed(json!([[]]), Value::Null).await;

    damage(&site.data("s1/data-log/store/files"), 2_400_000);
    let lost = "default/big.default is damaged, and no server has an intact copy";
    assert_fails(&site.euston("s1", &["db", "export", "big", &export]), lost);
    for command in ["save", "verify"] {
        assert_fails(
            &site.euston("s1", &["backup", command, &manual]),
            "damaged data: default/big.default.",
        );
    }
    let kept = json!([[], ["default/big.default"]]);
    listed(kept.clone(), listed(kept, Value::Null).await).await;
    until(
        "the status blames the database, not the schedule",
        || async {
            let text = String::from_utf8(site.euston("s1", &["status"]).stdout).unwrap();
            let found = ["DataDamaged", "BackupIncomplete", "BackupFailing"]
                .map(|reason| text.contains(reason));
            (found == [true, true, false]).then_some(()).ok_or(text)
        },
    )
    .await;
    drop(server);

    let _restored = site.server(
        2,
        None,
        &["--restore-from", &manual, "--restore-node-grace", "1s"],
    );
    let read = |name| ["db", "execute", name, "SELECT * FROM t"];
    assert_eq!(
        eventually(&site, "s2", &read("small")).await["rows"],
        json!([[7]])
    );
    until("the node names the damage", || async {
        let error = String::from_utf8(site.euston("s2", &read("big")).stderr).unwrap();
        error.contains(lost).then_some(()).ok_or(error)
    })
    .await;
    site.ask("s2", &["db", "delete", "big", "--purge"]);
    site.ask("s2", &["backup", "save", &path("complete.tar")]);
}
