//! Splits scripts into statements. The test compares the result with that of SQLite.

pub(super) use euston_sql::{Statement, is_any, statements, tokens};

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;
    use rand::{Rng, SeedableRng};
    use rusqlite::fallible_iterator::FallibleIterator;

    #[test]
    fn seeded_scripts_are_split_where_sqlite_splits_them() {
        let connection = rusqlite::Connection::open_in_memory().unwrap();
        connection.execute_batch("CREATE TABLE t (a)").unwrap();
        let count = |sql: &str| rusqlite::Batch::new(&connection, sql).count().ok();
        let parts = "'|\"|`|[|]|--|/* |*/|\n|é|\u{feff}|;|;END|;SELECT 1 |;SELECT CASE 1 WHEN 1 THEN 1 END\
            |;\u{feff}Create Temp Trigger g INSERT ON t BEGIN SELECT 1 |;DROP TRIGGER IF EXISTS g";
        let parts = Vec::from_iter(parts.split('|'));
        let (mut random, mut triggers) = (StdRng::seed_from_u64(1), 0);
        for _ in 0..20_000 {
            let rest = (0..random.random_range(0..7)).map(|_| *parts.choose(&mut random).unwrap());
            let sql = format!("SELECT 1 {}", rest.collect::<String>());
            let found = Vec::from_iter(statements(&sql).map(|one| count(one.text)));
            match count(&sql) {
                Some(expected) => {
                    assert_eq!(found, vec![Some(1); expected], "{sql:?}");
                    triggers += usize::from(sql.contains("Trigger"));
                }
                None => assert!(found.contains(&None), "{sql:?}"),
            }
        }
        assert!(triggers > 100, "{triggers}");
    }
}
