//! Relates a static site to the release that it replaces.
//!
//! `origin` keeps one project's folder from replacing another's, and `audience` decides whether earlier assets may stay.

mod audience;
mod origin;

use std::collections::BTreeSet;
use std::time::UNIX_EPOCH;

use anyhow::{Context, anyhow};
use euston_images::{Found, ImageClient, Package};
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use self::audience::{Audience, Routing};
use crate::common::output;
use crate::developer::deploy::cluster::Target;
use crate::developer::deploy::cluster::json::{items, text};
use crate::developer::deploy::compat;
use crate::developer::deploy::plan::Plan;
use crate::developer::deploy::settings::Settings;
use crate::developer::image::{Previous, Source};

/// What to deploy instead of `source` and `plan`, which differs only in the image; `None` without a site. Writes nothing.
///
/// # Errors
/// If the site would replace that of another project, an earlier node would not protect it, or the Deployment cannot be read.
pub(crate) async fn prepare(
    target: &Target,
    settings: &Settings,
    (source, plan): (&Source, &Plan),
    warnings: &mut Vec<String>,
) -> anyhow::Result<Option<(Source, Plan)>> {
    let Some(names) = &source.site_files else {
        return Ok(None);
    };
    let (name, deadline) = (&plan.name, Instant::now() + settings.timeout());
    let timed_out = |_| {
        anyhow!(
            "reading the release of {name} timed out after {:?}",
            settings.timeout()
        )
    };
    let origin = origin::of(settings, name)?;
    let mut package = source.package().clone();
    if let Some(origin) = &origin {
        package = package.annotated(origin::ANNOTATION, origin);
    }
    let deployment = timeout_at(deadline, target.get("Deployment", name))
        .await
        .map_err(timed_out)??;
    if let Some(rules) = source.site_rules {
        let has_other_routes = async {
            Ok(!deployment.is_null()
                && Routing::read(target, &deployment).await?.audience(None) == Audience::Unknown)
        };
        let check = Box::pin(compat::site::check(target, rules, has_other_routes));
        warnings.extend(timeout_at(deadline, check).await.map_err(timed_out)??);
    }
    let digest = package.digest().to_string();
    if let Some(image) = image_of(&deployment, name).filter(|image| !image.ends_with(&digest)) {
        let images = ImageClient::new(target.client.clone());
        let read = async {
            (
                images.find("read", image).await,
                Routing::read(target, &deployment).await,
            )
        };
        let (found, routing) = timeout_at(deadline, Box::pin(read))
            .await
            .map_err(timed_out)?;
        if let Some(origin) = origin.filter(|_| settings.name.is_none()) {
            let recorded = found
                .as_ref()
                .ok()
                .and_then(|found| found.annotation(origin::ANNOTATION));
            let mut domains = routing.iter().flat_map(Routing::domains);
            let lost = domains.find(|host| plan.domains.iter().all(|kept| kept != host));
            warnings.extend(origin::check(name, &origin, recorded, lost)?);
        }
        let extend = async {
            let next = match &settings.project {
                _ if settings.public => Some(Default::default()),
                Some(_) => Some(audience::restrictions(&serde_json::json!(
                    settings.gateway.annotations
                ))),
                None => None,
            };
            with_assets(
                package.clone(),
                names.clone(),
                &found?,
                routing?.audience(next),
            )
            .await
        };
        match timeout_at(deadline, Box::pin(extend))
            .await
            .map_err(timed_out)
            .and_then(|result| result)
        {
            Ok((extended, warning)) => {
                package = extended;
                warnings.extend(warning);
            }
            Err(error) => warnings.push(format!(
                "open tabs lose the previous release's assets: {}",
                output::sentence(&error)
            )),
        }
    }
    let mut plan = plan.clone();
    plan.image = format!("{}@{}", plan.repository, package.digest());
    Ok(Some((source.with_site_package(package), plan)))
}

fn image_of<'a>(deployment: &'a Value, name: &str) -> Option<&'a str> {
    let mut containers = items(&deployment["spec"]["template"]["spec"]["containers"]).iter();
    containers
        .find(|container| container["name"] == name)
        .map(|container| text(&container["image"]))
}

/// `names` are the files of the site in `package`. Also returns a warning.
async fn with_assets(
    package: Package,
    names: BTreeSet<String>,
    previous: &Found,
    audience: Audience,
) -> anyhow::Result<(Package, Option<String>)> {
    if audience == Audience::Wider {
        return Ok((package, None));
    }
    let dir = tempfile::tempdir().context("cannot create a temporary directory")?;
    let root = previous.files_not_in(&package).unpack(dir.path()).await?;
    let pack = move || {
        let (_dir, previous) = (dir, Previous::at(&root)?);
        let kept = previous.keep(&names, UNIX_EPOCH.elapsed()?)?;
        Ok(match kept.layer()? {
            Some(_) if audience == Audience::Unknown && previous.has_changed() => {
                let warning = "open tabs lose the previous release's assets: it has a protection that its project does not declare";
                (package, Some(warning.to_owned()))
            }
            Some(layer) => (package.with_layer(layer)?, kept.warning()),
            None => (package, kept.warning()),
        })
    };
    tokio::task::spawn_blocking(pack).await?
}
