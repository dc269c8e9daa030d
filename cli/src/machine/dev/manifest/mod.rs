//! `euston dev -f`: [`source`] finds and reads the files, [`objects`] parses them, and [`apply`](mod@apply) sends the objects.

mod apply;
mod objects;
mod source;

use std::io::Write;
use std::path::PathBuf;

pub(crate) use apply::{Applied, apply};
pub(crate) use objects::Object;

/// Reads every manifest. This happens before the cluster starts, so that a mistake is reported at once.
///
/// # Errors
/// If a file cannot be read or is not a manifest.
pub(crate) async fn read_all(
    arguments: &[PathBuf],
    recursive: bool,
) -> anyhow::Result<Vec<Object>> {
    let mut objects = Vec::new();
    for argument in arguments {
        for source in source::expand(argument, recursive)? {
            let bytes = source.read().await?;
            objects.extend(objects::parse(&bytes, &source.to_string(), &mut warn)?);
        }
    }
    if objects.is_empty() && !arguments.is_empty() {
        warn("the manifests contain no objects".to_owned());
    }
    Ok(objects)
}

fn warn(mut warning: String) {
    warning.push('\n');
    // A closed stderr must not stop the cluster.
    let _ = write!(std::io::stderr(), "Warning: {warning}");
}
