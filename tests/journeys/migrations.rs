//! A project's migrations, through `euston deploy` and `euston db migrations`.

use std::fs;

use serde_json::json;

use crate::harness::site::{Site, assert_fails};

const TABLES: &str = "CREATE TABLE items (id INTEGER PRIMARY KEY, price);
CREATE TABLE notes (item REFERENCES items ON DELETE CASCADE);
INSERT INTO items VALUES (1, 7);
INSERT INTO notes VALUES (1);
";
/// With foreign keys on, the `DROP TABLE` would delete the notes.
const REBUILD: &str = "COMMIT; BEGIN;
CREATE TABLE rebuilt (id INTEGER PRIMARY KEY, price NOT NULL)--> statement-breakpoint
INSERT INTO rebuilt SELECT id, price * 100 FROM items;
DROP TABLE items;
ALTER TABLE rebuilt RENAME TO items;
VACUUM;";

#[test]
fn each_migration_runs_once_and_as_a_whole_and_can_be_undone() {
    let site = Site::new();
    let _server = site.server(1, None, &[]);
    let project = site.bank_project();
    let dir = project.join("migrations");
    fs::create_dir(&dir).unwrap();
    fs::write(
        project.join("euston.toml"),
        "name = 'bank'\nstores.migrations = 'migrations'",
    )
    .unwrap();
    let write = |name: &str, sql: &str| fs::write(dir.join(name), sql).unwrap();
    let deploy = ["deploy", project.to_str().unwrap(), "--no-build"];
    let migrations = |args: &[&str]| {
        site.ask(
            "s1",
            &[
                &["db", "migrations"],
                args,
                &["bank", "--dir", dir.to_str().unwrap()],
            ]
            .concat(),
        )
    };
    let execute = |sql| site.ask("s1", &["db", "execute", "bank", sql, "--create"])["rows"].take();
    let price = || execute("SELECT price FROM items JOIN notes ON item = id");

    // The database is older than its migrations.
    write("1_tables.sql", TABLES);
    assert_eq!(migrations(&["list"])[0]["state"], "pending");
    execute(TABLES);
    assert_fails(&site.euston("s1", &deploy), "line 3 may have run before");
    migrations(&["mark", "--through", "1_tables.sql"]);

    write("2_cents.up.sql", REBUILD);
    write("2_cents.down.sql", "DROP TABLE notes");
    let applied = std::thread::scope(|scope| {
        let racers = [(); 3].map(|()| scope.spawn(|| migrations(&["apply"])));
        racers
            .map(|racer| racer.join().unwrap()["applied"].as_array().unwrap().clone())
            .concat()
    });
    assert_eq!((applied.len(), price()), (1, json!([[700]])));
    let before = applied[0]["restoreTo"].as_str().unwrap();
    site.ask("s1", &["db", "restore", "bank", "--to", before, "--yes"]);
    assert_eq!(price(), json!([[7]]));
    for text in [TABLES.to_owned(), TABLES.replace('\n', "\r\n")] {
        write("1_tables.sql", &text);
        site.ask("s1", &deploy);
        assert_eq!(price(), json!([[700]]));
    }

    for (sql, why) in [
        (
            "UPDATE items SET price = 0; COMMIT;\nSELEKT 1",
            "10_bad.sql, line 2",
        ),
        (
            "PRAGMA foreign_keys = OFF; DELETE FROM items",
            "rows without their parent in notes",
        ),
    ] {
        write("10_bad.sql", sql);
        assert_fails(&site.euston("s1", &deploy), why);
        assert_eq!(price(), json!([[700]]));
    }
    write("1_tables.sql", &format!("-- The shop\n{TABLES}"));
    assert_fails(&site.euston("s1", &deploy), "1_tables.sql has changed");
    migrations(&["mark", "--file", "1_tables"]);
    let list = migrations(&["list"]);
    assert_eq!(
        [0, 1, 2].map(|at| &list[at]["state"]),
        ["applied", "applied", "pending"]
    );
}
