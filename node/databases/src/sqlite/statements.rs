//! A connection's cache of prepared statements. Their memory counts against its caller's limit.

use rusqlite::Statement;

/// The least recently used statement is evicted beyond this.
const STATEMENTS_MAX: usize = 16;
/// Longer statements usually contain their data, and are not repeated.
const SQL_BYTES_MAX: usize = 4 << 10;
/// Other statements are rarely repeated, and a pragma can take effect when it is prepared.
const CACHED_KEYWORDS: [&str; 6] = ["select", "insert", "update", "delete", "replace", "with"];

#[derive(Default)]
pub(super) struct StatementCache<'a> {
    /// Ordered by last use.
    statements: Vec<(String, Statement<'a>)>,
    /// A statement on an attached table does not notice a new table of the same name that takes precedence.
    may_have_attached: bool,
}

impl<'a> StatementCache<'a> {
    pub(super) fn take(&mut self, sql: &str) -> Option<Statement<'a>> {
        let Some(at) = self.statements.iter().position(|(known, _)| known == sql) else {
            let mut words = sql.split(|letter: char| !letter.is_ascii_alphabetic());
            self.may_have_attached |= words.any(|word| word.eq_ignore_ascii_case("attach"));
            return None;
        };
        Some(self.statements.remove(at).1)
    }

    /// Offers a statement that is the whole of `sql`.
    pub(super) fn put(&mut self, sql: &str, mut statement: Statement<'a>) {
        let keyword = sql.split_ascii_whitespace().next().unwrap_or_default();
        let is_cached = |known: &&str| known.eq_ignore_ascii_case(keyword);
        if self.may_have_attached
            || sql.len() > SQL_BYTES_MAX
            || !CACHED_KEYWORDS.iter().any(is_cached)
        {
            return;
        }
        // SQLite holds copies of the parameters.
        statement.clear_bindings();
        if self.statements.len() == STATEMENTS_MAX {
            self.statements.remove(0);
        }
        self.statements.push((sql.to_owned(), statement));
    }

    pub(super) fn clear(&mut self) {
        self.statements.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recent_short_queries_are_kept() {
        let connection = rusqlite::Connection::open_in_memory().unwrap();
        let mut cache = StatementCache::default();
        let queries = (0..=STATEMENTS_MAX).map(|n| format!("SELECT {n}"));
        let long = format!("SELECT '{}'", "x".repeat(SQL_BYTES_MAX));
        let all: Vec<_> = queries.chain([long, "PRAGMA page_size".into()]).collect();
        for sql in &all {
            cache.put(sql, connection.prepare(sql).unwrap());
        }
        let kept = all.iter().filter(|sql| cache.take(sql).is_some());
        assert!(kept.eq(&all[1..=STATEMENTS_MAX]));

        assert!(cache.take("SELECT 1;Attach':memory:'AS other").is_none());
        cache.put(&all[0], connection.prepare(&all[0]).unwrap());
        assert!(
            cache.take(&all[0]).is_none(),
            "nothing is kept after ATTACH"
        );
    }
}
