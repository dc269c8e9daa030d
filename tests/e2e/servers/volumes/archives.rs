//! Which archive a restore takes, and backups that cannot succeed.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_takes_no_archive_from_the_future_or_of_another_cluster() {
    let site = Site::new();
    let mut server = site.server(1, None, &["--no-agent"]);
    let good = site.back_up();
    let archive = good["archive"].as_str().unwrap();
    let future = site.data("backups/euston-22000101T000000Z-manual.tar");
    fs::copy(archive, &future).unwrap();
    let restore = |into: &str| {
        let (from, into) = (site.backups(), site.file(into));
        site.euston(
            "s1",
            &[
                "backup",
                "restore",
                &from,
                "--name",
                "s1",
                "--data-dir",
                &into,
            ],
        )
    };
    let restored: Value = serde_json::from_slice(&restore("first").stdout).unwrap();
    assert_eq!(restored["archive"], archive);
    assert_eq!(
        site.ask("s1", &["backup", "verify", &site.backups()])["archive"],
        archive
    );

    server.kill();
    fs::remove_dir_all(site.data("s1")).unwrap();
    let _empty = site.server(1, None, &["--no-agent", "--backup-to", &site.backups()]);
    let listed = until("the empty cluster is backed up", || async {
        let listed = site.ask("s1", &["backup", "list", &site.backups()]);
        let listed = listed.as_array().unwrap().clone();
        (listed.len() == 3)
            .then_some(listed)
            .ok_or_else(String::new)
    })
    .await;
    let facts = |one: &Value| (one["clusterId"] == good["clusterId"], one["future"] == true);
    let mut facts: Vec<_> = listed.iter().map(facts).collect();
    facts.sort_unstable();
    assert_eq!(facts, [(false, false), (true, false), (true, true)]);
    let refused = restore("second");
    assert_fails(&refused, "several clusters");
    assert_fails(&refused, archive);
    assert!(!site.data("second").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_without_quorum_fails_with_the_cause_and_is_not_retried() {
    let site = Site::new();
    let _first = site.server(1, None, &["--no-agent"]);
    let mut second = site.server(2, Some(1), &["--no-agent"]);
    site.voters("s1", 2).await;
    second.kill();
    let mut save = Command::new(binary());
    save.args(["backup", "save", "-v", &site.backups()])
        .env("KUBECONFIG", site.kubeconfig("s1"));
    let output = crate::cluster::finish(save.stderr(Stdio::piped()).spawn().unwrap(), "save");
    assert_fails(&output, "a majority of the servers");
    let attempts = String::from_utf8_lossy(&output.stderr);
    assert_eq!(attempts.matches("failed with status").count(), 1);
}
