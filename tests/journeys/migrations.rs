//! A project's migrations, through `euston deploy` and `euston db migrations`.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

use serde_json::json;

use crate::harness::cluster::{binary, guest};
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

/// A project whose commands run in its directory.
struct Checkout<'a> {
    site: &'a Site,
    dir: PathBuf,
}

impl<'a> Checkout<'a> {
    fn new(site: &'a Site, name: &str, edition: u8, files: &[(&str, &str)]) -> Self {
        let dir = site.data(name);
        fs::create_dir_all(dir.join("sql")).unwrap();
        let settings = format!(
            "edition = {edition}\nname = 'bank'\nsource = {:?}\nrollout-check = false\nstores.migrations = 'sql'",
            guest("spin-bank.wasm")
        );
        fs::write(dir.join("euston.toml"), settings).unwrap();
        for (name, sql) in files {
            fs::write(dir.join(format!("sql/{name}.sql")), sql).unwrap();
        }
        Self { site, dir }
    }

    fn run(&self, line: &str) -> Output {
        let mut command = Command::new(binary());
        command.args(line.split(' ')).current_dir(&self.dir);
        command
            .arg("--kubeconfig")
            .arg(self.site.kubeconfig("s1"))
            .output()
            .unwrap()
    }

    /// Returns standard error, and then standard output.
    fn ok(&self, line: &str) -> String {
        let output = self.run(line);
        let text = String::from_utf8([output.stderr, output.stdout].concat()).unwrap();
        assert!(output.status.success(), "{line}: {text}");
        text
    }

    fn price(&self) -> serde_json::Value {
        self.site
            .ask("s1", &["db", "execute", "bank", "SELECT price FROM items"])["rows"][0][0]
            .take()
    }
}

const ITEMS: (&str, &str) = (
    "1_items",
    "CREATE TABLE IF NOT EXISTS items (id PRIMARY KEY, price); INSERT OR IGNORE INTO items VALUES (1, 7);",
);
const CENTS: (&str, &str) = ("3_cents", "UPDATE items SET price = price * 100;");
const APPLY: &str = "db migrations apply";

#[test]
fn a_squashed_or_renamed_migration_does_not_run_again() {
    let site = Site::new();
    let _server = site.server(1, None, &[]);
    let checkout = |name, files: &[(&str, &str)]| Checkout::new(&site, name, 1, files);
    let all = ("1_all", &*[ITEMS.1, CENTS.1].concat());
    let fee = ("4_fee", "UPDATE items SET price = price + 1");
    let (old, new) = (
        checkout("old", &[ITEMS, CENTS]),
        checkout("new", &[all, fee]),
    );
    let squash = "db migrations squash --file 1_all --through 3_cents";

    checkout("first", &[ITEMS]).ok(APPLY);
    let applied = old.ok(APPLY);
    let (_, undo) = applied.split_once("To undo it: euston ").unwrap();
    assert_fails(&new.run("deploy"), "1_all.sql could repeat");
    assert!(new.ok(squash).contains("1_items, 3_cents"));
    assert!(new.ok(squash).contains("nothing new"));
    assert!(!new.ok(APPLY).contains("warning"));
    old.ok(APPLY);
    assert_eq!(new.price(), 701);

    // A new database runs the joined file, and then refuses its parts.
    new.ok("db migrations apply other --dir sql");
    assert_fails(
        &old.run("db migrations apply other --dir sql"),
        "could repeat",
    );

    // The restored database has only a part of the joined file.
    old.ok(&format!("{} --yes", undo.lines().next().unwrap()));
    assert_fails(&new.run(APPLY), "could repeat");
    assert_fails(&new.run(squash), "has not applied 3_cents");
    assert_eq!(new.price(), 7);

    // The count keeps the first transaction open while the other clients read the records.
    let racers = ["3_a", "4_b", "5_c"].map(|name| {
        let sql = format!("{} WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 1e6) SELECT count(*) FROM n -- {name}", CENTS.1);
        checkout(name, &[ITEMS, (name, &sql)])
    });
    let outputs = std::thread::scope(|scope| {
        racers
            .each_ref()
            .map(|one| scope.spawn(|| one.run(APPLY)))
            .map(|thread| thread.join().unwrap())
    });
    let refused = Vec::from_iter(outputs.iter().filter(|one| !one.status.success()));
    assert_eq!((refused.len(), new.price()), (2, json!(700)));
    for output in refused {
        assert_fails(output, "could repeat");
    }
}

#[test]
fn a_late_file_and_an_unknown_column_are_refused_in_edition_2_and_warned_of_before() {
    let site = Site::new();
    let _server = site.server(1, None, &[]);
    Checkout::new(&site, "base", 2, &[ITEMS, CENTS]).ok(APPLY);
    let late = ("2_fee", r#"UPDATE "items" SET "price" = "price" + 1"#);
    let typo = ("4_typo", r#"UPDATE items SET price = "prise""#);
    let files = [ITEMS, late, CENTS, typo];
    let strict = Checkout::new(&site, "strict", 2, &files);
    let (order, column) = (
        "2_fee.sql runs out of order",
        "4_typo.sql, line 1: no such column: prise",
    );
    assert_fails(&strict.run("deploy"), order);
    assert_fails(&strict.run("db migrations apply --allow 2_fee"), column);
    assert_fails(&strict.run("db execute bank @sql/4_typo.sql"), column);
    assert_eq!(strict.price(), 700);

    let released = Checkout::new(&site, "released", 1, &files);
    let text = released.ok("deploy -o json");
    let (before, after) = text.split_once("Applied").unwrap();
    for warning in [order, column] {
        // The second is in the JSON.
        assert_eq!(
            [before, after].map(|part| part.matches(warning).count()),
            [1, 1],
            "{text}"
        );
    }
    assert_eq!(released.price(), "prise");
    assert!(
        released
            .ok("db execute bank @sql/4_typo.sql")
            .contains(column)
    );

    fs::write(
        strict.dir.join("sql/2_reset.sql"),
        "UPDATE items SET price = 1",
    )
    .unwrap();
    strict.ok("db migrations apply --allow sql/2_reset.sql");
    assert_eq!(strict.price(), 1);
}
