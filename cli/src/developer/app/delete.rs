//! `euston app delete`

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use euston_api::keyvalue;
use euston_builder::project::NAME_LABEL;
use euston_data::names::Bindings;
use euston_images::{ImageClient, Reference};
use serde::Serialize;
use serde_json::Value;

use super::args::DeleteArgs;
use super::model::{App, id, is_controlled_by, name};
use super::references::references;
use super::releases::{images, releases};
use super::session::{Session, bounded};
use super::{lookup, workers};
use crate::common::output::{self, Format};
use crate::developer::deploy::Target;
use crate::developer::deploy::cluster::json::{items, text};
use crate::developer::deploy::plan::event_warnings::contents;

/// The kinds that are deleted or reported with an application, in the order of deletion.
const RELATED: [&str; 8] = [
    "PingSource",
    "Trigger",
    "Ingress",
    "Service",
    "Secret",
    "PersistentVolumeClaim",
    "Database",
    "Bucket",
];
/// The first so many of them are kinds that `euston deploy` creates.
const GENERATED: usize = 5;
/// The tag that `euston deploy` gives the latest image.
const TAG: &str = "deploy";

#[derive(Debug, Default)]
struct Plan {
    /// Kinds and names. The application is last, so that an interrupted command can be repeated.
    objects: Vec<(&'static str, String)>,
    /// The garbage collector deletes them with the application.
    workers: Vec<String>,
    /// The repository whose tag is removed.
    repository: Option<String>,
    kept: BTreeSet<String>,
    /// The events that are deleted with the objects.
    discarded: Vec<String>,
}

/// The output of `-o json`.
#[derive(Serialize)]
pub(crate) struct Report {
    deleted: Vec<String>,
    kept: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    discarded: Vec<String>,
}

impl Plan {
    /// `templates` are those of all its releases, and `related` the namespace's objects of the kinds [`RELATED`].
    fn new(app: &App, templates: &[&Value], related: &[(&'static str, Value)]) -> Self {
        let mut plan = Self::default();
        let is_generated = |object: &Value| {
            app.is_deployed() && object["metadata"]["labels"][NAME_LABEL] == app.name()
        };
        let ingresses = related.iter().filter(|(_, object)| is_generated(object));
        let certificates = ingresses.flat_map(|(_, object)| items(&object["spec"]["tls"]));
        let certificates = Vec::from_iter(certificates.map(|tls| text(&tls["secretName"])));
        for (kind, object) in related {
            let (kind, name) = (*kind, name(object));
            if RELATED[..GENERATED].contains(&kind) && is_generated(object) {
                plan.objects.push((kind, name.to_owned()));
                plan.discarded
                    .extend(contents(object).map(|what| format!("{what} of {}", id(kind, name))));
            } else if is_controlled_by(object, &app.object) {
                // The garbage collector deletes it.
            } else if templates.iter().any(|template| uses(template, kind, name))
                || kind == "Service" && app.is_selected_by(object)
                || kind == "Secret" && certificates.contains(&name)
                || kind == "PersistentVolumeClaim" && is_claim_of_replica(app, name)
            {
                plan.kept.insert(id(kind, name));
            }
        }
        plan.objects.push((app.kind, app.name().to_owned()));
        plan
    }

    fn report(&self) -> Report {
        let objects = self.objects.iter().rev().map(|(kind, name)| id(kind, name));
        let tag = self.repository.iter().map(|name| tag_id(name));
        Report {
            deleted: objects.chain(self.workers.clone()).chain(tag).collect(),
            kept: self.kept.iter().cloned().collect(),
            discarded: self.discarded.clone(),
        }
    }
}

fn tag_id(repository: &str) -> String {
    format!("tag/{repository}:{TAG}")
}

fn uses(template: &Value, kind: &str, name: &str) -> bool {
    let annotations = &template["metadata"]["annotations"];
    match kind {
        "Bucket" => keyvalue::declared(annotations[keyvalue::ANNOTATION].as_str())
            .any(|bucket| bucket == name),
        "Database" => {
            let annotations = serde_json::from_value(annotations.clone()).unwrap_or_default();
            matches!(Bindings::of(&annotations), Ok(Some(bindings)) if bindings.allows(name))
        }
        _ => (references(template).iter()).any(|one| one.kind == kind && one.name == name),
    }
}

/// A StatefulSet's claims are named `TEMPLATE-NAME-ORDINAL`, and its policy decides whether they stay.
fn is_claim_of_replica(app: &App, claim: &str) -> bool {
    let spec = &app.workload["spec"];
    let stays = spec["persistentVolumeClaimRetentionPolicy"]["whenDeleted"] != "Delete";
    let mut templates = items(&spec["volumeClaimTemplates"]).iter();
    let has_claim = templates.any(|template| {
        let ordinal = claim.strip_prefix(&format!("{}-{}-", name(template), app.name()));
        ordinal.is_some_and(|ordinal| ordinal.parse::<u32>().is_ok())
    });
    stays && has_claim
}

async fn plan(target: &Target, app: &App) -> anyhow::Result<Plan> {
    app.ensure_independent()?;
    let children = lookup::children(target, Some(app)).await?;
    let releases = releases(app, &children.sets);
    let templates = releases.iter().map(|release| release.template());
    let templates = Vec::from_iter(
        templates
            .chain([app.template()])
            .filter(|one| !one.is_null()),
    );
    let mut related = Vec::new();
    for kind in RELATED {
        let is_required = matches!(kind, "Ingress" | "Service" | "Secret");
        let objects = match is_required && app.is_deployed() {
            true => target.list(kind, "").await?,
            false => target.list_optional(kind).await?,
        };
        related.extend(objects.into_iter().map(|object| (kind, object)));
    }
    let mut plan = Plan::new(app, &templates, &related);
    plan.workers = workers::of(target, app)
        .await?
        .iter()
        .map(App::id)
        .collect();
    if app.is_deployed() {
        plan.repository = tagged_repository(target, app, &templates).await;
    }
    Ok(plan)
}

/// The repository, if its tag is on one of the application's images. An application in another namespace may have moved it.
async fn tagged_repository(target: &Target, app: &App, templates: &[&Value]) -> Option<String> {
    let image: Reference = images(app.template()).first()?.parse().ok()?;
    let registry = ImageClient::new(target.client.clone());
    let listed = registry.list_repository(&image.name).await.ok()?;
    let digest = listed.iter().find(|one| one.tag == TAG)?.digest.to_string();
    let mut used = templates.iter().flat_map(|template| images(template));
    let is_own = used.any(|image| image.ends_with(&digest));
    is_own.then_some(image.name)
}

async fn execute(target: &Target, mut plan: Plan) -> anyhow::Result<Report> {
    // While the Service exists, a controller would create the release's Triggers again.
    let mut objects = Vec::from_iter(&plan.objects);
    objects.sort_by_key(|(kind, _)| *kind != "Service");
    for (kind, name) in objects {
        target.delete(kind, name).await?;
    }
    // Only the tag: the registry prunes the images once no workload of any namespace uses them.
    if let Some(repository) = plan.repository.clone() {
        let request = http::Request::delete(format!("/v2/{repository}/manifests/{TAG}"));
        if let Err(error) = target.client.request_text(request.body(Vec::new())?).await {
            tracing::info!(%error, "cannot delete the image's tag");
            plan.repository = None;
            plan.kept.insert(tag_id(&repository));
        }
    }
    Ok(plan.report())
}

/// Deletes an application, given as `NAME` or `KIND/NAME`, without confirmation or output.
///
/// # Errors
/// If it does not exist, or the cluster rejects a request.
pub(crate) async fn delete_application(target: &Target, name: &str) -> anyhow::Result<Report> {
    let app = bounded(lookup::find(target, name)).await?;
    let app = app.with_context(|| format!("there is no application {name}"))?;
    let plan = bounded(plan(target, &app)).await?;
    bounded(execute(target, plan)).await
}

impl Report {
    fn text(&self, [deleted, discarded, kept]: [&str; 3]) -> String {
        let list = |ids: &[String]| String::from_iter(ids.iter().map(|id| format!("  {id}\n")));
        let mut text = format!("{deleted}:\n{}", list(&self.deleted));
        if !self.discarded.is_empty() {
            text += &format!("{discarded}:\n{}", list(&self.discarded));
        }
        if !self.kept.is_empty() {
            text += &format!("{kept}:\n{}", list(&self.kept));
        }
        text
    }
}

pub(super) async fn run(session: &Session, args: &DeleteArgs) -> anyhow::Result<()> {
    let (target, location) = (&session.target, &session.location);
    let app = bounded(lookup::selected(session, &args.app)).await?;
    let plan = bounded(plan(target, &app)).await?;
    if !args.yes {
        let heading = format!("This deletes from {location}");
        eprint!(
            "{}",
            plan.report().text([&heading, "It discards", "It keeps"])
        );
        confirm(&app.id())?;
    }
    let report = bounded(execute(target, plan)).await?;
    match session.format {
        Format::Json => output::json(&report),
        Format::Text => {
            output::text(&report.text([&format!("Deleted from {location}"), "Discarded", "Kept"]))
        }
    }
}

fn confirm(id: &str) -> anyhow::Result<()> {
    let is_confirmed = output::confirm(&format!("Delete {id}?"))?;
    let is_confirmed = is_confirmed.context("nothing was deleted; confirm with --yes")?;
    ensure!(is_confirmed, "nothing was deleted");
    Ok(())
}

#[cfg(test)]
mod tests {
    use euston_data::names::{APPLICATION_ANNOTATION, SHARED_ANNOTATION};
    use serde_json::json;

    use super::super::model::tests::app;
    use super::*;

    #[test]
    fn discarded_events_are_counted() {
        let metadata = json!({"name": "shop", "labels": {NAME_LABEL: "shop"}});
        let trigger =
            json!({"metadata": metadata, "status": {"queue": {"backlog": 3, "deadLetters": 1}}});
        let app = app("Deployment", json!({"metadata": metadata}));
        let report = Plan::new(&app, &[], &[("Trigger", trigger)]).report();
        let text = report.text(["Deleted", "Discarded", "Kept"]);
        let expect = "Discarded:\n  3 undelivered events and 1 dead letter of trigger/shop\n";
        assert!(text.ends_with(expect), "{text}");
    }

    #[test]
    fn generated_objects_are_deleted_and_data_is_kept() {
        let labels = json!({NAME_LABEL: "shop"});
        let template = json!({
            "metadata": {"labels": labels, "annotations": {
                keyvalue::ANNOTATION: "carts", APPLICATION_ANNOTATION: "shop", SHARED_ANNOTATION: "log=audit.default",
            }},
            "spec": {
                "containers": [{"envFrom": [{"secretRef": {"name": "keys"}}, {"secretRef": {"name": "shop-1"}}]}],
                "volumes": [{"persistentVolumeClaim": {"claimName": "files"}}],
            },
        });
        let plain = |kind, name: &str| (kind, json!({"metadata": {"name": name}}));
        let labelled = |kind, name: &str, spec: Value| {
            let metadata = json!({"name": name, "labels": labels});
            (kind, json!({"metadata": metadata, "spec": spec}))
        };
        let related = [
            labelled(
                "Ingress",
                "shop",
                json!({"tls": [{"secretName": "shop-tls"}]}),
            ),
            labelled("Service", "shop", json!({"selector": labels})),
            labelled("Secret", "shop-1", Value::Null),
            labelled("PersistentVolumeClaim", "files", Value::Null),
            plain("Secret", "keys"),
            plain("Secret", "shop-tls"),
            plain("Secret", "unrelated"),
            plain("Database", "shop.default"),
            plain("Database", "audit.default"),
            plain("Database", "shopping.default"),
            plain("Bucket", "carts"),
            plain("Bucket", "default"),
        ];
        let object = json!({"metadata": {"labels": labels}, "spec": {"template": template}});
        let report = Plan::new(&app("Deployment", object), &[&template], &related).report();
        assert_eq!(
            report.deleted.join(" "),
            "deployment/shop secret/shop-1 service/shop ingress/shop"
        );
        assert_eq!(
            report.kept.join(" "),
            "bucket/carts database/audit.default database/shop.default persistentvolumeclaim/files secret/keys secret/shop-tls"
        );

        let claims = json!([{"metadata": {"name": "data"}}]);
        let object = json!({"spec": {"template": template, "volumeClaimTemplates": claims}});
        let related = [
            related[1].clone(),
            plain("PersistentVolumeClaim", "data-shop-0"),
            plain("PersistentVolumeClaim", "data-shop-eu-0"),
        ];
        let report = Plan::new(&app("StatefulSet", object), &[], &related).report();
        assert_eq!(report.deleted, ["statefulset/shop"]);
        assert_eq!(
            report.kept,
            ["persistentvolumeclaim/data-shop-0", "service/shop"]
        );
    }
}
