//! Recognises the files that a bundler wrote for browsers, with a hash of their content in the name.

use std::collections::{BTreeSet, HashMap};

use crate::names::uncompressed;

const SCRIPTS: [&str; 3] = ["js", "mjs", "cjs"];
const CODE_AND_FONTS: [&str; 9] = [
    "js", "mjs", "css", "wasm", "woff", "woff2", "ttf", "otf", "eot",
];
const PICTURES: [&str; 8] = ["svg", "png", "jpg", "jpeg", "gif", "webp", "avif", "ico"];
/// Where bundlers write for browsers. A handler's pages can refer to these files too.
const CLIENT_DIRECTORIES: [&str; 8] = [
    "assets/",
    "static/",
    "js/",
    "css/",
    "_astro/",
    "_app/immutable/",
    "_next/static/",
    "_nuxt/",
];
/// Names of directories and scripts, without an extension.
const SERVER_NAMES: [&str; 7] = [
    "server",
    "ssr",
    "entry-server",
    "_worker",
    "handler",
    "functions",
    "node_modules",
];
const SERVER_IMPORTS: [&str; 4] = ["from \"node:", "from 'node:", "from\"node:", "from'node:"];
/// The length of the hashes of Rollup and esbuild, and the shortest of other tools.
const HASH_BYTES: usize = 8;

/// The hashed client assets among the `names` of a release. `read` returns the text of a file.
///
/// An asset counts if a page refers to it, directly or through other assets. If the release `is_checked` for server code, so
/// does one in a bundler's directory. An unchecked release that seems to contain a server has none.
///
/// # Errors
/// Those of `read`.
pub fn of_release<E>(
    names: &BTreeSet<String>,
    is_checked: bool,
    read: impl Fn(&str) -> Result<String, E>,
) -> Result<Vec<&str>, E> {
    let all = || names.iter().map(String::as_str);
    if !is_checked && all().any(|name| SCRIPTS.contains(&extension(name)) && is_of_server(name)) {
        return Ok(Vec::new());
    }
    let bundled = BTreeSet::from_iter(all().filter(|name| hash(name).is_some()).map(directory));
    let (mut pending, mut unreached) = (Vec::new(), HashMap::<_, Vec<_>>::new());
    for name in all().filter(|name| !is_of_server(name)) {
        match hash(name).or_else(|| plain_hash(name).filter(|_| bundled.contains(directory(name))))
        {
            Some(_) if is_checked && CLIENT_DIRECTORIES.iter().any(|dir| name.starts_with(dir)) => {
                pending.push(name)
            }
            Some(hash) => unreached.entry(hash).or_default().push(name),
            // The hash is in the name of the directory.
            None if is_checked && name.starts_with("_next/static/") && extension(name) == "js" => {
                pending.push(name)
            }
            None => pending.extend((extension(name) == "html").then_some(name)),
        }
    }
    let mut found = BTreeSet::new();
    while let Some(name) = pending.pop() {
        let (is_page, is_script) = (
            extension(name) == "html",
            SCRIPTS.contains(&extension(name)),
        );
        if is_script || !unreached.is_empty() && (is_page || extension(name) == "css") {
            let text = read(name)?;
            if is_script && SERVER_IMPORTS.iter().any(|import| text.contains(import)) {
                continue;
            }
            // Only the hash, because webpack assembles the names of chunks at run time.
            let words = text.split(|c| !is_in_hash(c));
            pending.extend(
                words
                    .filter_map(|word| unreached.remove(tail(word)?))
                    .flatten(),
            );
        }
        found.extend((!is_page).then_some(name));
    }
    Ok(all()
        .filter(|name| found.contains(uncompressed(name)))
        .collect())
}

fn extension(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or_default()
}

fn directory(name: &str) -> &str {
    name.rsplit_once('/').map_or("", |(directory, _)| directory)
}

/// A few of Rollup's hashes look like words. They count beside files whose hashes are certain.
fn plain_hash(name: &str) -> Option<&str> {
    let stem = name.strip_suffix(".js").or(name.strip_suffix(".css"))?;
    let tail = tail(stem).filter(|tail| tail.chars().all(is_in_hash))?;
    stem.strip_suffix(tail)?
        .ends_with(['-', '.'])
        .then_some(tail)
}

fn is_of_server(name: &str) -> bool {
    name.split('/')
        .any(|part| SERVER_NAMES.contains(&part.rsplit_once('.').map_or(part, |(stem, _)| stem)))
}

fn is_in_hash(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '-' | '_')
}

fn tail(word: &str) -> Option<&str> {
    word.get(word.len().checked_sub(HASH_BYTES)?..)
}

/// The end of the hash in an asset's name.
pub(crate) fn hash(name: &str) -> Option<&str> {
    let (stem, extension) = name.rsplit('/').next()?.rsplit_once('.')?;
    let is_picture = PICTURES.contains(&extension);
    if !is_picture && !CODE_AND_FONTS.contains(&extension) {
        return None;
    }
    stem.rsplit('.').find_map(|part| {
        let tail = tail(part).filter(|tail| tail.chars().all(is_in_hash))?;
        let (before, last) = (part.strip_suffix(tail)?, part.rsplit(['-', '_']).next()?);
        let is_hex = last.len() >= HASH_BYTES && last.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_delimited = before.is_empty() || before.ends_with(['-', '_']);
        let is_word = |text: &str| {
            !text
                .chars()
                .skip(1)
                .any(|c| c.is_ascii_uppercase() || c.is_ascii_digit())
        };
        let unnumbered =
            if is_hex { last } else { tail }.trim_end_matches(|c: char| c.is_ascii_digit());
        let is_chosen = match is_picture {
            // Pictures often have dates and serial numbers, and a removed one should go at once.
            true => {
                stem == tail
                    || is_word(unnumbered)
                    || unnumbered.ends_with(['-', '_']) && unnumbered.len() <= HASH_BYTES / 2
            }
            false => !is_hex && (is_word(tail) || unnumbered.ends_with('-') && is_word(unnumbered)),
        };
        ((is_hex || is_delimited) && !is_chosen).then_some(tail)
    })
}
