//! The key `stores.sqlite-files`.

use std::collections::BTreeSet;
use std::path::Path;

use euston_api::names;

use crate::content::Adapter;
use crate::reader::{Invalid, Reader};
use crate::sandbox::Mode;
use crate::values;

pub(crate) const KEY: &str = "stores.sqlite-files";

pub(crate) fn entry(path: &str, label: &str) -> Result<(String, String), String> {
    if Path::new(path).file_name().is_none()
        || path.ends_with('/')
        || path.contains([':', '\0', '*', '$'])
    {
        return Err(
            "expected the path of one file, such as \"db.sqlite3\", and not a URL or pattern"
                .to_owned(),
        );
    }
    let label = values::checked(label, names::dns1123_label)
        .map_err(|why| format!("expected a database's label, such as \"default\": {why}"))?;
    Ok((path.to_owned(), label))
}

pub(crate) fn check_combinations(
    keys: &mut Reader,
    files: &[(String, String)],
    adapter: Option<Adapter>,
    mode: Option<Mode>,
    is_local: bool,
) -> Result<(), Invalid> {
    let paths = BTreeSet::from_iter(files.iter().map(|(path, _)| Path::new(".").join(path)));
    keys.require(KEY, paths.len() == files.len(), "names a file twice")?;
    let labels = BTreeSet::from_iter(files.iter().map(|(_, label)| label));
    keys.require(
        KEY,
        labels.len() == files.len(),
        "each file needs its own label",
    )?;
    keys.require(KEY, !is_local, "cannot be combined with `local-data`")?;
    keys.require(
        KEY,
        adapter == Some(Adapter::Go) || mode == Some(Mode::Process),
        "requires the adapter go, or python or typescript in process mode",
    )
}

#[cfg(test)]
mod tests {
    use crate::Settings;

    #[test]
    fn go_has_drivers_for_the_files_and_tokio_has_none() {
        for (adapter, is_accepted) in [("go", true), ("tokio", false)] {
            let text = format!(
                "port = 80\nbuild = {{ adapter = '{adapter}', entry = 'a' }}\nstores.sqlite-files = {{ a = 'default' }}"
            );
            assert_eq!(Settings::parse(&text).is_ok(), is_accepted, "{text}");
        }
    }

    #[test]
    fn files_are_read_or_refused_with_the_reason() {
        for (files, keys, expected) in [
            (
                "'db.sqlite3' = 'default'",
                "",
                r#"[("db.sqlite3", "default")]"#,
            ),
            ("'sqlite:///a.db' = 'default'", "", "not a URL"),
            ("'data/' = 'default'", "", "one file"),
            ("default = 'db.sqlite3'", "", "a database's label"),
            ("a = 'default', './a' = 'other'", "", "twice"),
            ("a = 'default', b = 'default'", "", "its own label"),
            ("a = 'default'", "stores.local-data = true", "`local-data`"),
            ("a = 'default'", "sandbox.mode = 'handler'", "process mode"),
        ] {
            let text = format!(
                "edition = 2\nbuild = {{ adapter = 'python', entry = 'a' }}\nstores.sqlite-files = {{ {files} }}\n{keys}"
            );
            let found = Settings::parse(&text).map_or_else(
                |error| error.to_string(),
                |file| format!("{:?}", file.sqlite_files),
            );
            assert!(found.contains(expected), "{text}: {found}");
        }
    }
}
