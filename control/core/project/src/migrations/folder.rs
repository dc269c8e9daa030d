//! Selects and orders the migrations among a directory's files.

use std::collections::BTreeSet;

/// The result of [`select`].
#[derive(Debug, Default, PartialEq)]
pub struct Selection {
    /// The names and paths of the migrations, in order.
    pub migrations: Vec<(String, String)>,
    /// The SQL files that are neither migrations nor "down" files, each with the reason.
    pub skipped: Vec<(String, &'static str)>,
}

/// `paths` are relative to the directory. `journal` has the tags in Drizzle's `meta/_journal.json`, if there is one.
///
/// # Errors
/// With a name that two migrations have.
pub fn select(paths: &BTreeSet<String>, journal: Option<&[String]>) -> Result<Selection, String> {
    let mut selection = Selection::default();
    let tags = journal.into_iter().flatten();
    selection
        .migrations
        .extend(tags.map(|tag| (tag.clone(), format!("{tag}.sql"))));
    for path in paths {
        let Some(stem) = strip_suffix(path, ".sql") else {
            continue;
        };
        if journal.is_some_and(|tags| tags.iter().any(|tag| tag == stem)) || is_down(stem, paths) {
            continue;
        }
        let name = ["/migration", "/up", ".up"]
            .iter()
            .find_map(|end| strip_suffix(stem, end));
        let name = name.unwrap_or(stem);
        let why = if journal.is_some() {
            "it is not in meta/_journal.json"
        } else if name.contains('/') {
            "only migration.sql or up.sql runs in a subdirectory"
        } else if !name.contains(|c: char| c.is_ascii_digit()) {
            "its name has no number"
        } else {
            selection.migrations.push((name.to_owned(), path.clone()));
            continue;
        };
        selection.skipped.push((path.clone(), why));
    }
    if journal.is_none() {
        selection
            .migrations
            .sort_by_cached_key(|(name, _)| sort_key(name));
    }
    let mut names = BTreeSet::new();
    match selection
        .migrations
        .iter()
        .find(|(name, _)| !names.insert(name.clone()))
    {
        Some((name, _)) => Err(name.clone()),
        None => Ok(selection),
    }
}

fn strip_suffix<'a>(text: &'a str, suffix: &str) -> Option<&'a str> {
    let (start, end) = text.split_at_checked(text.len().checked_sub(suffix.len())?)?;
    end.eq_ignore_ascii_case(suffix).then_some(start)
}

fn is_down(stem: &str, paths: &BTreeSet<String>) -> bool {
    let has = |other: String| paths.contains(&format!("{other}.sql"));
    // `2_scale_down.sql` on its own is a migration.
    let is_paired = |separator| {
        let base = strip_suffix(stem, "down").and_then(|base| base.strip_suffix(separator));
        base.is_some_and(|base| has(base.to_owned()) || has(format!("{base}{separator}up")))
    };
    // Flyway's `U2__name.sql`.
    let is_undo = stem
        .strip_prefix('U')
        .is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()) && rest.contains("__"));
    is_undo
        || is_paired('_')
        || is_paired('-')
        || stem
            .to_ascii_lowercase()
            .split(['/', '.'])
            .any(|part| ["down", "undo", "rollback"].contains(&part))
}

/// Orders the names of migrations. Numbers compare by their value.
pub fn sort_key(name: &str) -> Vec<(usize, Vec<u8>)> {
    let parts = name
        .as_bytes()
        .chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
    let key = |part: &[u8]| match part {
        [b'0'..=b'9', ..] => {
            let digits = Vec::from_iter(part.iter().copied().skip_while(|digit| *digit == b'0'));
            (1 + digits.len(), digits)
        }
        // `1.1_b` follows `1_a`.
        b"." => (1, Vec::new()),
        _ => (0, part.to_vec()),
    };
    parts.map(key).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(paths: &str, journal: Option<&str>) -> Result<String, String> {
        let journal = journal.map(|tags| Vec::from_iter(tags.split(' ').map(str::to_owned)));
        let found = select(
            &paths.split(' ').map(str::to_owned).collect(),
            journal.as_deref(),
        )?;
        let skipped = found
            .skipped
            .into_iter()
            .map(|(path, _)| format!("!{path}"));
        Ok(Vec::from_iter(
            found
                .migrations
                .into_iter()
                .map(|(name, _)| name)
                .chain(skipped),
        )
        .join(" "))
    }

    #[test]
    fn the_folders_of_common_tools_are_read_in_order_without_down_files() {
        for (paths, journal, expected) in [
            (
                "10_c.sql 9_b.SQL 0001_a.sql README.md seed.sql",
                None,
                "0001_a 9_b 10_c !seed.sql",
            ),
            (
                "1_a.up.sql 1_a.down.sql 2_scale_down.sql 3_up.sql 3_down.sql",
                None,
                "1_a 2_scale_down 3_up",
            ),
            (
                "20260101_b/migration.sql 20260101_b/down.sql 0_init/up.sql 0_init/x.sql migration_lock.toml",
                None,
                "0_init 20260101_b !0_init/x.sql",
            ),
            (
                "V1__a.sql V1.1__b.sql U1__a.sql down/1_a.sql",
                None,
                "V1__a V1.1__b",
            ),
            (
                "0001_z.sql 0001_a.sql 0002_old.sql meta/_journal.json",
                Some("0001_z 0001_a"),
                "0001_z 0001_a !0002_old.sql",
            ),
        ] {
            assert_eq!(check(paths, journal).unwrap(), expected);
        }
        assert_eq!(check("1_a.sql 1_a.up.sql", None), Err("1_a".to_owned()));
    }
}
