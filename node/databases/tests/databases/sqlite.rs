//! SQLite in a directory that the guest can also modify.

use crate::common::{Pod, assert_fails, pod, until};
use euston_databases::sqlite::Value::{self, *};
use euston_databases::sqlite::{Connection, Counters, Location};
use euston_databases::{Error, Pools};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

const NUMBERS: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n)";

struct Fixture {
    pools: Pools,
    pod: Arc<Pod>,
    volume: PathBuf,
    outside: PathBuf,
    _dir: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let (dir, (pools, pod)) = (tempfile::tempdir().unwrap(), pod(""));
        let [volume, outside] = ["volume", "outside"].map(|name| dir.path().join(name));
        fs::create_dir(&volume).unwrap();
        fs::create_dir(&outside).unwrap();
        Self {
            pools,
            pod,
            volume,
            outside,
            _dir: dir,
        }
    }

    async fn open(&self, path: &str) -> Result<Connection, Error> {
        let volume = self.volume.clone();
        let location = Location {
            directory: Box::new(move || Ok(volume.clone())),
            path: path.into(),
        };
        self.pools.sqlite(location, self.pod.clone()).await
    }
}

async fn run(db: &Connection, sql: &str) -> Result<Vec<Value>, Error> {
    Ok(db.execute(sql.into(), vec![]).await?.rows.concat())
}

#[tokio::test]
async fn committed_values_persist_and_open_transactions_do_not() {
    let fixture = Fixture::new();
    let db = fixture.open("a/b/db").await.unwrap();
    run(
        &db,
        "CREATE TABLE t (a, b, c, d, e); CREATE INDEX i ON t (a); VACUUM; -- done",
    )
    .await
    .unwrap();
    let values = vec![
        Integer(i64::MIN),
        Real(0.1),
        Text("';\0é".into()),
        Blob(vec![0, 255]),
        Null,
    ];
    let insert = "INSERT INTO t VALUES (?, ?, ?, ?, ?);";
    db.execute(insert.into(), values.clone()).await.unwrap();
    assert_eq!(
        db.counters(),
        Counters {
            last_insert_rowid: 1,
            changes: 1
        }
    );
    assert_fails(
        db.execute(insert.repeat(2), values.clone()).await,
        "exactly one",
    );
    assert_fails(run(&db, "DELETE FROM t\0 WHERE 0").await, "NUL");
    assert_fails(run(&db, "SELECT CAST(x'ff' AS text)").await, "Conversion");
    assert_fails(
        run(
            &db,
            "PRAGMA max_page_count = 5; UPDATE t SET b = zeroblob(99999)",
        )
        .await,
        "Full",
    );
    run(&db, "BEGIN; DELETE FROM t").await.unwrap();
    let other = fixture.open("a/b/db").await.unwrap();
    assert_fails(
        run(&other, "PRAGMA busy_timeout = 1; DELETE FROM t").await,
        "locked",
    );
    drop(db);
    assert_eq!(
        run(
            &other,
            "PRAGMA busy_timeout = 30000; BEGIN IMMEDIATE; SELECT * FROM t"
        )
        .await,
        Ok(values)
    );
}

#[tokio::test]
async fn a_repeated_statement_sees_new_parameters_and_schemas() {
    let fixture = Fixture::new();
    let db = fixture.open("db").await.unwrap();
    run(&db, "CREATE TABLE t (a)").await.unwrap();
    for n in [1, 2] {
        let insert = db.execute("INSERT INTO t VALUES (?)".into(), vec![Integer(n)]);
        insert.await.unwrap();
        let script = "UPDATE t SET a = a * 10; UPDATE t SET a = a + 1";
        run(&db, script).await.unwrap();
    }
    assert_fails(run(&db, "INSERT INTO t VALUES (?)").await, "parameter");
    let select = "SELECT * FROM t";
    assert_eq!(run(&db, select).await, Ok(vec![Integer(111), Integer(21)]));
    let other = fixture.open("db").await.unwrap();
    run(&other, "ALTER TABLE t ADD b").await.unwrap();
    let result = db.execute(select.into(), vec![]).await.unwrap();
    assert_eq!(result.columns, ["a", "b"]);
    assert_eq!(result.rows[1], [Integer(21), Null]);
    run(&db, "DROP TABLE t; VACUUM").await.unwrap();
    assert_fails(run(&db, select).await, "no such table");

    // Together, these parameters exceed the pod's memory.
    for n in 0..12 {
        let sql = format!("SELECT length(?), {n}");
        db.execute(sql, vec![Blob(vec![0; 1 << 20])]).await.unwrap();
    }
}

#[tokio::test]
async fn a_thread_is_reused_without_the_charges_of_its_last_connection() {
    let fixture = Fixture::new();
    let open = async |pod: &Arc<Pod>| {
        let (volume, (sender, thread)) = (fixture.volume.clone(), std::sync::mpsc::channel());
        let directory = Box::new(move || {
            sender.send(std::thread::current().id()).unwrap();
            Ok(volume.clone())
        });
        let path = "db".into();
        let db = fixture
            .pools
            .sqlite(Location { directory, path }, pod.clone());
        (db.await.unwrap(), thread.recv().unwrap())
    };
    let (db, first) = open(&fixture.pod).await;
    while *fixture.pod.cpu_used.lock() < Duration::from_millis(50) {
        let work = format!("{NUMBERS} SELECT count(*) FROM (SELECT i FROM n LIMIT 1000)");
        run(&db, &work).await.unwrap();
    }
    drop(db);
    // Connections on other threads stay open, so that only the first can become idle.
    let others = parking_lot::Mutex::new(Vec::new());
    until("the thread is reused", async || {
        let (_, pod) = pod("");
        let (db, thread) = open(&pod).await;
        run(&db, "SELECT 1").await.unwrap();
        assert!(*pod.cpu_used.lock() < *fixture.pod.cpu_used.lock());
        others.lock().push(db);
        thread == first
    })
    .await;
    fixture.pod.releases_all_memory().await;
}

#[tokio::test]
async fn concurrent_writers_lose_nothing() {
    let fixture = Fixture::new();
    for mode in ["delete", "wal"] {
        let db = fixture.open(mode).await.unwrap();
        assert_eq!(
            run(
                &db,
                &format!("CREATE TABLE t AS SELECT 0 n; PRAGMA journal_mode = {mode}")
            )
            .await,
            Ok(vec![Text(mode.into())])
        );
        let writer = async |_| {
            for _ in 0..4 {
                run(&fixture.open(mode).await.unwrap(), "UPDATE t SET n = n + 1")
                    .await
                    .unwrap();
            }
        };
        futures::future::join_all((0..8).map(writer)).await;
        assert_eq!(run(&db, "SELECT n FROM t").await, Ok(vec![Integer(32)]));
    }
}

#[tokio::test]
async fn sql_cannot_name_files_or_affect_the_process() {
    let fixture = Fixture::new();
    let (db, outside) = (fixture.open("db").await.unwrap(), fixture.outside.display());
    for sql in [
        &format!("ATTACH '{outside}/a' AS a"),
        &format!("ATTACH 'file:{outside}' || '/a?vfs=unix' AS a"),
        &format!("VACUUM INTO 'file:{outside}/a?vfs=unix'"),
        &format!("PRAGMA Temp_Store_Directory = '{outside}'"),
        "PRAGMA temp_store = FILE",
        "PRAGMA main.hard_heap_limit = 99999999999",
        "PRAGMA threads = 8",
        "SELECT load_extension('nonexistent')",
        "SELECT fts3_tokenizer('simple')",
    ] {
        assert_fails(run(&db, sql).await, "authoriz");
    }
    assert_eq!(fs::read_dir(&fixture.outside).unwrap().count(), 0);
}

#[tokio::test]
async fn links_and_renames_do_not_lead_outside() {
    let fixture = Fixture::new();
    let (volume, outside) = (&fixture.volume, &fixture.outside);
    symlink("../outside", volume.join("dir")).unwrap();
    for name in ["file", "db-journal"] {
        symlink("../outside/file", volume.join(name)).unwrap();
    }
    for path in [
        "file",
        "dir/db",
        "dir/new/db",
        "../outside/db",
        outside.join("db").to_str().unwrap(),
        "",
    ] {
        assert_fails(fixture.open(path).await, "cannot open");
    }
    assert_fails(
        run(&fixture.open("db").await.unwrap(), "CREATE TABLE t (a)").await,
        "unable to open",
    );
    let db = fixture.open("sub/db").await.unwrap();
    fs::rename(volume.join("sub"), volume.join("moved")).unwrap();
    symlink("../outside", volume.join("sub")).unwrap();
    run(&db, "BEGIN; CREATE TABLE t (a)").await.unwrap();
    assert!(volume.join("moved/db-journal").exists());
    assert_eq!(fs::read_dir(outside).unwrap().count(), 0);
}

#[tokio::test]
async fn a_forged_journal_deletes_no_other_file() {
    // Beside other tests, the directory's descriptor could be above those listed below.
    if test_support::passed_in_own_process() {
        return;
    }
    let fixture = Fixture::new();
    let db = fixture.open("db").await.unwrap();
    run(
        &db,
        "CREATE TABLE t (a); PRAGMA synchronous = OFF; BEGIN; INSERT INTO t VALUES (1)",
    )
    .await
    .unwrap();
    let path = fixture.volume.join("db-journal");
    let journal = fs::read(&path).unwrap();
    run(&db, "ROLLBACK").await.unwrap();
    // The trailer that names a super-journal: name, length, checksum and the journal's magic number.
    let victim = fixture.outside.join("db-mj1234569AB");
    // SQLite deletes only a file that lists the journal, under the name by which it opened it.
    let listed: String = (0..256)
        .map(|fd| format!("/proc/self/fd/{fd}/db-journal\0"))
        .collect();
    fs::write(&victim, format!("{}\0{listed}", path.display())).unwrap();
    let name = victim.to_str().unwrap().as_bytes();
    let checksum: u32 = name.iter().copied().map(u32::from).sum();
    fs::write(
        &path,
        [
            &journal,
            &[0; 4][..],
            name,
            &(name.len() as u32).to_be_bytes(),
            &checksum.to_be_bytes(),
            &journal[..8],
        ]
        .concat(),
    )
    .unwrap();
    assert_eq!(run(&db, "SELECT * FROM t").await, Ok(vec![]));
    assert!(victim.exists() && !path.exists());
}

#[tokio::test]
async fn no_file_is_mapped_into_memory() {
    let fixture = Fixture::new();
    let db = fixture.open("db").await.unwrap();
    run(&db, "PRAGMA mmap_size = 9999999; CREATE TABLE t AS SELECT zeroblob(99999); PRAGMA journal_mode = WAL; SELECT * FROM t").await.unwrap();
    assert!(
        !fs::read_to_string("/proc/self/maps")
            .unwrap()
            .contains(fixture.volume.to_str().unwrap())
    );
}

#[test]
fn limits_hold_when_other_code_uses_sqlite_first() {
    if test_support::passed_in_own_process() {
        return;
    }
    let _first = rusqlite::Connection::open_in_memory().unwrap();
    memory_counts_against_the_limit();
}

#[tokio::test]
async fn memory_counts_against_the_limit() {
    let fixture = Fixture::new();
    let db = fixture.open("db").await.unwrap();
    for sql in [
        "SELECT length(randomblob(9000000))",
        "SELECT zeroblob(9000000 + random() % 2)",
        &format!("{NUMBERS} SELECT zeroblob(9000) FROM n LIMIT 2000"),
        &format!("CREATE TEMP TABLE t AS {NUMBERS} SELECT zeroblob(9000) FROM n LIMIT 2000"),
    ] {
        assert_fails(run(&db, sql).await, "pod's limit");
        assert_eq!(
            run(&db, "SELECT length(randomblob(1000000))").await,
            Ok(vec![Integer(1_000_000)])
        );
    }
    drop(db);
    fixture.pod.releases_all_memory().await;
}

#[tokio::test]
async fn a_statement_is_throttled_and_ends_with_its_caller() {
    let fixture = Fixture::new();
    let (db, pod) = (fixture.open("db").await.unwrap(), &fixture.pod);
    *pod.cpu_quota.lock() = Duration::from_millis(50);
    let endless = format!("{NUMBERS} SELECT count(*) FROM n");
    let throttled = async {
        until("it pauses", async || *pod.pauses.lock() > 0).await;
        let used = *pod.cpu_used.lock();
        until("it stays paused", async || *pod.pauses.lock() > 5).await;
        assert_eq!(*pod.cpu_used.lock(), used);
    };
    tokio::select! {
        result = run(&db, &endless) => panic!("{result:?}"),
        () = throttled => {}
    }
    drop(db);
    pod.releases_all_memory().await;
}
