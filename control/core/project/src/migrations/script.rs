//! Adapts a migration file to run inside one transaction, and finds statements that must not run twice.

use super::sql::{self, Statement};

/// What runs for a file.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Script {
    /// Each statement is on the line that it has in the file.
    pub sql: String,
    /// Whether the file has no statement.
    pub is_empty: bool,
    /// Whether a statement may run without foreign keys.
    pub disables_foreign_keys: bool,
    /// Whether the file has a `VACUUM`, which must follow the transaction.
    pub vacuums: bool,
}

impl Script {
    /// # Errors
    /// With the line of a `ROLLBACK`, after which the file would count as applied.
    pub fn new(file: &str) -> Result<Self, usize> {
        let text = &sql::without_breakpoints(&without_down_section(file));
        let mut script = Self {
            is_empty: true,
            ..Self::default()
        };
        let (mut copied, mut foreign_keys) = (0, "ON");
        for statement in sql::statements(text) {
            let source = &text[statement.range.clone()];
            script.sql += &text[copied..statement.range.start];
            (copied, script.is_empty) = (statement.range.end, false);
            let is_vacuum = statement.starts_with(&["vacuum"]) && statement.tokens.len() == 1;
            script.vacuums |= is_vacuum;
            if is_vacuum || is_begin_or_commit(&statement) {
                script.sql.extend(source.matches('\n'));
            } else if statement.starts_with(&["rollback"]) && !statement.contains(&["to"]) {
                return Err(1 + script.sql.matches('\n').count());
            } else if statement.starts_with(&["drop table"]) {
                // With foreign keys, it would delete the rows that refer to a rebuilt table. Drizzle turns them off only for a file's
                // first rebuild, and files for D1 or Django not at all.
                script.sql += &format!(
                    "PRAGMA foreign_keys = OFF; {source}; PRAGMA foreign_keys = {foreign_keys}"
                );
                script.disables_foreign_keys = true;
            } else {
                if statement.starts_with(&["pragma"])
                    && statement.contains(&["foreign_keys =", "foreign_keys ("])
                {
                    let is_on = |token: &&str| {
                        ["on", "yes", "true", "1"]
                            .contains(&token.to_ascii_lowercase().trim_matches(['\'', '"']))
                    };
                    foreign_keys = if statement.tokens.iter().any(is_on) {
                        "ON"
                    } else {
                        "OFF"
                    };
                    script.disables_foreign_keys |= foreign_keys == "OFF";
                }
                script.sql += source;
            }
        }
        Ok(script)
    }
}

/// A statement with any other word stays, so that SQLite reports a missing semicolon.
fn is_begin_or_commit(statement: &Statement<'_>) -> bool {
    let is_option = |token: &&str| {
        ["deferred", "immediate", "exclusive", "transaction"]
            .contains(&&*token.to_ascii_lowercase())
    };
    statement.starts_with(&["begin", "commit", "end"])
        && statement.tokens[1..].iter().all(is_option)
}

/// Empties the lines from a "down" marker of dbmate, goose or sql-migrate to the next "up" marker. The lines `-- Down` and `-- Up` count too.
fn without_down_section(text: &str) -> String {
    let (mut result, mut is_up, mut start) = (String::new(), true, 0);
    let mut append = |section: &str, is_up| match is_up {
        true => result += section,
        false => result.extend(section.matches('\n')),
    };
    for (offset, token) in euston_sql::tokens_and_comments(text) {
        let Some(comment) = token.strip_prefix("--") else {
            continue;
        };
        let comment = comment.to_ascii_lowercase();
        let begins_up = match Vec::from_iter(comment.split_whitespace())[..] {
            ["migrate:up", ..] | ["+goose" | "+migrate", "up", ..] => true,
            ["migrate:down", ..] | ["+goose" | "+migrate", "down", ..] => false,
            // At the start of a line, unlike the comment on a column.
            [word @ ("up" | "down")] if offset == 0 || text[..offset].ends_with('\n') => {
                word == "up"
            }
            _ => continue,
        };
        append(&text[start..offset], is_up);
        (start, is_up) = (offset, begins_up);
    }
    append(&text[start..], is_up);
    result
}

/// A statement that is unsafe to repeat.
#[derive(Clone, Debug, PartialEq)]
pub struct Hazard {
    /// From 1.
    pub line: usize,
    /// Its first word, in upper case.
    pub verb: String,
    /// Whether a second run can succeed and change rows. Otherwise it fails.
    pub changes_rows: bool,
}

/// The statements that are unsafe to repeat, judged by their keywords.
pub fn hazards(text: &str) -> impl Iterator<Item = Hazard> {
    let (mut line, mut counted, mut dropped) = (1, 0, Vec::new());
    sql::statements(text).filter_map(move |statement| {
        line += text[counted..statement.range.start].matches('\n').count();
        counted = statement.range.start;
        let verb = statement.tokens[0].to_ascii_uppercase();
        let is_guarded = || statement.contains(&["or ignore", "do nothing", "not exists"]);
        let changes_rows = match &*verb {
            "DROP" if statement.starts_with(&["drop table"]) => true,
            "DROP" if statement.contains(&["if exists"]) => {
                dropped = statement.tokens;
                return None;
            }
            "CREATE" if statement.starts_with(&["create temp", "create temporary"]) => return None,
            // A view, trigger or index that the script has just dropped.
            "CREATE"
                if statement
                    .tokens
                    .iter()
                    .take(4)
                    .any(|name| dropped.last() == Some(name)) =>
            {
                return None;
            }
            "CREATE" if statement.contains(&["if not exists"]) => return None,
            "ALTER" | "CREATE" | "DROP" => false,
            "UPDATE" | "DELETE" | "REPLACE" => true,
            "INSERT" if !is_guarded() => true,
            "WITH" if statement.contains(&["into", "update", "delete"]) && !is_guarded() => true,
            _ => return None,
        };
        Some(Hazard {
            line,
            verb,
            changes_rows,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_adapted_to_one_transaction() {
        let trigger =
            "CREATE TRIGGER t AFTER INSERT ON a BEGIN SELECT CASE 1 WHEN 1 THEN 2 END; END";
        for (file, expected) in [
            (
                "BEGIN\nTRANSACTION; SELECT ';COMMIT'; COMMIT;",
                "\n; SELECT ';COMMIT'; ",
            ),
            ("BEGIN\nSELECT 1", "BEGIN\nSELECT 1"),
            (trigger, trigger),
            (
                "SELECT 1--> statement-breakpoint\nSELECT 2;--> statement-breakpoint\nSELECT 3",
                "SELECT 1;\nSELECT 2; \nSELECT 3",
            ),
            (
                "drop table a -- old",
                "PRAGMA foreign_keys = OFF; drop table a; PRAGMA foreign_keys = ON",
            ),
            (
                "PRAGMA foreign_keys=0; DROP TABLE a",
                "PRAGMA foreign_keys=0; PRAGMA foreign_keys = OFF; DROP TABLE a; PRAGMA foreign_keys = OFF",
            ),
            (
                "-- migrate:up\nSELECT 1;\n-- migrate:down\nDROP TABLE a;",
                "-- migrate:up\nSELECT 1",
            ),
            (
                "-- +goose Down\nDROP TABLE a;\n-- +goose Up\nSELECT 1",
                "\n\n-- +goose Up\nSELECT 1",
            ),
            ("SELECT 1;\r\n-- Down\r\nSELECT 2", "SELECT 1"),
            (
                "SELECT 1, -- up\n2, -- down\n3",
                "SELECT 1, -- up\n2, -- down\n3",
            ),
        ] {
            assert_eq!(Script::new(file).unwrap().sql, expected);
        }
        assert!(
            Script::new("-- To do;\n/* DROP TABLE a; */;")
                .unwrap()
                .is_empty
        );
        assert!(Script::new("SELECT 1; vacuum;").unwrap().vacuums);
        assert_eq!(Script::new("ROLLBACK TO a;\nROLLBACK"), Err(2));
    }

    #[test]
    fn statements_that_fail_or_change_rows_on_a_second_run_are_found() {
        for (sql, expected) in [
            (
                "CREATE TABLE IF NOT EXISTS a (b); INSERT OR IGNORE INTO a VALUES ('; DELETE')",
                None,
            ),
            ("DROP VIEW IF EXISTS v; CREATE VIEW v AS SELECT 1", None),
            (
                "CREATE TRIGGER IF NOT EXISTS t AFTER INSERT ON a BEGIN SELECT 1; DELETE FROM b; END; VACUUM",
                None,
            ),
            ("INSERT INTO a VALUES (1) ON CONFLICT DO NOTHING", None),
            ("-- a\n\nalter table a add b", Some((3, false))),
            ("CREATE TABLE a (b)", Some((1, false))),
            (
                "SELECT '\n';\nUPDATE a SET price = price * 100",
                Some((3, true)),
            ),
            ("DROP TABLE IF EXISTS a", Some((1, true))),
            (
                "WITH n AS (SELECT 1) INSERT INTO a SELECT * FROM n",
                Some((1, true)),
            ),
        ] {
            assert_eq!(
                hazards(sql).next().map(|one| (one.line, one.changes_rows)),
                expected,
                "{sql}"
            );
        }
    }
}
