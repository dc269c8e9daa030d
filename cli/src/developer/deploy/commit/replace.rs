//! Replaces only the program of a Deployment. A file that is dropped on the dashboard comes without its project's settings.

use std::collections::BTreeMap;

use anyhow::{bail, ensure};
use euston_data::names::{APPLICATION_ANNOTATION, LOCAL_ANNOTATION};
use euston_images::{ImageClient, Reference};
use euston_release::commands::{NAMED_WORKERS, RELEASE_COMMAND};
use indicatif::ProgressBar;
use serde_json::{Value, json};

use super::apply;
use crate::developer::deploy::cluster::Target;
use crate::developer::deploy::cluster::json::{items, text};
use crate::developer::deploy::compat::versions;
use crate::developer::deploy::load::artifact::Artifact;
use crate::developer::deploy::plan::workload::Workload;
use crate::developer::deploy::settings::Settings;
use crate::developer::deploy::validate;
use crate::developer::deploy::wait::Rollout;

/// Waits for the rollout, and returns warnings. `previous` is the Deployment, which `euston deploy` created.
pub(crate) async fn run(
    target: &Target,
    settings: &Settings,
    Artifact { source, plan, .. }: &Artifact,
    previous: &Value,
) -> anyhow::Result<Vec<String>> {
    let name = &plan.name;
    ensure!(
        settings.scaling.replicas.is_none()
            && settings.port.is_none()
            && settings.scaling.to_zero.is_none(),
        "{name} exists; only its variables can be changed together with its program"
    );
    let mut template = previous["spec"]["template"].clone();
    ensure!(
        [RELEASE_COMMAND, NAMED_WORKERS]
            .iter()
            .all(|key| template["metadata"]["annotations"][key].is_null()),
        "{name} has a release command or workers; use `euston deploy`"
    );
    let container = main_container(&mut template, name)?;
    let is_compatible = match plan.workload {
        Workload::Http(_) => container["ports"].is_array(),
        _ => container["readinessProbe"]["tcpSocket"].is_object(),
    };
    ensure!(
        is_compatible,
        "{name} runs another type of program; choose another name, or use `euston deploy`"
    );
    let plan = match text(&container["image"]).parse::<Reference>() {
        Ok(image) if image.host.is_none() => plan.clone().in_repository(image.name),
        _ => apply::with_repository(target, settings, plan).await,
    };
    versions::check(target, &plan).await?;
    let mut warnings = Vec::new();
    let data = validate::data_annotations(target, &plan, previous, &mut warnings).await?;
    // The tag moves last, as in `apply`.
    let images = ImageClient::new(target.client.clone());
    let tag = format!("{}:deploy", plan.repository);
    images.push_untagged(&tag, source.package()).await?;
    let change = |deployment: &mut Value| {
        let template = &mut deployment["spec"]["template"];
        set_program(
            template,
            name,
            &plan.image,
            &settings.flag_variables.env,
            &data,
        )
    };
    target.update("Deployment", name, change).await?;
    images.push_tag(&tag, source.package()).await?;
    let rollout = Rollout {
        kind: "Deployment",
        name,
        image: plan.image.trim_start_matches(plan.repository.as_str()),
        template: &Value::Null,
        has_service: true,
        expects_port_soon: false,
        previous,
    };
    rollout.wait(target, &ProgressBar::hidden()).await?;
    Ok(warnings)
}

fn main_container<'a>(template: &'a mut Value, name: &str) -> anyhow::Result<&'a mut Value> {
    let containers = template["spec"]["containers"].as_array_mut();
    let mut containers = containers.into_iter().flatten();
    match containers.find(|container| container["name"] == name) {
        Some(container) => Ok(container),
        None => bail!("{name} has no container of that name; use `euston deploy`"),
    }
}

/// Also sets the variables `env`, and the annotations `data` unless the pods already say where their data is.
fn set_program(
    template: &mut Value,
    name: &str,
    image: &str,
    env: &[(String, String)],
    data: &BTreeMap<String, String>,
) -> anyhow::Result<()> {
    let container = main_container(template, name)?;
    container["image"] = json!(image);
    let mut variables = items(&container["env"]).to_vec();
    for (name, value) in env {
        // Kubernetes expands `$(NAME)` in values.
        let variable = json!({"name": name, "value": value.replace('$', "$$")});
        match variables.iter_mut().find(|old| old["name"] == *name) {
            Some(old) if old["valueFrom"].is_object() => {
                bail!("{name} refers to a Secret or another object; change it there")
            }
            Some(old) => *old = variable,
            None => variables.push(variable),
        }
    }
    container["env"] = variables.into();
    let annotations = &template["metadata"]["annotations"];
    if annotations[APPLICATION_ANNOTATION].is_null() && annotations[LOCAL_ANNOTATION].is_null() {
        for (key, value) in data {
            template["metadata"]["annotations"][key] = json!(value);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_and_the_place_of_the_data_are_kept() {
        let env = json!([{"name": "KEY", "valueFrom": {"secretKeyRef": {}}}]);
        let template = |image: &str, annotations: Value| {
            let containers =
                json!([{"name": "proxy"}, {"name": "shop", "image": image, "env": env}]);
            json!({"metadata": {"annotations": annotations}, "spec": {"containers": containers}})
        };
        let data = BTreeMap::from([(APPLICATION_ANNOTATION.to_owned(), "shop".to_owned())]);
        let local = json!({LOCAL_ANNOTATION: "true"});
        for (before, after) in [(local.clone(), local), (Value::Null, json!(data))] {
            let mut changed = template("old", before);
            set_program(&mut changed, "shop", "new", &[], &data).unwrap();
            assert_eq!(changed, template("new", after));
            let plain = [("KEY".to_owned(), "text".to_owned())];
            assert!(set_program(&mut changed, "shop", "new", &plain, &data).is_err());
        }
    }
}
