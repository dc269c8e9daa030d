//! Finds a project's Dockerfile.

use std::collections::BTreeMap;

use euston_project::Invalid;
use euston_project::dockerfile::{Dockerfile, Entry};
use euston_project::internal::{GoProgram, read_dockerfile};

use crate::tree::{Tree, file_name, is_dockerfile, is_within, join, parent};

/// The Dockerfile nearest above the file `code`, or else the only one that compiles a service.
pub(crate) fn find<'a>(tree: &'a Tree, code: &str) -> Option<&'a str> {
    let mut files = tree.named(is_dockerfile);
    let is_above = |path: &&str| !file_name(path).contains('.') && is_within(code, parent(path));
    let above = files.iter().map(|(path, _)| *path).rfind(is_above);
    files.retain(|(_, text)| text.contains("go build") || text.contains("cargo build"));
    match files[..] {
        [(only, _)] => above.or(Some(only)),
        _ => above,
    }
}

/// The sources of the result's files and programs are relative to the project.
pub(crate) fn read(tree: &Tree, path: &str) -> Result<(Dockerfile, Vec<GoProgram>), Invalid> {
    // Only the command of `docker build` names the context, which must have the module.
    let is_module = ["go.mod", "Cargo.toml"]
        .iter()
        .any(|name| tree.has(&join(parent(path), name)));
    let context = if is_module { parent(path) } else { "" };
    let mut entries = BTreeMap::from([(String::new(), Entry::Directory)]);
    for file in tree.below(context) {
        let file = file[context.len()..].trim_start_matches('/');
        let directories = file.match_indices('/').map(|(end, _)| &file[..end]);
        entries.extend(directories.map(|path| (path.to_owned(), Entry::Directory)));
        entries.insert(file.to_owned(), Entry::File);
    }
    let (mut dockerfile, mut programs) = read_dockerfile(tree.text(path), &entries)?;
    for file in &mut dockerfile.files {
        file.source = join(context, &file.source);
    }
    for program in &mut programs {
        program.package = join(context, &program.package);
    }
    Ok((dockerfile, programs))
}

/// The words of the commands that build and start the project's image, which tell its program from others.
pub(crate) fn builds(tree: &Tree) -> Vec<String> {
    let found = find(tree, "").and_then(|path| read(tree, path).ok());
    let Dockerfile {
        run_words, config, ..
    } = found.unwrap_or_default().0;
    [run_words, config.entrypoint, config.cmd].concat()
}
