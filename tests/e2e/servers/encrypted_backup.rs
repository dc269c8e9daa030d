//! Encrypted backups with the stock `age` tool, and single databases and blob stores from them.

use std::fs;
use std::process::Command;

use euston_tests::wait::until;
use serde_json::json;

use crate::harness::site::{Site, assert_fails};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_encrypted_backup_opens_with_age_and_returns_a_database_and_blobs() {
    if Command::new("age").arg("--version").output().is_err() {
        return test_support::missing("age: apt-get install age");
    }
    let site = Site::new();
    let shell = |script: &str| {
        let output = Command::new("sh")
            .args(["-ec", script])
            .current_dir(site.data(""))
            .output()
            .unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let key = shell("age-keygen -o other; age-keygen -o key; age-keygen -y key");
    // `~` stands for the site's directory.
    let root = site.data("").display().to_string();
    let expand = |line: &str| line.replace("~/", &root).replace("PUBLIC_KEY", &key);
    let ask = |line: &str| site.ask("s1", &Vec::from_iter(expand(line).split_whitespace()));
    let fails = |line: &str, why| {
        assert_fails(
            &site.euston("s1", &Vec::from_iter(expand(line).split_whitespace())),
            why,
        )
    };
    let start = |number, flags: &str| {
        site.server(
            number,
            None,
            &Vec::from_iter(expand(flags).split_whitespace()),
        )
    };
    let execute = |server, name, sql| {
        site.ask(server, &["db", "execute", name, sql, "--create"])["rows"].take()
    };
    let server = start(1, "--backup-to ~/backups --backup-age-recipient PUBLIC_KEY");
    until("the schedule has saved a backup", || async {
        let list = ask("backup list ~/backups");
        (list[0]["encrypted"] == true)
            .then_some(())
            .ok_or(list.to_string())
    })
    .await;

    execute(
        "s1",
        "shop",
        "CREATE TABLE t AS SELECT 'a private row' AS a",
    );
    shell(
        "mkdir -p one/empty one/photos/2026 two/notes; seq 200000 > one/photos/2026/large; : > one/photos/none
         for n in $(seq 70); do echo $n > one/photos/$n; done; echo new > two/notes/a
         tar cf one.tar -C one .; tar cf two.tar -C two notes
         tar cf twice.tar --hard-dereference -C one photos photos/none",
    );
    let assert_blobs = |dir: &str| {
        ask("db export shop.blobs ~/out.tar");
        shell(&format!(
            "mkdir out; tar xf out.tar -C out; diff -r out {dir}; rm -r out out.tar"
        ));
    };
    ask("db import shop.blobs ~/one.tar");
    ask("backup save ~/saved.tar.age --age-recipient PUBLIC_KEY");
    shell(
        "age -d -i key -o plain.tar saved.tar.age; age -e -i other -o again.age plain.tar; age -d -i key backups/*.tar.age > scheduled.tar",
    );
    let has_row = |file| {
        fs::read(site.data(file))
            .unwrap()
            .windows(11)
            .any(|part| part == b"private row")
    };
    assert!(has_row("plain.tar") && !has_row("saved.tar.age"));
    ask("backup verify ~/again.age --age-identity ~/other");
    shell(
        "age -e --armor -i key -o armored plain.tar; sed 's/$/\\r/' armored > crlf; head -n 900 armored > cut",
    );
    for file in ["armored", "crlf"] {
        ask(&format!("backup verify ~/{file} --age-identity ~/key"));
    }
    fails("backup verify ~/cut --age-identity ~/key", "cannot verify");
    fails("backup verify ~/armored", "it is encrypted");
    fails("backup verify ~/backups", "it is encrypted");
    fails(
        "backup verify ~/backups --age-identity ~/other",
        "another key",
    );

    execute("s1", "shop", "DELETE FROM t");
    ask("db import shop.blobs ~/two.tar --replace");
    fails("db import shop.blobs ~/twice.tar --replace", "twice");
    fails("db import shop ~/two.tar --replace", "not a blob store");
    assert_blobs("two");
    let from = "--from-backup ~/saved.tar.age --age-identity ~/key";
    fails(&format!("db import shop {from}"), "--replace");
    ask(&format!("db import copy --source shop.default {from}"));
    assert_eq!(
        execute("s1", "copy", "SELECT a FROM t"),
        json!([["a private row"]])
    );
    ask(&format!("db import shop.blobs --replace {from}"));
    assert_blobs("one");
    ask("db undelete shop.blobs --replace");
    assert_blobs("two");

    drop(server);
    let _restored = start(2, "--restore-from ~/saved.tar.age --age-identity ~/key");
    until("the restored server exports the database", || async {
        let output = site.euston("s2", &["db", "export", "shop", &expand("~/shop.db")]);
        output
            .status
            .success()
            .then_some(())
            .ok_or(format!("{output:?}"))
    })
    .await;
    assert!(has_row("shop.db"));
}
