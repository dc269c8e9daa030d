//! What an image lacks, whatever the ignore file says.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use euston_project::Adapter;
use serde_json::Value;

use crate::tree::extension;

pub(super) const PRIVATE_KEY: &str = "it has a private key";
const SQLITE_HEADER: &[u8] = b"SQLite format 3\0";
/// How much of a file is searched. Larger JSON files are data.
const START_BYTES: u64 = 4 << 10;
const SETTINGS_BYTES: u64 = 256 << 10;

/// Whether an entry of an adapter's project is a by-product of a tool. These are left out without a message.
pub(super) fn is_by_product(adapter: Adapter, path: &Path, is_dir: bool) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let has_ending = |all: &[&str]| all.iter().any(|end| name.ends_with(end));
    if is_dir {
        return is_environment(path)
            || adapter == Adapter::Python && path.join("CACHEDIR.TAG").exists();
    }
    let is_script = matches!(
        extension(&name),
        "js" | "cjs" | "mjs" | "ts" | "cts" | "mts"
    );
    let is_lock = ["lock", "lockb", "lock.json", "lock.yaml"]
        .iter()
        .any(|end| {
            name.strip_suffix(end)
                .is_some_and(|start| start.ends_with(['.', '-']))
        });
    has_ending(&["-journal", "-wal", "-shm"])
        || match adapter {
            Adapter::Python => has_ending(&[".pyc", "_wasm32.whl"]),
            _ => is_lock || has_ending(&[".log"]) || name.starts_with("env.") && !is_script,
        }
}

/// Whether a directory has installed packages or bytecode.
pub(super) fn is_environment(directory: &Path) -> bool {
    let has = |name: &str| directory.join(name).exists();
    directory.ends_with("node_modules")
        || directory.ends_with("__pycache__")
        || has("pyvenv.cfg")
        || has("conda-meta")
}

/// Why a file's content is private. Without an adapter, the user has named its directory, so only keys count.
pub(super) fn of_content(
    adapter: Option<Adapter>,
    path: &Path,
) -> io::Result<Option<&'static str>> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_json = extension(&name) == "json";
    let is_packaging = adapter == Some(Adapter::Python) && is_packaging(path, &name);
    let limit = match is_json || is_packaging || matches!(extension(&name), "pem" | "key") {
        true => SETTINGS_BYTES,
        false => START_BYTES,
    };
    let mut bytes = Vec::new();
    File::open(path)?.take(limit).read_to_end(&mut bytes)?;
    // Without NUL bytes, text in UTF-16 matches too.
    let text = String::from_utf8_lossy(&bytes).replace(['\0', '\u{feff}', '\u{fffd}'], "");
    let has_key = text.match_indices("-----BEGIN ").any(|(at, mark)| {
        let label = text[at + mark.len()..].split("-----").next();
        label.is_some_and(|label| label.len() < 40 && label.contains("PRIVATE KEY"))
            // A program may mention the header.
            && (text[..at].trim().is_empty() || limit > START_BYTES || adapter == Some(Adapter::Typescript) && at < START_BYTES as usize)
    });
    Ok(if adapter.is_some() && bytes.starts_with(SQLITE_HEADER) {
        Some("it is a local database")
    } else if has_key || is_json && serde_json::from_str(&text).is_ok_and(|json| has_jwk(&json)) {
        Some(PRIVATE_KEY)
    } else {
        (is_packaging && has_url_credentials(&text)).then_some("it has credentials in a URL")
    })
}

/// Whether the value has a private or symmetric JSON Web Key (RFC 7518, section 6).
fn has_jwk(json: &Value) -> bool {
    match json {
        Value::Object(fields) => {
            json["kty"].is_string() && (json["d"].is_string() || json["k"].is_string())
                || fields.values().any(has_jwk)
        }
        Value::Array(items) => items.iter().any(has_jwk),
        _ => false,
    }
}

/// Whether a file may name a package index.
fn is_packaging(path: &Path, name: &str) -> bool {
    const FILES: [&str; 7] = [
        "pyproject.toml",
        "uv.toml",
        "uv.lock",
        "poetry.lock",
        "Pipfile",
        "Pipfile.lock",
        "pip.conf",
    ];
    let is_list = matches!(extension(name), "txt" | "in" | "pip");
    let is_named =
        |word: &str| name.contains(word) || path.parent().is_some_and(|dir| dir.ends_with(word));
    let has_option = || {
        let text = euston_machine::text_file::read_up_to(path, SETTINGS_BYTES).unwrap_or_default();
        let starts = [
            "-i ",
            "-f ",
            "-e ",
            "--index-url",
            "--extra-index-url",
            "--find-links",
            "git+",
        ];
        text.lines()
            .any(|line| starts.iter().any(|start| line.starts_with(start)) || line.contains(" @ "))
    };
    FILES.contains(&name)
        || is_list && (is_named("requirements") || is_named("constraints") || has_option())
}

/// A password or a token, but no reference to a variable.
fn has_url_credentials(text: &str) -> bool {
    let starts = text.match_indices("://");
    let mut starts =
        starts.filter(|(at, _)| text[..*at].ends_with("http") || text[..*at].ends_with("https"));
    starts.any(|(at, mark)| {
        let mut parts = text[at + mark.len()..].split(|c: char| c == '/' || c.is_whitespace());
        let user = parts.next().and_then(|authority| authority.split_once('@'));
        user.is_some_and(|(user, _)| {
            let secret = user.split_once(':').map_or(user, |(_, password)| password);
            !user.is_empty() && !secret.starts_with("${")
        })
    })
}
