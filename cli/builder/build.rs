//! Writes the table of each adapter's files, which the language's module includes.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// Directories of an adapter that projects do not get.
const NOT_EMBEDDED: [&str; 3] = ["tests", "__pycache__", "node_modules"];

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=src");
    let out = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default());
    for language in fs::read_dir("src")? {
        let language = language?;
        let adapter = language.path().join("adapter");
        if adapter.is_dir() {
            let file = out.join(language.file_name()).with_extension("rs");
            fs::write(file, table(&adapter)?)?;
        }
    }
    Ok(())
}

fn table(adapter: &Path) -> io::Result<String> {
    let (mut rows, mut pending) = (Vec::new(), vec![PathBuf::new()]);
    while let Some(dir) = pending.pop() {
        for entry in fs::read_dir(adapter.join(&dir))? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with('.') || name.ends_with("_test.go") || NOT_EMBEDDED.contains(&&*name)
            {
                continue;
            }
            let path = dir.join(name);
            if entry.file_type()?.is_dir() {
                pending.push(path);
            } else {
                let source = adapter.join(&path);
                let source = format!(r#"concat!(env!("CARGO_MANIFEST_DIR"), "/", {source:?})"#);
                rows.push(format!("({path:?}, include_bytes!({source})),\n"));
            }
        }
    }
    rows.sort();
    // Each crate that uses a constant gets its own copy of the data, unless that is in a static.
    let (count, rows) = (rows.len(), rows.concat());
    Ok(format!(
        "{{ static FILES: [(&str, &[u8]); {count}] = [\n{rows}]; &FILES }}"
    ))
}
