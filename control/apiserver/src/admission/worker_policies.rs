//! Refuses a NetworkPolicy that would apply to an application but not to its workers, which lack one of its labels.

use euston_access::User;
use euston_api::release::APPLICATION;
use euston_api::selector::LabelSelector;
use euston_model::error::Result;
use euston_model::object::AnyObject;
use euston_release::commands::NAMED_WORKERS;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::apimachinery::pkg::apis::meta::v1 as meta;

use super::plugin::{Lookup, Plugin, Request};

/// The Deployments are not admission inputs. `euston deploy` makes the same check when it adds a worker.
pub struct WorkerPolicies(pub Lookup<Deployment>);

fn pod_selector(object: &dyn AnyObject) -> Option<&meta::LabelSelector> {
    let policy: &NetworkPolicy = object.as_any().downcast_ref()?;
    policy.spec.as_ref()?.pod_selector.as_ref()
}

/// The application's name, if it has workers that the selector misses.
fn missed(selector: &LabelSelector, deployment: &Deployment) -> Option<String> {
    let pod = deployment.spec.template.metadata.as_ref()?;
    pod.annotations.as_ref()?.get(NAMED_WORKERS)?;
    let mut labels = pod.labels.clone().filter(|all| selector.matches(all))?;
    labels
        .remove(APPLICATION)
        .filter(|_| !selector.matches(&labels))
}

impl Plugin for WorkerPolicies {
    fn permit(&self, request: &Request<'_>, _: &User, object: &dyn AnyObject) -> Result<()> {
        let changed =
            pod_selector(object).filter(|new| Some(*new) != request.old.and_then(pod_selector));
        let Some(Ok(selector)) = changed.map(|new| LabelSelector::from_api(Some(new))) else {
            return Ok(());
        };
        let deployments = self
            .0
            .within(object.meta().namespace.as_deref().unwrap_or_default());
        match deployments.iter().find_map(|(_, one)| missed(&selector, one)) {
            Some(name) => Err(request.forbidden(object, &format!(
                "it would not apply to the workers of {name}, which lack the label {APPLICATION}; make it select `app: {name}`"
            ))),
            None => Ok(()),
        }
    }
}
