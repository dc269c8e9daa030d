//! Tells apart the folders, such as `dist`, that give the sites of different projects the same name.

use std::path::PathBuf;

use anyhow::bail;
use euston_builder::project::{directory_name, workload_name};
use euston_machine::text_file;
use serde_json::Value;

use crate::developer::deploy::settings::Settings;

/// On the image's manifest.
pub(super) const ANNOTATION: &str = "euston.dev/site-origin";
/// Names of folders that do not identify a project.
const COMMON: [&str; 31] = [
    "app",
    "apps",
    "book",
    "browser",
    "build",
    "bundle",
    "client",
    "dist",
    "doc",
    "docs",
    "export",
    "frontend",
    "htdocs",
    "html",
    "out",
    "output",
    "packages",
    "public",
    "public-html",
    "pwa",
    "site",
    "spa",
    "src",
    "static",
    "storybook-static",
    "ui",
    "web",
    "web-build",
    "website",
    "www",
    "wwwroot",
];

/// Identifies a folder whose common name is that of its site, in the same way on every machine: `shop/web/dist`, and the name
/// of its package.
pub(super) fn of(settings: &Settings, name: &str) -> anyhow::Result<Option<String>> {
    if settings.project.is_some()
        || !COMMON.contains(&name)
        || !directory_name(&settings.path).is_ok_and(|own| own == name)
    {
        return Ok(None);
    }
    let folder = settings.path.canonicalize()?;
    let names = folder
        .iter()
        .rev()
        .map(|name| workload_name(&name.to_string_lossy()).unwrap_or_default());
    let depth = 1 + names
        .take_while(|name| COMMON.contains(&name.as_str()))
        .count();
    let path = PathBuf::from_iter(
        folder
            .iter()
            .skip(folder.iter().count().saturating_sub(depth)),
    );
    // CI systems check different projects out into one directory.
    let package = folder.ancestors().take(depth).skip(1).find_map(|dir| {
        let package: Value =
            serde_json::from_str(&text_file::read(&dir.join("package.json")).ok()?).ok()?;
        Some(format!(
            " of the package {:.214}",
            package["name"].as_str()?
        ))
    });
    Ok(Some(format!(
        "{}{}",
        path.display(),
        package.unwrap_or_default()
    )))
}

/// Whether `origin` may replace the application `name`, whose image has `recorded` its own, and which would lose a domain.
/// Returns a warning.
pub(super) fn check(
    name: &str,
    origin: &str,
    recorded: Option<&str>,
    lost_domain: Option<&str>,
) -> anyhow::Result<Option<String>> {
    let advice =
        format!("give this site another name with --name, or replace that one with --name {name}");
    match (recorded, lost_domain) {
        (Some(recorded), _) if recorded == origin => Ok(None),
        (Some(recorded), _) => bail!(
            "the site {name} was deployed from {recorded:?}, and this is {origin:?}; {advice}"
        ),
        (None, Some(domain)) => {
            bail!("the site {name} serves {domain}, and may be another project's; {advice}")
        }
        (None, None) => Ok(Some(format!(
            "{origin:?} replaces the existing {name}; if that is another project's, run `euston app rollback {name}` and use --name"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_of_unknown_origin_is_never_replaced_silently() {
        assert!(check("dist", "blog/dist", None, None).unwrap().is_some());
        assert!(check("dist", "blog/dist", None, Some("shop.example")).is_err());
    }
}
